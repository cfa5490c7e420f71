"""Finds the sections that copy data to the other nodes, and those of them that a takeover needs.

Only the file is read, so the answer holds for every agent.
"""

import contextlib
import os
from collections.abc import Iterator
from itertools import product

from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import IMPLICIT_SYNCS
from opensvc_hb.agent.config.sync_schedule import KEYWORDS, SCHEDULE, schedule_of
from opensvc_hb.agent.config.values import has_heartbeat, is_disabled, words_of
from opensvc_hb.node.copy_senders import TIMER_S
from opensvc_hb.parsing.values import seconds

COPY_LIMIT_S = 600.0  # for each copy of a move, unless the section states a `timeout`
_SCHEDULE_KEYWORDS = (SCHEDULE, *(keyword for keyword in KEYWORDS if keyword.name != "sync_max_delay"))


def data_sections(config: ResolvedConfig) -> list[str]:
    """Return the enabled [sync#N] that send data to `nodes`; images are no data."""
    return [section for section in config.file.sections if _sends_data(config, section)]


def _sends_data(config: ResolvedConfig, section: str) -> bool:
    if not section.startswith("sync#") or section in IMPLICIT_SYNCS or is_disabled(config, section):
        return False
    has_images = words_of(config, section, "type") == ["docker"]
    return "nodes" in map(str.lower, words_of(config, section, "target")) and not has_images


def _is_mirror(config: ResolvedConfig, section: str) -> bool:
    """Tell whether a cluster's spare gets files where the service will look for them."""
    if not _sends_data(config, section) or not has_heartbeat(config):
        return False
    destination = os.path.normpath(" ".join(words_of(config, section, "dst")))
    folders = {os.path.normpath(path.rpartition("/")[0] or "/") for path in words_of(config, section, "src")}
    return destination in (*folders, "/")  # rsync's --relative keeps the paths below /


def is_each_minute(config: ResolvedConfig, section: str) -> bool:
    """Tell whether a copy is made each minute because the file says nothing else."""
    return _is_unscheduled_mirror(config, section) and _trigger_of(config, section) is None


def trigger_notes(config: ResolvedConfig) -> Iterator[str]:
    """Name the copies that would be made each minute without their triggers."""
    for section in data_sections(config):
        trigger = _trigger_of(config, section)
        if trigger is not None and _is_unscheduled_mirror(config, section):
            yield (
                f"{section} is copied only at night, because its {trigger} may disturb the application. "
                "State a schedule there; @1 is each minute"
            )


def _is_unscheduled_mirror(config: ResolvedConfig, section: str) -> bool:
    is_stated = any(config.entry(section, keyword) for keyword in _SCHEDULE_KEYWORDS)
    return not is_stated and _is_mirror(config, section)


def _trigger_of(config: ResolvedConfig, section: str) -> str | None:
    """A trigger of a nightly copy may stop the application, or dump a large database."""
    for blocking, phase, action in product(("", "blocking_"), ("pre", "post"), ("syncnodes", "sync_nodes")):
        name = f"{blocking}{phase}_{action}"
        entry = config.entry(section, scoped(name, ""))
        if entry is not None and entry.value:
            return name
    return None


def is_backup(config: ResolvedConfig, section: str) -> bool:
    return not (_is_mirror(config, section) or _is_frequent(config, section))


def may_lag(config: ResolvedConfig) -> bool:
    """Tell whether the file accepts a takeover with old copies: each is a backup, or has a slow schedule."""
    sections = data_sections(config)
    mirrors = (section for section in sections if _is_mirror(config, section))
    return bool(sections) and not any(_is_frequent(config, section) for section in mirrors)


def _is_frequent(config: ResolvedConfig, section: str) -> bool:
    options = {}
    for keyword in _SCHEDULE_KEYWORDS:
        options[keyword.name] = keyword.default
        with contextlib.suppress(ValueError):  # the validation of the file reports a bad value
            text = config.value(section, keyword)
            options[keyword.name] = keyword.convert(text) if text else keyword.default
    return is_each_minute(config, section) or any(
        not window.periods and not window.days and 60 * window.interval_min < TIMER_S
        for window in schedule_of(options)
    )


def copy_limit_s(config: ResolvedConfig) -> float:
    """Return how long one copy of all the data may take in a planned move; 0 without such data."""
    return sum(_limit_s(config, section) for section in data_sections(config))


def _limit_s(config: ResolvedConfig, section: str) -> float:
    with contextlib.suppress(ValueError):  # the keyword is absent, or the validation reports it
        return seconds("".join(words_of(config, section, "timeout")))
    return COPY_LIMIT_S

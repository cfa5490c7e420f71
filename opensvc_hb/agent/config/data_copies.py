"""Which sections of a service's file copy data to its other nodes, and how long may a move wait for them?

Only the file is read, so the answer holds for every agent.
"""

from __future__ import annotations

import contextlib

from opensvc_hb.agent.config.keywords import boolean, scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import IMPLICIT_SYNCS
from opensvc_hb.agent.config.sync_schedule import split_sources
from opensvc_hb.parsing.values import Kind, seconds

COPY_LIMIT_S = 600.0  # for each copy of a move, unless the section states a `timeout`


def data_sections(config: ResolvedConfig) -> list[str]:
    """Return the enabled [sync#N] that send data to `nodes`; images are no data."""
    sections = []
    for section in config.file.sections:
        if not section.startswith("sync#") or section in IMPLICIT_SYNCS or _is_disabled(config, section):
            continue
        has_images = words_of(config, section, "type") == ["docker"]
        if "nodes" in map(str.lower, words_of(config, section, "target")) and not has_images:
            sections.append(section)
    return sections


def copy_limit_s(config: ResolvedConfig) -> float:
    """Return how long one copy of all the data may take in a planned move; 0 without such data."""
    return sum(_limit_s(config, section) for section in data_sections(config))


def words_of(config: ResolvedConfig, section: str, keyword: str) -> list[str]:
    try:
        text = config.value(section, scoped(keyword, "", kind=Kind.PATHS)) or ""
    except ValueError:  # the validation of the file reports a bad value
        return []
    return split_sources(text.replace(",", " "))


def _limit_s(config: ResolvedConfig, section: str) -> float:
    with contextlib.suppress(ValueError):  # the keyword is absent, or the validation reports it
        return seconds("".join(words_of(config, section, "timeout")))
    return COPY_LIMIT_S


def _is_disabled(config: ResolvedConfig, section: str) -> bool:
    with contextlib.suppress(ValueError):
        return any(map(boolean, words_of(config, section, "disable")))
    return False

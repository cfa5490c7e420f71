"""Finds the sections that cannot do what their writer wants, such as two resources in one section.

If a section is copied without renaming it, or the header between two sections is commented out, a resource is
silently lost. A single repeated keyword is only an override: its last value applies. Pure. Called by
`service/builder`.
"""

import os
from collections.abc import Iterator, Set
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import IMPLICIT_SYNCS
from opensvc_hb.agent.config.values import has_heartbeat, is_disabled, words_of
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.parsing.ini import Configuration

_CALLS = ("start", "stop", "check", "info")


class UselessSection(NamedTuple):
    """A mistake of a cluster's service."""

    section: str
    keyword: str
    problem: str  # with its remedy

    def as_error(self, config: ResolvedConfig) -> ConfigurationError:
        return ConfigurationError(config.file.path, 0, f"{self.section}.{self.keyword}", self.problem)


def useless_sections(config: ResolvedConfig) -> Iterator[UselessSection]:
    if not has_heartbeat(config):
        return
    for section in config.file.sections:
        if is_disabled(config, section) or section in IMPLICIT_SYNCS:  # the agents give those their targets
            continue
        if section.startswith("sync#") and len(config.nodes) > 1:
            yield from _of_copy(config, section)
        elif section.startswith("app#") and _is_never_called(config, section):
            problem = "the script is never called: write start = 10, stop = 10 and check = 10"
            yield UselessSection(section, "script", problem)


def first_mistake(config: ResolvedConfig) -> str:
    return next((f"[{useless.section}]: {useless.problem}" for useless in useless_sections(config)), "")


def _of_copy(config: ResolvedConfig, section: str) -> Iterator[UselessSection]:
    sources = words_of(config, section, "src")
    if sources and not words_of(config, section, "target"):
        yield UselessSection(
            section, "target", "target is missing, so nothing is copied: write target = nodes"
        )
    destination = os.path.normpath(" ".join(words_of(config, section, "dst")))
    if destination in sources and destination != "/" and not Path(destination).is_file():
        nested = f"{destination}/{destination.rpartition('/')[2]}"
        yield UselessSection(section, "src", f"the copy would land in {nested}: write src = {destination}/")


def _is_never_called(config: ResolvedConfig, section: str) -> bool:
    has_calls = any(config.file.lookup(section, call, config.scopes) for call in _CALLS)
    return bool(words_of(config, section, "script")) and not has_calls


def find_merged_resources(file: Configuration, section: str, needed: Set[str]) -> tuple[int, str]:
    """Return the line where two resources seem to share one section, and the error; or (0, "")."""
    duplicate_keys = {repeat.key.partition("@")[0]: repeat for repeat in file.repeated_in.get(section, ())}
    diff_keys = sorted(name for name, repeat in duplicate_keys.items() if name in needed and repeat.differs)
    spans_headers = any(repeat.across_headers for repeat in duplicate_keys.values())
    is_full_copy = spans_headers and needed <= set(duplicate_keys)
    if not diff_keys or (len(duplicate_keys) < 2 and not is_full_copy):
        return 0, ""
    duplicate = duplicate_keys[diff_keys[0]]
    return duplicate.line, (
        f"says another {' and '.join(diff_keys)} than line {duplicate.first_line}: these are two resources, "
        "and each needs a section of its own"
    )

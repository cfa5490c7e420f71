"""Finds the sections that are valid, but cannot do what their writer wants."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Iterator, NamedTuple

from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.values import has_heartbeat, is_disabled, words_of

_CALLS = ("start", "stop", "check", "info")


class UselessSection(NamedTuple):
    """A mistake of a cluster's service."""

    section: str
    keyword: str
    problem: str  # with its remedy


def useless_sections(config: ResolvedConfig) -> Iterator[UselessSection]:
    if not has_heartbeat(config):
        return
    for section in config.file.sections:
        if is_disabled(config, section):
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

"""The stages of tests/stages.ini: which of them a release needs, in which order, and for how long."""

from __future__ import annotations

import configparser
import dataclasses
from pathlib import Path
from typing import Iterable, Sequence

from stage_inputs import matches, tests_of
from stage_results import STAGE_LIMIT_S, columns

STAGES_FILE = "tests/stages.ini"
ESTIMATE = "about "
RELEASE_LIMIT_MINUTES = 180


@dataclasses.dataclass(frozen=True)
class Stage:
    """A section of tests/stages.ini, which explains the fields."""

    name: str
    run: str
    needs: str
    repeats: str
    uses: Sequence[str]
    subject: Sequence[str]
    minutes: int
    is_estimated: bool
    is_alone: bool

    @property
    def shown_minutes(self) -> str:
        return f"{ESTIMATE if self.is_estimated else ''}{self.minutes}"


def read_stages(top: Path) -> dict[str, Stage]:
    """Return the stages by name, in the order of their file."""
    parser = configparser.ConfigParser()
    parser.read_string((top / STAGES_FILE).read_text(encoding="utf-8"), STAGES_FILE)
    return {name: _stage(parser[name]) for name in parser.sections()}


def _stage(section: configparser.SectionProxy) -> Stage:
    minutes = section.get("minutes", f"{ESTIMATE}{STAGE_LIMIT_S // 60}")
    return Stage(
        name=section.name,
        run=section["run"].replace("\n", " "),
        needs=section.get("needs", ""),
        repeats=section.get("repeats", ""),
        uses=section.get("uses", "*").split(),
        subject=section.get("subject", "").split(),
        minutes=int(minutes.removeprefix(ESTIMATE)),
        is_estimated=minutes.startswith(ESTIMATE),
        is_alone=section.getboolean("alone", False),
    )


def is_needed_for_release(stage: Stage, changed: Sequence[str]) -> bool:
    """Tell whether a release needs a stage, if these files have changed since the last release."""
    if not stage.subject or tests_of(stage.run, changed):
        return True
    return any(matches(file, stage.subject) for file in changed)


def release_groups(stages: Iterable[Stage]) -> dict[str, list[Stage]]:
    """Return the groups of a release in their order, by title. In each, the longest stage comes first.

    A run that is cut short has then done what each release needs. The two groups of pairs follow each other,
    so that a processor is idle only once, before the last group.
    """
    titles = {
        (False, True): "each release, alone",
        (False, False): "each release, two at once",
        (True, False): "after a change of the subject, two at once",
        (True, True): "after a change of the subject, alone",
    }
    groups: dict[str, list[Stage]] = {title: [] for title in titles.values()}
    for stage in sorted(stages, key=lambda stage: -stage.minutes):
        groups[titles[bool(stage.subject), stage.is_alone]].append(stage)
    return groups


def release_order(stages: Iterable[Stage]) -> list[Stage]:
    return [stage for group in release_groups(stages).values() for stage in group]


def has_room_in_release(stage: Stage, running: Sequence[Stage]) -> bool:
    """Tell whether a stage may start while these run."""
    if not running:
        return True
    return len(running) == 1 and not running[0].is_alone and not stage.is_alone


def start_minutes(stages: Sequence[Stage]) -> dict[str, int]:
    """Return when each stage starts, if they start in this order and take their declared times."""
    starts: dict[str, int] = {}
    running: list[Stage] = []
    now = 0
    for stage in stages:
        while not has_room_in_release(stage, running):
            first = min(running, key=lambda other: starts[other.name] + other.minutes)
            now = starts[first.name] + first.minutes
            running.remove(first)
        starts[stage.name] = now
        running.append(stage)
    return starts


def total_minutes(stages: Sequence[Stage]) -> int:
    starts = start_minutes(stages)
    return max((starts[stage.name] + stage.minutes for stage in stages), default=0)


def plan(stages: Sequence[Stage]) -> str:
    """Return the table of a release's stages that are still to run, and their total time."""
    starts = start_minutes(stages)
    rows = [["starts after", "stage", "minutes", ""]]
    for stage in stages:
        start = _hours(starts[stage.name])
        rows.append([start, stage.name, stage.shown_minutes, "alone" if stage.is_alone else ""])
    total = total_minutes(stages)
    summary = f"Planned: {len(stages)} stages in {_hours(total)}."
    if total > RELEASE_LIMIT_MINUTES:
        summary += f" That is more than the {RELEASE_LIMIT_MINUTES // 60} hours that a release should take."
    return f"{columns(rows)}\n\n{summary}"


def _hours(minutes: int) -> str:
    return f"{minutes // 60} h {minutes % 60:02d} min"

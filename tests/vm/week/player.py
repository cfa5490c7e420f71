"""Plays events one after the other on a running cluster."""

import contextlib
from collections.abc import Callable, Iterable
from pathlib import Path

import pytest

from tests.lab.week.week_base import Trait, busy_processors
from tests.lab.week.week_events import EVENTS, RESTORE_EVENTS, busy_processes_for, program_of
from tests.lab.week.week_judge import Event, Site, play
from tests.vm.readme_beds import ReadmeBed
from tests.vm.week.copies_week import CopiesWeek
from tests.vm.week.kernel_week import KernelWeek, ReplicatedWeek, SharedDiskWeek

# The restores have a stage of their own, so that no stage takes too long.
ORDINARY_EVENTS = [event for event in EVENTS if event not in RESTORE_EVENTS]
SITES = {SharedDiskWeek: Site.SHARED_DISK, ReplicatedWeek: Site.REPLICATED, CopiesWeek: Site.COPIES}


def each_event(kind: type[KernelWeek], events: Iterable[Event] = ORDINARY_EVENTS):
    """Return the mark that gives a test each event of a cluster."""
    program = program_of(SITES[kind], kind.traits, events)
    return pytest.mark.parametrize("event", program, ids=lambda event: event.act.__name__)


class Player(contextlib.ExitStack):
    """Keeps one cluster running. Only after a failed event does the next one get the kept disks again."""

    def __init__(self, new_bed: Callable[[type], ReadmeBed], restore: Callable[[ReadmeBed], None]) -> None:
        super().__init__()
        self._new_bed = new_bed
        self._restore = restore
        self._bed: ReadmeBed | None = None
        self._sound_week: KernelWeek | None = None

    def play(self, kind: type[KernelWeek], event: Event) -> KernelWeek:
        week = self._sound_week if isinstance(self._sound_week, kind) else self._begin(kind)
        self._sound_week = None
        with busy_processors(busy_processes_for(event) if Trait.WITNESS in kind.traits else 0):
            assert play(week, event) == {}
        self._sound_week = week
        return week

    def save_evidence(self, folder: Path) -> None:
        self._sound_week = None
        if self._bed is not None:
            self._bed.save_evidence(folder)

    def _begin(self, kind: type[KernelWeek]) -> KernelWeek:
        self.close()
        self._bed = self.enter_context(self._new_bed(kind.bed_kind))
        self._restore(self._bed)
        self._bed.boot()
        week = self.enter_context(kind(self._bed))
        week.begin()
        week.open_chat()
        return week

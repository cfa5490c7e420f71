"""What a run of the benchmarks is to measure, and the figures and failures that it has so far."""

import contextlib
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from tests.bench import figures
from tests.bench.figures import Figure, Target

FULL_FACTOR = 3
SAMPLES = 3
LONG_SAMPLES = 2  # of a figure whose sample takes a minute or more
AT_ONCE = 3
Kind = TypeVar("Kind", bound=type)


def column_of(kind: type) -> str:
    """Return the column of a kind of cluster: all variants of one software share it."""
    return next(column for column in figures.COLUMNS if kind.name.startswith(column.lower()))


def services_text(count: int) -> str:
    """Return `1 service`, `1,000 services`."""
    return f"{count:,} service{'' if count == 1 else 's'}"


def say(text: str) -> None:
    """Print a line of progress, in one piece also if threads do so at once."""
    print(f"{time.strftime('%H:%M:%S')}  {text}\n", end="", file=sys.stderr, flush=True)


@dataclass
class Plan:
    """The options of a run, and its results.

    Args:
        columns: the software that takes part.
        services, timeout_s, repeat: () or 0 for the default of each benchmark.
        applications, faults: the rows of the table of faults; () for those of a unit, and for all faults.
        agents: the files of real OpenSVC agents, each of which gets a column in that table.
        at_once: the number of samples of the faults, or of the week, that run side by side.
        kinds, watch_s: the services of an idle node, and how long it is watched; () and 0 for the defaults.
    """

    columns: tuple[str, ...]
    is_full: bool = False
    services: tuple[int, ...] = ()
    timeout_s: float = 0.0
    repeat: int = 0
    applications: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    agents: tuple[Path, ...] = ()
    at_once: int = AT_ONCE
    kinds: tuple[str, ...] = ()
    watch_s: float = 0.0
    figures: list[Figure] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    speeds_s: list[float] = field(default_factory=list)
    versions: dict[str, str] = field(default_factory=dict)  # by column, if not those of this machine

    def counts(self, *usual: int) -> tuple[int, ...]:
        """Return the numbers of services to take."""
        return self.services or usual

    def timeout(self, usual_s: float) -> float:
        """Return the timeout to take."""
        return self.timeout_s or usual_s

    def times(self, usual: int) -> int:
        """Return how many samples to take."""
        return self.repeat or (FULL_FACTOR * usual if self.is_full else usual)

    def among(self, *kinds: Kind) -> list[Kind]:
        """Return the kinds of clusters whose software takes part."""
        return [kind for kind in kinds if column_of(kind) in self.columns]

    def add(
        self,
        benchmark: str,
        case: str,
        what: str,
        column: str,
        samples: Sequence[float],
        target: Target | None = None,
        unit: str = "ms",
    ) -> None:
        """Keep a figure, if there are samples. Times are given in seconds; a target counts only for ours."""
        scaled = tuple(1000 * sample if unit == "ms" else sample for sample in samples)
        own_target = target if column in figures.OUR_COLUMNS else None
        if scaled:
            self.figures.append(Figure(benchmark, case, what, unit, column, scaled, own_target))

    @contextlib.contextmanager
    def attempt(self, what: str) -> Iterator[None]:
        """Measure one thing; if that fails, record the failure and go on with the next."""
        say(what)
        self.speeds_s.append(figures.loop_s())
        try:
            yield
        except Exception as error:  # the top of one measurement: half an hour of others must not be lost
            self.failures.append(f"{what}: {(str(error) or repr(error)).splitlines()[0]}")
            say(f"FAILED: {type(error).__name__}: {error}")

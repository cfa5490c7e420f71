"""What was measured: figures, their targets, and the three forms they are shown in.

A figure is a list of samples of one thing, taken from one software in one case. The same
thing taken from another software is its comparison. Written as JSON with the facts of the
machine; read again, it gives the same table, as text for a terminal or as Markdown.
"""

import json
import math
import os
import platform
import statistics
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path

OURS = "opensvc_hb"
AGENT_1 = "with agent 1.8"
AGENT_2 = "with agent 2.1"
OUR_COLUMNS = (OURS, AGENT_1, AGENT_2)
MANAGER = "systemd or docker alone"
PACEMAKER = "Pacemaker"
KEEPALIVED = "keepalived"
NO_CLUSTER = "no cluster"  # a figure of the machine itself
USUAL_SIZE = "usual size"
MANY_SERVICES = "100 services"
MANY_NODES = "16 nodes"
FULL_JOURNAL = "full journal"
COLUMNS = (
    *OUR_COLUMNS,
    *(MANAGER, PACEMAKER, KEEPALIVED, NO_CLUSTER),
    *(USUAL_SIZE, MANY_SERVICES, MANY_NODES, FULL_JOURNAL),
)
"""A table has those of these columns for which it has figures."""
PATIENCE_S = 120.0
"""After this time a client gives up, and its sample is infinite."""


@dataclass(frozen=True)
class Target:
    """What is to hold: the median, or the largest sample, is at most `limit`.

    Args:
        of: "median" or "max".
    """

    limit: float
    of: str = "median"


@dataclass(frozen=True)
class Figure:
    """Samples of one thing.

    Args:
        benchmark: its name on the command line.
        case: how many services, which timeout, which condition.
        what: what was measured.
        unit: of the samples.
        software: whose figure it is, one of `COLUMNS`.
        samples: at least one.
        target: None for what is shown only.
    """

    benchmark: str
    case: str
    what: str
    unit: str
    software: str
    samples: tuple[float, ...]
    target: Target | None = None

    @property
    def row(self) -> str:
        """Return the label of its row in the documentation."""
        return f"{self.case}: {self.what}"

    @property
    def median(self) -> float:
        """Return the median of the samples."""
        return statistics.median(self.samples)

    @property
    def verdict(self) -> str:
        """Return `ok`, `MISSED`, or "" without a target."""
        if self.target is None:
            return ""
        value = self.median if self.target.of == "median" else max(self.samples)
        return "ok" if math.isfinite(value) and value <= self.target.limit else "MISSED"


@dataclass(frozen=True)
class Results:
    """All figures of a run, and where they were taken."""

    machine: Mapping[str, str]
    figures: tuple[Figure, ...]

    @property
    def missed(self) -> list[Figure]:
        """Return the figures that miss their target."""
        return [figure for figure in self.figures if figure.verdict == "MISSED"]


def machine_facts(versions: Mapping[str, str]) -> dict[str, str]:
    """Return what a reader must know of this machine.

    Args:
        versions: of the software compared, by name.
    """
    with open("/proc/cpuinfo") as file:
        models = [line.split(":", 1)[1].strip() for line in file if line.startswith("model name")]
    with open("/proc/meminfo") as file:
        memory_kib = int(file.readline().split()[1])
    return {
        "when": datetime.now(UTC).isoformat(timespec="seconds"),
        "kernel": platform.release(),
        "cpus": f"{os.cpu_count()} x {models[0] if models else platform.machine()}",
        "memory": f"{memory_kib / (1 << 20):.0f} GiB",
        "load before": " ".join(f"{load:.1f}" for load in os.getloadavg()),
        "Python": platform.python_version(),
        **versions,
    }


def loop_s() -> float:
    """Return how long this machine takes now for a million rounds of a loop, seconds.

    A virtual machine's processors are as fast as its neighbours leave them.
    """
    began = time.perf_counter()
    for _ in range(1_000_000):
        pass
    return time.perf_counter() - began


def loop_text(seconds: Sequence[float]) -> str:
    """Return the median and the range of such times."""
    median, least, most = (1000 * value for value in (statistics.median(seconds), min(seconds), max(seconds)))
    return f"{median:.0f} ms ({least:.0f} .. {most:.0f})"


def processor_time() -> tuple[int, int]:
    """Return what all processors were needed for since boot, and what of it the host took; clock ticks.

    Source: proc(5), /proc/stat, the first line: user, nice, system, idle, iowait, irq, softirq, steal.
    """
    line = Path("/proc/stat").read_text().partition("\n")[0]
    user, nice, system, _idle, _iowait, irq, softirq, steal = (int(word) for word in line.split()[1:9])
    return user + nice + system + irq + softirq + steal, steal


def taken_text(before: tuple[int, int], after: tuple[int, int]) -> str:
    """Return which share of the processor time needed meanwhile the host of this virtual machine took.

    Args:
        before, after: as `processor_time` tells it.
    """
    needed, stolen = (late - early for late, early in zip(after, before))
    return f"{stolen / max(1, needed):.1%}"


def write(results: Results, path: Path) -> None:
    """Write a run as JSON."""
    path.parent.mkdir(parents=True, exist_ok=True)
    document = {"machine": dict(results.machine), "figures": [asdict(figure) for figure in results.figures]}
    path.write_text(json.dumps(document, indent=1) + "\n")


def read(path: Path) -> Results:
    """Read a run again."""
    document = json.loads(path.read_text())
    figures = tuple(
        Figure(
            **{
                **fields,
                "samples": tuple(fields["samples"]),
                "target": Target(**fields["target"]) if fields["target"] else None,
            }
        )
        for fields in document["figures"]
    )
    return Results(document["machine"], figures)


def number(value: float) -> str:
    """Return a number with three significant digits, and no exponent."""
    if math.isinf(value):
        return f"over {PATIENCE_S:g}"
    if abs(value) >= 100 or value == int(value):
        return f"{value:.0f}"
    return f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def range_text(figure: Figure) -> str:
    """Return the smallest and the largest sample, "" for a single one."""
    if len(figure.samples) == 1:
        return ""
    return f"{number(min(figure.samples))} .. {number(max(figure.samples))}"


def target_text(figure: Figure) -> str:
    """Return the target in words, "" for none."""
    if figure.target is None:
        return ""
    return f"{'max ' if figure.target.of == 'max' else ''}<= {number(figure.target.limit)}"


def ratio_text(figure: Figure, figures: Sequence[Figure]) -> str:
    """Return how often the others' medians go into ours: `0.4 keepalived`; "" for theirs."""
    if figure.software != OURS:
        return ""
    same = (figure.benchmark, figure.case, figure.what)
    parts = [
        f"{number(figure.median / other.median)} x {other.software}"
        for other in figures
        if (other.benchmark, other.case, other.what) == same
        and other.software != OURS
        and 0 < other.median < math.inf
        and 0 < figure.median < math.inf
    ]
    return ", ".join(parts)


HEADINGS = ("benchmark", "case", "what", "software", "median", "unit", "range", "n", "target", "", "ratio")


def rows(figures: Sequence[Figure]) -> list[tuple[str, ...]]:
    """Return the cells of the table, one row for each figure, the compared ones together."""
    order: dict[tuple[str, str, str], int] = {}
    for figure in figures:
        order.setdefault((figure.benchmark, figure.case, figure.what), len(order))
    arranged = sorted(figures, key=lambda f: order[(f.benchmark, f.case, f.what)])
    return [
        (
            figure.benchmark,
            figure.case,
            figure.what,
            figure.software,
            number(figure.median),
            figure.unit,
            range_text(figure),
            str(len(figure.samples)),
            target_text(figure),
            figure.verdict,
            ratio_text(figure, figures),
        )
        for figure in arranged
    ]


def text_table(results: Results) -> str:
    """Return the table for a terminal, the facts of the machine before it."""
    cells = [HEADINGS, *rows(results.figures)]
    widths = [max(len(row[column]) for row in cells) for column in range(len(HEADINGS))]
    lines = [f"{name}: {value}" for name, value in results.machine.items()]
    lines.append("")
    previous: tuple[str, ...] = ("",) * 3
    for row in cells:
        # A cell that equals the one above it is left empty.
        same = 0
        while same < 3 and row[same] == previous[same]:
            same += 1
        shown = ("",) * same + row[same:]
        lines.append("  ".join(cell.ljust(width) for cell, width in zip(shown, widths)).rstrip())
        previous = row[:3]
    return "\n".join(lines) + "\n"


def cell(figure: Figure | None) -> str:
    """Return a figure's median, and its lowest and highest sample if they differ; "" without a figure."""
    if figure is None:
        return ""
    least, most = number(min(figure.samples)), number(max(figure.samples))
    median = f"{number(figure.median)} {figure.unit}".rstrip()
    return median if least == most else f"{median} ({least} to {most})"


def markdown_table(figures: Sequence[Figure]) -> str:
    """Return a table for the documentation: a row for each case, a column for each software, no targets."""
    columns = [name for name in COLUMNS if any(figure.software == name for figure in figures)]
    by_row: dict[str, dict[str, Figure]] = {}
    for figure in figures:
        by_row.setdefault(figure.row, {})[figure.software] = figure
    lines = [f"| | {' | '.join(columns)} | samples |", "|---|" + "--:|" * (len(columns) + 1)]
    for label, by_software in by_row.items():
        count = min(len(figure.samples) for figure in by_software.values())
        lines.append(f"| {label} | {' | '.join(cell(by_software.get(name)) for name in columns)} | {count} |")
    return "\n".join(lines) + "\n"


BEGIN, END = "<!-- {} begin -->\n", "<!-- {} end -->\n"
DOCUMENTED = ("faults", "moves", "rented", "docker", "idle", "commands")
"""The benchmarks that have a table in the documentation."""
SHOWN_COMMANDS = 5


def machine_text(results: Results) -> str:
    """Return the hardware of a run, and the versions of its columns, as a line of the documentation."""
    machine = results.machine
    columns = {OURS, *(figure.software for figure in results.figures)}
    versions = "; ".join(f"{name} {machine[name]}" for name in COLUMNS if name in columns and name in machine)
    return f"Measured on {machine['cpus']} with {machine['memory']}: {versions}.\n"


def slowest_commands(figures: Sequence[Figure]) -> list[Figure]:
    """Return the worst case of each of the commands that use most of their goal's time."""
    aimed = [figure for figure in figures if figure.target]
    worst: dict[str, Figure] = {}
    for figure in sorted(aimed, key=lambda figure: figure.median / figure.target.limit, reverse=True):
        worst.setdefault(figure.what, figure)
    return list(worst.values())[:SHOWN_COMMANDS]


def documented(document: str, benchmark: str, results: Results) -> str:
    """Return a document with the table of one benchmark, and with its machine."""
    shown = slowest_commands(results.figures) if benchmark == "commands" else results.figures
    return with_table(document, f"{markdown_table(shown)}\n{machine_text(results)}", benchmark)


def with_table(document: str, table: str, name: str) -> str:
    """Return a document with the table between its two marks.

    Raises:
        ValueError: it has no marks.
    """
    first, last = BEGIN.format(name), END.format(name)
    before, begin, rest = document.partition(first)
    _old, end, after = rest.partition(last)
    if not begin or not end:
        raise ValueError(f"no marks: {first.strip()}, {last.strip()}")
    return f"{before}{first}\n{table}\n{last}{after}"

"""`make bench`: every figure of docs/5-reference/performance.md, next to Pacemaker and keepalived.

    bench.py                      the benchmarks of that page; with --full, three times as many samples
    bench.py takeover --services 1 --timeout 0.3 --repeat 5 --software opensvc_hb,keepalived
    bench.py faults --application unit --fault crash,cable --software opensvc_hb,manager
    bench.py --table FILE...      print the table of earlier runs
    bench.py --document FILE...   put their tables into docs/5-reference/performance.md

Prints a table, and writes all samples as JSON (build/bench/). Ours and the others run in
turn, in the same kind of nodes (`tests/lab`), by the same code. Needs root. Exits 0 when all was
measured, whether or not the targets were met; 1 when something could not be measured.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Callable, Collection, Sequence

from tests.bench import figures, product
from tests.bench.benchmarks import BENCHMARKS
from tests.bench.clusters import Opensvc
from tests.bench.faults.applications import APPLICATIONS
from tests.bench.faults.samples import FAULTS
from tests.bench.figures import Results, processor_time
from tests.bench.goals import with_goals
from tests.bench.keepalived import Keepalived
from tests.bench.pacemaker import Pacemaker
from tests.bench.plan import AT_ONCE, Plan, column_of, say
from tests.nodes import LabError

TREE = Path(__file__).resolve().parents[2]
RESULTS = TREE / "build/bench"
SOFTWARE = (Opensvc, Pacemaker, Keepalived)
REFERENCES = {"none": figures.NO_CLUSTER, "release": figures.RELEASE, "manager": figures.MANAGER}
"""The further columns that `--software` can name."""
NAMES = (*(kind.name for kind in SOFTWARE), *REFERENCES, "agent")


def parse(argv: Sequence[str]) -> argparse.Namespace:
    """Return the command line's options."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("benchmarks", nargs="*", metavar="BENCHMARK", help=", ".join(BENCHMARKS))
    parser.add_argument("--full", action="store_true", help="three times as many samples")
    parser.add_argument("--services", type=_numbers(int), default=(), metavar="N[,N]")
    parser.add_argument("--timeout", type=float, default=0.0, metavar="SECONDS")
    parser.add_argument("--repeat", type=int, default=0, help="samples; minutes for false")
    for option, names, usual in (
        ("--software", NAMES, "all"),
        ("--application", APPLICATIONS, "unit"),
        ("--fault", FAULTS, "all"),
    ):
        parser.add_argument(option, type=_some_of(names), default=(), help=f"{','.join(names)}; {usual}")
    parser.add_argument(
        "--agent", type=Path, action="append", default=[], metavar="DIR", help="a real agent, for faults"
    )
    parser.add_argument("--at-once", type=int, default=AT_ONCE, help=f"sites for faults and week; {AT_ONCE}")
    parser.add_argument("--output", type=Path, help=f"JSON; default {RESULTS}/BENCHMARKS.json")
    earlier = "earlier runs; of what was measured again, the last one"
    parser.add_argument("--table", type=Path, nargs="+", metavar="FILE", help=f"print {earlier}")
    parser.add_argument("--document", type=Path, nargs="+", metavar="FILE", help="the same, into the docs")
    options = parser.parse_args(argv)
    for name in options.benchmarks:
        if name not in BENCHMARKS:
            parser.error(f"no benchmark {name} (have {', '.join(BENCHMARKS)})")
    if options.at_once < 1:
        parser.error("--at-once must be 1 or more")
    if "agent" in options.software and not options.agent:
        parser.error("--software agent needs --agent DIR")
    return options


def _some_of(names: Collection[str]) -> Callable[[str], tuple[str, ...]]:
    def parse_names(text: str) -> tuple[str, ...]:
        chosen = tuple(text.split(","))
        for name in chosen:
            if name not in names:
                raise argparse.ArgumentTypeError(f"no {name} (have {', '.join(names)})")
        return chosen

    return parse_names


def _numbers(kind: Callable[[str], float]) -> Callable[[str], tuple[float, ...]]:
    return lambda text: tuple(kind(part) for part in text.split(","))


def read_runs(paths: Sequence[Path]) -> Results:
    """Return earlier runs as one; a goal may compare figures of two of them."""
    results = figures.joined([figures.read(path) for path in paths])
    return Results(results.machine, with_goals(results.figures))


def main(argv: Sequence[str]) -> int:
    """Run benchmarks, or show those that were run."""
    options = parse(argv)
    if options.table:
        print(figures.text_table(read_runs(options.table)), end="")
        return 0
    if options.document:
        results = read_runs(options.document)
        page = TREE / "docs/5-reference/performance.md"
        page.write_text(figures.documented(page.read_text(), results))
        return 0
    if os.geteuid() != 0:
        print("bench: the nodes are namespaces of this machine, which only root can make", file=sys.stderr)
        return 1
    if not product.runs_this():
        say("the product is installed")
        try:
            product.install()
        except LabError as error:
            print(f"bench: the product cannot be installed: {error}", file=sys.stderr)
            return 1
        product.go_on_there(__file__, argv)
    return run(options)


def installed_versions(wanted: Sequence[str]) -> dict[str, str]:
    """Return the versions of the software that takes part, by its column, and docker's."""
    versions = {}
    for kind in SOFTWARE:
        if not wanted or kind.name in wanted:
            version = kind.version()
            if version:
                versions[column_of(kind)] = version
            else:
                say(f"{kind.name} is not installed: not compared")
    if shutil.which("dockerd"):
        versions["Docker"] = (
            subprocess.check_output(["dockerd", "--version"], text=True).split()[2].strip(",")
        )
    return versions


def run(options: argparse.Namespace) -> int:
    """Run the chosen benchmarks, and print their table; return the exit status."""
    versions = installed_versions(options.software)
    references = [column for name, column in REFERENCES.items() if name in (options.software or NAMES)]
    plan = Plan(
        (*versions, *references),
        options.full,
        options.services,
        options.timeout,
        options.repeat,
        options.application,
        options.fault,
        tuple(tree.resolve() for tree in options.agent),
        options.at_once,
    )
    machine, time_before, began_at = figures.machine_facts(versions), processor_time(), time.monotonic()
    path = options.output or RESULTS / f"{'-'.join(options.benchmarks) or 'all'}.json"
    for name in options.benchmarks or figures.DOCUMENTED:
        BENCHMARKS[name](plan)
        facts = {
            **machine,
            "a million rounds of a loop": figures.loop_text(plan.speeds_s or [figures.loop_s()]),
            "processor time taken by the host": figures.taken_text(time_before, processor_time()),
            "duration": f"{(time.monotonic() - began_at) / 60:.0f} min",
        }
        figures.write(Results(facts, with_goals(plan.figures)), path)
    results = figures.read(path)
    print(figures.text_table(results))
    aimed_at = sum(figure.target is not None for figure in results.figures)
    print(f"{len(results.missed)} of {aimed_at} targets missed; {path}")
    for failure in plan.failures:
        print(f"not measured: {failure}")
    return 1 if plan.failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

"""`make bench`: the tables of docs/5-reference/performance.md, next to Pacemaker and keepalived.

    bench.py                 each benchmark of that page that has not finished for this code and these options
    bench.py idle rented     only these, even if they have finished
    bench.py faults --application unit --fault crash,cable --software opensvc_hb,manager

Prints a table for each benchmark, and keeps its samples as JSON (build/bench/). Needs root. Exits 0 when all
was measured, whether or not the targets were met; 1 when something could not be measured.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path

from tests.bench import figures, product
from tests.bench.benchmarks import BENCHMARKS, IDLE_KINDS
from tests.bench.clusters import Opensvc
from tests.bench.faults.applications import APPLICATIONS
from tests.bench.faults.samples import FAULTS
from tests.bench.figures import Results, processor_time
from tests.bench.goals import with_goals
from tests.bench.keepalived import Keepalived
from tests.bench.pacemaker import Pacemaker
from tests.bench.plan import AT_ONCE, Plan, column_of, say
from tests.nodes import LabError
from tests.vm.image import digest_of

TREE = Path(__file__).resolve().parents[2]
RESULTS = TREE / "build/bench"
PAGE = TREE / "docs/5-reference/performance.md"
SOFTWARE = (Opensvc, Pacemaker, Keepalived)
NAMES = (*(kind.name for kind in SOFTWARE), "manager", "agent")


def parse(argv: Sequence[str]) -> argparse.Namespace:
    """Return the command line's options."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("benchmarks", nargs="*", metavar="BENCHMARK", help=", ".join(BENCHMARKS))
    parser.add_argument("--full", action="store_true", help="three times as many samples")
    parser.add_argument("--services", type=_numbers(int), default=(), metavar="N[,N]")
    parser.add_argument("--timeout", type=float, default=0.0, metavar="SECONDS")
    parser.add_argument("--watch", type=float, default=0.0, metavar="SECONDS", help="for idle")
    parser.add_argument("--repeat", type=int, default=0, help="samples; minutes for false")
    for option, names, usual in (
        ("--software", NAMES, "all"),
        ("--application", APPLICATIONS, "unit"),
        ("--fault", FAULTS, "all"),
        ("--kind", IDLE_KINDS, "all"),
    ):
        parser.add_argument(option, type=_some_of(names), default=(), help=f"{','.join(names)}; {usual}")
    parser.add_argument(
        "--agent", type=Path, action="append", default=[], metavar="DIR", help="a real agent, for faults"
    )
    parser.add_argument("--at-once", type=int, default=AT_ONCE, help=f"sites for faults and week; {AT_ONCE}")
    parser.add_argument("--document", action="store_true", help="write each finished table into that page")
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


def main(argv: Sequence[str]) -> int:
    """Install the product, and run the benchmarks on it."""
    options = parse(argv)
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
    """Return the versions of the software that takes part, by its column."""
    versions = {}
    for kind in SOFTWARE:
        if not wanted or kind.name in wanted:
            version = kind.version()
            if version:
                versions[column_of(kind)] = version
            else:
                say(f"{kind.name} is not installed: not compared")
    return versions


def run(options: argparse.Namespace) -> int:
    """Run the chosen benchmarks, and print their tables; return the exit status."""
    versions = installed_versions(options.software)
    has_manager = "manager" in (options.software or NAMES)
    failures = []
    for name in options.benchmarks or figures.DOCUMENTED:
        plan = Plan(
            (*versions, figures.MANAGER) if has_manager else tuple(versions),
            options.full,
            options.services,
            options.timeout,
            options.repeat,
            options.application,
            options.fault,
            tuple(tree.resolve() for tree in options.agent),
            options.at_once,
            options.kind,
            options.watch,
        )
        path = RESULTS / f"{name}-{digest_of([product.source_digest(), repr(plan).encode()])}.json"
        if options.benchmarks or not path.exists():
            results = measure(name, plan, versions)
            path = path.with_suffix(".unfinished.json") if plan.failures else path
            figures.write(results, path)
        else:
            say(f"{name} has finished earlier; to repeat it: make bench PART={name}")
            results = figures.read(path)
        aimed_at = sum(figure.target is not None for figure in results.figures)
        print(f"{figures.text_table(results)}{len(results.missed)} of {aimed_at} targets missed; {path}\n")
        if options.document and name in figures.DOCUMENTED and not plan.failures:
            PAGE.write_text(figures.documented(PAGE.read_text(), name, results))
        failures += plan.failures
    for failure in failures:
        print(f"not measured: {failure}")
    return 1 if failures else 0


def measure(name: str, plan: Plan, versions: Mapping[str, str]) -> Results:
    """Run one benchmark; its failures are in the plan afterwards."""
    machine, time_before, began_at = figures.machine_facts(versions), processor_time(), time.monotonic()
    with plan.attempt(name):
        BENCHMARKS[name](plan)
    facts = {
        **machine,
        **plan.versions,
        "a million rounds of a loop": figures.loop_text(plan.speeds_s),
        "processor time taken by the host": figures.taken_text(time_before, processor_time()),
        "duration": f"{(time.monotonic() - began_at) / 60:.0f} min",
    }
    return Results(facts, with_goals(plan.figures))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

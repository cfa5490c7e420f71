"""`make bench`: how fast, how cheap, how steady, compared with what else there is.

    bench.py                      all benchmarks; with --quick, fewer repetitions
    bench.py takeover --services 1 --timeout 0.3 --repeat 5 --software opensvc_hb,keepalived
    bench.py guards --repeat 10   takeovers with what makes sure that a silent node is dead
    bench.py --table FILE...      print the table of earlier runs
    bench.py --document FILE...   put their table into docs/performance.md

Prints a table, writes JSON (build/bench/) and plots beside it. Ours and the others run in
turn, in the same kind of nodes (`tests/lab`), by the same code. Needs root. Exits 0 when all was
measured, whether or not the targets were met; 1 when something could not be measured.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import io
import os
import random
import statistics
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Callable, Optional, Sequence

TREE = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TREE / "tests/lab"), str(TREE / "tests")]

import database  # noqa: E402  # needs the path
import figures  # noqa: E402
import outage  # noqa: E402
import plots  # noqa: E402
import product  # noqa: E402
from clusters import READY_LIMIT_S, Cluster, Opensvc, OpensvcWithDisk  # noqa: E402
from commands import START_UP, kept_results, time_command, time_first  # noqa: E402
from control_socket import ask  # noqa: E402
from false_takeovers import FalseMoves, watch_under_load  # noqa: E402
from figures import Figure, Results, Target, processor_time  # noqa: E402
from guarded import (  # noqa: E402
    OpensvcWithBoth,
    OpensvcWithDevice,
    OpensvcWithEtcd,
    PacemakerWithDevice,
)
from idle import IdleCost, measure  # noqa: E402
from keepalived import Keepalived  # noqa: E402
from machine import LabError  # noqa: E402
from pacemaker import Pacemaker  # noqa: E402
from takeover import PowerCut, cut_power, halt, planned_switch, switch_of_many  # noqa: E402

RESULTS = TREE / "build/bench"
SOFTWARE: tuple[type[Cluster], ...] = (Opensvc, OpensvcWithDisk, Keepalived, Pacemaker)
GUARDED: tuple[type[Cluster], ...] = (
    OpensvcWithDisk,
    OpensvcWithEtcd,
    OpensvcWithDevice,
    OpensvcWithBoth,
    PacemakerWithDevice,
)
"""Who takes part in `guards`."""
MS = 1000.0


@dataclass
class Plan:
    """What to run, and what has come of it.

    Args:
        services, timeouts_s: () for what each benchmark takes by itself.
        repeat: how often; 0 for what each benchmark takes by itself.
        software: who takes part; guarded: who does in `guards`.
    """

    quick: bool
    services: tuple[int, ...]
    timeouts_s: tuple[float, ...]
    repeat: int
    software: tuple[type[Cluster], ...]
    guarded: tuple[type[Cluster], ...] = ()
    figures: list[Figure] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    speeds_s: list[float] = field(default_factory=list)

    def counts(self, *usual: int) -> tuple[int, ...]:
        """Return the numbers of services to take."""
        return self.services or usual

    def timeouts(self, *usual: float) -> tuple[float, ...]:
        """Return the timeouts to take."""
        return self.timeouts_s or usual

    def times(self, usual: int, quick: int) -> int:
        """Return how often to repeat."""
        return self.repeat or (quick if self.quick else usual)

    def ours(self) -> tuple[type[Cluster], ...]:
        """Return ours of those that take part."""
        return tuple(kind for kind in self.software if issubclass(kind, Opensvc))

    def add(
        self,
        benchmark: str,
        case: str,
        what: str,
        unit: str,
        software: str,
        samples: Sequence[float],
        target: Optional[Target] = None,
    ) -> None:
        """Keep a figure."""
        if samples:
            self.figures.append(Figure(benchmark, case, what, unit, software, tuple(samples), target))

    def attempt(self, what: str, work: Callable[[], None]) -> bool:
        """Do one thing; if it cannot be done, say so and go on. Tells whether it was done."""
        say(what)
        self.speeds_s.append(figures.loop_s())
        try:
            work()
        except LabError as error:
            self.failures.append(f"{what}: {str(error).splitlines()[0]}")
            say(f"FAILED: {self.failures[-1]}")
            return False
        return True


def say(text: str) -> None:
    """Tell the one who waits what goes on."""
    print(f"{time.strftime('%H:%M:%S')}  {text}", file=sys.stderr, flush=True)


def services_text(count: int) -> str:
    """Return `1 service`, `100 services`."""
    return f"{count} service{'' if count == 1 else 's'}"


def only_ours(kind: type[Cluster], target: Optional[Target]) -> Optional[Target]:
    """Return the target for ours, None for the others."""
    return target if issubclass(kind, Opensvc) else None


def bench_takeover(plan: Plan) -> None:
    """Power cuts: every number of services with every timeout, all software in turn."""
    for count in plan.counts(1, 100, 1000):
        for timeout_s in plan.timeouts(10.0, 1.0, 0.3):
            _takeovers(plan, count, timeout_s)


def _usual_cuts(count: int, timeout_s: float) -> int:
    """Return how often a node is killed: more often where there is a target, and where it is quick."""
    if count == 1:
        return 12 if timeout_s < 5 else 4
    if timeout_s != 1.0:
        return 1
    return 4 if count <= 100 else 2


def _takeovers(plan: Plan, count: int, timeout_s: float) -> None:
    if plan.quick and count > 1 and timeout_s != 1.0 and not plan.timeouts_s:
        return
    quick = {1: 6 if timeout_s < 5 else 2, 100: 2}.get(count, 1)
    repeat = plan.times(_usual_cuts(count, timeout_s), quick)
    turns = 1 if plan.quick or repeat < 4 else 2
    cuts: dict[type[Cluster], list[PowerCut]] = {kind: [] for kind in plan.software}
    case = f"{services_text(count)}, {timeout_s:g} s"
    chance = random.Random(count)
    for turn in range(turns):
        for kind in plan.software:
            if kind is Pacemaker and count > 100:
                continue  # a thousand resources take it many minutes to begin with
            part = repeat // turns

            def work(kind: type[Cluster] = kind, part: int = part) -> None:
                with kind(count, timeout_s) as cluster:
                    cluster.begin()
                    for number in range(part):
                        owner, standby = ("n1", "n2") if number % 2 == 0 else ("n2", "n1")
                        if number:  # the node of the last cut need not come back
                            cluster.return_node(standby)
                        cuts[kind].append(cut_power(cluster, owner, chance))

            plan.attempt(f"takeover, {case}, {kind.name}, turn {turn + 1} of {turns}, {part} times", work)
    for kind, found in cuts.items():
        _add_cuts(plan, case, count, kind, found)
    _add_beside_keepalived(plan, case, count, cuts)


def _add_beside_keepalived(
    plan: Plan, case: str, count: int, cuts: dict[type[Cluster], list[PowerCut]]
) -> None:
    """Add how many times as long as keepalived's our first start takes: it proves nothing before."""
    mark = [cut.from_beat_s for cut in cuts.get(Keepalived, ())]
    if count > 1 or not mark:
        return
    for kind in plan.ours():
        times = [cut.from_beat_s / statistics.median(mark) for cut in cuts[kind]]
        plan.add("takeover", case, "first start / keepalived's", "", kind.name, times)


def _add_cuts(plan: Plan, case: str, count: int, kind: type[Cluster], cuts: Sequence[PowerCut]) -> None:
    def add(what: str, samples: Sequence[float], target: Optional[Target] = None) -> None:
        in_ms = [MS * sample for sample in samples]
        plan.add("takeover", case, what, "ms", kind.name, in_ms, only_ours(kind, target))

    beyond = Target(20.0) if count == 1 else None
    add("first start, last beat + timeout", [cut.from_beat_s for cut in cuts], beyond)
    add("first start, power cut + timeout", [cut.from_kill_s for cut in cuts])
    if count > 1:
        spread = Target(350.0) if count == 100 else None
        add("first to last start", [cut.spread_s for cut in cuts], spread)
        last = Target(2800.0) if count == 1000 else None
        add("last start, last beat + timeout", [cut.from_beat_s + cut.spread_s for cut in cuts], last)
        add("decision to last start", [cut.decision_s for cut in cuts if cut.decision_s is not None])


def _repeated(
    plan: Plan,
    benchmark: str,
    measure_once: Callable[[Cluster, str], float],
    what: str,
    target: Optional[Target],
    kinds: Sequence[type[Cluster]] = (),
    count: int = 1,
) -> None:
    """Measure one thing between two nodes again and again, back and forth."""
    kinds = kinds or plan.software
    for timeout_s in plan.timeouts(1.0):
        case = f"{services_text(count)}, {timeout_s:g} s"
        repeat = plan.times(12, 8) if count == 1 else plan.times(4, 2)
        turns = 1 if plan.quick or repeat < 4 else 2
        samples: dict[type[Cluster], list[float]] = {kind: [] for kind in kinds}

        def work(
            kind: type[Cluster],
            timeout_s: float = timeout_s,
            part: int = repeat // turns,
            samples: dict[type[Cluster], list[float]] = samples,
        ) -> None:
            with kind(count, timeout_s) as cluster:
                cluster.begin()
                for number in range(part):
                    samples[kind].append(MS * measure_once(cluster, ("n1", "n2")[number % 2]))

        for turn in range(turns):
            for kind in kinds:
                what_runs = f"{benchmark}, {case}, {kind.name}, turn {turn + 1} of {turns}"
                plan.attempt(what_runs, functools.partial(work, kind))
        for kind, found in samples.items():
            plan.add(benchmark, case, what, "ms", kind.name, found, only_ours(kind, target))


OUTAGES = (
    (outage.SMALL, (outage.OpensvcForUsers, outage.PacemakerForUsers), 130.0, Target(250.0)),
    (outage.LARGE, (outage.LargeOpensvc, outage.LargePacemaker), 180.0, Target(300.0)),
    (outage.DOCKER, (outage.DockerForUsers,), 1000.0, None),
)
"""A service, who runs it, how long its users may be without it behind a timeout, ms, and when it is moved."""


def bench_outage(plan: Plan) -> None:
    """Users ask for a page while a node loses its power, and while the service is moved."""
    known = {kind.name for kind in plan.software}
    for size, kinds, behind_ms, moved in OUTAGES:
        there = [kind for kind in kinds if kind.name in known]
        for timeout_s in plan.timeouts(5.0):
            cuts: dict[str, list[float]] = {kind.name: [] for kind in there}
            moves: dict[str, list[float]] = {kind.name: [] for kind in there}
            for turn in range(1 if plan.quick else 2):
                for kind in there:
                    work = functools.partial(
                        _outages, plan, kind, timeout_s, cuts[kind.name], moves[kind.name]
                    )
                    plan.attempt(f"outage, {size.name}, {kind.name}, turn {turn + 1}", work)
            case = f"{size.name}, {timeout_s:g} s"
            for kind in there:
                name, target = kind.name, only_ours(kind, Target(behind_ms))
                plan.add("outage", case, "page away, last beat + timeout", "ms", name, cuts[name], target)
                plan.add("outage", case, "page away, moved", "ms", name, moves[name], only_ours(kind, moved))


def _outages(
    plan: Plan, kind: type[Cluster], timeout_s: float, cuts: list[float], moves: list[float]
) -> None:
    chance = random.Random(2)
    with kind(timeout_s) as cluster:
        cluster.begin()
        cluster.lab.ask()
        for _ in range(plan.times(4, 2)):
            cuts.append(MS * outage.cut(cluster, "n1", chance))
            moves.append(MS * outage.move(cluster, "n2"))


def bench_database(plan: Plan) -> None:
    """A client writes rows into a PostgreSQL that restarts, loses its power, and is moved."""
    known = {kind.name for kind in plan.software}
    kinds = [kind for kind in (database.OpensvcDatabase, database.PacemakerDatabase) if kind.name in known]
    for timeout_s in plan.timeouts(5.0):
        for kind in kinds:
            plan.attempt(f"database, {kind.name}", functools.partial(_database, plan, kind, timeout_s))


def _database(plan: Plan, kind: type[database.Database], timeout_s: float) -> None:
    # the nodes print each command; an error repeats what matters of that
    with contextlib.redirect_stdout(io.StringIO()), kind(timeout_s) as cluster:
        cluster.begin()
        turns = range(plan.times(4, 2))
        samples = [(cluster.restart(), cluster.cut(), cluster.move()) for _ in turns]
        lost = cluster.lost()
    case, own_s = f"{timeout_s:g} s", statistics.median(restarted for restarted, _, _ in samples)
    aims = (None, Target(MS * (own_s + 0.3)), Target(MS * (own_s + 0.3)))
    names = ("restarted in its place", "power cut, less the timeout", "moved")
    is_ours = kind is database.OpensvcDatabase
    for what, times, aim in zip(names, zip(*samples), aims):
        in_ms = [MS * sample for sample in times]
        plan.add("database", case, f"no row, {what}", "ms", kind.name, in_ms, aim if is_ours else None)
    none = Target(0.0, "max") if is_ours else None
    plan.add("database", case, "confirmed rows lost", "", kind.name, [float(len(lost))], none)


def bench_halt(plan: Plan) -> None:
    """A node leaves in order."""
    _repeated(plan, "halt", halt, "stop there to start here", Target(50.0))


def bench_switch(plan: Plan) -> None:
    """A service moves in order."""
    _repeated(plan, "switch", planned_switch, "down on both", Target(100.0))
    if plan.ours():
        what = "first stop to last start"
        _repeated(plan, "switch", switch_of_many, what, None, plan.ours(), count=100)


def bench_guards(plan: Plan) -> None:
    """Power cuts, and the services start once it is sure that the silent node is dead."""
    chance = random.Random(1)

    def cut(cluster: Cluster, owner: str) -> float:
        found = cut_power(cluster, owner, chance)
        cluster.return_node(owner)
        return found.from_beat_s

    if plan.guarded:
        _repeated(plan, "guards", cut, "first start, last beat + timeout + lead", Target(500.0), plan.guarded)


def bench_false(plan: Plan) -> None:
    """Nothing fails, but the machine is overloaded: for all software at the same time."""
    for_s = 60.0 * (plan.repeat or (1 if plan.quick else 10))
    for timeout_s in plan.timeouts(1.0, 0.3):
        with contextlib.ExitStack() as running:
            _overload(plan, timeout_s, for_s, running)


def _overload(plan: Plan, timeout_s: float, for_s: float, running: contextlib.ExitStack) -> None:
    clusters: list[Cluster] = []

    def begin(kind: type[Cluster]) -> None:
        with contextlib.ExitStack() as own:
            cluster = own.enter_context(kind(1, timeout_s))
            cluster.begin()
            running.push(own.pop_all())
            clusters.append(cluster)

    def work() -> None:
        case = f"{timeout_s:g} s, {for_s / 60:g} min"
        with running.pop_all():  # what fails under load is told with what the nodes wrote
            for cluster, moves in zip(clusters, watch_under_load(clusters, for_s)):
                _add_moves(plan, case, type(cluster), moves)

    for kind in plan.software:
        plan.attempt(f"false takeovers, {timeout_s:g} s, {kind.name} begins", functools.partial(begin, kind))
    if clusters:
        plan.attempt(f"false takeovers, {timeout_s:g} s, {for_s:g} s of load", work)


def _add_moves(plan: Plan, case: str, kind: type[Cluster], moves: FalseMoves) -> None:
    none = only_ours(kind, Target(0.0, "max"))
    plan.add("false", case, "false starts", "", kind.name, [moves.starts], none)
    plan.add("false", case, "stops", "", kind.name, [moves.stops], none)
    if kind in plan.ours():
        plan.add("false", case, "changes of state", "", kind.name, [moves.state_changes], none)
        plan.add("false", case, "links called down", "", kind.name, [moves.links_down])
    plan.add("false", case, "longest gap of beats", "ms", kind.name, [MS * moves.longest_gap_s])
    plan.add("false", case, "longest standstill of the machine", "ms", kind.name, [moves.standstill_ms])


def bench_idle(plan: Plan) -> None:
    """Nothing happens."""
    # every service is looked at once in 55 s: two whole rounds of that
    for_s = float(plan.repeat) or 110.0
    for count in plan.counts(1, 100, 1000):
        for kind in plan.software:
            if kind is Pacemaker and count > 100:
                continue
            if kind is Opensvc and OpensvcWithDisk in plan.software:
                say(f"idle: {kind.name} left out beside {OpensvcWithDisk.name}: a third link costs more")
                continue

            def work(kind: type[Cluster] = kind, count: int = count) -> None:
                with kind(count, plan.timeouts(10.0)[0]) as cluster:
                    cluster.begin()
                    for node, cost in measure(cluster, for_s).items():
                        _add_idle(plan, count, cluster, node, cost)

            plan.attempt(f"idle, {services_text(count)}, {kind.name}, {for_s:g} s", work)


def _add_idle(plan: Plan, count: int, cluster: Cluster, node: str, cost: IdleCost) -> None:
    kind = type(cluster)
    case = f"{services_text(count)}, {'owner' if node == 'n1' else 'standby'}"

    def add(what: str, unit: str, value: float, limit: Optional[float] = None) -> None:
        target = None if limit is None else only_ours(kind, Target(limit))
        plan.add("idle", case, what, unit, kind.name, [value], target)

    add("processor", "% of one", cost.cpu_percent)
    add("memory (PSS)", "MiB", cost.pss_mib)
    add("memory (RSS)", "MiB", cost.rss_mib)
    add("network", "B/s", cost.bytes_per_s)
    add("packets", "1/s", cost.packets_per_s)
    add("beat", "B", cost.beat_bytes, 300.0)
    if cluster.with_disk:
        add("writes to the shared disk", "1/s", cost.disk_writes_per_s)
    add("written to disks", "B/s", cost.stored_bytes_per_s)


def bench_commands(plan: Plan) -> None:
    """A person types a command."""
    for count in plan.counts(1, 50, 200, 1000):
        for kind in plan.ours()[:1]:

            def work(kind: type[Cluster] = kind, count: int = count) -> None:
                with kind(count, 10.0) as cluster:
                    cluster.begin()
                    _time_commands(plan, cluster, count)

            plan.attempt(f"commands, {services_text(count)}", work)


def _time_commands(plan: Plan, cluster: Opensvc, count: int) -> None:
    node = cluster.lab.node("n1")
    few, many = plan.times(5, 2), plan.times(20, 5)

    def add(what: str, seconds: Sequence[float], limit_s: Optional[float] = None) -> None:
        target = None if limit_s is None else Target(MS * limit_s)
        in_ms = [MS * second for second in seconds]
        plan.add("commands", services_text(count), what, "ms", cluster.name, in_ms, target)

    within_s = 0.3 if count == 200 else None
    one = ("svcmgr", "-s", cluster.services[0], "print", "status")
    cluster.lab.wait(
        lambda: kept_results(node) == count, "the daemon has evaluated every service", limit_s=READY_LIMIT_S
    )
    time_command(node, ("svcmon",), 1)
    add("svcmon, warm", time_command(node, ("svcmon",), many), within_s)
    add("svcmon, cold", time_command(node, ("svcmon", "--refresh"), few), within_s)
    add("svcmon, cold (the scripts alone)", [cluster.scripts_alone_s(node, 1) for _ in range(few)])
    add("print status of one", time_command(node, one, many), 0.15)
    add("print status of all", time_command(node, ("svcmgr", "print", "status"), min(few, 3)))
    if count in (1, 200):
        add("svcmon, first", time_first(node, ("svcmon", "--refresh"), few))
        add("print status of one, first", time_first(node, one, few))
        for argv in START_UP:
            add(" ".join(argv), time_command(node, argv, many))


def thinned(samples: Sequence[float], most: int = 200) -> list[float]:
    """Return that many of the samples, evenly over their order by size, smallest and largest included."""
    ordered = sorted(samples)
    if len(ordered) <= most:
        return ordered
    return [ordered[place * (len(ordered) - 1) // (most - 1)] for place in range(most)]


def bench_control(plan: Plan) -> None:
    """Everybody asks for the status."""
    for_s = 10.0 if plan.quick else 60.0
    for count in plan.counts(1, 100, 1000):
        for timeout_s in plan.timeouts(1.0, 0.3):

            def work(count: int = count, timeout_s: float = timeout_s) -> None:
                with Opensvc(count, timeout_s) as cluster:
                    cluster.begin()
                    for clients in (0, 1, 16):
                        _add_asked(plan, cluster, clients, for_s)

            plan.attempt(f"control socket, {services_text(count)}, {timeout_s:g} s", work)


def _add_asked(plan: Plan, cluster: Cluster, clients: int, for_s: float) -> None:
    asked = ask(cluster, cluster.lab.node("n1"), clients, for_s)
    case = f"{services_text(cluster.count)}, {cluster.timeout_s:g} s, {clients} clients"
    limit = Target(2 * MS * cluster.beat_interval_s, "max")
    plan.add("control", case, "longest gap of beats", "ms", cluster.name, [MS * asked.longest_gap_s], limit)
    if clients:
        plan.add("control", case, "answers", "1/s", cluster.name, [asked.answers_per_s])
        plan.add(
            "control", case, "an answer takes", "ms", cluster.name, thinned([MS * s for s in asked.took_s])
        )


BENCHMARKS: dict[str, Callable[[Plan], None]] = {
    "outage": bench_outage,
    "database": bench_database,
    "takeover": bench_takeover,
    "halt": bench_halt,
    "switch": bench_switch,
    "false": bench_false,
    "idle": bench_idle,
    "commands": bench_commands,
    "control": bench_control,
    "guards": bench_guards,
}


def parse(argv: Sequence[str]) -> argparse.Namespace:
    """Return the command line's options."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("benchmarks", nargs="*", metavar="BENCHMARK", help=f"{', '.join(BENCHMARKS)}; all")
    parser.add_argument("--quick", action="store_true", help="fewer repetitions, for a try")
    parser.add_argument("--services", type=_numbers(int), default=(), metavar="N[,N]")
    parser.add_argument("--timeout", type=_numbers(float), default=(), metavar="SECONDS[,SECONDS]")
    parser.add_argument(
        "--repeat", type=int, default=0, help="repetitions; minutes for false, seconds for idle"
    )
    parser.add_argument(
        "--software", type=lambda text: tuple(text.split(",")), default=(), help="who takes part; all"
    )
    parser.add_argument("--output", type=Path, help=f"JSON; default {RESULTS}/BENCHMARKS.json")
    earlier = "earlier runs; of what was measured again, the last one"
    parser.add_argument("--table", type=Path, nargs="+", metavar="FILE", help=f"print {earlier}")
    parser.add_argument("--document", type=Path, nargs="+", metavar="FILE", help="the same, into the docs")
    options = parser.parse_args(argv)
    for name in options.benchmarks:
        if name not in BENCHMARKS:
            parser.error(f"no benchmark {name} (have {', '.join(BENCHMARKS)})")
    known = list(dict.fromkeys(kind.name for kind in (*SOFTWARE, *GUARDED)))
    for name in options.software:
        if name not in known:
            parser.error(f"no software {name} (have {', '.join(known)})")
    return options


def _numbers(kind: Callable[[str], float]) -> Callable[[str], tuple[float, ...]]:
    return lambda text: tuple(kind(part) for part in text.split(","))


def main(argv: Sequence[str]) -> int:
    """Run benchmarks, or show those that were run."""
    options = parse(argv)
    if options.table:
        print(figures.text_table(figures.joined([figures.read(path) for path in options.table])), end="")
        return 0
    if options.document:
        results = figures.joined([figures.read(path) for path in options.document])
        page = TREE / "docs/performance.md"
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
    chosen = options.benchmarks or list(BENCHMARKS)
    known = dict.fromkeys(
        (*(SOFTWARE if set(chosen) != {"guards"} else ()), *(GUARDED if "guards" in chosen else ()))
    )
    wanted = [kind for kind in known if not options.software or kind.name in options.software]
    versions = {kind.name: kind.version() for kind in wanted}
    for name in [name for name, version in versions.items() if not version]:
        say(f"{name} is not installed: not compared")
    there = [kind for kind in wanted if versions[kind.name]]
    software, guarded = (tuple(kind for kind in there if kind in kinds) for kinds in (SOFTWARE, GUARDED))
    plan = Plan(options.quick, options.services, options.timeout, options.repeat, software, guarded)
    machine = figures.machine_facts({name: version for name, version in versions.items() if version})
    time_before = processor_time()
    path = options.output or RESULTS / f"{'-'.join(options.benchmarks) or 'all'}.json"
    for name in chosen:
        BENCHMARKS[name](plan)
        facts = {
            **machine,
            "a million rounds of a loop": figures.loop_text(plan.speeds_s),
            "processor time taken by the host": figures.taken_text(time_before, processor_time()),
        }
        figures.write(Results(facts, tuple(plan.figures)), path)
    results = figures.read(path)
    plots.draw(results, path.parent)
    print(figures.text_table(results))
    aimed_at = sum(figure.target is not None for figure in results.figures)
    print(f"{len(results.missed)} of {aimed_at} targets missed; {path}")
    for failure in plan.failures:
        print(f"not measured: {failure}")
    return 1 if plan.failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

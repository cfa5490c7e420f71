"""The benchmarks: what each one measures, how often, and against which limit.

`figures.TABLES` names those that docs/5-reference/performance.md shows.
Limits that come from other figures of the run are in `goals`.
"""

from __future__ import annotations

import contextlib
import io
import random
import statistics
import time
from typing import Callable, Iterator

from tests.bench import container, goals, idle, outage
from tests.bench.clusters import READY_LIMIT_S, Cluster, Opensvc, OpensvcWithDisk, now_s
from tests.bench.commands import kept_results, time_command
from tests.bench.control_socket import longest_gap_while_asked_s
from tests.bench.database import OpensvcDatabase, PacemakerDatabase, PlainDatabase
from tests.bench.false_takeovers import watch_under_load
from tests.bench.faults.docker_host import measure_docker_host
from tests.bench.faults.table import measure_faults
from tests.bench.faults.week import measure_week
from tests.bench.figures import NO_CLUSTER, OURS, Target
from tests.bench.growth.computation import SimulatedCluster, allocated_kib, processor_s
from tests.bench.growth.real_nodes import SizedCluster
from tests.bench.growth.sizes import SIZES, ClusterSize
from tests.bench.guarded import OpensvcWithBoth, OpensvcWithDevice, OpensvcWithEtcd, PacemakerWithDevice
from tests.bench.keepalived import Keepalived
from tests.bench.pacemaker import Pacemaker
from tests.bench.plan import SAMPLES, Plan, column_of
from tests.bench.references.earlier_release import EarlierRelease
from tests.bench.references.no_cluster import LargePlainPage, PlainDocker, PlainPage, PlainScripts
from tests.bench.service_limit import bench_limit, bench_small
from tests.bench.takeover import PowerCut, cold_start, cut_power, halt, planned_switch

COMPARED = (OpensvcWithDisk, Pacemaker, Keepalived)
OUTAGE_TIMEOUT_S = 3.0
PACEMAKER_SERVICES_MAX = 100
"""With more resources one sample of Pacemaker takes minutes, so a run takes only one."""
MOVED = "moved"
GUARDS = (
    ("no guard", Opensvc),
    ("no guard", Pacemaker),
    ("a lease on a shared disk", OpensvcWithDisk),
    ("a lease in etcd", OpensvcWithEtcd),
    ("a fencing device", OpensvcWithDevice),
    ("a fencing device", PacemakerWithDevice),
    ("a shared disk and a fencing device", OpensvcWithBoth),
)
NONE = Target(0.0, "max")
CLIENTS = 16


def services_text(count: int) -> str:
    """Return `1 service`, `1,000 services`."""
    return f"{count:,} service{'' if count == 1 else 's'}"


# -- how long users are without their service -------------------------------------------------


def bench_faults(plan: Plan) -> None:
    """A client uses Redis while the program, a cable, the disk, the node or a move fails."""
    measure_faults(plan)


def bench_week(plan: Plan) -> None:
    """Clients use PostgreSQL and nginx through an administrator's week, beside a plain server."""
    if OURS in plan.columns:
        measure_week(plan)


def bench_docker(plan: Plan) -> None:
    """A docker host with many stacks loses its power, or its networks."""
    if OURS in plan.columns:
        measure_docker_host(plan)


def _page_outages(plan: Plan, benchmark: str, case: str, *kinds: type[Cluster]) -> None:
    """Cut n1's power and move the service back, again and again."""
    for kind in plan.among(*kinds):
        cuts = []
        moves = []
        chance = random.Random(2)
        with plan.attempt(f"{case}, {kind.name}"), kind(plan.timeout(OUTAGE_TIMEOUT_S)) as cluster:
            cluster.begin()
            cluster.lab.ask()
            for _ in range(plan.times(SAMPLES)):
                cuts.append(outage.cut(cluster, "n1", chance))
                moves.append(outage.move(cluster, "n2"))
        plan.add(benchmark, case, goals.CUT, column_of(kind), cuts)
        plan.add(benchmark, case, MOVED, column_of(kind), moves)


def bench_outage(plan: Plan) -> None:
    """Users ask for a page while a node loses its power, and while the service is moved."""
    small_kinds = (outage.OpensvcForUsers, PlainPage, outage.PacemakerForUsers)
    _page_outages(plan, "outage", outage.SMALL.name, *small_kinds)
    large_kinds = (outage.LargeOpensvc, LargePlainPage, outage.LargePacemaker)
    _page_outages(plan, "outage", outage.LARGE.name, *large_kinds)


def bench_database(plan: Plan) -> None:
    """A client writes rows into a PostgreSQL that loses its power, and is moved."""
    case = "PostgreSQL"
    for kind in plan.among(OpensvcDatabase, PlainDatabase, PacemakerDatabase):
        cuts = []
        moves = []
        lost = []
        chance = random.Random(2)
        # the nodes print each command; an error repeats what matters of that
        quiet = contextlib.redirect_stdout(io.StringIO())
        with plan.attempt(f"{case}, {kind.name}"), quiet, kind(plan.timeout(OUTAGE_TIMEOUT_S)) as cluster:
            cluster.begin()
            for _ in range(plan.times(SAMPLES)):
                cuts.append(cluster.cut(chance))
                moves.append(cluster.move())
            lost.append(len(cluster.lost()))
        plan.add("database", case, goals.CUT, column_of(kind), cuts)
        plan.add("database", case, MOVED, column_of(kind), moves)
        plan.add("database", case, "confirmed rows that were lost", column_of(kind), lost, NONE, unit="")


def bench_container(plan: Plan) -> None:
    """Users ask for the page of a container."""
    kinds = (container.DockerForUsers, PlainDocker, container.PacemakerDocker)
    _page_outages(plan, "container", container.NAME, *kinds)


# -- how long the cluster software takes ------------------------------------------------------


def _owners(times: int) -> Iterator[tuple[str, str]]:
    """Yield the node that runs the services and the other one, for each of so many moves."""
    for number in range(times):
        yield ("n1", "n2") if number % 2 == 0 else ("n2", "n1")


def _power_cuts(plan: Plan, kind: type[Cluster], count: int, timeout_s: float, times: int) -> list[PowerCut]:
    cuts: list[PowerCut] = []
    chance = random.Random(count)
    with plan.attempt(f"power cuts, {services_text(count)}, {kind.name}"), kind(count, timeout_s) as cluster:
        cluster.begin()
        for owner, standby in _owners(plan.times(times)):
            if cuts:  # the node of the last cut need not come back
                cluster.return_node(standby)
            cuts.append(cut_power(cluster, owner, chance))
    return cuts


def _sample_count(kind: type[Cluster], count: int, usual: int) -> int:
    """Return the number of samples for a cluster with `count` services."""
    return 1 if kind is Pacemaker and count > PACEMAKER_SERVICES_MAX else usual


def bench_takeover(plan: Plan) -> None:
    """A node with one service, or with many, loses its power."""
    for count in plan.counts(1, 100, 1000):
        releases = plan.among(EarlierRelease) if count > 100 else []
        for kind in (*releases, *plan.among(*COMPARED, PlainScripts)):
            timeout_s = plan.timeout(1.0 if count <= 100 else 2.0)
            cuts = _power_cuts(plan, kind, count, timeout_s, _sample_count(kind, count, SAMPLES))
            what = "power cut, from the timeout to the start" if count == 1 else goals.CUT_OF_MANY
            samples = [cut.from_beat_s + cut.spread_s for cut in cuts]
            target = {1: Target(20.0), 100: Target(350.0)}.get(count)
            plan.add("takeover", services_text(count), what, column_of(kind), samples, target)


def bench_cold(plan: Plan) -> None:
    """The software starts for the first time, and starts all services."""
    what = "cold start, from the daemons' start to the last start"
    for count in plan.counts(1000):
        case = services_text(count)
        for kind in plan.among(*COMPARED, PlainScripts):
            samples = []
            with plan.attempt(f"cold start, {case}, {kind.name}"):
                for _ in range(plan.times(_sample_count(kind, count, 2))):
                    with kind(count, plan.timeout(2.0)) as cluster:
                        samples.append(cold_start(cluster))
            plan.add("cold", case, what, column_of(kind), samples, unit="s")


def bench_halt(plan: Plan) -> None:
    """A node shuts down cleanly."""
    for kind in plan.among(*COMPARED, PlainScripts):
        samples = []
        with plan.attempt(f"halt, {kind.name}"), kind(1, plan.timeout(1.0)) as cluster:
            cluster.begin()
            for owner, _ in _owners(plan.times(SAMPLES)):
                samples.append(halt(cluster, owner))
        plan.add("halt", services_text(1), goals.SHUTDOWN, column_of(kind), samples)


def bench_switch(plan: Plan) -> None:
    """An operator moves one service, or a hundred."""
    for count in plan.counts(1, 100):
        case = services_text(count)
        for kind in plan.among(*COMPARED, PlainScripts):
            moves = []
            with plan.attempt(f"switch, {case}, {kind.name}"), kind(count, plan.timeout(1.0)) as cluster:
                cluster.begin()
                for owner, _ in _owners(plan.times(SAMPLES)):
                    moves.append(planned_switch(cluster, owner))
            column = column_of(kind)
            what = goals.MOVE_OF_ONE if count == 1 else goals.MOVE_OF_MANY
            plan.add("switch", case, what, column, [move.whole_s for move in moves])
            if count > 1:
                medians_s = [statistics.median(move.away_s) for move in moves]
                plan.add("switch", case, goals.MEDIAN_AWAY, column, medians_s)
                plan.add("switch", case, goals.LONGEST_AWAY, column, [max(move.away_s) for move in moves])


def bench_guards(plan: Plan) -> None:
    """A node loses its power, and its service starts once the guard has proven that the node is dead."""
    for case, kind in GUARDS:
        if plan.among(kind):
            samples = [cut.from_beat_s for cut in _power_cuts(plan, kind, 1, plan.timeout(1.0), 3)]
            plan.add("guards", case, "from the timeout to the start", column_of(kind), samples, Target(500.0))


# -- while nothing fails ----------------------------------------------------------------------


def _begin_each(
    plan: Plan, running: contextlib.ExitStack, kinds: list[type[Cluster]], count: int, timeout_s: float
) -> list[Cluster]:
    """Return a cluster of each kind that could begin; all of them run until `running` is closed."""
    clusters = []
    for kind in kinds:
        with plan.attempt(f"begin, {services_text(count)}, {kind.name}"), contextlib.ExitStack() as beginning:
            cluster = beginning.enter_context(kind(count, timeout_s))
            cluster.begin()
            running.push(beginning.pop_all())
            clusters.append(cluster)
    return clusters


def bench_false(plan: Plan) -> None:
    """The machine is overloaded, for all software at the same time."""
    minutes, timeout_s = plan.times(2), plan.timeout(1.0)
    case = f"{minutes} min of overload, timeout {timeout_s:g} s"
    with plan.attempt(case), contextlib.ExitStack() as running:
        clusters = _begin_each(plan, running, plan.among(*COMPARED), 1, timeout_s)
        all_moves = watch_under_load(clusters, 60.0 * minutes)
        for cluster, moves in zip(clusters, all_moves):
            column = column_of(type(cluster))
            plan.add("false", case, "false starts", column, [moves.starts], NONE, unit="")
            plan.add("false", case, "false stops", column, [moves.stops], NONE, unit="")
            if column == OURS:
                plan.add("false", case, "changes of state", column, [moves.state_changes], NONE, unit="")
            plan.add("false", case, "longest gap between heartbeats", column, [moves.longest_gap_s])
        stall_s = all_moves[0].standstill_ms / 1000
        plan.add("false", case, "longest stall of the whole machine", NO_CLUSTER, [stall_s])


def bench_control(plan: Plan) -> None:
    """Many clients ask the daemon for its status all the time."""
    for count in plan.counts(100):
        for kind in plan.among(OpensvcWithDisk):
            case = f"{CLIENTS} clients ask for the status of {services_text(count)}"
            with plan.attempt(case), kind(count, plan.timeout(1.0)) as cluster:
                cluster.begin()
                gaps_s = [longest_gap_while_asked_s(cluster, CLIENTS, 10.0) for _ in range(plan.times(1))]
                target = Target(2000 * cluster.beat_interval_s, "max")
                plan.add("control", case, "longest gap between heartbeats", OURS, gaps_s, target)


def bench_idle(plan: Plan) -> None:
    """Nothing happens. Each sample is a cluster of its own, and all are watched at the same time."""
    timeout_s = plan.timeout(10.0)
    further_count = (plan.repeat or SAMPLES) - 1  # not more with --full: they would not fit side by side
    peers = plan.among(Pacemaker, Keepalived)
    for count in plan.counts(100):
        case = f"an idle node with {services_text(count)}"
        with plan.attempt(case), contextlib.ExitStack() as running, contextlib.ExitStack() as further:
            first = _begin_each(plan, running, plan.among(*COMPARED), count, timeout_s)
            others = _begin_each(plan, further, further_count * plan.among(OpensvcWithDisk), count, timeout_s)
            settled_at = now_s() + idle.SETTLE_S
            others += _begin_each(plan, further, further_count * peers, count, timeout_s)
            time.sleep(max(timeout_s, settled_at - now_s()))
            _add_idle_processor(plan, case, [*first, *others])
            further.close()  # they share pages with the first clusters, whose memory would seem smaller
            for cluster in first:
                memory_mib = idle.memory_mib(cluster.lab.node("n1").machine)
                plan.add("idle", case, "memory", column_of(type(cluster)), [memory_mib], unit="MiB")


def _add_idle_processor(plan: Plan, case: str, clusters: list[Cluster]) -> None:
    by_column: dict[str, list[float]] = {}
    for cluster, percent in zip(clusters, idle.cpu_percents(clusters)):
        by_column.setdefault(column_of(type(cluster)), []).append(percent)
    for column, percents in by_column.items():
        plan.add("idle", case, goals.PROCESSOR, column, percents, unit="%")


def bench_commands(plan: Plan) -> None:
    """An operator types a command."""
    for count in plan.counts(200):
        for kind in plan.among(OpensvcWithDisk):
            case = services_text(count)
            with plan.attempt(f"commands, {case}"), kind(count, 10.0) as cluster:
                cluster.begin()
                _time_commands(plan, cluster, case)


def _time_commands(plan: Plan, cluster: Cluster, case: str) -> None:
    node = cluster.lab.node("n1")
    cluster.lab.wait(lambda: kept_results(node) == cluster.count, "all services have a status", READY_LIMIT_S)
    for command, target in (
        ("hbmgr status", None),
        ("svcmon", Target(300.0)),
        ("svcmon --refresh", Target(300.0)),
        ("svcmgr -s SVC print status", Target(150.0)),
    ):
        argv = command.replace("SVC", cluster.services[0]).split()
        plan.add(
            "commands", case, f"`{command}`", OURS, time_command(node, argv, plan.times(SAMPLES)), target
        )


# -- at ten times the size --------------------------------------------------------------------


def bench_growth(plan: Plan) -> None:
    """The verdict, the choice of a node and the comparison, in larger clusters."""
    if OURS not in plan.columns:
        return
    for size in SIZES:
        if not size.has_full_journal:
            with plan.attempt(f"computation, {size.column}"):
                _measure_computation(plan, size)
    for size in SIZES:
        if size.nodes > 2:  # sixteen daemons with real-time priority would starve a small machine
            continue
        with plan.attempt(f"real nodes, {size.column}"), SizedCluster(size) as cluster:
            cluster.begin()
            for case, what, measure, unit in (
                ("a comparison", "processor time of two nodes", cluster.comparison_s, "ms"),
                ("a comparison", "most memory of the running node", cluster.comparison_mib, "MiB"),
                ("the status with its verdict", "the daemon's answer", cluster.status_s, "ms"),
                ("a node for each service", "the daemon's answers", cluster.choice_s, "ms"),
            ):
                samples = [measure() for _ in range(plan.times(SAMPLES))]
                plan.add("growth", case, what, size.column, samples, unit=unit)


def _measure_computation(plan: Plan, size: ClusterSize) -> None:
    cluster = SimulatedCluster(size)
    for case, function in (("the verdict", cluster.judge), ("a node for each service", cluster.choose)):
        times_s = [processor_s(function) for _ in range(plan.times(SAMPLES))]
        plan.add("growth", case, "computing time", size.column, times_s)
        sizes_kib = [allocated_kib(function) for _ in range(plan.times(SAMPLES))]
        plan.add("growth", case, "allocated memory", size.column, sizes_kib, unit="KiB")


BENCHMARKS: dict[str, Callable[[Plan], None]] = {
    "faults": bench_faults,
    "week": bench_week,
    "docker": bench_docker,
    "outage": bench_outage,
    "database": bench_database,
    "container": bench_container,
    "takeover": bench_takeover,
    "cold": bench_cold,
    "halt": bench_halt,
    "switch": bench_switch,
    "limit": bench_limit,
    "small": bench_small,
    "guards": bench_guards,
    "false": bench_false,
    "control": bench_control,
    "idle": bench_idle,
    "commands": bench_commands,
    "growth": bench_growth,
}

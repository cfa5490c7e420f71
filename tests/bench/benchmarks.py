"""The benchmarks: what each one measures, how often, and against which limit.

`figures.DOCUMENTED` names those that docs/5-reference/performance.md shows.
Limits that come from other figures of the run are in `goals`.
"""

import contextlib
import io
from collections.abc import Callable
from functools import partial

from tests.bench import goals, idle, idle_sites
from tests.bench.clusters import Cluster, OpensvcWithDisk
from tests.bench.commands import measure_commands
from tests.bench.false_takeovers import watch_under_load
from tests.bench.faults.docker_host import measure_docker_host
from tests.bench.faults.many_services import measure_many_services
from tests.bench.faults.samples import installed
from tests.bench.faults.setups import Ours, PacemakerSetup
from tests.bench.faults.site import Site
from tests.bench.faults.table import measure_faults
from tests.bench.faults.week import measure_week
from tests.bench.figures import NO_CLUSTER, OURS, Target
from tests.bench.growth.computation import SimulatedCluster, allocated_kib, processor_s
from tests.bench.growth.real_nodes import SizedCluster
from tests.bench.growth.sizes import SIZES, ClusterSize
from tests.bench.keepalived import Keepalived
from tests.bench.pacemaker import Pacemaker
from tests.bench.plan import LONG_SAMPLES, SAMPLES, Plan, column_of, services_text
from tests.bench.rented.comparison import measure_rented_servers
from tests.bench.service_limit import bench_limit, bench_small
from tests.lab.watch import Outcome
from tests.nodes import LabError

COMPARED = (OpensvcWithDisk, Pacemaker, Keepalived)
BARE = "bare"  # a script of builtins without an address: what the cluster software itself costs
IDLE_KINDS = (*idle_sites.KINDS, BARE)
NONE = Target(0.0, "max")


# -- how long users are without their service -------------------------------------------------


def bench_faults(plan: Plan) -> None:
    """A client uses Redis while the program, a cable, the disk, the node or a move fails."""
    measure_faults(plan)


def bench_moves(plan: Plan) -> None:
    """A hundred services are checked, started and switched, and then lose their node."""
    if OURS in plan.columns:
        measure_many_services(plan)


def bench_week(plan: Plan) -> None:
    """Clients use PostgreSQL and nginx through an administrator's week, beside a plain server."""
    if OURS in plan.columns:
        measure_week(plan)


def bench_docker(plan: Plan) -> None:
    """A docker host with many stacks loses its power, or its networks."""
    if OURS in plan.columns:
        measure_docker_host(plan)


def bench_rented(plan: Plan) -> None:
    """A client writes into PostgreSQL on DRBD, on real kernels, while the network or the power fails."""
    measure_rented_servers(plan)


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


def bench_idle(plan: Plan) -> None:
    """Nothing happens, while n1 runs all services."""
    for name in plan.kinds or IDLE_KINDS:
        with plan.attempt(f"idle, {name}"):
            if name == BARE:
                _idle_with_bare_scripts(plan)
            else:
                _idle_with_addresses(plan, idle_sites.KINDS[name])


def _idle_with_addresses(plan: Plan, kind: idle_sites.Kind) -> None:
    """All sites of one kind are watched at the same time."""
    setups = [setup for setup in (Ours(plan.timeout(10.0)), PacemakerSetup()) if setup.column in plan.columns]
    cells = []
    # the nodes print each command; an error repeats what matters of that
    with contextlib.ExitStack() as running, contextlib.redirect_stdout(io.StringIO()):
        for setup in setups:
            files = running.enter_context(installed(setup))
            for count in plan.counts(10, 100):
                site = running.enter_context(Site())
                site.boot(files)
                idle_sites.begin(site, setup, kind, count)
                running.enter_context(site.watch.expecting(Outcome.UNTOUCHED))
                cells.append((setup.column, count, site))
        meters = [partial(idle_sites.processor_s, site) for _column, _count, site in cells]
        for (column, count, site), percent in zip(cells, idle.cpu_percents(meters, plan.watch_s)):
            if idle_sites.running_count(site) != count:
                raise LabError(f"{column} no longer runs all {count} services on n1")
            case = f"an idle node with {count} {kind.case}, each with an address"
            plan.add("idle", case, goals.PROCESSOR, column, [percent], unit="%")


def _idle_with_bare_scripts(plan: Plan) -> None:
    """Each sample is a cluster of its own, and all are watched at the same time."""
    timeout_s = plan.timeout(10.0)
    sample_count = plan.repeat or LONG_SAMPLES  # not more with --full: they would not fit side by side
    kinds = plan.among(*COMPARED)
    *other_counts, last_count = sorted(sample_count * plan.counts(10, 100))
    with contextlib.ExitStack() as running, contextlib.ExitStack() as further:
        last = _begin_each(plan, running, kinds, last_count, timeout_s)
        others = []
        for count in other_counts:
            others += _begin_each(plan, further, kinds, count, timeout_s)
        _add_idle_processor(plan, [*others, *last])
        further.close()  # they share pages with the last clusters, whose memory would seem smaller
        for cluster in last:
            memory_mib = idle.memory_mib(cluster.lab.node("n1").machine)
            plan.add(
                "idle", _idle_case(cluster), "memory", column_of(type(cluster)), [memory_mib], unit="MiB"
            )


def _idle_case(cluster: Cluster) -> str:
    return f"an idle node with {cluster.count} bare scripts"


def _add_idle_processor(plan: Plan, clusters: list[Cluster]) -> None:
    by_cell: dict[tuple[str, str], list[float]] = {}
    meters = [partial(idle.cpu_s, cluster.lab.node("n1").machine) for cluster in clusters]
    for cluster, percent in zip(clusters, idle.cpu_percents(meters, plan.watch_s)):
        by_cell.setdefault((_idle_case(cluster), column_of(type(cluster))), []).append(percent)
    for (case, column), percents in by_cell.items():
        plan.add("idle", case, goals.PROCESSOR, column, percents, unit="%")


def bench_commands(plan: Plan) -> None:
    """An operator types a command."""
    measure_commands(plan)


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
    "rented": bench_rented,
    "faults": bench_faults,
    "moves": bench_moves,
    "week": bench_week,
    "docker": bench_docker,
    "limit": bench_limit,
    "small": bench_small,
    "false": bench_false,
    "idle": bench_idle,
    "commands": bench_commands,
    "growth": bench_growth,
}

"""How long do a hundred services take to start, to move and to be checked, beside the plain commands?

Each service is a unit with an address. A time ends when the last program runs.
"""

import contextlib
import io
import time
from collections.abc import Callable
from functools import partial

from tests.bench import goals, idle_sites
from tests.bench.faults.samples import installed
from tests.bench.faults.setups import Ours
from tests.bench.faults.site import READY_LIMIT_S, USERS_CABLE, Site, wait, write
from tests.bench.faults.table import TIMEOUT_S
from tests.bench.figures import MANAGER, OURS, Target
from tests.bench.plan import LONG_SAMPLES, Plan, say, services_text
from tests.lab.rack import Server

_PLAIN_START = """
systemctl start {units}
for address in {addresses}; do ip address add $address/32 dev {cable}; done
"""
_PLAIN_STOP = """
systemctl stop {units}
for address in {addresses}; do ip address delete $address/32 dev {cable}; done
"""


def measure_many_services(plan: Plan) -> None:
    """Time the check at each size, and the moves at the largest one."""
    setup = Ours(plan.timeout(TIMEOUT_S))
    counts = sorted(plan.counts(10, 100))
    # the nodes print each command; an error repeats what matters of that
    with contextlib.redirect_stdout(io.StringIO()), installed(setup) as files:
        for count in counts:
            with plan.attempt(f"moves, {services_text(count)}"), Site() as site:
                site.boot(files)
                idle_sites.begin(site, setup, idle_sites.KINDS["unit"], count)
                _measure_check(plan, site, count)
                if count == counts[-1]:
                    _measure_moves(plan, site, count, setup.timeout_s)


def _seconds(action: Callable[[], object]) -> float:
    began_at = time.monotonic()
    action()
    return time.monotonic() - began_at


def _settle(site: Site) -> None:
    wait(lambda: "all is well" in site.n1.status("hbmgr check"), "all is well")


def _measure_check(plan: Plan, site: Site, count: int) -> None:
    _settle(site)
    check = partial(site.n1.run, "hbmgr check", READY_LIMIT_S)
    samples = [_seconds(check) for _ in range(plan.times(LONG_SAMPLES))]
    target = Target(goals.check_limit_s(count))
    plan.add("moves", services_text(count), "`hbmgr check`", OURS, samples, target, unit="s")


def _await_programs(node: Server, count: int) -> None:
    node.run(f"until [ $(pgrep --count --exact nap) = {count} ]; do sleep 0.1; done", READY_LIMIT_S)


def _order_s(site: Site, command: str, goal: Server, count: int) -> float:
    """Return how long it takes until a node runs all programs. A switch then watches them for a while."""
    began_at = time.monotonic()
    site.n1.run(f"systemd-run --unit order --collect {command}")
    _await_programs(goal, count)
    took_s = time.monotonic() - began_at
    wait(lambda: site.n1.status("systemctl is-active order").strip() != "active", f"{command} has ended")
    _settle(site)
    say(f"{command}: {took_s:.1f} s")
    return took_s


def _plain_commands(site: Site, count: int) -> tuple[Callable[[], object], Callable[[], object]]:
    """Return the start and the stop of as many units and addresses without a cluster."""
    units = [f"plain{number}" for number in range(count)]
    for unit in units:
        write(site.n1.system, f"/etc/systemd/system/{unit}.service", idle_sites.UNIT)
    site.n1.run("systemctl daemon-reload", READY_LIMIT_S)
    addresses = " ".join(f"192.0.2.{number + 1}" for number in range(count))
    words = {"units": " ".join(units), "addresses": addresses, "cable": USERS_CABLE}
    start = partial(site.n1.run, _PLAIN_START.format(**words), READY_LIMIT_S)
    return start, partial(site.n1.run, _PLAIN_STOP.format(**words), READY_LIMIT_S)


def _measure_moves(plan: Plan, site: Site, count: int, timeout_s: float) -> None:
    def add(what: str, ours_s: list[float], plain_s: list[float]) -> None:
        plan.add("moves", services_text(count), what, OURS, ours_s, unit="s")
        plan.add("moves", services_text(count), what, MANAGER, plain_s, unit="s")

    plain_start, plain_stop = _plain_commands(site, count)
    starts_s, restarts_s, ons_s = [], [], []
    for _ in range(plan.times(LONG_SAMPLES)):
        site.n1.run("hbmgr off --all", READY_LIMIT_S)
        _settle(site)
        starts_s.append(_seconds(plain_start))
        restarts_s.append(starts_s[-1] + _seconds(plain_stop))
        ons_s.append(_order_s(site, "hbmgr on --all", site.n1, count))
    add(goals.ON_ALL, ons_s, starts_s)
    switches_s = []
    for goal in (site.n2, site.n1):
        switches_s.append(_order_s(site, f"hbmgr switch --all --to {goal.name}", goal, count))
    add(goals.SWITCH_ALL, switches_s, restarts_s)
    began_at = time.monotonic()
    site.n1.kill()
    _await_programs(site.n2, count)
    add(goals.CUT_ALL, [time.monotonic() - began_at - timeout_s], starts_s)

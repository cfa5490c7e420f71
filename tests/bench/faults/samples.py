"""How long does a client wait after a fault of the active node?

Each sample boots a new copy of a configured site, so no fault inherits a count of restarts or a frozen node.
Most of a sample is waiting, so several run side by side, each in a thread. They take turns for the steps that
need a processor: the boot, the first seconds after the fault, and the end.
"""

import contextlib
import random
import select
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.bench import goals
from tests.bench.faults.applications import LOCAL_SETTINGS, Application, install_applications
from tests.bench.faults.setups import Setup
from tests.bench.faults.site import (
    ADDRESS,
    HOSTS,
    READY_LIMIT_S,
    USERS_CABLE,
    Files,
    Site,
    layer_over,
    write,
)
from tests.bench.figures import PATIENCE_S
from tests.bench.programs import redis_client
from tests.lab.server_site import INSTALL
from tests.lab.watch import Outcome
from tests.nodes import LabError

SETTLE_S = 15.0  # the least time for which the service runs before the fault
QUIET_S = 10.0  # the longest turn after a fault
_TURN = threading.Lock()
_INSTALL = f"""
rm /etc/systemd/system/multi-user.target.wants/* /etc/systemd/system/timers.target.wants/*
rm -f /etc/systemd/system/sockets.target.wants/docker.socket
systemctl enable ssh
systemctl mask systemd-udevd systemd-udev-trigger ldconfig
{INSTALL}"""


@dataclass(frozen=True)
class Fault:
    """What happens to n1."""

    what: str  # its name in the table
    cause: Callable[[Site, Setup], object]
    has_listener: bool = False  # a second client only waits for a message


def _signal(name: str) -> Callable[[Site, Setup], object]:
    return lambda site, _: site.n1.run(f"kill -{name} $(pgrep --oldest --exact redis-server)")


def _ifdown(site: Site, _setup: Setup) -> None:
    site.n1.run(f"ip address flush dev {USERS_CABLE}; ip link set {USERS_CABLE} down")


def _move(site: Site, setup: Setup) -> None:
    site.n1.run(f"systemd-run {setup.move}")


def _move_to_broken_node(site: Site, setup: Setup) -> None:
    write(site.n2.system, LOCAL_SETTINGS, "no-such-setting yes\n")
    _move(site, setup)


FAULTS = {
    "power": Fault(goals.POWER_CUT, lambda site, _: site.n1.kill(), has_listener=True),
    "crash": Fault(goals.CRASH, _signal("KILL")),
    "cable": Fault(goals.CABLE, lambda site, _: site.n1.set_carrier(has_carrier=False)),
    "ifdown": Fault(goals.IFDOWN, _ifdown),
    "disk": Fault(goals.DISK, lambda site, _: site.n1.set_disks(["data"], are_connected=False)),
    "hang": Fault(goals.HANG, _signal("STOP")),
    "move": Fault(goals.FAILED_MOVE, _move_to_broken_node),
    "switch": Fault(goals.SWITCHOVER, _move),
}


class Client:
    """A `redis_client` that is being served. It ends with the site."""

    def __init__(self, site: Site, kind: str) -> None:
        inside = ["nsenter", "--net", "--target", str(site.client.pid)]
        argv = [*inside, sys.executable, redis_client.__file__, kind, ADDRESS, str(PATIENCE_S)]
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        site.enter_context(self._process)
        site.callback(self._process.kill)
        self._line("it is served")

    def begin_patience(self) -> None:
        """Tell a listener that the fault comes now."""
        self._process.stdin.close()

    def reports_within(self, limit_s: float) -> bool:
        """Wait for its next line, and tell whether that has come."""
        return bool(select.select([self._process.stdout], [], [], limit_s)[0])

    def outage(self) -> tuple[float, float]:
        """Return the time of its last answer, and the end of its wait."""
        began_at, ended_at = self._line("the fault has had an effect").split()
        return float(began_at), float(ended_at)

    def _line(self, what: str) -> bytes:
        line = self._process.stdout.readline() if self.reports_within(READY_LIMIT_S) else b""
        if not line:
            raise LabError(f"the client does not report that {what}")
        return line


@contextlib.contextmanager
def installed(setup: Setup) -> Iterator[Files]:
    """Yield the files of two nodes that have the software and the applications."""
    stock = setup.stock()
    with layer_over([stock]) as (system, changes):
        system.run(_INSTALL)
        install_applications(system)
        setup.install(system)
        write(system, "/etc/hosts", HOSTS)
        write(system, "/etc/resolv.conf", "")
        yield Files(2 * [(changes, stock)])


@contextlib.contextmanager
def configured(setup: Setup, files: Files, application: Application) -> Iterator[Files]:
    """Yield the files of a site that was set up for an application, and then turned off."""
    with Site() as site:
        site.boot(files)
        site.run_on_both(application.preparation)
        setup.configure(site, application)
        for node in site.nodes:
            node.kill()
        yield site.files


def take_sample(
    setup: Setup, files: Files, application: Application, fault: Fault, log: Path
) -> dict[str, float]:
    """Return the seconds that each client has waited, by its row. The nodes' histories go to `log`."""
    site = Site()
    try:
        with _TURN:
            site.boot(files)
            site.callback(_keep_history, site, setup, log)
            site.run_on_both(application.preparation)
            setup.begin(site, application)
        setup.wait_ready(site)
        return _waits_s(site, setup, fault)
    finally:
        with _TURN:
            site.close()


def _waits_s(site: Site, setup: Setup, fault: Fault) -> dict[str, float]:
    listener = Client(site, "listen") if fault.has_listener else None
    with site.watch.expecting(Outcome.UNTOUCHED):
        time.sleep(SETTLE_S + random.uniform(0, setup.period_s))
    with _TURN:
        if ADDRESS not in site.n1.run("ip -brief address"):
            raise LabError("the service has left n1 before the fault")
        writer = Client(site, "write")
        if listener:
            listener.begin_patience()
        fault.cause(site, setup)
        writer.reports_within(QUIET_S)
    began_at, back_at = writer.outage()
    waits_s = {fault.what: back_at - began_at}
    if listener:
        _subscribed_at, reset_at = listener.outage()
        waits_s[goals.ONLY_WAITS] = reset_at - began_at
    return waits_s


def _keep_history(site: Site, setup: Setup, log: Path) -> None:
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_text(
        "".join(f"== {node.name}\n{node.status(setup.history)}\n" for node in site.nodes if node.is_on)
    )

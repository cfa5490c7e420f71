"""The guardian's loop on a machine whose time passes as the test says."""

import selectors
import socket
from dataclasses import replace

from opensvc_hb.core.model.guardian_schedule import GuardOrder
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.loop import GuardianDependencies, GuardianLoop
from opensvc_hb.guardian.reset import Machine, Resetter
from opensvc_hb.guardian.stops import Stops
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.service_processes import ServiceProcess
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.ownership import WHOLE_SCRIPT

T, LONG_T = 10.0, 60.0
WEB = (("web", "web"),)
SCRIPT = {"web": (WHOLE_SCRIPT,)}
LOOK_S = 0.15
"""So long takes a look at all processes on a slow machine."""
DIES_AFTER_S = 0.02
"""Of a processor."""


class OneProcessor:
    """Time passes for a process of the service only while the guardian rests or waits."""

    def __init__(self):
        self.runtime = "/nowhere"
        self.now = 1000.0
        self.others_s = 0.0
        self.was_killed = False
        self.seen_dead_at = 0.0
        self.looked_at = []

    def clock(self):
        return self.now

    def rest(self, seconds):
        self.now += seconds
        self.others_s += seconds if self.was_killed else 0.0

    # what the loop asks of `ServiceProcesses`

    def find(self, svcnames):
        self.looked_at.append(self.now)
        self.now += LOOK_S
        if self.others_s < DIES_AFTER_S:
            return {name: (ServiceProcess(read_pid(1), name, is_stop=False),) for name in svcnames}
        self.seen_dead_at = self.seen_dead_at or self.now
        return {}

    def kill(self, svcnames, with_stops=True):
        self.was_killed = True
        return self.find(svcnames)

    def track(self, _declared, _ids):
        """It has no units and no containers."""

    def spare(self, pid):
        pass


class Selector(selectors.DefaultSelector):
    """Waits by the clock of that processor; while nothing is ready, the next thing happens."""

    def __init__(self, processor, happens):
        super().__init__()
        self._processor = processor
        self._happens = happens

    def select(self, timeout=None):
        ready = super().select(0)
        if not ready:
            self._processor.rest(timeout or 0.0)
            next(self._happens, None)
        return ready


class Messages(list):
    """A log in memory."""

    unread_reports = ()

    def write(self, text, urgent=True):
        self.append(text)

    def write_report(self, report):
        self.write(report.what)

    def forget_reports(self):
        pass

    def flush(self):
        pass

    def write_through(self, until):
        pass

    append_in_thread = write

    def next_at(self):
        return None


def leave(send, processor, at=0.0):
    """As the daemon: wait until that time, take the order back, and end."""
    while processor.now < at:
        yield
    yield send(wire.Ordered(99, GuardOrder(processor.now, T)))
    yield send(None)


def guard(
    folder,
    processor,
    order,
    happens,
    held=(),
    was_shown_gone=False,
    stop=("/bin/true",),
    messages=None,
    **other_parts,
):
    """Have a guardian obey an order until its daemon is gone, and nothing is left; return its messages.

    `happens` is a generator function of what sends a line of the daemon, None for its end: it goes on
    whenever the guardian waits.
    """
    messages = Messages() if messages is None else messages
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as daemon:
        address = str(folder / "sock")
        listener.bind(address)
        listener.listen(1)

        def send(message):
            daemon.sendall(wire.encode(message)) if message else daemon.shutdown(socket.SHUT_WR)

        selector = Selector(processor, happens(send))
        parts = GuardianDependencies(
            processor,
            NodeHoldings(),
            Resetter(under_root=True, machine=Machine()),
            messages,
            lambda ended: Stops(folder, selector, ended, processor.clock),
            "release",
            lambda _svcname: False,
            lambda _svcname, _was_stopped: None,
            lambda _svcname: was_shown_gone,
            str(folder),
            lambda _release: False,  # the tests name mounts of this machine
            lambda _addresses: [],
        )
        loop = GuardianLoop(
            listener, selector, replace(parts, **other_parts), processor.clock, processor.rest
        )
        daemon.connect(address)
        for message in (wire.Hello(), wire.Know(1, stop, "/", {}, "none", held=held), wire.Ordered(2, order)):
            send(message)
        loop.run()
    return messages

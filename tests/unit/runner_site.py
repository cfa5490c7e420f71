"""A daemon's runner for tests: one root with fake services, the runner process, what it answered.

The agent is `tests/data/runner_fake_adapter.py`: each service is a Python file.
"""

import contextlib
import fcntl
import logging
import os
import queue
import signal
import socket
import struct
import subprocess
import sys
import termios
from pathlib import Path

from opensvc_hb.core.model.effects import RunAction
from opensvc_hb.core.model.events import ActionFinished
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.linux.process.table import list_processes, read_pid
from opensvc_hb.runner.client.api import Runner
from opensvc_hb.runner.protocol.inflight_log import InflightLog
from opensvc_hb.runner.protocol.messages import Channel, Request
from opensvc_hb.runner.protocol.start_permit import PermitShm
from tests.waiting import LIMIT_S, wait_for

DATA = Path(__file__).parent.parent / "data"
ADAPTER = "runner_fake_adapter:FakeAdapter"
ARGV = [sys.executable, "-m", "opensvc_hb.runner.process", "--adapter", ADAPTER]


def request_of(request_id, verb, svcname, limit_s=60.0, **more):
    """What a runner is asked for: core's action of the same number, on its way."""
    return Request(f"hb-{svcname}", svcname, request_id, verb, limit_s, request_id=request_id, **more)


def is_gone(pid):
    process = read_pid(pid)
    return process is None or not process.alive


def is_waited_for(path):
    """Tell whether a process waits for the lock of a file, as /proc/locks says."""
    return any(
        line.split()[1:2] == ["->"] and int(line.split()[5]) > 0
        for line in Path("/proc/locks").read_text().splitlines()
        if str(path.stat().st_ino) in line
    )


class World:
    """One node's root with fake services, the runner of its daemon, and what it answered."""

    def __init__(self, top):
        self.top = top
        self.etc = top / "etc/opensvc"
        self.etc.mkdir(parents=True)
        self.inbox = queue.Queue()
        self.environment = {
            "OSVC_ROOT": str(top),
            "OSVC_NODENAME": "n1",
            "PYTHONPATH": str(DATA),
            "NOTIFY_SOCKET": "/nowhere",
            "WATCHDOG_USEC": "1",
        }
        self.runners = []
        self.to_kill = []
        self.next_id = 1

    def runner(self, **options):
        options.setdefault("argv", ARGV)
        runner = Runner(self.inbox, logging.getLogger("test.runner"), self.environment, **options)
        self.runners.append(runner)
        runner.start()
        return runner

    def service(self, svcname, text):
        """Write what a service does; HERE in the text is this root."""
        (self.etc / f"{svcname}.py").write_text(text.replace("HERE", repr(str(self.top))))

    def holding(self, svcname, verb="start", more=""):
        """A service whose action writes its pid, then waits until the test opens its fifo."""
        os.mkfifo(self.top / f"{svcname}.fifo")
        self.service(
            svcname,
            f"def {verb}():\n"
            "    import os, pathlib\n"
            f"    path = pathlib.Path(HERE) / '{svcname}.tmp'\n"
            "    path.write_text(str(os.getpid()))\n"
            f"    path.rename(path.with_suffix('.pid'))\n"
            f"{more}"
            f"    open(path.with_suffix('.fifo')).read()\n"
            f"    path.with_suffix('.done').touch()\n",
        )

    def held_pid(self, svcname, suffix="pid"):
        path = self.top / f"{svcname}.{suffix}"
        pid = int(wait_for(lambda: path.exists() and path.read_text(), f"{svcname} to begin"))
        self.to_kill.append(pid)
        return pid

    def let_go(self, svcname):
        (self.top / f"{svcname}.fifo").write_text("go\n")

    def ask(self, runner, svcname, verb=ActionVerb.START, limit_s=60.0):
        action = RunAction(f"hb-{svcname}", svcname, self.next_id, verb, limit_s)
        self.next_id += 1
        runner.run(action)
        return action

    def finished(self):
        return self.inbox.get(timeout=LIMIT_S)

    def finished_of(self, svcname):
        """The end of this service's action; other events are left out."""
        while True:
            event = self.finished()
            if isinstance(event, ActionFinished) and event.service == f"hb-{svcname}":
                return event

    def close(self):
        for runner in self.runners:
            runner.close()
        for pid in self.to_kill:
            if not is_gone(pid):
                with contextlib.suppress(ProcessLookupError):  # it may end between look and kill
                    os.kill(pid, signal.SIGKILL)
        for runner in self.runners:
            runner.close(wait_s=LIMIT_S)
            assert not runner._thread.is_alive()


def parent_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[1])


class BareRunner:
    """The runner process alone; the test is its daemon."""

    def __init__(self, world):
        ours, theirs = socket.socketpair()
        ours.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        theirs.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        self.socket = ours
        self.channel = Channel(ours)
        self.book, self.leave = InflightLog(), PermitShm()
        with theirs:
            ends = [theirs.fileno(), self.book.descriptor, self.leave.descriptor]
            self.popen = subprocess.Popen(
                [*ARGV, "--fd", str(ends[0]), "--book", str(ends[1]), "--leave", str(ends[2])],
                pass_fds=ends,
                env={**os.environ, **world.environment},
                stderr=subprocess.PIPE,
            )
        self.heard = []

    def ask(self, request_id, verb, svcname, limit_s=60.0):
        self.channel.send(request_of(request_id, verb, svcname, limit_s))
        self.channel.flush()

    def hear(self, kind):
        def heard():
            self.heard += self.channel.receive()
            return [message for message in self.heard if isinstance(message, kind)]

        return wait_for(heard, kind.__name__)[0]

    def who_begins(self, request_id):
        """The process that has begun a request."""
        return wait_for(lambda: self.book.read().get(request_id), "somebody to begin").pid

    def children(self):
        return [pid for pid in list_processes() if self._is_child(pid)]

    def names(self):
        return {process.name for pid, process in list_processes().items() if self._is_child(pid)}

    def has_read_all(self):
        """Tell whether the runner has taken what we sent."""
        unread = fcntl.ioctl(self.socket, termios.TIOCOUTQ, struct.pack("i", 0))
        return struct.unpack("i", unread)[0] == 0

    def _is_child(self, pid):
        try:
            return parent_of(pid) == self.popen.pid
        except OSError:
            return False

    def close(self):
        self.socket.close()
        if self.popen.poll() is None:
            self.popen.kill()
        self.popen.wait()
        self.popen.stderr.close()
        self.book.close()

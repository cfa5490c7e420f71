"""Copies the data of a service that runs here at their interval, and when a spare node returns.

Runs in: its own thread; each service's copy in a process (`agent/sync/frequent`), so none waits for another.
"""

import math
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import PERMISSIVE, UP, State
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.programs import Program
from opensvc_hb.node.copy_senders import SENDER_ARGV, TIMER_S, pause_s

POLL_S = 1.0
RETRY_FIRST_S = 2.0  # a booting node may be heard before its sshd listens; the pause doubles each time
PARALLEL_MAX = 4
_RECEIVING_STATES = PERMISSIVE | {State.START_FAILED}


class _Occasion(NamedTuple):
    """If one of these facts changes, a copy is due at once."""

    epoch: int
    file_digest: str
    incarnations: Mapping[str, int]  # by each node that can receive


@dataclass
class _Job:
    """The copies of one service."""

    occasion: _Occasion | None = None  # of the last try
    process: subprocess.Popen[bytes] | None = None
    began_at: float = 0.0
    took_s: float = 0.0  # of the last try
    due_at: float = 0.0
    retry_s: float | None = None  # the pause after the last try, if that has failed


def start_sender(environment: Mapping[str, str], words: Sequence[str]) -> subprocess.Popen[bytes]:
    return Program(
        (*SENDER_ARGV, *words), environment, "/", has_own_session=True, stderr=subprocess.DEVNULL
    ).start()


def _occasions(state: NodeState) -> dict[str, _Occasion]:
    """Return the services whose data can be copied now, by svcname."""
    occasions = {}
    for name, instance in state.instances.items():
        service = state.config.services[name]
        if not service.copy_limit_s or instance.state not in UP:
            continue
        peers = [peer for peer in listed_peers(state, name) if peer.liveness is Liveness.ALIVE]
        incarnations = {
            peer.node: peer.incarnation for peer in peers if peer.state_of(name) in _RECEIVING_STATES
        }
        if incarnations:
            occasions[service.svcname] = _Occasion(instance.epoch, service.file, incarnations)
    return occasions


def _still_compared(state: NodeState, earlier: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, int]]:
    """While a node was away, its directory may have been restored, whatever its own records say."""
    compared = {}
    for name, service in state.config.services.items():
        if service.copy_limit_s:
            known = earlier.get(service.svcname, {})
            compared[service.svcname] = {
                peer.node: peer.incarnation
                for peer in listed_peers(state, name)
                if peer.liveness is Liveness.ALIVE
                and (peer.state_of(name) in UP or known.get(peer.node) == peer.incarnation)
            }
    return compared


class FrequentCopies(Worker):
    """Starts the senders, and notes their ends."""

    close_wait_s = 1.0

    def __init__(
        self,
        published: PublishedState,
        start: Callable[[Sequence[str]], subprocess.Popen[bytes]],
        clock: Callable[[], float] = boottime,
    ) -> None:
        super().__init__("copies")
        self._published = published
        self._start = start
        self._clock = clock
        self._jobs: dict[str, _Job] = {}
        # By svcname, the incarnation of each peer that has run the service or has had a complete copy, and
        # has not been away since. Other threads read it, so it is only replaced.
        self.compared: Mapping[str, Mapping[str, int]] = {}

    def work(self) -> float | None:
        state = self._published.state
        occasions = _occasions(state) if state is not None and state.config.has_copies else {}
        for svcname, job in list(self._jobs.items()):
            self._note_end(svcname, job)
            if job.process is None and svcname not in occasions:
                del self._jobs[svcname]
        if state is not None:
            self.compared = _still_compared(state, self.compared) if state.config.has_copies else {}
        for svcname in occasions:
            self._jobs.setdefault(svcname, _Job())
        for svcname in sorted(occasions, key=lambda name: self._jobs[name].began_at):
            self._start_if_due(svcname, occasions[svcname])
        if self._processes():
            return POLL_S
        due_at = min((job.due_at for job in self._jobs.values()), default=math.inf)
        return None if due_at == math.inf else max(0.0, due_at - self._clock())

    def finish(self) -> None:
        for process in self._processes():
            process.terminate()

    def _processes(self) -> list[subprocess.Popen[bytes]]:
        return [job.process for job in self._jobs.values() if job.process is not None]

    def _start_if_due(self, svcname: str, occasion: _Occasion) -> None:
        job = self._jobs[svcname]
        is_news = occasion != job.occasion
        is_due = is_news or self._clock() >= job.due_at
        if is_due and job.process is None and len(self._processes()) < PARALLEL_MAX:
            when = "now" if is_news or job.retry_s is not None else "due"
            job.process = self._start([svcname, when, *occasion.incarnations])
            job.occasion = occasion
            job.began_at = self._clock()

    def _note_end(self, svcname: str, job: _Job) -> None:
        process = job.process
        if process is None or process.poll() is None:
            return
        job.process = None
        now = self._clock()
        try:
            interval_s = float(process.communicate()[0].partition(b"\n")[0])
        except ValueError:  # the timer sends all copies of this service, or its file cannot be read
            interval_s = math.inf
        if job.occasion is not None and (process.returncode == 0 or interval_s == math.inf):
            compared = {**self.compared.get(svcname, {}), **job.occasion.incarnations}
            self.compared = {**self.compared, svcname: compared}
        if process.returncode == 0:
            job.retry_s = None
        else:
            job.retry_s = min(2 * job.retry_s if job.retry_s else RETRY_FIRST_S, interval_s, TIMER_S)
        took_s = now - job.began_at
        # One long copy has only caught up, as after a takeover. Two in a row show a slow scan.
        rested_at = now + pause_s(min(took_s, job.took_s))
        job.took_s = took_s
        job.due_at = max(job.began_at + (job.retry_s or interval_s), rested_at)

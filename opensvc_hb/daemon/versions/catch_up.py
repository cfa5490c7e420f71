"""Sends a peer the service files that it has missed (`node/unsent_files`), as soon as it is heard.

Nothing is written to a node that runs the service, or over a newer file: the alarm about different files
leaves those cases to an operator. A restored node sends nothing.

Runs in: its own thread; each transfer in a process.
"""

import contextlib
import enum
import logging
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import NamedTuple

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import RUNNING, State
from opensvc_hb.core.queries.file_versions import running_versions, version_on
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.daemon.alarms.service_files import missing_services
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.daemon.workers.worker import AGE_MAX_S, Worker
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.programs import Program
from opensvc_hb.node import unsent_files
from opensvc_hb.node.paths import Root
from opensvc_hb.node.unsent_files import Transfer

log = logging.getLogger("daemon")

SENDER_ARGV = (sys.executable, "-m", "opensvc_hb.agent.adapters.file_sender")
TRANSFER_LIMIT_S = 900.0
RETRY_FIRST_S = 2.0  # a booting node may be heard before its sshd listens; the pause doubles each time
RETRY_MAX_S = 600.0


class NextStep(enum.Enum):
    """What becomes of an open transfer."""

    WAIT = "wait"
    SEND = "send"
    FORGET = "forget"


class _Retry(NamedTuple):
    """When a transfer is tried next."""

    at: float = 0.0
    pause_s: float = RETRY_FIRST_S  # the pause that follows that attempt


def next_step(state: NodeState, service: Service, node: str, keeps_failing: bool = False) -> NextStep:
    name = service.name
    peer = state.peers.get(node)
    if peer is None or node not in service.nodes:
        return NextStep.FORGET
    if peer.liveness is not Liveness.ALIVE or not peer.table_current or state.run_time.is_restored:
        return NextStep.WAIT
    active_nodes = nodes_in(state, name, {*RUNNING, State.START_READY})
    if version_on(state, name, node) == service.file:
        # Only scripts may differ. If another node runs the service, its scripts count.
        is_source = set(active_nodes) <= {state.config.node}
        return NextStep.SEND if is_source and not keeps_failing else NextStep.FORGET
    if node in active_nodes or running_versions(state, name) - {service.file}:
        return NextStep.WAIT
    entry = peer.table.get(name)
    if entry is None:
        return NextStep.SEND if name in missing_services(state, peer) else NextStep.WAIT
    return NextStep.WAIT if entry.file_mtime > service.file_at else NextStep.SEND


def run_transfer(environment: Mapping[str, str], transfer: Transfer) -> None:
    """Run the process that does a transfer; if it succeeds, that process removes the record."""
    program = Program((*SENDER_ARGV, transfer.node, transfer.svcname), environment, "/", has_own_session=True)
    try:
        result = program.run(TRANSFER_LIMIT_S)
    except (OSError, subprocess.TimeoutExpired) as error:
        log.warning("%s: its files were not sent to %s: %s", *transfer, error)
        return
    if result.status == 0:
        log.info("%s: %s has got the files that it had missed", *transfer)
    else:
        last_line = result.stderr.strip().rpartition("\n")[2]
        log.warning("%s: its files were not sent to %s: %s", *transfer, last_line)


class FileCatchUp(Worker):
    """Does the open transfers, one in each round."""

    def __init__(
        self,
        root: Root,
        published: PublishedState,
        send: Callable[[Transfer], None],
        clock: Callable[[], float] = boottime,
    ) -> None:
        super().__init__("catch-up", age_max_s=TRANSFER_LIMIT_S + AGE_MAX_S)
        self._root = root
        self._published = published
        self._send = send
        self._clock = clock
        self._retries: dict[Transfer, _Retry] = {}
        with contextlib.suppress(OSError):  # a disk that cannot be written has its own alarm
            unsent_files.folder(root).mkdir(exist_ok=True)  # only an existing folder can be watched

    def work(self) -> float | None:
        state = self._published.state
        if state is None or not state.config.has_unsent_files:
            self._retries = {}
            return None
        self._retries = self._possible_transfers(state)
        if not self._retries:
            return None
        transfer = min(self._retries, key=self._retries.__getitem__)
        retry = self._retries[transfer]
        wait_s = retry.at - self._clock()
        if wait_s > 0:
            return wait_s
        self._send(transfer)
        self._retries[transfer] = _Retry(self._clock() + retry.pause_s, min(2 * retry.pause_s, RETRY_MAX_S))
        return 0.0

    def _possible_transfers(self, state: NodeState) -> dict[Transfer, _Retry]:
        """Return the transfers that need not wait, and remove the records of needless ones."""
        services = {service.svcname: service for service in state.config.services.values()}
        possible = {}
        for transfer in unsent_files.transfers(self._root):
            service = services.get(transfer.svcname)
            if service is None or transfer.node not in service.file_unsent_to:
                continue  # the core has not got this version of the files yet
            retry = self._retries.get(transfer, _Retry())
            step = next_step(state, service, transfer.node, keeps_failing=retry.pause_s == RETRY_MAX_S)
            if step is NextStep.SEND:
                possible[transfer] = retry
            elif step is NextStep.FORGET:
                unsent_files.forget(self._root, transfer)
        return possible

"""Schedules checks and comparisons of nodes. A worker does each round (`agent/adapters/comparison_round`).

This node's document (`links/wire/documents`) has the descriptions of the services that run here, the results
of this node's checks and of its comparison with the peers' descriptions, and a request that makes all nodes
do a round. The core learns only `start_errors` and the untried settings, which prevent planned moves. No
result prevents a takeover. Runs in: its own thread.
"""

import hmac
import logging
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

from opensvc_hb.core.model.events import SettingsCompared
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import RUNNING, TRANSITIONAL, UP
from opensvc_hb.daemon.comparison_pace import RECHECK_S, RecheckPace
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.daemon.verdict.records import Evidence
from opensvc_hb.daemon.workers.worker import QUERIES_AGE_MAX_S, Worker
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.wakeup import TimedQueue
from opensvc_hb.node.comparison_records import (
    PORT_UNREACHED,
    UNLIKE,
    Description,
    Endpoint,
    NodeDocument,
    PeerDescription,
    RoundResults,
    RoundTasks,
    decode_document,
    decode_results,
    encode_differences,
    encode_document,
    encode_tasks,
    is_local_data,
    not_compared,
)
from opensvc_hb.node.finding.checks import short_line, with_sync_fix, without_fix
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.state_file import StateFile

log = logging.getLogger("daemon")

# The interval begins at `status_interval`. It grows until the rounds take this share of a processor,
CPU_SHARE = 0.0008
STATUS_INTERVALS_MAX = 5  # but only up to this multiple
OVERDUE_S = 180.0  # results are too old if the next round has not ended this long after it was due
INTERFACE_SETTLES_S = 20.0  # an interface that was set up has its addresses after this time
# While a service moves or a daemon restarts, no node describes the service. Its last result holds until the
# first round after this time.
RESULT_KEPT_S = 30.0
SETTLE_DELAY_S = 3.0  # a round waits this long after a service has changed its state, unless it is requested
OnResult = Callable[[object], None]
Reply = Callable[[dict[str, object]], None]
_NO_DOCUMENT = NodeDocument(request="")  # stands for the document of a node that has sent none


class ReplyLine(NamedTuple):
    """One finding in the answer to the request `compare`."""

    svcname: str
    spare_node: str  # "" for a finding of the running node
    text: str


class _OwnInputs(NamedTuple):
    """If one of these values changes, this node describes and checks its services again."""

    request: str
    peer_requests: Mapping[str, str]
    running: Sequence[str]
    configuration: object


class NodeComparer(Worker):
    """The comparison thread."""

    retry_max_s = RECHECK_S

    def __init__(
        self,
        board: PublishedState,
        tasks_path: str,
        run_round: Callable[[OnResult], None],  # calls back with the worker's document
        on_request: Callable[[], None] = lambda: None,  # called if an operator on any node asks for a round
        on_change: Callable[[], None] = lambda: None,  # called if the results may have changed
        # called with the svcnames whose `start_errors` have changed, before the peers and clients hear of it
        on_start_errors: Callable[[Sequence[str]], None] = lambda _svcnames: None,
        on_untried: Callable[[SettingsCompared], None] = lambda _event: None,  # feeds the core
    ) -> None:
        super().__init__("comparison", age_max_s=QUERIES_AGE_MAX_S)
        self._published = board
        self._tasks_path = tasks_path
        self._run_round = run_round
        self._on_request = on_request
        self._on_change = on_change
        self._on_start_errors = on_start_errors
        self._on_untried = on_untried
        self._untried: Mapping[str, str] = {}  # what the core has heard last
        self._kept_until: dict[str, float] = {}  # by svcname, when a result without a description ends
        self._pace = RecheckPace()
        self._is_incomplete = False  # whether a task of the last round has given no result
        self._new_clients: TimedQueue[Reply] = TimedQueue()
        self._last_instances: object = None  # only the event loop writes this field and the next
        self._settled_at = 0.0
        # The comparison thread replaces these three values as a whole, so any thread may read them.
        self.start_errors: Mapping[str, str] = {}  # by svcname, the first error of this node's last check
        self._own_document = _NO_DOCUMENT
        self._peer_documents: Mapping[str, tuple[int, NodeDocument]] = {}  # with the sender's incarnation
        self._request_id = os.urandom(8).hex()
        self._due_at = boottime()
        self._waiting_clients: list[Reply] = []
        self._last_inputs: _OwnInputs | None = None
        self._last_compared: Mapping[str, PeerDescription] = {}
        self.documents = Documents(self.wake)
        self.documents.publish(encode_document(NodeDocument(self._request_id)))

    def follow(self, state: NodeState) -> None:
        """Put the next round off until the services have settled. Runs in: the event loop."""
        if state.instances is not self._last_instances:
            self._last_instances = state.instances
            former_settled_at = self._settled_at
            self._settled_at = boottime() + SETTLE_DELAY_S
            if boottime() >= former_settled_at:  # otherwise the thread wakes at that time
                self.wake()

    def refresh(self, reply: Reply) -> None:
        """Have all nodes compare now, and then reply with the findings. Runs in: any thread."""
        self._new_clients.put(reply)
        self.wake()

    def recheck_start_error(self, svcname: str) -> None:
        """Check a service soon whose interface has changed; at once after an error. Runs in: any thread."""
        self.submit(lambda: self._advance_check(svcname))

    def _advance_check(self, svcname: str) -> None:
        wait_s = 0.0 if svcname in self.start_errors else INTERFACE_SETTLES_S
        self._due_at = min(self._due_at, boottime() + wait_s)

    def evidence(self, state: NodeState) -> Evidence:
        """Return what the checks and the comparisons of the live nodes have found. Runs in: any thread."""
        checked: dict[tuple[str, str], list[Finding]] = {}
        compared: dict[tuple[str, str], list[Finding]] = {}
        documents = self._live_node_documents(state)
        for node, document in documents.items():
            for svcname in document.checked:
                findings = _checked_with_sync(svcname, document, documents)
                checked[node, svcname] = [finding._replace(node=node) for finding in findings]
            for finding in document.observed:
                checked.setdefault((node, finding.service), []).append(finding._replace(node=node))
            for svcname, result in document.all_results().items():
                compared[node, svcname] = _about(node, result)
        for node, svcname, warnings in _warnings_after_moves(state, documents):
            compared[node, svcname] = _about(node, warnings)
        for finding in self._data_on_absent_peers(state):
            checked.setdefault((finding.node, finding.service), []).append(finding)
        is_overdue = boottime() > self._due_at + OVERDUE_S
        remarks = sorted(chain.from_iterable(document.remarks for document in documents.values()))
        return Evidence(
            checked=checked,
            compared=compared,
            is_overdue=is_overdue,
            notes=_notes(documents),
            remarks=remarks,
        )

    def _data_on_absent_peers(self, state: NodeState) -> Iterator[Finding]:
        """Yield the last warnings of data on the nodes that do not report."""
        documents = self._live_node_documents(state)
        for node, (_incarnation, document) in self._peer_documents.items():
            if node not in state.peers or documents.get(node, _NO_DOCUMENT) is not _NO_DOCUMENT:
                continue
            for finding in filter(is_local_data, document.observed):
                yield finding._replace(node=node, variant="absent").with_facts(peer=node)

    def findings(self, state: NodeState) -> dict[str, list[ReplyLine]]:
        """Return the answer to the request `compare`, with the keys of `encode_differences`."""
        lines = {"warnings": [ReplyLine(use.service, "", use.cause) for use in self._own_document.observed]}
        documents = self._live_node_documents(state)
        for document in documents.values():
            for svcname, findings in document.checked.items():
                for finding in findings:
                    if finding.id == PORT_UNREACHED:
                        lines.setdefault("unreached", []).append(ReplyLine(svcname, "", finding.cause))
        for svcname, note in _notes(documents).items():
            lines.setdefault("notes", []).append(ReplyLine(svcname, "", note))
        has_new_daemon = _NO_DOCUMENT in documents.values()
        remedy = "a daemon may have just started, so try again" if has_new_daemon else "see hbmgr status"
        for name, service in state.config.services.items():
            for node in _spare_nodes(state, name):
                for kind, text in _spare_node_texts(state, name, node, documents[node], remedy):
                    lines.setdefault(kind, []).append(ReplyLine(service.svcname, node, text))
        return lines

    def _live_node_documents(self, state: NodeState) -> dict[str, NodeDocument]:
        """Return the documents of this node and of the present daemons of the live peers."""
        documents = {state.config.node: self._own_document}
        for peer in state.peers.values():
            if peer.liveness is not Liveness.ALIVE:
                continue
            incarnation, document = self._peer_documents.get(peer.node, (None, _NO_DOCUMENT))
            documents[peer.node] = document if incarnation == peer.incarnation else _NO_DOCUMENT
        return documents

    def work(self) -> float | None:
        self._published.yield_to_actions()
        state = self._published.state
        if state is None:
            return None
        wakes_at = min(self._settled_at, self._due_at)
        if self._waiting_clients or not self._new_clients.empty() or boottime() >= wakes_at:
            self._compare_once(state)
            self._on_change()
            wakes_at = self._settled_at if boottime() < self._settled_at < self._due_at else self._due_at
        return wakes_at - boottime()

    def discard(self) -> None:
        """Make the results unknown, until a full round succeeds."""
        self._publish_document(NodeDocument(self._request_id))
        self._due_at = boottime()
        self._on_change()

    def _compare_once(self, state: NodeState) -> None:
        """Run a round if one is due or its inputs have changed; answer the clients once all nodes have."""
        while not self._new_clients.empty():
            self._waiting_clients.append(self._new_clients.get())
            self._request_id = os.urandom(8).hex()
        self._peer_documents = self.documents.received(lambda _node, encoded: decode_document(encoded))
        self._update_own_document(state)
        self._report_untried(_notes(self._live_node_documents(state)))  # a client's order follows its answer
        self._pace.note_findings(boottime(), self._open_findings(state))
        self._due_at = min(self._due_at, self._pace.due_at(self._interval_s(0.0)))
        while self._waiting_clients and self._have_peers_answered(state):
            reply = self._waiting_clients.pop(0)
            reply({"ok": True, "ports": self._endpoints(state), **self.findings(state)})

    def _report_untried(self, untried: Mapping[str, str]) -> None:
        if untried != self._untried:
            self._untried = untried
            self._on_untried(SettingsCompared(untried))

    def _open_findings(self, state: NodeState) -> set[object]:
        """Return the findings that a round here could end. A difference may be repaired on either node."""
        evidence = self.evidence(state)
        keys: set[object] = {"incomplete"} if self._is_incomplete else set()
        for (node, svcname), findings in evidence.checked.items():
            if node == state.config.node:
                keys.update((svcname, finding.key) for finding in findings)
        for (node, svcname), findings in evidence.compared.items():
            if node == state.config.node or svcname in self._own_document.descriptions:
                keys.update((svcname, finding.key) for finding in findings)
        return keys

    def _have_peers_answered(self, state: NodeState) -> bool:
        for node, document in self._live_node_documents(state).items():
            if node == state.config.node or document is _NO_DOCUMENT:
                continue
            if document.answered_requests.get(state.config.node) != self._request_id:
                return False
        return True

    def _endpoints(self, state: NodeState) -> dict[str, Sequence[Endpoint]]:
        endpoints = {}
        for document in self._live_node_documents(state).values():
            for svcname, description in document.descriptions.items():
                endpoints[svcname] = description.endpoints
        return endpoints

    def _update_own_document(self, state: NodeState) -> None:
        """Run a full round if one is due; if only a peer's description has changed, only compare."""
        key_id = self._published.loaded.files.keyring.sealing_key.id
        peer_requests = {node: document.request for node, (_, document) in self._peer_documents.items()}
        inputs = _OwnInputs(self._request_id, peer_requests, running_here(state), self._published.loaded)
        to_compare = self._peer_descriptions(state, key_id)
        is_full_round = inputs != self._last_inputs or boottime() >= self._due_at
        if not is_full_round and to_compare == self._last_compared:
            return
        former = self._own_document
        if inputs.request != former.request or peer_requests != former.answered_requests:
            self._on_request()

        tasks = self._tasks(state, to_compare, is_full_round)
        began_at = boottime()
        results = self._run_worker(tasks)
        unanswered = results.unanswered(tasks)
        if unanswered and not self._is_incomplete:
            _log_unanswered(unanswered, boottime() - began_at)
        self._last_inputs = inputs
        # A result does not count if its service has come to this node during the round.
        still_stopped = self._peer_descriptions(self._published.state or state, key_id)
        self._last_compared = {name: peer for name, peer in to_compare.items() if name in still_stopped}
        differences = {name: result for name, result in results.differences.items() if name in still_stopped}
        if is_full_round:
            self._due_at = boottime() + self._interval_s(results.cpu_s)
            self._is_incomplete = False
            self._pace.note_round(boottime(), results.cpu_s or boottime() - began_at)
            self._note_start_errors(results, _cut_off(state) | _cut_off(self._published.state or state))
        self._is_incomplete = self._is_incomplete or bool(unanswered)
        if self.start_errors or self._is_incomplete:
            self._due_at = min(self._due_at, boottime() + self._interval_s(0.0))

        kept = self._kept_results(former, inputs.running)
        document = replace(
            former,
            request=inputs.request,
            answered_requests=peer_requests,
            key=key_id,
            results=differences,
            kept=kept,
        )
        if is_full_round:
            document = replace(
                document,
                descriptions=results.descriptions,
                observed=results.observed,
                checked=results.checked,
                remarks=results.remarks,
            )
        self._publish_document(document)

    def _note_start_errors(self, results: RoundResults, ignored_svcnames: set[str]) -> None:
        errors: dict[str, str] = {}
        for svcname, findings in results.checked.items():
            for finding in findings:
                if svcname and finding.prevents and svcname not in ignored_svcnames:
                    errors.setdefault(svcname, short_line(finding))
        changed = {svcname for svcname, _ in errors.items() ^ self.start_errors.items()}
        self.start_errors = errors
        if changed:
            self._on_start_errors(sorted(changed))

    def _peer_descriptions(self, state: NodeState, key_id: object) -> dict[str, PeerDescription]:
        """Return what the peers say of this node's services, if their digests have the same key."""
        instances = {
            service.svcname: state.instances.get(service.name) for service in state.config.shared_services
        }
        descriptions = {}
        for owner, document in self._live_node_documents(state).items():
            if owner == state.config.node or document.key != key_id:
                continue
            for svcname, description in document.descriptions.items():
                instance = instances.get(svcname)
                # A description outlasts a move. The service itself would then seem to be in its own way here.
                if instance is None or instance.state in UP or instance.state in TRANSITIONAL:
                    continue
                has_alarm = bool(instance.health.missing_prerequisite)  # a difference would repeat that alarm
                compared = Description(disks=description.disks) if has_alarm else description
                descriptions[svcname] = PeerDescription(owner, compared)
        return descriptions

    def _tasks(
        self, state: NodeState, to_compare: Mapping[str, PeerDescription], is_full_round: bool
    ) -> RoundTasks:
        loaded = self._published.loaded
        svcnames = [service.svcname for service in state.config.services.values()]
        return RoundTasks(
            to_describe=running_here(state) if is_full_round else [],
            to_compare=to_compare,
            to_check=["", *svcnames] if is_full_round and svcnames else [],
            holdings=loaded.holdings,
            digest_key=hmac.digest(loaded.files.keyring.sealing_key.secret, b"file digests", "sha256"),
        )

    def _interval_s(self, cpu_s: float) -> float:
        shortest_s = self._published.loaded.files.settings.status_interval_s
        return min(max(shortest_s, cpu_s / CPU_SHARE), STATUS_INTERVALS_MAX * shortest_s)

    def _kept_results(self, former: NodeDocument, running: Sequence[str]) -> dict[str, Sequence[Finding]]:
        """Return the former results of the services that were not compared again, unless they are too old."""
        now = boottime()
        results = {}
        for name, result in former.all_results().items():
            # If the service has come to this node, only a warning still matters: see `_warnings_after_moves`.
            if name not in self._last_compared and (name not in running or _warnings_in(result)):
                results[name] = result
        ends = {name: self._kept_until.get(name, now + RESULT_KEPT_S) for name in results}
        self._kept_until = {name: end for name, end in ends.items() if now < end}
        return {name: results[name] for name in self._kept_until}

    def _run_worker(self, tasks: RoundTasks) -> RoundResults:
        """Return the worker's answer, which is empty if it fails. Tasks are large, so they go in a file."""
        if not (tasks.to_describe or tasks.to_compare or tasks.to_check):
            return RoundResults()
        StateFile(self._tasks_path, list[object], mode=0o600).write(encode_tasks(tasks))
        answers: TimedQueue[object] = TimedQueue()
        self._run_round(answers.put)
        return decode_results(answers.get() or {})

    def _publish_document(self, document: NodeDocument) -> None:
        self._own_document = document
        if not self.documents.publish(encode_document(document)):  # the document is too large
            self.documents.publish(encode_document(replace(document, descriptions={})))


def _log_unanswered(tasks: Sequence[str], round_s: float) -> None:
    """The status only says that a result is missing, and names the spare even if the fault is here."""
    further = f" and {len(tasks) - 1} more" if len(tasks) > 1 else ""
    text = (
        "%s%s gave no result in a round of %.0f s, and will be repeated: look for a high load or a hung disk"
    )
    log.warning(text, tasks[0], further, round_s)


def running_here(state: NodeState) -> list[str]:
    """Return the svcnames of the services that run here and have another node."""
    svcnames = []
    for service in state.config.shared_services:
        instance = state.instances.get(service.name)
        if instance is not None and instance.state in UP:
            svcnames.append(service.svcname)
    return svcnames


def _spare_nodes(state: NodeState, name: str) -> list[str]:
    """Return the live nodes that have a service without running it; none if it runs on no live node."""
    if name not in state.instances:
        return []
    states = {
        node: peer.state_of(name) for node, peer in state.peers.items() if peer.liveness is Liveness.ALIVE
    }
    states[state.config.node] = state.instances[name].state
    if UP.isdisjoint(states.values()):
        return []
    return [node for node in state.config.services[name].nodes if states.get(node) not in (None, *UP)]


def _warnings_after_moves(
    state: NodeState, documents: Mapping[str, NodeDocument]
) -> Iterator[tuple[str, str, list[Finding]]]:
    """Yield node, svcname and warnings for each node that has handed a service to a node which differed.

    Until its next comparison, the former node would otherwise count as equal.
    """
    names = {service.svcname: name for name, service in state.config.services.items()}
    for new_node, document in documents.items():
        for svcname, result in {**document.kept, **document.results}.items():
            spare_nodes = _spare_nodes(state, names.get(svcname, "")) if _warnings_in(result) else []
            if new_node in spare_nodes:
                continue
            for node in spare_nodes:
                is_compared = svcname in documents[node].results
                results = documents[node].all_results()
                if not is_compared and svcname in results and not results[svcname]:
                    yield node, svcname, [_after_move(each, new_node) for each in _warnings_in(result)]


def _after_move(warning: Finding, new_node: str) -> Finding:
    """The warning's words and its fix were for the node that now runs the service."""
    return warning._replace(variant="after-move", fix=None, quoted="").with_facts(peer=new_node)


def _notes(documents: Mapping[str, NodeDocument]) -> dict[str, str]:
    notes = {}
    for document in documents.values():
        notes.update({svcname: each.note for svcname, each in document.descriptions.items() if each.note})
    return notes


def _spare_node_texts(
    state: NodeState, name: str, node: str, document: NodeDocument, remedy: str
) -> Iterator[tuple[str, str]]:
    """Yield what a spare node's document has against a start of a service, each text after its kind."""
    svcname = state.config.services[name].svcname
    no_result = not_compared(f"{node} was not compared with the running node: {remedy}")
    yield from encode_differences(document.results.get(svcname, [no_result])).items()
    for finding in document.checked.get(svcname, ()):
        if finding.prevents and not _is_ruled_out(state, name, node):
            yield "errors", f"a start on {node} would fail: {without_fix(finding).cause}"


def _is_ruled_out(state: NodeState, name: str, node: str) -> bool:
    """Tell whether the core already knows that a node cannot start a service, and so chooses another one."""
    if node == state.config.node:
        return bool(state.instances[name].health.missing_prerequisite)
    return bool(state.peers[node].table[name].problem)


def _checked_with_sync(
    svcname: str, document: NodeDocument, documents: Mapping[str, NodeDocument]
) -> Sequence[Finding]:
    """Return what a node's check has found; if the running node has a missing thing, a sync is the fix."""
    findings = document.checked[svcname]
    for running in documents.values():
        if svcname in running.descriptions and svcname in running.checked:
            return [with_sync_fix(finding, svcname, running.checked[svcname]) for finding in findings]
    return findings


def _warnings_in(result: Sequence[Finding]) -> list[Finding]:
    return [finding for finding in result if finding.id == UNLIKE.id]


def _about(node: str, result: Sequence[Finding]) -> list[Finding]:
    return [finding._replace(subject=node, node=node) for finding in result]


def _cut_off(state: NodeState) -> set[str]:
    """Return the svcnames that are active here without a lease.

    Their errors are those of the outage. They would outlast it, and send the service to another node.
    """
    if not state.lease.is_expired:
        return set()
    active = (name for name, instance in state.instances.items() if instance.state in RUNNING)
    return {state.config.services[name].svcname for name in active if name in state.config.services}

"""When are the nodes checked and compared? A worker does each round (`agent/adapters/comparison`).

This node's document (`links/wire/documents`) has the descriptions of the services that run here, the results
of this node's checks and of its comparison with the peers' descriptions, and a request that makes all nodes
do a round. The core learns nothing of this, so a result never prevents a takeover. Runs in: its own thread.
"""

from __future__ import annotations

import hmac
import json
import logging
import os
import threading
from typing import Any, Callable, Iterator, Mapping

from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import UP
from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, Severity
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.daemon.verdict.records import Evidence, Finding, finding_of
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.linux import run_file
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.wakeup import TimedQueue, Wakeup

# The interval begins at `status_interval`. It grows until the rounds take this share of a processor,
CPU_SHARE = 0.0008
STATUS_INTERVALS_MAX = 5  # but only up to this multiple
OVERDUE_S = 180.0  # results are too old if the next round has not ended this long after it was due
# While a service moves or a daemon restarts, no node describes the service. Its last result holds until the
# first round after this time.
RESULT_KEPT_S = 30.0
SETTLE_DELAY_S = 3.0  # a round waits this long after a service has changed its state, unless it is requested
OnResult = Callable[[Any], None]


class NodeComparer:
    """The comparison thread."""

    def __init__(
        self,
        board: PublishedState,
        tasks_path: str,
        run_round: Callable[[OnResult], None],  # calls back with the worker's document
        on_request: Callable[[], None] = lambda: None,  # called if an operator on any node asks for a round
        on_change: Callable[[], None] = lambda: None,  # called if the results may have changed
    ) -> None:
        self._published = board
        self._tasks_path = tasks_path
        self._run_round = run_round
        self._on_request = on_request
        self._on_change = on_change
        self._kept_until: dict[str, float] = {}  # by svcname, when a result without a description ends
        self._wakeup = Wakeup()
        self._new_clients: TimedQueue[OnResult] = TimedQueue()
        self._last_instances: object = None  # only the event loop writes this field and the next
        self._settled_at = 0.0
        # The comparison thread replaces these two values as a whole, so any thread may read them.
        self._own_document: Mapping[str, Any] = {}
        self._peer_documents: Mapping[str, tuple[int, Any]] = {}
        self._request_id = os.urandom(8).hex()
        self._due_at = boottime()
        self._waiting_clients: list[OnResult] = []
        self._last_inputs: tuple[object, object] = (None, None)  # inputs of the last descriptions and results
        self.documents = Documents(self._wakeup.notify)
        self.documents.publish({"request": self._request_id})
        self.start = threading.Thread(target=self._compare_loop, name="comparison", daemon=True).start

    def follow(self, state: NodeState) -> None:
        """Put the next round off until the services have settled. Runs in: the event loop."""
        if state.instances is not self._last_instances:
            self._last_instances = state.instances
            self._settled_at = boottime() + SETTLE_DELAY_S
            self._wakeup.notify()

    def refresh(self, reply: OnResult) -> None:
        """Have all nodes compare now, and then reply with the findings. Runs in: any thread."""
        self._new_clients.put(reply)
        self._wakeup.notify()

    def evidence(self, state: NodeState) -> Evidence:
        """Return what the checks and the comparisons of the live nodes have found. Runs in: any thread."""
        checked: dict[tuple[str, str], list[Finding]] = {}
        compared: dict[tuple[str, str], list[Finding]] = {}
        for node, document in self._live_node_documents(state).items():
            for svcname, rows in document.get("checked", {}).items():
                checked[node, svcname] = [_check_finding(node, row) for row in rows]
            for svcname, text in document.get("observed", ()):
                finding = Finding("undeclared-use", Severity.UNKNOWN, text, node=node)
                checked.setdefault((node, svcname), []).append(finding)
            for svcname, result in _results_of(document).items():
                compared[node, svcname] = list(_difference_findings(node, result))
        return Evidence(checked=checked, compared=compared, is_overdue=boottime() > self._due_at + OVERDUE_S)

    def findings(self, state: NodeState) -> dict[str, list[tuple[str, str, str]]]:
        """Return the answer to the request `compare`: lists of a service's name, a spare node and a text."""
        findings: dict[str, list[Any]] = {
            "warnings": [(name, "", text) for name, text in self._own_document.get("observed", ())]
        }
        documents = self._live_node_documents(state)
        remedy = "see hbmgr status" if all(documents.values()) else "upgrade opensvc-hb on all nodes"
        for name in filter(state.instances.__contains__, state.config.services):
            service = state.config.services[name]
            states = {node: state.peers[node].state_of(name) for node in documents if node in state.peers}
            states[state.config.node] = state.instances[name].state
            takeover_nodes = [node for node in service.nodes if states.get(node) not in (None, *UP)]
            for node in takeover_nodes if UP.intersection(states.values()) else ():
                no_result = {"unknown": f"{node} was not compared with the running node: {remedy}"}
                for kind, text in documents[node].get("results", {}).get(service.svcname, no_result).items():
                    findings.setdefault(kind, []).append((service.svcname, node, text))
                for row in documents[node].get("checked", {}).get(service.svcname, ()):
                    if row["severity"] == "error" and not _is_ruled_out(state, name, node):
                        error = (service.svcname, node, f"a start on {node} would fail: {row['cause']}")
                        findings.setdefault("errors", []).append(error)
        return findings

    def _live_node_documents(self, state: NodeState) -> dict[str, Any]:
        """Return the documents of this node and of the live peers; {} for a peer that has sent none."""
        documents = {state.config.node: self._own_document}
        for peer in (peer for peer in state.peers.values() if peer.liveness is Liveness.ALIVE):
            incarnation, document = self._peer_documents.get(peer.node, (0, {}))
            documents[peer.node] = document if incarnation == peer.incarnation else {}
        return documents

    def _compare_loop(self) -> None:
        while True:
            state = self._published.state
            wakes_at = min(self._settled_at, self._due_at)
            if state and (self._waiting_clients or not self._new_clients.empty() or boottime() >= wakes_at):
                try:
                    self._compare_once(state)
                except Exception:  # an unexpected error must not end this thread; the results become unknown
                    self._publish_document({"request": self._request_id})
                    self._due_at = boottime() + self._interval_s(0.0)
                    logging.getLogger("daemon").exception("the nodes were not compared")
                self._on_change()
                wakes_at = self._settled_at if boottime() < self._settled_at < self._due_at else self._due_at
            self._wakeup.wait(wakes_at - boottime() if state else None)

    def _compare_once(self, state: NodeState) -> None:
        """Run a round if one is due or its inputs have changed; answer the clients once all nodes have."""
        while not self._new_clients.empty():
            self._waiting_clients.append(self._new_clients.get())
            self._request_id = os.urandom(8).hex()
        self._peer_documents = self.documents.received()
        self._update_own_document(state)
        documents = self._live_node_documents(state)
        own_node = state.config.node
        peer_documents = [document for node, document in documents.items() if document and node != own_node]
        answered_request_ids = {document.get("served", {}).get(own_node) for document in peer_documents}
        while self._waiting_clients and answered_request_ids <= {self._request_id}:
            all_rows = (pair for doc in documents.values() for pair in doc.get("descriptions", {}).items())
            drill_ports = {name: [row[1:3] for row in rows if row[0] == "drill"] for name, rows in all_rows}
            self._waiting_clients.pop(0)({"ok": True, "ports": drill_ports, **self.findings(state)})

    def _update_own_document(self, state: NodeState) -> None:
        key_id = self._published.loaded.files.keyring.sealing_key.id
        request_id = self._request_id
        answered_ids = {node: document["request"] for node, (_, document) in self._peer_documents.items()}
        instances = {svc.svcname: state.instances.get(svc.name) for svc in state.config.shared_services}
        up_names = [name for name, instance in instances.items() if instance and instance.state in UP]
        descriptions = {  # a service that lacks a prerequisite here has an alarm already
            name: (owner_node, [] if instance.health.missing_prerequisite else description_rows)
            for owner_node, document in self._live_node_documents(state).items()
            for name, description_rows in (
                document.get("descriptions", {}) if document.get("key") == key_id else {}
            ).items()
            if (instance := instances.get(name)) and owner_node != state.config.node
        }
        round_inputs = ((request_id, answered_ids, up_names, self._published.loaded), descriptions)
        must_describe = round_inputs[0] != self._last_inputs[0] or boottime() >= self._due_at
        if not must_describe and round_inputs == self._last_inputs:
            return
        former = self._own_document
        if (request_id, answered_ids) != (former.get("request"), former.get("served")):
            self._on_request()
        tasks: dict[str, Any] = {"running": [], "described": descriptions}
        if must_describe:
            svcnames = [service.svcname for service in state.config.services.values()]
            tasks.update(running=up_names, checked=["", *svcnames] if svcnames else [])
        output = self._run_worker(tasks)
        self._last_inputs = round_inputs
        document = {**former, "request": request_id, "served": answered_ids, "key": key_id}
        if must_describe:
            document["descriptions"] = output.get("running", {})
            document["observed"] = output.get("local", [])
            document["checked"] = output.get("checked", {})
            self._due_at = boottime() + self._interval_s(output.get("cpu_s", 0.0))
        if any(name not in output.get(kind, ()) for kind, names in tasks.items() for name in names):
            self._due_at = min(self._due_at, boottime() + self._interval_s(0.0))  # a task has hung
        document["results"] = output.get("described", {})
        document["kept"] = self._kept_results(former, {*descriptions, *up_names})
        self._publish_document(document)

    def _interval_s(self, cpu_s: float) -> float:
        shortest_s = self._published.loaded.files.settings.status_interval_s
        return min(max(shortest_s, cpu_s / CPU_SHARE), STATUS_INTERVALS_MAX * shortest_s)

    def _kept_results(self, former: Mapping[str, Any], described: set[str]) -> dict[str, Any]:
        """Return the former results of the services that no node describes, unless they are too old."""
        now = boottime()
        results = {name: result for name, result in _results_of(former).items() if name not in described}
        ends = {name: self._kept_until.get(name, now + RESULT_KEPT_S) for name in results}
        self._kept_until = {name: end for name, end in ends.items() if now < end}
        return {name: results[name] for name in self._kept_until}

    def _run_worker(self, tasks: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the worker's answer; {} without tasks, or if it fails. Tasks are large, so go in a file."""
        if not any(tasks.values()):
            return {}
        loaded = self._published.loaded
        holdings = {
            name: [(one.kind.value, one.name) for one in owned] for name, owned in loaded.holdings.items()
        }
        digest_key = hmac.digest(loaded.files.keyring.sealing_key.secret, b"file digests", "sha256").hex()
        run_file.put(self._tasks_path, json.dumps([tasks, holdings, digest_key]).encode(), 0o600)
        answers: TimedQueue[Any] = TimedQueue()
        self._run_round(answers.put)
        return answers.get() or {}

    def _publish_document(self, document: Mapping[str, Any]) -> None:
        self._own_document = document
        if not self.documents.publish(document):  # the document is too large
            self.documents.publish({**document, "descriptions": {}})


def _is_ruled_out(state: NodeState, name: str, node: str) -> bool:
    """Tell whether the core already knows that a node cannot start a service, and so chooses another one."""
    if node == state.config.node:
        return bool(state.instances[name].health.missing_prerequisite)
    return bool(state.peers[node].table[name].problem)


def _results_of(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a node's result for each service. A node does not differ from its own description."""
    described: dict[str, Any] = {name: {} for name in document.get("descriptions", {})}
    return {**document.get("kept", {}), **described, **document.get("results", {})}


def _check_finding(node: str, row: Mapping[str, str]) -> Finding:
    fix = row["fix"]
    cause = f"{row['cause']}:" if fix else row["cause"]
    if row["severity"] == "error":
        return finding_of(Alarm("cannot-start", cause, fix, subject=row["subject"]), node)
    if row["severity"] == "warning":
        return finding_of(Alarm("needs-repair", cause, fix, subject=row["subject"], severity=WARNING), node)
    return Finding("not-checked", Severity.UNKNOWN, cause, fix, subject=row["subject"], node=node)


def _difference_findings(node: str, result: Mapping[str, str]) -> Iterator[Finding]:
    for kind, text in result.items():
        if kind == "errors":
            yield finding_of(Alarm("nodes-differ", text, subject=node), node)
        else:
            finding_id = "node-unlike" if kind == "warnings" else "not-checked"
            yield Finding(finding_id, Severity.UNKNOWN, text, subject=node, node=node)

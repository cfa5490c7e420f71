"""When are the nodes compared, and what was found? A worker does each round (`agent/adapters/comparison`).

This node's document (`links/wire/documents`) has the descriptions of the services that run here, the results
of comparing this node with the peers' descriptions, and a request that makes all nodes describe again. The
core learns nothing of this, so a difference never prevents a takeover. Runs in: its own thread.
"""

from __future__ import annotations

import hmac
import json
import logging
import os
import threading
from typing import Any, Callable, Mapping

from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import UP
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.linux import run_file
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.wakeup import TimedQueue, Wakeup

INTERVAL_MIN_S, CPU_SHARE = 55.0, 0.0008  # the interval grows until the rounds take this share of a processor
SETTLE_DELAY_S = 3.0  # a round waits this long after a service has changed its state, unless it is requested
OnResult = Callable[[Any], None]


class NodeComparer:
    """The comparison thread; `run_round` calls back with the worker's document."""

    def __init__(self, board: PublishedState, tasks_path: str, run_round: Callable[[OnResult], None]) -> None:
        self._published, self._tasks_path, self._run_round = board, tasks_path, run_round
        self._wakeup = Wakeup()
        self._new_clients: TimedQueue[OnResult] = TimedQueue()
        self._last_instances: object = None  # only the event loop writes this field and the next
        self._settled_at = 0.0
        # The comparison thread replaces these three values as a whole, so any thread may read them.
        self._data_warnings: list[Any] = []  # the services' warnings about data that will not move
        self._own_document: Mapping[str, Any] = {}
        self._peer_documents: Mapping[str, tuple[int, Any]] = {}
        self._request_id, self._due_at = os.urandom(8).hex(), 0.0
        self._waiting_clients: list[OnResult] = []
        self._last_inputs: tuple[object, object] = (None, None)  # inputs of the last descriptions and results
        self.documents = Documents(self._wakeup.notify)
        self.documents.publish({"request": self._request_id})
        self.start = threading.Thread(target=self._compare_loop, name="comparison", daemon=True).start

    def follow(self, state: NodeState) -> None:
        """Put the next round off until the services have settled. Runs in: the event loop."""
        if state.instances is not self._last_instances:
            self._last_instances, self._settled_at = state.instances, boottime() + SETTLE_DELAY_S
            self._wakeup.notify()

    def refresh(self, reply: OnResult) -> None:
        """Have all nodes compare now, and then reply with the findings. Runs in: any thread."""
        self._new_clients.put(reply)
        self._wakeup.notify()

    def findings(self, state: NodeState) -> dict[str, list[tuple[str, str, str]]]:
        """Return lists of a service's name, a spare node and a text. Runs in: any thread."""
        findings: dict[str, list[Any]] = {
            "warnings": [(name, "", text) for name, text in self._data_warnings]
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
            state, wakes_at = self._published.state, min(self._settled_at, self._due_at)
            if state and (self._waiting_clients or not self._new_clients.empty() or boottime() >= wakes_at):
                try:
                    self._compare_once(state)
                except Exception:  # an unexpected error must not end this thread; the results become unknown
                    self._publish_document({"request": self._request_id})
                    self._due_at = boottime() + INTERVAL_MIN_S
                    logging.getLogger("daemon").exception("the nodes were not compared")
                wakes_at = self._settled_at if boottime() < self._settled_at < self._due_at else self._due_at
            self._wakeup.wait(wakes_at - boottime() if state else None)

    def _compare_once(self, state: NodeState) -> None:
        """Run a round if one is due or its inputs have changed; answer the clients once all nodes have."""
        while not self._new_clients.empty():
            self._waiting_clients.append(self._new_clients.get())
            self._request_id = os.urandom(8).hex()
        self._peer_documents = self.documents.received()
        self._update_own_document(state)
        documents, own_node = self._live_node_documents(state), state.config.node
        peer_documents = [document for node, document in documents.items() if document and node != own_node]
        answered_request_ids = {document.get("served", {}).get(own_node) for document in peer_documents}
        while self._waiting_clients and answered_request_ids <= {self._request_id}:
            all_rows = (pair for doc in documents.values() for pair in doc.get("descriptions", {}).items())
            drill_ports = {name: [row[1:3] for row in rows if row[0] == "drill"] for name, rows in all_rows}
            self._waiting_clients.pop(0)({"ok": True, "ports": drill_ports, **self.findings(state)})

    def _update_own_document(self, state: NodeState) -> None:
        key_id, request_id = self._published.loaded.files.keyring.sealing_key.id, self._request_id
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
        output = self._run_worker({"running": up_names if must_describe else [], "described": descriptions})
        self._last_inputs = round_inputs
        document = {**self._own_document, "request": request_id, "served": answered_ids, "key": key_id}
        if must_describe:
            self._due_at = boottime() + max(INTERVAL_MIN_S, output.get("cpu_s", 0.0) / CPU_SHARE)
            self._data_warnings, document["descriptions"] = output.get("local", []), output.get("running", {})
        self._publish_document({**document, "results": output.get("described", {})})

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

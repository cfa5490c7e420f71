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
SETTLE_S = 3.0  # a round waits this long after a service has changed its state, unless it is requested
Reply = Callable[[Any], None]


class Comparisons:
    """The comparison thread; `run_round` calls back with the worker's document."""

    def __init__(self, board: PublishedState, tasks_path: str, run_round: Callable[[Reply], None]) -> None:
        self._board, self._tasks_path, self._run_round, self._bell = board, tasks_path, run_round, Wakeup()
        self.documents = Documents(self._bell.notify)
        self._local: list[Any] = []  # the services' warnings about data that will not move
        self._own: dict[str, Any] = {}
        self._peers: Mapping[str, tuple[int, Any]] = {}
        self._request, self._due_at, self._settled_at = os.urandom(8).hex(), 0.0, 0.0
        self._waiting: list[Reply] = []
        self._followed: object = None
        self._inputs: tuple[object, object] = (None, None)  # of the last description, and of the last results
        self.documents.publish({"request": self._request})
        self.start = threading.Thread(target=self._run, name="comparison", daemon=True).start

    def follow(self, state: NodeState) -> None:
        """Put the next round off until the services have settled. Runs in: the event loop."""
        if state.instances is not self._followed:
            self._followed, self._settled_at = state.instances, boottime() + SETTLE_S
            self._bell.notify()

    def refresh(self, reply: Reply) -> None:
        """Have all nodes compare now, and then reply with the findings. Runs in: any thread."""
        self._request = os.urandom(8).hex()
        self._waiting.append(reply)
        self._bell.notify()

    def findings(self, state: NodeState) -> dict[str, list[tuple[str, str, str]]]:
        """Return lists of a service's name, a standby node and a text. Runs in: any thread."""
        findings: dict[str, list[Any]] = {"warnings": [(name, "", text) for name, text in self._local]}
        documents = self._live_documents(state)
        for name, service in (it for it in state.config.services.items() if it[0] in state.instances):
            states = {node: state.peers[node].state_of(name) for node in documents if node in state.peers}
            states[state.config.node] = state.instances[name].state
            standby_nodes = [node for node in service.nodes if states.get(node) not in (None, *UP)]
            for node in standby_nodes if UP.intersection(states.values()) else ():
                remedy = "see hbmgr status" if all(documents.values()) else "upgrade opensvc-hb on all nodes"
                unknown = {"unknown": f"{node} was not compared with the running node: {remedy}"}
                for kind, text in documents[node].get("results", {}).get(service.svcname, unknown).items():
                    findings.setdefault(kind, []).append((service.svcname, node, text))
        return findings

    def _live_documents(self, state: NodeState) -> dict[str, Any]:
        """Return the documents of this node and of the live peers; {} for a peer that has sent none."""
        live_ids = {node: it.incarnation for node, it in state.peers.items() if it.liveness is Liveness.ALIVE}
        by_node = {node: it for node, (number, it) in self._peers.items() if live_ids.get(node) == number}
        return {**{node: by_node.get(node, {}) for node in live_ids}, state.config.node: self._own}

    def _run(self) -> None:
        while True:
            wakes_at = min(self._settled_at or self._due_at, self._due_at)
            self._bell.wait(wakes_at - boottime() if self._board.state else None)
            try:
                if self._board.state and (self._waiting or boottime() >= min(self._settled_at, self._due_at)):
                    self._settled_at = 0.0
                    self._compare_once(self._board.state)
            except Exception:  # the top of the thread
                self._own, self._due_at = {}, boottime() + INTERVAL_MIN_S
                logging.getLogger("daemon").exception("the nodes were not compared")

    def _compare_once(self, state: NodeState) -> None:
        waiting, request, self._peers = self._waiting[:], self._request, self.documents.received()
        loaded, key = self._board.loaded, self._board.loaded.files.keyring.sealing_key
        served_by_node = {node: it["request"] for node, (_, it) in self._peers.items()}
        services = state.config.services.values()
        shared_instances = {it.svcname: state.instances.get(it.name) for it in services if len(it.nodes) > 1}
        running = [name for name, instance in shared_instances.items() if instance and instance.state in UP]
        descriptions = {  # a service that lacks something here has an alarm already
            name: (owner_node, [] if instance.health.missing_prerequisite else rows)
            for owner_node, it in self._live_documents(state).items()
            for name, rows in (it.get("descriptions", {}) if it.get("key") == key.id else {}).items()
            if (instance := shared_instances.get(name)) and owner_node != state.config.node
        }
        inputs = ((request, served_by_node, running, loaded), descriptions)
        is_due = inputs[0] != self._inputs[0] or boottime() >= self._due_at
        if is_due or inputs != self._inputs:
            tasks = {"running": running if is_due else [], "described": descriptions}
            answers: TimedQueue[Any] = TimedQueue()
            if has_tasks := any(tasks.values()):  # tasks are too large for an order: they go in a file
                held_by_service = {
                    name: [(it.kind.value, it.name) for it in each] for name, each in loaded.holdings.items()
                }
                secret = hmac.digest(key.secret, b"file digests", "sha256").hex()
                run_file.put(self._tasks_path, json.dumps([tasks, held_by_service, secret]).encode(), 0o600)
                self._run_round(answers.put)
            result, self._inputs = (has_tasks and answers.get()) or {}, inputs
            own_document = {**self._own, "request": request, "served": served_by_node, "key": key.id}
            if is_due:
                self._due_at = boottime() + max(INTERVAL_MIN_S, result.get("cpu_s", 0.0) / CPU_SHARE)
                self._local, own_document["descriptions"] = result.get("local", []), result.get("running", {})
            self._own = {**own_document, "results": result.get("described", {})}
            if not self.documents.publish(self._own):
                self.documents.publish({**self._own, "descriptions": {}})
        peers = [it for node, it in self._live_documents(state).items() if it and node in state.peers]
        all_answered = all(it.get("served", {}).get(state.config.node) == request for it in peers)
        for reply in waiting if all_answered else ():
            self._waiting.remove(reply)
            rows = (it for each in (self._own, *peers) for it in each.get("descriptions", {}).items())
            ports = {name: [it[1:3] for it in each if it[0] == "drill"] for name, each in rows}
            reply({"ok": True, "ports": ports, **self.findings(state)})

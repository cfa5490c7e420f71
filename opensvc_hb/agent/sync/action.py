"""Runs syncnodes, syncdrp and syncall: chooses who gets which copies, and handles a failed one.

Only the node on which the service is up sends. Every node is first asked who it is; then each resource is
sent to all of them at the same time; at last the stamps that tell both sides, and `postsync` on the other
node, which judges what has arrived. A node that fails holds no other one back, and makes the exit status 1.

An hour's copy must not hold a stop back: the service's lock is given up when asked for (`lock.SYNC_ACTIONS`).
Runs in: the main thread of a command.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from opensvc_hb.agent.actions.run import is_refused
from opensvc_hb.agent.actions.sequences import START, Options
from opensvc_hb.agent.actions.triggers import run_triggers
from opensvc_hb.agent.config.sections import IMPLICIT_SYNCS
from opensvc_hb.agent.config.sync_schedule import exact_stamp_time, failure_name, last_sent_name, stamp_name
from opensvc_hb.agent.resource import ActionError, Peer, Status, SyncResource
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.agent.support import remote
from opensvc_hb.agent.support.lock import LockHeldError, service_lock
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.parallel import Task, TaskResult, run_forked
from opensvc_hb.agent.support.progress import Progress
from opensvc_hb.agent.support.tagging import tagged
from opensvc_hb.agent.sync.debts import note_unsent
from opensvc_hb.agent.sync.routes import working_routes
from opensvc_hb.errors import HbError, plain_text
from opensvc_hb.linux.process.signals import raising_on
from opensvc_hb.node import unsent_files
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.finding.edge import is_too_soon

# For each action: the lists of nodes that receive the files, in this order.
TARGETS_OF_ACTION: Mapping[str, tuple[str, ...]] = {
    "syncnodes": ("nodes",),
    "syncdrp": ("drpnodes",),
    "syncall": ("nodes", "drpnodes"),
}

# For each list of nodes: the action name in its triggers, such as `pre_syncnodes`.
TRIGGER_ACTIONS: Mapping[str, str] = {"nodes": "syncnodes", "drpnodes": "syncdrp"}

SERVICE_FILES_RID = "sync#i0"

VAR = "var/lib/opensvc"  # the state directory, relative to each node's root

MARGIN_S = 5.0  # how much longer a child may take than the command that it runs


class PreemptedError(BaseException):
    """Another action needs the service, so the sync ends; inner code must not catch this."""


def run_sync(
    loader: Loader,
    service: Service,
    action: str,
    options: Options,  # `options.force` overrides the schedule, and replaces newer files
    is_quiet: bool = False,  # for a scheduler: do not log the syncs that are skipped
    progress: Progress | None = None,
) -> int:
    """Sync a service's files to the other nodes.

    Return 0 if all were sent, now or a moment ago. Return 1 if one failed, or if all were skipped because
    they are not due or the service is not up here. With `is_quiet`, for a scheduler, skipping returns 0.
    """
    log = loader.log(service.name)
    if is_refused(loader, service, action, options, log):
        return 1
    progress_display = Progress() if progress is None else progress
    try:
        with (
            service_lock(loader.root, service.name, options.wait_lock_s, action) as lock_fd,
            tagged(loader.root, service.name, START),
            raise_on_sigterm(),
            progress_display.display(),
        ):
            return SyncRun(loader, service, lock_fd, options, is_quiet, progress_display).run(action)
    except LockHeldError as error:
        log.info(f"{action} action is already running")
        if error.holder.action not in ("", action):
            log.info(f"the service's lock is held by {error.holder}")
        return 0
    except PreemptedError:
        log.warning(f"'{action}' ended, another action needs the service: not every copy was sent")
        return 1
    except OSError as error:
        log.error(f"'{action}' not done: {plain_text(error)}")
        return 1


def send_service_files(
    loader: Loader, service: Service, node: str, run_class: type[SyncRun] | None = None
) -> int:
    """Send only a service's own files to one node, wherever the service runs; return the exit status."""
    # The service's lock stays free, because an operator's sync would do nothing while that lock is held.
    with service_lock(loader.root, f"{service.name}.unsent", 0.0) as lock_fd:
        sync_run = (run_class or SyncRun)(loader, service, lock_fd)
        members = [member for member in service.of_group("sync") if member.rid == SERVICE_FILES_RID]
        sync_run.send_to("nodes", members, [node])
        return 1 if sync_run.failed else 0


def validate_received_config(loader: Loader, svcname: str) -> int:
    """Validate the service's file here, for `presync` and `postsync`; return 1 if it has errors, else 0."""
    errors = loader.check_file(svcname).errors
    for error in errors:
        loader.log(svcname).error(str(error))
    return 1 if errors else 0


def raise_on_sigterm() -> contextlib.AbstractContextManager[None]:
    """Turn SIGTERM into an exception, so that running children are killed and the lock is released."""
    return raising_on(signal.SIGTERM, PreemptedError)


@dataclass
class SyncRun:
    """The copies of one action, under the service's lock."""

    loader: Loader
    service: Service
    lock: int | None  # the descriptor of the lock, if the copies have taken it themselves
    options: Options = field(default_factory=Options)
    quiet: bool = True
    progress: Progress = field(default_factory=Progress)
    failed: bool = False
    validates: bool = True  # whether each node validates the service's file after the copies
    peers: Sequence[Peer] = ()  # the nodes that have answered
    _was_refused: bool = False
    _is_down: bool = False  # the service is not up on this node, not even in part

    @property
    def log(self) -> ServiceLog:
        return self.loader.log(self.service.name)

    def run(self, action: str) -> int:
        target_kinds = TARGETS_OF_ACTION[action]
        evaluate(self.loader, self.service)  # tells each sync resource whether the service is up here
        for member in self.service.of_group("container"):
            if not (self.options.dry_run or member.disable):
                member.resource.remind()  # a VM's firmware files are sent regardless of the schedule
        due = []
        for member in filter(self.options.selects, self.service.of_group("sync")):
            is_copy = isinstance(member.resource, SyncResource)
            if is_copy and any(map(as_sync(member).targets, target_kinds)) and self._may_send(member):
                due.append(member)
        if self._was_refused and not due and not self.quiet:
            if self._is_down:
                self.log.info("nothing was sent: run this command on the node that runs the service")
            return 1
        for target_kind in target_kinds:
            self._sync_to(target_kind, [member for member in due if as_sync(member).targets(target_kind)])
        if not self.options.dry_run and any(member.rid not in IMPLICIT_SYNCS for member in due):
            # The daemon's finding about the copies follows the next status.
            self.loader.ask_daemon({"request": "changed", "service": self.service.name})
        return 1 if self.failed else 0

    def _may_send(self, member: ServiceResource) -> bool:
        """Tell whether a resource is due; if not, log the reason in the agents' words."""
        resource = as_sync(member)
        self._is_down = resource.rest not in (Status.UP, Status.WARN)
        not_due_text = "" if self.options.force else resource.held_back()
        if not_due_text and not is_too_soon(not_due_text) and resource.rest is Status.UP:
            not_due_text += ": --force sends it now"
        reasons = [not_due_text] if not_due_text else self._obstacles(resource)
        self._was_refused = self._was_refused or not all(map(is_too_soon, reasons))
        if not self.quiet:
            for skip_reason in reasons:
                resource.context.info(skip_reason)
        return not reasons

    def _obstacles(self, resource: SyncResource) -> list[str]:
        if resource.rest is Status.UP:
            return (
                ["service up on drp node, sync disabled"]
                if self.service.node in self.service.drpnodes
                else []
            )
        warnings = ["won't sync this resource service in warn status"] if resource.rest is Status.WARN else []
        return [*warnings, "won't sync this resource for a service not up"]

    def _sync_to(self, target_kind: str, resources: Sequence[ServiceResource]) -> None:
        nodes = sorted(set(chain.from_iterable(as_sync(member).targets(target_kind) for member in resources)))
        if self.options.dry_run:
            for member in resources:
                self._run_triggers("pre", target_kind, member)
                for node in as_sync(member).targets(target_kind):
                    member.resource.context.info(f"send {member.resource.label} to {node}")
                self._run_triggers("post", target_kind, member)
            return
        unreached = self.send_to(target_kind, resources, nodes)
        if target_kind == "nodes" and any(member.rid == SERVICE_FILES_RID for member in resources):
            self._leave_to_daemon(unreached)

    def send_to(
        self, target_kind: str, resources: Sequence[ServiceResource], nodes: Sequence[str]
    ) -> list[str]:
        """Send resources, and write the stamps; return the nodes that did not get the service's own files."""
        with working_routes(self.loader, nodes, has_heartbeats=target_kind == "nodes"):
            sent_stamps = self._exchange(target_kind, resources, nodes)
        for member in resources:
            target_nodes = as_sync(member).targets(target_kind)
            for node in nodes:
                if node in target_nodes and member.rid not in IMPLICIT_SYNCS:
                    self._note_result(member, node, is_sent=member.rid in sent_stamps.get(node, ()))
            if all(member.rid in sent_stamps.get(node, ()) for node in target_nodes):
                name = last_sent_name(self.service.name, member.rid)
                self._write_stamp(self.loader.root.var / name, sent_stamps[target_nodes[0]][member.rid])
        reached = [node for node in sent_stamps if SERVICE_FILES_RID in sent_stamps[node]]
        for node in reached:
            unsent_files.forget(self.loader.root, unsent_files.Transfer(self.service.name, node))
        return [node for node in nodes if node not in reached]

    def _note_result(self, member: ServiceResource, node: str, is_sent: bool) -> None:
        """Without this note, the status would be green until the last good copy is overdue."""
        path = self.loader.root.var / failure_name(node, self.service.name, member.rid)
        if is_sent:
            with contextlib.suppress(OSError):
                path.unlink()
        else:
            self._write_stamp(path, as_sync(member).stamp())

    def _leave_to_daemon(self, nodes: Sequence[str]) -> None:
        """Have the daemon send the service's own files to these nodes later."""
        if not nodes or not self.service.of_group("hb"):
            return
        if self.quiet:  # the timer also sends files that have not changed
            instance = self.loader.ask_daemon({"request": "instance", "service": self.service.name})
            nodes = [node for node in nodes if instance.get("copies", {}).get(node) == "other"]
        note_unsent(self.loader, self.service.name, nodes)
        for node in nodes:
            self.log.info(f"the daemon sends this service's files to {node} as soon as it can")

    # -- the three exchanges with other nodes -----------------------------------------------

    def _exchange(
        self, target_kind: str, resources: Sequence[ServiceResource], nodes: Sequence[str]
    ) -> dict[str, dict[str, str]]:
        """Return the stamps of the copies that have arrived, by node and resource."""
        peers = self.peers = self._identify_peers(nodes)
        sent_stamps: dict[str, dict[str, str]] = {peer.node: {} for peer in peers}
        for member in resources:
            for node, sync_stamp in self._send_sync(target_kind, member, peers).items():
                sent_stamps[node][member.rid] = sync_stamp
        self._finish_on_peers([(peer, sent_stamps[peer.node]) for peer in peers if sent_stamps[peer.node]])
        return sent_stamps

    def _identify_peers(self, nodes: Sequence[str]) -> list[Peer]:
        """Ask each node for its identity; nodes that cannot get a copy are logged."""
        peers: list[Peer] = []
        tasks = [partial(self._run_over_ssh, node, remote.WHO_ARE_YOU) for node in nodes]
        task_results = self._run_parallel(tasks, remote.ANSWER_LIMIT_S)
        for node, task_result in zip(nodes, task_results):
            peer = self._parse_peer(node, task_result)
            if isinstance(peer, Peer):
                peers.append(peer)
            else:
                self._report_failure(peer)
        return peers

    def _parse_peer(self, node: str, task_result: TaskResult) -> Peer | str:
        """Return the peer, or the reason why nothing is sent to it."""
        node_facts = task_result.problem or remote.read_facts(str(task_result.value))
        if isinstance(node_facts, str):
            return _failure_text(node, node_facts)
        if node_facts.node != node:
            reason = f"it says that it is '{node_facts.node}': compare its name with `nodes`, and its address"
            return _failure_text(node, reason)
        service_type = self.service.service_type
        if node_facts.environment not in ("", service_type):
            expected_text = f"(expected in ['{service_type}'])"
            return f"incompatible remote node '{node}' host mode: '{node_facts.environment}' {expected_text}"
        return Peer(node, node_facts.top)

    def _send_sync(self, target_kind: str, member: ServiceResource, peers: Sequence[Peer]) -> dict[str, str]:
        """Send one resource to its nodes in parallel; return the stamp of each node that received it."""
        resource = as_sync(member)
        target_peers = [peer for peer in peers if peer.node in resource.targets(target_kind)]
        if not target_peers or not self._run_triggers("pre", target_kind, member):
            return {}
        sync_stamp = resource.stamp()  # timestamp first: later changes may be missing from the copy

        timeout_s = 2 * resource.transfer_limit_s + remote.ANSWER_LIMIT_S
        stamp_by_node: dict[str, str] = {}
        with self.progress.step(f"{member.rid} to {', '.join(peer.node for peer in target_peers)}"):
            results = self._run_parallel([partial(resource.send, peer) for peer in target_peers], timeout_s)
        for peer, task_result in zip(target_peers, results):
            if task_result.problem:
                resource.context.error(_failure_text(peer.node, task_result.problem, resource.route))
                self.failed = self.failed or not member.optional
                continue
            stamp_by_node[peer.node] = sync_stamp
            if task_result.value:
                resource.context.info(str(task_result.value))
        if len(stamp_by_node) == len(target_peers):
            self._run_triggers("post", target_kind, member)
        return stamp_by_node

    def _finish_on_peers(self, reached_peers: Sequence[tuple[Peer, Mapping[str, str]]]) -> None:
        """Write the stamps on both sides, and run `postsync` on each peer to validate the received file."""
        command = ("svcmgr", "-s", self.service.name, "--waitlock", "3600", "postsync")

        def finish_on_peer(peer: Peer, sync_stamps: Mapping[str, str]) -> str:
            self._push_stamps(peer, sync_stamps)
            try:
                if self.validates:
                    self._run_over_ssh(peer.node, command)
            except ActionError as error:
                return str(error)  # postsync failed, but the files have arrived
            return ""

        if self.validates:
            for peer, _ in reached_peers:
                self.log.info(f"exec '{' '.join(command)}' on node {peer.node}")
        tasks = [partial(finish_on_peer, peer, sync_stamps) for peer, sync_stamps in reached_peers]
        task_results = self._run_parallel(tasks, 3 * remote.ANSWER_LIMIT_S + MARGIN_S)
        for (peer, sync_stamps), task_result in zip(reached_peers, task_results):
            if task_result.problem:
                self._report_failure(_failure_text(peer.node, task_result.problem))
                continue
            if task_result.value:
                self._report_failure(f"postsync on node {peer.node} failed: {task_result.value}")
            for rid, sync_stamp in sync_stamps.items():
                for node in (peer.node, self.service.node):
                    self._write_stamp(self.loader.root.var / self._stamp_path(node, rid), sync_stamp)

    def _push_stamps(self, peer: Peer, sync_stamps: Mapping[str, str]) -> None:
        texts = {}
        for rid, sync_stamp in sync_stamps.items():
            for node in (peer.node, self.service.node):
                texts[Path(peer.top, VAR, self._stamp_path(node, rid))] = sync_stamp
        self._run_over_ssh(peer.node, remote.writing_words(texts))

    def _stamp_path(self, node: str, rid: str) -> str:
        return f"sync/{node}/{stamp_name(self.service.name, rid)}"

    def _run_over_ssh(self, node: str, argv: Sequence[str]) -> str:
        """Run a short command, and return its output; raises ActionError if it fails."""
        result = self.loader.run(remote.ssh_argv(node, argv), remote.ANSWER_LIMIT_S)
        if result.status != 0:
            raise ActionError(remote.reason_of(result.stderr, result.stdout, result.status))
        return result.stdout

    # -- helpers ----------------------------------------------------------------------------

    def _run_parallel(self, tasks: Sequence[Task], limit_s: float) -> list[TaskResult]:
        """Run tasks in parallel children; return their values, or reasons."""

        def in_child(task: Task) -> tuple[Any, str]:
            if self.lock is not None:
                os.close(self.lock)  # a child must not keep the lock if the parent dies
            try:
                return task(), ""
            except ActionError as error:
                return None, str(error)

        results = run_forked([partial(in_child, task) for task in tasks], limit_s + MARGIN_S) if tasks else []
        for task_result in results:
            if task_result.trace:
                self.log.trace(task_result.trace)
        return [result if result.problem else TaskResult(*result.value) for result in results]

    def _run_triggers(self, phase: str, target_kind: str, resource: ServiceResource) -> bool:
        if resource.rid in IMPLICIT_SYNCS:
            return True
        if run_triggers(resource, phase, TRIGGER_ACTIONS[target_kind], self.options.dry_run):
            return True
        self.failed = self.failed or not resource.optional
        return False

    def _write_stamp(self, path: Path, stamp_text: str) -> None:
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(path, stamp_text.encode("ascii"), mode=0o644)
            # A file that has changed since the copy began may be missing from it (`_peer_writes`).
            began_at = exact_stamp_time(stamp_text)
            if began_at is not None:
                os.utime(path, (began_at, began_at))
        except (HbError, OSError) as error:
            self._report_failure(str(error))

    def _report_failure(self, message: str) -> None:
        self.log.error(message)
        self.failed = True


def as_sync(member: ServiceResource) -> SyncResource:
    assert isinstance(member.resource, SyncResource), "only these are selected"
    return member.resource


def _failure_text(node: str, reason: str, route_text: str = "") -> str:
    """Return the agents' message for a failed sync, extended with the reason."""
    return f"node {node} synchronization failed{f' ({route_text})' if route_text else ''}: {reason}"

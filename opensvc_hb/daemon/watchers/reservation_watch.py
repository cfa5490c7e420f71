"""Watches that the reserved disks of running services are still this node's, and replicated disks whole.

A process (`agent/disk_watch`) checks that while services with such disks run here, or stay away because
another node has their disks. The core stops a service whose disks were taken. An unknown result is only an
alarm.

Runs in: a thread of its own, which talks to that process in lines; `follow` in the event loop.
"""

import json
import logging
import select
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.events import DisksReleased, DisksTaken, ReplicaReported
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.states import HAS_DISKS, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.storage.good_copy import may_yield, peer_stamps
from opensvc_hb.core.storage.reservations import lost_disks
from opensvc_hb.daemon.workers.errands import run_apart
from opensvc_hb.daemon.workers.triggers import Readable
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux.process.child import start_program
from opensvc_hb.linux.process.line_channel import Channel
from opensvc_hb.linux.wakeup import poll_one
from opensvc_hb.node.json_records import read_record

log = logging.getLogger("disks")

WATCHER_ARGV = (sys.executable, "-m", "opensvc_hb.agent.disk_watch")
RESTART_AFTER_S = 5.0  # a watcher process that has exited is restarted after this time
SEND_RETRY_S = 0.1  # the wait for room in the socket

Watch = tuple[str, str, int, str]  # hb name, svcname, epoch and mode, as `agent/disk_watch` expects them


@dataclass(frozen=True)
class WatchedDisks:
    """The disks to watch."""

    every_s: float = 0.0
    services: tuple[Watch, ...] = ()
    held: tuple[str, ...] = ()  # the svcnames whose replicas are left to a person
    yielding: tuple[str, ...] = ()  # the svcnames whose replicas may take the data of an idle peer
    off: tuple[str, ...] = ()  # the svcnames with replicas that are turned off
    stamps: tuple[tuple[str, str], ...] = ()  # each svcname with the other node's word on its replicas

    @property
    def line(self) -> bytes:
        services = [[svcname, epoch, watch_mode] for _, svcname, epoch, watch_mode in self.services]
        request = {
            "every_s": self.every_s,
            "services": services,
            "held": self.held,
            "yielding": self.yielding,
            "off": self.off,
            "stamps": dict(self.stamps),
        }
        return json.dumps(request).encode() + b"\n"


def disks_to_watch(state: NodeState, service_names: Sequence[str]) -> WatchedDisks:
    """Return the disks to watch: replicated disks, and reservations that this node holds or has lost."""
    watch_list = []
    held = []
    yielding = []
    off = []
    stamps = []
    for name in service_names:
        instance = state.instances.get(name)
        if instance is None:
            continue
        service = state.config.services[name]
        if service.replicates:
            must_outdate = instance.replica is not None and instance.replica.must_outdate
            watch_list.append((name, service.svcname, service.file_at, "old" if must_outdate else "copy"))
            if instance.target is not None and instance.target.state is TargetState.HELD:
                held.append(service.svcname)
            if instance.target is not None and instance.target.state is TargetState.OFF:
                off.append(service.svcname)
            stamps.append((service.svcname, peer_stamps(state, instance)))
            if may_yield(state, instance):
                yielding.append(service.svcname)
        if not service.reserves or not instance.verified or instance.health.force_started:
            continue
        if instance.state in HAS_DISKS or lost_disks(instance):
            watch_mode = _MODE_BY_STATE.get(instance.state, "started")
            watch_list.append((name, service.svcname, instance.epoch, watch_mode))
    if not watch_list:
        return WatchedDisks()
    return WatchedDisks(
        state.config.beat_interval_s,
        tuple(watch_list),
        tuple(held),
        tuple(yielding),
        tuple(off),
        tuple(stamps),
    )


_REPLICA_MODES = ("copy", "old")
_MODE_BY_STATE = {State.STARTING: "starting", State.FROZEN_STOP: "away"}


class _Watcher(NamedTuple):
    """The running process, and our end of its standard input and output."""

    popen: subprocess.Popen[bytes]
    channel: Channel


class ReservationWatch(Worker):
    """The watch of all reserved disks of this node."""

    def __init__(
        self,
        # puts an event into the event loop's queue
        put_event: Callable[[DisksTaken | DisksReleased | ReplicaReported], None],
        environment: Mapping[str, str],  # the watcher process's environment
        argv: Sequence[str] = WATCHER_ARGV,  # the watcher's command; tests replace it
        retry_s: float = RESTART_AFTER_S,  # the delay before a watcher that exited is restarted
        probe_next: Callable[[str], None] = lambda _svcname: None,  # requests a status of a service
    ) -> None:
        self._environment = environment
        self._argv = argv
        self._retry_s = retry_s
        self._probe_next = probe_next
        self._put_event = put_event
        self._last_inputs: tuple[Config | None, Mapping[str, Instance]] = (None, {})
        self._service_names: list[str] = []
        self._disks = WatchedDisks()
        self._last_sent: WatchedDisks | None = None  # the last request sent to the watcher process
        self._errors: Mapping[Watch, str] = {}  # a new watch reports no end of a former one's problem
        self._watcher: _Watcher | None = None
        output = Readable(lambda: (self._watcher.channel.fileno(),) if self._watcher else ())
        super().__init__("reservations", output)

    def follow(self, state: NodeState) -> None:
        """Update the watched disks from the services that run here now. Never blocks."""
        config, instances = self._last_inputs
        if state.config is config and state.instances is instances and not config.replicated:
            return  # only the orders for replicas depend on the peers
        if state.config is not config:
            services = sorted(state.config.services.items())
            self._service_names = [
                name
                for name, service in services
                if service.replicates or (service.reserves and len(service.nodes) > 1)
            ]
        self._last_inputs = (state.config, state.instances)
        wanted_disks = disks_to_watch(state, self._service_names) if self._service_names else WatchedDisks()
        if wanted_disks != self._disks:
            self._disks = wanted_disks
            self.wake()

    @property
    def problems(self) -> Mapping[str, str]:
        """By hb name, why the disks of a running service may not be reserved for this node."""
        active = {watch for watch in self._disks.services if watch[-1] in ("starting", "started")}
        return {watch[0]: reason for watch, reason in self._errors.items() if watch in active}

    # -- the thread that supervises the process ---------------------------------------------------

    def work(self) -> float | None:
        wanted_disks = self._disks
        if not wanted_disks.services:
            self.finish()
            return None
        if self._last_sent is None:
            self._errors = {}
        try:
            self._watcher = self._watcher or self._start_watcher()
        except OSError as error:
            return self._restart_later(f"cannot be started: {error.strerror or error}")
        channel = self._watcher.channel
        if wanted_disks != self._last_sent:
            self._last_sent = wanted_disks
            channel.send_lines(wanted_disks.line)
        channel.flush()
        lines = channel.receive_lines()
        for line in lines:
            self.submit(partial(self._on_report, line))
        if lines or not channel.at_end:
            return SEND_RETRY_S if channel.queued_bytes else None
        exit_code = _reap(self._watcher)
        self._watcher = None
        if exit_code < 0:
            return self._restart_later(f"was killed by signal {-exit_code}")
        return self._restart_later(f"has ended with status {exit_code}")

    def finish(self) -> None:
        """Let the process end after its pending work. It may be slow to exit, or hang in the kernel."""
        watcher = self._watcher
        self._watcher = None
        self._last_sent = None
        if watcher is not None:
            watcher.channel.flush(SEND_RETRY_S)
            watcher.channel.close_write()
            run_apart(f"end of {self.name}", partial(_reap, watcher))

    def _start_watcher(self) -> _Watcher:
        parent_socket, child_socket = socket.socketpair()
        try:
            with child_socket:
                popen = start_program(self._argv, (), self._environment, child_socket.fileno())
        except OSError:
            parent_socket.close()
            raise
        return _Watcher(popen, Channel(parent_socket))

    def _restart_later(self, reason: str) -> float:
        self._last_sent = None
        log.error("the disks of services: their watch %s", reason)
        self._errors = dict.fromkeys(self._disks.services, f"their watch {reason}")
        self.pause(self._retry_s)
        return 0.0

    def _on_report(self, line: bytes) -> None:
        """Process the result of a check; ignore it if its service is no longer watched."""
        result_json: Mapping[str, object] = json.loads(line)
        reported = (result_json["svcname"], result_json["epoch"], result_json["how"])
        watch = next((watch for watch in self._disks.services if watch[1:] == reported), None)
        if watch is None:
            return
        name = watch[0]
        detail = str(result_json["what"])
        epoch = int(str(result_json["epoch"]))
        if result_json["how"] in _REPLICA_MODES and detail.startswith("{"):
            wall_time = time.strftime("%Y-%m-%d %H:%M")
            report = {"service": name, "wall": wall_time, **json.loads(detail)}
            self._put_event(read_record(ReplicaReported, report))
            return  # an unreadable replica keeps its last known state: DRBD is queried before each use
        if result_json["is_news"]:
            is_release = result_json["how"] == "away"
            self._put_event(DisksReleased(name, epoch) if is_release else DisksTaken(name, epoch, detail))
            return
        if detail:
            log.warning("%s: %s", name, detail)
        if result_json["how"] == "started":  # the status restores a reservation that has lapsed
            self._probe_next(str(result_json["svcname"]))
        other_problems = {other: why for other, why in self._errors.items() if other[0] != name}
        self._errors = {**other_problems, watch: detail} if detail else other_problems


def _reap(watcher: _Watcher) -> int:
    """Discard the process's output until it ends; return its exit code."""
    while not watcher.channel.at_end:
        poll_one(watcher.channel.fileno(), select.POLLIN, None)
        watcher.channel.receive_lines()
    watcher.channel.close()
    return watcher.popen.wait()

"""The devices that power other nodes off: used when the core requests it, and checked regularly.

They are checked after the daemon's start, after each reload, and every `period_s`; a problem is an
alarm. Each request runs in its own process (`fencing/worker.py`) with a time limit. The action runner is not
used, because a hung runner is replaced only after 30 s: of two nodes that do not hear each other, the one
that waits for its runner would be powered off.

A device that reports a node as off while its beats arrive is not used again until it reports `on`
(`fencing/tried.py`).

Runs in: `request` and `follow` in the event loop, `use` in the configuration thread; the checks in the
worker `fences`; each request as an errand.
"""

import logging
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.events import FenceLimitFound, FenceResult
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.daemon.alarms.alarm_input import FenceStatus
from opensvc_hb.daemon.workers.errands import Job, run_apart
from opensvc_hb.daemon.workers.worker import AGE_MAX_S, Worker
from opensvc_hb.errors import plain_text
from opensvc_hb.fencing.device import Device, device_of_service, power_off_limit_s
from opensvc_hb.fencing.power import PowerState, with_limits
from opensvc_hb.fencing.run_agent import CANCELLED_TEXT, CancelToken, run
from opensvc_hb.fencing.tried import FenceLog, is_still_heard
from opensvc_hb.fencing.worker import encode_request, parse_reply
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.child import HOME

log = logging.getLogger("fence")

DEVICE_POLL_S = 600.0
FAULTY_POLL_S = 30.0  # the interval while a device fails, so that its alarm ends soon after the repair
LATE_BEAT_S = 1.0  # a beat written to disk just before the power-off may be read this much later
STONITH_LEVEL = 1000  # the fencing level of the first device that a service's file declares
# A worker process gets this much time beyond its devices' timeouts, for Python to start on a busy node.
WORKER_EXTRA_TIME_S = 15.0
ARGV = (sys.executable, "-m", "opensvc_hb.fencing.worker")


def perform(
    verb: str, devices: Sequence[Device], token: CancelToken | None = None, argv: Sequence[str] = ARGV
) -> PowerState:
    """Run a fencing operation on a node's devices in a worker process, and wait for the result."""
    timeout_s = sum(device.within_s for device in devices) + WORKER_EXTRA_TIME_S
    # PYTHONPATH makes the worker import this same package, wherever it is installed.
    worker_env = {"PYTHONPATH": HOME}
    worker_result = run(argv, encode_request(verb, devices), timeout_s, worker_env, token)
    if worker_result.status == 0:
        return parse_reply(worker_result.output)
    if token is not None and token.is_cancelled:
        return PowerState(False, CANCELLED_TEXT)  # cancelled before the worker did anything
    return PowerState(False, worker_result.why, is_known=False)


def validate_devices(devices: Sequence[Device]) -> tuple[str, ...]:
    """Return the errors that the fence agents find in the devices' settings, one line each."""
    if not devices:
        return ()
    answer = perform("judge", devices)
    # A crash of the worker is not an error in the settings.
    return tuple(answer.detail.splitlines()) if answer.has_wrong_settings else ()


def devices_of(node: str, devices: Iterable[Device], services: Iterable[Service]) -> tuple[Device, ...]:
    """Return the fence devices for the other nodes: first those of hb.conf, then those of services."""
    # Each service with [stonith#N] adds a fencing level after those of hb.conf. One working level is enough.
    peer_devices = [device for device in devices if device.node != node]
    fenced_services = [service for service in services if service.fences]
    known_levels = set()  # services often have the same section, and a second try only lengthens a turn
    for level, service in enumerate(sorted(fenced_services, key=lambda service: service.name), STONITH_LEVEL):
        for peer in service.nodes:
            if peer == node or (peer, service.fences) in known_levels:
                continue
            known_levels.add((peer, service.fences))
            for fence in service.fences:
                peer_devices.append(device_of_service(peer, fence, service.svcname, level))
    return tuple(peer_devices)


class _PoweredOff(NamedTuple):
    """A node that its fence devices reported as off: their answer, its time, and the node's incarnation."""

    power: PowerState
    at: float
    incarnation: int


@dataclass(eq=False)
class FenceManager(Worker):
    """All devices of a node's hb.conf."""

    devices: Sequence[Device]  # the devices of the other nodes
    put_event: Callable[[FenceResult | FenceLimitFound], None]  # feeds the event loop's queue
    # runs a fencing operation on the devices; tests replace this function
    perform: Callable[[str, Sequence[Device], CancelToken | None], PowerState] = perform
    period_s: float = DEVICE_POLL_S  # the interval of the regular check
    # returns when a node was last heard, in seconds since boot; None if never
    heard_at: Callable[[str], float | None] = lambda _node: None
    incarnation_of: Callable[[str], int] = lambda _node: 0  # returns a node's incarnation
    history: FenceLog = field(default_factory=FenceLog)  # the observed behaviour of each device
    run_errand: Callable[[str, Job], None] = run_apart  # has a named job done in another thread

    def __post_init__(self) -> None:
        super().__init__("fences")
        self._status_by_node: Mapping[str, FenceStatus] = {}
        self._fenced: dict[str, _PoweredOff] = {}
        self._off_time_s: Mapping[str, float] = {}
        self._agents_limit_s = 0.0  # the last limit that the core was told
        self._cancel_tokens: dict[int, CancelToken] = {}  # one for each running fence request, by its ID

    def use(self, devices: Sequence[Device]) -> None:
        if tuple(devices) != tuple(self.devices):
            self.devices = tuple(devices)
            self.wake()

    @property
    def statuses(self) -> Mapping[str, FenceStatus]:
        """By node, the newest answers of its fencing devices; empty before they were asked."""
        # Also include the false "off" reports that `hbmgr` has recorded since the last regular check.
        statuses = dict(self._status_by_node)
        for node, status in statuses.items():
            devices = self._devices_for(node)
            false_reports = self.history.false_reports(devices)
            if false_reports:
                bad_levels = {device.level for device in devices if self.history.fault(device)}
                is_able = status.can_power_off and any(device.level not in bad_levels for device in devices)
                statuses[node] = status._replace(text=false_reports, is_healthy=False, can_power_off=is_able)
        return statuses

    def follow(self, state: NodeState) -> None:
        """Detect nodes whose heartbeats arrive although a device reported them as off. Never blocks."""
        for node, power_off in list(self._fenced.items()):
            heard_at = self.heard_at(node)
            peer = state.peers.get(node)
            if peer is None or heard_at is None or heard_at < power_off.at + LATE_BEAT_S:
                continue
            del self._fenced[node]
            if peer.incarnation == power_off.incarnation and not peer.is_openha:  # OpenHA has no incarnations
                self.submit(partial(self.history.record_failure, self._devices_for(node), power_off.power))

    def request(self, effect: fx.FenceNode | fx.CancelFencing) -> None:
        """Begin or cancel a power-off or a power query; `FenceResult` reports the result. Never blocks."""
        if isinstance(effect, fx.CancelFencing):
            cancel = self._cancel_tokens.get(effect.token)
            if cancel is not None:
                cancel.cancel()
            return
        cancel = self._cancel_tokens[effect.token] = CancelToken(lambda process: process.terminate())
        self.run_errand(f"fence-{effect.node}", partial(self._run_request, effect, cancel))

    def _run_request(self, effect: fx.FenceNode, cancel_token: CancelToken) -> None:
        try:
            power = self._run_operation("look" if effect.status_only else "off", effect.node, cancel_token)
            if power.is_off:
                self._fenced[effect.node] = _PoweredOff(power, boottime(), self.incarnation_of(effect.node))
                status = FenceStatus(power.detail, boottime(), is_healthy=True, can_power_off=True)
                self._status_by_node = {**self._status_by_node, effect.node: status}
        except Exception as error:  # the event loop must get a result, even after an unexpected error
            log.exception("%s", effect.node)
            power = PowerState(False, plain_text(error), is_known=False)
        self._cancel_tokens.pop(effect.token, None)
        result_fields = (power.is_off, power.detail, power.is_on, power.taken_by, power.is_able)
        self.put_event(FenceResult(effect.token, effect.node, *result_fields))

    def _run_operation(self, verb: str, node: str, cancel_token: CancelToken | None = None) -> PowerState:
        devices = self._devices_for(node)
        if not devices:
            return PowerState(False, "hb.conf names no device for it any more", is_known=False)
        devices = devices if verb == "check" else with_limits(self.history.trusted(devices), self._off_time_s)
        power_state = self.perform(verb, devices, cancel_token)
        self._off_time_s = {**self._off_time_s, **power_state.needs_s}
        log.info("%s: %s: %s", node, verb, power_state.detail)
        return power_state

    def work(self) -> float:
        """Check all devices."""
        devices = self.devices
        self.age_max_s = AGE_MAX_S + sum(device.within_s + WORKER_EXTRA_TIME_S for device in devices)
        statuses: dict[str, FenceStatus] = {}
        for node in dict.fromkeys(device.node for device in devices):
            try:
                power = self._run_operation("check", node)
                self.history.record(self._devices_for(node), power, partial(self._is_node_heard, node))
            except Exception as error:  # an unexpected error must not skip the other nodes
                power = PowerState(False, plain_text(error), is_known=False)
            statuses[node] = FenceStatus(power.detail, boottime(), power.is_known, power.is_able)
        self._status_by_node = statuses
        self._report_limit()
        if all(status.is_healthy for status in self.statuses.values()):
            return self.period_s
        return min(self.period_s, FAULTY_POLL_S)

    def _report_limit(self) -> None:
        """Tell the core if the agents' own timeouts allow a longer power-off than hb.conf does."""
        limit_s = power_off_limit_s(with_limits(self.devices, self._off_time_s))
        if limit_s == power_off_limit_s(self.devices):
            limit_s = 0.0
        if limit_s != self._agents_limit_s:
            self._agents_limit_s = limit_s
            self.put_event(FenceLimitFound(limit_s))

    def _devices_for(self, node: str) -> Sequence[Device]:
        return [device for device in self.devices if device.node == node]

    def _is_node_heard(self, node: str) -> bool:
        return is_still_heard(partial(self.heard_at, node), self.pause)

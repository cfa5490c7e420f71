"""The devices that power other nodes off: used when the core requests it, and checked regularly.

They are checked after the daemon's start, after each reload, and every `POLL_S`; a problem is an alarm. Each
request runs in its own process (`fencing/worker.py`) with a time limit. The action runner is not used,
because a hung runner is replaced only after 30 s: of two nodes that do not hear each other, the one that
waits for its runner would be powered off.

A device that reports a node as off while its beats arrive is not used again until it reports `on`
(`fencing/tried.py`).

Runs in: `request` and `follow` in the event loop, `use` in the configuration thread; a thread for each
request.
"""

from __future__ import annotations

import logging
import sys
import threading
from dataclasses import dataclass, field
from functools import partial
from typing import Callable, Dict, Iterable, Mapping, NamedTuple, Optional, Sequence, Tuple, Union

from opensvc_hb.core import effects as fx
from opensvc_hb.core.config import Service
from opensvc_hb.core.events import PowerTold
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.daemon.alarms.alarm_input import FenceLook
from opensvc_hb.fencing.device import Device, device_of_service
from opensvc_hb.fencing.power import PowerState, fitted
from opensvc_hb.fencing.run_agent import CALLED_OFF, Leash, end, run
from opensvc_hb.fencing.tried import Tried, is_heard_still
from opensvc_hb.fencing.worker import answer, request
from opensvc_hb.linux.child import HOME
from opensvc_hb.linux.processes import boottime

log = logging.getLogger("fence")

LOOK_PERIOD_S = 600.0
LATE_S = 1.0  # a beat written to disk just before the power-off may be read this much later
OF_SERVICES = 1000  # the first level of the devices that services declare
# A worker's extra time beyond that of its devices: for the start of an interpreter on a busy node.
SLACK_S = 15.0
ARGV = (sys.executable, "-m", "opensvc_hb.fencing.worker")


def perform(
    do: str, devices: Sequence[Device], leash: Optional[Leash] = None, argv: Sequence[str] = ARGV
) -> PowerState:
    """Run a fencing operation on a node's devices in a worker process, and wait for the result."""
    limit_s = sum(device.within_s for device in devices) + SLACK_S
    # -m finds this very package, wherever it is installed.
    place = {"PYTHONPATH": HOME}
    ended = run(argv, request(do, devices), limit_s, place, leash)
    if ended.status == 0:
        return answer(ended.output)
    if leash is not None and leash.is_pulled:
        return PowerState(False, CALLED_OFF)  # cancelled before the worker did anything
    return PowerState(False, ended.why, is_known=False)


def judge(devices: Sequence[Device]) -> Tuple[str, ...]:
    """Return the errors that the fence agents find in the devices' settings, one line each."""
    if not devices:
        return ()
    # Only lines about a device count: a crash of the worker is no error in their settings.
    places = tuple(f"{device.place}: " for device in devices)
    return tuple(line for line in perform("judge", devices).detail.splitlines() if line.startswith(places))


def devices_of(node: str, devices: Iterable[Device], services: Iterable[Service]) -> Tuple[Device, ...]:
    """Return the fence devices for the other nodes: first those of hb.conf, then those of services."""
    # Each service with [stonith#N] is its own level, after those of hb.conf: one working level is enough.
    found = [device for device in devices if device.node != node]
    with_own = [service for service in services if service.fences]
    for level, service in enumerate(sorted(with_own, key=lambda service: service.name), OF_SERVICES):
        for other in service.nodes:
            found.extend(
                device_of_service(other, words, service.svcname, level)
                for words in service.fences
                if other != node
            )
    return tuple(found)


class _Gone(NamedTuple):
    """A node that its fence devices reported as off: their answer, its time, and the node's incarnation."""

    power: PowerState
    at: float
    life: int


@dataclass(eq=False)
class Fences:
    """All devices of a node's hb.conf."""

    devices: Sequence[Device]  # the devices of the other nodes
    tell: Callable[[PowerTold], None]  # puts an event into the event loop's queue
    # runs an operation; tests replace it
    perform: Callable[[str, Sequence[Device], Optional[Leash]], PowerState] = perform
    period_s: float = LOOK_PERIOD_S  # the interval of the regular check
    # returns when a node was heard last, seconds since boot; None for never
    heard_at: Callable[[str], Optional[float]] = lambda _node: None
    life_of: Callable[[str], int] = lambda _node: 0  # returns a node's incarnation
    tried: Tried = field(default_factory=Tried)  # the observed behaviour of each device

    def __post_init__(self) -> None:
        self._looks: Mapping[str, FenceLook] = {}
        self._gone: Dict[str, _Gone] = {}
        # By node that was reported off but is alive: the devices' report.
        self._returned: Dict[str, PowerState] = {}
        self._needs_s: Mapping[str, float] = {}
        self._changed = threading.Condition()
        self._is_due = True
        self._is_closed = False
        self._leashes: Dict[int, Leash] = {}  # of the core's running requests, by token

    def start(self) -> None:
        threading.Thread(target=self._look_at_all, name="fences", daemon=True).start()

    def use(self, devices: Sequence[Device]) -> None:
        with self._changed:
            if tuple(devices) != tuple(self.devices):
                self.devices = tuple(devices)
                self._is_due = True
                self._changed.notify()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    @property
    def looks(self) -> Mapping[str, FenceLook]:
        """By node, the newest answers of its fencing devices; empty before they were asked."""
        # False reports that a command has recorded since the last check count too.
        looks = dict(self._looks)
        for node, look in looks.items():
            devices = self._of(node)
            lies = self.tried.lies(devices)
            if lies:
                liars = {device.level for device in devices if self.tried.lie(device)}
                is_able = look.is_able and any(device.level not in liars for device in devices)
                looks[node] = look._replace(text=lies, is_well=False, is_able=is_able)
        return looks

    def follow(self, state: NodeState) -> None:
        """Detect nodes whose heartbeats arrive although a device reported them as off. Never blocks."""
        for node, gone in list(self._gone.items()):
            heard_at, peer = self.heard_at(node), state.peers.get(node)
            if peer is None or heard_at is None or heard_at < gone.at + LATE_S:
                continue
            del self._gone[node]
            if peer.incarnation == gone.life and not peer.is_legacy:  # OpenHA has no incarnations
                with self._changed:
                    self._returned[node] = gone.power
                    self._is_due = True
                    self._changed.notify()

    def ask(self, effect: Union[fx.SwitchOff, fx.CancelFencing]) -> None:
        """Begin or cancel a power-off or a power query; `PowerTold` reports the result. Never blocks."""
        if isinstance(effect, fx.CancelFencing):
            leash = self._leashes.get(effect.token)
            if leash is not None:
                leash.pull()
            return
        leash = self._leashes[effect.token] = Leash(end)
        name = f"fence-{effect.node}"
        threading.Thread(target=self._answer, args=(effect, leash), name=name, daemon=True).start()

    def _answer(self, effect: fx.SwitchOff, leash: Leash) -> None:
        power = PowerState(False, "no thread ended well", is_known=False)
        try:
            power = self._asked("look" if effect.only_look else "off", effect.node, leash)
            if power.is_off:
                self._gone[effect.node] = _Gone(power, boottime(), self.life_of(effect.node))
                look = FenceLook(power.detail, boottime(), is_well=True, is_able=True)
                self._looks = {**self._looks, effect.node: look}
        except Exception as error:  # the top of the thread: an answer must follow
            log.exception("%s", effect.node)
            power = PowerState(False, f"{type(error).__name__}: {error}", is_known=False)
        finally:
            self._leashes.pop(effect.token, None)
            told = PowerTold(
                effect.token, effect.node, power.is_off, power.detail, power.is_on, power.taken_by
            )
            self.tell(told)

    def _asked(self, do: str, node: str, leash: Optional[Leash] = None) -> PowerState:
        devices = self._of(node)
        if not devices:
            return PowerState(False, "hb.conf names no device for it any more", is_known=False)
        devices = devices if do == "check" else fitted(self.tried.trusted(devices), self._needs_s)
        power = self.perform(do, devices, leash)
        self._needs_s = {**self._needs_s, **power.needs_s}
        log.info("%s: %s: %s", node, do, power.detail)
        return power

    def _look_at_all(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._is_due or self._is_closed, self.period_s)
                if self._is_closed:
                    return
                self._is_due = False
                returned, self._returned = self._returned, {}
                nodes: Tuple[str, ...] = tuple(dict.fromkeys(device.node for device in self.devices))
            for node, power in returned.items():
                self.tried.failed(self._of(node), power)
            looks: Dict[str, FenceLook] = {}
            for node in nodes:
                try:
                    power = self._asked("check", node)
                    self.tried.heed(self._of(node), power, partial(self._is_heard, node))
                except Exception as error:  # the top of the thread: the other nodes are still checked
                    power = PowerState(False, f"{type(error).__name__}: {error}", is_known=False)
                looks[node] = FenceLook(power.detail, boottime(), power.is_known, power.is_able)
            self._looks = looks

    def _of(self, node: str) -> Sequence[Device]:
        return [device for device in self.devices if device.node == node]

    def _is_heard(self, node: str) -> bool:
        def wait(for_s: float) -> None:
            with self._changed:
                self._changed.wait_for(lambda: self._is_closed, for_s)

        return is_heard_still(partial(self.heard_at, node), wait)

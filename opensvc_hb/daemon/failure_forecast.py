"""What would become of the services if something broke now? Told by `hbmgr check`, in plain words.

The failures, and the words for what follows, are those of docs/safety.md (`core/failure_outcomes.py`); the
tests compare what is told here with what a simulated pair does.

Pure.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any, Dict, List, Sequence, Tuple

from opensvc_hb.core.config import Config, TakeoverPolicy
from opensvc_hb.core.failure_outcomes import Failure, FailureOutcome, Fate
from opensvc_hb.core.guardian import END_SHARE

PAGE = "docs/safety.md"
_ASKS = "a person decides: hbmgr start SVC"


@dataclass(frozen=True)
class Case:
    """One failure and its outcome; `why` is the cause or the remedy, and may be empty."""

    failure: Failure
    fate: Fate
    why: str = ""

    @property
    def text(self) -> str:
        return f"{self.fate.words}: {self.why}" if self.why else self.fate.words


@dataclass(frozen=True)
class Guarded:
    """A group of services, and what protects them from running twice, if anything does."""

    services: Tuple[str, ...]
    by: str


@dataclass(frozen=True)
class Grade:
    """What protects the services, and what would happen."""

    guards: Tuple[Guarded, ...]
    cases: Tuple[Case, ...]
    is_many: bool = False  # the cluster has more than two nodes

    def as_json(self) -> Dict[str, Any]:
        cases = [
            {"failure": c.failure.value, "outcome": c.fate.outcome.name.lower(), "text": c.text}
            for c in self.cases
        ]
        guards = [f"{', '.join(guarded.services)}: {guarded.by}" for guarded in self.guards]
        return {"guards": guards, "cases": cases}

    def table(self) -> List[str]:
        if not self.cases:
            return []
        names = [case.failure.value.replace("both", "all" if self.is_many else "both") for case in self.cases]
        width = max(map(len, names))
        shown = [f"  {name:<{width}}  {case.text}" for name, case in zip(names, self.cases)]
        return [f"what would happen to services if this broke ({PAGE}):", *shown]


def grade(config: Config, has_watchdog: bool = False, can_ask: bool = True) -> Grade:
    """Return the forecast for a cluster; an empty one for a single node."""
    # `has_watchdog`: a device resets a hung node before the other one takes over. `can_query`: the fence
    # devices can also report whether a node is off.
    if len(config.nodes) < 2:
        return Grade((), ())
    return Grade(_guards(config), _Pair(config, has_watchdog, can_ask).cases(), len(config.nodes) > 2)


def _guards(config: Config) -> Tuple[Guarded, ...]:
    shared = [service for service in config.services.values() if len(service.nodes) > 1]
    reserved = sorted(service.svcname for service in shared if service.reserves)
    both = sorted({service.svcname for service in shared} - set(reserved))
    alone = sorted(service.svcname for service in config.services.values() if len(service.nodes) < 2)
    by = []
    if config.lease_links:
        by.append(f"the lease on {config.lease_links[config.node].device}")
    if config.fenced:
        by.append("switching the silent node off first")
    if config.policies.takeover is TakeoverPolicy.ASK:
        by.append("a person who decides (takeover = ask)")
    once = f"runs on one node at most, by {' and '.join(by)}" if by else ""
    found = []
    if both:
        found.append(Guarded(tuple(both), once or "NOTHING keeps it from running twice"))
    if reserved:
        what = "its disks take writes of one node alone (reservation), and the other node ends it at once"
        found.append(Guarded(tuple(reserved), f"{once}; {what}" if once else what))
    if alone:
        found.append(Guarded(tuple(alone), "on one node alone, so nobody takes it over"))
    return tuple(found)


def _devices(config: Config, node: str, slots: bool) -> List[str]:
    """Return the devices that a node sends on: disks and etcds if `slots` is set, else interfaces."""
    return sorted({link.device for link in config.links_from(node) if link.type.is_slot is slots})


def _left(failure: Failure, networks: Sequence[str], disks: Sequence[str]) -> List[str]:
    """Return the paths that still work after a cut."""
    left = {
        Failure.ONE_NETWORK: [*networks[1:], *disks],
        Failure.ALL_NETWORKS: disks,
        Failure.DISK: networks,
    }
    return list(left.get(failure, ()))


class _Pair:
    """The cases of one configuration."""

    def __init__(self, config: Config, has_watchdog: bool, can_ask: bool) -> None:
        senders = (config.node, *config.peers)
        networks, disks = ([_devices(config, node, slots) for node in senders] for slots in (False, True))
        self._networks, self._disks = min(networks, key=len), min(disks, key=len)
        # If only one node sends on a path, the other node may still be taken for dead.
        self._one_way = max(networks, key=len), max(disks, key=len)
        self._timeout_s = config.longest_timeout_s
        self._policies = config.policies
        self._is_leased = bool(config.lease_links)
        self._is_fenced = config.fenced >= set(config.peers)
        self._asks = config.policies.takeover is TakeoverPolicy.ASK
        self._has_watchdog = has_watchdog
        self._can_ask = can_ask
        shared = [service for service in config.services.values() if len(service.nodes) > 1]
        self._is_reserved = bool(shared) and all(service.reserves for service in shared)
        self._is_replicated = any(service.replicates for service in shared)

    def cases(self) -> Tuple[Case, ...]:
        found: List[Case] = []
        if self._networks:
            found.append(self._cut(Failure.ONE_NETWORK))
        if len(self._networks) > 1:
            found.append(self._cut(Failure.ALL_NETWORKS))
        if self._disks:
            found.append(self._cut(Failure.DISK))
            found.append(self._cut(Failure.CUT_OFF))
        found += [self._dies(Failure.CRASH), self._loses_power(), self._hangs()]
        if self._is_fenced:
            why = "but nothing is taken over while no device answers"
            found.append(Case(Failure.DEVICE, Fate(FailureOutcome.STAYS), why))
        found += [self._dies(Failure.DAEMON, self._policies.restart_within_s), self._one_is_back()]
        found.append(Case(Failure.BOTH_BACK, Fate(FailureOutcome.STARTS, round(self._timeout_s))))
        return tuple(found)

    def _cut(self, failure: Failure) -> Case:
        """Return the forecast for a link failure that both nodes survive."""
        left = _left(failure, self._networks, self._disks)
        if left:
            return Case(failure, Fate(FailureOutcome.STAYS), f"beats still go over {' and '.join(left)}")
        if self._is_leased and failure is not Failure.CUT_OFF:
            return Case(
                failure, Fate(FailureOutcome.STOPS), "no node can prove that it is in contact: add a network"
            )
        if self._is_leased:
            found = self._dies(failure)
            return replace(
                found, why=found.why or f"that node stops them after {END_SHARE * self._timeout_s:g} s"
            )
        if self._asks:
            return Case(failure, Fate(FailureOutcome.STAYS), "a person decides")
        if self._is_fenced:
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s), asks_device=True)
            return Case(failure, fate, "the node that runs less is powered off")
        if self._is_reserved:
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s))
            return Case(failure, fate, "each node takes the other's disks, and that one stops its services")
        if _left(failure, *self._one_way):
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s), wakes_twice=True)
            return Case(failure, fate, "one node has fewer lines in monitor, so others do not hear it")
        fate = Fate(FailureOutcome.TWICE, round(self._timeout_s))
        return Case(failure, fate, "EVERY SERVICE RUNS TWICE until a path is back")

    def _dies(self, failure: Failure, silent_after_s: float = 0.0) -> Case:
        """Return the forecast if one node falls silent and the other node is healthy."""
        if self._asks:
            return Case(failure, Fate(FailureOutcome.STOPS), _ASKS)
        after_s = silent_after_s or self._timeout_s
        if self._is_fenced and not self._is_leased:
            after_s += self._policies.fence_delay_s
        return Case(failure, Fate(FailureOutcome.MOVES, round(after_s), self._is_fenced))

    def _loses_power(self) -> Case:
        if self._asks or not self._is_fenced:
            return self._dies(Failure.POWER)
        why = "until hbmgr confirm-dead NODE, or a second device (level = 2) says that it is off"
        return Case(Failure.POWER, Fate(FailureOutcome.STOPS), why)

    def _hangs(self) -> Case:
        found = self._dies(Failure.HANG)
        if self._asks and not self._has_watchdog:
            return replace(found, fate=Fate(FailureOutcome.STARTS, 60), why="it has them again when it wakes")
        if self._asks or self._is_fenced or self._has_watchdog or self._is_reserved or self._is_replicated:
            return found
        return replace(
            found,
            fate=replace(found.fate, wakes_twice=True),
            why="they run twice for a moment when it wakes; a watchdog (hb.conf) prevents that",
        )

    def _one_is_back(self) -> Case:
        if self._asks:
            return Case(Failure.ONE_BACK, Fate(FailureOutcome.STOPS), _ASKS)
        if self._is_replicated:
            why = "its copy may be old, so it waits for the other node (docs/replicated-disk.md)"
            return Case(Failure.ONE_BACK, Fate(FailureOutcome.STOPS), why)
        if self._is_fenced and not self._is_leased and not self._can_ask:
            why = "a command cannot say whether the other node is off: hbmgr confirm-dead NODE"
            return Case(Failure.ONE_BACK, Fate(FailureOutcome.STOPS), why)
        after_s, why = self._timeout_s, ""
        if not self._is_fenced and not self._is_leased:
            after_s = max(after_s, self._policies.wait_for_peer_s)
            why = "it waits so long for the other one (wait_for_peer)"
        return Case(Failure.ONE_BACK, Fate(FailureOutcome.MOVES, round(after_s), self._is_fenced), why)

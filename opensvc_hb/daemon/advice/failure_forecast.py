"""Tells in plain words what would become of the services if something broke now, for `hbmgr check`.

The failures, and the words for what follows, are those of docs/1-plan/safety.md
(`core/reporting/failure_outcomes.py`); the tests compare what is told here with what a simulated pair does.

Pure.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from opensvc_hb.core.model.config import Config, TakeoverPolicy
from opensvc_hb.core.model.guardian_schedule import END_SHARE
from opensvc_hb.core.peers.duplicate_node import start_pause_s
from opensvc_hb.core.queries.fence_turns import configured_turn
from opensvc_hb.core.reporting.failure_outcomes import Failure, FailureOutcome, Fate

SAFETY_DOC_PATH = "docs/1-plan/safety.md"
_OPERATOR_DECIDES = "a person decides: hbmgr start SVC"


@dataclass(frozen=True)
class Case:
    """One failure and its outcome; `why` is the cause or the remedy, and may be empty."""

    failure: Failure
    fate: Fate
    why: str = ""

    @property
    def text(self) -> str:
        return f"{self.fate.text}: {self.why}" if self.why else self.fate.text


@dataclass(frozen=True)
class ProtectedGroup:
    """A group of services, and what protects them from running twice, if anything does."""

    services: tuple[str, ...]
    protection: str


@dataclass(frozen=True)
class Forecast:
    """What protects the services, and what would happen."""

    guards: tuple[ProtectedGroup, ...]
    cases: tuple[Case, ...]
    is_many: bool = False  # the cluster has more than two nodes

    def as_json(self) -> dict[str, Any]:
        cases = [
            {"failure": case.failure.value, "outcome": case.fate.outcome.name.lower(), "text": case.text}
            for case in self.cases
        ]
        guards = [f"{', '.join(group.services)}: {group.protection}" for group in self.guards]
        return {"guards": guards, "cases": cases}

    def table(self) -> list[str]:
        if not self.cases:
            return []
        names = [case.failure.value.replace("both", "all" if self.is_many else "both") for case in self.cases]
        name_width = max(map(len, names))
        rows = [f"  {name:<{name_width}}  {case.text}" for name, case in zip(names, self.cases)]
        return [f"what would happen to services if this broke ({SAFETY_DOC_PATH}):", *rows]


def forecast(
    config: Config, has_watchdog: bool = False, can_query: bool = True, may_watchdog_pause: bool = False
) -> Forecast:
    """Return the forecast for a cluster; an empty one for a single node."""
    # `has_watchdog`: a watchdog device resets a hung node before the other node takes over.
    # `can_query`: the fence devices can also report whether a node is off.
    # `may_watchdog_pause`: the node is not known to be a physical machine.
    if len(config.nodes) < 2:
        return Forecast((), ())
    model = _Model(config, has_watchdog, can_query, may_watchdog_pause)
    return Forecast(_guarded(config), model.cases(), len(config.nodes) > 2)


def _guarded(config: Config) -> tuple[ProtectedGroup, ...]:
    shared_services = config.shared_services
    reserved_svcnames = sorted(service.svcname for service in shared_services if service.reserves)
    waiting_names = sorted(it.svcname for it in shared_services if config.lacks_proof(it, config.peers))
    unreserved_names = sorted({it.svcname for it in shared_services} - {*reserved_svcnames, *waiting_names})
    solo_services = sorted(service.svcname for service in config.services.values() if len(service.nodes) < 2)
    mechanisms = []
    if config.lease_links:
        mechanisms.append(f"the lease on {config.lease_links[config.node].device}")
    if config.fenced:
        mechanisms.append("switching the silent node off first")
    if config.policies.takeover is TakeoverPolicy.ASK:
        mechanisms.append("a person who decides (takeover = ask)")
    guard_text = f"runs on one node at most, by {' and '.join(mechanisms)}" if mechanisms else ""
    disk_text = "its reserved disks accept only one node's writes, and the other node stops it at once"
    service_groups = (
        ProtectedGroup(tuple(unreserved_names), guard_text or "NOTHING keeps it from running twice"),
        ProtectedGroup(tuple(reserved_svcnames), f"{guard_text}; {disk_text}" if guard_text else disk_text),
        ProtectedGroup(
            tuple(waiting_names), "its shared disk has no guard, so a takeover waits for a person"
        ),
        ProtectedGroup(tuple(solo_services), "on only one node, so it has no failover"),
    )
    return tuple(group for group in service_groups if group.services)


def _devices(config: Config, node: str, is_slot: bool) -> list[str]:
    """Return the devices that a node sends on: disks and etcds if `is_slot` is set, else interfaces."""
    return sorted({link.device for link in config.links_from(node) if link.type.is_slot is is_slot})


def _surviving_paths(failure: Failure, networks: Sequence[str], disks: Sequence[str]) -> list[str]:
    """Return the paths that still work after a cut."""
    if failure is Failure.ONE_NETWORK:
        return [*networks[1:], *disks]
    return list({Failure.ALL_NETWORKS: disks, Failure.LEASE_DISK: networks}.get(failure, ()))


class _Model:
    """The cases of one configuration."""

    def __init__(
        self, config: Config, has_watchdog: bool, can_query_power: bool, may_watchdog_pause: bool
    ) -> None:
        senders = (config.node, *config.peers)
        networks, disks = ([_devices(config, node, is_slot) for node in senders] for is_slot in (False, True))
        self._networks = min(networks, key=len)
        self._disks = min(disks, key=len)
        # A path that only one node sends on does not keep the other node from being taken for dead.
        self._most_links = max(networks, key=len), max(disks, key=len)
        self._timeout_s = config.longest_timeout_s
        self._start_after_boot_s = self._timeout_s + start_pause_s(config)
        self._policies = config.policies
        self._uses_lease = bool(config.lease_links)
        self._can_fence = config.fenced >= set(config.peers)
        self._has_lease_level = config.has_lease_level
        self._power_off_s = config.power_off_s
        self._first_node = config.nodes[0]
        self._turn_s = configured_turn(config).length_s
        waits = {config.lacks_proof(service, config.peers) for service in config.shared_services}
        self._manual = config.policies.takeover is TakeoverPolicy.ASK or waits == {True}
        self._has_watchdog = has_watchdog
        self._has_sure_watchdog = has_watchdog and not may_watchdog_pause
        self._can_query_power = can_query_power
        shared_services = config.shared_services
        self._all_reserve = bool(shared_services) and all(service.reserves for service in shared_services)
        self._has_replicas = any(service.replicates for service in shared_services)

    def cases(self) -> tuple[Case, ...]:
        cases: list[Case] = []
        if self._networks:
            cases.append(self._link_case(Failure.ONE_NETWORK))
        if len(self._networks) > 1:
            cases.append(self._link_case(Failure.ALL_NETWORKS))
        if self._disks:
            cases.append(self._link_case(Failure.LEASE_DISK))
            cases.append(self._link_case(Failure.NODE_ISOLATED))
        cases += [self._silence_case(Failure.CRASH), self._power_loss_case(), self._hang_case()]
        if self._can_fence:
            explanation = "but nothing is taken over while no device answers"
            if self._has_lease_level:
                explanation = "a takeover then rests on the lease (fence_fallback)"
            cases.append(Case(Failure.DEVICE, Fate(FailureOutcome.STAYS), explanation))
        cases += [self._silence_case(Failure.DAEMON, self._policies.restart_within_s), self._one_boots_case()]
        cases.append(Case(Failure.BOTH_BACK, Fate(FailureOutcome.STARTS, round(self._start_after_boot_s))))
        return tuple(cases)

    def _link_case(self, failure: Failure) -> Case:
        """Return the forecast for a link failure that both nodes survive."""
        paths_up = _surviving_paths(failure, self._networks, self._disks)
        if paths_up:
            return Case(
                failure, Fate(FailureOutcome.STAYS), f"heartbeats still go over {' and '.join(paths_up)}"
            )
        if self._uses_lease and failure is not Failure.NODE_ISOLATED:
            explanation = "no node can prove that it is in contact: add a network"
            return Case(failure, Fate(FailureOutcome.STOPS), explanation)
        if self._uses_lease:
            case = self._silence_case(failure)
            explanation = f"that node stops them after {END_SHARE * self._timeout_s:g} s"
            return replace(case, why=case.why or explanation)
        if self._manual:
            return Case(failure, Fate(FailureOutcome.STAYS), "a person decides")
        if self._can_fence:
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s), needs_fencing=True)
            return Case(failure, fate, f"{self._first_node} goes first, and powers the other node off")
        if self._all_reserve:
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s))
            return Case(failure, fate, "each node takes the other's disks, and that one stops its services")
        if _surviving_paths(failure, *self._most_links):
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s), overlaps_on_resume=True)
            return Case(failure, fate, "one node has fewer lines in monitor, so others do not hear it")
        fate = Fate(FailureOutcome.TWICE, round(self._timeout_s))
        return Case(failure, fate, "EVERY SERVICE RUNS TWICE until a link is back")

    def _silence_case(self, failure: Failure, silent_after_s: float = 0.0) -> Case:
        """Return the forecast if one node falls silent and the other node is healthy."""
        if self._manual:
            return Case(failure, Fate(FailureOutcome.STOPS), _OPERATOR_DECIDES)
        takeover_s = silent_after_s or self._timeout_s
        remark = ""
        # A daemon that has announced its exit gives no order, so no turn is awaited.
        if self._can_fence and not self._uses_lease and failure is not Failure.DAEMON:
            takeover_s += self._turn_s
            remark = f"{self._turn_s:g} s less if it is not {self._first_node}"
            remark += ", or is off" if self._can_query_power else ""
        return Case(failure, Fate(FailureOutcome.MOVES, round(takeover_s), self._can_fence), remark)

    def _power_loss_case(self) -> Case:
        if self._manual or not self._can_fence:
            return self._silence_case(Failure.POWER_LOSS)
        if self._has_lease_level:
            fate = Fate(FailureOutcome.MOVES, round(self._timeout_s + self._power_off_s))
            return Case(Failure.POWER_LOSS, fate, "by the lease, as soon as its device has failed to answer")
        explanation = "until hbmgr confirm-dead NODE, or a second device (level = 2) says that it is off"
        return Case(Failure.POWER_LOSS, Fate(FailureOutcome.STOPS), explanation)

    def _hang_case(self) -> Case:
        case = self._silence_case(Failure.HANG)
        if self._manual and not self._has_watchdog:
            return replace(case, fate=Fate(FailureOutcome.STAYS), why="they go on when it wakes")
        if (
            self._manual
            or self._can_fence
            or self._has_sure_watchdog
            or self._all_reserve
            or self._has_replicas
        ):
            return case
        explanation = "they run twice for a moment when it wakes, which can destroy data: docs/3-run/disks.md"
        if self._has_watchdog:
            explanation = "they run twice for a moment if a virtual machine's watchdog pauses with it"
        return Case(Failure.HANG, replace(case.fate, overlaps_on_resume=True), explanation)

    def _one_boots_case(self) -> Case:
        if self._manual:
            return Case(Failure.ONE_BACK, Fate(FailureOutcome.STOPS), _OPERATOR_DECIDES)
        if self._has_replicas:
            remark = (
                "its replica may be outdated, so it waits, unless it provably ran them last "
                "(docs/3-run/drbd.md)"
            )
            return Case(Failure.ONE_BACK, Fate(FailureOutcome.STOPS), remark)
        if self._can_fence and not self._uses_lease and not self._can_query_power:
            remark = "a command cannot say whether the other node is off: hbmgr confirm-dead NODE"
            return Case(Failure.ONE_BACK, Fate(FailureOutcome.STOPS), remark)
        # A fencing device is asked during the pause that follows the name check.
        after_s = self._timeout_s if self._can_fence else self._start_after_boot_s
        remark = ""
        if not self._can_fence and not self._uses_lease:
            after_s = max(after_s, self._policies.wait_for_peer_s)
            remark = "it waits so long for the other one (wait_for_peer)"
        return Case(Failure.ONE_BACK, Fate(FailureOutcome.MOVES, round(after_s), self._can_fence), remark)

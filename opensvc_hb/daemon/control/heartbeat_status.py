"""Words [hb#N]: its status, and the lines below it. The drivers of all agents only show them. Pure."""

import textwrap
from collections.abc import Sequence
from typing import NamedTuple

from opensvc_hb.core.lease.renewal import uses_lease
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import Cause, State, Status
from opensvc_hb.core.model.status import HB_TYPE, ServiceStatus
from opensvc_hb.core.queries.claimants import has_no_claimant
from opensvc_hb.core.queries.health import check_result_text
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.core.queries.takeover_candidates import thaw_hint
from opensvc_hb.daemon.advice.heartbeat_lines import heartbeat_warnings
from opensvc_hb.daemon.advice.settings import UNGUARDED_TEXT, has_protection
from opensvc_hb.daemon.verdict.records import Protection, ServiceVerdict

_CAUSE_CHARS_MAX = 160  # a longer cause is cut below [hb#N]
_PROTECTION_LABELS = {
    Protection.TWICE: "see hbmgr status",
    Protection.DOWN: "not seen running",
    Protection.UNPROTECTED: "unprotected",
    Protection.CHOSEN: "unprotected",
    Protection.UNKNOWN: "not known to be protected",
}


class HeartbeatStatus(NamedTuple):
    """The [hb#N] of one service on this node."""

    status: Status  # up where the service is started and whole, down where it is stopped, else a warning
    warnings: list[str]  # the most important one first
    notes: list[str]
    links_down: Sequence[str]
    is_edited: bool
    active_peers: list[str]  # the other nodes that run the service

    def put_into(self, service: ServiceStatus) -> ServiceStatus:
        messages = tuple(dict.fromkeys((*self.warnings, *self.notes)))
        cause = Cause.NO_LINK if self.links_down else None
        ours = (it for it in service.resources if it.type == HB_TYPE and not it.disable)
        return service.with_resources(
            it._replace(status=self.status, messages=messages, cause=cause) for it in ours
        )


def heartbeat_status(
    state: NodeState,
    name: str,
    verdict: ServiceVerdict | None = None,
    links_down: Sequence[str] = (),
    is_edited: bool = False,  # the service runs by an earlier version of its file
) -> HeartbeatStatus:
    instance = state.instances[name]
    status, warnings = _status_of(instance)
    warnings += heartbeat_warnings(state, name, links_down)
    warnings += _protection_warnings(verdict)
    if is_edited:
        warnings.append(f"a change of its file is pending: hbmgr restart {name} --all")
    active_peers = [node for node in nodes_in(state, name) if node != state.config.node]
    notes = [
        *_freeze_notes(state, instance),
        *_standby_notes(state, name),
        *([f"runs on {' and '.join(active_peers)}"] if active_peers else []),
        *_instance_notes(state),
        *map(check_result_text, instance.health.checks),
    ]
    return HeartbeatStatus(status, warnings, notes, links_down, is_edited, active_peers)


def _status_of(instance: Instance) -> tuple[Status, list[str]]:
    if not instance.verified or instance.state is State.UNKNOWN:
        return Status.WARN, ["unable to determine cluster service state"]
    if instance.state is State.STOPPED:
        return Status.DOWN, []
    if instance.state is not State.STARTED:
        return Status.WARN, [f"cluster service status is {instance.state.name.lower()}"]
    failed_rids = ", ".join(resource.rid for resource in instance.health.failed_resources)
    return (Status.WARN, [f"not up: {failed_rids}"]) if instance.health.failed_resources else (Status.UP, [])


def _protection_warnings(verdict: ServiceVerdict | None) -> list[str]:
    if verdict is None:
        return ["not known to be protected: the daemon has no verdict yet"]
    label = _PROTECTION_LABELS.get(verdict.protection)
    if label is None or verdict.finding is None:
        return []
    if len(verdict.finding.cause) > _CAUSE_CHARS_MAX:
        return [f"{label}: {textwrap.shorten(verdict.finding.cause, _CAUSE_CHARS_MAX)}: see hbmgr status"]
    return [f"{label}: {verdict.finding.line}"]


def _freeze_notes(state: NodeState, instance: Instance) -> list[str]:
    """Return a note if the agent has a service frozen, and the instance's state does not show that."""
    if instance.state is not State.STARTED or instance.service not in (state.frozen_in_agent or ()):
        return []
    return [f"frozen {thaw_hint(state.config.services[instance.service].svcname)}"]


def _standby_notes(state: NodeState, name: str) -> list[str]:
    standby_orders = (order for order in state.standby if order.node in state.config.services[name].nodes)
    return [f"{order.text} (since {order.wall})" for order in standby_orders if order.is_standby]


def _instance_notes(state: NodeState) -> list[str]:
    """Return the warnings to show with the status of a service on this node."""
    if not has_protection(state.config):
        return [UNGUARDED_TEXT]
    silent_nodes = [peer.node for peer in state.peers.values() if peer.liveness is Liveness.UNKNOWN]
    if silent_nodes and not has_no_claimant(state) and uses_lease(state):
        node_names = ", ".join(silent_nodes)
        lease_device = state.config.lease_links[state.config.node].device
        return [f"without {node_names}, this node ends its services if {lease_device} fails"]
    return []

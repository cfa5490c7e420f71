"""Builds the documents that commands request, as JSON-ready values.

Pure: the core's frozen state and the links' counters in, plain dictionaries out. The state names are ours
(FROZEN_START); the OpenHA commands map them.

Runs in: control thread, on the state that the event loop published last.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from opensvc_hb import __version__
from opensvc_hb.core.lease.renewal import uses_lease
from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.guardian_schedule import END_SHARE
from opensvc_hb.core.model.instance import Instance, obstacle
from opensvc_hb.core.model.messages import link_tag
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.model.relations import RelationKind
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ACTIVE, State
from opensvc_hb.core.model.target import TargetOrder
from opensvc_hb.core.peers.fencing import fence_proof, is_pinned_to_peer
from opensvc_hb.core.queries import relations
from opensvc_hb.core.queries.owners import unlisted_owners
from opensvc_hb.core.queries.summarise import needs_lease
from opensvc_hb.core.queries.takeover_candidates import failed_check, start_obstacles
from opensvc_hb.core.rules.situation import ProofState, Rule
from opensvc_hb.core.services.resource_monitor import matched_rules
from opensvc_hb.daemon.advice.fence_wait import announced_wait_notes
from opensvc_hb.daemon.advice.settings import has_protection, permanent_warnings, safety_notes
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.node import is_for_third_node
from opensvc_hb.daemon.alarms.peers import FIRST_VERSIONS, peer_version, speaks_openha
from opensvc_hb.daemon.alarms.service_files import compare_peer_files, newer_copies
from opensvc_hb.daemon.control.heartbeat_status import HeartbeatStatus
from opensvc_hb.daemon.verdict.cluster import judge_cluster
from opensvc_hb.daemon.verdict.records import Evidence, ServiceVerdict
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.manager import LinkCounters
from opensvc_hb.links.wire.keyring import accepted_key_ids
from opensvc_hb.linux.network.addresses import MAC_BYTES
from opensvc_hb.node import status_types as st
from opensvc_hb.node.finding.checks import HINT
from opensvc_hb.node.finding.encoding import encode_alarm, encode_status

STATUS_SCHEMA = "opensvc.hb.status/1"
# A link's status text, the time of its last heartbeat, and the peers that do not hear the link.
_LinkTraffic = tuple[str, float | None, list[str]]
# The service states that a peer reported are shown only while the peer has one of these liveness values.
_SHOWN_LIVENESS = (Liveness.ALIVE, Liveness.ONE_WAY, Liveness.RESTARTING, Liveness.LEFT)


def status_document(
    state: NodeState,
    link_counters: Mapping[str, LinkCounters],
    problems: DaemonProblems,
    now: float,
    evidence: Evidence | None = None,
) -> st.NodeStatus:
    alarm_input = AlarmInput(state, now, problems, link_counters)
    evidence = evidence or Evidence()
    verdict = judge_cluster(alarm_input, evidence)
    doubts = [
        finding for finding in verdict.findings if finding.node and finding.service and not finding.is_alarm
    ]
    peers = {node: _peer_document(state, peer, problems, now) for node, peer in state.peers.items()}
    version_notes = _version_notes(state.config.node, peers)
    wait_notes = announced_wait_notes(state)
    hints = [f"{hint.service}: {hint.line}" for hint in problems.self_check if hint.id == HINT]
    service_notes = sorted([*evidence.notes.items(), *evidence.remarks])
    hints += [f"{svcname}: {text}" for svcname, text in service_notes]
    setting_notes = [note.line for note in (*permanent_warnings(state.config), *wait_notes)]
    remarks = [*verdict.failure_notes, *hints, *setting_notes]
    guard_notes = [note.line for note in safety_notes(state.config)] if has_protection(state.config) else []
    remarks_by_svcname: dict[str, list[str]] = {}
    for svcname, text in service_notes:
        remarks_by_svcname.setdefault(svcname, []).append(text)
    services = {}
    for name, instance in sorted(state.instances.items()):
        service = service_document(state, instance, alarm_input.rules.get(name), verdict.services[name], now)
        if service["service"] in evidence.notes:
            service["untried"] = evidence.notes[service["service"]]
        if service["service"] in remarks_by_svcname:
            service["remarks"] = remarks_by_svcname[service["service"]]
        services[name] = service
    return {
        "schema": STATUS_SCHEMA,
        "node": state.config.node,
        "version": __version__,
        "phase": state.phase.value,
        "ails": state.degraded_reason or problems.store or problems.folders or problems.memory_only,
        "incarnation": state.incarnation,
        "running_for_s": round(now - state.started_at, 3),
        "realtime": problems.realtime,
        "key_ids": list(problems.keys),
        "lease": _lease_document(state, now),
        "fences": {
            node: {"text": fence.text, "asked_s_ago": _age_s(fence.at, now), "ok": fence.is_healthy}
            for node, fence in problems.fences.items()
        },
        "peers": peers,
        "page_urls": {node: report.page_url for node, report in evidence.reports.items() if report.page_url},
        "links": [
            link_document(state, link, link_counters.get(link.id), now, problems.pid)
            for link in state.config.links
            if not is_for_third_node(state, link)
        ],
        "services": services,
        "verdict": {"level": verdict.level, "text": verdict.text},
        "health_warns_of": evidence.health_warns_of.value,
        "findings": [encode_status(finding) for finding in verdict.findings],
        "alarms": [encode_alarm(alarm) for alarm in verdict.own_alarms],
        # Released programs read the doubts among the notes.
        "notes": [*version_notes, *(f"{doubt.service}: {doubt.cause}" for doubt in doubts), *remarks],
        "remarks": [*version_notes, *remarks],
        "guards": [*guard_notes, *(note.line for note in wait_notes if note.id != HINT)],
        "takeovers": problems.takeovers,
        "standby": {
            order.node: st.Order(who=order.who, why=order.reason, when=order.wall, node=order.given_on)
            for order in state.standby
            if order.is_standby and order.node in state.config.nodes
        },
        "notify": problems.notify,
    }


def _age_s(event_at: float | None, now: float) -> float | None:
    return None if event_at is None else round(max(0.0, now - event_at), 3)


def _seconds_left(deadline: float | None, now: float) -> float | None:
    return None if deadline is None else round(max(0.0, deadline - now), 3)


def _lease_document(state: NodeState, now: float) -> st.LeaseStatus | None:
    """Return this node's lease; None if the cluster uses no lease."""
    if not uses_lease(state):
        return None
    lease = state.lease
    return {
        "left_s": _seconds_left(lease.until, now),
        "lasts_s": END_SHARE * state.config.longest_timeout_s,
        "renewed_by": lease.renewed_by,
        "renewed_s_ago": _age_s(lease.renewed_at, now),
        "needed": any(needs_lease(state, instance) for instance in state.instances.values()),
        "broken": lease.is_expired,
    }


def _peer_document(state: NodeState, peer: Peer, problems: DaemonProblems, now: float) -> st.PeerStatus:
    heard_times = [link.heard_at for link in peer.links.values() if link.heard_at is not None]
    wait_left_s = state.started_at + state.config.policies.wait_for_peer_s - now
    # If a slot or a fencing device can prove that the peer is dead, `wait_for_peer` delays nothing.
    is_awaited = peer.liveness is Liveness.WAITING and fence_proof(state, peer, now) is ProofState.NONE
    return {
        "liveness": peer.liveness.value,
        "incarnation": peer.incarnation,
        "last_beat_age_s": _age_s(max(heard_times, default=None), now),
        "hears_us": peer.acked_at is not None and peer.liveness is Liveness.ALIVE,
        "same_configuration": not peer.config_digest or peer.config_digest == state.config.digest,
        "runs_openha": peer.is_openha,
        "restarting_for_s": _seconds_left(peer.promise.until, now),
        "waiting_for_s": round(wait_left_s, 3) if is_awaited else None,
        "confirmed_dead": peer.confirmed_dead,
        "has_left": peer.left_until is not None,
        "ails": peer.node_degraded,
        "opens_key_ids": accepted_key_ids(peer.key_prints, problems.keys),
        "version": peer_version(state, peer, problems.peer_versions, now),
    }


def _version_notes(own_node: str, peers: Mapping[str, st.PeerStatus]) -> list[str]:
    """Return a note if a live peer runs another version of this program."""
    versions = {node: peer["version"] for node, peer in peers.items() if peer["version"] is not None}
    listing = (f", {node} runs {version or FIRST_VERSIONS}" for node, version in versions.items())
    note = f"the versions differ: {own_node} runs {__version__}{''.join(listing)}; upgrade the older nodes"
    return [note] if set(versions.values()) - {__version__} else []


def link_document(
    state: NodeState, link: Link, link_counters: LinkCounters | None, now: float, pid: int = 0
) -> st.LinkStatus:
    """Return the state of one line of the monitor file on this node."""
    # The result's `pid` is the sending process: this daemon on our own links. On a peer's link it is known
    # only if the peer sends its pid, as OpenHA does.
    is_tx = link.node == state.config.node
    counts = link_counters or LinkCounters(link.id, LinkRole.SENDER if is_tx else LinkRole.LISTENER)
    status, at, deaf = _tx_status(state, link, counts.last_at, now) if is_tx else _rx_status(state, link, now)
    return {
        "id": link.id,
        "type": link.type.value,
        "role": "sender" if is_tx else "listener",
        "node": link.node,
        "device": link.device,
        "address": link.address,
        "port": link.port or None,
        "timeout_s": link.timeout_s,
        "line": link.line,
        "pid": (pid if is_tx else _sender_pid(state, link)) or None,
        "status": status,
        "age_s": _age_s(at, now),
        "not_heard_by": deaf,
        "sent": counts.sent,
        "received": counts.received,
        "rejected": {reason.value: count for reason, count in counts.rejected.items()},
        "errors": counts.errors,
        "last_error": counts.last_error,
        "note": counts.note,
        "key_id": counts.key_id or None,
        "speaks_openha": speaks_openha(link, counts, now),
    }


def _sender_pid(state: NodeState, link: Link) -> int:
    peer = state.peers.get(link.node)
    if peer is None or peer.openha is None or not peer.is_openha:
        return 0
    last_packet = peer.openha.last_packets.get(link.id)
    return last_packet[1] if last_packet is not None else 0


def _tx_status(state: NodeState, link: Link, beat_at: float | None, now: float) -> _LinkTraffic:
    """Return the status of one of our sending links, and the peers that do not hear it."""
    link_hash = link_tag(link.id)
    alive_peers = [
        peer for peer in state.peers.values() if peer.liveness in (Liveness.ALIVE, Liveness.ONE_WAY)
    ]
    # OpenHA does not report which links it hears.
    deaf_peers = sorted(
        peer.node
        for peer in alive_peers
        if not peer.is_openha
        and now - max(peer.acked_links.get(link_hash, 0.0), peer.heard_since, peer.silent_from)
        > link.timeout_s
    )
    if state.config.reaches_one_peer(link) and len(deaf_peers) < len(alive_peers):
        deaf_peers = []
    is_sending = beat_at is not None and now - beat_at < max(link.timeout_s, 2 * state.config.beat_interval_s)
    return "DOWN" if not is_sending else "ONE-WAY" if deaf_peers else "UP", beat_at, deaf_peers


def _rx_status(state: NodeState, link: Link, now: float) -> _LinkTraffic:
    peer = state.peers.get(link.node)
    peer_link = peer.links.get(link.id) if peer else None
    heard_at = peer_link.heard_at if peer_link else None
    is_up = heard_at is not None and now < heard_at + link.timeout_s
    return "UP" if is_up else "DOWN", heard_at, []


def service_document(
    state: NodeState, instance: Instance, rule: Rule | None, verdict: ServiceVerdict, now: float
) -> st.ServiceStatus:
    """Return a service's state on each node and its rule; `rule` is None until the first probe ends."""
    service = state.config.services[instance.service]
    cause_text = f": {obstacle(service, instance)}" if rule is not None and rule.when.obstructed else ""
    if rule is not None and instance.action is not None and instance.action.awaited_child:
        statement = f"its child stops first: {instance.action.awaited_child}"
        rule = replace(rule, id="R12", statement=statement, outcome="")
    instances = {}
    for node in (*service.nodes, *(peer.node for peer in unlisted_owners(state, instance))):
        if node == state.config.node:
            instances[node] = _own_instance_status(state, instance, now)
        else:
            instances[node] = _peer_instance_status(state.peers.get(node), instance.service)
    return {
        "service": service.svcname,
        "nodes": list(service.nodes),
        "wish": target_document(instance.target),
        "instances": instances,
        "rule": {
            "id": rule.id if rule else "",
            "sentence": f"{rule.sentence}{cause_text}" if rule else "the agent is being asked what runs here",
        },
        "monitored": _monitored_resources(state, instance, now),
        "checks": {check_failure.rid: check_failure.status.text for check_failure in instance.health.checks},
        "placement": _placement_status(state, instance, now),
        "relations": list(_relation_statuses(state, instance.service)),
        "cannot_start": start_obstacles(state, instance),
        "copy_age_s": {},  # `answers` adds the ages, which the core does not know
        "protection": verdict.protection.value,
        "readiness": {
            node: st.ReadinessStatus(
                answer=answer.readiness.value, cause=answer.cause, fix=answer.fix, chosen=answer.is_chosen
            )
            for node, answer in verdict.answers.items()
        },
    }


def _placement_status(state: NodeState, instance: Instance, now: float) -> st.RuleStatus | None:
    """Return why a service moves or stays, or else that it is away from its first node."""
    name = instance.service
    move = instance.move
    nodes = state.config.services[instance.service].nodes
    if move is not None:
        move_text = f": it moves to {move.to} in {max(0.0, move.due_at - now):.0f} s" if move.to else ""
        return {"id": move.rule_id, "sentence": f"{move.text}{move_text}"}
    runs_elsewhere = any(shown_state(state, instance, node) is State.STARTED for node in nodes[1:])
    home_obstacle = start_obstacles(state, instance).get(nodes[0]) or relations.unmet(state, name, nodes[0])
    advice = "" if home_obstacle else f": hbmgr giveback {name}"
    check_failure = failed_check(state, name, nodes[0])
    if check_failure:
        advice = f", where {check_failure}"
    return {"id": "", "sentence": f"not on its first node, {nodes[0]}{advice}"} if runs_elsewhere else None


def _relation_statuses(state: NodeState, name: str) -> Iterator[st.RelationStatus]:
    """Yield a service's relations, and whether each holds where the service runs, or else here."""
    for relation in state.config.relations.of.get(name, ()):
        node = min(relations.nodes_in(state, name, ACTIVE), default=state.config.node)
        is_met = relation.kind is RelationKind.CHILD or relations.holds(state, relation, node)
        description = relations.describe(state, relation) + ("" if is_met else f": not met on {node}")
        yield {
            "keyword": relation.kind.value,
            "service": relation.other,
            "holds": is_met,
            "text": description,
        }


def target_document(order: TargetOrder | None) -> st.Order | None:
    """Return a service's target state and who set it; None if there is none."""
    if order is None:
        return None
    return st.Order(word=order.state.value, who=order.who, why=order.reason, when=order.wall, node=order.node)


def _monitored_resources(state: NodeState, instance: Instance, now: float) -> list[st.MonitorStatus]:
    """Return each monitored resource of a service that runs here, with the rule that applies."""
    return [
        {
            "rid": resource.rid,
            "answer": instance.monitored.resource(resource.rid).status_text,
            "detail": instance.monitored.resource(resource.rid).detail,
            "rule": {"id": monitor_rule.id, "sentence": monitor_rule.sentence},
        }
        for resource, monitor_rule in matched_rules(state, instance, now)
    ]


def shown_state(state: NodeState, instance: Instance, node: str) -> State:
    """Return the state that is displayed for a service on one of its nodes."""
    if node == state.config.node:
        return instance.state
    return State[_peer_instance_status(state.peers.get(node), instance.service)["state"]]


def _own_instance_status(state: NodeState, instance: Instance, now: float) -> st.InstanceStatus:
    freeze = instance.freeze
    action = instance.action
    return {
        "state": instance.state.name,
        "epoch": instance.epoch,
        "since_s": round(now - instance.since, 3),
        "confirmed": state.unconfirmed_from is None,
        "resources": instance.resources.value,
        "frozen": None if freeze is None else {"who": freeze.who, "why": freeze.reason, "when": freeze.wall},
        "action": None
        if action is None
        else {
            "verb": action.verb.value,
            "running_for_s": round(now - action.started_at, 3),
            "awaits": action.unready,
            "awaits_for_s": _seconds_left(action.ready_by, now),
        },
        "detail": instance.health.detail,
    }


def _peer_instance_status(peer: Peer | None, name: str) -> st.InstanceStatus:
    """Return a peer's instance; as in OpenHA, its state is UNKNOWN as soon as the peer is silent."""
    entry = peer.table.get(name) if peer is not None else None
    if peer is None or entry is None or peer.liveness not in _SHOWN_LIVENESS:
        last = entry.state.name if entry is not None else None
        return {"state": State.UNKNOWN.name, "last_heard_state": last, "epoch": entry.epoch if entry else 0}
    return {
        "state": entry.state.name,
        "last_heard_state": entry.state.name,
        "epoch": entry.epoch,
        "confirmed": entry.confirmed,
        "resources": "up" if entry.resources_up else "down",
    }


def instance_document(state: NodeState, instance: Instance, heartbeat: HeartbeatStatus) -> dict[str, Any]:
    """Return what the drivers need to know of one service here."""
    return {
        "service": state.config.services[instance.service].svcname,
        "state": instance.state.name if instance.verified else State.UNKNOWN.name,
        "after_boot": instance.health.after_boot and not instance.verified,
        "wish": target_document(instance.target),
        "status": heartbeat.status.text,
        "warnings": heartbeat.warnings,
        "notes": heartbeat.notes,
        "links_down": heartbeat.links_down,
        "is_edited": heartbeat.is_edited,
        "active_peers": heartbeat.active_peers,
        "failed": [resource.rid for resource in instance.health.failed_resources],
        "copies": compare_peer_files(state, instance),
        "newer_copies": newer_copies(state, instance),
        "cards": _peers_by_mac(state, instance.service),
    }


def _peers_by_mac(state: NodeState, service: str) -> dict[str, dict[str, Any]]:
    """Return the peers by MAC address, and whether each has released the service or is stopping it."""
    # The key `gone` means that the peer provably no longer runs the service, even if its addresses still
    # answer. The key `leaves` means that the peer is alive, and is stopping the service now.
    return {
        peer.mac_addresses[offset : offset + MAC_BYTES].hex(":"): {
            "node": peer.node,
            "gone": peer.is_gone and not is_pinned_to_peer(state, peer, service),
            "leaves": peer.liveness is Liveness.ALIVE and peer.state_of(service) is State.STOPPING,
        }
        for peer in state.peers.values()
        for offset in range(0, len(peer.mac_addresses), MAC_BYTES)
    }

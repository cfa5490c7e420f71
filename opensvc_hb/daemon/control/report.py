"""Builds the documents that commands request, as JSON-ready values.

Pure: the core's frozen state and the links' counters in, plain dictionaries out. The state names are ours
(FROZEN_START); the OpenHA commands map them.

Runs in: control thread, on the state that the event loop published last.
"""

from __future__ import annotations

from typing import Any, Dict, List, Mapping, Optional, Tuple, cast

from opensvc_hb import status_types as st
from opensvc_hb.core.config import Link
from opensvc_hb.core.fencing import is_kept_there
from opensvc_hb.core.guardian import END_SHARE
from opensvc_hb.core.instance import Instance, obstacle
from opensvc_hb.core.lease import is_leased, is_vouched
from opensvc_hb.core.messages import link_tag
from opensvc_hb.core.monitoring import monitor_rows
from opensvc_hb.core.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.owners import unnamed
from opensvc_hb.core.situation import Rule
from opensvc_hb.core.states import State
from opensvc_hb.core.summarise import needs_lease
from opensvc_hb.core.takeover_candidates import cannot_start
from opensvc_hb.core.target import TargetOrder
from opensvc_hb.daemon.advice import UNGUARDED, guards, lasting_notes
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput, Notices
from opensvc_hb.daemon.alarms.node import is_for_another
from opensvc_hb.daemon.alarms.peers import speaks_openha
from opensvc_hb.daemon.alarms.service_files import copy_words, newer_copies
from opensvc_hb.daemon.instance_warnings import warnings_of
from opensvc_hb.links.base import LinkCounters
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.keyring import opened_by
from opensvc_hb.linux.addresses import CARD_BYTES

SCHEMA = "opensvc.hb.status/1"
_Traffic = Tuple[
    str, Optional[float], List[str]
]  # a link's status, its last beat, and the peers that miss it
_KNOWN = (Liveness.ALIVE, Liveness.ONE_WAY, Liveness.RESTARTING, Liveness.LEFT)  # their states count


def status_document(
    state: NodeState, counters: Mapping[str, LinkCounters], notices: Notices, now: float
) -> st.NodeStatus:
    sight = AlarmInput(state, now, notices, counters)
    return {
        "schema": SCHEMA,
        "node": state.config.node,
        "phase": state.phase.value,
        "ails": state.ails or notices.store or notices.room or notices.spared,
        "incarnation": state.incarnation,
        "running_for_s": round(now - state.started_at, 3),
        "realtime": notices.realtime,
        "key_ids": list(notices.keys),
        "lease": _lease(state, now),
        "fences": {
            node: {"text": look.text, "asked_s_ago": _age(look.at, now), "ok": look.is_well}
            for node, look in notices.fences.items()
        },
        "peers": {node: _peer(state, peer, notices.keys, now) for node, peer in state.peers.items()},
        "links": [
            link_document(state, link, counters.get(link.id), now, notices.pid)
            for link in state.config.links
            if not is_for_another(state, link)
        ],
        "services": {
            name: service_document(state, instance, sight.rules.get(name), now)
            for name, instance in sorted(state.instances.items())
        },
        "alarms": [alarm_document(alarm) for alarm in alarms(sight)],
        "notes": [*notices.warnings, *lasting_notes(state.config)],
        "takeovers": notices.takeovers,
        "notify": notices.notify,
    }


def alarm_document(alarm: Alarm) -> st.AlarmStatus:
    """Return an alarm as programs read it; its text ends with its command."""
    return cast(st.AlarmStatus, {**alarm._asdict(), "text": alarm.line, "severity": alarm.severity.value})


def _age(at: Optional[float], now: float) -> Optional[float]:
    return None if at is None else round(max(0.0, now - at), 3)


def _lease(state: NodeState, now: float) -> Optional[st.LeaseStatus]:
    """Return this node's lease; None if the cluster uses no lease."""
    if not is_leased(state):
        return None
    lease = state.lease
    return {
        "left_s": None if lease.until is None else round(max(0.0, lease.until - now), 3),
        "lasts_s": END_SHARE * state.config.longest_timeout_s,
        "renewed_by": lease.renewed_by,
        "renewed_s_ago": _age(lease.counts_from, now),
        "needed": any(needs_lease(state, instance) for instance in state.instances.values()),
        "broken": lease.is_broken,
    }


def _peer(state: NodeState, peer: Peer, keys: Mapping[int, bytes], now: float) -> st.PeerStatus:
    heard = [link.heard_at for link in peer.links.values() if link.heard_at is not None]
    waits = state.started_at + state.config.policies.wait_for_peer_s - now
    return {
        "liveness": peer.liveness.value,
        "incarnation": peer.incarnation,
        "last_beat_age_s": _age(max(heard, default=None), now),
        "hears_us": peer.hears_us_at is not None and peer.liveness is Liveness.ALIVE,
        "same_configuration": not peer.config_digest or peer.config_digest == state.config.digest,
        "runs_openha": peer.is_legacy,
        "restarting_for_s": (
            None if peer.promise.until is None else round(max(0.0, peer.promise.until - now), 3)
        ),
        "waiting_for_s": round(waits, 3) if peer.liveness is Liveness.WAITING else None,
        "confirmed_dead": peer.confirmed_dead,
        "ails": peer.ails,
        "opens_key_ids": opened_by(peer.opens, keys),
    }


def link_document(
    state: NodeState, link: Link, counters: Optional[LinkCounters], now: float, pid: int = 0
) -> st.LinkStatus:
    """Return the state of one line of the monitor file on this node."""
    # `pid` in the result is the sender's process: this daemon on our own links; on a peer's link only if the
    # peer sends it, as OpenHA does.
    own = link.node == state.config.node
    counted = counters or LinkCounters(link.id, LinkRole.SENDER if own else LinkRole.LISTENER)
    status, at, deaf = _sender(state, link, counted.last_at, now) if own else _listener(state, link, now)
    return {
        "id": link.id,
        "type": link.type.value,
        "role": "sender" if own else "listener",
        "node": link.node,
        "device": link.device,
        "address": link.address,
        "port": link.port or None,
        "timeout_s": link.timeout_s,
        "line": link.line,
        "pid": (pid if own else _sender_pid(state, link)) or None,
        "status": status,
        "age_s": _age(at, now),
        "not_heard_by": deaf,
        "sent": counted.sent,
        "received": counted.received,
        "rejected": {reason.value: count for reason, count in counted.rejected.items()},
        "errors": counted.errors,
        "last_error": counted.last_error,
        "note": counted.note,
        "key_id": counted.key_id or None,
        "speaks_openha": speaks_openha(link, counted, now),
    }


def _sender_pid(state: NodeState, link: Link) -> int:
    peer = state.peers.get(link.node)
    if peer is None or peer.legacy is None or not peer.is_legacy:
        return 0
    mark = peer.legacy.marks.get(link.id)
    return mark[1] if mark is not None else 0


def _sender(state: NodeState, link: Link, at: Optional[float], now: float) -> _Traffic:
    """Return the status of one of our sending links, and the peers that do not hear it."""
    tag = link_tag(link.id)
    alive = [p for p in state.peers.values() if p.liveness in (Liveness.ALIVE, Liveness.ONE_WAY)]
    # OpenHA does not report which links it hears.
    deaf = sorted(
        p.node
        for p in alive
        if not p.is_legacy
        and now - max(p.hears.get(tag, 0.0), p.heard_from_at, p.silent_from) > link.timeout_s
    )
    if state.config.is_for_one(link) and len(deaf) < len(alive):
        deaf = []
    fresh = at is not None and now - at < max(link.timeout_s, 2 * state.config.beat_interval_s)
    return "DOWN" if not fresh else "ONE-WAY" if deaf else "UP", at, deaf


def _listener(state: NodeState, link: Link, now: float) -> _Traffic:
    peer = state.peers.get(link.node)
    known = peer.links.get(link.id) if peer else None
    at = known.heard_at if known else None
    up = at is not None and now < at + link.timeout_s
    return "UP" if up else "DOWN", at, []


def service_document(
    state: NodeState, instance: Instance, rule: Optional[Rule], now: float
) -> st.ServiceStatus:
    """Return a service's state on each node and its rule; `rule` is None until the first probe ends."""
    service = state.config.services[instance.service]
    because = f": {obstacle(service, instance)}" if rule is not None and rule.when.obstructed else ""
    instances = {}
    for node in (*service.nodes, *(peer.node for peer in unnamed(state, instance))):
        if node == state.config.node:
            instances[node] = _own(state, instance, now)
        else:
            instances[node] = _theirs(state.peers.get(node), instance.service)
    return {
        "service": service.svcname,
        "nodes": list(service.nodes),
        "wish": wish_document(instance.wish),
        "instances": instances,
        "rule": {
            "id": rule.id if rule else "",
            "sentence": f"{rule.sentence}{because}" if rule else "the agent is being asked what runs here",
        },
        "monitored": _monitored(state, instance, now),
        "cannot_start": cannot_start(state, instance),
    }


def wish_document(wish: Optional[TargetOrder]) -> Optional[st.Order]:
    """Return a service's target state and who set it; None if there is none."""
    if wish is None:
        return None
    return st.Order(word=wish.word.value, who=wish.who, why=wish.reason, when=wish.wall, node=wish.node)


def _monitored(state: NodeState, instance: Instance, now: float) -> List[st.MonitorStatus]:
    """Return each monitored resource of a service that runs here, with the rule that applies."""
    return [
        {
            "rid": resource.rid,
            "answer": instance.watching.resource(resource.rid).answer_text,
            "detail": instance.watching.resource(resource.rid).detail,
            "rule": {"id": row.id, "sentence": row.sentence},
        }
        for resource, row in monitor_rows(state, instance, now)
    ]


def shown_state(state: NodeState, instance: Instance, node: str) -> State:
    """Return the state that is displayed for a service on one of its nodes."""
    if node == state.config.node:
        return instance.state
    return State[_theirs(state.peers.get(node), instance.service)["state"]]


def _own(state: NodeState, instance: Instance, now: float) -> st.InstanceStatus:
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
            "running_for_s": round(now - action.since, 3),
            "awaits": action.awaits,
            "awaits_for_s": None if action.until is None else round(max(0.0, action.until - now), 3),
        },
        "detail": instance.health.detail,
    }


def _theirs(peer: Optional[Peer], name: str) -> st.InstanceStatus:
    """Return a peer's instance; as in OpenHA, its state is UNKNOWN as soon as the peer is silent."""
    entry = peer.table.get(name) if peer is not None else None
    if peer is None or entry is None or peer.liveness not in _KNOWN:
        last = entry.state.name if entry is not None else None
        return {"state": State.UNKNOWN.name, "last_heard_state": last, "epoch": entry.epoch if entry else 0}
    return {
        "state": entry.state.name,
        "last_heard_state": entry.state.name,
        "epoch": entry.epoch,
        "confirmed": entry.confirmed,
        "resources": "up" if entry.resources_up else "down",
    }


def instance_document(state: NodeState, instance: Instance) -> Dict[str, Any]:
    """Return what `print status` needs to know of one service here."""
    return {
        "service": state.config.services[instance.service].svcname,
        "state": instance.state.name if instance.verified else State.UNKNOWN.name,
        "wish": wish_document(instance.wish),
        "notes": _instance_notes(state),
        "warnings": list(warnings_of(state, instance)),
        "copies": copy_words(state, instance),
        "newer_copies": newer_copies(state, instance),
        "cards": _cards(state, instance.service),
    }


def _cards(state: NodeState, service: str) -> Dict[str, Dict[str, Any]]:
    """Return the peers by MAC address, and whether each has released the service or is stopping it."""
    # `gone`: the peer is proven not to run the service any more, even if its addresses still answer.
    # `leaves`: the peer is alive, and is stopping the service now.
    return {
        peer.cards[at : at + CARD_BYTES].hex(":"): {
            "node": peer.node,
            "gone": peer.is_gone and not is_kept_there(state, peer, service),
            "leaves": peer.liveness is Liveness.ALIVE
            and service in peer.table
            and peer.table[service].state is State.STOPPING,
        }
        for peer in state.peers.values()
        for at in range(0, len(peer.cards), CARD_BYTES)
    }


def _instance_notes(state: NodeState) -> List[str]:
    """Return the warnings to show with the status of a service on this node."""
    if not guards(state.config):
        return [UNGUARDED]
    silent = [peer.node for peer in state.peers.values() if peer.liveness is Liveness.UNKNOWN]
    if silent and not is_vouched(state) and is_leased(state):
        names = ", ".join(silent)
        place = state.config.lease_links[state.config.node].device
        return [f"{names} is silent: if {place} fails as well, this node ends its services"]
    return []

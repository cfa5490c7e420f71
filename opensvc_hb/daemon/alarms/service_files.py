"""Would the other node take over what this one has? Does it have the service's file, and the same version?

The nodes exchange a digest and the modification time of each file: the time shows whose changes a copy would
overwrite. A node of release 0.1.0 sends no digest, and causes no alarm.
"""

from __future__ import annotations

import time
from typing import Dict, Iterator, List, Optional, Tuple

from opensvc_hb.core.config import Service
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.messages import CANNOT_START, COPY_IS_OLD, LINE, UNABLE
from opensvc_hb.core.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.owners import unnamed
from opensvc_hb.core.remedy import retry_word, typed_there
from opensvc_hb.core.states import State
from opensvc_hb.core.takeover_candidates import may_tell_soon, reason_of
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput

_TELLING = frozenset({Liveness.ALIVE, Liveness.ONE_WAY})
_RUNS = frozenset({State.STARTED, State.FROZEN_START})
_FAILED = frozenset({State.START_FAILED, State.STOP_FAILED})


def on_other_nodes(sight: AlarmInput) -> Iterator[Alarm]:
    """Report services that another node could not take over, or would start from another file."""
    state = sight.state
    for name, instance in state.instances.items():
        for node in state.config.services[name].nodes:
            peer = state.peers.get(node)
            svcname = state.config.services[name].svcname
            file = f"{svcname}.{'conf' if svcname in sight.notices.conf_files else 'env'}"
            if "@" in svcname:
                file = "namespaces/{1}/svc/{0}.conf".format(*svcname.split("@"))
            alarm = _wrong_there(state, instance, peer, file) if peer is not None else None
            if alarm is not None:
                yield alarm._replace(service=name, subject=node)
        for peer in unnamed(state, instance):
            service = state.config.services[name]
            what = (
                f"{peer.node} also has this service, but the file here does not name that node. Only one "
                "of the two runs it: name both nodes in both files, or remove one file; compare:"
            )
            command = f"svcmgr -s {service.svcname} get --param nodes"
            yield Alarm("node-not-listed", what, command, name, subject=peer.node)


def same_file(state: NodeState, instance: Instance, peer: Peer) -> Optional[bool]:
    """Tell whether a service's file is the same on another node; None if that is unknown."""
    ours = state.config.services[instance.service].file
    theirs = peer.table.get(instance.service)
    if not ours or theirs is None or theirs.file in ("", *UNABLE):
        return None
    return theirs.file == ours


def copy_words(state: NodeState, instance: Instance) -> Dict[str, Optional[str]]:
    """Compare a service's file with each peer's: `same`, `other`, `none`, or None if unknown."""
    words: Dict[str, Optional[str]] = {}
    for node in state.config.services[instance.service].nodes:
        peer = state.peers.get(node)
        if peer is not None:
            is_same = same_file(state, instance, peer)
            known = None if is_same is None else "same" if is_same else "other"
            words[node] = "none" if instance.service in absent(state, peer) else known
    return words


def newer_copies(state: NodeState, instance: Instance) -> List[str]:
    """Return the nodes that have a newer version of a service's file."""
    ours = state.config.services[instance.service].file_at
    others = [node for node, word in copy_words(state, instance).items() if word == "other"]
    return [node for node in others if ours < state.peers[node].table[instance.service].file_at]


def absent(state: NodeState, peer: Peer) -> Tuple[str, ...]:
    """Return the services that another node does not have, although it should."""
    # A daemon that has just started reports no service until it has probed them.
    is_told = peer.heard and bool(peer.config_digest) and not may_tell_soon(state.config, peer, state.last_at)
    if not is_told or peer.liveness not in _TELLING or peer.is_legacy:
        return ()
    services = state.config.services
    return tuple(name for name in services if peer.node in services[name].nodes and name not in peer.table)


def is_different(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer's heartbeats report a configuration that differs from ours."""
    return peer.heard and bool(peer.config_digest) and peer.config_digest != state.config.digest


def _wrong_there(state: NodeState, instance: Instance, peer: Peer, file: str) -> Optional[Alarm]:
    service, node = state.config.services[instance.service], peer.node
    entry = peer.table.get(instance.service)
    if instance.service in absent(state, peer):
        if service.file[:1] in ("", LINE):
            what = f"{node} does not know it, and cannot take it over: compare /etc/opensvc/hb/services"
            return Alarm("peer-lacks-service", what)
        what = f"{node} does not have {file}, or has it disabled, and cannot take it over"
        return Alarm("peer-lacks-service", f"{what}: send it with:", _send(instance, service, node, file))
    if entry is not None and entry.state in _FAILED and instance.state in _RUNS and peer.liveness in _TELLING:
        verb = "start" if entry.state is State.START_FAILED else "stop"
        may = "may fail to take it over" if verb == "start" else "does not take it over"
        what = f"its {verb} failed on {node}, which {may}"
        again = f"hbmgr {retry_word(instance)} {instance.service}"
        if not peer.follows_wishes:
            again = typed_there(peer, instance.service)
        return Alarm("peer-action-failed", f"{what}; after the repair there:", again)
    if entry is not None and entry.file == CANNOT_START and peer.liveness in _TELLING:
        what = f"{node} cannot start it: {reason_of(entry)}; there:"
        return Alarm("peer-cannot-start", what, "hbmgr check")
    if entry is not None and entry.file == COPY_IS_OLD and instance.state in _RUNS:
        what = f"{node} cannot take it over: {reason_of(entry)}"
        return Alarm("peer-replica-outdated", what) if peer.liveness in _TELLING else None
    is_untold = entry is not None and entry.state is State.UNKNOWN and instance.state in _RUNS
    if is_untold and peer.liveness in _TELLING:
        what = f"{node} does not know whether it runs there, so it does not take it over"
        return Alarm("peer-status-unknown", f"{what}; there:", f"svcmgr -s {service.svcname} print status")
    if same_file(state, instance, peer) is not False or peer.liveness not in _TELLING:
        return None
    assert entry is not None, "its mark is another one"
    if service.file.startswith(LINE):
        what = f"{node} has another line for it: compare /etc/opensvc/hb/services"
        return Alarm("service-file-differs", what)
    runs_there = entry.state in _RUNS and instance.state not in _RUNS
    who = f"{node}, where it runs," if runs_there else node
    sync = _SYNC.format(service.svcname)
    tells_times = entry.file_at or peer.cards  # a node of an older release sends neither
    if service.file_at == entry.file_at or not tells_times:
        if runs_there:
            what = f"{who} has another version of {file}; if that is right, there:"
            return Alarm("service-file-differs", what, sync)
        send = _send(instance, service, node, file)
        what = f"{who} has another version of {file}; if the one here is right:"
        return Alarm("service-file-differs", what, send)
    times = f"there {_wall(entry.file_at)}, here {_wall(service.file_at)}"
    if service.file_at > entry.file_at:
        send = _send(instance, service, node, file)
        send = f"{send} && ssh {node} {sync}" if runs_there else send
        what = f"{who} has an older version of {file} ({times}); if the one here is right:"
        return Alarm("service-file-differs", what, send)
    what = f"{who} has a newer version of {file} ({times}); if that is right"
    if runs_there:
        return Alarm("service-file-differs", f"{what}, there:", sync)
    take = f"scp -p {node}:/etc/opensvc/{file} /etc/opensvc/"
    return Alarm("service-file-differs", f"{what}:", f"{take} && {sync}" if instance.state in _RUNS else take)


_SYNC = "svcmgr -s {} syncnodes --force"


def _wall(at_s: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(at_s)) if at_s else "over a month ago"


def _send(instance: Instance, service: Service, node: str, file: str) -> str:
    """Return the command that copies a service's file: the agent's if the service runs here, else scp."""
    if instance.state in _RUNS:
        return _SYNC.format(service.svcname)
    return f"scp -p /etc/opensvc/{file} {node}:/etc/opensvc/"

"""An operator switches a service that runs on another node: this node asks that one to hand it over.

The request travels in the table, and names the epoch that is to end. So it cannot move a later run of the
service. The node that runs the service checks the request like a `switch` typed there, and decides once. A
node of an older release ignores the request; the operator is then told to type the command there.
"""

from __future__ import annotations

from typing import Dict, Optional, Tuple

from opensvc_hb.core import handover
from opensvc_hb.core.events import CommandGiven
from opensvc_hb.core.instance import Asking, Instance, Purpose
from opensvc_hb.core.journal_entry import Facts
from opensvc_hb.core.messages import LOOKED_AT, STAYED
from opensvc_hb.core.node_state import Liveness, Peer
from opensvc_hb.core.records import replace
from opensvc_hb.core.states import State, Verb
from opensvc_hb.core.takeover_candidates import cannot_start, refusal, why_not_there
from opensvc_hb.core.target import TargetState, one_line
from opensvc_hb.core.turn import Turn, begin_stop
from opensvc_hb.errors import ExitCode


def runner(turn: Turn, name: str) -> Optional[Peer]:
    """Return the live peer on which a service is STARTED; None unless there is exactly one."""
    found = [turn.peers[node] for node, state in _states(turn, name).items() if state is State.STARTED]
    return found[0] if len(found) == 1 else None


def why_not(turn: Turn, instance: Instance, to: str) -> str:
    """Return why a service that runs elsewhere cannot be switched to a node; "" if it can."""
    if instance.switchover.request is not None and instance.switchover.request.to != to:
        return f"it is being switched to {instance.switchover.request.to}"
    if to != turn.config.node:
        return why_not_there(turn.seen(), instance.service, to)
    frozen = "" if instance.state is State.STOPPED else f"it is {instance.state.name} here: unfreeze it first"
    return cannot_start(turn.seen(), instance)[to] or frozen


def ask(turn: Turn, instance: Instance, peer: Peer, event: CommandGiven) -> None:
    """Ask the peer that runs a service to switch it."""
    if instance.switchover.request is None:
        epoch, until = peer.table[instance.service].epoch, turn.now + turn.config.longest_timeout_s
        who = one_line(event.who or "operator")
        _announce(turn, instance, Asking(peer.node, epoch, event.to, who, until))


def progress(turn: Turn, name: str) -> None:
    """Obey the peers' requests, and follow our own."""
    for peer in turn.peers.values():
        entry = peer.table.get(name)
        if entry is not None and entry.asks and peer.liveness is Liveness.ALIVE:
            _obey(turn, turn.instances[name], peer)
    instance = turn.instances[name]
    if instance.switchover.request is not None:
        _follow(turn, instance, instance.switchover.request)


def _obey(turn: Turn, instance: Instance, peer: Peer) -> None:
    name, entry = instance.service, peer.table[instance.service]
    epoch, to, who, *_ = (*entry.asks.split(" ", 2), "", "")
    is_ours = instance.state is State.STARTED and epoch == str(instance.epoch)
    if not is_ours or dict(instance.switchover.answered).get(peer.node) == entry.state_sequence:
        return
    if instance.action is not None or turn.going:
        return  # decided once the action has finished, if the request still stands
    instance = turn.put(handover.note_answered(instance, peer.node, entry.state_sequence))
    words = f"switch by {who} on {peer.node}"
    is_kept = instance.wish is not None and instance.wish.word is not TargetState.ON
    why = refusal(turn.state, name) or why_not_there(turn.seen(), name, to)
    why = why or ("its target is not on" if is_kept else "")
    turn.journal(name, "operator", words, why and f"refused: {why}", facts=Facts(part="switch", who=who))
    if not why:
        handed = turn.put(handover.direct_to(instance, to))
        begin_stop(turn, handed, Purpose.HAND_OVER, State.STOPPED, words, kind="operator", checks_first=True)


def _follow(turn: Turn, instance: Instance, asking: Asking) -> None:
    name = instance.service
    states = {**_states(turn, name), turn.config.node: instance.state}
    entry = turn.peers[asking.node].table.get(name) if asking.node in states else None
    is_unmoved = entry is not None and entry.state is State.STARTED and entry.epoch == asking.epoch
    if not is_unmoved and not asking.has_begun:
        service = turn.config.services[name]
        until = turn.now + service.stop_limit_s + service.start_limit_s + turn.config.longest_timeout_s
        asking = replace(asking, has_begun=True, until=until)
        instance = _announce(turn, instance, asking)
    answer = _outcome(asking, states, turn.now)
    if asking.has_begun and entry is not None and entry.asks.startswith(STAYED):
        why = f"it stays on {asking.node}: {entry.asks.removeprefix(STAYED)}"
        answer = None if entry.unable == LOOKED_AT else (ExitCode.FAILED, why)
    if answer is None:
        return
    for waiter in instance.waiting:
        if waiter.verb is Verb.SWITCH:
            turn.reply(waiter.command_id, answer[0], f"{name}: {answer[1]}")
    waiting = tuple(waiter for waiter in instance.waiting if waiter.verb is not Verb.SWITCH)
    _announce(turn, replace(instance, waiting=waiting), None)


def _outcome(asking: Asking, states: Dict[str, State], now: float) -> Optional[Tuple[ExitCode, str]]:
    """Return the answer for the operator; None while the switch goes on."""
    if not asking.has_begun:
        why = f"it stays on {asking.node}, which has not begun to stop it: type the command there"
        return (ExitCode.REFUSED, why) if now >= asking.until else None
    if states.get(asking.to) is State.STARTED:
        return ExitCode.DONE, f"STARTED on {asking.to}"
    for node, state in states.items():
        has_failed = (node, state) in ((asking.to, State.START_FAILED), (asking.node, State.STOP_FAILED))
        if has_failed or state in (State.STARTED, State.FROZEN_START):
            why = f"{state.name} on {node}, but it was to go to {asking.to}: see hbmgr events there"
            return ExitCode.FAILED, why
    return (ExitCode.TIMED_OUT, f"{asking.to} did not start it in time") if now >= asking.until else None


def _states(turn: Turn, name: str) -> Dict[str, State]:
    heard = (peer for peer in turn.peers.values() if peer.liveness is Liveness.ALIVE and name in peer.table)
    return {peer.node: peer.table[name].state for peer in heard}


def _announce(turn: Turn, instance: Instance, request: Optional[Asking]) -> Instance:
    return turn.announce(handover.with_request(instance, request))

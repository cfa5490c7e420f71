"""An operator gives a service a target: `on`, `off`, `hold`, `retry`, on any node.

`target_sync` spreads it, and the table obeys. The operator gets an answer when every node that is heard has
obeyed, or when it is known why one does not. A silent node learns of it later. If the service may run there
although it is to be off, the answer is no success: somebody may be about to touch its data.
"""

from __future__ import annotations

from typing import Dict, List, Mapping, Optional, Tuple

from opensvc_hb.core import next_start
from opensvc_hb.core.events import CommandGiven
from opensvc_hb.core.instance import AGENT, Instance, Waiting, obstacle
from opensvc_hb.core.messages import LOOKED_AT
from opensvc_hb.core.negotiation import holding_rule
from opensvc_hb.core.node_state import Liveness, Peer
from opensvc_hb.core.owners import rivals
from opensvc_hb.core.records import replace
from opensvc_hb.core.remedy import typed_there
from opensvc_hb.core.reservations_lost import is_lost
from opensvc_hb.core.situation import Verdict
from opensvc_hb.core.states import FAILED, FROZEN, RUNNING, UNDER_WAY, UP, WISHES, State, Verb
from opensvc_hb.core.summarise import resources_up, what_ails
from opensvc_hb.core.takeover_candidates import could_take, may_tell_soon, refusal, thaw_first
from opensvc_hb.core.target import TargetState, next_wish
from opensvc_hb.core.target_sync import is_bound, take
from opensvc_hb.core.turn import Turn
from opensvc_hb.errors import ExitCode

WORDS: Mapping[Verb, TargetState] = {
    Verb.ON: TargetState.ON,
    Verb.RETRY: TargetState.ON,
    Verb.OFF: TargetState.OFF,
    Verb.HOLD: TargetState.HELD,
}

ASKS = "U7"  # the row of `takeover = ask`; `on` gives consent, as `start` does

# Rows that hold a service for a bounded time: a start, or another row, follows.
_PASSING = frozenset({"S3", "S4", "U1", "U2", "U3", "U9", "W1"})

# The reply waits for this many starts and stops at their time limits; nodes may retry in turn for ever.
TRIES = 2

_Answer = Tuple[ExitCode, str]


def give(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Set the target that an operator orders; the `Reply` follows now or when the result is known."""
    name, wish = instance.service, instance.wish
    states = {instance.state, *(peer.state_of(name) for peer in turn.peers.values())}
    has_failed, runs = bool(states & FAILED), bool(states & UP)
    if event.verb is Verb.RETRY:
        if has_failed and wish is not None and wish.word is TargetState.OFF:
            # a retry under the target off only repeats the failed stop
            event = replace(event, verb=Verb.OFF, reason=event.reason or wish.reason)
        elif wish is not None and wish.word is not TargetState.ON:
            text = f"{name}: its target is {wish.words}: hbmgr on {name} changes that"
            turn.reply(event.command_id, ExitCode.REFUSED, text)
            return
        elif not has_failed and not runs:
            turn.reply(event.command_id, ExitCode.DONE, f"{name}: nothing of it has failed")
            return
    word = WORDS[event.verb]
    is_again = (has_failed and word is not TargetState.HELD) or (runs and word is TargetState.ON)
    if wish is None or wish.word is not word or is_again:
        new = next_wish(wish, word, turn.config.node, event.who, event.reason, event.wall)
        instance = take(turn, instance, new)
    if not event.waits:
        assert instance.wish is not None, "it has been given by now"
        turn.reply(event.command_id, ExitCode.DONE, f"{name}: target {instance.wish.words}")
        return
    service = turn.config.services[name]
    tries_s = TRIES * (service.start_limit_s + service.stop_limit_s)
    waiter = Waiting(event.command_id, event.verb, until=turn.now + tries_s)
    turn.put(replace(instance, waiting=(*instance.waiting, waiter)))


def progress(turn: Turn, name: str) -> None:
    """Answer the operators who wait for a target's result, as soon as there is one."""
    instance = turn.instances[name]
    waiting = [waiter for waiter in instance.waiting if waiter.verb in WISHES]
    if not waiting:
        return
    assert instance.wish is not None, "the one who waits has given one"
    answered: Dict[Waiting, _Answer] = {}
    for waiter in waiting:
        if WORDS[waiter.verb] is not instance.wish.word:
            answered[waiter] = ExitCode.FAILED, f"its target is {instance.wish.words} now"
            continue
        answer = _outcome(turn, instance, instance.wish.word)
        if answer is None and turn.now > waiter.until:
            text = (
                f"target {instance.wish.word.value}, and still retried: hbmgr events {name} shows why it "
                "fails"
            )
            answer = ExitCode.TIMED_OUT, text
        if answer is not None:
            answered[waiter] = answer
    for waiter, (code, text) in answered.items():
        turn.reply(waiter.command_id, code, f"{name}: {text}")
    if answered:
        instance = turn.instances[name]
        staying = tuple(waiter for waiter in instance.waiting if waiter not in answered)
        turn.put(replace(instance, waiting=staying))


def _outcome(turn: Turn, instance: Instance, word: TargetState) -> Optional[_Answer]:
    """Return the answer for a target once all nodes have reacted; None until then."""
    states: Dict[str, State] = {turn.config.node: instance.state}
    silent: List[Peer] = []
    for peer in rivals(turn.seen(), instance):
        if peer.liveness is Liveness.UNPROVEN or tells_soon(turn, peer, instance.service):
            return None  # wait: the peer will soon be heard, or time out
        entry = peer.table.get(instance.service)
        if peer.liveness is not Liveness.ALIVE or entry is None:
            silent.append(peer)  # also a peer that does not have the service
            continue
        if peer.follows_wishes and (entry.wish is None or _is_older(instance, peer)):
            return None
        if word is TargetState.ON and entry.unable == LOOKED_AT:
            return None
        states[peer.node] = entry.state
    if word is TargetState.ON:
        return _is_on(turn, instance, states)
    if instance.next_start.retry_requested or any(state in UNDER_WAY for state in states.values()):
        return None
    return _is_kept(turn, instance, states, silent, word)


def tells_soon(turn: Turn, peer: Peer, service: str) -> bool:
    """Tell whether a live peer omits a service from its table only because it is still probing it."""
    is_heard = peer.liveness is Liveness.ALIVE
    return is_heard and service not in peer.table and may_tell_soon(turn.config, peer, turn.now)


def _is_older(instance: Instance, peer: Peer) -> bool:
    """Tell whether a peer still reports an older target than ours."""
    wish, theirs = instance.wish, peer.table[instance.service].wish
    return wish is not None and theirs is not None and theirs.stamp < wish.stamp


def _is_kept(
    turn: Turn, instance: Instance, states: Mapping[str, State], silent: List[Peer], word: TargetState
) -> _Answer:
    """Return the answer to `off` and `hold`: the service's state, and which nodes do not know the target."""
    name = instance.service
    unaware = [peer.node for peer in turn.peers.values() if not peer.follows_wishes]
    wanted = frozenset({State.FROZEN_STOP, State.FORCE_STOP}) if word is TargetState.OFF else FROZEN | FAILED
    doubtful = [peer.node for peer in silent if word is TargetState.OFF and _may_run_on(peer, instance)]
    notes = [
        f"{peer.node} does not answer for it now, and "
        + ("may run it until it does" if peer.node in doubtful else "follows as soon as it does")
        for peer in silent
    ]
    wrong = []
    for node, state in states.items():
        if node in unaware and state not in UP:
            notes.append(
                f"{node} has a program that knows no such word, and starts it when this node is dead"
            )
        elif node in unaware and state not in wanted:
            verb = "freeze-stop" if word is TargetState.OFF else "freeze-start"
            wrong.append(f"{node} runs it with a program that knows no such word: {verb} it there")
        elif state is State.FROZEN_START and word is TargetState.OFF:
            wrong.append(f"an operator froze it started on {node}: hbmgr unfreeze {name} there lets it stop")
        elif node == turn.config.node and refusal(turn.state, name):
            wrong.append(f"{state.name} on {node}: {refusal(turn.state, name)}")
        elif state not in wanted:
            wrong.append(f"{state.name} on {node}: hbmgr status there says why")
    if wrong:
        return ExitCode.FAILED, f"target {word.value}, but {'; '.join(wrong + notes)}"
    places = ", ".join(f"{state.name} on {node}" for node, state in states.items())
    code = ExitCode.UNKNOWN if doubtful else ExitCode.DONE
    return code, "; ".join([f"{word.value}: {places}", *notes])


def _may_run_on(peer: Peer, instance: Instance) -> bool:
    """Tell whether a service may run on a silent peer: it ran there last, or was about to start."""
    entry = peer.table.get(instance.service)
    if peer.confirmed_dead:
        return False
    if entry is None:
        return instance.epoch < instance.highest_epoch
    runs = entry.state in RUNNING and entry.epoch >= instance.epoch
    return runs or entry.state is State.START_READY


def _is_on(turn: Turn, instance: Instance, states: Mapping[str, State]) -> Optional[_Answer]:
    """Return the answer to `on`: where the service runs, or why it does not; None while undecided."""
    name = instance.service
    runs = [node for node, state in states.items() if state in UP]
    failed = ", ".join(f"{state.name} on {node}" for node, state in states.items() if state in FAILED)
    repair = f"{failed}: see hbmgr status there; after the repair{_retry(turn, name)}"
    if instance.next_start.retry_requested and instance.state in UP:
        return None  # the probe is still running
    if runs:
        notes = [repair] if failed and not instance.next_start.retry_requested else []
        ails = _what_ails(turn, instance, runs[0])
        told = [f"on: {states[runs[0]].name} on {runs[0]}{ails}", *notes, *_kept_from(turn, name)]
        return ExitCode.FAILED if ails else ExitCode.DONE, "; ".join(told)
    if instance.next_start.retry_requested or any(state in UNDER_WAY for state in states.values()):
        return None
    rule = holding_rule(turn.seen(), instance, turn.now)
    if failed:
        is_tried = rule.verdict is Verdict.OFFER or _is_tried_elsewhere(turn, instance)
        return None if is_tried else (ExitCode.FAILED, repair)
    if rule.id == ASKS and not instance.next_start.takeover_requested:
        turn.put(next_start.request_takeover(instance))
        return None
    if instance.state is State.FROZEN_STOP and not is_bound(instance) and not is_lost(instance):
        if State.STOPPED in states.values():
            return None  # another node starts the service
        if instance.freeze is not None and instance.freeze.who == AGENT:
            return ExitCode.REFUSED, f"target on, but frozen {thaw_first(turn.config.services[name].svcname)}"
        return ExitCode.REFUSED, f"target on, but frozen here{_by(instance)}: hbmgr unfreeze {name}"
    if rule.verdict is not Verdict.HOLD or rule.id in _PASSING:
        return None
    hindrance = obstacle(turn.config.services[name], instance) if rule.when.obstructed else ""
    why = f"{rule.sentence} (rule {rule.id}){f': {hindrance}' if hindrance else ''}"
    return ExitCode.REFUSED, f"target on, but not started yet: {why}"


def _what_ails(turn: Turn, instance: Instance, node: str) -> str:
    """Return which resources are down on the node that runs the service, with the remedy; "" for none."""
    name, svcname = instance.service, turn.config.services[instance.service].svcname
    ails, state = what_ails(instance), instance.state
    if node != turn.config.node:
        entry = turn.peers[node].table[name]
        ails, state = entry.ailing, entry.state
    by_hand = (
        f"svcmgr -s {svcname} --cluster start" if state is State.FROZEN_START else f"hbmgr switch {name}"
    )
    return f", but {ails}: repair it, or there: {by_hand}" if ails else ""


def _retry(turn: Turn, name: str) -> str:
    """Return the command that retries a failed start; an older peer needs its own command, typed there."""
    for peer in turn.peers.values():
        if not peer.follows_wishes and peer.state_of(name) in FAILED:
            return f", there: {typed_there(peer, name)}"
    return f": hbmgr retry {name}"


def _is_tried_elsewhere(turn: Turn, instance: Instance) -> bool:
    """Tell whether another node will take over a service whose start failed here (row W2)."""
    if instance.state is not State.START_FAILED or resources_up(instance):
        return False
    service = turn.config.services[instance.service]
    return any(peer.follows_wishes and could_take(peer, service) for peer in turn.peers.values())


def _kept_from(turn: Turn, name: str) -> List[str]:
    """Return a note for each peer that ignores targets and keeps the service frozen."""
    unaware = [peer for peer in turn.peers.values() if not peer.follows_wishes and name in peer.table]
    return [
        f"{peer.node} has it frozen, and a program that knows no such word: unfreeze it there"
        for peer in unaware
        if peer.liveness is Liveness.ALIVE and peer.table[name].state in FROZEN
    ]


def _by(instance: Instance) -> str:
    """Return who froze an instance, and why."""
    freeze = instance.freeze
    if freeze is None:
        return ""
    return (f" by {freeze.who}" if freeze.who else "") + (f" ({freeze.reason})" if freeze.reason else "")

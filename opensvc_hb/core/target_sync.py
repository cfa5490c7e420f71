"""How does this node learn a service's newest target, and how does it obey the target?

The target travels with the instance's entry in every table. The decision table (rows D1 to D11) obeys it by
freezes: `off` is FROZEN_STOP on all nodes, `held` is FROZEN_STOP or FROZEN_START. So all rules for frozen
instances apply, on nodes of older releases as well.
"""

from __future__ import annotations

from opensvc_hb.core import next_start, pending_stop
from opensvc_hb.core.instance import Freeze, Instance, Purpose
from opensvc_hb.core.journal_entry import Facts
from opensvc_hb.core.records import replace
from opensvc_hb.core.reservations_lost import stays_away
from opensvc_hb.core.situation import Rule
from opensvc_hb.core.states import FAILED, FROZEN, UP, State
from opensvc_hb.core.target import TargetOrder, TargetState, newest
from opensvc_hb.core.turn import Turn, begin_stop, change_state


def learn(turn: Turn, name: str) -> None:
    """Take the newest target in the peers' tables, if it is newer than ours."""
    instance = turn.instances[name]
    known = instance.wish
    for peer in turn.peers.values():
        entry = peer.table.get(name)
        if entry is not None and entry.wish != known:
            known = newest(known, entry.wish)
    if known is not None and known != instance.wish:
        take(turn, instance, known)


def take(turn: Turn, instance: Instance, wish: TargetOrder) -> Instance:
    """Make `wish` the service's target; it is stored before it is announced."""
    before = instance.wish
    is_news = before is None or before.stamp != wish.stamp
    is_retry = is_news and instance.state in FAILED and wish.word is not TargetState.HELD
    again = instance.next_start.retry_requested or is_retry
    if instance.state in UP:
        again = wish.word is TargetState.ON and (is_news or again)
    # a new target tells us that the cause of the failure was fixed
    if is_news and instance.state is State.STOPPED:
        instance = next_start.with_failure(instance, None)
    instance = turn.put(replace(next_start.request_retry(instance, again), wish=wish))
    turn.persist()
    turn.send()
    if is_news:
        was = ""
        if before is not None:
            was = ", again" if before.word is wish.word else f", was {before.word.value}"
        facts = Facts(part=wish.word.value, who=wish.who)
        turn.journal(instance.service, "wish", f"target {wish.word.value}{was}", wish.words, facts=facts)
    return instance


def freeze_of(wish: TargetOrder) -> Freeze:
    """Return the freeze that enforces the target off or held."""
    return Freeze(wish.who, wish.reason or f"target {wish.word.value}", wish.wall, until_on=True)


def keep(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Freeze the instance in its state until the target is `on`."""
    assert instance.wish is not None, "a wish chose the row"
    target = State.FROZEN_START if instance.state is State.STARTED else State.FROZEN_STOP
    change_state(turn, replace(instance, freeze=freeze_of(instance.wish)), target, rule.sentence, rule.id)


def lift(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Clear an instance's freeze or failed start, so that the decision table manages it again."""
    if stays_away(turn, instance):
        return
    target = State.STARTED if instance.state is State.FROZEN_START else State.STOPPED
    if instance.health.status_unknown:  # STOPPED would let the peer start a service that may run here
        target = State.UNKNOWN
    change_state(turn, instance, target, rule.sentence, rule.id)


def stop(turn: Turn, instance: Instance, reason: str, rule: str) -> None:
    """Stop an instance; it ends frozen if the target is off or a freeze is pending."""
    wish, pending = instance.wish, instance.pending_stop
    freeze = freeze_of(wish) if wish is not None and wish.word is TargetState.OFF else pending.freeze
    then = State.STOPPED if freeze is None else State.FROZEN_STOP
    final = None if pending.final_state is None else then
    instance = pending_stop.then_become(pending_stop.cancel_for(instance, None), final, freeze)
    begin_stop(turn, instance, Purpose.WISH, then, reason, rule)


def is_bound(instance: Instance) -> bool:
    """Tell whether an instance is frozen by the service's target, or because it is new."""
    return instance.state in FROZEN and instance.freeze is not None and instance.freeze.until_on

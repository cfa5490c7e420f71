"""Learns a service's newest target, and obeys it.

The target travels with the instance's entry in every table. The decision table (rows D1 to D11) obeys it by
freezes: `off` is FROZEN_STOP on all nodes, `held` is FROZEN_STOP or FROZEN_START. So all rules for frozen
instances apply.
"""

from opensvc_hb.core.lease import renewal
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.edge import is_of_retry
from opensvc_hb.core.model.instance import Freeze, Instance, Purpose, check_without_result
from opensvc_hb.core.model.journal_entry import Facts
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import FAILED, FROZEN, UP, Avail, State
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.core.queries.groups import newest_target
from opensvc_hb.core.rules.situation import RetryTiming, Rule
from opensvc_hb.core.services import first_minute
from opensvc_hb.core.storage.reservations import keep_frozen
from opensvc_hb.core.turn import Turn, begin_stop, change_state
from opensvc_hb.core.writers import next_start, pending_stop


def adopt_target(turn: Turn, name: str) -> None:
    """Take the newest target in the peers' tables, if it is newer than ours."""
    instance = turn.instances[name]
    newest_order = newest_target(turn.current(), name)
    if newest_order is not None and newest_order != instance.target:
        apply_target(turn, instance, newest_order)


def apply_target(turn: Turn, instance: Instance, order: TargetOrder) -> Instance:
    """Make `order` the service's target; it is stored before it is announced."""
    previous = instance.target
    is_new = previous is None or previous.sort_key != order.sort_key
    is_retry = is_new and instance.state in FAILED and order.state is not TargetState.HELD
    retry = instance.next_start.retry_requested or is_retry
    if instance.state in UP:
        retry = order.state is TargetState.ON and (is_new or retry)
    # A new target from an operator means that the cause of the failed start was fixed.
    if is_new and instance.state is State.STOPPED:
        instance = next_start.with_failure(instance, None)
    if is_new and is_of_retry(order.reason):
        instance = first_minute.forget(turn, instance)
    instance = turn.put(replace(next_start.request_retry(instance, retry), target=order))
    turn.persist()
    turn.send()
    service = turn.config.services[instance.service]
    if is_new and order.state is TargetState.ON and check_without_result(service, instance):
        turn.effects.append(fx.ProbeService(service.name, service.svcname))  # no check runs while it is off
    if is_new:
        suffix = ""
        if previous is not None:
            suffix = ", again" if previous.state is order.state else f", was {previous.state.value}"
        facts = Facts(part=order.state.value, who=order.who, order=order.wall)
        turn.journal(instance.service, "wish", f"target {order.state.value}{suffix}", order.text, facts=facts)
    return instance


def failed_while_off(instance: Instance) -> bool:
    """Tell whether a failed start must be cleaned up for `off`; a restart forgets `retry_requested`."""
    is_off = instance.target is not None and instance.target.state is TargetState.OFF
    return is_off and instance.state is State.START_FAILED


def freeze_of(target: TargetOrder) -> Freeze:
    """Return the freeze that enforces the target off or held."""
    return Freeze(target.who, target.reason or f"target {target.state.value}", target.wall, until_on=True)


def freeze_for_target(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Freeze the instance in its state until the target is `on`."""
    assert instance.target is not None, "a wish chose the row"
    state = State.FROZEN_START if instance.state is State.STARTED else State.FROZEN_STOP
    change_state(turn, replace(instance, freeze=freeze_of(instance.target)), state, rule.sentence, rule.id)


def lift_freeze(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Clear an instance's freeze or failed start, so that the decision table manages it again."""
    if keep_frozen(turn, instance):
        return
    new_state = State.STARTED if instance.state is State.FROZEN_START else State.STOPPED
    if instance.health.status_unknown:  # STOPPED would let the peer start a service that may run here
        new_state = State.UNKNOWN
    if rule.when.retry is RetryTiming.NEEDLESS:
        instance = next_start.forget_failure(instance)
    change_state(turn, instance, new_state, rule.sentence, rule.id)


def stop_for_target(turn: Turn, instance: Instance, reason: str, rule: str) -> None:
    """Stop an instance; it ends frozen if the target is off or a freeze is pending."""
    target = instance.target
    pending = instance.pending_stop
    freeze = freeze_of(target) if target is not None and target.state is TargetState.OFF else pending.freeze
    end_state = State.STOPPED if freeze is None else State.FROZEN_STOP
    is_clean = instance.state in FAILED and instance.resources is Avail.DOWN
    if is_clean and not renewal.is_lease_valid(turn.state, turn.now):
        # A stop needs the lease: the guardian would kill it, and might reset the node.
        reason = "nothing of it is left to stop"
        change_state(turn, replace(instance, freeze=freeze), end_state, reason, rule)
        return
    final_state = None if pending.final_state is None else end_state
    instance = pending_stop.set_outcome(pending_stop.note_cancel_purpose(instance, None), final_state, freeze)
    begin_stop(turn, instance, Purpose.TARGET, end_state, reason, rule)


def frozen_by_target(instance: Instance) -> bool:
    """Tell whether an instance is frozen by the service's target, or because it is new."""
    return instance.state in FROZEN and instance.freeze is not None and instance.freeze.until_on

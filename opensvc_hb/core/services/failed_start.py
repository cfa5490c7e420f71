"""A start has failed: when are the resources stopped that it has left active?

They keep every other node from starting the service, so they are stopped at once. The instance is STOPPING
until a probe has found nothing active, as after any stop.

There is one exception. If the application may only be slow, and no other node could take the service, a stop
would gain nothing: a database would begin its recovery again and again. It may then get ready (row O11) for a
limited time, or until another node can take the service.
"""

from __future__ import annotations

from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.instance import Instance, Purpose, RunningAction
from opensvc_hb.core.model.monitored_resources import SLOW_RETRY_S
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.standby import Stage, order_for
from opensvc_hb.core.model.states import Avail, State
from opensvc_hb.core.model.target import allows_running
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.queries.takeover_candidates import could_take, refusal
from opensvc_hb.core.rules import retry
from opensvc_hb.core.turn import Turn, begin_stop, change_state
from opensvc_hb.core.writers import next_start

# A slow start gets this multiple of the time that it has taken so far, but no more than its time limit.
PATIENCE_FACTOR = 20.0


def on_start_failed(
    turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished, problem: str
) -> None:
    """Record a failed start, and stop what it may have left active."""
    if event.avail is Avail.UNKNOWN:  # assume that the failed start left resources active
        instance = replace(instance, resources=event.avail)
    instance = retry.note_failure(turn.current(), instance, turn.now, event.exit_status)
    # The runner ends a start before `ready_by` if its program has ended.
    may_be_slow = action.ready_by is not None and turn.now >= action.ready_by
    if may_be_slow and event.avail is Avail.MIXED and not _has_other_node(turn.current(), instance.service):
        limit_s = turn.config.services[instance.service].start_limit_s
        if action.has_program_ended:  # only a manager that we do not know could still bring it up
            limit_s = min(limit_s, SLOW_RETRY_S)
        patience_s = min(limit_s, PATIENCE_FACTOR * (turn.now - action.started_at))
        instance = next_start.postpone_undo(instance, action.started_at + patience_s)
        change_state(turn, instance, State.START_FAILED, problem, kind="alarm")
    elif _has_left_nothing(event):
        change_state(turn, instance, State.START_FAILED, problem, kind="alarm")
    else:
        _undo(turn, instance, problem)


def undo_if_due(turn: Turn, name: str) -> None:
    """Stop a slow start whose time is over, or whose service another node can take now."""
    instance = turn.instances[name]
    failure = instance.next_start.failure
    if failure is None or failure.undo_at is None or instance.action is not None:
        return
    if instance.state is not State.START_FAILED or instance.resources is Avail.DOWN:
        turn.put_quiet(next_start.postpone_undo(instance, None))
        return
    if turn.is_stopping or not allows_running(instance.target) or refusal(turn.state, name):
        return
    if turn.now >= failure.undo_at:
        _undo(turn, instance, "its start has failed, and it is still not up")
    elif _has_other_node(turn.current(), name):
        _undo(turn, instance, "its start has failed, and another node can take it")


def on_undone(turn: Turn, instance: Instance) -> None:
    """Make an instance START_FAILED after the stop of its failed start has left nothing active."""
    if instance.next_start.failure is None:
        instance = retry.note_failure(turn.current(), instance, turn.now)
    # After a slow stop the retry would be due at once, and no other node would get its turn.
    instance = retry.begin_pause(instance, turn.now)
    change_state(turn, instance, State.START_FAILED, instance.health.detail, kind="alarm")


def _has_left_nothing(event: ActionFinished) -> bool:
    if event.avail is Avail.NOT_EVALUATED:  # a start that was killed halfway has not rolled itself back
        return event.outcome is not ActionResult.TIMED_OUT
    return event.avail is Avail.DOWN


def _has_other_node(state: NodeState, name: str) -> bool:
    """Tell whether another node could start a service; one that enters standby would call that off."""
    for peer in listed_peers(state, name):
        is_entering = order_for(state.standby, peer.node).stage is Stage.ENTERING
        if is_entering and peer.liveness is Liveness.ALIVE:
            return True
        if could_take(state, name, peer.node, even_unfit=True):
            return True
    return False


def _undo(turn: Turn, instance: Instance, problem: str) -> None:
    failure = next_start.postpone_undo(instance, None).next_start.failure
    begin_stop(turn, instance, Purpose.RULE, State.START_FAILED, f"{problem}; what it began is stopped")
    turn.put(next_start.with_failure(turn.instances[instance.service], failure))  # STOPPING has dropped it

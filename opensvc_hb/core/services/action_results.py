"""Sets the state of an instance after an action has ended.

A start has succeeded if its action did, unless a resource is down after its time to get ready. A stop has
succeeded if nothing is active here, whatever its exit status: a state that permits the peer to start
(STOPPED, FROZEN_STOP) is never taken before that is known.
"""

from opensvc_hb.core.lease.self_fencing import stop_for_lease
from opensvc_hb.core.lifecycle.shutdown import stop_to_leave
from opensvc_hb.core.lifecycle.startup import VERIFY_LIMIT_S, adopt
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import beat_interval_for
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    GuardianActed,
    ResourcesReported,
    StartWaits,
)
from opensvc_hb.core.model.instance import URGENT_PURPOSES, Freeze, Instance, Purpose, RunningAction
from opensvc_hb.core.model.journal_entry import Facts
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import CANCELLABLE, FAILED, UP, ActionVerb, Avail, State
from opensvc_hb.core.rules import retry
from opensvc_hb.core.services import copy_gaps, failed_start, partial_restart
from opensvc_hb.core.services.failed_move import recover_failed_copy, recover_failed_stop
from opensvc_hb.core.services.resource_monitor import (
    is_at_rest,
    is_monitored,
    on_attempt_finished,
    on_resource_report,
)
from opensvc_hb.core.services.split_brain import note_resources, settle_loser, stop_as_loser
from opensvc_hb.core.services.switchover import begin_switchover
from opensvc_hb.core.services.target_sync import stop_for_target
from opensvc_hb.core.storage.reservations import loss_freeze, merge_freezes
from opensvc_hb.core.turn import PLANNED_STOPS, Turn, begin_stop, change_state, stop_verb
from opensvc_hb.core.writers import disk_loss, instance_health, next_start, pending_stop
from opensvc_hb.errors import NOT_COPIED, ExitCode

# Actions that change no resource, so a status report that arrives while they run is valid.
_READ_ONLY_ACTIONS = frozenset({ActionVerb.VERIFY, ActionVerb.ANNOUNCE, ActionVerb.PREPARE})
# Seconds after its time limit at which a hung probe is abandoned.
PROBE_GRACE_S = 20.0


def on_action_finished(turn: Turn, event: ActionFinished) -> None:
    """Process the end of an action that the core ordered; ignore any other."""
    instance = turn.instances.get(event.service)
    if instance is None or instance.action is None or instance.action.action_id != event.action_id:
        return
    action = instance.action
    was_cancelled = _was_cancelled(instance, event)
    # a probe after a failure must not replace the failure's reason
    is_reprobe = action.purpose is Purpose.PROBE and instance.state in FAILED
    old_detail = instance.health.detail if is_reprobe or action.success_state is State.START_FAILED else ""
    instance = instance_health.note_detail(instance, old_detail or event.detail)
    instance = turn.put(replace(pending_stop.mark_restart_cancel(instance, is_cancelled=False), action=None))
    instance = note_resources(turn, instance, event.avail)
    is_in_loop = action.verb is ActionVerb.RESTART and instance.monitored.resource(action.rid).series.is_loop
    if action.verb not in (ActionVerb.VERIFY, ActionVerb.ANNOUNCE) and not is_in_loop:
        _journal_result(turn, action, event, was_cancelled)
    if action.purpose is Purpose.REPAIR:
        if not _stop_on_cancel(turn, instance, "the start of what was down was cancelled; the service stops"):
            partial_restart.on_repair_finished(turn, instance, action, event, was_cancelled)
    elif action.verb is ActionVerb.START:
        _on_start_finished(turn, instance, action, event)
    elif action.verb in (ActionVerb.RESTART, ActionVerb.PREPARE):
        if not _stop_on_cancel(turn, instance, f"the {action.verb.value} was cancelled; the service stops"):
            on_attempt_finished(turn, instance, action, event, was_cancelled)
    elif action.verb is ActionVerb.STOP:
        _on_stop_finished(turn, instance, action, event)
    elif action.purpose is Purpose.ADOPT:
        adopt(turn, instance, event.avail)
        adopted = turn.instances[event.service]
        if not instance.verified and adopted.switchover.group and adopted.state is State.STOPPED:
            turn.announce(begin_switchover(turn, adopted))  # the last daemon was moving its group
    elif action.purpose is Purpose.FORCE_STOP:
        _finish_force_stop(turn, instance, action, event)
    elif action.verb is ActionVerb.VERIFY and action.purpose is not Purpose.PROBE:
        _on_stop_finished(turn, instance, action, event)
    elif instance.pending_stop.final_state is not None and event.avail is Avail.DOWN:
        stop = replace(action, purpose=Purpose.LEASE, success_state=instance.pending_stop.final_state)
        _on_stop_finished(turn, instance, stop, event)


def _journal_result(turn: Turn, action: RunningAction, event: ActionFinished, was_cancelled: bool) -> None:
    took_s = turn.now - action.started_at
    ending = "was cancelled after" if was_cancelled else f"{event.outcome.value} in"
    message = f"{action.verb.value} {ending} {took_s:.1f} s"
    inputs = (("exit status", str(event.exit_status)), ("resources", event.avail.value))
    facts = Facts(part=action.verb.value, after=event.outcome.value, seconds=round(took_s, 3))
    turn.journal(event.service, "action", message, event.detail, inputs=inputs, facts=facts)


def _was_cancelled(instance: Instance, event: ActionFinished) -> bool:
    """Tell whether an action has ended because this node cancelled it; the runner reports a timeout then."""
    stop = instance.pending_stop
    has_cancelled = (
        stop.restart_cancelled or stop.cancelled_for is not None or stop.requested_state is not None
    )
    return has_cancelled and event.verb in CANCELLABLE and event.outcome is ActionResult.TIMED_OUT


def on_start_pending(turn: Turn, event: StartWaits) -> None:
    """Record that a start waits for a resource to get ready, so that the status can show it."""
    instance = turn.instances.get(event.service)
    action = instance.action if instance is not None else None
    if instance is None or action is None or action.action_id != event.action_id:
        return
    if not action.unready:
        text = f"not ready yet: {event.unready}"
        turn.journal(event.service, "action", text, "it has ready_timeout for that")
    put = turn.put_quiet if event.has_ended == action.has_program_ended else turn.announce
    action = replace(action, unready=event.unready, ready_by=event.until, has_program_ended=event.has_ended)
    put(replace(instance, action=action))


def abandon_hung_probes(turn: Turn) -> None:
    """Treat a verify or an announcement as timed out if it hangs beyond its time limit."""
    # Such an action hangs in the kernel and cannot be killed. It changes nothing, so it is safe to go on
    # without it: one dead file system must not block all decisions on this node.
    for name in turn.summary().being_probed:
        action = turn.instances[name].action
        assert action is not None, "the summary names those with such an action"
        if turn.now >= action.started_at + VERIFY_LIMIT_S + PROBE_GRACE_S:
            why = "it hangs beyond its time limit"
            outcome = ActionResult.TIMED_OUT
            event = ActionFinished(name, action.action_id, action.verb, outcome, Avail.UNKNOWN, 0, why)
            on_action_finished(turn, event)


def probe_after_guardian(turn: Turn, event: GuardianActed) -> None:
    """After the guardian has stopped an instance, probe it if it has failed or a verify is running."""
    for instance in filter(None, map(turn.instances.get, () if event.alarm else event.services)):
        action = instance.action
        if action is None and instance.state in FAILED:
            _verify_resources(turn, instance)
        elif action is not None and action.verb is ActionVerb.VERIFY and instance.verified:
            # The running verify may have seen resources that are gone now, so a new one replaces it.
            turn.effects.append(fx.CancelAction(instance.service, action.action_id))
            idle_instance = replace(instance, action=None)
            turn.run(idle_instance, action.verb, action.purpose, action.success_state, VERIFY_LIMIT_S)


def _verify_resources(turn: Turn, instance: Instance) -> None:
    """Have the agent probe whether any resource of the service is active."""
    turn.run(instance, ActionVerb.VERIFY, Purpose.PROBE, instance.state, VERIFY_LIMIT_S)


def on_resources_reported(turn: Turn, event: ResourcesReported) -> None:
    instance = turn.instances.get(event.service)
    if instance is None:
        return
    if instance.action is not None:
        if instance.action.verb in _READ_ONLY_ACTIONS:
            on_resource_report(turn, instance, event)
        return
    if not instance.verified:
        return
    previous = instance.resources
    if instance.health.status_unknown or instance.state is State.UNKNOWN:
        # This report may have been made in the middle of an earlier daemon's or an operator's action. So
        # run a verify, which waits for any such action, and believe only its result.
        turn.run(instance, ActionVerb.VERIFY, Purpose.ADOPT, instance.state, VERIFY_LIMIT_S)
        return
    if event.avail is Avail.DOWN and instance.state in FAILED and previous is not Avail.DOWN:
        # No resource is up, but leftovers may be active and would need the lease, so probe for them.
        _verify_resources(turn, instance)
        return
    instance = note_resources(turn, instance, event.avail)
    if event.missing is not None and event.missing != instance.health.missing_prerequisite:
        is_prerequisite_met = instance.health.missing_prerequisite and not event.missing
        instance = retry.retry_sooner(instance, turn.now) if is_prerequisite_met else instance
        instance = turn.put(instance_health.note_missing_prerequisite(instance, event.missing))
        turn.send()
    if event.failed is not None and _reports_change(instance, event):
        if event.failed and not instance.health.failed_resources:
            turn.send()  # a quick restart may be over before the next regular heartbeat
        instance = instance_health.note_lost_storage(instance, event.has_lost_storage)
        instance = turn.put(instance_health.note_failures(instance, event.failed, event.all_up))
    has_changed = previous is not instance.resources
    is_repaired = instance.state in UP and instance.resources is Avail.UP  # also during a hold
    if has_changed and (instance.state is State.STARTED or is_repaired) and not instance.monitored.has_loop:
        text = f"{previous.value} -> {instance.resources.value}"
        turn.journal(event.service, "resources", text, facts=Facts(after=instance.resources.value))
    if instance.health.force_started and event.avail is Avail.UP:
        instance = turn.put(instance_health.note_forced_start(instance, False))
    on_resource_report(turn, instance, event)


def needs_processing(state: NodeState, event: ResourcesReported) -> bool:
    """Tell whether an evaluation needs processing; most only repeat the known status."""
    # Skipping unchanged reports saves processor time on a node that polls a thousand services.
    instance = state.instances.get(event.service)
    if instance is None or instance.action is not None or not instance.verified or event.checks:
        return True
    health = instance.health
    if health.disk_question.answered != health.disk_question.heard or copy_gaps.has_news(instance, event):
        return True
    is_status_known = not (health.status_unknown or health.force_started or instance.state is State.UNKNOWN)
    is_unchanged = event.avail in (instance.resources, Avail.UNKNOWN) and not _reports_change(instance, event)
    is_monitor_due = is_monitored(state, instance) and not is_at_rest(state, instance, event)
    return not (is_status_known and is_unchanged) or is_monitor_due or bool(health.checks)


def _reports_change(instance: Instance, event: ResourcesReported) -> bool:
    """Tell whether an evaluation reports different resource problems or missing prerequisites."""
    if event.missing not in (None, instance.health.missing_prerequisite):
        return True
    if event.failed is None or instance.state not in {*UP, State.START_FAILED}:
        return False
    return (event.failed, event.all_up) != (instance.health.failed_resources, instance.health.all_up)


def _stop_on_cancel(turn: Turn, instance: Instance, reason: str) -> bool:
    """If the action was cancelled to make way for a stop, begin that stop and return True."""
    if instance.pending_stop.cancelled_for is None:
        return False
    if turn.is_stopping or instance.pending_stop.cancelled_for is Purpose.LEAVE:
        stop_to_leave(turn, instance, reason)
    elif instance.pending_stop.cancelled_for is Purpose.LEASE:
        rule = "P1" if turn.state.lease.taken_over_by else "L1" if instance.disk_loss.freeze is None else "K1"
        stop_for_lease(turn, instance, reason, rule)
    elif instance.pending_stop.cancelled_for is Purpose.TARGET:
        stop_for_target(turn, instance, reason, "D1")
    else:
        stop_as_loser(turn, instance, reason, "H1" if instance.state in UP else "H5")
    return True


def _on_start_finished(turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished) -> None:
    if _needs_no_stop(turn, instance, event):
        instance = pending_stop.note_cancel_purpose(instance, None)
        change_state(turn, instance, State.STOPPED, "the lease expired before its start had begun")
        return
    if _stop_on_cancel(turn, instance, "the start was cancelled; what it began is stopped"):
        return
    requested_state = instance.pending_stop.requested_state
    if requested_state is not None:
        reason = "an operator cancelled the start; what it began is stopped"
        begin_stop(turn, instance, Purpose.OPERATOR, requested_state, reason, kind="operator")
        return
    if event.outcome in (ActionResult.NOT_RUN, ActionResult.UNSTORED):
        # Pause longer if the store failed: a full or dead disk stays so, and retries would fill the journal.
        # On a degraded node, quick retries would also take the processor from a guardian that is starting.
        may_pass_soon = event.outcome is ActionResult.NOT_RUN and not turn.state.degraded_reason
        timeout_s = turn.config.longest_timeout_s
        retry_pause_s = beat_interval_for([timeout_s]) if may_pass_soon else timeout_s
        change_state(turn, next_start.pause(instance, turn.now + retry_pause_s), State.STOPPED, event.detail)
        return
    problem = _start_problem(event)
    killed_at = instance.next_start.guardian_killed_at
    instance = next_start.note_guardian_kill(instance, None)
    was_killed = killed_at is not None and turn.now < killed_at + turn.config.longest_timeout_s
    if was_killed and event.outcome is ActionResult.FAILED:
        # This start began while the guardian was still killing the previous instance, and may have been hit.
        stop_for_lease(turn, instance, f"the guardian may have ended this start, too{_detail_of(event)}", "")
        return
    if problem is not None:
        failed_start.on_start_failed(turn, instance, action, event, problem)
        return
    freeze = instance.pending_stop.freeze
    if freeze is None:
        change_state(turn, instance, State.STARTED, "the start action succeeded")
        return
    change_state(turn, replace(instance, freeze=freeze), State.FROZEN_START, freeze.reason)


def _needs_no_stop(turn: Turn, instance: Instance, event: ActionFinished) -> bool:
    """Tell whether only the lease's end has cancelled a start, and nothing of the service is active."""
    # Hundreds of needless stops would take the little time that the running services have for theirs.
    stop = instance.pending_stop
    if stop.cancelled_for is not Purpose.LEASE or not turn.state.lease.is_expired:
        return False
    if stop.requested_state is not None or instance.disk_loss.freeze is not None:
        return False
    return (event.was_withdrawn or event.outcome is ActionResult.NOT_RUN) and instance.resources is Avail.DOWN


def _was_killed(event: ActionFinished) -> bool:
    """Tell whether an action's worker died before it had reported a result."""
    return (event.outcome, event.avail, event.exit_status) == (ActionResult.FAILED, Avail.UNKNOWN, 0)


def _start_problem(event: ActionFinished) -> str | None:
    """Return why a finished start counts as failed; None if it succeeded."""
    # The exit status is no proof of success: an agent may return 0 after a start script has failed.
    if event.outcome is not ActionResult.DONE:
        return f"the start action {event.outcome.value}{_detail_of(event)}"
    if event.avail in (Avail.DOWN, Avail.MIXED):
        return f"the start action succeeded, but not everything is up{_detail_of(event)}"
    return None


def _on_stop_finished(turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished) -> None:
    """Process the end of a stop: it has failed if resources are still active, whatever its exit status."""
    # If the guardian's time for a stop is over, that is why the stop did not run, and a verify follows.
    was_skipped = event.outcome is ActionResult.NOT_RUN
    was_refused = was_skipped and stop_verb(turn, instance, action.purpose) is ActionVerb.STOP
    if was_refused and recover_failed_stop(turn, instance, action, event):
        return
    has_failed_copy = action.copies_to and event.exit_status == NOT_COPIED and not was_skipped
    if has_failed_copy:
        if recover_failed_copy(turn, instance, action, event):
            return
        instance = turn.instances[instance.service]
    elif event.outcome is ActionResult.DONE:
        instance = copy_gaps.close_gaps(turn, instance, action.copies_to)
    # If the stop's worker died, repeat the stop, but only once.
    if _was_killed(event) and action.started_at == instance.since and action.purpose not in URGENT_PURPOSES:
        _repeat_stop(turn, instance, action)
        return
    if event.avail is Avail.UNKNOWN and action.verb is ActionVerb.STOP:
        # The stop gave no result: it was killed at its time limit, or by the guardian, which runs its own
        # stop. Run a verify, which waits for any running action and then reports the status.
        turn.run(instance, ActionVerb.VERIFY, action.purpose, action.success_state, VERIFY_LIMIT_S)
        return
    problem = _stop_problem(event)
    if problem is not None and instance.pending_stop.is_forced:
        turn.journal(event.service, "action", "the forced stop goes on, and kills what is left", problem)
        instance = pending_stop.mark_forced(instance, is_forced=False)
        _repeat_stop(turn, pending_stop.for_recovery(instance), action)
        return
    if problem is not None and recover_failed_stop(turn, instance, action, event):
        return
    if problem is not None:
        # An unknown status counts as a failed stop too, because resources may still be active.
        if action.success_state is State.START_FAILED:  # this stop cleaned up after a failed start
            instance = instance_health.note_cleanup_problem(instance, event.detail or problem)
            instance = pending_stop.set_outcome(instance, action.success_state, instance.pending_stop.freeze)
        elif action.purpose in PLANNED_STOPS and turn.state.lease.is_expired:
            # The guardian ends the service, so the failure must clear itself as after a stop for the lease.
            instance = pending_stop.set_outcome(instance, action.success_state, instance.pending_stop.freeze)
        change_state(turn, replace(instance, resources=event.avail), State.STOP_FAILED, problem, kind="alarm")
        return
    had_lease = action.purpose is not Purpose.LEASE
    reason = "the stop action succeeded"
    if event.outcome is not ActionResult.DONE or action.verb is not ActionVerb.STOP:
        reason = f"the stop action did not end well, but nothing of it is held here{_detail_of(event)}"
    if action.success_state is State.START_FAILED:
        failed_start.on_undone(turn, instance)
    elif action.purpose is Purpose.SPLIT_BRAIN:
        settle_loser(turn, instance)
    elif action.success_state is State.FROZEN_STOP:
        freeze = _freeze_after_stop(turn, instance, had_lease)
        change_state(turn, replace(instance, freeze=freeze), State.FROZEN_STOP, freeze.reason or reason)
    elif action.purpose is Purpose.LEAVE or not _freeze_if_disks_lost(turn, instance, had_lease):
        if action.purpose is Purpose.SWITCHOVER:
            instance = begin_switchover(turn, instance)
        change_state(turn, instance, State.STOPPED, reason)


def _repeat_stop(turn: Turn, instance: Instance, action: RunningAction) -> None:
    limit_s = turn.config.services[instance.service].stop_limit_s
    verb = stop_verb(turn, instance, action.purpose)
    turn.run(instance, verb, action.purpose, action.success_state, limit_s)


def _freeze_after_stop(turn: Turn, instance: Instance, had_lease: bool = True) -> Freeze:
    """Return the freeze after a stop that an operator or a target ordered."""
    freeze = instance.pending_stop.freeze or instance.freeze or Freeze("", "", "")
    return merge_freezes(freeze, loss_freeze(turn.current(), instance, turn.now, had_lease))


def _freeze_if_disks_lost(turn: Turn, instance: Instance, had_lease: bool = True) -> bool:
    """If another node may have its disks, freeze a stopped service and return True."""
    freeze = loss_freeze(turn.current(), instance, turn.now, had_lease)
    if freeze is None:
        return False
    instance = change_state(turn, replace(instance, freeze=freeze), State.FROZEN_STOP, freeze.reason)
    turn.put(disk_loss.distrust_heartbeats(instance, turn.now + turn.config.longest_timeout_s))
    return True


def _stop_problem(event: ActionFinished) -> str | None:
    """Return why a stop does not count as complete, so that no peer may start; None if it is complete."""
    if event.avail in (Avail.UP, Avail.MIXED):
        still_up_text = _detail_of(event) or (": all of it is still up" if event.avail is Avail.UP else "")
        return f"it still holds something here{still_up_text}"
    if event.avail is Avail.UNKNOWN:
        return f"whether it still holds something here is unknown{_detail_of(event)}"
    if event.avail is Avail.NOT_EVALUATED and event.outcome is not ActionResult.DONE:
        return f"the stop action {event.outcome.value}{_detail_of(event)}"
    return None


def _detail_of(event: ActionFinished) -> str:
    return f": {event.detail}" if event.detail else ""


def _finish_force_stop(turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished) -> None:
    """Finish `force-stop` or `freeze-stop` after the probe; refuse if resources may still be active."""
    waiters = instance.pending
    problem_text = _stop_problem(event)
    if problem_text is None:
        ends_frozen = action.success_state is State.FROZEN_STOP
        instance = replace(instance, freeze=_freeze_after_stop(turn, instance) if ends_frozen else None)
        if ends_frozen or not _freeze_if_disks_lost(turn, instance):
            reason = "an operator says so, and nothing of it is held here"
            change_state(turn, instance, action.success_state, reason, kind="operator")
        return
    freeze = None if instance.pending_stop.final_state is None else instance.pending_stop.freeze
    turn.put(replace(pending_stop.freeze_after(instance, freeze), pending=()))
    for waiter in waiters:
        command = f"svcmgr -s {turn.config.services[instance.service].svcname} --cluster stop"
        advice = f"stop it first ({command}), or: hbmgr force-stop {instance.service} --force"
        turn.reply(waiter.command_id, ExitCode.REFUSED, f"{instance.service}: {problem_text}: {advice}")

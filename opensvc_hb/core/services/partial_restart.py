"""Checks that all of a service is up, if an operator orders `on` although it is started here.

The application may have died since the last check. So it is checked before the answer, and what is down is
started. A service that is frozen while started, was only declared to run, or may have to end is only checked.

An operator on another node learns the result, and what is still down (`Entry.problem`). If nothing could be
started, the start has failed like any other, and another node tries.

The same happens if a service was started from half a file, once the file is again as the last owner had it.
"""

from opensvc_hb.core.lifecycle.startup import VERIFY_LIMIT_S
from opensvc_hb.core.model.events import ActionFinished
from opensvc_hb.core.model.instance import Instance, Purpose, RunningAction, obstacle
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import START_VERBS, UP, ActionVerb, Avail, State, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.queries.summarise import failed_resources_text
from opensvc_hb.core.queries.takeover_candidates import refusal
from opensvc_hb.core.rules import retry
from opensvc_hb.core.services import remote_switch
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.services.resource_monitor import begin_by
from opensvc_hb.core.turn import Turn, change_state
from opensvc_hb.core.writers import instance_health, next_start
from opensvc_hb.errors import ExitCode


def probe_if_requested(turn: Turn, name: str) -> None:
    """Probe a started service if an operator has ordered `on` or `start` and no action is running."""
    instance = turn.instances[name]
    file_digest = turn.config.services[name].file
    if file_digest and file_digest == instance.next_start.awaited_file and instance.state is State.STARTED:
        instance = turn.put(next_start.request_retry(next_start.await_service_file(instance, "")))
    has_no_action = instance.action is None and instance.verified and not turn.is_stopping
    if instance.next_start.retry_requested and instance.state in UP and has_no_action:
        turn.run(instance, ActionVerb.VERIFY, Purpose.REPAIR, instance.state, VERIFY_LIMIT_S)


def on_file_changed(turn: Turn, instance: Instance, old_digest: str) -> None:
    """Await the old file if it changed during a start: a worker reads the file sooner than the daemon."""
    just_started = instance.state is State.STARTED and turn.now < instance.since + 2.0
    if (just_started or instance.state is State.STARTING) and not instance.next_start.awaited_file:
        turn.put(next_start.await_service_file(instance, old_digest))


def on_repair_finished(
    turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished, was_cancelled: bool
) -> None:
    """After the probe, start the resources that are down; otherwise answer the waiting operators."""
    still_down = event.avail in (Avail.DOWN, Avail.MIXED)
    if still_down and action.verb is ActionVerb.VERIFY and _may_repair(turn, instance):
        service = turn.config.services[instance.service]
        turn.journal(instance.service, "operator", "what is down of it is started", event.detail)
        deadline = begin_by(turn, instance)
        turn.run(instance, ActionVerb.START, Purpose.REPAIR, instance.state, service.start_limit_s, deadline)
        return
    if event.avail is Avail.DOWN and action.verb is ActionVerb.START and instance.state is State.STARTED:
        instance = retry.note_failure(turn.current(), instance, turn.now, event.exit_status)
        reason = f"nothing of it was up, and it could not be started: {event.detail}"
        change_state(turn, instance, State.START_FAILED, reason, kind="alarm")
        return
    reports = instance.health.failed_resources
    if still_down or event.avail is Avail.UNKNOWN:
        detail = "another command cancelled the start of what was down" if was_cancelled else event.detail
        reports = (ResourceStatus("", Status.DOWN if still_down else Status.UNKNOWN, (detail,)),)
    elif event.avail is Avail.UP:
        reports = instance_health.addresses_without_link(instance)  # this probe counts them as up
    instance = instance_health.note_failures(instance, reports, instance.health.all_up)
    _answer_operators(turn, instance, has_started=action.verb is ActionVerb.START)


def _answer_operators(turn: Turn, instance: Instance, has_started: bool) -> None:
    """End the repair, and tell those who wait for it what is still down."""
    others = tuple(waiter for waiter in instance.pending if waiter.verb not in {*START_VERBS, Verb.SWITCH})
    start_waiters = [waiter for waiter in instance.pending if waiter not in others]
    instance = turn.put(replace(next_start.request_retry(instance, False), pending=others))
    turn.send()
    failure_text = failed_resources_text(instance)
    for waiter in start_waiters:
        succeeded = not failure_text or waiter.verb is Verb.FREEZE_START  # a freeze needs nothing to be up
        exit_code = ExitCode.DONE if succeeded and waiter.verb is not Verb.SWITCH else ExitCode.FAILED
        reply_text = waiter.reply_after_probe or waiter.note
        if failure_text:
            reply_text += f"; but {failure_text}"
        elif has_started and exit_code is ExitCode.DONE:
            reply_text += "; what was down of it was started"
        turn.reply(waiter.command_id, exit_code, f"{instance.service}: {reply_text}")


def _may_repair(turn: Turn, instance: Instance) -> bool:
    service = turn.config.services[instance.service]
    is_refused = obstacle(service, instance) or refusal(turn.state, instance.service)
    if instance.state is not State.STARTED or instance.health.force_started or is_refused:
        return False
    if remote_switch.is_requested(turn, instance):
        return False  # the switch would cancel the repair at once
    return matching_rule(turn.current(), instance, turn.now).allows_changes

"""A command that a service's file wants run before or after an action on a resource.

A failure is logged; that of a blocking trigger, which the later agents have, stops the action. Called by
`resource_step` and `sync/action`.
"""

from __future__ import annotations

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.linux.process.secret_words import without_quotations

TRIGGER_LIMIT_S = 300.0  # time limit of a sync's trigger; the others use the start or stop timeout


def run_triggers(resource: ServiceResource, phase: str, verb: str, dry_run: bool = False) -> bool:
    """Run the triggers before (`pre`) or after (`post`) a verb; False if the blocking one failed."""
    run_trigger(resource, f"{phase}_{verb}", dry_run)
    return run_trigger(resource, f"blocking_{phase}_{verb}", dry_run)


def run_trigger(member: ServiceResource, name: str, dry_run: bool = False) -> bool:
    """Run one trigger, such as `pre_start`, if the resource has it; tell whether it succeeded."""
    argv = member.triggers.get(name, ())
    if not argv:
        return True
    context = member.resource.context
    if dry_run:
        context.info(f"exec trigger {list(argv)}")
        return True
    context.info(f"exec trigger {argv[0]}")  # log no arguments: they may be passwords
    verb = name.rpartition("_")[2]
    timeout_s = context.limit_s(verb) if verb in ("start", "stop") else TRIGGER_LIMIT_S
    try:
        trigger_result = context.run(argv, timeout_s=timeout_s, environment=dict(context.environment))
    except ActionError as error:
        context.error(str(error))
        return False
    if trigger_result.status != 0:
        if name.startswith("blocking_"):  # the action fails; the alarm shows this one log line
            last_line = (
                without_quotations(trigger_result.stderr or trigger_result.stdout).strip().splitlines()[-1:]
            )
            context.error(": ".join([f"{name} exited with {trigger_result.status}", *last_line]))
        if trigger_result.stdout or not trigger_result.stderr:
            context.error(f"command failed with stdout:\n{trigger_result.stdout}")
        if trigger_result.stderr:
            context.error(f"stderr:\n{trigger_result.stderr}")
        return False
    if trigger_result.stdout:
        context.info(f"output:\n{trigger_result.stdout}")
    if trigger_result.stderr:
        context.warning(f"stderr:\n{trigger_result.stderr}")
    return True

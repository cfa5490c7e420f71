"""What does `check = COMMAND` say of an application? It means the same for units, scripts and containers."""

from __future__ import annotations

import os

from opensvc_hb.agent.resource import ActionError, Resource, Status
from opensvc_hb.linux.process.secret_words import without_quotations

CHECK_LIMIT_S = 10.0
_CANNOT_RUN_CODES = (126, 127)  # a shell reports so that a program cannot be run


def status_of_exit(exit_code: int) -> Status:
    if exit_code in _CANNOT_RUN_CODES:
        return Status.WARN
    return Status.UP if exit_code == 0 else Status.DOWN


def checked_status(resource: Resource, status: Status) -> Status:
    """Return the status; a resource that is up but fails its check counts as down."""
    check_argv = resource.options.get("check")
    if check_argv is None or status is not Status.UP or resource.is_elsewhere:
        return status
    if not os.access(check_argv[0], os.X_OK):
        return resource.report(Status.WARN, f"check: {check_argv[0]} cannot be run")
    try:
        result = resource.context.run(check_argv, CHECK_LIMIT_S)
    except ActionError as error:
        return resource.report(Status.DOWN, f"it runs, and does not answer: {error}")
    if result.status != 0:
        out_tail = " ".join(without_quotations(result.stderr or result.stdout).split())[-160:]
        resource.say(f"it runs, and its check ends with {result.status}{f': {out_tail}' if out_tail else ''}")
    return status_of_exit(result.status)


def check_programs(resource: Resource) -> tuple[tuple[str, str], ...]:
    """Return the check's part of `Resource.programs`."""
    check_argv = resource.options.get("check")
    return () if check_argv is None else (("check", check_argv[0]),)

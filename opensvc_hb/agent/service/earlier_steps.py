"""Decides whether a start itself may repair what a check has found, before the start needs it.

Nobody knows what a site's trigger does: it may log in to a disk array, or create an interface or a program.
So an error after a trigger is only a prediction. It becomes unknown, which refuses no switch and which a
person can accept. Changes nothing. Called by `prerequisites`.
"""

from __future__ import annotations

from typing import Iterator, NamedTuple, Sequence

from opensvc_hb.agent.resource import Names, Severity
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.order import start_sequence
from opensvc_hb.agent.service.presence import NEEDED_AFTER_START, Provided, program_finding
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux.tracking.data_paths import is_below

_START = "start"
_STEPS = ("pre_start", "blocking_pre_start", _START, "post_start", "blocking_post_start")  # of one resource
_EMPTY_AT_BOOT = ("/run", "/var/run", "/dev/shm")  # noqa: S108  # only compared with names


class _Step(NamedTuple):
    member: ServiceResource
    name: str  # one of `_STEPS`


def qualified(
    finding: DriverFinding,
    name: str,  # the object that the finding is about; "" if a driver does not say so
    member: ServiceResource,
    services: Sequence[Service],  # the resource's service, and then those that start on its node before it
    provided: Provided,
) -> DriverFinding:
    """Return a resource's finding; as unknown if an earlier step of the start may remove its cause."""
    for step in _steps_before(member, finding.keyword, services):
        if _may_provide(step, name, provided):
            cause = f"unless {step.name} of {step.member.rid} changes that, {finding.cause}"
            return finding._replace(cause=cause, severity=Severity.UNKNOWN)
    return finding


def _steps_before(member: ServiceResource, keyword: str, services: Sequence[Service]) -> Iterator[_Step]:
    """Yield the steps that have run when a resource uses one of its keywords."""
    own_step = keyword if keyword in (*_STEPS, *NEEDED_AFTER_START) else _START
    for service in reversed(services):
        for earlier in start_sequence(service):
            for name in _STEPS:
                if earlier.resource is member.resource and name == own_step:
                    return
                yield _Step(earlier, name)


def _may_provide(step: _Step, name: str, provided: Provided) -> bool:
    if step.name == _START:
        return step.member.group in ("app", "container") and is_below(name, _EMPTY_AT_BOOT)
    argv = step.member.triggers.get(step.name)
    if not argv:
        return False
    return program_finding(argv[0]) is None or provided.covers(Names.PROGRAM, argv[0])

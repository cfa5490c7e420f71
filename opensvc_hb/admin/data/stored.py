"""Finds a service's unfinished changes on this node, and decides whether a command may continue one."""

import os
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.admin.change import Difference, ServiceChange
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host.services import own_file_text
from opensvc_hb.admin.service_text import quoted, values_of
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.disk_layout import bind_source
from opensvc_hb.node.json_records import read_record
from opensvc_hb.node.paths import Root
from opensvc_hb.node.stored_plans import StoredPlan, stored_plans


class Interrupted(NamedTuple):
    """The change of a command that has not finished."""

    plan: StoredPlan
    change: ServiceChange


def interrupted_changes(root: Root, service: str) -> Iterator[Interrupted]:
    for plan in stored_plans(root):
        if plan.subject != service or not plan.decisions.get("text"):
            continue
        try:
            change = read_record(ServiceChange, {**plan.decisions, "service": service})
        except ValueError as error:
            raise StepFailed(f"{plan.path} cannot be read ({error}): repair it, or delete it") from None
        yield Interrupted(plan, change)


def is_under_way(change: ServiceChange, own_text: str) -> bool:
    """Tell whether a change of a service that exists has written the file, or has renamed a directory."""
    if change.layout is not None:
        return change.layout.is_in(own_text)
    if change.difference is Difference.MORE_DIRECTORIES:
        sources = [quoted(bind_source(change.mount, folder)) for folder in change.directories]
        return values_of(own_text).issuperset(sources)
    old_folders = [Path(os.path.realpath(folder) + change.suffix) for folder in change.directories]
    return own_text == change.text or any(folder.exists() for folder in old_folders)


def _is_current(change: ServiceChange, own_text: str) -> bool:
    """A plan is outdated if somebody has edited the file since. A move of directories fits any file."""
    if not own_text:
        return change.is_new_service
    if change.difference is Difference.MORE_DIRECTORIES:
        return True
    if change.layout is not None:
        return change.layout.is_in(own_text) or change.layout.new_text(own_text) == change.former_text
    return change.applies_to(own_text)


def continued_change(
    session: Session, verb: str, service: str, is_meant: Callable[[ServiceChange], bool]
) -> ServiceChange | None:
    """Return the decisions that this command continues; refuse if another command has to finish first."""
    own_text = own_file_text(session.root, service)
    continued = None
    for plan, change in interrupted_changes(session.root, service):
        if not _is_current(change, own_text):
            continue
        if plan.verb == verb and is_meant(change):
            line = shlex.join(
                ["hbmgr", *(word for word in plan.command if word not in ("--start", "--sync"))]
            )
            session.report(f"an earlier {line} was interrupted: this one continues it")
            continued = change
        elif not change.is_new_service and is_under_way(change, own_text):
            raise Refused(f"an earlier command was interrupted: first repeat {plan.fix.line}")
        elif plan.verb == verb and change.is_new_service and own_text:
            remedy = f"finish it with {plan.fix.line}, or give it up with hbmgr remove {service}"
            raise Refused(f"an interrupted command has written {service} with other settings: {remedy}")
        elif plan.verb == verb and change.restarts:
            problem = f"an earlier {plan.fix.line} was interrupted, and may have stopped {change.called}"
            session.report(f"warning: {problem}; this command takes its place")
    return continued

"""A service runs, and its file has changed since it was started: what makes it what the file says now?

New resources are started. Removed or disabled resources are stopped with their old settings. A resource that
now names another object (address, device) must be stopped and started again, which needs the operator's
consent. All other changes apply from the next start.

Called by `cli/sync_commands` before the file is sent: another node that took the service over would start it
so.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, Mapping, NamedTuple, Optional

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import START, STOP, Options
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.service.early_processes import hidden_files_error
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.agent.support import saved_config
from opensvc_hb.agent.support.progress import Progress
from opensvc_hb.linux.tracking.started_flag import is_started

_PASSIVE_GROUPS = ("hb", "sync")  # families whose resources start nothing


class FileChanges(NamedTuple):
    """The changes in a file since its service was started; those in `deferred` apply from the next start."""

    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    replaced: tuple[tuple[str, str, str], ...] = ()
    deferred: tuple[str, ...] = ()


def diff_services(started: Service, current: Service) -> FileChanges:
    before, after = _active_members(started), _active_members(current)
    replaced: list[tuple[str, str, str]] = []
    deferred: list[str] = []
    for rid in [rid for rid in before if rid in after]:
        old, updated = before[rid].resource, after[rid].resource
        if (type(old), old.label, tuple(old.holds())) != (
            type(updated),
            updated.label,
            tuple(updated.holds()),
        ):
            replaced.append((rid, old.label, updated.label))
        elif old.options != updated.options:
            deferred.append(rid)
    added = tuple(rid for rid in after if rid not in before)
    removed = tuple(rid for rid in before if rid not in after)
    return FileChanges(added, removed, tuple(replaced), tuple(deferred))


def _active_members(service: Service) -> Mapping[str, ServiceResource]:
    members = (m for m in service.members if m.group not in _PASSIVE_GROUPS and not m.disable)
    return {member.rid: member for member in members}


def apply_changes(
    loader: Loader,
    service: Service,
    options: Options,
    confirm: Callable[[str], bool],
    progress: Optional[Progress] = None,
) -> Optional[int]:
    """Adapt a running service to its changed file; return None if the sync may go on, else an exit code.

    A replaced resource is restarted only if `options.rids` names it or `confirm` returns True.
    """
    started = loader.started_version(service.name)
    if started is None:
        return _catch_up(loader, service, options.dry_run, progress)
    log, diff = loader.log(service.name), diff_services(started, service)
    refusal = hidden_files_error(tuple(_active_members(service).values()), started)
    if refusal:
        log.error(refusal)
        return 1
    for rid in diff.deferred:
        log.info(f"{rid} has changed: that holds from its next start on")
    confirmed = {m.rid for m in service.members if any(m.is_named(rid) for rid in options.rids)}
    for rid, old, updated in diff.replaced:
        change = f"{rid} runs as {old}, and is {updated} in its file"
        if rid not in confirmed and not confirm(change):
            command = f"svcmgr -s {service.name} syncnodes --force --rid {rid}"
            log.error(f"{change}: nothing was done; to have it stopped and started again: {command}")
            return 1
    redo = tuple(rid for rid, _was, _becomes in diff.replaced)
    for verb, svc, rids in ((STOP, started, (*diff.removed, *redo)), (START, service, (*diff.added, *redo))):
        if rids and not _act(loader, svc, verb, rids, options.dry_run, progress):
            log.error(f"'{verb}' of {', '.join(rids)} failed: the file is not sent before that is fixed")
            return 1
    if options.dry_run and (diff.added or diff.removed or redo):
        log.info("then its files are sent")
        return 0
    if not options.dry_run:
        saved_config.save(loader.root, service.name, Path(service.path))
    return None


def _catch_up(loader: Loader, service: Service, dry_run: bool, progress: Optional[Progress]) -> Optional[int]:
    """Start the down resources of a service that another agent or an older release started."""
    if is_started(loader.root, service.name) or evaluate(loader, service).totals.avail is Status.UP:
        return None
    instance = loader.ask_daemon({"request": "instance", "service": service.name})
    if instance.get("state") != "STARTED":
        return None
    options = Options(cluster=True, by_hand=True, dry_run=dry_run)
    return run_action(loader, service, START, options, progress) or (0 if dry_run else None)


def _act(
    loader: Loader,
    service: Service,
    verb: str,
    rids: tuple[str, ...],
    dry_run: bool,
    progress: Optional[Progress],
) -> bool:
    loader.log(service.name).info(f"its file has changed since its start: {verb} {', '.join(rids)}")
    options = Options(cluster=True, by_hand=True, dry_run=dry_run, rids=rids)

    def still_runs() -> bool:
        return is_started(loader.root, service.name)

    return run_action(loader, service, verb, options, progress, may_begin=still_runs) == 0

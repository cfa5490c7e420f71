"""A service runs, and its file has changed since it was started: what makes it what the file says now?

New resources are started. Removed or disabled resources are stopped with their old settings. A resource that
now names another object (address, device) must be stopped and started again, which needs the operator's
consent. All other changes apply from the next start.

Called by `cli/sync_commands` before the file is sent: another node that took the service over would start it
so.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, List, Mapping, NamedTuple, Optional, Tuple

from opensvc_hb.agent import as_started
from opensvc_hb.agent.actions import run_action
from opensvc_hb.agent.early_processes import would_hide
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.progress import Progress
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.sequences import START, STOP, Options
from opensvc_hb.agent.service_file.service import Service, ServiceResource
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.linux.started_mark import is_marked

_NOTHING_RUNS = ("hb", "sync")  # families whose resources start nothing


class Renewal(NamedTuple):
    """The changes in a file since its service was started; those in `deferred` apply from the next start."""

    new: Tuple[str, ...] = ()
    gone: Tuple[str, ...] = ()
    others: Tuple[Tuple[str, str, str], ...] = ()
    later: Tuple[str, ...] = ()


def renewal(started: Service, now: Service) -> Renewal:
    before, after = _running(started), _running(now)
    others: List[Tuple[str, str, str]] = []
    later: List[str] = []
    for rid in [rid for rid in before if rid in after]:
        was, becomes = before[rid].resource, after[rid].resource
        if (type(was), was.label, tuple(was.holds())) != (
            type(becomes),
            becomes.label,
            tuple(becomes.holds()),
        ):
            others.append((rid, was.label, becomes.label))
        elif was.options != becomes.options:
            later.append(rid)
    new = tuple(rid for rid in after if rid not in before)
    gone = tuple(rid for rid in before if rid not in after)
    return Renewal(new, gone, tuple(others), tuple(later))


def _running(service: Service) -> Mapping[str, ServiceResource]:
    members = (m for m in service.members if m.group not in _NOTHING_RUNS and not m.disable)
    return {member.rid: member for member in members}


def renew(
    loader: Loader,
    service: Service,
    options: Options,
    agrees: Callable[[str], bool],
    progress: Optional[Progress] = None,
) -> Optional[int]:
    """Adapt a running service to its changed file; return None if the sync may go on, else an exit code.

    A replaced resource is restarted only if `options.rids` names it or `confirm` returns True.
    """
    started = loader.started_otherwise(service.name)
    if started is None:
        return _complete(loader, service, options.dry_run, progress)
    log, found = loader.log(service.name), renewal(started, service)
    refusal = would_hide(tuple(_running(service).values()), started)
    if refusal:
        log.error(refusal)
        return 1
    for rid in found.later:
        log.info(f"{rid} has changed: that holds from its next start on")
    agreed = {m.rid for m in service.members if any(m.is_named(rid) for rid in options.rids)}
    for rid, was, becomes in found.others:
        what = f"{rid} runs as {was}, and is {becomes} in its file"
        if rid not in agreed and not agrees(what):
            command = f"svcmgr -s {service.name} syncnodes --force --rid {rid}"
            log.error(f"{what}: nothing was done; to have it stopped and started again: {command}")
            return 1
    again = tuple(rid for rid, _was, _becomes in found.others)
    for verb, of, rids in ((STOP, started, (*found.gone, *again)), (START, service, (*found.new, *again))):
        if rids and not _act(loader, of, verb, rids, options.dry_run, progress):
            log.error(f"'{verb}' of {', '.join(rids)} failed: the file is not sent before that is fixed")
            return 1
    if options.dry_run and (found.new or found.gone or again):
        log.info("then its files are sent")
        return 0
    if not options.dry_run:
        as_started.keep(loader.root, service.name, Path(service.path))
    return None


def _complete(loader: Loader, service: Service, dry_run: bool, progress: Optional[Progress]) -> Optional[int]:
    """Start the down resources of a service that another agent or an older release started."""
    if is_marked(loader.root, service.name) or evaluate(loader, service).totals.avail is Status.UP:
        return None
    known = loader.ask_daemon({"request": "instance", "service": service.name})
    if known.get("state") != "STARTED":
        return None
    options = Options(cluster=True, by_hand=True, dry_run=dry_run)
    return run_action(loader, service, START, options, progress) or (0 if dry_run else None)


def _act(
    loader: Loader,
    service: Service,
    verb: str,
    rids: Tuple[str, ...],
    dry_run: bool,
    progress: Optional[Progress],
) -> bool:
    loader.log(service.name).info(f"its file has changed since its start: {verb} {', '.join(rids)}")
    options = Options(cluster=True, by_hand=True, dry_run=dry_run, rids=rids)

    def still_runs() -> bool:
        return is_marked(loader.root, service.name)

    return run_action(loader, service, verb, options, progress, may_begin=still_runs) == 0

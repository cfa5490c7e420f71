"""Which requests does one node answer for `hbmgr mount`, `unmount`, `move-data`, and a change of stacks?

While one node has a service's disks, the service is frozen in the agent of every node. That flag outlasts a
boot, and no daemon starts a service that has it. Called by `node_steps`. Each change can be repeated.
"""

from __future__ import annotations

import contextlib

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import START, STOP, Options
from opensvc_hb.agent.adapters.declare import find_conflict
from opensvc_hb.agent.service import change
from opensvc_hb.agent.service.early_processes import DATA_GROUPS
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import frozen, saved_config
from opensvc_hb.agent.support.lock import LOCK_WAIT_S, service_lock
from opensvc_hb.cli.hbmgr.provisioning.application import NewService, keep_stacks
from opensvc_hb.cli.hbmgr.provisioning.directories import LAYOUT_NOTE, StepFailed, state_file
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Done, Judgement, Request
from opensvc_hb.client import DaemonDown
from opensvc_hb.linux.tracking import mount_flag
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query, query_daemon
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import runs_on


def claim(root: Root, node: str, request: Request) -> Done:
    """Freeze a service here for the node that is to mount it; refuse if this node uses the disks."""
    name = request.service
    with service_lock(root, name, LOCK_WAIT_S, "mount"):
        holder = mount_flag.mounting_node(root, name)
        if holder not in ("", request.node):
            raise StepFailed(mount_flag.mounted_text(name, holder))
        if not holder and frozen.service_flag(root, name).exists():
            raise StepFailed(f"somebody has frozen {name} here: svcmgr -s {name} thaw")
        if is_started(root, name):
            raise StepFailed(f"{name} was started here, and not stopped: svcmgr -s {name} --cluster stop")
        if node != request.node:
            _require_unused_storage(root, node, name)
        mount_flag.freeze_for_mount(root, name, request.node)
    return Done()


def release(root: Root, node: str, request: Request) -> Done:
    """Undo `claim`; the flag of an operator, or for another node, stays."""
    if mount_flag.mounting_node(root, request.service) == request.node:
        if state_file(root, request.service, LAYOUT_NOTE).exists():
            raise StepFailed(
                f"the disk's files are being moved: repeat the interrupted hbmgr command on {node}"
            )
        _require_unused_storage(root, node, request.service)
        _declare_stopped(root, node, request.service)
        frozen.thaw(root, request.service)
        _reload(root)  # the daemon must know it before the next `on`
    return Done()


def _declare_stopped(root: Root, node: str, name: str) -> None:
    """Correct a daemon that has started meanwhile, and took the mounts for a running service."""
    with contextlib.suppress(DaemonDown):
        for service in query(root, {"request": "status"})["status"]["services"].values():
            if service["service"] == name and node in runs_on(service):
                order = {
                    "request": "command",
                    "verb": "force-stop",
                    "services": [name],
                    "reason": "hbmgr unmount",
                }
                query(root, order, COMMAND_LIMIT_S)  # the daemon probes first


def _require_unused_storage(root: Root, node: str, name: str) -> None:
    for member in Loader(root, node).service(name).enabled:
        if member.group in DATA_GROUPS and not member.standby:
            for held in member.resource.held():
                raise StepFailed(f"{member.rid} is active here ({held}): release it first")


def act_on_storage(action: str, root: Root, node: str, request: Request) -> Done:
    """Run `startfs` or `stopfs`, with the reservations and the volume groups; `mounts` may choose."""
    lines: list[str] = []
    loader = Loader(root, node, write_log=lines.append)
    service = loader.service(request.service, cluster=True)
    chosen = [it.rid for it in service.enabled if it.resource.options.get("mnt") in (None, *request.mounts)]
    options = Options(
        cluster=True, ignore_frozen=True, by_hand=True, rids=tuple(chosen if request.mounts else ())
    )
    if run_action(loader, service, action, options) != 0:
        raise StepFailed("\n".join([f"{action} has failed:", *map(str.rstrip, lines)]))
    return Done()


def judge_change(root: Root, node: str, request: Request) -> Judgement:
    """Return why this node would not take a new text for a service's file."""
    changed = NewService(root, node, request)
    change.require_valid_config(changed.loader, changed.name, changed.path, changed.text)
    conflict = changed.service and find_conflict(changed.loader, changed.service, changed.config.file)
    return Judgement((conflict.problem,) if conflict else ())


def replace_text(root: Root, node: str, request: Request) -> Done:
    """Replace a service's file unless somebody has edited it, and have the daemon read it."""

    def new_text(text: str) -> str:
        if text not in (request.former_text, request.text):
            raise StepFailed(f"somebody has changed the file of {request.service} meanwhile")
        return request.text

    change.change_file(Loader(root, node), request.service, new_text)
    keep_stacks(root, request)
    _reload(root)
    return Done()


def apply_text(root: Root, node: str, request: Request) -> Done:
    """Replace a service's file; if the service runs here, start its new resources or stop its removed ones.

    The file changes under the service's lock. Otherwise the monitor would find the new resources down.
    """
    name = request.service
    lines: list[str] = []
    loader = Loader(root, node, write_log=lines.append)
    before = loader.started_version(name) or loader.service(name, cluster=True)
    after = loader.check_text(name, loader.path_of(name), request.text).service
    if after is None:
        raise StepFailed(f"the new file of {name} is not valid")
    old_rids = {member.rid for member in before.enabled}
    new_rids = {member.rid for member in after.enabled}
    if old_rids == new_rids or not is_started(root, name):
        return replace_text(root, node, request)

    def replace_while_started() -> bool:
        if not is_started(root, name):
            raise StepFailed(f"{name} has left this node meanwhile")
        replace_text(root, node, request)
        return True

    verb, service = (START, after) if new_rids > old_rids else (STOP, before)
    changed_rids = tuple(sorted(old_rids ^ new_rids))
    options = Options(cluster=True, by_hand=True, rids=changed_rids, is_removal=verb == STOP)
    if run_action(loader, service, verb, options, may_begin=replace_while_started) != 0:
        raise StepFailed("\n".join([f"the {verb} has failed:", *map(str.rstrip, lines)]))
    saved_config.save_config(root, name, service.path)
    _reload(root)  # the daemon and the guardian forget what was stopped
    return Done()


def _reload(root: Root) -> None:
    with contextlib.suppress(DaemonDown):
        query_daemon(root, {"request": "reload"}, COMMAND_LIMIT_S)

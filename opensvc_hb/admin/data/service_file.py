"""Reads, writes, changes and removes a service's file on one node, so that its daemon follows."""

import contextlib

from opensvc_hb.admin.daemon import query_service, reload_daemon
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import installed
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.host.replicas import end_claim
from opensvc_hb.admin.host.services import own_file_text, removed_services_dir, service_files
from opensvc_hb.admin.kinds.compose import keep_stacks
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import START, STOP, Options
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.change import (
    NEW_FILE_MODE,
    change_file,
    create_file,
    file_mode,
    link_svcmgr_command,
)
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import forget_local_data
from opensvc_hb.agent.service.parted_stacks import services_by_project
from opensvc_hb.agent.support import saved_config
from opensvc_hb.client import DaemonDown
from opensvc_hb.errors import HbError
from opensvc_hb.linux.storage.last_disks import forget_last_disks
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query_daemon
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import CLUSTER_SUFFIX
from opensvc_hb.node.tried_disks import forget_outcome
from opensvc_hb.parsing.ini import read


@request("service file")
def read_service_file(root: Root, node: str, service: str) -> str:
    return own_file_text(root, service)


@request("service write")
def write_service_file(
    root: Root,
    node: str,
    service: str,
    text: str,
    definition: str = "",  # a virtual machine's XML definition, for a node that lacks it
    stacks: tuple[str, ...] = (),  # the encoded descriptions of its compose projects
) -> None:
    """Write a new service's file with its links, and have the daemon read it."""
    new_service = NewService(root, node, service, text)
    end_claim(root, service)
    if not service_files(root, service):  # somebody may have deleted an earlier service's file
        forget_last_disks(str(root.var), service)
    if definition:
        for kind in APPLICATION_KINDS.values():
            kind.define(new_service, definition)
    if new_service.agent is not None:
        installed.make_links(new_service.agent, new_service.config)
        # Agent 2.1 may have fetched the file from another node already, and then freezes the service.
        replace_file(new_service.path, text.encode(), file_mode(text, new_service.path, NEW_FILE_MODE))
    else:
        keep_stacks(root, stacks)
        if own_file_text(root, service) != text:
            create_file(new_service.loader, new_service.name, text, new_service.path.suffix)
        link_svcmgr_command(root, new_service.name)
    with contextlib.suppress(DaemonDown):
        # The reload reports a failure if any file has an error, even another service's.
        reply = query_daemon(root, {"request": "reload"}, COMMAND_LIMIT_S)
        if not reply.get("ok") and not query_service(root, new_service.name):
            reason = reply.get("error") or reply.get("text")
            raise StepFailed(f"the daemon does not take the service: {reason}")
    if new_service.agent is not None:
        remove_file(new_service.agent.service_flag(new_service.name))


@request("service remove")
def remove_service_file(
    root: Root,
    node: str,
    service: str,
    keep: bool = False,  # True to keep a copy, in which a later `add` finds the data
) -> None:
    """Remove a service's file and the links to the command; data and logs stay."""
    agent = choose_agent(root).active
    owners = services_by_project(Loader(root, node))
    paths = service_files(root, service)
    for path in paths:
        with contextlib.suppress(HbError):  # if the file is invalid, we cannot know its links
            if agent is not None:
                installed.remove_links(agent, ResolvedConfig(read(path, known=KEYS), service, node))
        if keep:
            removed_services_dir(root).mkdir(0o700, parents=True, exist_ok=True)
            replace_file(removed_services_dir(root) / path.name, path.read_bytes(), 0o600)
        remove_file(path)
    for link in (root.etc / f"{service}{suffix}" for suffix in ("", CLUSTER_SUFFIX, ".stonith")):
        if link.is_symlink():
            link.unlink()
    reload_daemon(root, removed=[service])
    forget_local_data(root, service)
    forget_outcome(root, service)
    keep_stacks(root, (), [project for project, owner in owners.items() if owner == service])
    forget_last_disks(str(root.var), service)


@request("service replace")
def replace_service_file(
    root: Root,
    node: str,
    service: str,
    former_text: str,
    text: str,
    stacks: tuple[str, ...] = (),  # the encoded descriptions of new compose projects
    leaving: tuple[str, ...] = (),  # the compose projects that the new text no longer has
) -> None:
    """Replace a service's file unless somebody has edited it, and have the daemon read it."""

    def new_text(present_text: str) -> str:
        if present_text not in (former_text, text):
            raise StepFailed(f"somebody has changed the file of {service} meanwhile")
        return text

    change_file(Loader(root, node), service, new_text)
    keep_stacks(root, stacks, leaving)
    reload_daemon(root)


@request("service apply")
def apply_service_file(
    root: Root,
    node: str,
    service: str,
    former_text: str,
    text: str,
    stacks: tuple[str, ...],
    leaving: tuple[str, ...],
) -> None:
    """Replace a service's file; if the service runs here, start its new resources or stop its removed ones.

    The file changes under the service's lock. Otherwise the monitor would find the new resources down.
    """
    replacing = replace_service_file(service, former_text, text, stacks, leaving)

    def replace_while_started() -> bool:
        if not is_started(root, service):
            raise StepFailed(f"{service} has left this node meanwhile")
        replacing.answer(root, node)
        return True

    lines: list[str] = []
    loader = Loader(root, node, write_log=lines.append)
    before = loader.started_version(service) or loader.service(service, cluster=True)
    after = loader.check_text(service, loader.path_of(service), text).service
    if after is None:
        raise StepFailed(f"the new file of {service} is not valid")
    old_rids = {member.rid for member in before.enabled}
    new_rids = {member.rid for member in after.enabled}
    if old_rids == new_rids or not is_started(root, service):
        replacing.answer(root, node)
        return
    action, version = (START, after) if new_rids > old_rids else (STOP, before)
    changed_rids = tuple(sorted(old_rids ^ new_rids))
    options = Options(cluster=True, by_hand=True, rids=changed_rids, is_removal=action == STOP)
    if run_action(loader, version, action, options, may_begin=replace_while_started) != 0:
        raise StepFailed("\n".join([f"the {action} has failed:", *map(str.rstrip, lines)]))
    saved_config.save_config(root, service, version.path)
    reload_daemon(root)  # the daemon and the guardian forget what was stopped

"""Reads, writes, changes and removes a service's file on one node, so that its daemon follows."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from functools import partial

from opensvc_hb.admin.daemon import query_service, reload_daemon
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import installed
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.host.replicas import end_claim
from opensvc_hb.admin.host.services import own_file_text, removed_services_dir, service_files
from opensvc_hb.admin.kinds.compose import keep_stacks
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.nodes.request import Request
from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import START, STOP, Options
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.monitoring.parted_stacks import services_by_project
from opensvc_hb.agent.service.change import (
    NEW_FILE_MODE,
    change_file,
    create_file,
    file_mode,
    link_svcmgr_command,
)
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import forget_local_data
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


@dataclass(frozen=True)
class FileText:
    """The reply to `ReadFile`."""

    text: str  # empty if the node has no file


@dataclass(frozen=True)
class Written:
    """The reply to `WriteFile`."""

    path: str = ""


@dataclass(frozen=True)
class Removed:
    """The reply to `RemoveFile`."""

    removed: tuple[str, ...] = ()


@dataclass(frozen=True)
class ReadFile(Request[FileText]):
    """Return the text of a service's file."""

    verb = "service file"

    service: str

    def answer(self, root: Root, node: str) -> FileText:
        return FileText(own_file_text(root, self.service))


@dataclass(frozen=True)
class WriteFile(Request[Written]):
    """Write a new service's file with its links, and have the daemon read it."""

    verb = "service write"

    service: str
    text: str
    definition: str = ""  # a virtual machine's XML definition, for a node that lacks it
    stacks: tuple[str, ...] = ()  # the encoded descriptions of its compose projects

    def answer(self, root: Root, node: str) -> Written:
        service = NewService(root, node, self.service, self.text)
        end_claim(root, self.service)
        if not service_files(root, self.service):  # somebody may have deleted an earlier service's file
            forget_last_disks(str(root.var), self.service)
        if self.definition:
            for kind in APPLICATION_KINDS.values():
                kind.define(service, self.definition)
        if service.agent is not None:
            installed.make_links(service.agent, service.config)
            # Agent 2.1 may have fetched the file from another node already, and then freezes the service.
            replace_file(service.path, self.text.encode(), file_mode(self.text, service.path, NEW_FILE_MODE))
        else:
            keep_stacks(root, self.stacks)
            if own_file_text(root, self.service) != self.text:
                create_file(service.loader, service.name, self.text, service.path.suffix)
            link_svcmgr_command(root, service.name)
        with contextlib.suppress(DaemonDown):
            # The reload reports a failure if any file has an error, even another service's.
            reply = query_daemon(root, {"request": "reload"}, COMMAND_LIMIT_S)
            if not reply.get("ok") and not query_service(root, service.name):
                reason = reply.get("error") or reply.get("text")
                raise StepFailed(f"the daemon does not take the service: {reason}")
        if service.agent is not None:
            remove_file(service.agent.service_flag(service.name))
        return Written(str(service.path))


@dataclass(frozen=True)
class RemoveFile(Request[Removed]):
    """Remove a service's file and the links to the command; data and logs stay."""

    verb = "service remove"

    service: str
    keep: bool = False  # True to keep a copy, in which a later `add` finds the data

    def answer(self, root: Root, node: str) -> Removed:
        name = self.service
        agent = choose_agent(root).active
        owners = services_by_project(Loader(root, node))
        paths = service_files(root, name)
        for path in paths:
            with contextlib.suppress(HbError):  # if the file is invalid, we cannot know its links
                if agent is not None:
                    installed.remove_links(agent, ResolvedConfig(read(path, known=KEYS), name, node))
            if self.keep:
                removed_services_dir(root).mkdir(0o700, parents=True, exist_ok=True)
                replace_file(removed_services_dir(root) / path.name, path.read_bytes(), 0o600)
            remove_file(path)
        for link in (root.etc / f"{name}{suffix}" for suffix in ("", CLUSTER_SUFFIX, ".stonith")):
            if link.is_symlink():
                link.unlink()
        reload_daemon(root, removed=[name])
        forget_local_data(root, name)
        forget_outcome(root, name)
        keep_stacks(root, (), [project for project, owner in owners.items() if owner == name])
        forget_last_disks(str(root.var), name)
        return Removed(tuple(map(str, paths)))


@dataclass(frozen=True)
class ReplaceFile(Request[None]):
    """Replace a service's file unless somebody has edited it, and have the daemon read it."""

    verb = "service replace"

    service: str
    former_text: str
    text: str
    stacks: tuple[str, ...] = ()  # the encoded descriptions of new compose projects
    leaving: tuple[str, ...] = ()  # the compose projects that the new text no longer has

    def answer(self, root: Root, node: str) -> None:
        change_file(Loader(root, node), self.service, self._new_text)
        keep_stacks(root, self.stacks, self.leaving)
        reload_daemon(root)

    def _new_text(self, text: str) -> str:
        if text not in (self.former_text, self.text):
            raise StepFailed(f"somebody has changed the file of {self.service} meanwhile")
        return self.text


@dataclass(frozen=True)
class ApplyFile(ReplaceFile):
    """Replace a service's file; if the service runs here, start its new resources or stop its removed ones.

    The file changes under the service's lock. Otherwise the monitor would find the new resources down.
    """

    verb = "service apply"

    def answer(self, root: Root, node: str) -> None:
        name = self.service
        lines: list[str] = []
        loader = Loader(root, node, write_log=lines.append)
        before = loader.started_version(name) or loader.service(name, cluster=True)
        after = loader.check_text(name, loader.path_of(name), self.text).service
        if after is None:
            raise StepFailed(f"the new file of {name} is not valid")
        old_rids = {member.rid for member in before.enabled}
        new_rids = {member.rid for member in after.enabled}
        if old_rids == new_rids or not is_started(root, name):
            super().answer(root, node)
            return
        action, service = (START, after) if new_rids > old_rids else (STOP, before)
        changed_rids = tuple(sorted(old_rids ^ new_rids))
        options = Options(cluster=True, by_hand=True, rids=changed_rids, is_removal=action == STOP)
        may_begin = partial(self._replace_while_started, root, node)
        if run_action(loader, service, action, options, may_begin=may_begin) != 0:
            raise StepFailed("\n".join([f"the {action} has failed:", *map(str.rstrip, lines)]))
        saved_config.save_config(root, name, service.path)
        reload_daemon(root)  # the daemon and the guardian forget what was stopped

    def _replace_while_started(self, root: Root, node: str) -> bool:
        if not is_started(root, self.service):
            raise StepFailed(f"{self.service} has left this node meanwhile")
        super().answer(root, node)
        return True

"""`hbmgr mount SVC` and `hbmgr unmount SVC`: one node gets the disks of a service that is off.

Every node of the service must agree first, and then starts nothing of it (`provisioning/maintenance`). The
nodes are asked in the order of their names, so of two commands at the same time one is refused.
"""

from __future__ import annotations

import argparse
from functools import partial
from typing import Callable, Mapping, Optional

from opensvc_hb.agent.monitoring.disk_layout import META_DIR, bound_directories, data_disk_of
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.add.data_disk import DATA_LOCK, DataDisk
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.arguments import Command, add_value
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.node_steps import REPLY_TIMEOUT_S, Client, SetupRefused, node_clients
from opensvc_hb.cli.hbmgr.provisioning.service_messages import NodeFacts, Parts, Request
from opensvc_hb.cli.hbmgr.provisioning.service_steps import query_service
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.tracking.mount_flag import mounted_text
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import states_of


class Maintenance:
    """A service whose disks a node may mount; `clients` has this node first. Raises SetupRefused."""

    def __init__(self, root: Root, name: str, clients: Mapping[str, Client]) -> None:
        agent = choose_agent(root).active
        if agent is not None:
            raise SetupRefused(f"{agent.name} runs the services here: mount their disks with its commands")
        self.root = root
        self.name = name
        self.node = next(iter(clients))
        self.service = Loader(root, self.node).service(name)
        self.clients = {node: client for node, client in clients.items() if node in self.service.nodes}
        if self.node not in self.clients:
            raise SetupRefused(f"{name} does not run on {self.node}: run this command on one of its nodes")
        self.holder = ""  # the node that has the disks now
        for node, client in self.clients.items():
            parts = query_node(client, "parts", Request(name, limit_s=REPLY_TIMEOUT_S), Parts)
            if parts.mounted_on is None:
                raise SetupRefused(f"{node} has an older release of opensvc-hb: upgrade it first")
            self.holder = self.holder or parts.mounted_on
        if self.holder not in ("", *self.clients):
            remedy = f"if it has unmounted them, run on each node: svcmgr -s {name} thaw --force"
            raise SetupRefused(f"{self.holder} has the disks, and is no node of {name} any more: {remedy}")

    @property
    def mount_points(self) -> list[str]:
        file_systems = [member.resource for member in self.service.enabled if member.group == "fs"]
        return [str(resource.options["mnt"]) for resource in file_systems if "mnt" in resource.options]

    def data_disk(self, suffix: str) -> Optional[DataDisk]:
        """Return the service's first file system on a disk."""
        member = data_disk_of(self.service)
        if member is None:
            return None
        device = member.resource.options["dev"]
        mount = member.resource.options["mnt"]
        bound = tuple(bound_directories(self.service, mount).values())
        return DataDisk(self.root, self.node, self.name, device, mount, True, suffix, bound)

    def file_texts(self) -> dict[str, str]:
        request = Request(self.name, may_exist=True)
        return {
            node: query_node(client, "look", request, NodeFacts).file for node, client in self.clients.items()
        }

    def require_free(self) -> None:
        if self.holder not in ("", self.node):
            raise SetupRefused(mounted_text(self.name, self.holder))

    def require_off(self) -> None:
        if self.holder:  # the service was off then, and no node has started it since
            return
        states = states_of(query_service(self.root, self.name))
        for node in self.clients:
            state = states.get(node, "UNKNOWN")
            if state != "FROZEN_STOP":
                raise SetupRefused(f"{self.name} is {state} on {node}: first run hbmgr off {self.name}")

    def claim_step(self) -> Step:
        undo = None if self.holder else self._release
        return Step(f"keep all nodes from starting {self.name}", self._claim, undo)

    def mount_step(self) -> Step:
        undo = None if self.holder else self.unmount_step().do
        return Step(f"mount its file systems on {self.node}", partial(self._order, self.node, "mount"), undo)

    def unmount_step(self) -> Step:
        holder = self.holder or self.node
        return Step(f"unmount its file systems on {holder}", partial(self._order, holder, "unmount"))

    def release_step(self) -> Step:
        return Step(f"let the nodes start {self.name} again", self._release, is_final=True)

    def _claim(self) -> None:
        for node in sorted(self.clients):
            self._order(node, "claim")
        self.require_off()  # somebody may have typed `on` meanwhile

    def _release(self) -> None:
        """Release the node with the disks first: it refuses while it uses them."""
        for node in dict.fromkeys((self.holder or self.node, *self.clients)):
            self._order(node, "release")

    def _order(self, node: str, step: str) -> None:
        order(self.clients[node], step, Request(self.name, node=self.holder or self.node))


def mount_disks(maintenance: Maintenance, procedure: Procedure) -> ExitCode:
    name = maintenance.name
    if not maintenance.mount_points:
        raise SetupRefused(f"{name} has no file system to mount")
    maintenance.require_free()
    maintenance.require_off()
    procedure.run_steps([maintenance.claim_step(), maintenance.mount_step()])
    procedure.changed = not maintenance.holder
    procedure.report(f"mounted on {maintenance.node}: {' '.join(maintenance.mount_points)}")
    procedure.report(f"No node starts {name} until you type: hbmgr unmount {name}")
    return ExitCode.DONE


def unmount_disks(maintenance: Maintenance, procedure: Procedure) -> ExitCode:
    name = maintenance.name
    if not maintenance.holder:
        procedure.report(f"no node has the disks of {name} for maintenance: nothing to do")
        return ExitCode.DONE
    if len({text.count(f"/{META_DIR}/") for text in maintenance.file_texts().values()}) > 1:
        remedy = "repeat an interrupted hbmgr move-data, or make the files equal"
        raise SetupRefused(f"the nodes' files of {name} mount different directories: {remedy}")
    check_stop(maintenance.root, [name])
    procedure.run_steps([maintenance.unmount_step()._replace(is_final=True), maintenance.release_step()])
    procedure.report(f"unmounted; the service starts with: hbmgr on {name}")
    return ExitCode.DONE


def run_maintenance(
    task: Callable[[Maintenance, Procedure], ExitCode], options: argparse.Namespace, root: Root
) -> ExitCode:
    """Run a command while no other one of this node works on data disks."""
    procedure = Procedure(options)

    def run_locked() -> ExitCode:
        clients = node_clients(root)
        with service_lock(root, DATA_LOCK, 0.0):
            return task(Maintenance(root, options.service, clients), procedure)

    return procedure.run(run_locked)


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")


COMMANDS = {
    name: Command(partial(run_maintenance, task), _add_options, needs_cluster=True, has_json_errors=True)
    for name, task in (("mount", mount_disks), ("unmount", unmount_disks))
}

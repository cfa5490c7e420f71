"""Surveys the nodes for a service whose disks or stacks a command is to change. Changes nothing."""

from collections.abc import Mapping, Sequence
from functools import cached_property

from opensvc_hb.admin.change import Rearrangement
from opensvc_hb.admin.daemon import query_service
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.maintenance import require_off
from opensvc_hb.admin.data.parts import find_parts
from opensvc_hb.admin.data.paths import disk_directory
from opensvc_hb.admin.data.service_file import read_service_file
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.services import services_by_mount_point
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.disk_layout import (
    META_DIR,
    bound_directories,
    data_disk_of,
    is_disk_directory,
    is_in_use,
)
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.agent.service.parted_stacks import projects_of
from opensvc_hb.linux.tracking.mount_flag import mounted_text
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.status_types import runs_on, states_of


class ExistingService:
    """A service of the embedded agent; its `session` has only the service's nodes. Raises Refused."""

    def __init__(self, session: Session, name: str) -> None:
        agent = choose_agent(session.root).active
        if agent is not None:
            raise Refused(f"this needs the embedded agent; with {agent.name}: docs/2-setup/agents.md, Limits")
        self.name = name
        self.service = Loader(session.root, session.node).service(name)
        if session.node not in self.service.nodes:
            raise Refused(f"{name} does not run on {session.node}: run this command on one of its nodes")
        self.session = session.on_nodes(self.service.nodes)
        holders = [parts.mounted_on for parts in self.session.nodes.send_to_all(find_parts(name)).values()]
        self.holder = next(filter(None, holders), None)  # the node that has the disks for maintenance
        if self.holder not in (None, *self.session.nodes.names):
            remedy = f"if it has unmounted them, run on each node: svcmgr -s {name} thaw --force"
            raise Refused(f"{self.holder} has the disks, and is no node of {name} any more: {remedy}")

    @cached_property
    def texts(self) -> Mapping[str, str]:
        """Each node's file."""
        return self.session.nodes.send_to_all(read_service_file(self.name))

    @property
    def own_text(self) -> str:
        return self.texts[self.session.node]

    @property
    def mount_points(self) -> list[str]:
        file_systems = [member.resource for member in self.service.enabled if member.group == "fs"]
        return [str(resource.options["mnt"]) for resource in file_systems if "mnt" in resource.options]

    @property
    def stacks(self) -> list[ServiceResource]:
        rids = projects_of(self.service).values()
        return [member for member in self.service.enabled if member.rid in rids]

    def data_disk(self, suffix: str) -> DataDisk | None:
        member = data_disk_of(self.service)
        if member is None:
            return None
        device = member.resource.options["dev"]
        mount = member.resource.options["mnt"]
        bound = tuple(bound_directories(self.service, mount).values())
        return DataDisk(self.session.root, self.session.node, self.name, device, mount, True, suffix, bound)

    def require_free(self) -> None:
        if self.holder is not None and self.holder != self.session.node:
            raise Refused(mounted_text(self.name, self.holder))

    def require_off(self) -> None:
        if self.holder is None:  # otherwise the service was off then, and no node has started it since
            require_off(self.session, self.name)

    def require_started_here(self) -> None:
        node = self.session.node
        status = query_service(self.session.root, self.name)
        state = states_of(status).get(node, "UNKNOWN")
        running_nodes = runs_on(status)
        if running_nodes and node not in running_nodes:
            remedy = f"run this command there, or first hbmgr switch {self.name} --to {node}"
            raise Refused(f"{self.name} runs on {running_nodes[0]}: {remedy}")
        if state != "STARTED":
            raise Refused(f"{self.name} is {state} on {node}: first run hbmgr on {self.name}")

    def new_layout(
        self, disk: DataDisk, directories: Sequence[str], is_required: bool = False
    ) -> Rearrangement | None:
        """Return the layout for a disk that is to hold several directories; None if it stays as it is."""
        layout = self._needed_layout(disk, directories)
        keyword = None if layout is None else layout.obstacle(self.own_text)
        if keyword is None:
            return layout
        problem = f"the disk stays mounted on {disk.mount}, because {keyword} depends on that place"
        if is_required:
            raise Refused(f"{problem}: remove that line for this command, and adapt it afterwards")
        self.session.report(f"warning: {problem}. Let no deployment delete {disk.mount}/{META_DIR}")
        return None

    def _needed_layout(self, disk: DataDisk, directories: Sequence[str]) -> Rearrangement | None:
        member = data_disk_of(self.service)
        if member is None or is_disk_directory(disk.mount):
            return None
        bound = bound_directories(self.service, disk.mount)
        if bound and disk.is_at_its_place() and not is_in_use(disk.mount):
            return None
        taken = [*services_by_mount_point(self.session.root, self.session.node), *self.mount_points]
        return Rearrangement(member.rid, disk.mount, disk_directory(self.name, [*taken, *directories]), bound)

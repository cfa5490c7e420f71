"""Gives one node the disks of a service that is off, while no node can start it.

Every node of the service must agree first, and freezes the service in its agent. That flag outlasts a boot,
and no daemon starts a service that has it. The nodes are asked in the order of their names, so of two
commands at the same time one is refused.
"""

import contextlib
from collections.abc import Sequence
from typing import NamedTuple

from opensvc_hb.admin.daemon import give_order, nodes_running, query_service, reload_daemon
from opensvc_hb.admin.data.stored import interrupted_changes
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host.services import own_file_text
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.admin.plan import InOrder, On, Step, as_work, forget_plans
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.service.early_processes import DATA_GROUPS
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import frozen
from opensvc_hb.agent.support.lock import LOCK_WAIT_S, service_lock
from opensvc_hb.client import DaemonDown
from opensvc_hb.linux.tracking import mount_flag
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import states_of


@request("service claim")
def claim_disks(
    root: Root,
    node: str,
    service: str,
    holder: str,  # the node that mounts the disks
) -> None:
    """Freeze a service for the node that is to mount it; refuse if another node uses the disks."""
    with service_lock(root, service, LOCK_WAIT_S, "mount"):
        present_holder = mount_flag.mounting_node(root, service)
        if present_holder and present_holder != holder:
            raise StepFailed(mount_flag.mounted_text(service, present_holder))
        if not present_holder and frozen.service_flag(root, service).exists():
            raise StepFailed(f"somebody has frozen {service} here: svcmgr -s {service} thaw")
        if is_started(root, service):
            raise StepFailed(
                f"{service} was started here, and not stopped: svcmgr -s {service} --cluster stop"
            )
        if node != holder:
            _require_unused_storage(root, node, service)
        mount_flag.freeze_for_mount(root, service, holder)


@request("service release")
def release_disks(
    root: Root,
    node: str,
    service: str,
    holder: str,  # the node that had the disks
    ends_move: bool = False,  # True from the command that has moved the disk's files
) -> None:
    """Undo `claim_disks`; the flag of an operator, or for another node, stays."""
    if mount_flag.mounting_node(root, service) == holder:
        if not ends_move:
            require_whole_layout(root, node, service)
        _require_unused_storage(root, node, service)
        _declare_stopped(root, node, service)
        frozen.thaw(root, service)
        reload_daemon(root)  # the daemon must know it before the next `on`
        forget_plans(root, service, ("mount", "unmount"))


def require_whole_layout(root: Root, node: str, name: str) -> None:
    for plan, change in interrupted_changes(root, name):
        if change.layout is not None and change.layout.is_in(own_file_text(root, name)):
            remedy = f"repeat the interrupted command on {node}: {plan.fix.line}"
            raise StepFailed(f"the disk's files are being moved: {remedy}")


def _declare_stopped(root: Root, node: str, name: str) -> None:
    """Correct a daemon that has started meanwhile, and took the mounts for a running service."""
    with contextlib.suppress(DaemonDown):
        if node in nodes_running(root, name):
            give_order(root, "force-stop", name, "hbmgr unmount")  # the daemon probes first


def _require_unused_storage(root: Root, node: str, name: str) -> None:
    for member in Loader(root, node).service(name).enabled:
        if member.group in DATA_GROUPS and not member.standby:
            for held in member.resource.held():
                raise StepFailed(f"{member.rid} is active here ({held}): release it first")


@request("service mount")
def start_disks(root: Root, node: str, service: str, mounts: tuple[str, ...] = ()) -> None:
    """Mount these file systems of a service, or all, with their reservations and volume groups."""
    _act_on_disks(root, node, service, "startfs", mounts)


@request("service unmount")
def stop_disks(root: Root, node: str, service: str) -> None:
    """Undo `start_disks`."""
    _act_on_disks(root, node, service, "stopfs", ())


def _act_on_disks(root: Root, node: str, service: str, action: str, mounts: Sequence[str]) -> None:
    lines: list[str] = []
    loader = Loader(root, node, write_log=lines.append)
    loaded = loader.service(service, cluster=True)
    chosen = [it.rid for it in loaded.enabled if it.resource.options.get("mnt") in (None, *mounts)]
    rids = tuple(chosen if mounts else ())
    options = Options(cluster=True, ignore_frozen=True, by_hand=True, rids=rids)
    if run_action(loader, loaded, action, options) != 0:
        raise StepFailed("\n".join([f"{action} has failed:", *map(str.rstrip, lines)]))


def require_off(session: Session, service: str) -> None:
    """Refuse a service that is not off on each node."""
    states = states_of(query_service(session.root, service))
    for node in session.nodes.names:
        state = states.get(node, "UNKNOWN")
        if state != "FROZEN_STOP":
            raise Refused(f"{service} is {state} on {node}: first run hbmgr off {service}")


class MaintenanceSteps(NamedTuple):
    """The steps by which the first of these nodes gets a service's disks, and gives them back. Pure."""

    service: str
    nodes: Sequence[str]
    holder: str | None  # the node that has the disks already; a failure then leaves them there

    def claim(self) -> Step:
        text = f"keep all nodes from starting {self.service}"
        claims = [On(node, claim_disks(self.service, self.nodes[0])) for node in sorted(self.nodes)]
        if self.holder:
            return Step(text, InOrder(claims))
        # Somebody may have typed `on` since the survey.
        return Step(text, InOrder([*claims, as_work(require_off, self.service)]), self.release().do)

    def mount(self) -> Step:
        node = self.nodes[0]
        undo = None if self.holder else self.unmount().do
        return Step(f"mount its file systems on {node}", On(node, start_disks(self.service)), undo)

    def unmount(self) -> Step:
        holder = self.holder or self.nodes[0]
        text = f"unmount its file systems on {holder}"
        return Step(text, On(holder, stop_disks(self.service)), is_final=True)

    def release(self, ends_move: bool = False) -> Step:
        """The node with the disks comes first: it refuses while it uses them."""
        holder = self.holder or self.nodes[0]
        request = release_disks(self.service, holder, ends_move)
        releases = [On(node, request) for node in dict.fromkeys((holder, *self.nodes))]
        return Step(f"let the nodes start {self.service} again", InOrder(releases), is_final=True)

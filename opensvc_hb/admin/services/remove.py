"""`hbmgr remove SVC`: a service leaves all nodes. Its data stay on its disk, unless the node needs them."""

import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from opensvc_hb.admin.daemon import give_order
from opensvc_hb.admin.data.disk import copies_file
from opensvc_hb.admin.data.parts import Parts, find_parts
from opensvc_hb.admin.data.run import data_lock, run_change
from opensvc_hb.admin.data.service_file import remove_service_file
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.replicas import list_replica_ports
from opensvc_hb.admin.kinds.compose import RESTART_LINE
from opensvc_hb.admin.kinds.table import DISK_KINDS
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, request
from opensvc_hb.admin.plan import InOrder, On, Plan, Step, approve, as_final, as_work, forget_plans, run_plan
from opensvc_hb.admin.ports import closing_steps
from opensvc_hb.admin.services.reservation_trial import end_killed_trial, remove_keys
from opensvc_hb.admin.services.way_back import WayBack, unfinished_way_back, way_back
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.change import BadNameError
from opensvc_hb.agent.service.jobs import guarded_jobs
from opensvc_hb.agent.service.parted_stacks import stacks_of
from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.network.addresses import read_network
from opensvc_hb.linux.network.node_address import parse_ip
from opensvc_hb.linux.tracking.mount_flag import mounted_text
from opensvc_hb.node.atomic_file import remove_file
from opensvc_hb.node.installed_agent import object_path
from opensvc_hb.node.paths import Root

_UNCHANGED_TEXT = "nothing was stopped or removed"


@request("service off")
def turn_off(root: Root, node: str, service: str) -> None:
    give_order(root, "off", service, "hbmgr remove")


@request("service address", REPLY_TIMEOUT_S)
def find_address(root: Root, node: str, address: str) -> bool:
    """Tell whether a node has an address, or that of a host name."""
    wanted = {parse_ip(str(found[4][0])) for found in socket.getaddrinfo(address, None)}
    return any(entry.address in wanted for entry in read_network().addresses)


@request("service require mounts")
def require_mounts(
    root: Root, node: str, service: str, units: tuple[str, ...], mounts: tuple[str, ...]
) -> None:
    """Let units start only while some directories are mounted: a boot would start them on empty ones."""
    DropIns(str(root.run), run).require_mounts(units, mounts)


@request("service block copy")
def block_old_copy(root: Root, node: str, service: str, units: tuple[str, ...]) -> None:
    """Keep units from starting on this node: a boot would start them on a copy that nothing renews."""
    DropIns(str(root.run), run).block_old_copy(units)


@request("service forget")
def forget_service_plans(root: Root, node: str, service: str) -> None:
    forget_plans(root, service)
    remove_file(copies_file(root, service))


def remove_service(session: Session, name: str, leaves_data: bool = False) -> None:
    """Survey all nodes, then stop the service, and remove its file there."""
    if "@" in name and all(map(is_service_name, name.split("@", 1))):
        remedy = f"hbmgr off {name} && om {object_path(name)} delete"
        raise Refused(f"{name} is in a namespace of agent 2.1, which only that agent changes: {remedy}")
    if not is_service_name(name):
        raise BadNameError(name)
    try:
        replies = session.nodes.send_to_all(find_parts(name))
    except HbError as error:
        raise Refused(f"{error}\n{_UNCHANGED_TEXT}") from error
    end_killed_trial(session, name)
    by_node = {node: parts for node, parts in replies.items() if parts.exists}
    unfinished = None if by_node or leaves_data else unfinished_way_back(session, name)
    if unfinished is not None:
        _take_way_back(session, name, by_node, unfinished)
        return
    if not by_node:
        if not session.is_dry_run:
            session.nodes.send_to_all(forget_service_plans(name))
        _close_unused_ports(session, name)
        return
    _require_no_dependents(name, replies)
    session.operator.require_shell_outside(session.root, name)
    back = None if leaves_data else way_back(session, name)
    if back is not None:
        _take_way_back(session, name, by_node, back)
        return
    for parts in replies.values():
        if parts.mounted_on:
            raise Refused(mounted_text(name, parts.mounted_on))
    steps = removal_steps(name, by_node)
    stacks = [stack.resource.label for stack in stacks_of(session.root, name)]
    if not approve(session, steps, None, _UNCHANGED_TEXT):
        return
    if not _may_remove_stacks(session, name, stacks):
        session.report(_UNCHANGED_TEXT)
        return
    run_plan(session, Plan(["remove", name], [name], steps))
    _warn_of_guarded_jobs(session, name)
    if not any(parts.is_loaded for parts in by_node.values()):
        session.report(
            f"{name} is removed. No daemon knew it, so nothing was stopped: look whether it still runs"
        )
        return
    for line in _leftover_data_text(session, name, next(iter(by_node.values()))):
        session.report(line)
    for line in _old_copies_text(by_node):
        session.report(line)
    if stacks:
        session.report("To start a stack with its restart policies, run in its directory:")
        session.report(RESTART_LINE)


def _close_unused_ports(session: Session, name: str) -> None:
    """DRBD goes on replicating a removed service's disk, so its port stays open until that ends."""
    steps = []
    for node, ports in session.nodes.send_to_all(list_replica_ports()).items():
        steps += closing_steps(node, ports.firewall, ports.unused)
    if not steps:
        session.report(f"no node has the service {name}: nothing to do")
    elif approve(session, steps, None, _UNCHANGED_TEXT):
        run_plan(session, Plan(["remove", name], [name], steps))
        session.report(f"no node has the service {name}; the ports that DRBD no longer uses are closed")


def _take_way_back(session: Session, name: str, by_node: Mapping[str, Parts], back: WayBack) -> None:
    # The service is off by then, and its units have their data on this node.
    stopped = {node: replace(parts, is_loaded=False, mounts=()) for node, parts in by_node.items()}
    steps = [*back.before, *removal_steps(name, stopped), *back.after]
    with data_lock(session.root):
        if approve(session, steps, declined_text=_UNCHANGED_TEXT):
            run_change(session, Plan(["remove", name], [name], steps, back.start))
            session.report(back.summary)
            _warn_of_guarded_jobs(session, name)


def _warn_of_guarded_jobs(session: Session, name: str) -> None:
    try:
        jobs = ", ".join(guarded_jobs(session.root.top, name))
    except HbError as error:
        jobs = f"all with that guard (they cannot be listed: {error})"
    if jobs:
        session.report(f"warning: these jobs no longer run: {jobs}")
        session.report(
            f"On the node with the data, delete their guard:  hbmgr status {name} --here || exit 0"
        )


def removal_steps(name: str, by_node: Mapping[str, Parts]) -> list[Step]:
    steps = []
    loaded_node = next((node for node, parts in by_node.items() if parts.is_loaded), None)
    if loaded_node is not None:
        steps.append(Step(f"stop {name} wherever it runs", On(loaded_node, turn_off(name))))
    reserving_text = next(filter(None, (parts.reserving_text for parts in by_node.values())), None)
    if reserving_text is not None:
        steps.append(
            Step("remove the nodes' keys from its disks", as_work(remove_keys, name, reserving_text))
        )
    for node, parts in by_node.items():
        if parts.units and parts.mounts:
            text = f"on {node}, let {', '.join(parts.units)} start only while its data are mounted"
            request = require_mounts(name, parts.units, tuple(path for _, path in parts.mounts))
            steps.append(Step(text, On(node, request)))
    for node, parts in _with_old_copies(by_node).items():
        text = f"on {node}, keep {', '.join(parts.units)} from starting on its copy of the data"
        steps.append(Step(text, On(node, block_old_copy(name, parts.units))))
    for node, parts in by_node.items():
        for kind, layer in parts.own_layers:
            steps += DISK_KINDS[kind].removal_steps(name, node, layer)
    for node in reversed(list(by_node)):
        removal = InOrder(
            [On(node, forget_service_plans(name)), On(node, remove_service_file(name, keep=True))]
        )
        steps.append(Step(f"remove its file on {node}", removal))
    return as_final(steps)


def _with_old_copies(by_node: Mapping[str, Parts]) -> dict[str, Parts]:
    """Return the nodes whose units would start on a copy. Units with mounts wait for those instead."""
    return {
        node: parts
        for node, parts in by_node.items()
        if parts.has_copies and parts.units and not parts.mounts and not parts.ran_last
    }


def _old_copies_text(by_node: Mapping[str, Parts]) -> Iterator[str]:
    for node, parts in by_node.items():
        if parts.has_copies and parts.ran_last:
            yield f"It ran last on {node}, which has the newest data"
    for node, parts in _with_old_copies(by_node).items():
        yield f"On {node}, {', '.join(parts.units)} cannot start. If that node's copy is to count, run there:"
        yield f"    rm {' '.join(parts.drop_ins)}; systemctl daemon-reload"


def _may_remove_stacks(session: Session, name: str, stacks: Sequence[str]) -> bool:
    """Ask before several stacks are stopped: the operator may have forgotten `--compose`."""
    if len(stacks) < 2 or not session.operator.is_interactive:
        return True
    session.report(f"{name} has {len(stacks)} stacks. To remove only one of them, add --compose FILE")
    return session.operator.confirm(f"Stop and remove {', '.join(stacks)}?", default=False)


def _require_no_dependents(name: str, replies: Mapping[str, Parts]) -> None:
    dependents: set[str] = set()
    for parts in replies.values():
        dependents.update(parts.named_by)
    if dependents:
        names = ", ".join(sorted(dependents))
        raise Refused(f"{name} is not removed: first remove it from the relations of {names}")


def _address_text(session: Session, address: str) -> str:
    try:
        replies = session.nodes.send_to_all(find_address(address))
    except HbError as error:
        return f"warning: it is unknown whether a node still has {address}: {error}"
    holders = [node for node, is_there in replies.items() if is_there]
    if holders:
        return f"warning: {address} is still on {' and '.join(holders)}: see ip address there"
    return f"No node has {address} now: its clients need another address"


def _leftover_data_text(session: Session, name: str, parts: Parts) -> Iterator[str]:
    """Yield where the data are, and how to go on with them."""
    yield f"{name} is removed, and its application is stopped"
    for address in parts.addresses:
        yield _address_text(session, address)
    if parts.has_provider:
        yield "Your provider or DNS still sends its clients to the node that ran it last: change that there"
    if parts.triggers:
        yield f"To start its socket and path units at boot: systemctl reenable {' '.join(parts.triggers)}"
    if parts.disk_sharers:
        yield f"Its disk still belongs to {', '.join(parts.disk_sharers)}: do not mount it by hand"
    elif parts.mounts:
        yield "Its data are not mounted now. To use them without the cluster, on one node only:"
        yield from (f"    {command}" for command, _ in parts.mounts)
        yield "Then start the application. A boot does not repeat these mounts."
        if parts.drop_ins:
            yield "Its units start only while these are mounted: other files in that place are not its data."
            yield "If you have copied the data from the disk to a node, run there:"
            yield f"    rm {' '.join(parts.drop_ins)}; systemctl daemon-reload"

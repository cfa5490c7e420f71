"""Which requests does one node answer for `hbmgr add`, `remove` and `drill`?

Called by `node_steps`, for the command on this node or on another one. Each change can be repeated.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
from functools import partial
from pathlib import Path
from typing import Callable, Iterator, Mapping, Optional

from opensvc_hb.agent.adapters.installed_sections import value_of
from opensvc_hb.agent.adapters.preflight import round_findings
from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.names import SUFFIXES, is_service_name, list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.monitoring.disk_layout import META_DIR
from opensvc_hb.agent.monitoring.parted_stacks import services_by_project
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service import change
from opensvc_hb.agent.service.change import BadNameError, create_file, require_unused_name
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import forget_local_data
from opensvc_hb.cli.hbmgr.provisioning import directories, installed, inventory, maintenance
from opensvc_hb.cli.hbmgr.provisioning.application import NewService, keep_stacks
from opensvc_hb.cli.hbmgr.provisioning.data_survey import DataSurvey
from opensvc_hb.cli.hbmgr.provisioning.directories import (
    LAYOUT_NOTE,
    DirStats,
    StepFailed,
    measure,
    run_ok,
    state_file,
    trusted_path,
)
from opensvc_hb.cli.hbmgr.provisioning.discovery import addresses_here
from opensvc_hb.cli.hbmgr.provisioning.gateway_check import passing_check
from opensvc_hb.cli.hbmgr.provisioning.service_judgement import judge_service
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    Contents,
    DiskFacts,
    DiskUse,
    Done,
    FormerService,
    Judgement,
    NodeFacts,
    Parts,
    Request,
    encoded,
)
from opensvc_hb.client import DaemonDown
from opensvc_hb.errors import HbError
from opensvc_hb.links.host_check import NO_SUCH_DEVICE, device_facts
from opensvc_hb.linux.json_records import read_record
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.managers.unit_triggers import bound_triggers
from opensvc_hb.linux.storage.last_disks import forget_last_disks
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.linux.tracking import mount_flag
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query, query_daemon
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import CLUSTER_SUFFIX
from opensvc_hb.node.status_types import NodeStatus, ServiceStatus, runs_on, states_of
from opensvc_hb.parsing.ini import read
from opensvc_hb.parsing.text_file import read as read_text
from opensvc_hb.parsing.values import Kind

_ESSENTIAL_UNITS = re.compile(r"(sshd?|dbus(-broker)?|systemd-.*)(\.(service|socket))?")


def service_status(status: NodeStatus, name: str) -> ServiceStatus:
    """Return a service's part of the daemon's status; {} if the daemon does not know it."""
    return (
        next(
            (service for key, service in status["services"].items() if name in (key, service["service"])),
            None,
        )
        or {}
    )


def query_service(root: Root, name: str) -> ServiceStatus:
    return service_status(query(root, {"request": "status"})["status"], name)


def nodes_running(root: Root, name: str) -> list[str]:
    """Return the nodes on which a service runs, as the daemon of this node sees it; raises DaemonDown."""
    return runs_on(query_service(root, name))


def is_at_rest(root: Root, name: str) -> bool:
    """Tell whether the cluster neither runs a service nor may start it; raises DaemonDown."""
    service = query_service(root, name)
    states = set(states_of(service).values())
    should_run = (service.get("wish") or {}).get("word") == "on"
    return not should_run and states <= {"FROZEN_STOP", "STOP_FAILED", "UNKNOWN"}


def _service_files(root: Root, name: str) -> list[Path]:
    if not is_service_name(name):
        raise BadNameError(name)
    return list(filter(Path.exists, (root.etc / f"{name}{suffix}" for suffix in SUFFIXES)))


def _service_file(root: Root, name: str) -> Optional[Path]:
    return next(iter(_service_files(root, name)), None)


# -- queries --------------------------------------------------------------------------------


def _discover_node(root: Root, node: str, request: Request) -> NodeFacts:
    """Return this node's addresses and, if requested, its running programs and its disks."""
    loader = Loader(root, node)
    file_path = _service_file(root, request.service)
    if not (file_path and request.may_exist):
        require_unused_name(loader, request.service)
    agent_choice = choose_agent(root)
    if agent_choice.driver is Driver.NONE:
        raise StepFailed(f"no agent would run the service: {agent_choice.reason}; see docs/agents.md")
    units = (request.program, *request.units) if request.kind == "unit" else ()
    for unit in filter(_ESSENTIAL_UNITS.fullmatch, units):
        raise StepFailed(f"{unit} must run on each node: the cluster would stop it on all but one")
    disk = inventory.disk_facts(root, node, request.disk, request.service) if request.disk else DiskFacts()
    former = inventory.former_service(root, node, request.program) or FormerService()
    settings = {} if file_path else inventory.existing_settings(request.kind, request.program)
    if not Path(request.program).exists():  # the compose file is on the unmounted data disk
        settings.update(former.keywords)
    is_same_disk = inventory.identity_of(former.disk) == inventory.identity_of(request.disk)
    return NodeFacts(
        addresses=tuple(addresses_here()),
        file=read_text(file_path).text if file_path else "",
        environment=loader.node_configuration.environment,
        dialect=installed.dialect(agent_choice.active) if agent_choice.active is not None else "",
        former=former if former.disk and not is_same_disk else None,
        former_mount=former.mount if is_same_disk else "",
        programs=inventory.unmanaged_programs(root, node) if request.programs else {},
        disks=inventory.free_disks(root, node) if request.programs else {},
        known=settings,
        stops_within_s=min(sum(map(inventory.stop_limit_s, units)), 3600.0),
        disk=disk,
        disk_problem=disk.problem,
        file_system=(disk.uuid, disk.type),
        missing_units=() if agent_choice.active else tuple(filter(inventory.is_unit_missing, units)),
        gateway_check=passing_check(request.interface) if request.interface else "",
    )


def _disk_users(_root: Root, _node: str, request: Request) -> DiskUse:
    """Return who uses a disk on this node."""
    # We do not mount the disk for this check: if another node has it mounted, that would damage it.
    device = inventory.device_of(request.disk)
    mounts = [mount for mount in read_mounts() if os.path.realpath(mount.source) == device]
    further = [mount for mount in mounts if mount.root == f"/{META_DIR}{mount.mount_point}"]
    facts = device_facts(device)
    if facts == NO_SUCH_DEVICE:  # a logical volume has no device while it is inactive
        return DiskUse(mounted=(), in_use_by="", further=())
    return DiskUse(
        mounted=tuple(mount.mount_point for mount in mounts),
        in_use_by=facts if isinstance(facts, str) else facts.in_use_by,
        further=tuple(mount.mount_point for mount in further),
    )


def _measure_directories(root: Root, node: str, request: Request) -> Contents:
    """Measure the directories that the disk is to replace; where it is mounted, the node has no files."""
    own_mounts = _disk_users(root, node, request).mounted
    contents = dict.fromkeys(request.directories, DirStats())
    local_folders = [folder for folder in contents if str(trusted_path(folder)) not in own_mounts]
    for folder in local_folders:
        for mount in read_mounts():
            if is_below(mount.mount_point, [os.path.realpath(folder)]):
                remedy = f"unmount it, or leave out {folder}"
                raise StepFailed(f"{mount.source} is mounted on {mount.mount_point}: {remedy}")
        contents[folder] = measure(folder)
    service = NewService(root, node, request)
    if service.scripts or not service.units:  # the processes of a script may live in any unit
        return Contents(contents)
    return Contents(contents, inventory.units_using(local_folders, units_of(service.all_holdings())))


def mount_commands(root: Root, node: str, name: str) -> list[tuple[str, str]]:
    """Return the command that mounts each file system of a service, with its mount point."""
    commands = []
    for fs_type, device, mount_point in _file_systems(root, node, name):
        mount_flags = ["--bind"] if fs_type in ("bind", "none") else ["-t", fs_type]
        commands.append((shlex.join(["mount", *mount_flags, device, mount_point]), mount_point))
    if commands:
        config = ResolvedConfig(read(service_file(root, name), known=KEYS), name, node)
        activations = [f"vgchange -a y {group} && " for group in inventory.volume_groups_of(config)]
        commands[0] = ("".join(activations) + commands[0][0], commands[0][1])
    return commands


def _file_systems(root: Root, node: str, name: str) -> Iterator[tuple[str, str, str]]:
    """Yield the type, the device and the mount point of each file system that has data of a service."""
    with contextlib.suppress(HbError, ValueError):  # a missing or invalid file names none
        config = ResolvedConfig(read(service_file(root, name), known=KEYS), name, node)
        for section in config.file.sections:
            if not section.startswith("fs#"):
                continue
            keywords = (scoped(item, "", kind=Kind.DEVICE) for item in ("type", "dev", "mnt"))
            fs_type, device, mount_point = (config.value(section, keyword) for keyword in keywords)
            if device and mount_point and fs_type != "tmpfs":
                yield fs_type or "auto", device, mount_point


def _disk_sharers(root: Root, node: str, name: str) -> tuple[str, ...]:
    def devices_of(svcname: str) -> set[str]:
        file_systems = _file_systems(root, node, svcname)
        devices = [device for fs_type, device, _ in file_systems if fs_type not in ("bind", "none")]
        return set(map(inventory.identity_of, devices))

    devices = devices_of(name)
    return tuple(other for other in list_services(root) if other != name and devices & devices_of(other))


def _start_obstacles(root: Root, node: str, request: Request) -> Judgement:
    """Return why the start of a service would fail here."""
    findings = round_findings(Loader(root, node), request.service)
    return Judgement(tuple(finding.line for finding in findings if finding.prevents))


def _describe_service(root: Root, node: str, request: Request) -> Parts:
    """Return whether this node has a service, the units that it guards, and how its data are mounted."""
    name = request.service
    drop_ins = DropIns(str(root.run), run)
    units = sorted(
        unit for unit, owner in drop_ins.installed().items() if owner == name and root.top == Path("/")
    )
    triggers = bound_triggers(units)
    units = [unit for unit in units if unit not in triggers]
    services = query(root, {"request": "status"})["status"]["services"]
    hb_names = {key for key, info in services.items() if name in (key, info["service"])}
    named_by = []
    for key, info in services.items():
        if any(relation["service"] in hb_names for relation in info.get("relations", ())):
            named_by.append(key)
    return Parts(
        exists=_service_file(root, name) is not None,
        is_loaded=bool(hb_names),
        named_by=tuple(named_by),
        mounts=tuple(mount_commands(root, node, name)),
        units=tuple(units),
        drop_ins=tuple(str(drop_ins.mounts_path(unit)) for unit in units),
        mounted_on=mount_flag.mounting_node(root, name),
        triggers=triggers,
        disk_sharers=_disk_sharers(root, node, name),
    )


# -- changes --------------------------------------------------------------------------------


def _write_service(root: Root, node: str, request: Request) -> Done:
    """Write the file with its links, and have the daemon read it."""
    from opensvc_hb.agent.service.change import link_svcmgr_command

    service = NewService(root, node, request)
    file_path = _service_file(root, request.service)
    if file_path is None:  # somebody may have deleted the file of an earlier service of this name
        forget_last_disks(str(root.var), request.service)
    if request.definition:  # a virtual machine: libvirt loads this XML at the first start here
        vm_xml_path = f"/etc/libvirt/qemu/{value_of(service.config, 'container#1', 'name')}.xml"
        vm_xml_path = (
            service.application.files_to_push()[0] if service.application is not None else vm_xml_path
        )
        replace_file(Path(vm_xml_path), request.definition.encode(), 0o600)
    if service.agent is not None:
        installed.make_links(service.agent, service.config)
        # Agent 2.1 may have fetched the file from a node that has it already, and then freezes the service.
        replace_file(
            service.path,
            service.text.encode(),
            change.file_mode(service.text, service.path, change.NEW_FILE_MODE),
        )
    else:
        keep_stacks(root, request)
        if file_path is None or read_text(file_path).text != service.text:
            create_file(service.loader, service.name, service.text, service.path.suffix)
        link_svcmgr_command(root, service.name)
    with contextlib.suppress(DaemonDown):
        # The reload reports a failure if any file has an error, even another service's.
        answer = query_daemon(root, {"request": "reload"}, COMMAND_LIMIT_S)
        if not answer.get("ok") and not query_service(root, service.name):
            reason = answer.get("error") or answer.get("text")
            raise StepFailed(f"the daemon does not take the service: {reason}")
    if service.agent is not None:
        service.agent.service_flag(service.name).unlink(missing_ok=True)
    return Done(path=str(service.path))


def _remove_service(root: Root, node: str, request: Request) -> Done:
    """Remove the file and the links to the command; data and logs stay."""
    name = request.service
    removed_paths = []
    agent = choose_agent(root).active
    projects = [
        project for project, owner in services_by_project(Loader(root, node)).items() if owner == name
    ]
    for path in _service_files(root, name):
        with contextlib.suppress(HbError):  # if the file is invalid, we cannot know its links
            if agent is not None:
                installed.remove_links(agent, ResolvedConfig(read(path, known=KEYS), name, node))
        if request.keep:  # a later `add` reads the kept file to find the data
            inventory.removed_services_dir(root).mkdir(0o700, parents=True, exist_ok=True)
            replace_file(inventory.removed_services_dir(root) / path.name, path.read_bytes(), 0o600)
        path.unlink()
        removed_paths.append(str(path))
    for link in (root.etc / f"{name}{suffix}" for suffix in ("", CLUSTER_SUFFIX, ".stonith")):
        if link.is_symlink():
            link.unlink()
    with contextlib.suppress(DaemonDown):
        query_daemon(root, {"request": "reload", "removed": [name]}, COMMAND_LIMIT_S)
    forget_local_data(root, name)
    keep_stacks(root, Request(leaving=tuple(projects)))
    forget_last_disks(str(root.var), name)
    return Done(removed=tuple(removed_paths))


def _send_order(verb: str, reason: str, root: Root, _node: str, request: Request) -> Done:
    """Give this node's daemon an order; return the node that runs the service afterwards."""
    message = {"request": "command", "verb": verb, "services": [request.service], "reason": reason}
    query(root, message, COMMAND_LIMIT_S)
    return Done(node="".join(nodes_running(root, request.service)[:1]))


def _require_mounts(root: Root, _node: str, request: Request) -> Done:
    DropIns(str(root.run), run).require_mounts(request.units, request.mounts)
    return Done()


def _delete_add_state(root: Root, _node: str, request: Request) -> Done:
    """Delete the notes of an interrupted `add`."""
    for kind in ("copy", "plan", "stacks", LAYOUT_NOTE):
        state_file(root, request.service, kind).unlink(missing_ok=True)
    return Done()


def _stop_program(root: Root, node: str, request: Request) -> Done:
    NewService(root, node, request).stop()
    if NewService(root, node, request).is_running():  # use a new object, as drivers cache the status
        raise StepFailed("the application has not ended yet: repeat this command when it has")
    return Done()


def _restart_program(root: Root, node: str, request: Request) -> Done:
    """Undo a stop; a start script that was not stopped is not called."""
    is_running = NewService(root, node, request).is_running()
    for argv in request.commands:
        if not (is_running and argv[0].startswith("/")):
            run_ok(*argv)
    return Done()


def _rename_dirs(rename: Callable[[str, str], bool], _root: Root, _node: str, request: Request) -> Done:
    renamed = [folder for folder in request.directories if rename(folder, request.suffix)]
    mounted = [folder for folder in request.directories if mounts_at(read_mounts(), folder)]
    return Done(renamed=tuple(renamed), hidden=tuple(folder for folder in mounted if folder not in renamed))


_HANDLERS: Mapping[str, Callable[[Root, str, Request], object]] = {
    "service look": _discover_node,
    "service judge": judge_service,
    "service places": lambda *given: DataSurvey(NewService(*given)).report(),
    "service probe": lambda *given: Judgement(tuple(NewService(*given).address_conflicts())),
    "service data": _disk_users,
    "service contents": _measure_directories,
    "service parts": _describe_service,
    "service obstacles": _start_obstacles,
    "service stop": _stop_program,
    "service restart": _restart_program,
    "service write": _write_service,
    "service set aside": partial(_rename_dirs, directories.rename_aside),
    "service put back": partial(_rename_dirs, directories.restore_dir),
    "service forget": _delete_add_state,
    "service off": partial(_send_order, "off", "hbmgr remove"),
    "service require mounts": _require_mounts,
    "service remove": _remove_service,
    "service claim": maintenance.claim,
    "service release": maintenance.release,
    "service mount": partial(maintenance.act_on_storage, "startfs"),
    "service unmount": partial(maintenance.act_on_storage, "stopfs"),
    "service judge change": maintenance.judge_change,
    "service replace": maintenance.replace_text,
    "service apply": maintenance.apply_text,
    "service switch": partial(_send_order, "switch", "hbmgr drill"),  # sent by `drill` of release 0.2.0
}


def run_service_step(root: Root, node: str, message: Mapping[str, object]) -> dict[str, object]:
    """Decode a request, carry it out, and encode the reply; raises HbError and OSError."""
    try:
        handler = _HANDLERS[str(message["do"])]
        request = read_record(Request, {key: value for key, value in message.items() if value is not None})
    except (KeyError, ValueError) as error:
        raise StepFailed(
            f"this request is not understood ({error}): install the same release on all nodes"
        ) from None
    return encoded(handler(root, node, request))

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
from typing import Any, Callable, Mapping, Optional

from opensvc_hb.agent.adapters.declare import conflict_text
from opensvc_hb.agent.adapters.installed_sections import value_of
from opensvc_hb.agent.adapters.preflight import UNIT_NEEDS_TEXT, config_text_findings, round_findings
from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.names import SUFFIXES, is_service_name, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.resource import Occasion, Severity
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service import change
from opensvc_hb.agent.service.change import BadNameError, RefusedTextError, create_file, require_unused_name
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.relations import relation_errors
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, query, query_daemon
from opensvc_hb.cli.hbmgr.provisioning import containers, directories, installed, inventory
from opensvc_hb.cli.hbmgr.provisioning.application import NewService
from opensvc_hb.cli.hbmgr.provisioning.directories import DirStats, StepFailed, measure, run_ok, state_file
from opensvc_hb.cli.hbmgr.provisioning.discovery import addresses_here
from opensvc_hb.client import DaemonDown
from opensvc_hb.errors import HbError
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.linux.managers.libvirt_files import disk_files
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.belongings import TIE_ADVICE
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.undeclared_work import UNDECLARED
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import CLUSTER_SUFFIX
from opensvc_hb.node.status_types import NodeStatus, ServiceStatus, runs_on, states_of
from opensvc_hb.parsing.ini import read
from opensvc_hb.parsing.text_file import read as read_text
from opensvc_hb.parsing.values import Kind

Request = Mapping[str, Any]
_DONE_BY_ADD = (": hbmgr reload", ": move that away while it is not mounted")  # fixes that `add` makes itself
_ESSENTIAL_UNITS = re.compile(r"(sshd?|dbus(-broker)?|systemd-.*)(\.(service|socket))?")


def service_status(status: NodeStatus, name: str) -> ServiceStatus:
    """Return a service's part of the daemon's status; {} if the daemon does not know it."""
    return next((svc for key, svc in status["services"].items() if name in (key, svc["service"])), None) or {}


def _query_service(root: Root, name: str) -> ServiceStatus:
    return service_status(query(root, {"request": "status"})["status"], name)


def nodes_running(root: Root, name: str) -> list[str]:
    """Return the nodes on which a service runs, as the daemon of this node sees it; raises DaemonDown."""
    return runs_on(_query_service(root, name))


def is_at_rest(root: Root, name: str) -> bool:
    """Tell whether the cluster neither runs a service nor may start it; raises DaemonDown."""
    service = _query_service(root, name)
    states = set(states_of(service).values())
    should_run = (service.get("wish") or {}).get("word") == "on"
    return not should_run and states <= {"FROZEN_STOP", "STOP_FAILED", "UNKNOWN"}


def _service_file(root: Root, name: str) -> Optional[Path]:
    if not is_service_name(name):
        raise BadNameError(name)
    return next((path for suffix in SUFFIXES if (path := root.etc / f"{name}{suffix}").exists()), None)


# -- queries --------------------------------------------------------------------------------


def _discover_node(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Return this node's addresses and, if requested, its running programs and its disks."""
    loader = Loader(root, node)
    kind = request["kind"]
    program = request["program"]
    file_path = _service_file(root, request["service"])
    if not (file_path and request.get("may_exist")):
        require_unused_name(loader, request["service"])
    agent_choice = choose_agent(root)
    if agent_choice.driver is Driver.NONE:
        raise StepFailed(f"no agent would run the service: {agent_choice.reason}; see docs/agents.md")
    if kind == "unit" and _ESSENTIAL_UNITS.fullmatch(program):
        raise StepFailed(f"{program} must run on each node: the cluster would stop it on all but one")
    disk = inventory.disk_facts(request["disk"]) if request["disk"] else {}
    former_service = inventory.former_service(root, node, program)
    settings = {} if file_path else inventory.existing_settings(kind, program)
    if former_service and not Path(program).exists():  # the compose file is on the unmounted data disk
        settings = {**settings, **former_service["keywords"]}
    old_disk = former_service.get("disk")
    new_disk = request["disk"] or ""
    is_other_disk = old_disk and inventory.device_of(old_disk) != inventory.device_of(new_disk)
    return {
        "former": former_service if is_other_disk else {},
        "file": read_text(file_path).text if file_path else "",
        "addresses": addresses_here(),
        "environment": loader.node_configuration.environment,
        "dialect": installed.dialect(agent_choice.active) if agent_choice.active is not None else "",
        "programs": inventory.unmanaged_programs(root, node) if request["programs"] else {},
        "disks": inventory.free_disks(root, node) if request["programs"] else {},
        "known": settings,
        "stops_within_s": min(inventory.stop_limit_s(program), 3600.0) if kind == "unit" else 0.0,
        "disk": disk,
        # `hbmgr add` of release 0.2.0, on another node, reads these two keys
        "disk_problem": disk.get("problem", ""),
        "file_system": [disk.get("uuid"), disk.get("type")],
    }


def _validate_service(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Validate a new service's file here; return errors, warnings, and whether its application runs."""
    svc = NewService(root, node, request)
    if svc.agent is not None:
        errors = list(installed.validation_errors(root, svc.agent, svc.config))
        errors += map(str, relation_errors(svc.loader, svc.config))
        kvm_warning = "fails a start unless the guest answers to ping and to root's ssh, by its name"
        is_kvm = value_of(svc.config, "container#1", "type") == "kvm"
        warnings = [f"{svc.agent.name} {kvm_warning}"] if is_kvm else []
    else:
        try:
            change.require_valid_config(svc.loader, svc.name, svc.path, svc.text)
        except RefusedTextError as refusal:
            return {"errors": [str(error) for error in refusal.errors], "warnings": [], "runs": False}
        errors, warnings = _errors_and_warnings(svc, request)
    runs = not (svc.agent and errors) and svc.is_running()
    return {"errors": errors, "warnings": warnings, "runs": runs, "restarts": svc.restarts() if runs else []}


def _errors_and_warnings(svc: NewService, request: Request) -> tuple[list[str], list[str]]:
    """Return the errors and the warnings that the embedded agent's drivers have for a valid file."""
    # The request's `starts` is true on the node that will start the service; that start disables any
    # autostart of the application, except podman's restart policies. `definition` is a virtual machine's XML
    # from another node, which is written here later.
    findings = config_text_findings(svc.loader, svc.name, svc.path, svc.text)
    errors = [
        finding.text for finding in findings if finding.prevents and UNIT_NEEDS_TEXT not in finding.text
    ]
    warnings = [it.text for it in findings if it.text not in errors and not it.text.endswith(_DONE_BY_ADD)]
    mount_points = [str(item.options.get("mnt")) for item in svc.resources("fs")]
    if not request["starts"] and is_below(svc.compose_section().get("file", ""), mount_points):
        # The shared disk will be mounted over this node's compose file, so errors in that file do not matter.
        warnings = [line for line in warnings if "compose cannot use" not in line]
    app = svc.application
    # An autostart is no error if our start or stop of the application here will disable it.
    is_autostart_fixed = app is not None and "podman" not in app.types
    is_autostart_fixed = is_autostart_fixed and (request["starts"] or svc.is_running())
    # Untracked work, or a tie to another unit, is only a warning, because it does not prevent a start.
    app_findings = app.findings(Occasion.STATUS) if app is not None else ()
    danger_texts = tuple(finding.text for finding in app_findings if finding.severity is Severity.DANGER)
    errors = [line for line in errors if not (is_autostart_fixed and line.endswith(danger_texts))]
    undeclared_texts = [text for text in danger_texts if UNDECLARED in text or TIE_ADVICE in text]
    warnings += undeclared_texts
    errors = [line for line in errors if not line.endswith(tuple(undeclared_texts))]
    conflict_message = (
        conflict_text(svc.loader, svc.service, svc.config.file) if svc.service is not None else ""
    )
    errors += [conflict_message.rpartition(": ")[0]] if conflict_message else []
    if request["starts"] and svc.compose_section():
        errors += containers.compose_differences(svc.compose_section())
    if app is not None and request["definition"]:
        if not request["starts"]:
            undefined = tuple(finding.text for finding in app.findings(Occasion.STANDBY))
            errors = [line for line in errors if not line.endswith(undefined)]
        errors += [
            f"{disk} does not exist: the disks of {app.label} must be where all nodes see them"
            for disk in disk_files(request["definition"])
            if not Path(disk).exists() and not is_below(disk, mount_points)
        ]
    return errors, warnings


def _disk_users(_root: Root, _node: str, request: Request) -> dict[str, Any]:
    """Return who uses a disk on this node."""
    # We do not mount the disk for this check: if another node has it mounted, that would damage it.
    device = inventory.device_of(request["disk"])
    mounts = [mount for mount in read_mounts() if os.path.realpath(mount.source) == device]
    dev_facts = device_facts(device)
    return {
        "mounted": [mount.mount_point for mount in mounts],
        "further": [m.mount_point for m in mounts if m.root == f"/{directories.META_DIR}{m.mount_point}"],
        "in_use_by": dev_facts if isinstance(dev_facts, str) else dev_facts.in_use_by,
    }


def _measure_directories(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Measure the directories that the disk is to replace; where it is mounted, the node has no files."""
    own_mounts = _disk_users(root, node, request)["mounted"]
    dir_summaries = {}
    for folder in request["directories"]:
        real = os.path.realpath(folder)
        for mount in (m for m in read_mounts() if is_below(m.mount_point, [real]) and real not in own_mounts):
            remedy = f"unmount it, or leave out {folder}"
            raise StepFailed(f"{mount.source} is mounted on {mount.mount_point}: {remedy}")
        dir_summaries[folder] = DirStats() if real in own_mounts else measure(folder)
    return {"contents": dir_summaries}


def mount_commands(root: Root, node: str, name: str) -> list[tuple[str, str]]:
    """Return the command that mounts each file system of a service, with its mount point."""
    commands = []
    with contextlib.suppress(HbError, ValueError):  # a missing or invalid file gives no commands
        config = ResolvedConfig(read(service_file(root, name), known=KEYS), name, node)
        for section in (item for item in config.file.sections if item.startswith("fs#")):
            keywords = (scoped(item, "", kind=Kind.DEVICE) for item in ("type", "dev", "mnt"))
            fs_type, device, mount_point = (config.value(section, keyword) for keyword in keywords)
            if device and mount_point and fs_type != "tmpfs":
                mount_flags = ["--bind"] if fs_type in ("bind", "none") else ["-t", fs_type or "auto"]
                commands.append((shlex.join(["mount", *mount_flags, device, mount_point]), mount_point))
    return commands


def _start_obstacles(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Return why the start of a service would fail here."""
    findings = round_findings(Loader(root, node), request["service"])
    return {"errors": [finding.text for finding in findings if finding.prevents]}


def _describe_service(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Return whether this node has a service, the units that it guards, and how its data are mounted."""
    name = request["service"]
    drop_ins = DropIns(str(root.run), run)
    units = sorted(u for u, owner in drop_ins.installed().items() if owner == name and root.top == Path("/"))
    services = query(root, {"request": "status"})["status"]["services"]
    hb_names = {key for key, info in services.items() if name in (key, info["service"])}
    relations = ((key, info["service"]) for key in services for info in services[key].get("relations", ()))
    return {
        "exists": _service_file(root, name) is not None,
        "is_loaded": bool(hb_names),
        "named_by": [key for key, target in relations if target in hb_names],
        "mounts": mount_commands(root, node, name),
        "units": units,
        "drop_ins": [str(drop_ins.mounts_path(unit)) for unit in units],
    }


# -- changes --------------------------------------------------------------------------------


def _write_service(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Write the file with its links, and have the daemon read it."""
    from opensvc_hb.cli.configure import link_svcmgr_command

    svc = NewService(root, node, request)
    file_path = _service_file(root, request["service"])
    if request["definition"]:  # a virtual machine: libvirt loads this XML at the first start here
        vm_xml_path = f"/etc/libvirt/qemu/{value_of(svc.config, 'container#1', 'name')}.xml"
        vm_xml_path = svc.application.files_to_push()[0] if svc.application is not None else vm_xml_path
        replace_file(Path(vm_xml_path), request["definition"].encode(), 0o600)
    if svc.agent is not None:
        installed.make_links(svc.agent, svc.config)
        # Agent 2.1 may have fetched the file from a node that has it already, and then freezes the service.
        replace_file(svc.path, svc.text.encode(), change.file_mode(svc.text, svc.path, change.NEW_FILE_MODE))
    else:
        if file_path is None or read_text(file_path).text != svc.text:
            create_file(svc.loader, svc.name, svc.text, svc.path.suffix)
        link_svcmgr_command(root, svc.name)
    with contextlib.suppress(DaemonDown):
        # The reload reports a failure if any file has an error, even another service's.
        answer = query_daemon(root, {"request": "reload"}, COMMAND_LIMIT_S)
        if not answer.get("ok") and not _query_service(root, svc.name):
            reason = answer.get("error") or answer.get("text")
            raise StepFailed(f"the daemon does not take the service: {reason}")
    if svc.agent is not None:
        svc.agent.service_flag(svc.name).unlink(missing_ok=True)
    return {"path": str(svc.path)}


def _remove_service(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Remove the file and the links to the command; data and logs stay."""
    name = request["service"]
    removed_paths = []
    agent = choose_agent(root).active
    while (path := _service_file(root, name)) is not None:
        with contextlib.suppress(HbError):  # if the file is invalid, we cannot know its links
            if agent is not None:
                installed.remove_links(agent, ResolvedConfig(read(path, known=KEYS), name, node))
        if request.get("keep"):  # a later `add` reads the kept file to find the data
            inventory.removed_services_dir(root).mkdir(0o700, parents=True, exist_ok=True)
            replace_file(inventory.removed_services_dir(root) / path.name, path.read_bytes(), 0o600)
        path.unlink()
        removed_paths.append(str(path))
    for link in (root.etc / f"{name}{suffix}" for suffix in ("", CLUSTER_SUFFIX, ".stonith")):
        if link.is_symlink():
            link.unlink()
    with contextlib.suppress(DaemonDown):
        query_daemon(root, {"request": "reload", "removed": [name]}, COMMAND_LIMIT_S)
    return {"removed": removed_paths}


def _send_order(verb: str, reason: str, root: Root, _node: str, request: Request) -> dict[str, Any]:
    """Give this node's daemon an order; return the node that runs the service afterwards."""
    message = {"request": "command", "verb": verb, "services": [request["service"]], "reason": reason}
    query(root, message, COMMAND_LIMIT_S)
    return {"node": "".join(nodes_running(root, request["service"])[:1])}


def _require_mounts(root: Root, _node: str, request: Request) -> dict[str, Any]:
    DropIns(str(root.run), run).require_mounts(request["units"], request["mounts"])
    return {}


def _delete_add_state(root: Root, _node: str, request: Request) -> dict[str, Any]:
    """Delete the notes of an interrupted `add`."""
    for kind in ("copy", "plan"):
        state_file(root, request["service"], kind).unlink(missing_ok=True)
    return {}


def _stop_program(root: Root, node: str, request: Request) -> dict[str, Any]:
    NewService(root, node, request).stop()
    if NewService(root, node, request).is_running():  # use a new object, as drivers cache the status
        raise StepFailed("the application has not ended yet: repeat this command when it has")
    return {}


def _restart_program(root: Root, node: str, request: Request) -> dict[str, Any]:
    """Undo a stop; a start script that was not stopped is not called."""
    is_running = NewService(root, node, request).is_running()
    for argv in request["commands"]:
        if not (is_running and argv[0].startswith("/")):
            run_ok(*argv)
    return {}


def _rename_dirs(rename: Callable[[str, str], bool], _root: Root, _node: str, req: Request) -> dict[str, Any]:
    return {"renamed": [folder for folder in req["directories"] if rename(folder, req["suffix"])]}


STEP_HANDLERS: Mapping[str, Callable[[Root, str, Request], dict[str, Any]]] = {
    "service look": _discover_node,
    "service judge": _validate_service,
    "service places": lambda *given: NewService(*given).data_places(),
    "service probe": lambda *given: {"errors": NewService(*given).address_conflicts()},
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
    "service switch": partial(_send_order, "switch", "hbmgr drill"),  # sent by `drill` of release 0.2.0
}

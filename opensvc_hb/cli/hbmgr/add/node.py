"""Which requests does one node answer for `hbmgr add`, `remove` and `drill`?

Called by `setup/node_steps`, for the command on this node or on another one. Each change can be repeated.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
from functools import partial
from pathlib import Path
from typing import Any, Callable, Dict, List, Mapping, Optional, Tuple

from opensvc_hb.agent.command import run
from opensvc_hb.agent.declare import clash_of
from opensvc_hb.agent.installed.sections import value_of
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.preflight import UNIT_NEEDS, concerns_of_text
from opensvc_hb.agent.service_file import change
from opensvc_hb.agent.service_file.change import BadNameError, RefusedTextError, create_file, must_be_new
from opensvc_hb.agent.service_file.keywords import scoped
from opensvc_hb.agent.service_file.names import SUFFIXES, is_service_name, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.cli.hbmgr.add import containers, directories, installed, inventory
from opensvc_hb.cli.hbmgr.add.application import NewService
from opensvc_hb.cli.hbmgr.add.directories import Content, StepFailed, content_of, must, note_of
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, ask, question
from opensvc_hb.cli.hbmgr.setup.discovery import addresses_here
from opensvc_hb.client import DaemonDown
from opensvc_hb.errors import HbError
from opensvc_hb.files import replace_file
from opensvc_hb.ini import read
from opensvc_hb.installed_agent import Driver, choose
from opensvc_hb.links.machine import device_facts
from opensvc_hb.linux.belongings import UNDECLARED
from opensvc_hb.linux.machine_files import disk_files
from opensvc_hb.linux.mounts import read_mounts
from opensvc_hb.linux.unit_drop_ins import DropIns
from opensvc_hb.linux.written_places import is_below
from opensvc_hb.paths import Root
from opensvc_hb.services_table import CLUSTER_SUFFIX
from opensvc_hb.status_types import NodeStatus, ServiceStatus, runs_on, states_of
from opensvc_hb.text_file import read as read_text
from opensvc_hb.values import Kind

Request = Mapping[str, Any]
_DONE_BY_ADD = (": hbmgr reload", ": move that away while it is not mounted")  # advice that `add` follows
_NEEDED_HERE = re.compile(r"(sshd?|dbus(-broker)?|systemd-.*)(\.(service|socket))?")


def service_in(status: NodeStatus, name: str) -> ServiceStatus:
    """Return a service's part of the daemon's status; {} if the daemon does not know it."""
    return next((it for key, it in status["services"].items() if name in (key, it["service"])), None) or {}


def nodes_running(place: Root, name: str) -> List[str]:
    """Return the nodes on which a service runs, as the daemon of this node sees it; raises DaemonDown."""
    return runs_on(service_in(question(place, {"request": "status"})["status"], name))


def is_at_rest(place: Root, name: str) -> bool:
    """Tell whether the cluster neither runs a service nor may start it; raises DaemonDown."""
    service = service_in(question(place, {"request": "status"})["status"], name)
    states = set(states_of(service).values())
    is_wanted = (service.get("wish") or {}).get("word") == "on"
    return not is_wanted and states <= {"FROZEN_STOP", "STOP_FAILED", "UNKNOWN"}


def _file_of(place: Root, name: str) -> Optional[Path]:
    if not is_service_name(name):
        raise BadNameError(name)
    return next((path for suffix in SUFFIXES if (path := place.etc / f"{name}{suffix}").exists()), None)


# -- queries --------------------------------------------------------------------------------


def _look(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Return this node's addresses and, if requested, its running programs and its disks."""
    loader, kind, program = Loader(place, node), request["kind"], request["program"]
    file = _file_of(place, request["service"])
    if not (file and request.get("may_exist")):
        must_be_new(loader, request["service"])
    choice = choose(place)
    if choice.driver is Driver.NONE:
        raise StepFailed(f"no agent would run the service: {choice.why}; see docs/agents.md")
    if kind == "unit" and _NEEDED_HERE.fullmatch(program):
        raise StepFailed(f"{program} must run on each node: the cluster would stop it on all but one")
    disk = inventory.disk_facts(request["disk"]) if request["disk"] else {}
    former = inventory.former(place, node, program)
    known = {} if file else inventory.known(kind, program)
    if former and not Path(program).exists():  # the compose file is on the unmounted disk
        known = {**known, **former["keywords"]}
    is_other = former.get("disk") and inventory.device_of(former["disk"]) != inventory.device_of(
        request["disk"] or ""
    )
    return {
        "former": former if is_other else {},
        "file": read_text(file).text if file else "",
        "addresses": addresses_here(),
        "environment": loader.node_configuration.environment,
        "dialect": installed.dialect(choice.driving) if choice.driving is not None else "",
        "programs": inventory.programs(place, node) if request["programs"] else {},
        "disks": inventory.free_disks(place, node) if request["programs"] else {},
        "known": known,
        "stops_within_s": min(inventory.stop_limit_s(program), 3600.0) if kind == "unit" else 0.0,
        "disk": disk,
        # for the command of release 0.2.0, which reads these two keys
        "disk_problem": disk.get("problem", ""),
        "file_system": [disk.get("uuid"), disk.get("type")],
    }


def _judge(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Validate a new service's file here; return errors, warnings, and whether its application runs."""
    new = NewService(place, node, request)
    if new.agent is not None:
        errors = list(installed.errors_of(place, new.agent, new.reading))
        waits = (
            f"{new.agent.name} fails a start unless the guest answers to ping and to root's ssh, by its name"
        )
        warnings = [waits] * (value_of(new.reading, "container#1", "type") == "kvm")
    else:
        try:
            change.must_be_right(new.loader, new.name, new.path, new.text)
        except RefusedTextError as refused:
            return {"errors": [str(error) for error in refused.errors], "warnings": [], "runs": False}
        errors, warnings = _findings(new, request)
    runs = not (new.agent and errors) and new.runs()
    return {"errors": errors, "warnings": warnings, "runs": runs, "restarts": new.restarts() if runs else []}


def _findings(new: NewService, request: Request) -> tuple[List[str], List[str]]:
    """Return the errors and the warnings that the embedded agent's drivers have for a valid file."""
    # If the service `starts` on this node, its start disables whatever else would start the application;
    # podman's restart policies stay. A virtual machine has a `definition` if another node knows it, and sends
    # it later.
    found = concerns_of_text(new.loader, new.name, new.path, new.text)
    found = tuple(it._replace(prevents=it.prevents and UNIT_NEEDS not in it.text) for it in found)
    errors = [finding.text for finding in found if finding.prevents]
    warnings = [each.text for each in found if not (each.prevents or each.text.endswith(_DONE_BY_ADD))]
    points = [str(each.options.get("mnt")) for each in new.resources("fs")]
    if not request["starts"] and is_below(new.compose_section().get("file", ""), points):
        warnings = [
            line for line in warnings if "compose cannot use" not in line
        ]  # the disk replaces that file
    application = new.application
    # Stopping the application on another node disables its autostart there too.
    is_removed = application is not None and "podman" not in application.types
    is_removed = is_removed and (request["starts"] or new.runs())
    # Undeclared work prevents no start; it is an alarm until its line is written.
    dangers = application.dangers() if application is not None else ()
    errors = [line for line in errors if not (is_removed and line.endswith(dangers))]
    undeclared = [text for text in dangers if UNDECLARED in text]
    warnings += undeclared
    errors = [line for line in errors if not line.endswith(tuple(undeclared))]
    clash = clash_of(new.loader, new.service, new.reading.file) if new.service is not None else ""
    errors += [clash.rpartition(": ")[0]] if clash else []
    errors += (
        containers.differences(new.compose_section()) if request["starts"] and new.compose_section() else []
    )
    if application is not None and request["definition"]:
        if not request["starts"]:
            errors = [line for line in errors if not line.endswith(application.lacks() or "\n")]
        errors += [
            f"{disk} does not exist: the disks of {application.label} must be where all nodes see them"
            for disk in disk_files(request["definition"])
            if not Path(disk).exists() and not is_below(disk, points)
        ]
    return errors, warnings


def _users_of_disk(_place: Root, _node: str, request: Request) -> Dict[str, Any]:
    """Return who uses a disk on this node."""
    # The disk is not mounted for this check: another node may have it mounted, which would damage it.
    device = inventory.device_of(request["disk"])
    mounts = [each for each in read_mounts() if os.path.realpath(each.source) == device]
    facts = device_facts(device)
    return {
        "mounted": [each.mount_point for each in mounts],
        "further": [it.mount_point for it in mounts if it.root == f"/{directories.OURS}{it.mount_point}"],
        "in_use_by": facts if isinstance(facts, str) else facts.in_use_by,
    }


def _contents(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Measure the directories that the disk is to replace; where it is mounted, the node has no files."""
    own, found = _users_of_disk(place, node, request)["mounted"], {}
    for folder in request["directories"]:
        real = os.path.realpath(folder)
        for mount in (it for it in read_mounts() if is_below(it.mount_point, [real]) and real not in own):
            raise StepFailed(
                f"{mount.source} is mounted on {mount.mount_point}: unmount it, or leave out {folder}"
            )
        found[folder] = Content() if real in own else content_of(folder)
    return {"contents": found}


def mounts_of(place: Root, node: str, name: str) -> List[Tuple[str, str]]:
    """Return the command that mounts each file system of a service, with its mount point."""
    mounts = []
    with contextlib.suppress(HbError, ValueError):  # a missing or invalid file names nothing
        reading = ResolvedConfig(read(service_file(place, name), words=WORDS), name, node)
        for section in (it for it in reading.file.sections if it.startswith("fs#")):
            keywords = (scoped(it, "", kind=Kind.DEVICE) for it in ("type", "dev", "mnt"))
            kind, dev, mnt = (reading.value(section, keyword) for keyword in keywords)
            if dev and mnt and kind != "tmpfs":
                how = ["--bind"] if kind in ("bind", "none") else ["-t", kind or "auto"]
                mounts.append((shlex.join(["mount", *how, dev, mnt]), mnt))
    return mounts


def _obstacles(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Return why the embedded agent would fail to start a service here."""
    is_ours = choose(place).driver is Driver.EMBEDDED and _file_of(place, request["service"])
    members = Loader(place, node).service(request["service"]).members if is_ours else ()
    found = (it for each in members if not (each.disable or each.optional) for it in each.resource.concerns())
    return {"errors": [str(text) for text in found if getattr(text, "prevents", False)]}


def _parts(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Return whether this node has a service, the units that it guards, and how its data are mounted."""
    name = request["service"]
    drop_ins = DropIns(str(place.run), run)
    units = sorted(
        unit for unit, owner in drop_ins.here().items() if owner == name and place.top == Path("/")
    )
    return {
        "exists": _file_of(place, name) is not None,
        "is_loaded": bool(service_in(question(place, {"request": "status"})["status"], name)),
        "mounts": mounts_of(place, node, name),
        "units": units,
        "drop_ins": [str(drop_ins.mounts_path(unit)) for unit in units],
    }


# -- changes --------------------------------------------------------------------------------


def _write(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Write the file with its links, and have the daemon read it."""
    from opensvc_hb.cli.configure import link_command

    new, file = NewService(place, node, request), _file_of(place, request["service"])
    if request["definition"]:  # the first start here makes libvirt know the machine
        machine = f"/etc/libvirt/qemu/{value_of(new.reading, 'container#1', 'name')}.xml"
        machine = new.application.files_to_push()[0] if new.application is not None else machine
        replace_file(Path(machine), request["definition"].encode(), 0o600)
    if new.agent is not None:
        installed.make_links(new.agent, new.reading)
        # Agent 2.1 may have fetched the file from a node that has it already, and then freezes the service.
        replace_file(new.path, new.text.encode(), change.mode_for(new.text, new.path, change.NEW_FILE_MODE))
    else:
        if file is None or read_text(file).text != new.text:
            create_file(new.loader, new.name, new.text, new.path.suffix)
        link_command(place, new.name)
    with contextlib.suppress(DaemonDown):
        # The answer is negative if any file has an error, also that of another service.
        answer = ask(place, {"request": "reload"}, COMMAND_LIMIT_S)
        if not answer.get("ok") and not service_in(
            question(place, {"request": "status"})["status"], new.name
        ):
            raise StepFailed(
                f"the daemon does not take the service: {answer.get('error') or answer.get('text')}"
            )
    if new.agent is not None:
        new.agent.service_flag(new.name).unlink(missing_ok=True)
    return {"path": str(new.path)}


def _remove(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Remove the file and the links to the command; data and logs stay."""
    name, removed, agent = request["service"], [], choose(place).driving
    while (path := _file_of(place, name)) is not None:
        with contextlib.suppress(HbError):  # an invalid file names no links
            if agent is not None:
                installed.remove_links(agent, ResolvedConfig(read(path, words=WORDS), name, node))
        if request.get("keep"):  # a later `add` reads the kept file to find the data
            inventory.removed_files(place).mkdir(0o700, parents=True, exist_ok=True)
            replace_file(inventory.removed_files(place) / path.name, path.read_bytes(), 0o600)
        path.unlink()
        removed.append(str(path))
    for link in (place.etc / f"{name}{suffix}" for suffix in ("", CLUSTER_SUFFIX, ".stonith")):
        if link.is_symlink():
            link.unlink()
    with contextlib.suppress(DaemonDown):
        ask(place, {"request": "reload", "removed": [name]}, COMMAND_LIMIT_S)
    return {"removed": removed}


def _order(verb: str, reason: str, place: Root, _node: str, request: Request) -> Dict[str, Any]:
    """Give this node's daemon an order; return the node that runs the service afterwards."""
    message = {"request": "command", "verb": verb, "services": [request["service"]], "reason": reason}
    question(place, message, COMMAND_LIMIT_S)
    return {"node": "".join(nodes_running(place, request["service"])[:1])}


def _require_mounts(place: Root, _node: str, request: Request) -> Dict[str, Any]:
    DropIns(str(place.run), run).require_mounts(request["units"], request["mounts"])
    return {}


def _forget(place: Root, _node: str, request: Request) -> Dict[str, Any]:
    """Delete the notes of an interrupted `add`."""
    for kind in ("copy", "plan"):
        note_of(place, request["service"], kind).unlink(missing_ok=True)
    return {}


def _stop(place: Root, node: str, request: Request) -> Dict[str, Any]:
    NewService(place, node, request).stop()
    if NewService(place, node, request).runs():  # a new object: drivers cache their findings
        raise StepFailed("the application has not ended yet: repeat this command when it has")
    return {}


def _restart(place: Root, node: str, request: Request) -> Dict[str, Any]:
    """Undo a stop; a start script that was not stopped is not called."""
    runs = NewService(place, node, request).runs()
    for argv in request["commands"]:
        if not (runs and argv[0].startswith("/")):
            must(*argv)
    return {}


def _rename(how: Callable[[str, str], bool], _place: Root, _node: str, request: Request) -> Dict[str, Any]:
    return {"renamed": [folder for folder in request["directories"] if how(folder, request["suffix"])]}


STEPS: Mapping[str, Callable[[Root, str, Request], Dict[str, Any]]] = {
    "service look": _look,
    "service judge": _judge,
    "service places": lambda *given: NewService(*given).places(),
    "service probe": lambda *given: {"errors": NewService(*given).address_conflicts()},
    "service data": _users_of_disk,
    "service contents": _contents,
    "service parts": _parts,
    "service obstacles": _obstacles,
    "service stop": _stop,
    "service restart": _restart,
    "service write": _write,
    "service set aside": partial(_rename, directories.set_aside),
    "service put back": partial(_rename, directories.put_back),
    "service forget": _forget,
    "service off": partial(_order, "off", "hbmgr remove"),
    "service require mounts": _require_mounts,
    "service remove": _remove,
    "service switch": partial(_order, "switch", "hbmgr drill"),  # for the drill of release 0.2.0
}

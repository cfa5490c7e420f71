"""What is done on one node for `hbmgr add` and `hbmgr remove`: look, judge the file, write it, remove it.

Called by `setup/node_steps`, for the command on this node or on another one.
"""

from __future__ import annotations

import contextlib
import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any, Callable, Dict, Iterator, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent.command import run
from opensvc_hb.agent.declare import clash_of
from opensvc_hb.agent.installed.commands import ending
from opensvc_hb.agent.installed.sections import value_of
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.preflight import concerns_of_text
from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.service_file import change
from opensvc_hb.agent.service_file.change import BadNameError, RefusedTextError, create_file, must_be_new
from opensvc_hb.agent.service_file.names import SUFFIXES, is_service_name
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.cli.hbmgr.add import installed
from opensvc_hb.cli.hbmgr.add.plan import keywords_of
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, question
from opensvc_hb.cli.hbmgr.setup.discovery import addresses_here, holds
from opensvc_hb.client import DaemonDown
from opensvc_hb.core.history import UP
from opensvc_hb.errors import HbError
from opensvc_hb.files import replace_file
from opensvc_hb.ini import parse, read
from opensvc_hb.installed_agent import Driver, InstalledAgent, choose
from opensvc_hb.links.machine import LASTING, device_facts
from opensvc_hb.linux.belongings import UNDECLARED
from opensvc_hb.linux.external_manager import ReportedState
from opensvc_hb.linux.limited import finished
from opensvc_hb.linux.machine_files import disk_files
from opensvc_hb.linux.mounts import parse_mountinfo
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.systemd_unit import Unit
from opensvc_hb.paths import Root
from opensvc_hb.services_table import CLUSTER_SUFFIX

LOOK_S = 20.0
_OF_THE_SYSTEM = (
    *("systemd-", "user@", "getty@", "serial-getty@", "dbus", "ssh", "cron", "rsyslog", "polkit", "opensvc"),
    *(
        "docker",
        "containerd",
        "libvirt",
        "virt",
        "multipath",
        "iscsi",
        "NetworkManager",
        "chrony",
        "unattended",
    ),
)
"""Units that begin so run on each node for itself."""
_NEEDED_HERE = re.compile(r"(sshd?|dbus(-broker)?|systemd-.*)(\.(service|socket))?")
_VIRSH = ("virsh", "--connect", "qemu:///system")
_PROJECTS = [f'{{{{.Label "com.docker.compose.{key}"}}}}' for key in ("project", "project.working_dir")]
_PROJECTS.append('{{.Label "com.docker.compose.project.config_files"}}')
_LISTS: Mapping[str, Sequence[str]] = {
    "unit": ("systemctl", "list-units", "--type=service", "--state=running", "--plain", "--no-legend"),
    "container": ("podman", "ps", "--format", '{{.Names}} {{index .Labels "PODMAN_SYSTEMD_UNIT"}}'),
    "compose": ("docker", "ps", "--format", "\t".join(_PROJECTS)),
    "vm": (*_VIRSH, "list", "--name"),
}


class StepFailed(HbError):
    """A program that was needed failed."""


def look(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Return this node's addresses and, if requested, its running programs and its disks."""
    loader = Loader(place, node)
    must_be_new(loader, request["service"])
    choice = choose(place)
    if choice.driver is Driver.NONE:
        raise StepFailed(f"no agent would run the service: {choice.why}; see docs/agents.md")
    if request["kind"] == "unit" and _NEEDED_HERE.fullmatch(request["program"]):
        raise StepFailed(
            f"{request['program']} must run on each node: the cluster would stop it on all but one"
        )
    seen: Dict[str, Any] = {
        "addresses": addresses_here(),
        "environment": loader.node_configuration.environment,
        "dialect": installed.dialect(choice.driving) if choice.driving is not None else "",
        "programs": {kind: _listed(kind) for kind in _LISTS} if request["programs"] else {},
        "disks": _disks() if request["programs"] else {},
        "known": _known(request["kind"], request["program"]),
    }
    if request["disk"]:
        seen["disk_problem"], seen["file_system"] = _disk(request["disk"])
    return seen


def _disks() -> Dict[str, List[str]]:
    """Return the unused disks that have a file system, by their persistent names."""
    names = [str(path) for folder in LASTING if folder.is_dir() for path in sorted(folder.iterdir())]
    facts = {name: device_facts(name) for name in names}
    free = [name for name, one in facts.items() if not isinstance(one, str) and not one.in_use_by]
    return {name: found for name in free for found in [_file_system(name)] if len(found) == 2}


def _disk(disk: str) -> Tuple[str, List[str]]:
    """Return why a disk cannot be mounted ("" if it can), and its file system's UUID and type."""
    facts = device_facts(disk)
    if isinstance(facts, str):
        return facts, []
    found = _file_system(disk)
    if len(found) == 2:
        return "", found
    if facts.in_use_by:
        return f"is in use: {facts.in_use_by}", []
    other = holds(disk)
    return f"has no file system{f', but {other}' if other else f': mkfs.ext4 {disk}'}", []


def _file_system(disk: str) -> List[str]:
    """Return the UUID and the type of the file system on a disk."""
    return _told(("blkid", "-p", "-s", "TYPE", "-s", "UUID", "-o", "value", disk)).split()


def _listed(kind: str) -> List[str]:
    """Return the names of the applications of this kind that run on this node."""
    if kind == "compose":
        return sorted(_projects())
    lines = [line.split() for line in _told(_LISTS[kind]).splitlines() if line.strip()]
    if kind == "container":  # one with a second word belongs to a unit
        return [line[0] for line in lines if len(line) == 1]
    return [line[0] for line in lines if kind != "unit" or not line[0].startswith(_OF_THE_SYSTEM)]


def _projects() -> Dict[str, str]:
    """Return the compose projects that run on this node, keyed by their compose file."""
    lines = [line.split("\t") for line in _told(_LISTS["compose"]).splitlines()]
    files = {project: str(Path(folder) / names.split(",")[0]) for project, folder, names in lines if project}
    return {file: project for project, file in files.items()}


def _known(kind: str, name: str) -> Dict[str, str]:
    """Return the settings found on this node for a compose project, image, VM or container."""
    if kind == "compose":
        project = _projects().get(name)
        return {"project": project} if project else {}
    if kind == "image":
        return {"type": "docker"} if shutil.which("docker") and not shutil.which("podman") else {}
    if kind == "vm":
        definition = _told((*_VIRSH, "dumpxml", "--inactive", name))
        return {"definition": definition} if definition else {}
    text = _told(("podman", "container", "inspect", name)) if kind == "container" else ""
    if not text:
        return {}
    try:
        found = json.loads(text)[0]
        return keywords_of(found["Config"]["CreateCommand"], found["ImageName"])
    except (LookupError, TypeError, ValueError) as error:
        raise StepFailed(f"podman does not tell how {name} was made: {error}") from None


def _told(argv: Sequence[str]) -> str:
    """Return the output of a program; "" if the program is missing, fails or hangs."""
    try:
        done = finished(argv, LOOK_S)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout if done.returncode == 0 else ""


def judge(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Validate a new service's file here; return errors, warnings, and whether its application runs."""
    # If the service `starts` on this node, the start removes what else would start the application;
    # podman's restart policies stay. A virtual machine has a `definition` if another node knows it, and
    # sends it later.
    name, loader, agent = request["service"], Loader(place, node), choose(place).driving
    if agent is not None:
        return _judge_for(agent, place, _new(place, node, request))
    try:
        path = create_file(loader, name, request["text"], _suffix(place), dry_run=True)
    except RefusedTextError as refused:
        return {"errors": [str(error) for error in refused.errors], "warnings": [], "runs": False}
    found = concerns_of_text(loader, name, path, request["text"])
    errors = [finding.text for finding in found if finding.prevents]
    # `write` has the daemon reload
    warnings = [each.text for each in found if not (each.prevents or each.text.endswith(": hbmgr reload"))]
    application = _application(loader, request)
    is_removed = application is not None and request["starts"] and "podman" not in application.types
    # Undeclared work prevents no start; it is an alarm until its line is written.
    dangers = application.dangers() if application is not None else ()
    mild = tuple(text for text in dangers if is_removed or UNDECLARED in text)
    warnings += [line for line in errors if line.endswith(mild)]
    errors = [line for line in errors if not line.endswith(mild)]
    service = loader.judge_text(name, path, request["text"]).service
    clash = clash_of(loader, service, parse(request["text"], str(path), WORDS)) if service is not None else ""
    errors += [clash.rpartition(": ")[0]] if clash else []
    if application is not None and request["definition"]:
        if not request["starts"]:
            errors = [line for line in errors if not line.endswith(application.lacks() or "\n")]
        places = [str(other.options.get("mnt")) for other in application.context.service_resources()]
        errors += [
            f"{disk} does not exist: the disks of {application.label} must be where all nodes see them"
            for disk in disk_files(request["definition"])
            if not Path(disk).exists() and not any(disk.startswith(f"{place}/") for place in places)
        ]
    return {
        "errors": errors,
        "warnings": warnings,
        "runs": application is not None and application.status() is Status.UP,
    }


def _new(place: Root, node: str, request: Mapping[str, Any]) -> ResolvedConfig:
    """Read the text of a service as its file on this node."""
    path = place.etc / f"{request['service']}{_suffix(place)}"
    return ResolvedConfig(parse(request["text"], str(path), WORDS), request["service"], node)


def _judge_for(agent: InstalledAgent, place: Root, new: ResolvedConfig) -> Dict[str, Any]:
    """Do as `judge`, for an installed agent."""
    errors = list(installed.errors_of(place, agent, new))
    is_machine = value_of(new, "container#1", "type") == "kvm"
    waits = f"{agent.name} fails a start unless the guest answers to ping and to root's ssh, by its name"
    return {"errors": errors, "warnings": [waits] * is_machine, "runs": not errors and bool(_stops(new))}


def _stops(new: ResolvedConfig) -> List[Sequence[str]]:
    """Return the commands that stop those applications of an installed agent's service that run here."""
    found: List[Sequence[str]] = []
    for script, is_unit in installed.scripts_of(new):
        if is_unit and Unit(script, run).ask().says is not ReportedState.DOWN:
            found.append(("systemctl", "stop", script))
        elif not is_unit and Path(script).exists() and run((script, "status"), LOOK_S).status == 0:
            found.append((script, "stop"))
    kind, name = (value_of(new, "container#1", keyword) for keyword in ("type", "name"))
    if kind == "podman" and name in _listed("container"):
        found.append(("podman", "stop", name))
    if kind == "kvm" and name in _listed("vm"):
        found.append((*_VIRSH, "shutdown", name))
    return found


def _application(loader: Loader, request: Mapping[str, Any]) -> Optional[Resource]:
    """Return the application of a service that has no file yet."""
    path = loader.root.etc / f"{request['service']}{_suffix(loader.root)}"
    service = loader.judge_text(request["service"], path, request["text"]).service
    members = service.members if service is not None else ()
    return next((member.resource for member in members if member.group in ("app", "container")), None)


def write(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Write the file, and have the daemon read it."""
    from opensvc_hb.cli.configure import link_command

    loader, agent = Loader(place, node), choose(place).driving
    if agent is not None:
        return _write_for(agent, place, _new(place, node, request), request)
    machine = _application(loader, request) if request["definition"] else None
    if machine is not None:  # the first start here makes libvirt know it
        replace_file(Path(machine.files_to_push()[0]), request["definition"].encode(), 0o600)
    path = create_file(loader, request["service"], request["text"], _suffix(place))
    link_command(place, request["service"])
    _reload(place)
    return {"path": str(path)}


def _write_for(
    agent: InstalledAgent, place: Root, new: ResolvedConfig, request: Mapping[str, Any]
) -> Dict[str, Any]:
    """Do as `write`, for an installed agent."""
    if not is_service_name(new.svcname):
        raise BadNameError(new.svcname)
    if request["definition"]:
        machine = Path(f"/etc/libvirt/qemu/{value_of(new, 'container#1', 'name')}.xml")
        replace_file(machine, request["definition"].encode(), 0o600)
    installed.make_links(agent, new)
    # Agent 2.1 may have fetched the file from a node that has it already, and then freezes the service.
    path, text = Path(new.file.path), request["text"]
    replace_file(path, text.encode(), change.mode_for(text, path, change.NEW_FILE_MODE))
    _reload(place)
    agent.service_flag(new.svcname).unlink(missing_ok=True)
    return {"path": new.file.path}


def remove(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Remove the file and the links to the command; data and logs stay."""
    name = request["service"]
    if not is_service_name(name):
        raise BadNameError(name)
    removed, agent = [], choose(place).driving
    for path in (place.etc / f"{name}{suffix}" for suffix in SUFFIXES):
        if path.exists():
            with contextlib.suppress(HbError):  # an invalid file names no links
                if agent is not None:
                    installed.remove_links(agent, ResolvedConfig(read(path, words=WORDS), name, node))
            path.unlink()
            removed.append(str(path))
    for link in (place.etc / f"{name}{suffix}" for suffix in ("", CLUSTER_SUFFIX, ".stonith")):
        if link.is_symlink():
            link.unlink()
    _reload(place)
    return {"removed": removed}


def move_data(_place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Copy the files below a service's mount point to its disk; the originals are kept."""
    with _mounted(request["disk"]) as folder:
        _must("cp", "--archive", "--", f"{request['mount']}/.", folder)
    return {}


def switch(place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Switch a service through this node's daemon; return the node that runs it afterwards."""
    services = [request["service"]]
    message = {"request": "command", "verb": "switch", "services": services, "reason": request["reason"]}
    question(place, message, COMMAND_LIMIT_S)  # answered once the service runs elsewhere
    return {"node": node_of(place, request["service"])}


def node_of(place: Root, name: str) -> str:
    """Return the one node on which a service runs, as the daemon of this node sees it."""
    services = question(place, {"request": "status"})["status"]["services"]
    found = next((one for key, one in services.items() if name in (key, one["service"])), None)
    if found is None:
        raise StepFailed(f"{name}: no such service here (have {', '.join(sorted(services)) or 'none'})")
    states: Dict[str, str] = {node: one["state"] for node, one in found["instances"].items()}
    nodes = [node for node, state in states.items() if state in UP]
    if len(nodes) != 1:
        told = ", ".join(f"{state} on {node}" for node, state in states.items())
        raise StepFailed(f"{name} must run on one node for this, and is {told}")
    return nodes[0]


def stop(place: Root, node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Stop an application that runs outside the cluster, in the way its new service would stop it."""
    if choose(place).driving is not None:
        new = _new(place, node, request)
        for argv in _stops(new):
            _must(*argv)
        if _stops(new):
            raise StepFailed("the application has not ended yet: repeat this command when it has")
        return {}
    application = _application(Loader(place, node), request)
    if application is not None:
        application.stop_by = boottime() + float(application.context.default("stop_timeout") or 0.0)
        application.stop()
    return {}


def data_here(_place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Return who uses a disk on this node, and whether its future mount point contains files."""
    # The disk is not mounted for that: another node may have it, and its file system would be damaged.
    disk = Path(request["disk"]).resolve()
    table = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="surrogateescape")
    places = [each.mount_point for each in parse_mountinfo(table) if Path(each.source).resolve() == disk]
    facts = device_facts(str(disk))
    in_use_by = facts if isinstance(facts, str) else facts.in_use_by
    return {"mounted": places, "in_use_by": in_use_by, "has_files": _has_files(request["mount"])}


def is_empty(_place: Root, _node: str, request: Mapping[str, Any]) -> Dict[str, Any]:
    """Tell whether a disk has no files. The disk is mounted for this, so no node may be using it."""
    with _mounted(request["disk"], "--read-only") as folder:
        return {"is_empty": not _has_files(folder)}


def _has_files(folder: str) -> bool:
    with contextlib.suppress(OSError):
        return any(path.name != "lost+found" for path in Path(folder).iterdir())
    return False


@contextlib.contextmanager
def _mounted(disk: str, *options: str) -> Iterator[str]:
    import tempfile

    with tempfile.TemporaryDirectory(prefix="hbmgr-add-") as folder:
        _must("mount", *options, disk, folder)
        try:
            yield folder
        finally:
            _must("umount", folder)


def _must(*argv: str) -> None:
    from opensvc_hb.agent.sync.remote import reason_of

    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode != 0:
        raise StepFailed(f"{argv[0]}: {reason_of(done.stderr, done.stdout, done.returncode)}")


def _suffix(place: Root) -> str:
    agent = choose(place).agent
    return SUFFIXES[0] if agent is None else ending(agent)


def _reload(place: Root) -> None:
    with contextlib.suppress(DaemonDown):
        question(place, {"request": "reload"}, COMMAND_LIMIT_S)


STEPS: Mapping[str, Callable[[Root, str, Mapping[str, Any]], Dict[str, Any]]] = {
    "service look": look,
    "service judge": judge,
    "service write": write,
    "service remove": remove,
    "service data": data_here,
    "service disk is empty": is_empty,
    "service stop": stop,
    "service move data": move_data,
    "service switch": switch,
}

"""What does this node have that a new service could use: applications, disks, and places with data?

Changes nothing. Called by `service_steps`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path
from typing import Any, Iterator, Sequence

from opensvc_hb.agent.adapters.installed_sections import value_of
from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.run_tool import run
from opensvc_hb.cli.hbmgr.provisioning import containers
from opensvc_hb.cli.hbmgr.provisioning.discovery import disk_content
from opensvc_hb.errors import HbError
from opensvc_hb.links.host_check import STABLE_DIRS, device_facts
from opensvc_hb.linux.managers.systemd_unit import parse_properties, timespan_s
from opensvc_hb.linux.tracking.data_paths import data_folder, is_below, is_node_folder
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import read

QUERY_LIMIT_S = 20.0
VIRSH = ("virsh", "--connect", "qemu:///system")
_APP_KEYWORDS = ("unit", "script", "name", "container_name", "file")  # keywords that name an application
# Units with these prefixes are part of the operating system, so they are never offered as a service.
_SYSTEM_UNIT_PREFIXES = (
    *("systemd-", "user@", "getty@", "serial-getty@", "dbus", "ssh", "cron", "rsyslog", "polkit", "opensvc"),
    *("docker", "containerd", "libvirt", "virt", "multipath", "iscsi", "NetworkManager", "chrony"),
    *("unattended", "ifup@", "wpa_supplicant", "qemu-guest-agent"),
)


def unmanaged_programs(root: Root, node: str) -> dict[str, list[str]]:
    """Return the applications that run on this node and that no service names, by kind."""
    argv = ("systemctl", "list-units", "--type=service", "--state=running", "--plain", "--no-legend")
    unit_names = [line.split()[0] for line in stdout_of(*argv).splitlines() if line.strip()]
    names_by_kind = {
        "unit": [name for name in unit_names if not name.startswith(_SYSTEM_UNIT_PREFIXES)],
        **{kind: containers.running_applications(kind) for kind in ("container", "compose")},
        "vm": running_machines(),
    }
    managed_names = _configured_values(root, node, *_APP_KEYWORDS)
    managed_units = {value.removesuffix(".service") for value in managed_names}
    return {
        kind: [program for program in unit_names if program.removesuffix(".service") not in managed_units]
        for kind, unit_names in names_by_kind.items()
    }


def running_machines() -> list[str]:
    return stdout_of(*VIRSH, "list", "--name").split()


def removed_services_dir(root: Root) -> Path:
    """Return the directory in which `hbmgr remove` keeps the services' files."""
    return root.var / "hb/removed"


def former_service(root: Root, node: str, program: str) -> dict[str, Any]:
    """Return the disk and the compose keywords of the last removed service with this application; or {}."""
    for path in sorted(removed_services_dir(root).glob("*"), key=lambda path: -path.stat().st_ctime):
        with contextlib.suppress(HbError):  # skip an invalid service file
            config = ResolvedConfig(read(path, known=KEYS), path.stem, node)
            programs = (value_of(config, n, key) for n in config.file.sections for key in _APP_KEYWORDS)
            if program and program.removesuffix(".service") in (n.removesuffix(".service") for n in programs):
                is_compose = value_of(config, "container#1", "type") == "compose"
                compose_entries = config.file.entries("container#1") if is_compose else ()
                keywords = {entry.key: entry.value for entry in compose_entries}
                return {"path": str(path), "disk": value_of(config, "fs#1", "dev"), "keywords": keywords}
    return {}


def existing_settings(app_kind: str, name: str) -> dict[str, str]:
    """Return the settings found on this node for a compose project, image, virtual machine or container."""
    if app_kind == "image":
        return {"type": "docker"} if shutil.which("docker") and not shutil.which("podman") else {}
    if app_kind == "vm":
        domain_xml = stdout_of(*VIRSH, "dumpxml", "--inactive", name)
        return {"definition": domain_xml} if domain_xml else {}
    return containers.container_keywords(app_kind, name) if app_kind in ("compose", "container") else {}


def stop_limit_s(unit: str) -> float:
    """Return how long systemd lets a unit take for its stop; 0 if it does not tell."""
    return timespan_s(_unit_property("TimeoutStopUSec", unit).strip())


def _unit_property(name: str, *units: str) -> str:
    return stdout_of("systemctl", "show", "--value", f"--property={name}", "--", *units) if units else ""


def data_directories(units: Sequence[str]) -> list[str]:
    """Return the data directories that units name, such as by `StateDirectory=`."""
    required_mounts = _unit_property("RequiresMountsFor", *units).split()
    paths = [path for path in required_mounts if is_below(path, ("/var/lib", "/srv"))]
    return sorted({folder for path in paths if not is_node_folder(folder := data_folder(f"{path}/file"))})


def device_of(disk: str) -> str:
    """Return the device that a path, or a tag such as UUID=..., stands for."""
    tag, equals_sign, value = disk.partition("=")
    if equals_sign and "/" not in tag:
        token = f"{tag.upper()}={value}"
        output = stdout_of("blkid", "--cache-file", os.devnull, "--output", "device", "--match-token", token)
        disk = next(iter(output.split()), disk)
    return os.path.realpath(disk)


def disk_facts(disk: str) -> dict[str, Any]:
    """Return a disk's size, its file system's type, label and UUID, and why no service can have it."""
    dev = device_of(disk)
    facts = device_facts(dev)
    if isinstance(facts, str):
        return {"problem": facts}
    props = parse_properties(stdout_of("blkid", "--probe", "--output", "export", dev))
    fs_type = props.get("TYPE", "") if props.get("USAGE") == "filesystem" else ""
    problem = ""
    usage = not fs_type and (facts.in_use_by or props.get("TYPE") or disk_content(dev) or props.get("PTTYPE"))
    if usage:
        usage = "a heartbeat's slot" if usage.startswith("a slot") else usage
        problem = f"is in use: {usage}" if facts.in_use_by else f"has no file system, but {usage}"
    label = props.get("LABEL", "").replace("\\", "")
    uuid = props.get("UUID")
    return {"problem": problem, "size_bytes": facts.size_bytes, "type": fs_type, "label": label, "uuid": uuid}


def free_disks(root: Root, node: str) -> dict[str, dict[str, Any]]:
    """Return the disks that nobody uses and no service names, each by one persistent name."""
    used_devices = {device_of(device) for device in _configured_values(root, node, "dev")}
    disks = {}
    for path in (str(path) for folder in STABLE_DIRS if folder.is_dir() for path in sorted(folder.iterdir())):
        dev_facts = device_facts(path)
        if not isinstance(dev_facts, str) and not dev_facts.in_use_by and device_of(path) not in used_devices:
            used_devices.add(device_of(path))
            disks[path] = disk_facts(path)
    return {name: dev_facts for name, dev_facts in disks.items() if not dev_facts["problem"]}


def _configured_values(root: Root, node: str, *keywords: str) -> Iterator[str]:
    for svcname in list_services(root):
        with contextlib.suppress(HbError):  # a service with an invalid file cannot start anyway
            config = ResolvedConfig(read(service_file(root, svcname), known=KEYS), svcname, node)
            for section in config.file.sections:
                yield from filter(None, (value_of(config, section, keyword) for keyword in keywords))


def stdout_of(*argv: str) -> str:
    """Return the output of a program; "" if the program is missing, fails or hangs."""
    with contextlib.suppress(HbError):
        run_result = run(argv, QUERY_LIMIT_S)
        return run_result.stdout if run_result.status == 0 else ""
    return ""

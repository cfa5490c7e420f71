"""What does this node have that a new service could use: applications, disks, and places with data?

Changes nothing. Called by `node`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from pathlib import Path
from typing import Any, Dict, Iterator, List, Sequence

from opensvc_hb.agent.command import run
from opensvc_hb.agent.installed.sections import value_of
from opensvc_hb.agent.service_file.names import list_services, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.cli.hbmgr.add import containers
from opensvc_hb.cli.hbmgr.setup.discovery import holds
from opensvc_hb.errors import HbError
from opensvc_hb.ini import read
from opensvc_hb.links.machine import LASTING, device_facts
from opensvc_hb.linux.systemd_unit import properties_in, seconds_of
from opensvc_hb.linux.written_places import folder_around, is_below, is_of_the_node
from opensvc_hb.paths import Root

LOOK_S = 20.0
VIRSH = ("virsh", "--connect", "qemu:///system")
_APPLICATIONS = ("unit", "script", "name", "container_name", "file")  # keywords that name an application
# Units with these prefixes belong to the node, and run on each one.
_OF_THE_SYSTEM = (
    *("systemd-", "user@", "getty@", "serial-getty@", "dbus", "ssh", "cron", "rsyslog", "polkit", "opensvc"),
    *("docker", "containerd", "libvirt", "virt", "multipath", "iscsi", "NetworkManager", "chrony"),
    *("unattended", "ifup@", "wpa_supplicant", "qemu-guest-agent"),
)


def programs(place: Root, node: str) -> Dict[str, List[str]]:
    """Return the applications that run on this node and that no service names, by kind."""
    units = told("systemctl", "list-units", "--type=service", "--state=running", "--plain", "--no-legend")
    names = [line.split()[0] for line in units.splitlines() if line.strip()]
    found = {
        "unit": [name for name in names if not name.startswith(_OF_THE_SYSTEM)],
        **{kind: containers.running(kind) for kind in ("container", "compose")},
        "vm": machines(),
    }
    named = _named_by_services(place, node, *_APPLICATIONS)
    taken = {each.removesuffix(".service") for each in named}
    return {
        kind: [it for it in names if it.removesuffix(".service") not in taken]
        for kind, names in found.items()
    }


def machines() -> List[str]:
    return told(*VIRSH, "list", "--name").split()


def removed_files(place: Root) -> Path:
    """Return the directory in which `hbmgr remove` keeps the services' files."""
    return place.var / "hb/removed"


def former(place: Root, node: str, program: str) -> Dict[str, Any]:
    """Return the disk and the compose keywords of the last removed service with this application; or {}."""
    for path in sorted(removed_files(place).glob("*"), key=lambda path: -path.stat().st_ctime):
        with contextlib.suppress(HbError):  # an invalid file names nothing
            reading = ResolvedConfig(read(path, words=WORDS), path.stem, node)
            named = (value_of(reading, it, key) for it in reading.file.sections for key in _APPLICATIONS)
            if program and program.removesuffix(".service") in (it.removesuffix(".service") for it in named):
                is_compose = value_of(reading, "container#1", "type") == "compose"
                entries = reading.file.entries("container#1") if is_compose else ()
                keywords = {entry.key: entry.value for entry in entries}
                return {"path": str(path), "disk": value_of(reading, "fs#1", "dev"), "keywords": keywords}
    return {}


def known(kind: str, name: str) -> Dict[str, str]:
    """Return the settings found on this node for a compose project, image, virtual machine or container."""
    if kind == "image":
        return {"type": "docker"} if shutil.which("docker") and not shutil.which("podman") else {}
    if kind == "vm":
        definition = told(*VIRSH, "dumpxml", "--inactive", name)
        return {"definition": definition} if definition else {}
    return containers.keywords(kind, name) if kind in ("compose", "container") else {}


def stop_limit_s(unit: str) -> float:
    """Return how long systemd lets a unit take for its stop; 0 if it does not tell."""
    return seconds_of(told("systemctl", "show", "--value", "--property=TimeoutStopUSec", "--", unit).strip())


def homes(units: Sequence[str]) -> List[str]:
    """Return the data directories that units name, such as by `StateDirectory=`."""
    asked = ("systemctl", "show", "--value", "--property=RequiresMountsFor", "--")
    paths = (
        [path for path in told(*asked, *units).split() if is_below(path, ("/var/lib", "/srv"))]
        if units
        else []
    )
    return sorted({folder for path in paths if not is_of_the_node(folder := folder_around(f"{path}/file"))})


def device_of(disk: str) -> str:
    """Return the device that a path, or a tag such as UUID=..., stands for."""
    tag, sign, value = disk.partition("=")
    if sign and "/" not in tag:
        found = told(
            "blkid",
            "--cache-file",
            os.devnull,
            "--output",
            "device",
            "--match-token",
            f"{tag.upper()}={value}",
        )
        disk = next(iter(found.split()), disk)
    return os.path.realpath(disk)


def disk_facts(disk: str) -> Dict[str, Any]:
    """Return a disk's size, its file system's type, label and UUID, and why no service can have it."""
    device = device_of(disk)
    facts = device_facts(device)
    if isinstance(facts, str):
        return {"problem": facts}
    found = properties_in(told("blkid", "--probe", "--output", "export", device))
    kind, problem = found.get("TYPE", "") if found.get("USAGE") == "filesystem" else "", ""
    if not kind and (other := facts.in_use_by or found.get("TYPE") or holds(device) or found.get("PTTYPE")):
        other = "a heartbeat's slot" if other.startswith("a slot") else other
        problem = f"is in use: {other}" if facts.in_use_by else f"has no file system, but {other}"
    label = found.get("LABEL", "").replace("\\", "")
    return {
        "problem": problem,
        "size_bytes": facts.size_bytes,
        "type": kind,
        "label": label,
        "uuid": found.get("UUID"),
    }


def free_disks(place: Root, node: str) -> Dict[str, Dict[str, Any]]:
    """Return the disks that nobody uses and no service names, each by one persistent name."""
    taken = {device_of(each) for each in _named_by_services(place, node, "dev")}
    found = {}
    for path in (str(path) for folder in LASTING if folder.is_dir() for path in sorted(folder.iterdir())):
        facts = device_facts(path)
        if not isinstance(facts, str) and not facts.in_use_by and device_of(path) not in taken:
            taken.add(device_of(path))
            found[path] = disk_facts(path)
    return {name: facts for name, facts in found.items() if not facts["problem"]}


def _named_by_services(place: Root, node: str, *keywords: str) -> Iterator[str]:
    for svcname in list_services(place):
        with contextlib.suppress(HbError):  # a service with an invalid file cannot start anyway
            reading = ResolvedConfig(read(service_file(place, svcname), words=WORDS), svcname, node)
            for section in reading.file.sections:
                yield from filter(None, (value_of(reading, section, keyword) for keyword in keywords))


def told(*argv: str) -> str:
    """Return the output of a program; "" if the program is missing, fails or hangs."""
    with contextlib.suppress(HbError):
        done = run(argv, LOOK_S)
        return done.stdout if done.status == 0 else ""
    return ""

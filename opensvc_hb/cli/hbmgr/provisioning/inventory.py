"""What does this node have that a new service could use: applications, disks, and places with data?

Changes nothing. Called by `service_steps`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Collection, Iterator, Optional, Sequence

from opensvc_hb.agent.adapters.installed_sections import value_of
from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.run_tool import run
from opensvc_hb.cli.hbmgr.provisioning import containers
from opensvc_hb.cli.hbmgr.provisioning.discovery import disk_content
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    DiskFacts,
    FormerService,
)
from opensvc_hb.cli.hbmgr.provisioning.volume_groups import group_of_disk, inactive_volume
from opensvc_hb.errors import HbError
from opensvc_hb.links.disk.content_check import FOREIGN_SLOT
from opensvc_hb.links.host_check import STABLE_DIRS, device_facts
from opensvc_hb.linux.kernel_files import all_pids, text_of
from opensvc_hb.linux.managers.systemd_unit import parse_properties, timespan_s
from opensvc_hb.linux.managers.unit_groups import template_of
from opensvc_hb.linux.storage.disk_names import disk_name, disks_with
from opensvc_hb.linux.storage.disks import (
    SYS,
    activated_layer,
    disk_at,
    is_friendly_name,
    mapper_path,
    no_path_text,
    through_multipath,
    volume_name,
)
from opensvc_hb.linux.tracking.data_paths import data_folder, is_below, is_node_folder, link_of, written_files
from opensvc_hb.linux.tracking.strangers import place_of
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


def unmanaged_programs(root: Root, node: str) -> dict[str, tuple[str, ...]]:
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
        kind: tuple(name for name in names if name.removesuffix(".service") not in managed_units)
        for kind, names in names_by_kind.items()
    }


def running_machines() -> list[str]:
    return stdout_of(*VIRSH, "list", "--name").split()


def removed_services_dir(root: Root) -> Path:
    """Return the directory in which `hbmgr remove` keeps the services' files."""
    return root.var / "hb/removed"


def former_service(root: Root, node: str, program: str) -> Optional[FormerService]:
    """Return the last removed service with this application."""
    for path in sorted(removed_services_dir(root).glob("*"), key=lambda path: -path.stat().st_ctime):
        with contextlib.suppress(HbError):  # skip an invalid service file
            config = ResolvedConfig(read(path, known=KEYS), path.stem, node)
            programs = [name.removesuffix(".service") for name in _values_in(config, _APP_KEYWORDS)]
            if program.removesuffix(".service") in programs:
                keywords = _compose_keywords(config, program)
                disk = value_of(config, "fs#1", "dev")
                return FormerService(str(path), disk, value_of(config, "fs#1", "mnt"), keywords)
    return None


def _compose_keywords(config: ResolvedConfig, compose_file: str) -> dict[str, str]:
    for section in config.file.sections:
        if section.startswith("container#") and value_of(config, section, "file") == compose_file:
            return {entry.key: entry.value for entry in config.file.entries(section) if entry.key != "subset"}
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
    return timespan_s(unit_properties("TimeoutStopUSec", unit).strip())


def is_unit_missing(unit: str) -> bool:
    """Tell whether systemd says that it has no such unit."""
    return unit_properties("LoadState", unit).strip() == "not-found"


def unit_properties(names: str, *units: str) -> str:
    return stdout_of("systemctl", "show", "--value", f"--property={names}", "--", *units) if units else ""


def data_directories(units: Sequence[str], covered: Sequence[str]) -> list[str]:
    """Return the data directories that units name, such as by `StateDirectory=`, outside `covered`."""
    folders = set()
    for path in unit_properties("RequiresMountsFor", *units).split():
        if is_below(path, ("/var/lib", "/srv")) and not is_below(path, covered):
            folders.add(data_folder(f"{os.path.realpath(path)}/file", covered))
    return sorted(folder for folder in folders if not is_node_folder(folder))


def other_units(own_units: Collection[str]) -> dict[str, list[int]]:
    """Return the processes of each other unit that a service could have; containers are left out."""
    pids_by_unit: dict[str, list[int]] = {}
    for pid in all_pids():
        place = place_of(text_of(f"/proc/{pid}/cgroup"))
        is_own = place.unit in own_units or template_of(place.unit) in own_units
        if place.unit and not (is_own or place.engine or place.unit.startswith(_SYSTEM_UNIT_PREFIXES)):
            pids_by_unit.setdefault(place.unit, []).append(pid)
    return pids_by_unit


def units_using(folders: Sequence[str], own_units: Collection[str]) -> dict[str, str]:
    """Return the other units that write or work in these directories, and how; a job must write."""
    real_folders = [os.path.realpath(folder) for folder in folders]
    usages = {}
    for unit, pids in other_units(own_units).items():
        for pid in pids:
            if is_below(link_of(pid, "cwd"), real_folders) and not is_job(unit):
                usages[unit] = f"works in {link_of(pid, 'cwd')}"
            for path, _ in written_files(pid):
                if is_below(path, real_folders):
                    usages[unit] = f"writes to {path}"
    return usages


def is_job(unit: str) -> bool:
    """Tell whether a unit ends by itself, as a backup does."""
    shown = stdout_of(
        "systemctl", "show", "--property=Type,RemainAfterExit,Transient,TriggeredBy", "--", unit
    )
    properties = parse_properties(shown)
    runs_once = properties.get("Type") == "oneshot" and properties.get("RemainAfterExit") != "yes"
    has_timer = any(name.endswith(".timer") for name in properties.get("TriggeredBy", "").split())
    return runs_once or has_timer or properties.get("Transient") == "yes"


def services_by_mount_point(root: Root, node: str) -> dict[str, str]:
    services: dict[str, str] = {}
    for config in _configs(root, node):
        services.update(dict.fromkeys(_values_in(config, ["mnt"]), config.svcname))
    return services


def device_of(disk: str) -> str:
    """Return the device that a path, or a tag such as UUID=..., stands for."""
    tag, equals_sign, value = disk.partition("=")
    name = disk_name(f"{tag.upper()}={value}" if equals_sign and "/" not in tag else disk)
    if name is not None:
        with contextlib.suppress(HbError):  # the caller finds that the device does not exist
            disk = next(iter(disks_with(run, name, SYS)), disk)
    return os.path.realpath(disk)


def identity_of(disk: str) -> str:
    """Return a text that is equal for all names of a disk, also for those of an inactive volume."""
    device = device_of(disk)
    found = disk_at(device)
    return mapper_path(device) if found is None else through_multipath(found).path


def disk_facts(root: Root, node: str, disk: str, service: str) -> DiskFacts:
    """Return a disk's size, its file system's type, label and UUID, and why `service` cannot have it."""
    dev = device_of(disk)
    facts = device_facts(dev)
    if isinstance(facts, str):
        return inactive_volume(disk, node, _services_by_group(root, node, service)) or DiskFacts(
            problem=facts
        )
    found = disk_at(dev)
    if found is not None and found.pathless_maps():
        return DiskFacts(problem=f"does not answer: {no_path_text(found.pathless_maps())}")
    props = parse_properties(stdout_of("blkid", "--probe", "--output", "export", dev))
    fs_type = props.get("TYPE", "") if props.get("USAGE") == "filesystem" else ""
    problem = ""
    usage = not fs_type and (facts.in_use_by or props.get("TYPE") or disk_content(dev) or props.get("PTTYPE"))
    # A member of a volume group, an array or a DRBD resource looks unused while its service is off.
    is_member = props.get("USAGE") == "raid"
    is_erasable = bool(usage) and usage != FOREIGN_SLOT and not facts.in_use_by and not is_member
    if usage:
        usage = "a heartbeat's slot" if usage == FOREIGN_SLOT else usage
        problem = f"is in use: {usage}" if facts.in_use_by else f"has no file system, but {usage}"
    label = props.get("LABEL", "").replace("\\", "")
    content = DiskFacts(problem, facts.size_bytes, fs_type, label, props.get("UUID"), is_erasable=is_erasable)
    if found is None:
        return content
    if through_multipath(found) != found:
        return DiskFacts(problem=f"is one path of {through_multipath(found).lasting_path}: name that device")
    has_group = activated_layer(found) is not None
    return replace(
        content,
        lasting_id=found.lasting_id,
        is_multipath=found.has_multipath,
        names=tuple(sorted(_persistent_names(dev), key=is_friendly_name)),
        group=group_of_disk(found, node, _services_by_group(root, node, service)) if has_group else None,
    )


def _persistent_names(device: str) -> list[str]:
    return [path for path in _persistent_paths() if os.path.realpath(path) == device]


def _persistent_paths() -> Iterator[str]:
    for folder in filter(Path.is_dir, STABLE_DIRS):
        yield from map(str, sorted(folder.iterdir()))


def _services_by_group(root: Root, node: str, new_service: str) -> dict[str, str]:
    """Return another service for each volume group that one has, or of which it mounts a volume."""
    services = {}
    for config in _configs(root, node):
        if config.svcname == new_service:
            continue
        services.update(dict.fromkeys(volume_groups_of(config), config.svcname))
        for device in map(identity_of, _values_in(config, ["dev"])):
            group, _, volume = volume_name(device.removeprefix("/dev/mapper/")).partition("/")
            if volume and device.startswith("/dev/mapper/"):
                services[group] = config.svcname
    return services


def volume_groups_of(config: ResolvedConfig) -> Iterator[str]:
    for section in config.file.sections:
        with contextlib.suppress(HbError):  # a reference that cannot be resolved
            is_disk = section.startswith("disk#") and value_of(config, section, "type") in ("lvm", "vg")
            if is_disk or section.startswith("vg#"):
                yield value_of(config, section, "vgname") or value_of(config, section, "name")


def free_disks(root: Root, node: str) -> dict[str, DiskFacts]:
    """Return the disks that nobody uses and no service names, each by one persistent name."""
    used_devices = {device_of(device) for device in _configured_values(root, node, "dev")}
    disks = {}
    for path in _persistent_paths():
        dev_facts = device_facts(path)
        if isinstance(dev_facts, str) or dev_facts.in_use_by or device_of(path) in used_devices:
            continue
        used_devices.add(device_of(path))
        found = disk_at(path)
        if found is None or not found.is_snapshot:
            disks[path] = disk_facts(root, node, path, "")
    return {
        name: disk
        for name, disk in disks.items()
        if not (disk.problem or (disk.group and disk.group.obstacle))
    }


def _configs(root: Root, node: str) -> Iterator[ResolvedConfig]:
    for svcname in list_services(root):
        with contextlib.suppress(HbError):  # a service with an invalid file cannot start anyway
            yield ResolvedConfig(read(service_file(root, svcname), known=KEYS), svcname, node)


def _configured_values(root: Root, node: str, *keywords: str) -> Iterator[str]:
    for config in _configs(root, node):
        yield from _values_in(config, keywords)


def _values_in(config: ResolvedConfig, keywords: Sequence[str]) -> Iterator[str]:
    for section in config.file.sections:
        with contextlib.suppress(HbError):  # a reference that cannot be resolved
            yield from filter(None, (value_of(config, section, keyword) for keyword in keywords))


def stdout_of(*argv: str) -> str:
    """Return the output of a program; "" if the program is missing, fails or hangs."""
    with contextlib.suppress(HbError):
        run_result = run(argv, QUERY_LIMIT_S)
        return run_result.stdout if run_result.status == 0 else ""
    return ""

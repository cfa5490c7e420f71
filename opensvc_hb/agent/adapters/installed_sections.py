"""Reads the sections of an installed agent's file, even those for which we have no driver."""

import hashlib
import json
import os
import socket
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.config.keywords import command
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import TRIGGER_KEYWORDS, is_stated
from opensvc_hb.agent.config.values import FALSE_WORDS, is_disabled, is_set, lists_node, value_of
from opensvc_hb.linux.managers.systemd_unit import unit_and_triggered
from opensvc_hb.linux.storage.disk_names import disk_name
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.node.installed_agent import object_path
from opensvc_hb.node.ownership import UNIT_SUFFIXES, Holding, HoldingKind
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

DATA_DIR_KEYS = ("container_data_dir", "docker_data_dir")
PASSIVE_FAMILIES = frozenset(
    (DEFAULT, "env", "hb", "sync", "stonith", "check", "subset", "task")
)  # start nothing
_CONTAINER_KEYWORDS = """run_args run_command command entrypoint hostname user read_only privileged
    interactive tty netns userns pidns ipcns utsns volume_mounts devices environment configs_environment
    secrets_environment""".split()  # noqa: SIM905
# For each type of disk: the kind of its holding, and the keywords that may name it.
_DISK_HOLDINGS = {
    "vg": (HoldingKind.VOLUME_GROUP, ("name", "vgname")),
    "lvm": (HoldingKind.VOLUME_GROUP, ("name", "vgname")),
    "pool": (HoldingKind.POOL, ("name", "poolname")),
    "zpool": (HoldingKind.POOL, ("name", "poolname")),
    "md": (HoldingKind.ARRAY, ("uuid",)),
    "drbd": (HoldingKind.REPLICATED_DISK, ("res",)),
}


class Volume(NamedTuple):
    """A volume of agent 2.1: an object with its own file and resources."""

    name: str
    path: str  # the agent's name for it, such as `test/vol/data`
    file: Path


def holds_here(config: ResolvedConfig, section: str, switch: str) -> bool:
    """Tell whether `monitor` or `optional` holds here; a list such as `monitor_on` overrides the switch."""
    if is_stated(config, section, f"{switch}_on"):
        return lists_node(config, section, f"{switch}_on")
    return is_set(config, section, switch)


def is_standby(config: ResolvedConfig, section: str) -> bool:
    if value_of(config, section, "standby"):
        return is_set(config, section, "standby")
    return lists_node(config, section, "always_on")


def tags_of(config: ResolvedConfig, section: str) -> tuple[str, ...]:
    return tuple(value_of(config, section, "tags", Kind.WORDS).split())


def has_trigger(config: ResolvedConfig, sections: Iterable[str], prefix: str = "") -> bool:
    """Tell whether one of these sections has a trigger whose keyword begins with `prefix`."""
    keywords = [trigger.name for trigger in TRIGGER_KEYWORDS if trigger.name.startswith(prefix)]
    return any(value_of(config, section, keyword) for section in sections for keyword in keywords)


def has_agents_step(config: ResolvedConfig, section: str) -> bool:
    """Tell whether the agent runs a trigger or tests a condition around a section's start or stop."""
    conditions = (value_of(config, section, f"{verb}_requires") for verb in ("start", "stop"))
    return has_trigger(config, [section]) or any(conditions)


def definition_of(config: ResolvedConfig, section: str) -> str:
    """Return a digest of the lines from which an agent makes a container, apart from its image."""
    lines = {}
    for keyword in _CONTAINER_KEYWORDS:
        entry = config.file.lookup(section, keyword, config.scopes)
        if entry is not None:  # only the agent may be able to resolve a reference
            lines[keyword] = (value_of(config, section, keyword, Kind.TEXT) or entry.value).split()
    return hashlib.sha256(json.dumps(lines).encode()).hexdigest()[:16]


def data_dir_of(config: ResolvedConfig) -> str:
    """Return the folder of a service's own engine, with any reference that only the agent resolves."""
    values = (
        value_of(config, DEFAULT, key, kind) for key in DATA_DIR_KEYS for kind in (Kind.WORD, Kind.TEXT)
    )
    return next(filter(None, values), "")


def has_own_engine(config: ResolvedConfig, engine: str = "docker") -> bool:
    """Tell whether the service's containers are in an engine that only this service uses."""
    switch = "docker_daemon_private"
    is_private = (
        engine != "docker" or is_set(config, DEFAULT, switch) or not value_of(config, DEFAULT, switch)
    )
    return is_private and bool(data_dir_of(config))


def holdings_of(config: ResolvedConfig) -> Iterator[Holding]:
    """Yield the mounts, devices, addresses, disks and containers that a stop of the service releases."""
    for section in _sections_to_stop(config):
        yield from section_holdings(config, section)


def volume_of(config: ResolvedConfig, section: str, written_name: str) -> Volume:
    """Return the volume of a [volume#N] whose keyword `name` has this value."""
    base_name, at_sign, namespace = config.svcname.partition("@")
    name = written_name or f"{base_name}-vol-{section.partition('#')[2]}"
    folder = Path(config.file.path).parent
    if namespace:
        folder = folder.parent
    return Volume(name, object_path(name + at_sign + namespace, "vol"), folder / "vol" / f"{name}.conf")


def section_holdings(config: ResolvedConfig, section: str, use_dns: bool = False) -> Iterator[Holding]:
    family = section.partition("#")[0]
    type_name = value_of(config, section, "type").lower()
    disk_type = type_name if family == "disk" else family
    if family == "fs":
        yield from _file_system_holdings(config, section, type_name)
    elif family == "ip":
        for address in _resolve_addresses(value_of(config, section, "ipname"), use_dns):
            yield Holding(HoldingKind.ADDRESS, address)
    elif disk_type in _DISK_HOLDINGS:
        kind, keywords = _DISK_HOLDINGS[disk_type]
        values = (value_of(config, section, keyword) for keyword in keywords)
        yield from (Holding(kind, name) for name in next(filter(None, values), "").split())
    elif family == "container" and type_name == "kvm":
        yield Holding(HoldingKind.MACHINE, value_of(config, section, "name") or config.svcname.split("@")[0])
    elif (
        family == "container" and type_name in ("docker", "podman") and not has_own_engine(config, type_name)
    ):
        yield Holding(HoldingKind.CONTAINER, f"{type_name}:{container_name(config, section)}")


def _file_system_holdings(config: ResolvedConfig, section: str, type_name: str) -> Iterator[Holding]:
    mount_point = value_of(config, section, "mnt")
    if not mount_point.startswith("/"):
        return
    yield Holding(HoldingKind.MOUNT_POINT, mount_point.rstrip("/") or "/")
    device = value_of(config, section, "dev")
    staying = {value_of(config, name, "dev") for name in config.file.sections if _may_stay_up(config, name)}
    if is_device(device, type_name, value_of(config, section, "mnt_opt")) and device not in staying:
        yield Holding(HoldingKind.DEVICE, device)


def container_name(config: ResolvedConfig, section: str) -> str:
    base_name, _, namespace = config.svcname.partition("@")
    prefix = f"{namespace}.." if namespace else ""
    return value_of(config, section, "name") or f"{prefix}{base_name}.container.{section.partition('#')[2]}"


def is_device(dev: str, fs_type: str, mount_options: str) -> bool:
    """Tell whether `dev` names a disk or an image file, and not a directory, a dataset or a share."""
    if {fs_type, *mount_options.split(",")} & {"bind", "rbind", "none"} or dev.startswith("//"):
        return False
    return dev.startswith("/") or disk_name(dev) is not None


def applications_of(config: ResolvedConfig) -> Iterator[tuple[str, Application]]:
    """Yield the start scripts, and the units that links to `hbmgr` stand for, each with its rid."""
    for section in _sections_to_stop(config):
        application = application_of(config, section)
        if application is not None:
            yield section, application


def application_of(config: ResolvedConfig, section: str) -> Application | None:
    command = script_call(config, section, "start") or command_of(config, section, "start")
    if section.partition("#")[0] != "app" or not command:
        return None
    units = units_of_script(command[0])
    return Application(units, () if units else command, has_section=False)


def script_call(config: ResolvedConfig, section: str, verb: str) -> tuple[str, ...]:
    script = value_of(config, section, "script")
    return (str(Path(config.file.path).with_suffix(".d") / script), verb) if script else ()


def command_of(config: ResolvedConfig, section: str, verb: str) -> tuple[str, ...]:
    """Return what the agent runs for `start`, `stop` or `check` of an application; () for nothing."""
    text = value_of(config, section, verb, Kind.CALL)
    if text.lower() in FALSE_WORDS and not text.isdigit():
        return ()
    try:
        return own_command(text) or script_call(config, section, "status" if verb == "check" else verb)
    except ValueError:
        return ()


def own_command(text: str) -> tuple[str, ...]:
    """Convert an application's verb, which is a command unless it is a position or a boolean."""
    return () if text.isdigit() or text.lower() in ("true", "yes", "t", "y", *FALSE_WORDS) else command(text)


def _sections_to_stop(config: ResolvedConfig) -> list[str]:
    return [section for section in config.file.sections if not _may_stay_up(config, section)]


def _may_stay_up(config: ResolvedConfig, section: str) -> bool:
    return (
        is_disabled(config, section) or is_standby(config, section) or "noaction" in tags_of(config, section)
    )


def units_of_script(path: str) -> tuple[str, ...]:
    """Return the systemd units that a start script stands for, if it is a link to `hbmgr`."""
    name = path.rpartition("/")[2]
    is_hbmgr = name.endswith(UNIT_SUFFIXES) and os.path.realpath(path).endswith("/hbmgr")
    return unit_and_triggered(name) if is_hbmgr else ()


def _resolve_addresses(host: str, use_dns: bool) -> list[str]:
    """Return the addresses of a literal address or, if `use_dns`, of a host name."""
    try:
        addrs = socket.getaddrinfo(host, None, flags=0 if use_dns else socket.AI_NUMERICHOST) if host else []
    except (OSError, UnicodeError):
        return []
    return sorted({str(addr_info[4][0]) for addr_info in addrs})

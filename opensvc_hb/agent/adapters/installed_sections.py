"""What does a service hold, by a file that an installed agent interprets?"""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path
from typing import Callable, Iterator, NamedTuple, Optional

from opensvc_hb.agent.adapters.installed_commands import is_1_8
from opensvc_hb.agent.adapters.unobeyed_keywords import FALSE_WORDS
from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS, read_setting
from opensvc_hb.agent.monitoring.settings import read_monitoring
from opensvc_hb.core.model.config import Monitored, Monitoring
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.linux.managers.systemd_unit import unit_and_triggered
from opensvc_hb.linux.storage.disk_names import disk_name
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.node.installed_agent import InstalledAgent, object_path
from opensvc_hb.node.ownership import UNIT_SUFFIXES, Holding, HoldingKind
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT, read
from opensvc_hb.parsing.values import Kind

KeywordEvaluator = Callable[[str, str, str], str]  # asks the agent for a value: (service, section, keyword)
DATA_DIR_KEYS = ("docker_data_dir", "container_data_dir")
_STANDBY_KEYWORDS = ("always_on", "standby", "disable", "disable_on")
# For each type of disk: the kind of its holding, and the keywords that may name it.
_DISK_HOLDINGS = {
    "vg": (HoldingKind.VOLUME_GROUP, ("vgname", "name")),
    "lvm": (HoldingKind.VOLUME_GROUP, ("vgname", "name")),
    "pool": (HoldingKind.POOL, ("poolname", "name")),
    "zpool": (HoldingKind.POOL, ("poolname", "name")),
    "md": (HoldingKind.ARRAY, ("uuid",)),
    "drbd": (HoldingKind.REPLICATED_DISK, ("res",)),
}
HB_TYPE = "openha"
# The families of sections that can be monitored, in start order.
_SECTION_FAMILIES = ("ip", "volume", "loop", "drbd", "vg", "pool", "disk", "fs", "share", "container", "app")


class Volume(NamedTuple):
    """A volume of agent 2.1: an object with its own file and resources."""

    name: str
    path: str  # the agent's name for it, such as `test/vol/data`
    file: Path


def edit_config_errors(root: Root, agent: InstalledAgent) -> Iterator[str]:
    """Report hb `type` spellings that agent 1.8 runs, but that make its `edit config` fail."""
    for svcname in list_services(root) if is_1_8(agent) else ():
        path = service_file(root, svcname)
        try:
            config_file = read(path)
        except HbError:
            continue  # reported elsewhere
        for section in config_file.sections:
            entry = config_file.own(section, "type") if section.partition("#")[0] == "hb" else None
            if entry is not None and entry.value != HB_TYPE == entry.value.lower():
                problem = f"{agent.name} refuses every 'edit config' for '{entry.value}': write {HB_TYPE}"
                yield str(ConfigurationError(str(path), entry.line, f"{section}.type", problem))


def value_of(config: ResolvedConfig, section: str, keyword: str) -> str:
    try:
        return config.value(section, scoped(keyword, "", kind=Kind.WORD)) or ""
    except ValueError:
        return ""


def holdings_of(
    conf: ResolvedConfig, evaluator: Optional[KeywordEvaluator] = None, path: str = ""
) -> Iterator[Holding]:
    """Yield the mounts, devices, addresses, disks and containers that a stop of the service releases.

    Without `evaluator` nobody is asked: references that we cannot resolve, and host names, are left out.
    """
    reader = _HoldingReader(conf, evaluator, path or conf.svcname)
    for section in _sections_to_stop(conf):
        yield from reader.of_section(section)


def section_holdings(config: ResolvedConfig, section: str) -> tuple[Holding, ...]:
    return tuple(_HoldingReader(config, None, config.svcname).of_section(section))


def volume_of(config: ResolvedConfig, section: str, written_name: str) -> Volume:
    """Return the volume of a [volume#N] whose keyword `name` has this value."""
    base_name, at_sign, namespace = config.svcname.partition("@")
    name = written_name or f"{base_name}-vol-{section.partition('#')[2]}"
    folder = Path(config.file.path).parent
    if namespace:
        folder = folder.parent
    return Volume(name, object_path(name + at_sign + namespace, "vol"), folder / "vol" / f"{name}.conf")


class _HoldingReader:
    """Reads the holdings of the sections of one service or volume, which the agent calls `path`."""

    def __init__(self, config: ResolvedConfig, evaluator: Optional[KeywordEvaluator], path: str) -> None:
        self._config = config
        self._evaluator = evaluator
        self._path = path

    def of_section(self, section: str) -> Iterator[Holding]:
        family = section.partition("#")[0]
        type_name = value_of(self._config, section, "type").lower()
        disk_type = type_name if family == "disk" else family
        if family == "fs":
            yield from self._of_file_system(section, type_name)
        elif family == "ip":
            host = self._value(section, "ipname")
            for address in _resolve_addresses(host, use_dns=self._evaluator is not None):
                yield Holding(HoldingKind.ADDRESS, address)
        elif disk_type in _DISK_HOLDINGS:
            kind, keywords = _DISK_HOLDINGS[disk_type]
            for name in self._value(section, *keywords).split():
                yield Holding(kind, name)
        elif family == "volume" and self._evaluator is not None:
            yield from self._of_volume(section)
        elif family == "container":
            yield from self._of_container(section, type_name)

    def _value(self, section: str, *keywords: str) -> str:
        """Return the value of the first of these keywords that has one."""
        for keyword in keywords:
            entry = self._config.entry(section, scoped(keyword, ""))
            if entry is None or not entry.value:
                continue
            text = value_of(self._config, section, keyword)
            if self._evaluator is not None and (not text or "{" in text):
                text = self._evaluator(self._path, section, keyword)
            if text:
                return text
        return ""

    def _of_file_system(self, section: str, type_name: str) -> Iterator[Holding]:
        config = self._config
        mount_point = self._value(section, "mnt")
        if not mount_point.startswith("/"):
            return
        yield Holding(HoldingKind.MOUNT_POINT, mount_point.rstrip("/") or "/")
        device = self._value(section, "dev")
        staying = {
            value_of(config, name, "dev") for name in config.file.sections if _may_stay_up(config, name)
        }
        if is_device(device, type_name, value_of(config, section, "mnt_opt")) and device not in staying:
            yield Holding(HoldingKind.DEVICE, device)

    def _of_volume(self, section: str) -> Iterator[Holding]:
        volume = volume_of(self._config, section, self._value(section, "name"))
        with contextlib.suppress(HbError):  # the agent reports a volume that does not exist
            config = ResolvedConfig(read(volume.file, known=KEYS), volume.name, self._config.node)
            if value_of(config, DEFAULT, "topology") != "flex":  # a flex volume may be up on every node
                yield from holdings_of(config, self._evaluator, volume.path)

    def _of_container(self, section: str, type_name: str) -> Iterator[Holding]:
        base_name, _, namespace = self._config.svcname.partition("@")
        if type_name == "kvm":
            yield Holding(HoldingKind.MACHINE, self._value(section, "name") or base_name)
        elif type_name in ("docker", "podman") and not self._value(DEFAULT, *DATA_DIR_KEYS):
            prefix = f"{namespace}.." if namespace else ""
            name = (
                self._value(section, "name") or f"{prefix}{base_name}.container.{section.partition('#')[2]}"
            )
            yield Holding(HoldingKind.CONTAINER, f"{type_name}:{name}")


def is_device(dev: str, fs_type: str, mount_options: str) -> bool:
    """Tell whether `dev` names a disk or an image file, and not a directory, a dataset or a share."""
    if {fs_type, *mount_options.split(",")} & {"bind", "rbind", "none"} or dev.startswith("//"):
        return False
    return dev.startswith("/") or disk_name(dev) is not None


def applications_of(config: ResolvedConfig) -> Iterator[tuple[str, Application]]:
    """Yield the start scripts, and the units that links to `hbmgr` stand for, each with its rid."""
    folder = Path(config.file.path).with_suffix(".d")
    for section in _sections_to_stop(config):
        script = value_of(config, section, "script")
        start = value_of(config, section, "start")
        command: tuple[str, ...] = ()
        if script:
            command = (str(folder / script), "start")
        elif "/" in start:
            command = tuple(start.split())
        if section.partition("#")[0] == "app" and command:
            units = units_of_script(command[0])
            yield section, Application(units, () if units else command, has_section=False)


def monitoring_of(config: ResolvedConfig) -> Monitoring:
    """Return what the daemon watches; as in the agents, `restart` without `monitor` never moves a service."""
    monitored_resources = []
    sections = [name for name in _sections_to_stop(config) if name.partition("#")[0] in _SECTION_FAMILIES]
    for section in sorted(sections, key=lambda name: _SECTION_FAMILIES.index(name.partition("#")[0])):
        monitor_scopes = {"nodes", config.node} & set(read_setting(config, section, "monitor_on"))
        fails_over = bool(monitor_scopes or read_setting(config, section, "monitor"))
        restart_count = read_setting(config, section, "restart")
        if fails_over or restart_count:
            monitored_resources.append(Monitored(section, restart_count, fails_over))
    return read_monitoring(config, monitored_resources)


def _sections_to_stop(config: ResolvedConfig) -> list[str]:
    return [section for section in config.file.sections if not _may_stay_up(config, section)]


def _may_stay_up(conf: ResolvedConfig, section: str) -> bool:
    values = (value_of(conf, scope, keyword) for scope in (section, DEFAULT) for keyword in _STANDBY_KEYWORDS)
    is_set = any(value.lower() not in FALSE_WORDS for value in values)
    return is_set or "noaction" in value_of(conf, section, "tags")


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

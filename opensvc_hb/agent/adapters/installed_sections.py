"""What does a service hold, by a file that an installed agent interprets?"""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path
from typing import Callable, Iterator, Optional

from opensvc_hb.agent.adapters.installed_commands import is_1_8
from opensvc_hb.agent.adapters.unobeyed_keywords import FALSE_WORDS
from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS, read_setting
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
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

    def value(section: str, *keywords: str) -> str:
        for keyword in keywords:
            text = value_of(conf, section, keyword)
            entry = conf.entry(section, scoped(keyword, ""))
            if evaluator is not None and entry is not None and (not text or "{" in text) and entry.value:
                text = evaluator(path or conf.svcname, section, keyword)
            if text:
                return text
        return ""

    staying_devices = {value_of(conf, name, "dev") for name in conf.file.sections if _may_stay_up(conf, name)}
    base_name, at_sign, namespace = conf.svcname.partition("@")
    for section in _sections_to_stop(conf):
        family, _, index = section.partition("#")
        rtype = value_of(conf, section, "type").lower()
        disk_type = rtype if family == "disk" else family
        if family == "fs" and (mount_point := value(section, "mnt")).startswith("/"):
            yield Holding(HoldingKind.MOUNT_POINT, mount_point.rstrip("/") or "/")
            dev = value(section, "dev")
            if is_device(dev, rtype, value_of(conf, section, "mnt_opt")) and dev not in staying_devices:
                yield Holding(HoldingKind.DEVICE, dev)
        elif family == "ip":
            addresses = _resolve_addresses(value(section, "ipname"), use_dns=evaluator is not None)
            yield from (Holding(HoldingKind.ADDRESS, address) for address in addresses)
        elif disk_type in _DISK_HOLDINGS:
            kind, keywords = _DISK_HOLDINGS[disk_type]
            yield from (Holding(kind, name) for name in value(section, *keywords).split())
        elif family == "volume" and evaluator is not None:
            name = value(section, "name") or f"{base_name}-vol-{index}"
            with contextlib.suppress(HbError):  # the agent reports a volume that does not exist
                file = read(Path(conf.file.path).parents[bool(at_sign)] / "vol" / f"{name}.conf", known=KEYS)
                volume = ResolvedConfig(file, name, conf.node)
                if value_of(volume, DEFAULT, "topology") != "flex":  # a flex volume may be up on every node
                    yield from holdings_of(volume, evaluator, object_path(name + at_sign + namespace, "vol"))
        elif family == "container" and rtype == "kvm":
            yield Holding(HoldingKind.MACHINE, value(section, "name") or base_name)
        elif family == "container" and rtype in ("docker", "podman") and not value(DEFAULT, *DATA_DIR_KEYS):
            name = value(section, "name") or f"{namespace and f'{namespace}..'}{base_name}.container.{index}"
            yield Holding(HoldingKind.CONTAINER, f"{rtype}:{name}")


def is_device(dev: str, fs_type: str, mount_options: str) -> bool:
    """Tell whether `dev` names a disk or an image file, and not a directory, a dataset or a share."""
    if {fs_type, *mount_options.split(",")} & {"bind", "rbind", "none"} or dev.startswith("//"):
        return False
    return dev.startswith("/") or disk_name(dev) is not None


def applications_of(config: ResolvedConfig) -> Iterator[tuple[str, Application]]:
    """Yield the start scripts, and the units that links to `hbmgr` stand for, each with its rid."""
    folder = Path(config.file.path).with_suffix(".d")
    for section in _sections_to_stop(config):
        script, start = (value_of(config, section, keyword) for keyword in ("script", "start"))
        command = (str(folder / script), "start") if script else tuple(start.split()) if "/" in start else ()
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
    return Monitoring(
        tuple(monitored_resources),
        MonitorAction(read_setting(config, DEFAULT, "monitor_action")),
        float(read_setting(config, DEFAULT, "restart_window")),
        int(read_setting(config, DEFAULT, "max_moves")),
        float(read_setting(config, DEFAULT, "move_window")),
        bool(read_setting(config, DEFAULT, "pre_monitor_action")),
    )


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

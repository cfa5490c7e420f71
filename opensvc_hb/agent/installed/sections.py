"""What does a service hold, by a file that an installed agent interprets?"""

from __future__ import annotations

import contextlib
import os
import socket
from pathlib import Path
from typing import Callable, Iterator, List, Optional, Tuple

from opensvc_hb.agent.declared import setting
from opensvc_hb.agent.installed.commands import is_later
from opensvc_hb.agent.service_file.keywords import scoped
from opensvc_hb.agent.service_file.names import list_services, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.core.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.ini import DEFAULT, read
from opensvc_hb.installed_agent import InstalledAgent, path_of
from opensvc_hb.linux.belongings import Application
from opensvc_hb.linux.systemd_unit import names_of
from opensvc_hb.ownership import UNIT_KINDS, Holding, HoldingKind
from opensvc_hb.paths import Root
from opensvc_hb.values import Kind

Evaluated = Callable[[str, str, str], str]  # queries the agent: service or volume, section, keyword
_PRIVATE_ENGINE = ("docker_data_dir", "container_data_dir")
_STAYS_UP = ("always_on", "standby", "disable", "disable_on")
_NO = ("", "false", "no", "off", "0")
HEARTBEAT = "openha"
_WATCHED = (
    "ip",
    "volume",
    "loop",
    "drbd",
    "vg",
    "pool",
    "disk",
    "fs",
    "share",
    "container",
    "app",
)  # in start order


def refused_by_its_editor(root: Root, agent: InstalledAgent) -> Iterator[str]:
    """Report hb `type` spellings that agent 1.8 runs, but that make its `edit config` fail."""
    for svcname in list_services(root) if is_later(agent) else ():
        path = service_file(root, svcname)
        try:
            file = read(path)
        except HbError:
            continue  # reported elsewhere
        for section in file.sections:
            entry = file.own(section, "type") if section.partition("#")[0] == "hb" else None
            if entry is not None and entry.value != HEARTBEAT == entry.value.lower():
                what = f"{agent.name} refuses every 'edit config' for '{entry.value}': write {HEARTBEAT}"
                yield str(ConfigurationError(str(path), entry.line, f"{section}.type", what))


def value_of(reading: ResolvedConfig, section: str, keyword: str) -> str:
    try:
        return reading.value(section, scoped(keyword, "", kind=Kind.WORD)) or ""
    except ValueError:
        return ""


def holdings_of(
    reading: ResolvedConfig, evaluated: Optional[Evaluated] = None, path: str = ""
) -> Iterator[Holding]:
    """Yield the mounts, addresses, volume groups and containers that a stop of the service releases.

    Without `evaluated` nobody is asked: references that we cannot resolve, and host names, are left out.
    """

    def value(section: str, *keywords: str) -> str:
        for keyword in keywords:
            text, entry = value_of(reading, section, keyword), reading.entry(section, scoped(keyword, ""))
            if evaluated is not None and entry is not None and (not text or "{" in text) and entry.value:
                text = evaluated(path or reading.svcname, section, keyword)
            if text:
                return text
        return ""

    own, at, namespace = reading.svcname.partition("@")
    for section in _stopped_sections(reading):
        family, _, number = section.partition("#")
        kind = value_of(reading, section, "type").lower()
        if family == "fs" and (mount_point := value(section, "mnt")).startswith("/"):
            yield Holding(HoldingKind.MOUNT_POINT, mount_point.rstrip("/") or "/")
        elif family == "ip":
            addresses = _addresses(value(section, "ipname"), resolves=evaluated is not None)
            yield from (Holding(HoldingKind.ADDRESS, each) for each in addresses)
        elif family == "vg" or (family == "disk" and kind in ("lvm", "vg")):
            yield from (
                Holding(HoldingKind.VOLUME_GROUP, it) for it in value(section, "vgname", "name").split()
            )
        elif family == "volume" and evaluated is not None:
            name = value(section, "name") or f"{own}-vol-{number}"
            with contextlib.suppress(HbError):  # the agent reports a volume that does not exist
                file = read(Path(reading.file.path).parents[bool(at)] / "vol" / f"{name}.conf", words=WORDS)
                volume = ResolvedConfig(file, name, reading.node)
                if value_of(volume, DEFAULT, "topology") != "flex":  # a flex volume may be up on every node
                    yield from holdings_of(volume, evaluated, path_of(name + at + namespace, "vol"))
        elif family == "container" and kind == "kvm":
            yield Holding(HoldingKind.MACHINE, value(section, "name") or own)
        elif family == "container" and kind in ("docker", "podman") and not value(DEFAULT, *_PRIVATE_ENGINE):
            name = value(section, "name") or f"{namespace and f'{namespace}..'}{own}.container.{number}"
            yield Holding(HoldingKind.CONTAINER, f"{kind}:{name}")


def applications_of(reading: ResolvedConfig) -> Iterator[Tuple[str, Application]]:
    """Yield the start scripts, and the units that links to `hbmgr` stand for, each with its rid."""
    folder = Path(reading.file.path).with_suffix(".d")
    for section in _stopped_sections(reading):
        script, start = (value_of(reading, section, keyword) for keyword in ("script", "start"))
        command = (str(folder / script), "start") if script else tuple(start.split()) if "/" in start else ()
        if section.partition("#")[0] == "app" and command:
            units = _units_of(command[0])
            yield section, Application(units, () if units else command, has_section=False)


def monitoring_of(reading: ResolvedConfig) -> Monitoring:
    """Return what the daemon watches; as in the agents, `restart` without `monitor` never moves a service."""
    watched = []
    sections = [each for each in _stopped_sections(reading) if each.partition("#")[0] in _WATCHED]
    for section in sorted(sections, key=lambda each: _WATCHED.index(each.partition("#")[0])):
        is_here = {"nodes", reading.node} & set(setting(reading, section, "monitor_on"))
        moves, restarts = (
            bool(is_here or setting(reading, section, "monitor")),
            setting(reading, section, "restart"),
        )
        if moves or restarts:
            watched.append(Monitored(section, restarts, moves))
    return Monitoring(
        tuple(watched),
        MonitorAction(setting(reading, DEFAULT, "monitor_action")),
        float(setting(reading, DEFAULT, "restart_window")),
        int(setting(reading, DEFAULT, "max_moves")),
        float(setting(reading, DEFAULT, "move_window")),
        bool(setting(reading, DEFAULT, "pre_monitor_action")),
    )


def _stopped_sections(reading: ResolvedConfig) -> List[str]:
    return [section for section in reading.file.sections if not _may_stay_up(reading, section)]


def _may_stay_up(reading: ResolvedConfig, section: str) -> bool:
    words = (value_of(reading, place, keyword) for place in (section, DEFAULT) for keyword in _STAYS_UP)
    return any(word.lower() not in _NO for word in words) or "noaction" in value_of(reading, section, "tags")


def _units_of(place: str) -> Tuple[str, ...]:
    """Return the systemd units that a start script stands for, if it is a link to `hbmgr`."""
    name = place.rpartition("/")[2]
    is_ours = name.endswith(UNIT_KINDS) and os.path.realpath(place).endswith("/hbmgr")
    return names_of(name) if is_ours else ()


def _addresses(text: str, resolves: bool) -> List[str]:
    """Return the addresses of a literal address or, if `resolves`, of a host name."""
    try:
        found = socket.getaddrinfo(text, None, flags=0 if resolves else socket.AI_NUMERICHOST) if text else []
    except (OSError, UnicodeError):
        return []
    return sorted({str(each[4][0]) for each in found})

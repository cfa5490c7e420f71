"""What can be read literally from a service's file that an installed agent interprets? Pure."""

from __future__ import annotations

import ipaddress
import os
from pathlib import Path
from typing import Iterator, Tuple

from opensvc_hb.agent.installed.commands import is_later
from opensvc_hb.agent.service_file.keywords import scoped
from opensvc_hb.agent.service_file.names import list_services, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.ini import DEFAULT, read
from opensvc_hb.installed_agent import InstalledAgent
from opensvc_hb.linux.systemd_unit import names_of
from opensvc_hb.ownership import UNIT_KINDS, Holding, HoldingKind
from opensvc_hb.paths import Root
from opensvc_hb.values import Kind

_VOLUME_GROUPS = {"vg": "vgname", "disk": "name"}
_STAYS_UP = ("always_on", "standby", "disable", "disable_on")
_NO = ("", "false", "no", "off", "0")
HEARTBEAT = "openha"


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


def holdings_of(reading: ResolvedConfig, only_stopped: bool = False) -> Iterator[Holding]:
    """Yield the mounts, addresses, units and volume groups that the file names literally.

    `only_stopped` leaves out the sections that a stop may leave up.
    """

    def value(section: str, keyword: str) -> str:
        return value_of(reading, section, keyword)

    folder = Path(reading.file.path).with_suffix(".d")
    for section in reading.file.sections:
        family = section.partition("#")[0]
        if only_stopped and _may_stay_up(reading, section):
            continue
        if family == "fs" and value(section, "mnt").startswith("/"):
            yield Holding(HoldingKind.MOUNT_POINT, value(section, "mnt").rstrip("/") or "/")
        elif family == "ip" and _is_address(value(section, "ipname")):
            yield Holding(HoldingKind.ADDRESS, value(section, "ipname"))
        elif family == "app":
            for unit in _units_of(str(folder / value(section, "script"))):
                yield Holding(HoldingKind.UNIT, unit)
        elif family in _VOLUME_GROUPS and (family == "vg" or value(section, "type").lower() in ("lvm", "vg")):
            name = value(section, "vgname") or value(section, _VOLUME_GROUPS[family])
            if name:
                yield Holding(HoldingKind.VOLUME_GROUP, name)


def _may_stay_up(reading: ResolvedConfig, section: str) -> bool:
    words = (value_of(reading, place, keyword) for place in (section, DEFAULT) for keyword in _STAYS_UP)
    return any(word.lower() not in _NO for word in words) or "noaction" in value_of(reading, section, "tags")


def _units_of(place: str) -> Tuple[str, ...]:
    """Return the systemd units that a start script stands for, if it is a link to `hbmgr`."""
    name = place.rpartition("/")[2]
    is_ours = name.endswith(UNIT_KINDS) and os.path.realpath(place).endswith("/hbmgr")
    return names_of(name) if is_ours else ()


def _is_address(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True

"""Is a DRBD resource configured so that no data are lost, and does a boot leave it to the cluster?

The answers come from `drbdadm dump` and from systemd. A setting that the dump omits has DRBD's default, and
some defaults lose data: drbd.conf(5).
"""

from __future__ import annotations

import re
from typing import Collection, Iterator, Mapping, Sequence, Tuple

from opensvc_hb.linux.systemd_unit import units_in

HANDLER = "hbmgr replica"
_DEFAULTS: Mapping[str, str] = {
    "protocol": "C",
    "fencing": "dont-care",
    "fence-peer": "",
    "after-sb-0pri": "disconnect",
    "after-sb-1pri": "disconnect",
    "after-sb-2pri": "disconnect",
    "allow-two-primaries": "no",
    "auto-promote": "",
    "ping-int": "10",
}
_HOST = re.compile(r"^\s*on\s+\"?([^\s\"{]+)\"?\s*{", re.MULTILINE)


def settings_of(dump: str) -> Mapping[str, str]:
    """Parse `drbdadm dump` for the settings that matter; a setting without a value is `yes`."""
    found = dict(_DEFAULTS)
    for name in _DEFAULTS:
        said = re.search(rf"^\s*{re.escape(name)}(?:\s+\"?([^;\"]*)\"?)?\s*;", dump, re.MULTILINE)
        if said is not None:
            found[name] = (said.group(1) or "yes").strip()
    return found


def question(name: str) -> Sequence[str]:
    units = ("drbd.service", f"drbd@{name}.target", f"drbd-promote@{name}.service")
    return ["systemctl", "show", "--property=Id,UnitFileState,WantedBy,RequiredBy", "--", *units]


def at_boot(name: str, shown: str) -> Iterator[Tuple[str, bool]]:
    """Yield problems with DRBD's units at boot or shutdown, each with whether it prevents a start."""
    found = units_in(shown)
    together, own, promoting = "drbd.service", f"drbd@{name}.target", f"drbd-promote@{name}.service"
    enabled = [unit for unit in found if found[unit].get("UnitFileState", "").startswith("enabled")]
    if together in enabled:
        what = "a boot waits until the other node is there, and a halt takes the disk away from the service"
        yield f"{together} is enabled: {what}: systemctl disable {together}; systemctl enable {own}", False
    elif found.get(own, {}).get("UnitFileState") and own not in enabled:
        yield f"after a boot the copies are apart until the daemon runs: systemctl enable {own}", False
    told = found.get(promoting, {})
    by = f"{told.get('WantedBy', '')} {told.get('RequiredBy', '')}".split()
    if by:
        what = "a boot makes this node the primary, even if another node has the service"
        yield f"{by[0]} starts {promoting}: {what}: systemctl disable {promoting}", True


def objections(name: str, dump: str, nodes: Collection[str]) -> Iterator[Tuple[str, bool]]:
    """Yield the bad settings in `drbdadm dump`, each with whether it prevents a start."""
    said, where = settings_of(dump), f"/etc/drbd.d/{name}.res"
    if said["protocol"] != "C":
        yield f"{where}: protocol {said['protocol']} loses what was written last: net {{ protocol C; }}", True
    if said["fencing"] != "resource-and-stonith":
        what = f"fencing {said['fencing']} lets both nodes write when they lose each other"
        yield f"{where}: {what}: fencing resource-and-stonith; in disk, with DRBD 9 in net", True
    if HANDLER not in said["fence-peer"]:
        what = "nobody tells DRBD whether the other node is gone, so that writes wait for ever"
        yield f'{where}: {what}: handlers {{ fence-peer "/usr/bin/hbmgr replica fence-peer"; }}', True
    for key in ("after-sb-0pri", "after-sb-1pri", "after-sb-2pri"):
        if said[key] != "disconnect":
            yield f"{where}: {key} {said[key]} may throw away what one node has: leave it out", True
    if said["allow-two-primaries"] != "no":
        yield f"{where}: allow-two-primaries lets both nodes write: leave it out", True
    hosts = _HOST.findall(dump)
    strange = [host for host in hosts if host.lower() not in nodes]
    if strange:
        yield f"{where}: {' and '.join(strange)} is no node of the service ({', '.join(nodes)})", False
    if said["auto-promote"] == "yes":
        yield (
            f"{where}: opening the device is enough to get it (auto-promote): options {{ auto-promote no; }}",
            False,
        )
    if said["ping-int"].isdecimal() and int(said["ping-int"]) > 1:
        what = "writes wait for ten seconds when the other node dies, and for one with"
        yield f"{where}: {what} net {{ ping-int 1; timeout 9; }}", False

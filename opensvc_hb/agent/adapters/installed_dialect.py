"""Lists where an installed agent reads a file in another way than the embedded one does.

Source: the answers of agents 1.8 and 2.1; `tests/agent_readings.py` has the cases.
"""

import contextlib
import json
import os

from opensvc_hb.agent.config.keywords import Keyword
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.node.installed_agent import Family, InstalledAgent
from opensvc_hb.parsing.ini import read
from opensvc_hb.parsing.values import Kind, parse_value

# The keywords that an agent ignores. `monitor_on` holds with every agent, as our daemon does the watching.
_IGNORED = {
    Family.V1: ("standby", "image", "container_data_dir"),
    Family.V2: ("disable_on", "enable_on", "optional_on"),
}
UNSCOPED = ("always_on", "disable_on", "monitor_on", "optional_on")
_OLD_NAMES = ("vgname", "poolname", "run_image")  # each counts only if the section lacks the newer name
# The types of agent 2.1 for a section that states none, where our drivers have no such default.
DEFAULT_TYPES = {"container": "oci", "disk": "vg"}
# By group: the keywords that change an agent's start, also from [DEFAULT], and that our drivers do not obey.
INHERITED_KEYWORDS = {
    "ip": ("dns_update", "wait_dns", "check_carrier", "zone"),
    "fs": ("promote_rw", "user", "group", "perm", "zone"),
    "container": (
        *("promote_rw", "qga", "pg_cpus", "pg_mems", "pg_cpu_shares", "pg_cpu_quota", "pg_blkio_weight"),
        *("pg_mem_limit", "pg_vmem_limit", "pg_mem_oom_control", "pg_mem_swappiness"),
    ),
}


def spellings(family: Family, keyword: Keyword) -> list[str]:
    """Return the names under which an agent looks for a keyword, in its order."""
    names = [name for name in (keyword.name, *keyword.aliases) if name not in _IGNORED[family]]
    return sorted(names, key=lambda name: name in _OLD_NAMES)


def start_position(family: Family, rid: str, start: str) -> tuple[int | str, ...]:
    """Return an application's place in a start. Agent 2.1 compares the numbers as text: 10 comes before 9."""
    if family is Family.V2:
        return (f"app#{int(start)}" if start.isdecimal() else rid, rid)
    return (int(start) if start.isdecimal() else 0, rid)


def stop_position(family: Family, rid: str, stop: str) -> tuple[int | str, ...] | None:
    """Return an application's place in a stop; None for agent 2.1, which reverses the start."""
    return None if family is Family.V2 else start_position(family, rid, stop)


def default_engine(agent: InstalledAgent) -> str:
    """Return the engine for which the type `oci` of agent 2.1 stands on this node."""
    stated = _stated_engine(agent)
    if stated:
        return stated
    try:  # the agent goes by its last scan of the node, even if podman has been installed since
        has_podman = "node.x.podman" in json.loads(bytes_of(agent.var / "capabilities.json"))
    except (ValueError, TypeError):
        has_podman = os.access("/usr/bin/podman", os.X_OK)
    return "podman" if has_podman else "docker"


def _stated_engine(agent: InstalledAgent) -> str | None:
    for name in ("node.conf", "cluster.conf"):
        with contextlib.suppress(HbError):  # both files are optional
            text = read(agent.etc / name).value("node", "oci")
            if text:
                return parse_value(text, Kind.WORD).text
    return None

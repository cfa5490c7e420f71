"""Which section of an installed agent's service runs a server that hangs, and asks for its restart?"""

from __future__ import annotations

from typing import Mapping

from opensvc_hb.agent.adapters.installed_sections import section_holdings
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import read_setting
from opensvc_hb.agent.monitoring.hung_resources import is_part_of
from opensvc_hb.linux.hangs.record import RESTART_TAG
from opensvc_hb.linux.kernel_files import bytes_of, text_of
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.belongings import Belongings
from opensvc_hb.linux.tracking.strangers import place_of


def installed_rids_to_restart(
    config: ResolvedConfig, applications: Mapping[str, Belongings], server: Process
) -> list[str]:
    """Return that section, or none if it is not certain; raises HbError."""
    holdings = {rid: application.holdings for rid, application in applications.items()}
    for section in config.file.sections:
        if section.startswith("container#"):
            holdings[section] = section_holdings(config, section)
    rids = [rid for rid in holdings if is_part_of(server, holdings[rid])]
    rids = rids or _scripts_of(server, applications)
    return [rid for rid in rids if RESTART_TAG in read_setting(config, rid, "tags")]


def _scripts_of(server: Process, applications: Mapping[str, Belongings]) -> list[str]:
    """Our tag names only the service, because one call of the agent starts all its scripts."""
    if place_of(text_of(f"/proc/{server.pid}/cgroup")).engine:
        return []  # an undeclared container, such as one in the agent's private engine
    scripts = [rid for rid, application in applications.items() if not application.units]
    if len(scripts) == 1:
        return scripts
    environment = bytes_of(f"/proc/{server.pid}/environ").split(b"\0")
    return [rid for rid in scripts if f"OPENSVC_RID={rid}".encode() in environment]

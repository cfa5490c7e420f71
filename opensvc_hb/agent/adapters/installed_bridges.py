"""Do two docker engines of a node give the same addresses to their containers?

An installed agent leaves each service's engine on the bridge docker0, and each engine counts from the start
of its range. The containers are then up, and a client reaches the wrong one.
"""

from __future__ import annotations

import contextlib
import itertools
from typing import Iterator, Optional

from opensvc_hb.agent.adapters.installed_engine import engine_settings
from opensvc_hb.agent.adapters.installed_sections import has_own_engine, value_of
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.resource import Severity
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.private_engine import option_value
from opensvc_hb.node.installed_agent import Family, InstalledAgent
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

_WHOLE_BRIDGE = "all"  # the range of an engine without --fixed-cidr


def bridge_findings(
    agent: InstalledAgent, loader: Loader, config: ResolvedConfig
) -> Iterator[tuple[str, DriverFinding]]:
    own_range = _range_on_bridge(agent, config) if has_own_engine(config) else None
    if own_range is None:
        return
    ranges: dict[str, Optional[str]] = {config.svcname: own_range}
    for svcname in loader.svcnames():
        with contextlib.suppress(HbError):  # that service's own check reports its file
            ranges.setdefault(svcname, _range_on_bridge(agent, loader.read_config(svcname)))
    sharing = sorted(svcname for svcname, used in ranges.items() if used == own_range)
    rivals = [svcname for svcname in sharing if svcname != config.svcname]
    if not rivals:
        return
    candidates = (f"172.17.{number}.0/24" for number in itertools.count(1))
    free_ranges = (candidate for candidate in candidates if candidate not in ranges.values())
    proposal = dict(zip(sharing, free_ranges))[config.svcname]
    cause = (
        f"its containers get the same addresses on docker0 as those of {rivals[0]}, so clients may not reach "
        f"them: add  --bip 172.17.0.1/16 --fixed-cidr {proposal}  and restart the service"
    )
    yield DEFAULT, DriverFinding(cause, "", Severity.WARNING, "docker_daemon_args", is_advisory=True)


def _range_on_bridge(agent: InstalledAgent, config: ResolvedConfig) -> Optional[str]:
    """Return the addresses that a service's containers get on docker0; None if none is known to be there."""
    engine = engine_settings(config)
    if not any(_is_on_bridge(agent, config, rid) for rid in engine.rids):
        return None
    arguments = engine.arguments.split() if has_own_engine(config) else []
    has_other_bridge = option_value(arguments, "--bridge", "-b") not in (None, "docker0")
    if has_other_bridge or option_value(arguments, "--config-file"):
        return None
    return option_value(arguments, "--fixed-cidr") or _WHOLE_BRIDGE


def _is_on_bridge(agent: InstalledAgent, config: ResolvedConfig, rid: str) -> bool:
    network = option_value(value_of(config, rid, "run_args", Kind.TEXT).split(), "--net", "--network")
    if agent.family is Family.V2:
        network = value_of(config, rid, "netns") or value_of(config, rid, "net") or network or "none"
    return network in (None, "bridge", "default")

"""Reads from a service's file how its resources are monitored. The result holds for every agent."""

from __future__ import annotations

from dataclasses import replace
from typing import Iterable

from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import is_stated, read_setting
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.parsing.ini import DEFAULT


def read_monitoring(config: ResolvedConfig, resources: Iterable[Monitored]) -> Monitoring:
    """Raises ConfigurationError."""
    has_grace = is_stated(config, DEFAULT, "recovery_stop_timeout")
    return Monitoring(
        resources=tuple(_with_retries(config, _with_link_wait(config, each)) for each in resources),
        action=MonitorAction(read_setting(config, DEFAULT, "monitor_action")),
        restart_window_s=float(read_setting(config, DEFAULT, "restart_window")),
        moves_max=int(read_setting(config, DEFAULT, "max_moves")),
        move_window_s=float(read_setting(config, DEFAULT, "move_window")),
        prepares=bool(read_setting(config, DEFAULT, "pre_monitor_action")),
        is_moves_max_stated=is_stated(config, DEFAULT, "max_moves"),
        stop_grace_s=float(read_setting(config, DEFAULT, "recovery_stop_timeout")) if has_grace else None,
        disk_wait_s=float(read_setting(config, DEFAULT, "disk_timeout")),
    )


def _with_retries(config: ResolvedConfig, resource: Monitored) -> Monitored:
    """Decide whether a resource is restarted beyond `restart` while its service cannot move."""
    if resource.moves and read_setting(config, DEFAULT, "monitor_action") == MonitorAction.NONE.value:
        return resource
    if resource.restart_count_max > 0:
        return replace(resource, is_retried=True)
    # Storage is mounted again under a running application only if the file asks for it.
    is_harmless = resource.is_program or resource.is_address
    return replace(resource, is_retried=is_harmless and not is_stated(config, resource.rid, "restart"))


def _with_link_wait(config: ResolvedConfig, resource: Monitored) -> Monitored:
    if not resource.is_address or not is_stated(config, resource.rid, "ready_timeout"):
        return resource
    ready_limit_s = float(read_setting(config, resource.rid, "ready_timeout"))
    return replace(resource, link_wait_s=ready_limit_s * resource.restart_count_max)

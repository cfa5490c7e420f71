"""A daemon reads its configuration, at its start and again while it runs, as the daemon's shell does it.

A change of services only reaches the core at once. If the monitor file changed, the old links are closed,
then new ones are opened, and only then the core gets the event: no beat leaves meanwhile. New listeners begin
like those of a new daemon: with a baseline, and above the known incarnations.

If the agent does not list the services, a starting daemon has none, and a running daemon keeps its own.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from opensvc_hb.core.config import Config
from opensvc_hb.core.events import ConfigurationChanged
from opensvc_hb.sim.disk_threads import connect, when_running
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage

CLOSE_S = 0.005  # until the threads of links that work have ended, true seconds
# A thread whose disk hangs is waited for this long, or for this share of the shortest timeout.
CLOSE_MAX_S, CLOSE_SHARE = 2.0, 0.2
WRONG = "its file is wrong"  # the obstacle of a service with an invalid file


def as_read(host: Host) -> Config:
    """Return the configuration as the daemon of a host reads it now."""
    if host.are_gone:
        return replace(host.config, services={})
    if host.is_undeclared:
        return replace(host.config, services={} if host.core is None else host.core.config.services)
    services = dict(host.config.services)
    for name in host.wrong_files & set(services):
        services[name] = replace(services[name], obstacle=WRONG)
    return replace(host.config, services=services)


def changed(stage: Stage, node: str, config: Config) -> None:
    """Give a node another configuration, which a running daemon reads at once."""
    host = stage.hosts[node]
    before, host.config = host.config, config
    if host.core is None:
        return
    if config.links == before.links:
        stage.give(node, ConfigurationChanged(as_read(host)))
    else:
        when_running(host, lambda: _close(stage, host, before))


def declared(stage: Stage, node: str) -> None:
    """Let the agent report its services again, and reload the configuration."""
    host = stage.hosts[node]
    if not host.is_undeclared and not host.are_gone:
        return
    host.is_undeclared = host.are_gone = False
    _read_again(stage, node)


def judged(stage: Stage, node: str, service: str, is_right: bool) -> None:
    """Mark a service's file as valid or invalid, and reload the configuration if that is a change."""
    host = stage.hosts[node]
    wrong = host.wrong_files - {service} if is_right else host.wrong_files | {service}
    if wrong != host.wrong_files:
        host.wrong_files = wrong
        _read_again(stage, node)


def gone(stage: Stage, node: str) -> None:
    """Remove a node's service files, and reload the configuration."""
    stage.hosts[node].are_gone = True
    _read_again(stage, node)


def _read_again(stage: Stage, node: str) -> None:
    host = stage.hosts[node]
    if host.core is not None and not host.relinks:
        stage.give(node, ConfigurationChanged(as_read(host)))


def _close(stage: Stage, host: Host, before: Config) -> None:
    """Close the old links; messages that wait on them are lost."""
    host.relinks += 1
    host.links_opened += 1
    host.writers.clear()
    host.readers.clear()
    host.unread.clear()
    shortest_s = min(link.timeout_s for link in before.links)
    is_stuck = host.path.hangs or host.path.slow_s > 0
    wait_s = min(CLOSE_MAX_S, CLOSE_SHARE * shortest_s) if is_stuck else CLOSE_S
    stage.timeline.after(wait_s, when_running, host, partial(_open, stage, host, host.life))


def _open(stage: Stage, host: Host, life: int) -> None:
    if host.life != life:
        return
    host.relinks -= 1
    if host.relinks:
        return  # another reload has begun meanwhile
    host.newest.clear()
    connect(stage, host)
    stage.give(host.name, ConfigurationChanged(as_read(host), has_new_links=True))
    for reader in list(host.readers.values()):
        reader.begin()

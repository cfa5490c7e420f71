"""What do the files in `etc/opensvc/hb` say together? Read and checked, every error at once.

Invalid settings, and settings that this machine cannot support, are refused before anything starts.

Runs in: commands, the main thread until the daemon runs, then the configuration thread.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Callable, List, Optional, Tuple, TypeVar

from opensvc_hb.core.config import LeasePolicy, Link, Protocol
from opensvc_hb.daemon.configuration.settings import Settings, read_settings
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.fencing.device import unknown_nodes
from opensvc_hb.links import keyring as keys
from opensvc_hb.links.cluster_files import read_monitor, read_nodes
from opensvc_hb.links.machine import check_machine
from opensvc_hb.links.openha_limits import check_links
from opensvc_hb.paths import Root
from opensvc_hb.services_table import NO_SERVICES, ServiceLine, Services, read_right_services, services_path

T = TypeVar("T")


@dataclass(frozen=True)
class ClusterFiles:
    """What `etc/opensvc/hb` says, checked."""

    nodes: Tuple[str, ...]
    links: Tuple[Link, ...]
    keyring: keys.Keyring
    settings: Settings
    notes: Tuple[str, ...] = field(default=(), compare=False)  # accepted, but worth saying
    services: Services = NO_SERVICES  # the services file; its errors do not block the other files

    @property
    def service_lines(self) -> Tuple[ServiceLine, ...]:
        """The valid lines of the services file."""
        return self.services.lines


def read_cluster_files(
    root: Root,
    node: str,
    with_machine: bool = True,
    may_be_late: Optional[Callable[[Link], bool]] = None,
) -> ClusterFiles:
    """Read nodes, monitor, key, hb.conf and services, and check them against this machine."""
    # `may_be_late`: tells whether a link's disk or interface may be missing now; with None, nothing may be
    # missing, not even a group. Raises ConfigurationErrors with every error, in the order of the files.
    errors: List[ConfigurationError] = []

    def attempt(read: Callable[[], T]) -> Optional[T]:
        try:
            return read()
        except ConfigurationErrors as several:
            errors.extend(several.errors)
        except ConfigurationError as one:
            errors.append(one)
        return None

    monitor = root.hb / "monitor"
    nodes = attempt(lambda: read_nodes(root.hb / "nodes"))
    links = attempt(lambda: read_monitor(monitor, nodes)) if nodes is not None else None
    keyring = attempt(lambda: keys.read(root.hb / "key"))
    settings = attempt(lambda: read_settings(root.hb, root.top != Path("/"), may_be_late is not None))
    protocol = settings.protocol if settings is not None else Protocol.NATIVE
    notes = (*settings.contradictions, *settings.advice) if settings is not None else ()
    if links is not None:
        impossible, odd = check_links(links, protocol, str(monitor))
        notes = (*notes, *odd)
        errors.extend(impossible)
    if nodes is not None and node not in nodes:
        what = f"this node, {node}, is not listed (have {', '.join(nodes)})"
        errors.append(ConfigurationError(str(root.hb / "nodes"), 0, "", what))
    elif links is not None and with_machine:
        is_late = may_be_late or (lambda _link: False)
        found, here = check_machine(links, node, str(monitor), protocol=protocol, may_be_late=is_late)
        errors.extend(found)
        notes = (*notes, *here)
    if nodes is None or links is None or settings is None:
        raise ConfigurationErrors(errors)
    errors.extend(_without_lease(str(monitor), nodes, links, settings.policies.lease))
    errors.extend(_lease_in_vain(str(root.hb / "hb.conf"), settings))
    errors.extend(unknown_nodes(settings.fences, nodes))
    if errors or keyring is None:
        raise ConfigurationErrors(errors)
    return ClusterFiles(nodes, links, keyring, settings, notes, read_right_services(services_path(root)))


def _without_lease(
    path: str, nodes: Tuple[str, ...], links: Tuple[Link, ...], lease: LeasePolicy
) -> List[ConfigurationError]:
    """If hb.conf requires a lease, return an error for each node that has no slot for it."""
    if lease is not LeasePolicy.YES or len(nodes) < 2:
        return []
    have = {link.node for link in links if link.type.is_slot}
    what = "lease = yes in hb.conf, but this node has no dio, disk or etcd line: add one, or set lease = auto"
    return [ConfigurationError(path, 0, name, what) for name in nodes if name not in have]


def _lease_in_vain(path: str, settings: Settings) -> List[ConfigurationError]:
    """Return an error if hb.conf requires a lease, but sets a protocol that has none."""
    if settings.policies.lease is not LeasePolicy.YES or settings.protocol is Protocol.NATIVE:
        return []
    what = f"yes needs protocol = native: with {settings.protocol.value} no node holds a lease; set auto"
    return [ConfigurationError(path, 0, "hb.lease", what)]

"""A guest is a container in another container's namespaces, as with `--net=container:NAME`.

Each start of that host makes new namespaces, and the engine leaves a running guest in the former ones. The
engine also remembers the host by its ID, so a guest cannot follow a host that was replaced.
"""

import contextlib
from collections.abc import Callable
from pathlib import Path

from opensvc_hb.linux.containers.docker_engine import BACKUP_SUFFIX, Container

Inspect = Callable[[str], Container | None]  # finds a container by its ID or name; raises ActionError


def lost_namespace_text(guest: Container, inspect: Inspect) -> str | None:
    """Return why a running guest is cut off from its host; None unless the kernel shows that."""
    for kind, reference in guest.hosts.items():
        host = inspect(reference) if guest.pid else None
        if host is None or not host.pid or host.started_at <= guest.started_at:
            continue
        with contextlib.suppress(OSError):  # one of them has just ended
            if _namespace(guest, kind) != _namespace(host, kind):
                return f"{host.name} was restarted, and {guest.name} is still in its former {kind} namespace"
    return None


def _namespace(container: Container, kind: str) -> Path:
    return Path(f"/proc/{container.pid}/ns/{kind}").readlink()


def has_replaced_host(guest: Container, inspect: Inspect) -> bool:
    hosts = map(inspect, guest.hosts.values())
    return any(host is None or host.name.endswith(BACKUP_SUFFIX) for host in hosts)

"""Warnings about valid but risky settings; `hbmgr check` and `hbmgr status` always show each once.

Pure. Called by the control thread and by the command.
"""

from __future__ import annotations

import math

from opensvc_hb.core.model.config import Config, FenceFallback, Protocol, TakeoverPolicy
from opensvc_hb.core.model.guardian_schedule import END_SHARE

SERVICES_PER_TIMEOUT_S = 1000  # how many services are safe per second of heartbeat timeout
UNGUARDED_TEXT = "no guard: a split brain is possible, see hbmgr status"


def permanent_warnings(config: Config) -> list[str]:
    return [*safety_notes(config), *service_count_notes(config), *boot_wait_notes(config)]


def boot_wait_notes(config: Config) -> list[str]:
    """Return a warning if a booting node would not wait long enough for a peer's daemon to restart."""
    # A restarting daemon asks its peers to wait, but a node restored from a backup has missed that request.
    # With split-brain protection (a lease or fencing), that protection decides instead.
    wait_s = config.policies.wait_for_peer_s
    restart_s = config.policies.restart_within_s
    if has_protection(config) or wait_s >= restart_s:
        return []
    return [
        f"wait_for_peer = {wait_s:g} is shorter than restart_within = {restart_s:g}: a node that boots while "
        "the other one's daemon restarts may start what still runs there; set it to "
        f"{restart_s:g} or more in hb.conf"
    ]


def service_count_notes(config: Config) -> list[str]:
    """Return advice if the timeout is short for the number of services."""
    # Measured in docs/performance.md: with a timeout of 1 s, 1000 services fail over and back even on slow
    # machines. With 0.3 s, a slow machine lost its lease while starting them, and kept restarting them.
    count = len(config.services)
    timeout_s = config.longest_timeout_s
    min_timeout_s = math.ceil(10 * count / SERVICES_PER_TIMEOUT_S) / 10  # rounded up to 0.1 s
    if len(config.nodes) < 2 or timeout_s >= min_timeout_s:
        return []
    return [
        f"{count} services are many for a timeout of {timeout_s:g} s: a node that is busy with all of them "
        f"may be taken for dead, or stop them; set {min_timeout_s:g} s or more in /etc/opensvc/hb/monitor"
    ]


def safety_notes(config: Config) -> list[str]:
    """Describe the cluster's split-brain protection and its drawbacks; nothing for a single node."""
    if len(config.nodes) < 2:
        return []
    notes: list[str] = []
    if config.lease_links:
        device = config.lease_links[config.node].device
        unheard = "nobody hears"
        dead = "the other node is dead"
        if len(config.nodes) > 2:
            unheard = "not all others hear"
            dead = "these are dead (hbmgr confirm-dead NODE prevents that)"
        notes.append(
            f"lease on {device}: a node that {unheard}, and that cannot write there, ends its services, also "
            f"when {dead}"
        )
    if config.fenced:
        notes.append(_fencing_note(config))
    is_guarded = bool(notes) or has_protection(config)
    reserved = sorted(service.svcname for service in config.shared_services if service.reserves)
    if reserved:
        notes.append(
            f"reserved disks ({', '.join(reserved)}): a start first reserves the service's disks, and a "
            "node that has lost them stops the service at once"
        )
    if is_guarded:
        return notes
    no_disk = []
    for node in config.nodes:
        if not any(link.type.is_slot for link in config.links_from(node)):
            no_disk.append(node)
    nodes_text = "each node" if len(no_disk) in (0, len(config.nodes)) else f"{' and '.join(no_disk)}, too"
    remedy = f"add a disk or etcd line for {nodes_text}, name what switches each off ([fence#N] in hb.conf)"
    if config.protocol is not Protocol.NATIVE:
        protocol = config.protocol.value
        remedy = f"leave protocol = {protocol}, which knows no lease, as soon as no node needs it"
    return [
        *notes,
        "no guard: if every link is cut while the nodes live, more than one starts the services (split "
        f"brain); keep the links on separate paths, {remedy}, or set takeover = ask",
    ]


def _fencing_note(config: Config) -> str:
    nodes = " and ".join(sorted(config.fenced))
    if config.has_lease_level:
        return (
            f"{nodes} is powered off before its services start here: if its device does not answer, its "
            "expired lease permits the takeover (fence_fallback in hb.conf)"
        )
    note = (
        f"{nodes} must be off before its services start here: if its device does not answer, nothing is "
        "taken over ([fence#N] in hb.conf)"
    )
    if config.lease_links:
        return f"{note}; with fence_fallback = lease, the lease would then decide"
    if config.policies.fence_fallback is FenceFallback.LEASE:
        return f"{note}; fence_fallback = lease has no effect, because this cluster has no lease"
    return note


def has_protection(config: Config) -> bool:
    """Tell whether the cluster is protected against running a service twice when all links are cut."""
    if len(config.nodes) < 2 or config.lease_links or config.fenced >= set(config.peers):
        return True
    if config.shared_services and all(service.reserves for service in config.shared_services):
        return True  # both nodes may start a service, but the one that loses the disks stops it at once
    return config.policies.takeover is TakeoverPolicy.ASK


def machine_pause_notes(config: Config) -> list[str]:
    """Return a note on the effect of pausing this machine; none with fencing or `takeover = ask`."""
    # A snapshot, a backup, a migration or a fault can pause a machine, including its guardian process.
    if len(config.nodes) < 2 or config.policies.takeover is TakeoverPolicy.ASK:
        return []
    if config.fenced >= set(config.peers) and not config.has_lease_level:
        return []  # a paused node is powered off before its services start elsewhere
    timeout_s = config.longest_timeout_s
    interval_s = math.ceil(10 * config.beat_interval_s) / 10
    max_gap_s = END_SHARE * timeout_s - interval_s
    text = (
        f"a pause of this whole machine (snapshot, move, fault) costs nothing up to {max_gap_s:.3g} s; after "
        f"{timeout_s:g} s another node starts its services, and when this one wakes, both run them"
    )
    if not config.lease_links:
        return [f"{text}, UNTIL THEY HAVE STOPPED on one; a shared disk, etcd or fencing would shorten that"]
    if config.policies.resets_at_once:
        return [f"{text}, for {interval_s:g} s at most: then this one is reset"]
    return [
        f"{text}, for {interval_s:g} s at most: then they are killed here. With a watchdog device (hb.conf) "
        "the node is reset instead, and writes nothing more"
    ]

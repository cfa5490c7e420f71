"""Could the nodes use etcd as their witness? `hbmgr check` tests every URL before a takeover needs it.

The check writes nothing: does each URL answer, do all belong to one etcd, has each node written its slot
there, is there room for another year, and would the vote die with one of the nodes?

Runs in: the process of a command.
"""

from __future__ import annotations

import contextlib
import math
import ssl
import time
from dataclasses import dataclass, field
from datetime import timezone
from pathlib import Path
from typing import Any, Callable, Collection, Dict, List, Mapping, Sequence, Tuple
from urllib.parse import urlsplit

from opensvc_hb.core.config import Link, LinkType, interval_within
from opensvc_hb.links.etcd import key_of
from opensvc_hb.links.etcd_access import Access
from opensvc_hb.links.etcd_client import EtcdClient, RefusedError
from opensvc_hb.linux.addresses import read_network

PAGE = "docs/vote.md"
ANSWER_LIMIT_S = 3.0
KEPT_MAX_S = 6 * 3600.0  # an etcd that compacts keeps minutes or an hour of history
ENDS_SOON_S = 30 * 86400.0
_BEGINS = b"-----BEGIN CERTIFICATE-----"
SLOW_SHARE = 0.02  # a write takes three round trips, and a timeout has nine writes
_LOOPBACK = ("127.", "::1")

Ask = Callable[[str, Mapping[str, Any]], Dict[str, Any]]
Slots = Mapping[Link, Mapping[str, Any]]  # etcd's reply for each link's key


@dataclass
class EtcdFindings:
    """Problems to fix before a takeover needs etcd, and notes; one line each."""

    obstacles: List[str] = field(default_factory=list)
    notes: List[str] = field(default_factory=list)


def check_etcd(links: Sequence[Link], node: str, access: Access, here: Collection[str]) -> EtcdFindings:
    """Check every etcd that the monitor file names."""
    found = EtcdFindings()
    for path in filter(None, (access.ca, access.certificate)):
        found.notes.extend(_ending(path, _end_of_file(path)))
    lines = [link for link in links if link.type is LinkType.ETCD]
    for urls in dict.fromkeys(link.device for link in lines):
        own = [link for link in lines if link.device == urls]
        found.notes.extend(place_notes(urls.split(","), links, node, access, here))
        _check_members(urls.split(","), own, node, access, found)
    if len({link.device for link in lines}) > 1:
        found.notes.append("the etcd lines of monitor do not all name the same URLs: each of them is needed")
    return found


def place_notes(
    urls: Sequence[str], links: Sequence[Link], node: str, access: Access, here: Collection[str]
) -> List[str]:
    """Return warnings if etcd runs on a cluster node, or if its password is sent unencrypted."""
    notes: List[str] = []
    hosts = [urlsplit(url).hostname or "" for url in urls]
    of_peers = {link.address for link in links if link.type is LinkType.UNICAST} | {
        link.node for link in links
    }
    local = [host for host in hosts if host == "localhost" or host.startswith(_LOOPBACK)]
    on_nodes = [host for host in hosts if host in here or host in of_peers]
    if local:
        notes.append(
            f"etcd at {local[0]}: each node asks its own machine, so both must be members of one etcd, with "
            "a third machine"
        )
    elif on_nodes and 2 * len(on_nodes) >= len(hosts):
        where = "this node" if on_nodes[0] in here or on_nodes[0] == node else "one of the nodes"
        notes.append(
            f"etcd at {on_nodes[0]} runs on {where}: if that dies, etcd dies with it, and the other "
            "node stops its services. Run etcd on a third machine"
        )
    if access.user and any(url.startswith("http:") for url in urls):
        notes.append("etcd by http: the password of [etcd] in hb.conf crosses the network in clear")
    return notes


def _check_members(
    urls: Sequence[str], lines: Sequence[Link], node: str, access: Access, found: EtcdFindings
) -> None:
    clusters: Dict[str, str] = {}
    for url in urls:
        client = EtcdClient([url], access, ANSWER_LIMIT_S, named=urls)
        try:
            known = client.ask("kv/range", key_of(lines[0].address))
            began_at = time.monotonic()
            slots = {link: client.ask("kv/range", key_of(link.address)) for link in lines}
            took_s = (time.monotonic() - began_at) / len(lines)
            clusters[known["header"]["cluster_id"]] = url
            if len(clusters) == 1:
                _unwritten(url, slots, node, found)
            _check_room(url, client.ask, slots, found)
            if client.certificate_ends:
                found.notes.extend(_ending(url, ssl.cert_time_to_seconds(client.certificate_ends)))
        except OSError as error:
            page = "" if PAGE in str(error.strerror) else f"; what to do: {PAGE}"
            found.obstacles.append(f"etcd: {error.strerror}{page}")
            continue
        finally:
            client.close()
        shortest_s = min(link.timeout_s for link in lines)
        if took_s > SLOW_SHARE * shortest_s:
            found.notes.append(
                f"etcd: {url} answers in {1000 * took_s:.0f} ms: slow for a timeout of {shortest_s:g} s; set "
                f"{took_s / SLOW_SHARE:.0f} s or more in /etc/opensvc/hb/monitor"
            )
    if len(clusters) > 1:
        found.obstacles.append(
            f"etcd: {' and '.join(clusters.values())} are independent, so each node could win at one "
            "of them: name members of one etcd"
        )


def _end_of_file(path: str) -> float:
    """Return the earliest expiry of the certificates in a file, in seconds since 1970."""
    from cryptography import x509

    ends = []
    with contextlib.suppress(OSError, ValueError):  # reported by `read_access`
        for part in Path(path).read_bytes().split(_BEGINS)[1:]:
            known = x509.load_pem_x509_certificate(_BEGINS + part)
            at = getattr(known, "not_valid_after_utc", None)  # cryptography 42 deprecates the other one
            ends.append(at or known.not_valid_after.replace(tzinfo=timezone.utc))
    return min((at.timestamp() for at in ends), default=math.inf)


def _ending(name: str, at: float) -> List[str]:
    """Return a note if a certificate expires within weeks: both nodes would lose etcd at once."""
    if at - time.time() > ENDS_SOON_S:
        return []
    day = time.strftime("%Y-%m-%d", time.gmtime(at))
    return [
        f"etcd: a certificate of {name} ends on {day}, and then neither node can use etcd: renew it ({PAGE})"
    ]


def _unwritten(url: str, slots: Slots, node: str, found: EtcdFindings) -> None:
    """Report the nodes that have not written their slots to this etcd."""
    missing = [
        k for k, answer in slots.items() if not any(slot.get("value") for slot in answer.get("kvs", ()))
    ]
    if any(link.node == node for link in missing):
        found.notes.append(
            f"etcd: {url} has no heartbeat of this node yet: hbmgr reload here, or start the daemon"
        )
        return
    found.obstacles.extend(
        f"etcd: {url} has nothing of {link.node} ({link.address}): start its daemon; if that runs, hbmgr "
        "check there tells which etcd it reaches"
        for link in missing
    )


def _check_room(url: str, ask: Ask, slots: Slots, found: EtcdFindings) -> None:
    """Report an etcd whose database is full, or will be, because old revisions are never removed."""
    status: Mapping[str, Any] = {}
    with contextlib.suppress(RefusedError):  # some releases refuse this to ordinary users
        status = ask("maintenance/status", {})
    if any("NOSPACE" in str(error) for error in status.get("errors", ())):
        found.obstacles.append(
            f"etcd: {url}: its database is full, and takes no more writes: see docs/vote.md"
        )
        return
    for link, answer in slots.items():
        for slot in answer.get("kvs", ()):
            if int(slot["version"]) * interval_within([link.timeout_s]) < KEPT_MAX_S:
                continue
            try:
                ask("kv/range", {**key_of(link.address), "revision": slot["create_revision"]})
            except OSError:
                continue  # compacted
            found.notes.append(
                f"etcd: {url} keeps every beat for ever, until its database is full: start it with "
                "--auto-compaction-retention=1h (docs/vote.md)"
            )
            return


def addresses_here() -> Tuple[str, ...]:
    return tuple(str(held.address) for held in read_network().addresses)

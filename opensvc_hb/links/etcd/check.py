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
from typing import Any, Callable, Collection, Mapping, Sequence
from urllib.parse import urlsplit

from opensvc_hb.core.model.config import Link, LinkType, beat_interval_for
from opensvc_hb.links.etcd.carrier import encode_key
from opensvc_hb.links.etcd.client import EtcdClient, EtcdRefusedError
from opensvc_hb.links.etcd.credentials import Access
from opensvc_hb.linux.network.addresses import read_network

DOCS = "docs/witness.md"
REPLY_TIMEOUT_S = 3.0
HISTORY_MAX_S = 6 * 3600.0  # a history longer than this shows that etcd does not compact
EXPIRY_WARNING_S = 30 * 86400.0
_PEM_BEGIN = b"-----BEGIN CERTIFICATE-----"
SLOW_REPLY_SHARE = 0.02  # slow is above this part of the timeout, which must fit 9 writes of 3 round trips
_LOOPBACK_PREFIXES = ("127.", "::1")

SendRequest = Callable[[str, Mapping[str, Any]], dict[str, Any]]
SlotReplies = Mapping[Link, Mapping[str, Any]]  # etcd's reply for each link's key


@dataclass
class EtcdFindings:
    """Problems to fix before a takeover needs etcd, and notes; one line each."""

    obstacles: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


def check_etcd(links: Sequence[Link], node: str, access: Access, own_ips: Collection[str]) -> EtcdFindings:
    """Check every etcd that the monitor file names."""
    report = EtcdFindings()
    for path in filter(None, (access.ca, access.certificate)):
        report.notes.extend(_expiry_notes(path, _cert_file_expiry(path)))
    etcd_links = [link for link in links if link.type is LinkType.ETCD]
    for urls in dict.fromkeys(link.device for link in etcd_links):
        same_etcd_links = [link for link in etcd_links if link.device == urls]
        report.notes.extend(placement_notes(urls.split(","), links, node, access, own_ips))
        _check_members(urls.split(","), same_etcd_links, node, access, report)
    if len({link.device for link in etcd_links}) > 1:
        report.notes.append("the etcd lines of monitor do not all name the same URLs: each of them is needed")
    return report


def placement_notes(
    urls: Sequence[str], links: Sequence[Link], node: str, etcd_access: Access, local_ips: Collection[str]
) -> list[str]:
    """Return warnings if etcd runs on a cluster node, or if its password is sent unencrypted."""
    notes: list[str] = []
    hosts = [urlsplit(url).hostname or "" for url in urls]
    node_hosts = {link.node for link in links}
    node_hosts |= {link.address for link in links if link.type.is_unicast}
    loopbacks = [host for host in hosts if host == "localhost" or host.startswith(_LOOPBACK_PREFIXES)]
    colocated = [host for host in hosts if host in local_ips or host in node_hosts]
    if loopbacks:
        notes.append(
            f"etcd at {loopbacks[0]}: each node asks its own machine, so both must be members of one etcd, "
            "with a third machine"
        )
    elif colocated and 2 * len(colocated) >= len(hosts):
        host_text = "this node" if colocated[0] in local_ips or colocated[0] == node else "one of the nodes"
        notes.append(
            f"etcd at {colocated[0]} runs on {host_text}: if that dies, etcd dies with it, and the other "
            "node stops its services. Run etcd on a third machine"
        )
    if etcd_access.user and any(url.startswith("http:") for url in urls):
        notes.append("etcd by http: the password of [etcd] in hb.conf crosses the network in clear")
    return notes


def _check_members(
    urls: Sequence[str], etcd_links: Sequence[Link], node: str, etcd_access: Access, findings: EtcdFindings
) -> None:
    cluster_ids: dict[str, str] = {}
    for url in urls:
        client = EtcdClient([url], etcd_access, REPLY_TIMEOUT_S, member_urls=urls)
        try:
            first_reply = client.request("kv/range", encode_key(etcd_links[0].address))
            began_at = time.monotonic()
            slot_replies = {link: client.request("kv/range", encode_key(link.address)) for link in etcd_links}
            rtt_s = (time.monotonic() - began_at) / len(etcd_links)
            cluster_ids[first_reply["header"]["cluster_id"]] = url
            if len(cluster_ids) == 1:
                _report_unwritten_keys(url, slot_replies, node, findings)
            _check_space(url, client.request, slot_replies, findings)
            if client.certificate_expiry:
                findings.notes.extend(_expiry_notes(url, ssl.cert_time_to_seconds(client.certificate_expiry)))
        except OSError as error:
            docs_hint = "" if DOCS in str(error.strerror) else f"; what to do: {DOCS}"
            findings.obstacles.append(f"etcd: {error.strerror}{docs_hint}")
            continue
        finally:
            client.close()
        shortest_s = min(link.timeout_s for link in etcd_links)
        if rtt_s > SLOW_REPLY_SHARE * shortest_s:
            findings.notes.append(
                f"etcd: {url} answers in {1000 * rtt_s:.0f} ms: slow for a timeout of {shortest_s:g} s; set "
                f"{rtt_s / SLOW_REPLY_SHARE:.0f} s or more in /etc/opensvc/hb/monitor"
            )
    if len(cluster_ids) > 1:
        findings.obstacles.append(
            f"etcd: {' and '.join(cluster_ids.values())} are independent, so each node could win at one "
            "of them: name members of one etcd"
        )


def _cert_file_expiry(path: str) -> float:
    """Return the earliest expiry of the certificates in a file, in seconds since 1970."""
    from cryptography import x509

    expiries = []
    with contextlib.suppress(OSError, ValueError):  # `read_access` reports unusable files
        for pem_block in Path(path).read_bytes().split(_PEM_BEGIN)[1:]:
            certificate = x509.load_pem_x509_certificate(_PEM_BEGIN + pem_block)
            # From cryptography 42 on, `not_valid_after` is deprecated in favour of this attribute.
            expires_at = getattr(certificate, "not_valid_after_utc", None)
            expiries.append(expires_at or certificate.not_valid_after.replace(tzinfo=timezone.utc))
    return min((expires_at.timestamp() for expires_at in expiries), default=math.inf)


def _expiry_notes(name: str, expires_at: float) -> list[str]:
    """Return a note if a certificate expires within weeks: both nodes would lose etcd at once."""
    if expires_at - time.time() > EXPIRY_WARNING_S:
        return []
    expiry_date = time.strftime("%Y-%m-%d", time.gmtime(expires_at))
    consequence_text = "and then neither node can use etcd"
    return [f"etcd: a certificate of {name} ends on {expiry_date}, {consequence_text}: renew it ({DOCS})"]


def _report_unwritten_keys(url: str, slots: SlotReplies, node: str, findings: EtcdFindings) -> None:
    """Report the nodes that have not written their slots to this etcd."""
    unused = []
    for link, reply in slots.items():
        if not any(pair.get("value") for pair in reply.get("kvs", ())):
            unused.append(link)
    if any(link.node == node for link in unused):
        remedy_text = "hbmgr reload here, or start the daemon"
        findings.notes.append(f"etcd: {url} has no heartbeat of this node yet: {remedy_text}")
        return
    findings.obstacles.extend(
        f"etcd: {url} has nothing of {link.node} ({link.address}): start its daemon; if that runs, hbmgr "
        "check there tells which etcd it reaches"
        for link in unused
    )


def _check_space(url: str, request: SendRequest, slot_replies: SlotReplies, findings: EtcdFindings) -> None:
    """Report an etcd whose database is full, or will be, because old revisions are never removed."""
    etcd_status: Mapping[str, Any] = {}
    with contextlib.suppress(EtcdRefusedError):  # some etcd releases refuse this request to non-root users
        etcd_status = request("maintenance/status", {})
    if any("NOSPACE" in str(error) for error in etcd_status.get("errors", ())):
        findings.obstacles.append(f"etcd: {url}: its database is full, and takes no more writes: see {DOCS}")
        return
    for link, reply in slot_replies.items():
        for key_value in reply.get("kvs", ()):
            if int(key_value["version"]) * beat_interval_for([link.timeout_s]) < HISTORY_MAX_S:
                continue
            try:
                request("kv/range", {**encode_key(link.address), "revision": key_value["create_revision"]})
            except OSError:
                continue  # the key's first revision was compacted, as it should be
            findings.notes.append(
                f"etcd: {url} keeps every beat for ever, until its database is full: start it with "
                "--auto-compaction-retention=1h (docs/witness.md)"
            )
            return


def local_addresses() -> tuple[str, ...]:
    return tuple(str(ip_entry.address) for ip_entry in read_network().addresses)

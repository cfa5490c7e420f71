"""Adds the facts about its links to a finding: their names for people, and a pulled cable. Pure."""

from collections.abc import Iterator, Mapping
from urllib.parse import urlsplit

from opensvc_hb.core.model.config import Config, Link, LinkType
from opensvc_hb.daemon.verdict.records import NodeReport
from opensvc_hb.node.finding.catalog import ALARMS
from opensvc_hb.node.finding.causes import CABLE, CABLE_NODE, DEVICES, GUARD, LINK_IDS, PATHS
from opensvc_hb.node.finding.record import Finding

_GUARDED_IDS = {key for key, alarm in ALARMS.items() if alarm.screen.names_guard}


def with_path_names(finding: Finding, config: Config) -> Finding:
    lease_link = config.lease_links.get(finding.node)
    if finding.id in _GUARDED_IDS and lease_link is not None:
        finding = finding.with_facts(**{GUARD: _name_of(lease_link, config)})
    if finding.id in LINK_IDS:
        link_ids = finding.subject.split(", ")
        names = sorted({_name_of(link, config) for link in config.links if link.id in link_ids})
        finding = finding.with_facts(**{PATHS: " and ".join(names) or finding.subject})
        links = config.links_from(finding.facts.get("peer", ""))
        others = sorted({_name_of(link, config) for link in links if link.id not in link_ids})
        finding = finding.with_facts(other_paths=" and ".join(others)) if others else finding
    return finding


def _name_of(link: Link, config: Config) -> str:
    if link.type is LinkType.ETCD:
        return f"the witness {urlsplit(link.device.partition(',')[0]).hostname or link.device}"
    if not link.type.is_disk:
        return f"the network {link.device}"
    # A disk's lasting name would fill a line.
    disks = {each.device for each in config.links if each.type.is_disk}
    return "the heartbeat disk" if len(disks) == 1 else f"the heartbeat disk {link.device}"


def tied_to_cable(finding: Finding, config: Config, reports: Mapping[str, NodeReport]) -> Finding:
    if finding.id in LINK_IDS:
        link_ids = finding.subject.split(", ")
        devices = sorted({link.device for link in config.links if link.id in link_ids})
        if devices:
            finding = finding.with_facts(**{DEVICES: ", ".join(devices)})
    for node in _suspected_nodes(finding):
        if node not in reports:
            continue
        service = reports[node].services.get(finding.service)
        unplugged = reports[node].unplugged
        has_address = service is not None and any(service.svcname in users for users in unplugged.values())
        if has_address or set(finding.facts.get(DEVICES, "").split(", ")) <= unplugged.keys():
            return finding.with_facts(**{CABLE: ", ".join(sorted(unplugged)), CABLE_NODE: node})
    return finding


def _suspected_nodes(finding: Finding) -> Iterator[str]:
    """Yield the nodes whose cable could be the cause of a finding."""
    if finding.id in LINK_IDS or _is_about_address(finding):
        yield finding.node
    if finding.id == "link-down":
        yield finding.facts.get("peer", "")
    if finding.id == "peer-cannot-start":
        yield finding.subject


def _is_about_address(finding: Finding) -> bool:
    if finding.id == "cannot-start":  # a status names only the first obstacle, and addresses start first
        return finding.variant == "status" or finding.subject.endswith(".ipdev")
    if finding.id == "resource-failed":
        return finding.facts.get("rid", "").startswith("ip#")
    return finding.id == "service-rule" and finding.variant == "switch"

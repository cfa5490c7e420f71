"""Remembers the network links to and from nodes that were removed from the cluster.

A removed node may boot with its old files. If it heard nobody, it would fence the others and start their
services. So these links stay in use: the removed node hears who runs the services, and we report that node.
Runs in: main thread, configuration thread.
"""

from dataclasses import astuple
from pathlib import Path

from opensvc_hb.core.model.config import Config, Link, LinkType
from opensvc_hb.node.state_file import StateFile

_Row = tuple[str, LinkType, str, str, int, float, int]  # the fields of a `Link`


def former_links(path: Path, config: Config, cluster: str) -> tuple[Link, ...]:
    """Return the links of removed nodes and our links to them; record these and today's links in `path`."""
    file = StateFile(path, dict[str, list[_Row]], mode=0o600, durable=True)
    saved_links = [Link(*row) for row in file.read({}).get(cluster, ())]
    links = [link for link in config.links if not link.type.is_slot]
    endpoints = {(link.address, link.port) for link in links}
    addresses = {link.address for link in links}
    of_removed_nodes = [link for link in saved_links if link.node not in config.nodes]
    former = [link for link in of_removed_nodes if (link.address, link.port) not in endpoints]
    if of_removed_nodes:
        former += [link for link in saved_links if link.node == config.node and link.address not in addresses]
    if links + former != saved_links:
        file.try_write({cluster: [astuple(link) for link in links + former]})
    return tuple(former)

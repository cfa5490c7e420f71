"""Which network links led to and from nodes that were removed from the cluster?

A removed node may boot with its old files. If it heard nobody, it would fence the others and start their
services. So these links stay in use: the removed node hears who runs the services, and we report that node.
Runs in: main thread, configuration thread.
"""

from __future__ import annotations

import contextlib
import json
from dataclasses import astuple
from pathlib import Path

from opensvc_hb.core.model.config import Config, Link, LinkType
from opensvc_hb.node.atomic_file import WriteError, replace_file


def former_links(path: Path, config: Config, cluster: str) -> tuple[Link, ...]:
    """Return the links of removed nodes and our links to them; record these and today's links in `path`."""
    try:
        saved_rows = json.loads(path.read_bytes())[cluster]
        saved_links = [Link(node, LinkType(type_name), *columns) for node, type_name, *columns in saved_rows]
    except (OSError, ValueError, TypeError, KeyError):
        saved_links = []
    links = [link for link in config.links if not link.type.is_slot]
    endpoints = {(link.address, link.port) for link in links}
    addresses = {link.address for link in links}
    former = [k for k in saved_links if k.node not in config.nodes and (k.address, k.port) not in endpoints]
    if any(link.node not in config.nodes for link in saved_links):
        former += [link for link in saved_links if link.node == config.node and link.address not in addresses]
    if links + former != saved_links:
        text = json.dumps({cluster: [astuple(link) for link in links + former]}, default=lambda k: k.value)
        with contextlib.suppress(WriteError):  # a full or read-only disk raises a separate alarm
            replace_file(path, text.encode())
    return tuple(former)

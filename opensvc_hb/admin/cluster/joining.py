"""Which lines does a cluster need for one more node? Pure.

The new node gets a line like each line of an existing node: the same disks, etcd, groups and timeouts.
Existing lines stay as they are, so no running link or lease changes.
"""

from __future__ import annotations

import itertools
from codecs import BOM_UTF8
from typing import Callable, Iterator, Mapping, Sequence

from opensvc_hb.admin.cluster.files import OFFSETS, PORT, File, SharedNet, align, shared_nets
from opensvc_hb.admin.host.network import Address
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.parsing.text_file import split_columns

MonitorRow = tuple[str, ...]  # the columns of a line of `monitor`
DISK_TYPES = ("dio", "disk")
NETWORK_TYPES = ("unicast", "net")
SLOT_SPACING = OFFSETS[1]


class CannotJoin(HbError):
    """The new node does not fit the cluster's networks."""

    exit_code = ExitCode.REFUSED


def parse_rows(monitor: str) -> list[MonitorRow]:
    """Return the lines of `monitor` that are long enough for a link, with node and type in lower case."""
    rows = split_columns(monitor.removeprefix(BOM_UTF8.decode("latin-1")))
    return [(row[0].lower(), row[1].lower(), *row[2:]) for _, row in rows if len(row) >= 5]


def joined_files(
    files: Mapping[str, str],
    model_node: str,
    new_node: str,
    addresses: Mapping[str, Sequence[Address]],
    routed_nets: Callable[[str], Sequence[SharedNet]] = lambda _node: (),  # from a node to the new one
) -> list[File]:
    """Return `nodes` and `monitor` with a new node, which is set up like `model_node`."""
    # `files` are the valid cluster files of `model_node`; `addresses` has every node's addresses, by node
    # name.
    old_rows = parse_rows(files["monitor"])
    rows = list(old_rows)
    for node in sorted(set(addresses) - {new_node}):
        unicast_rows = list(_unicast_rows(old_rows, node, new_node, addresses, routed_nets))
        if not unicast_rows and {row[1] for row in old_rows if row[1] in NETWORK_TYPES} == {"unicast"}:
            raise CannotJoin(
                f"{new_node} has no address in a network in which {node} listens to heartbeats: nothing was "
                "changed; see ip address on both"
            )
        for row in unicast_rows:
            rows.append(_on_free_port(row, rows))
    for row in old_rows:
        if row[0] == model_node:
            rows += _rows_like(row, new_node, rows)
    lines = ["", f"# The paths to and from {new_node}."]
    for _, row_group in itertools.groupby(rows[len(old_rows) :], key=lambda row: row[1]):
        lines += align(list(row_group))
    return [
        File(name, "\n".join([files[name].rstrip("\n"), *added_lines, ""]))
        for name, added_lines in (("nodes", [new_node]), ("monitor", lines))
    ]


def _rows_like(model: MonitorRow, new_node: str, rows: Sequence[MonitorRow]) -> list[MonitorRow]:
    """Return the new node's line for the group, disk or etcd of another node's line."""
    model_node, link_type, device, place, timeout = model[:5]
    if link_type == "net":
        return [_on_free_port((new_node, *model[1:]), rows)]
    if link_type in DISK_TYPES:
        return [(new_node, link_type, device, str(_free_offset(device, rows)), timeout)]
    if link_type == "etcd":
        key_prefix = place.removesuffix(model_node) if place.endswith(model_node) else f"{place}-"
        return [(new_node, link_type, device, f"{key_prefix}{new_node}", timeout)]
    return []


def _unicast_rows(
    old_rows: list[MonitorRow],
    node: str,
    new_node: str,
    addresses: Mapping[str, Sequence[Address]],
    routed_nets: Callable[[str], Sequence[SharedNet]],
) -> Iterator[MonitorRow]:
    """Yield a line in each direction for each network of the new node in which a node listens."""
    row_by_address = {row[3]: row for row in reversed(old_rows) if row[1] == "unicast"}
    listening = [entry for entry in addresses[node] if entry.address in row_by_address]
    networks = shared_nets(listening, addresses[new_node])
    if listening and not networks:
        networks = [net for net in routed_nets(node) if net.here in listening]
    for net in networks:
        for sender_node, dst in ((new_node, net.here), (node, net.there)):
            yield (sender_node, "unicast", dst.interface, dst.address, *row_by_address[net.here.address][4:])


def _on_free_port(row: MonitorRow, rows: Sequence[MonitorRow]) -> MonitorRow:
    """Return a line with the first port from its own on that no line to its address has."""
    used_ports = {other[4] for other in rows if other[1] in NETWORK_TYPES and other[3] == row[3]}
    candidate_ports = map(str, itertools.count(int(row[4]) if row[4].isdigit() else PORT))
    return (*row[:4], next(port for port in candidate_ports if port not in used_ports), row[5])


def _free_offset(disk: str, rows: Sequence[MonitorRow]) -> int:
    """Return the next offset on a disk; slots that are far apart may be OpenHA's, which are longer."""
    used_offsets = sorted(int(row[3]) for row in rows if row[1] in DISK_TYPES and row[2] == disk)
    no_gap = any(next_at - offset <= SLOT_SPACING for offset, next_at in zip(used_offsets, used_offsets[1:]))
    return (-(-used_offsets[-1] // SLOT_SPACING) + (1 if no_gap else 2)) * SLOT_SPACING

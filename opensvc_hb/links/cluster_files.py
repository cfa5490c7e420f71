"""The `nodes` and `monitor` files: what the cluster is made of, in OpenHA's grammar.

Answers: which nodes are there, and on which links does each of them send? Reads text only:
nothing here asks whether an interface or a device exists on this machine (`host_check`
does). Every mistake of a file is found in one reading, so that nobody repairs line by line.

    nodes     one node name per line
    monitor   node net     interface  group    port    timeout
              node unicast interface  address  port    timeout
              node dio     device     offset   timeout
              node disk    device     offset   timeout
              node etcd    URL[,URL]  key      timeout

`node` is the *sender* of a link, every other node listens. Columns are separated by blanks.
Refinements of ours: comments and blank lines are allowed, a timeout may be a fraction of a
second, and a slot takes 10 blocks of 512 bytes where OpenHA's takes 19 (`openha/limits` says what else its
format asks, where that is chosen).

Called by the daemon at its start and reload, and by every command that names links.
The limits are OpenHA's, whose daemons check them one by one at run time; here that is done before
anything starts.
"""

import contextlib
import hashlib
import ipaddress
import re
import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.core.model.config import Link, LinkType, Service
from opensvc_hb.core.model.messages import DIGEST_BYTES, Ack, Beat, LinkAck
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES, SLOT_BLOCKS, SLOT_DATA_BYTES
from opensvc_hb.parsing.text_file import character_error, decode, non_ascii_hint, read, split_columns
from opensvc_hb.parsing.unsafe_methods import tie_breaker_refusal

TIMEOUT_MIN_S = 0.2
TIMEOUT_MAX_S = 3600.0
NODE_NAME_MAX_BYTES = 127
NODES_MAX = 64  # a heartbeat has a 64-bit field with one bit for each node
ERRORS_MAX = 1000  # each error may list all nodes, so those of a whole MiB would fill the memory

_MAC_BYTES = 6  # a heartbeat carries one MAC address for each network link

_LINK_TYPE_NAMES = ", ".join(kind.value for kind in LinkType)
_NODE_NAME = re.compile(r"[a-z0-9]([a-z0-9._-]*[a-z0-9])?")
_SECONDS_PATTERN = re.compile(r"[0-9]+(\.[0-9]+)?")
_OFFSET_PATTERN = re.compile(r"[0-9]{1,18}")
_ETCD_URL_PATTERN = re.compile(r"(https?)://(\[[0-9a-f:.]+\]|[a-z0-9][a-z0-9._-]*)(:[0-9]{1,5})?/?")
_DEFAULT_ETCD_PORT = ":2379"
_ETCD_KEY = re.compile(r"[a-zA-Z0-9._/-]{1,200}")
_PORT_NUMBER = re.compile(r"[0-9][0-9a-zA-Z]*")


@dataclass(frozen=True)
class _ParsedLine:
    """The columns of one line, with a method that records an error for a column."""

    path: str
    number: int
    columns: tuple[str, ...]
    errors: list[ConfigurationError]  # collects the errors of the whole file

    def error(self, column: str, problem_text: str) -> None:
        message = f"{problem_text}{non_ascii_hint(' '.join(self.columns))}"
        self.errors.append(ConfigurationError(self.path, self.number, column, message))


def read_nodes(path: Path) -> tuple[str, ...]:
    """Return the node names of the file, lower case, in file order."""
    # Raises ConfigurationErrors if the file is missing or empty, or has invalid lines.
    errors: list[ConfigurationError] = []
    line_by_node: dict[str, int] = {}
    for line in _read_lines(path, errors):
        name = line.columns[0].lower()
        if len(line.columns) > 1:
            line.error("node", f"one name per line is allowed, not {len(line.columns)} columns")
        elif not _NODE_NAME.fullmatch(name) or len(name) > NODE_NAME_MAX_BYTES:
            allowed = f"letters, digits, '.', '-' and '_', at most {NODE_NAME_MAX_BYTES}"
            line.error("node", f"{line.columns[0]!r} is not a node name: {allowed}, as `uname -n` prints it")
        elif name in line_by_node:
            line.error("node", f"{name} is already on line {line_by_node[name]}")
        else:
            line_by_node[name] = line.number
    if len(line_by_node) > NODES_MAX:
        problem_text = f"names {len(line_by_node)} nodes, {NODES_MAX} are allowed"
        errors.append(ConfigurationError(str(path), 0, "", problem_text))
    if not line_by_node and not errors:
        errors.append(ConfigurationError(str(path), 0, "", "names no node: one node name per line is needed"))
    if errors:
        raise ConfigurationErrors(errors)
    return tuple(line_by_node)


def read_monitor(path: Path, nodes: Sequence[str]) -> tuple[Link, ...]:
    # Raises ConfigurationErrors if the file is missing, or has invalid or conflicting lines.
    errors: list[ConfigurationError] = []
    parsed_links = (_parse_link(line, nodes) for line in _read_lines(path, errors))
    links = [link for link in parsed_links if link is not None]
    # If a node's only line is invalid, that error is enough: do not also report a node without links.
    if not errors:
        errors.extend(_nodes_without_links(str(path), links, nodes))
    errors.extend(_conflict_errors(str(path), links))
    if not errors:
        errors.extend(_ack_space_errors(str(path), links, nodes))
    if errors:
        raise ConfigurationErrors(sorted(errors, key=lambda error: error.line))
    return tuple(links)


def valid_links(monitor: bytes) -> list[Link]:
    """Return the link of each valid line of a `monitor`, for a caller that does not judge the file."""
    links = []
    for number, columns in split_columns(decode(monitor, "monitor")):
        link = _parse_link(_ParsedLine("monitor", number, columns, []), [columns[0].lower()])
        if link is not None:
            links.append(link)
    return links


def shared_digest(nodes: Sequence[str], links: Sequence[Link], services: Mapping[str, Service]) -> bytes:
    """Return a digest (`DIGEST_BYTES` long) of the configuration that must be equal on all nodes."""
    # The digest ignores the order of lines, comments, action timeouts, and single-node services. It covers
    # the order of a service's nodes (the first is the primary), and each node's first slot (which carries the
    # lease). With more than two nodes it omits services, because not every node has every service; the
    # digests of the services' files (`Service.file`) are compared instead.
    lines = [f"node {name}" for name in sorted(nodes)]
    lines += sorted(f"link {link.node} {link.id} {link.timeout_s!r}" for link in links)
    for name in sorted(nodes):
        slot = _first_slot_id(name, links)
        if slot:
            lines.append(f"lease {name} {slot}")
    if len(nodes) <= 2:
        shared_services = [services[name] for name in sorted(services) if len(services[name].nodes) > 1]
        lines += [f"service {service.name} {' '.join(service.nodes)}" for service in shared_services]
    return hashlib.blake2b("\n".join(lines).encode(), digest_size=DIGEST_BYTES).digest()


def _first_slot_id(node: str, links: Sequence[Link]) -> str:
    """Return the id of a node's first slot in the file; "" if it is also its lowest slot id."""
    slot_ids = [link.id for link in links if link.node == node and link.type.is_slot]
    return slot_ids[0] if slot_ids and slot_ids[0] != min(slot_ids) else ""


def _read_lines(path: Path, errors: list[ConfigurationError]) -> Iterator[_ParsedLine]:
    """Yield the non-empty lines, split into columns; unreadable lines are added to `errors`."""
    try:
        file_text = read(path)
    except FileNotFoundError:
        format_hint = "a node name per line" if path.name == "nodes" else "a link per line"
        problem_text = f"does not exist: it holds {format_hint}, the same on every node"
        raise ConfigurationErrors([ConfigurationError(str(path), 0, "", problem_text)]) from None
    except ConfigurationError as error:
        raise ConfigurationErrors([error]) from None
    for line_number, columns in split_columns(file_text):
        if len(errors) >= ERRORS_MAX:
            problem_text = (
                f"is not read beyond line {line_number}, after so many errors: this is another file"
            )
            errors.append(ConfigurationError(str(path), 0, "", problem_text))
            return
        reason = character_error(" ".join(columns))
        if reason:
            errors.append(ConfigurationError(str(path), line_number, "", reason))
        else:
            yield _ParsedLine(str(path), line_number, columns, errors)


def _parse_link(line: _ParsedLine, nodes: Sequence[str]) -> Link | None:
    """Return the link of one line; if the line is invalid, record its errors and return None."""
    old_error_count = len(line.errors)
    node = line.columns[0].lower()
    if node not in nodes:
        line.error("node", f"{line.columns[0]!r} is not in the nodes file (it has {', '.join(nodes)})")
    if len(line.columns) == 1:
        line.error("type", f"is missing: {_LINK_TYPE_NAMES} are allowed")
        return None
    try:
        kind = LinkType(line.columns[1].lower())
    except ValueError:
        bad_type_text = f"{line.columns[1]!r} is unknown: {_LINK_TYPE_NAMES} are allowed"
        line.error("type", tie_breaker_refusal(line.columns[1]) or bad_type_text)
        return None
    names = _column_names(kind)
    if len(line.columns) != len(names):
        article = "an" if kind is LinkType.ETCD else "a"
        text = f"{len(line.columns)} columns, {article} {kind.value} link has {len(names)}: {' '.join(names)}"
        line.error("columns", text)
        return None
    columns = dict(zip(names, line.columns))
    timeout_s = _parse_timeout(line, columns["timeout"])
    port = 0
    if kind.is_disk:
        device = columns["device"]
        if not device.startswith("/"):
            line.error("device", f"{device!r} is not an absolute path")
        address = _parse_offset(line, columns["offset"])
    elif kind is LinkType.ETCD:
        device = _parse_urls(line, columns["url"])
        address = columns["key"]
        if not _ETCD_KEY.fullmatch(address):
            text = f"{address!r} is not a key: letters, digits, '/', '.', '-' and '_' are allowed"
            line.error("key", text)
    else:
        device = columns["interface"]
        if len(device.encode()) > 15 or "/" in device:
            line.error("interface", f"{device!r} is not an interface name: at most 15 bytes, no '/'")
        address = _parse_address(line, kind, columns["address"])
        port = _parse_port(line, columns["port"])
    if len(line.errors) > old_error_count:
        return None
    return Link(node, kind, device, address, port, timeout_s, line.number)


def _column_names(link_type: LinkType) -> tuple[str, ...]:
    if link_type.is_disk:
        return ("node", "type", "device", "offset", "timeout")
    if link_type is LinkType.ETCD:
        return ("node", "type", "url", "key", "timeout")
    return ("node", "type", "interface", "address", "port", "timeout")


def _parse_urls(line: _ParsedLine, urls_text: str) -> str:
    """Return the URLs normalized and with their ports, because they are part of the link's id."""
    urls = []
    for url in urls_text.split(","):
        url_match = _ETCD_URL_PATTERN.fullmatch(url.lower())
        port = (url_match[3] or _DEFAULT_ETCD_PORT) if url_match else ""
        if "@" in url:
            # the URL is not shown, because it may contain a password
            line.error("url", "names a user: user and password belong into [etcd] of hb.conf")
        elif url_match is None or not 1 <= int(port[1:]) <= 65535:
            line.error("url", f"{url!r} is not one, such as https://vote.example.com:2379")
        else:
            urls.append(f"{url_match[1]}://{url_match[2]}{port}")
    return ",".join(dict.fromkeys(urls))


def _parse_timeout(line: _ParsedLine, timeout_text: str) -> float:
    timeout_s = float(timeout_text) if _SECONDS_PATTERN.fullmatch(timeout_text) else -1.0
    if not TIMEOUT_MIN_S <= timeout_s <= TIMEOUT_MAX_S:
        allowed_text = f"{TIMEOUT_MIN_S:g} to {TIMEOUT_MAX_S:g} seconds"
        line.error("timeout", f"{timeout_text!r} is not allowed: {allowed_text} are")
    return timeout_s


def _parse_offset(line: _ParsedLine, offset_text: str) -> str:
    """Return the offset in blocks without leading zeros, because it is part of the link's id."""
    # An offset of 18 digits can still exceed the kernel's largest file offset, so check the range too.
    block_offset = int(offset_text) if _OFFSET_PATTERN.fullmatch(offset_text) else -1
    if not 0 <= block_offset <= (1 << 63) // BLOCK_BYTES - SLOT_BLOCKS:
        allowed_text = f"a whole number of {BLOCK_BYTES}-byte blocks"
        line.error("offset", f"{offset_text!r} is not an offset: {allowed_text} is allowed")
    return str(block_offset)


def _parse_address(line: _ParsedLine, link_type: LinkType, address_text: str) -> str:
    """Return the address normalized, because it is part of the link's id."""
    try:
        address = ipaddress.ip_address(address_text)
    except ValueError:
        line.error("address", f"{address_text!r} is not an IP address")
        return ""
    if link_type is LinkType.NET and not address.is_multicast:
        line.error("address", f"{address_text} is not a multicast group: 224.0.0.0/4 or ff00::/8 is allowed")
    is_broadcast = address == ipaddress.ip_address("255.255.255.255")
    if link_type.is_unicast and (address.is_multicast or address.is_unspecified or is_broadcast):
        line.error("address", f"{address_text} is not a node's address: the receiver's is needed")
    return str(address)


def _parse_port(line: _ParsedLine, port_text: str) -> int:
    """Return the UDP port; as in OpenHA, it may be decimal, hexadecimal, octal, or a service name."""
    port = 0
    with contextlib.suppress(OSError, ValueError):
        if _PORT_NUMBER.fullmatch(port_text):
            radix = 16 if port_text.lower().startswith("0x") else 8 if port_text.startswith("0") else 10
            port = int(port_text, radix)
        else:
            port = socket.getservbyname(port_text, "udp")
    if not 1 <= port <= 65535:
        allowed_text = "1 to 65535, or the name of a udp service in /etc/services"
        line.error("port", f"{port_text!r} is not a port: {allowed_text}")
    return port


def _nodes_without_links(path: str, links: Sequence[Link], nodes: Sequence[str]) -> list[ConfigurationError]:
    if len(nodes) < 2:
        return []
    if not links:
        return [ConfigurationError(path, 0, "", "has no link: every node needs at least one line of its own")]
    senders = {link.node for link in links}
    problem = "has no line of its own: nobody would ever hear it"
    return [ConfigurationError(path, 0, "node", f"{node} {problem}") for node in nodes if node not in senders]


def _ack_space_errors(path: str, links: Sequence[Link], nodes: Sequence[str]) -> list[ConfigurationError]:
    """Return an error if heartbeats have no room to list so many nodes, given their names and links."""
    # Any three consecutive heartbeats must have room to acknowledge all peers. Three heartbeats take a third
    # of the timeout, and an acknowledgement stays valid for longer (`core/peers/membership`).
    if len(nodes) < 3:
        return []
    from opensvc_hb.links.wire.codec import DATAGRAM_MAX_BYTES, ack_room_bytes
    from opensvc_hb.links.wire.head import ack_size

    dummy_digest = bytes(DIGEST_BYTES)
    ack_sizes: dict[str, int] = {}
    ack_space: dict[str, int] = {}
    for node in nodes:
        node_links = [link for link in links if link.node == node]
        ack_sizes[node] = ack_size(Ack(node, 0, 0, dummy_digest, (LinkAck(0, 0),) * len(node_links)))
        max_bytes = SLOT_DATA_BYTES if all(link.type.is_slot for link in node_links) else DATAGRAM_MAX_BYTES
        mac_bytes = bytes(min(_MAC_BYTES * len(node_links), 255))
        beat = Beat(node, 0, 0, dummy_digest, None, config_digest=dummy_digest, macs=mac_bytes)
        ack_space[node] = ack_room_bytes(beat, max_bytes)

    def acks_fit(members: Sequence[str]) -> bool:
        total_bytes = sum(ack_sizes[node] for node in members) + 3 * max(ack_sizes[node] for node in members)
        return all(total_bytes - ack_sizes[node] <= 3 * ack_space[node] for node in members)

    if acks_fit(nodes):
        return []
    count = next(node_count for node_count in range(1, len(nodes) + 1) if not acks_fit(nodes[:node_count]))
    line_number = next(link.line for link in links if link.node == nodes[count - 1])
    text = (
        f"{nodes[count - 1]} is one node too many: with such names and so many lines heartbeats have room "
        "for "
    )
    remedy_text = "shorten the names, or give each node fewer lines"
    return [ConfigurationError(path, line_number, "node", f"{text}{count - 1} nodes: {remedy_text}")]


def _conflict_errors(path: str, links: Sequence[Link]) -> list[ConfigurationError]:
    """Return an error for each line that uses the slot, key or port of an earlier line."""
    errors = []
    link_by_port: dict[tuple[str, str, int], Link] = {}
    link_by_slot: dict[tuple[str, int], Link] = {}
    link_by_key: dict[str, Link] = {}
    for link in links:
        if link.type.is_disk:
            start = int(link.address)
            slot_index = start // SLOT_BLOCKS
            # a bucket is one slot long, so overlapping slots begin in the same bucket or in adjacent ones
            nearby = [link_by_slot.get((link.device, slot_index + step)) for step in (-1, 0, 1)]
            overlaps = [prior for prior in nearby if prior and abs(start - int(prior.address)) < SLOT_BLOCKS]
            if overlaps:
                errors.append(overlap_error(path, link, min(overlaps, key=lambda prior: prior.line)))
            link_by_slot.setdefault((link.device, slot_index), link)
            continue
        if link.type is LinkType.ETCD:
            port_owner = link_by_key.setdefault(link.address, link)
            if port_owner is not link:
                problem = f"{link.address} is already that of line {port_owner.line}: each line needs its own"
                errors.append(ConfigurationError(path, link.line, "key", problem))
            continue
        port_owner = link_by_port.setdefault((link.device, link.address, link.port), link)
        if port_owner is not link:
            problem = (
                f"interface {link.device}, address {link.address} and port {link.port} "
                f"are already taken by line {port_owner.line}: each line needs its own"
            )
            errors.append(ConfigurationError(path, link.line, "port", problem))
    return errors


def overlap_error(path: str, link: Link, earlier_link: Link, blocks: int = SLOT_BLOCKS) -> ConfigurationError:
    """Return the error of a slot that overlaps the slot of an earlier line."""
    # `blocks` is the size of the slot with the lower offset.
    alias = f" ({earlier_link.device} is the same device)" if link.device != earlier_link.device else ""
    place = f"line {earlier_link.line} at {earlier_link.address}{alias}"
    problem = f"{link.address} overlaps the heartbeat area of {place}"
    reason = (
        f"a heartbeat area takes {blocks} blocks of {BLOCK_BYTES} bytes, so offsets are at least {blocks} "
        "apart"
    )
    return ConfigurationError(path, link.line, "offset", f"{problem}: {reason}")

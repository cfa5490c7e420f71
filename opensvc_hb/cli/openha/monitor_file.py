"""How a line is added to the monitor file, or removed from it: what `hb -a` and `hb -r` do.

The words are checked as OpenHA checks them, in its order and with its lines; then the new file is read as the
daemon reads it, and refused if it is wrong.

Runs in: the process of a command.
"""

from __future__ import annotations

import ipaddress
import os
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Optional, Sequence, Tuple

from opensvc_hb.cli.openha.editing import edited
from opensvc_hb.core.config import LinkType
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, HbError
from opensvc_hb.links.cluster_files import read_monitor, read_nodes
from opensvc_hb.linux.addresses import read_network
from opensvc_hb.paths import Root
from opensvc_hb.text_file import columns_of

TIMEOUT_MIN_S, TIMEOUT_MAX_S = 2, 120
PORT_MIN, PORT_MAX = 1026, 65534


@dataclass(frozen=True)
class LinkWords:
    """A link as given on the command line; omitted fields are None."""

    node: Optional[str] = None
    type: Optional[str] = None
    device: Optional[str] = None
    address: Optional[str] = None
    port: Optional[str] = None
    timeout: Optional[str] = None


class LinkRefused(HbError):
    """A change of the monitor file was refused; the file is unchanged."""

    def __init__(self, part: str, *lines: str, shown: Sequence[str] = ()) -> None:
        self.part = part  # the invalid part of the link; "" for none
        self.lines = lines  # OpenHA's messages for standard error
        self.shown = tuple(shown)  # OpenHA's messages for standard output
        super().__init__("\n".join((*shown, *lines)))


@dataclass(frozen=True)
class KnownMachine:
    """The checks of this machine's interfaces and devices; tests substitute their own."""

    interface_problem: Callable[[str], str]  # an interface's error; "" if it has an IPv4 address
    opens: Callable[[str], bool]  # tells whether a device can be opened


def _interface_problem(name: str) -> str:
    network = read_network()
    addresses = [held.address for held in network.addresses if name in (held.interface, held.label)]
    if any(address.version == 4 for address in addresses):
        return ""
    is_here = bool(addresses) or name in {interface.name for interface in network.interfaces}
    return "Cannot assign requested address" if is_here else "No such file or directory"


def _opens(device: str) -> bool:
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK))
    except (OSError, ValueError):
        return False
    return True


THIS_MACHINE = KnownMachine(_interface_problem, _opens)


def add_link(place: Root, words: LinkWords, machine: KnownMachine) -> None:
    """Append a line to the monitor file, and create the file if it is missing."""
    # Raises LinkRefused: the first check that failed. Raises ConfigurationErrors, WriteError: the files are
    # wrong already, or cannot be written.
    nodes = read_nodes(place.hb / "nodes")
    columns = _checked(place, words, nodes, machine)
    with edited(place, place.hb / "monitor") as monitor:
        if any(_is_same(line, columns[:-1]) for line in monitor.lines):
            raise LinkRefused("", "Error: HeartBeat link already defined.")
        lines = [*monitor.lines, "\t".join(columns)]
        _check_whole(monitor.path, lines, nodes)
        monitor.save(lines)


def remove_link(place: Root, words: LinkWords) -> None:
    """Remove the line of a link; if a timeout is given, it must match the line's timeout."""
    # Raises LinkRefused if no line matches, or more than one. Raises ConfigurationErrors or WriteError if the
    # file cannot be read or written.
    cannot = "Error: unable to remove HeartBeat link."
    if not place.hb.is_dir():
        raise ConfigurationError(str(place.hb), 0, "", "there is no such directory")
    with edited(place, place.hb / "monitor") as monitor:
        lines = monitor.lines
        found = [line for line in lines if _is_meant(line, words)]
        if len(found) != 1:
            why = "no line" if not found else f"{len(found)} lines"
            raise LinkRefused(
                "", f"{monitor.path}: {why} for such a link: name it by -n, -t, -i, -d and -p.", cannot
            )
        monitor.save([line for line in lines if line is not found[0]])


# -- OpenHA's checks ----------------------------------------------------------------------


def _checked(place: Root, words: LinkWords, nodes: Sequence[str], machine: KnownMachine) -> Tuple[str, ...]:
    """Validate a new link, and return the columns of its line."""
    if words.node is None:
        raise LinkRefused("node", "Need the node that sends (-n).")
    node = words.node.lower()
    if node not in nodes:
        raise LinkRefused("node", f"Node {words.node} not found in EZ_NODES configuration file.")
    kind = _type(words.type)
    where = _checked_slot(kind, words, machine) if kind.is_slot else _checked_network(kind, words, machine)
    return (node, kind.value, *where, _checked_timeout(words.timeout))


def _type(word: Optional[str]) -> LinkType:
    try:
        return LinkType((word or "").lower())
    except ValueError:
        said = f"Type {word} not valid" if word is not None else "Need a type (-t)"
        raise LinkRefused("type", f"{said} (must be disk, dio, unicast or net).") from None


def _checked_network(kind: LinkType, words: LinkWords, machine: KnownMachine) -> Tuple[str, ...]:
    if words.device is None or words.address is None or words.port is None:
        raise LinkRefused("interface", "Need interface address and port.")
    problem = machine.interface_problem(words.device)
    if problem:
        raise LinkRefused("interface", f"set_mcast_if failed : {problem}", "Bad interface name ?")
    if not _is_address(kind, words.address):
        raise LinkRefused("interface", shown=("BAD Multicast address.",))
    if not words.port.isdigit() or not PORT_MIN <= int(words.port) <= PORT_MAX:
        said = f"BAD port number: {words.port}. Must be between 1025 and 65535."
        raise LinkRefused("interface", said, "BAD port value.")
    return (words.device, words.address, words.port)


def _is_address(kind: LinkType, text: str) -> bool:
    """Tell whether OpenHA accepts an address: multicast for a `net` link, otherwise unicast."""
    try:
        first, _, third, fourth = ipaddress.IPv4Address(text).packed
    except ValueError:
        return False
    is_group = 224 <= first <= 239
    if kind is LinkType.NET:
        return is_group and third >= 1 and fourth <= 254
    return not is_group and fourth <= 254


def _checked_slot(kind: LinkType, words: LinkWords, machine: KnownMachine) -> Tuple[str, ...]:
    if words.device is None or words.address is None or words.port is not None:
        raise LinkRefused("interface", "Need interface and address.")
    if kind.is_disk and not machine.opens(words.device):
        raise LinkRefused("interface", f"Unable to check device {words.device}.")
    return (words.device, words.address)


def _checked_timeout(text: Optional[str]) -> str:
    if text is None or not text.isdigit() or not TIMEOUT_MIN_S <= int(text) <= TIMEOUT_MAX_S:
        raise LinkRefused(
            "timeout", f"BAD timeout value. Must be between {TIMEOUT_MIN_S} and {TIMEOUT_MAX_S} seconds."
        )
    return text


# -- the file -----------------------------------------------------------------------------


def _columns(line: str) -> Sequence[str]:
    return next((columns for _, columns in columns_of(line)), ())


def _is_same(line: str, link: Sequence[str]) -> bool:
    """Tell whether a line describes this link; `link` has all columns but the timeout."""
    there = _columns(line)
    return len(there) > 1 and [there[0].lower(), there[1].lower(), *there[2:-1]] == list(link)


def _is_meant(line: str, words: LinkWords) -> bool:
    there = _columns(line)
    if len(there) < 5 or None in (words.node, words.type, words.device, words.address):
        return False
    meant = [str(words.node).lower(), str(words.type).lower(), str(words.device), str(words.address)]
    meant += [words.port] if words.port is not None else []
    return _is_same(line, meant) and (words.timeout is None or words.timeout == there[-1])


def _check_whole(path: Path, lines: Sequence[str], nodes: Sequence[str]) -> None:
    """Refuse the new line if the daemon would reject the resulting file."""
    # A node without any line is no error here: the next command may add one.
    with tempfile.TemporaryDirectory() as directory:
        draft = Path(directory) / "monitor"
        draft.write_text("\n".join(lines), encoding="utf-8", errors="surrogateescape")
        try:
            read_monitor(draft, nodes)
        except ConfigurationErrors as errors:
            said = [
                str(ConfigurationError(str(path), error.line, error.where, error.what))
                for error in errors.errors
                if error.line
            ]
            if said:
                raise LinkRefused("interface", *said) from None

"""Finds an address of only one node in a service's settings. A copy would not work on the others.

No file format is known here, so each answer is a guess: it may warn, or have a sync ask.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.network.addresses import all_records, read_network
from opensvc_hb.linux.network.node_address import parse_ip
from opensvc_hb.linux.network.uplinks import serves_only_guests
from opensvc_hb.linux.readings import shared
from opensvc_hb.linux.tracking.settings import small_text, without_comments
from opensvc_hb.node.paths import Root

_IPV4 = r"(?<![\w.])\d{1,3}(?:\.\d{1,3}){3}(?!\.?\w)"
_ADDRESS = re.compile(_IPV4 + r"|(?<![\w:])(?:[\da-f]{0,4}:){2,7}[\da-f]{1,4}")
_LISTENS = re.compile(r"bind|listen")
_OTHERS_MAX = 300  # for one line; they travel to the peers


class AddressLine(NamedTuple):
    """A line of a file that has an address of the describing node."""

    path: str
    number: int
    address: str
    # The addresses of other hosts in the file. Lines that listen, and lines that do not, count separately:
    # a replica that names its peer still cannot bind this node's address.
    others: tuple[str, ...]

    @property
    def advice(self) -> str:
        return (
            "write the service's address there. If each node needs its own file, add the file to "
            f"accept_differences; if the line suits all nodes, add {self.address}"
        )

    def is_foreign(self) -> bool:
        """Tell whether the file is wrong for this node. A list that names both nodes is ordinary."""
        own_addresses = {str(entry.address) for entry in read_network().addresses}
        return own_addresses.isdisjoint((self.address, *self.others))


@shared
def _services_addresses(runtime_dir: str) -> set[str]:
    return {str(record.address) for record in all_records(runtime_dir) if record.is_active}


def address_lines(root: Root, files: Iterable[str], moving: Collection[str]) -> Iterator[AddressLine]:
    """Yield the first line for each of this node's addresses; `moving` are the service's own ones."""
    network = read_network()
    present = {str(entry.address) for entry in network.addresses}
    unlabelled = [it for it in network.addresses if network.is_advertised(it) and ":" not in it.label]
    interfaces = {name for name in {it.interface for it in unlabelled} if not serves_only_guests(name)}
    staying = {str(entry.address) for entry in unlabelled if entry.interface in interfaces}
    staying -= {*moving, *_services_addresses(str(root.run))}
    for path in files:
        text = (small_text(Path(path)) or "").lower()
        if "\0" in text or not any(address in text for address in staying):
            continue
        first_lines: dict[bool, dict[str, int]] = {True: {}, False: {}}  # by whether they listen
        for number, line in enumerate(map(without_comments, text.split("\n")), 1):
            for address in filter(None, map(parse_ip, _ADDRESS.findall(line))):
                first_lines[bool(_LISTENS.search(line))].setdefault(str(address), number)
        for numbers in first_lines.values():
            for own in sorted(staying.intersection(numbers)):
                # A peer's address usually begins like this node's.
                others = sorted(numbers.keys() - present, key=lambda other: (other[:7] != own[:7], other))
                yield AddressLine(path, numbers[own], own, tuple(others[:_OTHERS_MAX]))

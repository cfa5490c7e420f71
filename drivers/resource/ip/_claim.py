"""Which address does a resource have, where on this node is it, and does it belong to the service?

A record is written before an address is added. So a name is resolved at the start and not at the stop, when
name servers may fail and the service's file may name another address or interface.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import List, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, ResourceContext
from opensvc_hb.linux.addresses import (
    Address,
    InterfaceAddress,
    Snapshot,
    TakenAddress,
    note_of,
    read_note,
    remove_note,
    write_note,
)
from opensvc_hb.linux.processes import boottime

from ._own import parsed, why_the_nodes

RESOLVE_TIMEOUT_S = 5.0
UNRESOLVED_FOR_S = 30.0  # a name that did not resolve is not retried this soon by the same action


class Claim:
    """What one resource claims of this node's addresses."""

    def __init__(self, name: str, interface: str, rid: str, context: ResourceContext, hosts: Path) -> None:
        self.name = name
        self.interface = interface
        self.literal = parsed(name.partition("%")[0])
        self._context = context
        self._hosts = hosts
        self._note_path = note_of(context.runtime, context.svcname, rid)
        self._resolved: Optional[Address] = None
        self._asked_at: Optional[float] = None

    # -- resolving the address ----------------------------------------------------------------------

    @property
    def unresolved(self) -> str:
        return f"could not resolve {self.name} to an ip address"

    @property
    def is_remembered(self) -> bool:
        """Whether the name did not resolve, so that `find` used the address of an earlier start."""
        return self._asked_at is not None and self._resolved is None

    def find(self, network: Snapshot) -> Optional[Address]:
        """Return the address; for a name try the active one, then the resolver, then the last start's."""
        if self.literal is not None:
            return self.literal
        note = self.note()
        known = note if note is not None and note.name == self.name else None
        if known is not None and known.is_here and network.place(known.address, known.interface) is not None:
            return known.address
        return self._resolve() or (known.address if known is not None else None)

    def _resolve(self) -> Optional[Address]:
        """Resolve the name with a time limit; a success is cached, and a failure for a while."""
        is_asked = self._asked_at is not None and boottime() - self._asked_at < UNRESOLVED_FOR_S
        if self._resolved is None and not is_asked:
            self._resolved = self._ask_resolver()
            self._asked_at = boottime()
        return self._resolved

    def _ask_resolver(self) -> Optional[Address]:
        # A child process can be killed if the resolver hangs; a library call in this thread cannot. IPv4
        # comes before IPv6, because the agents know only IPv4 names.
        for database in ("ahostsv4", "ahostsv6"):
            try:
                result = self._context.run(["getent", database, self.name], RESOLVE_TIMEOUT_S)
            except ActionError:
                return None
            for line in result.stdout.splitlines():
                address = parsed(line.partition(" ")[0])
                if address is not None:
                    return address
        return None

    # -- the record of the added address ------------------------------------------------------------

    def note(self) -> Optional[TakenAddress]:
        return read_note(self._note_path)

    def take(self, address: Address, is_new: bool = True) -> None:
        """Record that this resource has the address; unless `is_new`, a matching record is kept."""
        note = self.note()
        if not is_new and note is not None and note.is_here and str(note) == f"{address} on {self.interface}":
            return
        self._write(TakenAddress(self.name, address, self.interface, at=boottime()))

    def give_back(self, gone: Sequence[InterfaceAddress]) -> None:
        """Record that the address was removed; the address of a name is remembered."""
        note = self.note()
        if self.literal is not None:
            remove_note(self._note_path)
        elif note is not None and note.is_here:
            self._write(replace(note, is_here=False))
        elif gone:
            self._write(TakenAddress(self.name, gone[0].address, gone[0].interface, is_here=False))

    def _write(self, taken: TakenAddress) -> None:
        try:
            write_note(self._note_path, taken)
        except OSError as error:
            reason = error.strerror or str(error)
            self._context.warning(f"{self._note_path}: {reason}: a stop must find {taken} without this note")

    def noted_places(self, network: Snapshot) -> List[InterfaceAddress]:
        note = self.note()
        place = network.place(note.address, note.interface) if note is not None and note.is_here else None
        return [] if place is None else [place]

    def places(self, network: Snapshot) -> List[InterfaceAddress]:
        """Return where the recorded address and the configured address are on this node.

        Raises ActionError if the name does not resolve and a release that kept no records started the
        service.
        """
        found = self.noted_places(network)
        address = self.literal
        if address is None and self.note() is None:
            address = self._resolve()
            if address is None and self._was_started:
                raise ActionError(f"{self.unresolved}: it may still be on {self.interface}")
        place = network.place(address, self.interface) if address is not None else None
        if place is not None and place not in found and not self.refusal(network, place):
            found.append(place)
        return found

    def __str__(self) -> str:
        note = self.note()
        return str(self.literal or (note.address if note is not None else self._resolved) or self.name)

    # -- the service's address, or the node's own ---------------------------------------------------

    def refusal(self, network: Snapshot, place: InterfaceAddress) -> str:
        """Return a message if an address is the node's own and not the service's, otherwise ""."""
        if place in self.noted_places(network):
            return ""
        why = why_the_nodes(place, network, self._context.node, self._hosts, self._was_started)
        return (
            why and f"{place} is this node's own address ({why}): the service needs one of its own in ipname"
        )

    def refusal_anywhere(self, network: Snapshot, address: Address) -> str:
        """Return a message if an address is the node's own on any interface, otherwise ""."""
        refusals = (self.refusal(network, place) for place in network.holding(address))
        return next((refusal for refusal in refusals if refusal), "")

    @property
    def _was_started(self) -> bool:
        """Whether a release that kept no address records has started the service since the boot."""
        mark = Path(self._context.runtime, f"{self._context.svcname}.started")
        return mark.exists() and not self._note_path.parent.exists()

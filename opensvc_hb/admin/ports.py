"""Builds the steps that open or close ports in a machine's firewall, for `setup`, `add` and `remove`.

If the firewall refuses, the step only warns. The port may be open by another rule, and a later step of the
command tests the connection.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Iterable, Optional, Sequence

from opensvc_hb.admin.host.firewall import ChangeFirewall, FirewallFacts, Opening, Run
from opensvc_hb.admin.plan import Impact, Step
from opensvc_hb.admin.session import Session
from opensvc_hb.errors import HbError


@dataclass(frozen=True)
class ChangePorts:
    """The work of changing a machine's firewall."""

    machine: str
    change: ChangeFirewall
    run_program: Optional[Run] = None  # the way to a machine that is no node

    def __call__(self, session: Session) -> None:
        try:
            if self.run_program is None:
                session.nodes.send(self.machine, self.change)
            else:
                self.change.apply(self.run_program)
        except HbError as error:
            verb = "open" if self.change.opened else "close"
            ports = ports_text([*self.change.opened, *self.change.closed])
            session.report(f"warning: {error}; on {self.machine}, {verb} {ports} yourself")


def opening_steps(
    machine: str,
    firewall: Optional[FirewallFacts],
    wanted: Iterable[Opening],
    run_program: Optional[Run] = None,
) -> list[Step]:
    """Return one step, or none if nothing is missing."""
    if firewall is None:
        return []
    missing = tuple(opening for opening in dict.fromkeys(wanted) if opening not in firewall.settled)
    if not missing:
        return []
    name = firewall.name if firewall.is_active else f"{firewall.name}, which stays disabled"
    opening = ChangePorts(machine, ChangeFirewall(firewall.name, opened=missing), run_program)
    closing = ChangePorts(machine, ChangeFirewall(firewall.name, closed=missing), run_program)
    return [
        Step(f"on {machine}, open {ports_text(missing)} in {name}", opening, closing, impact=Impact.GRANTS)
    ]


def closing_steps(node: str, firewall: Optional[FirewallFacts], unwanted: Sequence[Opening]) -> list[Step]:
    if firewall is None or not unwanted:
        return []
    closing = ChangePorts(node, ChangeFirewall(firewall.name, closed=tuple(unwanted)))
    return [Step(f"on {node}, close {ports_text(unwanted)} in {firewall.name}", closing, is_final=True)]


def ports_text(openings: Sequence[Opening]) -> str:
    """Return words such as "UDP port 5010 for 192.0.2.2 and 198.51.100.2"."""
    sources: dict[str, list[str]] = {}
    for opening in openings:
        port = f"{opening.purpose.protocol.upper()} port {opening.port}"
        sources.setdefault(port, []).append(opening.source)
    return ", ".join(f"{port} for {' and '.join(addresses)}" for port, addresses in sources.items())

"""Finds what prevents an address from being taken on this node."""

from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from opensvc_hb.agent.resource import Finding, ResourceContext
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.network.addresses import Address, Interface, NetState
from opensvc_hb.linux.network.uplinks import NO_LINK_TEXT, has_uplink
from opensvc_hb.linux.readings import shared

IFUPDOWN_STATES = Path("/run/network")  # ifdown empties the state file of an interface
_STOPPED_STATES = frozenset({"STOPPED", "FROZEN_STOP"})


def link_findings(interface: Interface) -> Iterator[Finding]:
    name = interface.name
    if not interface.is_up:
        cause = f"interface {name} is not set up, which it must also be after a boot"
        yield Finding(cause, command_to_set_up(name), keyword="ipdev")
    elif not has_uplink(interface):
        yield Finding(f"interface {name} {NO_LINK_TEXT}", keyword="ipdev")


def command_to_set_up(name: str, ifupdown_states: Path = IFUPDOWN_STATES) -> str:
    """After ifdown, only ifup also brings the node's address and routes back."""
    state_file = ifupdown_states / f"ifstate.{name}"
    was_taken_down = state_file.exists() and not text_of(state_file)
    return f"ifup {name}" if was_taken_down else f"ip link set {name} up"


def netmask_concerns(
    network: NetState, interface: Interface, address: Address, prefix: int | None
) -> tuple[str, ...]:
    if prefix is not None:
        max_bits = address.max_prefixlen
        return (f"netmask {prefix} is too long for {address}: 1 to {max_bits}",) if prefix > max_bits else ()
    ip_entries = (entry for entry in network.addresses if entry.interface == interface.name)
    if interface.is_loopback or any(entry.address.version == address.version for entry in ip_entries):
        return ()
    return (
        f"no netmask: {interface.name} has no address to take it from, so that {address} would reach "
        "nobody without a route: set netmask",
    )


def is_stopped_everywhere(context: ResourceContext) -> bool:
    if len(context.nodes) == 1:
        return True
    return context.svcname in _stopped_svcnames(context.ask_daemon)


@shared
def _stopped_svcnames(ask_daemon: Callable[[Mapping[str, Any]], Mapping[str, Any]]) -> set[str]:
    svcnames = set()
    for service in ask_daemon({"request": "status"}).get("status", {}).get("services", {}).values():
        states = {instance.get("state") for instance in service.get("instances", {}).values()}
        if states and states <= _STOPPED_STATES:
            svcnames.add(service.get("service"))
    return svcnames

"""What here prevents an address from being taken, or takes it away again?"""

from __future__ import annotations

from pathlib import Path
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.resource import (
    Finding,
    ResourceContext,
)
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.network.addresses import Address, Interface, NetState
from opensvc_hb.linux.network.uplinks import NO_LINK_TEXT, has_uplink

# systemd-networkd's state file for each interface, named by the interface's index.
NETWORKD_LINKS = Path("/run/systemd/netif/links")
MANAGER_DEVICES = Path("/run/NetworkManager/devices")  # NetworkManager's state file for each interface
IFUPDOWN_STATES = Path("/run/network")  # ifdown empties the state file of an interface
_NETWORKD_FOLDERS = ("/usr/lib", "/lib", "/usr/local/lib", "/run", "/etc")
_KEEP_CONFIG_VALUES = ("static", "yes", "true", "on", "1")
_STOPPED_STATES = ("STOPPED", "FROZEN_STOP")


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
    network: NetState, interface: Interface, address: Address, prefix: Optional[int]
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


def networkd_concerns(
    interface: Interface, address: Address, links: Path, conf_dirs: Sequence[str] = _NETWORKD_FOLDERS
) -> tuple[str, ...]:
    """Warn if a restart of systemd-networkd would remove the address; see systemd.network(5)."""
    state_lines = text_of(links / str(interface.index)).splitlines()
    link_state = dict(line.split("=", 1) for line in state_lines if "=" in line)
    network_file = Path(link_state.get("NETWORK_FILE", ""))
    if link_state.get("ADMIN_STATE", "unmanaged") in ("unmanaged", "initialized") or not network_file.name:
        return ()
    dropins = {}
    for folder in conf_dirs:
        for path in Path(folder, "systemd/network", f"{network_file.name}.d").glob("*.conf"):
            dropins[path.name] = path
    keep_setting = ""
    for path in (network_file, *(dropins[name] for name in sorted(dropins))):
        for line in text_of(path).splitlines():
            name, _, value = line.partition("=")
            keep_setting = value.strip().lower() if name.strip() == "KeepConfiguration" else keep_setting
    if keep_setting in _KEEP_CONFIG_VALUES:
        return ()
    drop_in_path = f"/etc/systemd/network/{network_file.name}.d/opensvc-hb.conf"
    return (
        f"systemd-networkd takes {address} away from {interface.name} when it is restarted or upgraded: "
        f"write the lines [Network] and KeepConfiguration=static into {drop_in_path}",
    )


def network_manager_concerns(interface: Interface, address: Address, devices_folder: Path) -> tuple[str, ...]:
    """Warn if NetworkManager manages the interface; the warning is left out for a monitored address."""
    if interface.is_loopback or "managed=true" not in text_of(devices_folder / str(interface.index)).split():
        return ()
    problem = f"NetworkManager removes {address} if {interface.name} has no link for some seconds"
    return (f"{problem}, and nothing restores it: write monitor = true and restart = 2",)


def is_stopped_everywhere(context: ResourceContext) -> bool:
    if len(context.nodes) == 1:
        return True
    services = context.ask_daemon({"request": "status"}).get("status", {}).get("services", {})
    instance_states = []
    for service in services.values():
        if service.get("service") == context.svcname:
            for instance in service.get("instances", {}).values():
                instance_states.append(instance.get("state"))
    return bool(instance_states) and all(state in _STOPPED_STATES for state in instance_states)

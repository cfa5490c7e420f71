"""Tells whether an interface reaches other machines, following VLANs, bonds and bridges to the real ports.

A bridge with guests keeps its own link without a cable, and so does each interface above that bridge.
Source: the kernel's /sys/class/net.
"""

from collections.abc import Iterable
from pathlib import Path

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.network.addresses import Interface
from opensvc_hb.linux.readings import shared

SYS_NET = Path("/sys/class/net")
NO_LINK_TEXT = "has no link: look at its cable and its switch port"


@shared
def has_uplink(interface: Interface | None, sys_net: Path = SYS_NET) -> bool:
    """Tell whether an interface exists, is up, and has a link on each layer down to one real port."""
    if interface is None or not interface.is_up:
        return False
    folder = sys_net / interface.name
    if _is_bridge(folder):
        # A bridge without an uplink serves only its guests, and has no carrier before their start.
        return _has_link_below(folder)
    return interface.has_carrier and _has_link_below(folder)


def serves_only_guests(name: str) -> bool:
    """Tell whether an interface is a bridge without a way out, as those of docker and libvirt are."""
    return _is_bridge(SYS_NET / name) and not any(map(_is_uplink, _neighbours(SYS_NET / name, "lower_")))


def with_upper_interfaces(names: Iterable[str], sys_net: Path = SYS_NET) -> set[str]:
    """Add each interface whose link depends on one of these; the ports of guests do not count."""
    folders = [sys_net / name for name in names]
    for folder in folders:  # the list grows during the loop
        for upper in _neighbours(folder, "upper_"):
            if _is_uplink(folder) or not _is_bridge(upper):
                folders.append(upper)
    return {folder.name for folder in folders}


def _has_link_below(folder: Path) -> bool:
    # A real port knows its own link. On Hyper-V and Azure, it works without the virtual function below it.
    if (folder / "device").exists():
        return True
    lowers = _neighbours(folder, "lower_")
    if _is_bridge(folder):
        lowers = [port for port in lowers if _is_uplink(port)]
    return not lowers or any(text_of(lower / "carrier") == "1" and _has_link_below(lower) for lower in lowers)


def _neighbours(folder: Path, prefix: str) -> list[Path]:
    return [
        folder.with_name(name.removeprefix(prefix)) for name in names_in(folder) if name.startswith(prefix)
    ]


def _is_bridge(folder: Path) -> bool:
    return (folder / "bridge").exists()


def _is_uplink(port: Path) -> bool:
    """Tell whether the port of a bridge is hardware, a bond or a VLAN."""
    return (port / "device").exists() or bool(_neighbours(port, "lower_"))

"""Which ports of a bridge lead out of this machine? A bridge with guests keeps its own link without a cable.

Source: the kernel's /sys/class/net.
"""

from __future__ import annotations

from pathlib import Path


def is_uplink(port: Path) -> bool:
    """Tell whether the folder of an interface is that of hardware, or of a bond or a VLAN."""
    return (port / "device").exists() or any(port.glob("lower_*"))

"""Checks what an installed agent itself needs on this node, beyond what the services' files name.

Without our driver the agent asks nobody before it mounts a disk. `preflight` reports these findings.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

from opensvc_hb.agent.adapters.installed_commands import python_argv
from opensvc_hb.agent.resource import ActionError, CommandResult, Severity
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.node.installed_agent import Family, InstalledAgent

DRIVER_PY = "resHbOpenHA.py"  # the driver of agents 1.5 to 1.8 that a link to ours replaces
PYTHON_LIMIT_S = 10.0
# The agent's module for addresses, in its library.
_ADDRESS_DRIVERS = {Family.V1: "resIpLinux.py", Family.V2: "drivers/resource/ip/host/linux.py"}
_DEVICE_READER = "rcDevTreeLinux.py"  # agent 1.8 runs this module before it unmounts
_HOOK_QUERY = "import sys; print('opensvc_hb_hook' in sys.modules)"


def finds_our_driver(agent: InstalledAgent, run: Callable[..., CommandResult]) -> bool:
    """Tell whether the agent's next command finds our driver; raises ActionError if that is unknown."""
    if agent.family is Family.V1:
        link = agent.library / DRIVER_PY
        return link.is_symlink() and link.exists()
    # Our site file proves nothing: an upgrade or OSVC_PYTHON may have given the agent another Python.
    result = run([*python_argv(agent), "-c", _HOOK_QUERY], PYTHON_LIMIT_S, {"PYTHONPATH": f"{agent.tree}:"})
    if result.status != 0:
        raise ActionError(result.error_text)
    return result.stdout.split()[-1:] == ["True"]


def driver_findings(agent: InstalledAgent, run: Callable[..., CommandResult]) -> Iterator[DriverFinding]:
    try:
        if not finds_our_driver(agent, run):
            cause = f"{agent.name} lacks our driver, so its commands can mount a disk that another node uses"
            yield DriverFinding(cause, "hbmgr agent install", Severity.WARNING)
    except ActionError as error:
        yield DriverFinding(f"whether {agent.name} has our driver is unknown: {error}", "", Severity.UNKNOWN)


def tool_findings(agent: InstalledAgent, service: Service, top: Path) -> Iterator[DriverFinding]:
    """Report the missing tools that the agent calls for a service; a finding's keyword is the tool."""
    members = [member for member in service.enabled if member.by_agent]
    if any(member.resource.options.get("mnt") for member in members):
        yield from _mount_tool_findings(agent, top)
    # Agents 1.x also need their tools to show an address that we have started.
    addresses = service.enabled if agent.family is Family.V1 else members
    if any(member.group == "ip" and not member.optional for member in addresses):
        yield from _address_tool_findings(agent)


def _address_tool_findings(agent: InstalledAgent) -> Iterator[DriverFinding]:
    if not (agent.library / _ADDRESS_DRIVERS[agent.family]).exists():
        return
    fixes = {"ping": install_command("iputils-ping")}
    if agent.family is Family.V1:
        fixes["ifconfig"] = install_command("net-tools")
    for tool, fix in fixes.items():
        if find_program(tool) is None:
            yield DriverFinding(
                f"without {tool}, {agent.name} cannot start an address", fix, Severity.ERROR, tool
            )


def _mount_tool_findings(agent: InstalledAgent, top: Path) -> Iterator[DriverFinding]:
    if find_program("fuser") is None:
        cause = f"without fuser, {agent.name} cannot stop the service while another process uses its mounts"
        yield DriverFinding(cause, install_command("psmisc"), Severity.ADVICE, "fuser")
    if not agent.is_1_8 or not (agent.library / _DEVICE_READER).exists():
        return
    if not (top / "dev/mapper").exists():
        cause = f"without /dev/mapper, {agent.name} fails when it stops a file system"
        yield DriverFinding(cause, "modprobe dm_mod", Severity.WARNING, "mapper")
    udevadm = find_program("udevadm")
    if udevadm is not None and not (top / "sbin/udevadm").exists():
        cause = f"{agent.name} calls /sbin/udevadm when it stops a file system, and this node lacks it"
        yield DriverFinding(cause, f"ln -s {udevadm} /sbin/udevadm", Severity.WARNING, "udevadm")

"""Removes the firewall rules of a killed docker that would cut a container off.

From version 28 on, docker drops each packet for a container's address unless it comes from that container's
bridge. Only the container's stop removes this rule. Later, another bridge may get the same address.
"""

import contextlib
import re
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, ResourceContext
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.node.state_file import StateFile

from .._commands import run_ok

LIMIT_S = 10.0
_RULE = re.compile(
    r"(?m)^-A (PREROUTING -d \S+/(?:32|128) ! -i (\S+) (?:-p \w+ -m \w+ --dport \d+ )?-j DROP)$"
)
_DOCKER_BRIDGE = re.compile(r"docker0|br-[0-9a-f]{12}")


def remove_stale_rules(context: ResourceContext) -> None:
    """Call this only while no container runs. Docker writes the rules again when it starts one."""
    for tool in ("iptables", "ip6tables"):
        with contextlib.suppress(ActionError):  # without the tool, docker has written no such rule
            listing = context.run([tool, "--wait", "-t", "raw", "-S", "PREROUTING"], LIMIT_S).stdout
            rules = [rule for rule, interface in _RULE.findall(listing) if _is_dockers(interface)]
            if rules:
                _delete(context, tool, rules)


def _is_dockers(interface: str) -> bool:
    """A network may choose the name of its bridge, which has no port while no container runs."""
    ports = Path("/sys/class/net", interface, "brif")
    return _DOCKER_BRIDGE.fullmatch(interface) is not None or (ports.is_dir() and not names_in(ports))


def _delete(context: ResourceContext, tool: str, rules: list[str]) -> None:
    """One call for each of dozens of containers would delay a takeover."""
    context.info(f"{tool}: remove {len(rules)} rules of containers that were killed")
    path = f"{context.runtime}/{context.svcname}.stale-rules"
    try:
        StateFile(path, str).write("\n".join(["*raw", *(f"-D {rule}" for rule in rules), "COMMIT", ""]))
        run_ok(context, [f"{tool}-restore", "--noflush", path], LIMIT_S)
    except (ActionError, OSError) as error:
        context.warning(f"old rules may cut a container off ({error}): {tool} -t raw -S")

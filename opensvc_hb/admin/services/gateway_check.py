"""Chooses a new service's check of its network. A port that has lost its VLAN still has a link."""

import shlex
import shutil
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from opensvc_hb.admin.nodes.request import request
from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.run_tool import run
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.network.gateways import gateways_on
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import parse

SECTION = "check#gateway"
TIMEOUT_S = 10  # ping gives up earlier; the rest is for a node that is too busy to start it


@request("service gateway")
def ping_gateway(root: Root, node: str, service: str, interface: str) -> str | None:
    return passing_check(interface)


def passing_check(interface: str) -> str | None:
    """Return the command that pings the interface's gateway; None if this node gets no answer."""
    ping = shutil.which("ping", path=SYSTEM_PATH)
    gateways = gateways_on(interface)
    if ping is None or not gateways:
        return None
    argv = [ping, "-nq", "-c", "1", "-W", "2", gateways[0]]
    try:
        return shlex.join(argv) if run(argv, TIMEOUT_S).status == 0 else None
    except ActionError:
        return None


def with_gateway_checks(text: str, checks: Sequence[Mapping[str, str]]) -> str:
    """Add a section for each command by node, unless the file has a check for that gateway.

    The sections come last: a node reports only its first failing check, and a gateway may be away for all.
    """
    file = parse(text, "", KEYS)
    own_checks = [file.value(section, "check") for section in file.sections if section.startswith("check#")]
    own_words = " ".join(filter(None, own_checks)).split()
    for number, by_node in enumerate(checks, 1):
        section = SECTION if number == 1 else f"{SECTION}{number}"
        stated = {entry.key for entry in file.entries(section)} if section in file.sections else set()
        common = Counter(by_node.values()).most_common(1)[0][0]
        if "check" in stated or (common.split()[-1] in own_words and not stated):
            continue
        lines = {f"check@{node}": command for node, command in by_node.items() if command != common}
        for key, value in {"check": common, **lines, "timeout": str(TIMEOUT_S)}.items():
            if key not in stated:
                text = set_value(text, section, key, value, may_add_section=True)
    return text


def gateway_notes(text: str) -> Iterator[str]:
    file = parse(text, "", KEYS)
    for section in file.sections:
        if section.startswith(SECTION) and file.own(section, "disable") is None:
            effect = "if only another node reaches the gateway, the service moves there"
            yield f"{section}: {effect}; to do without: --kw {section}.disable=true"

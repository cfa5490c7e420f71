"""Over which network does a copy reach another node? Over the usual one, or else over one of the heartbeats.

Only the address changes. The host key must be the one of the usual address, so no other machine gets the
data. Runs in: the main thread of a sync action, before it forks its children.
"""

from __future__ import annotations

import contextlib
from typing import ContextManager, Mapping, Sequence

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import detours, remote
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.parsing.text_file import split_columns

CONNECT_LIMIT_S = 3  # if no address answers so fast, the copy gives the usual one its whole time


def working_routes(loader: Loader, nodes: Sequence[str]) -> ContextManager[None]:
    """Choose a network for each node, unless an outer block has done so. The choice ends with the block."""
    return detours.taking({node: _route_to(loader, node) for node in nodes if node not in detours.current()})


def _route_to(loader: Loader, node: str) -> tuple[str, ...]:
    addresses = _heartbeat_addresses(loader)
    with contextlib.suppress(ActionError):  # the copy reports an ssh that is missing or hangs
        settings = _ssh_settings(loader, node) if addresses else {}
        others = [address for address in addresses if address != settings.get("hostname", address)]
        if not others or _is_reached(loader, node, ()):
            return ()
        for address in others:
            options = _detour(settings, address)
            if _is_reached(loader, node, options):
                return options
    return ()


def _heartbeat_addresses(loader: Loader) -> list[str]:
    """Return the addresses to which this node sends. The file does not say which peer has which."""
    addresses = []
    for _, row in split_columns(text_of(loader.root.hb / "monitor")):
        if len(row) > 3 and (row[0].lower(), row[1].lower()) == (loader.node, "unicast"):
            addresses.append(row[3])
    return list(dict.fromkeys(addresses))


def _ssh_settings(loader: Loader, node: str) -> dict[str, str]:
    result = loader.run([*remote.ssh_words(node), "-G", "--", node], remote.ANSWER_LIMIT_S)
    return dict(line.split(" ", 1) for line in result.stdout.splitlines() if " " in line)


def _detour(settings: Mapping[str, str], address: str) -> tuple[str, ...]:
    port = settings.get("port", "22")
    known_name = settings["hostname"] if port == "22" else f"[{settings['hostname']}]:{port}"
    return (
        *("-o", f"HostName={address}"),
        *("-o", f"HostKeyAlias={settings.get('hostkeyalias', known_name)}"),
        *("-o", "StrictHostKeyChecking=yes"),
        *("-o", "CheckHostIP=no"),
    )


def _is_reached(loader: Loader, node: str, options: Sequence[str]) -> bool:
    program, *words = remote.ssh_argv(node, ["true"])
    argv = [program, "-o", f"ConnectTimeout={CONNECT_LIMIT_S}", *options, *words]  # the first value counts
    return loader.run(argv, remote.ANSWER_LIMIT_S).status == 0

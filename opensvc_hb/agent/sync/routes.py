"""Opens one ssh connection for a copy, over the usual network or a heartbeat's.

All commands of a copy share that connection, because a firewall may limit new ones, as `ufw limit` does.
On another network, the host key must be the one of the usual address, so no other machine gets the data.
Runs in: the main thread of a sync action, before it forks its children.
"""

import contextlib
import re
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import detours, remote
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.network.addresses import read_network
from opensvc_hb.linux.network.uplinks import has_uplink
from opensvc_hb.linux.process.kept_program import WAIT_FOR_END, KeptProgram
from opensvc_hb.linux.process.programs import DEVNULL, Program
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.parsing.text_file import split_columns

CONNECT_LIMIT_S = 3  # if no address answers so fast, each command gives the usual one its whole time
LOGIN_EVERY_S = 3600  # so a login that no longer works is noticed before a move needs it
_LASTING_MASTER = (
    *("-o", "ControlMaster=auto"),
    *("-o", "ControlPersist=90"),  # the seconds without a command after which it ends
    *("-o", f"ConnectTimeout={CONNECT_LIMIT_S}"),
)
# A socket's path has at most 107 bytes, and ssh first appends 17. It also expands `%` and splits at blanks.
_SOCKET_PATH = re.compile(r"[\w/.+-]{1,90}", re.ASCII)


@contextlib.contextmanager
def working_routes(loader: Loader, nodes: Sequence[str], has_heartbeats: bool = True) -> Iterator[None]:
    """Connect to each node, unless an outer block has done so. The connections end with the block."""
    with contextlib.ExitStack() as cleanup:
        addresses = _heartbeat_addresses(loader) if has_heartbeats else {}
        new_nodes = [node for node in nodes if node not in detours.current()]
        with detours.taking({node: _connect(loader, node, addresses, cleanup) for node in new_nodes}):
            yield


def lasting_routes(loader: Loader, nodes: Sequence[str]) -> contextlib.AbstractContextManager[None]:
    """Share one connection among the copies of each minute: each login adds 50 lines to the peer's journal.

    The connection belongs to no service, so the caller must not be tagged yet. For a node that does not
    answer here, `working_routes` looks further.
    """
    routes = {node: _lasting_route(loader, node) for node in nodes}
    return detours.taking({node: options for node, options in routes.items() if options})


def _lasting_route(loader: Loader, node: str) -> tuple[str, ...]:
    path = f"{loader.root.run}/ssh-{node}-{boottime() // LOGIN_EVERY_S:.0f}"
    if not _SOCKET_PATH.fullmatch(path):
        return ()
    sharing = ("-o", f"ControlPath={path}")
    program, *words = remote.ssh_words(node)
    argv = [program, *_LASTING_MASTER, *sharing, *words, "--", node, "true"]
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):
        if Program(argv, folder="/", stdout=DEVNULL, stderr=DEVNULL).run(2 * CONNECT_LIMIT_S).status == 0:
            return sharing
    StateFile(path, bytes).try_remove()  # a connection to a node that has rebooted ends by itself
    return ()


def _connect(
    loader: Loader, node: str, addresses: Mapping[str, str], cleanup: contextlib.ExitStack
) -> tuple[str, ...]:
    """Return the options by which ssh uses the new connection; none if the node does not answer."""
    sharing = _sharing_options(loader, cleanup)
    # The copy reports an ssh that is missing or hangs.
    with contextlib.suppress(ActionError, OSError, subprocess.TimeoutExpired):
        for route in _routes(loader, node, addresses):
            if _stays_connected(node, (*route, *sharing), cleanup):
                return (*route, *sharing)
    return ()


def _sharing_options(loader: Loader, cleanup: contextlib.ExitStack) -> tuple[str, ...]:
    """Without a place for the socket, each command makes its own connection."""
    try:
        loader.root.run.mkdir(parents=True, exist_ok=True)
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="ssh-", dir=loader.root.run))
    except OSError:
        return ()
    path = f"{folder}/s"
    return ("-o", f"ControlPath={path}") if _SOCKET_PATH.fullmatch(path) else ()


def _routes(loader: Loader, node: str, addresses: Mapping[str, str]) -> Iterator[tuple[str, ...]]:
    """Yield the options of ssh for each network. The usual one is first, unless a link is lost.

    After a pulled cable, the clients would otherwise wait for ssh's timeout before the last copy.
    """
    unlinked = {each.name for each in read_network().interfaces if not has_uplink(each)}
    has_all_links = unlinked.isdisjoint(addresses.values())
    if has_all_links:
        yield ()
    settings = _ssh_settings(loader, node) if addresses else {}
    for address, interface in addresses.items():
        if interface not in unlinked and address != settings.get("hostname", address):
            yield _detour(settings, address)
    if not has_all_links:
        yield ()


def _heartbeat_addresses(loader: Loader) -> dict[str, str]:
    """Return the interface of each address to which this node sends. The file does not name its peer."""
    addresses = {}
    for _, row in split_columns(text_of(loader.root.hb / "monitor")):
        if len(row) > 3 and (row[0].lower(), row[1].lower()) == (loader.node, "unicast"):
            addresses[row[3]] = row[2]
    return addresses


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


def _stays_connected(node: str, options: Sequence[str], cleanup: contextlib.ExitStack) -> bool:
    program, *words = remote.ssh_words(node)
    master = (*remote.MASTER, "-o", f"ConnectTimeout={CONNECT_LIMIT_S}")
    argv = [program, *master, *options, *words, "--", node, WAIT_FOR_END]
    connection = KeptProgram(Program(argv, folder="/"))
    cleanup.callback(connection.close)
    connection.query("", remote.ANSWER_LIMIT_S)
    return connection.is_running

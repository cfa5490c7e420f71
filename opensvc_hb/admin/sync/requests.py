"""Defines the requests that a node answers for `hbmgr sync`."""

import contextlib
import fcntl
import os
import shutil
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.admin.daemon import reload_daemon
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host import installed
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.admin.nodes.login import Login
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, request
from opensvc_hb.admin.sync.install import incoming_folder, install, require_room
from opensvc_hb.admin.sync.messages import Change, Image, Placement, Placements
from opensvc_hb.admin.sync.needs import Services
from opensvc_hb.agent.adapters.comparison.probes import has_image_content, image_id
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.config.values import has_heartbeat
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.support import remote
from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.agent.sync.debts import note_unsent
from opensvc_hb.client import DaemonDown
from opensvc_hb.core.model.states import TRANSITIONAL
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import is_run_by_systemd
from opensvc_hb.linux.locks import open_existing, try_lock
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.safe_paths import made_directory, pinned
from opensvc_hb.linux.tracking import used_places
from opensvc_hb.linux.tracking.last_equal import LastEqual, remember
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query_status
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import runs_on, states_of

SYNC_LOCK = "hb.sync"
EARLIER_SYNC_S = 600.0  # how long a sync waits for another one; two renewals may end at the same time
_MOVING = {state.name for state in TRANSITIONAL}
_OPEN_FILES_MAX = 500  # a process may have 1024 descriptors
_RELOAD_MARK = "reload"  # in the incoming directory; it outlasts a sync that is killed before its reloads


@dataclass(frozen=True)
class Lines:
    """What a node has to tell the operator."""

    lines: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()  # unlike the lines of a `recheck_services`, these are no warnings


@request("service sync wait")
def await_sync(root: Root, node: str) -> None:
    with service_lock(root, SYNC_LOCK, EARLIER_SYNC_S):
        pass


@request("service sync prepare")
def prepare_incoming(root: Root, node: str, service: str, changes: tuple[Change, ...]) -> str | None:
    """Check the room for some changes, and make the directory in which their files arrive."""
    _require_rsync()
    require_room(root, service, changes)
    return str(_made_incoming_folder(root, service))


@request("service sync send")
def send_contents(
    root: Root,
    node: str,
    service: str,
    changes: tuple[Change, ...],
    destination: str,  # the node and its directory, as rsync takes them
) -> None:
    """Copy files into another node's incoming directory, where each is named by its digest."""
    _require_rsync()
    entries = [change.entry for change in changes if change.entry]
    paths = {entry.content: root.etc / entry.path for entry in entries}
    digests = list(paths)
    for start in range(0, len(digests), _OPEN_FILES_MAX):
        part = {digest: paths[digest] for digest in digests[start : start + _OPEN_FILES_MAX]}
        _send_files(part, node, destination)


@request("service sync library")
def fetch_library(root: Root, node: str, service: str, source: str, folder: str) -> None:
    """Add the files that another node has in a large directory; nothing is replaced."""
    _require_rsync()
    with made_directory(folder) as target:
        argv = remote.rsync_argv(["-as", "--ignore-existing"], [f"{source}:{folder}/"], f"{target}/")
        result = run(argv, COMMAND_LIMIT_S)
    if result.status != 0:
        raise StepFailed(f"rsync from {source}: {_failure_text(result, node, source)}")


@request("service sync install")
def install_incoming(
    root: Root,
    node: str,
    service: str,
    changes: tuple[Change, ...],
    is_fetch: bool = False,  # True if this node runs the service
) -> str | None:
    """Put the files that have arrived in their places; the reply has the directory with the old ones."""
    # Two services may share a directory. Under the name `syncnodes`, a start takes the lock away.
    with service_lock(root, "hb.install"):
        folder = _made_incoming_folder(root, service)
        etc = root.etc.resolve()
        paths = [Path(change.name) for change in changes]
        if any(etc in path.parents or "systemd" in path.parts for path in paths):
            (folder / _RELOAD_MARK).touch()
        _require_spare(root, node, service, is_fetch)
        # A service that lacks the fetched files may be restarted all the time, and so hold its lock.
        with contextlib.nullcontext() if is_fetch else service_lock(root, service, action="syncnodes"):
            _require_spare(root, node, service, is_fetch)  # a start may have held the lock
            backup = install(root, service, changes)
        if (folder / _RELOAD_MARK).exists():
            _reload(root, node, service)
        shutil.rmtree(folder)
    return None if backup is None else str(backup)


@request("service sync image")
def find_image(
    root: Root, node: str, service: str, image: Image, image_content: str, is_fetch: bool = False
) -> str:
    """Return a node's ID of an image; the source's if the content is equal, as in another image store."""
    _require_spare(root, node, service, is_fetch)
    is_equal = has_image_content(image.engine, image.name, image_content)
    return image.id if is_equal else image_id(image.engine, image.name)


@request("service sync remember")
def remember_equal(root: Root, node: str, peer: str, equal: LastEqual) -> None:
    remember(root, peer, equal)


@request("service sync recheck")
def recheck_services(root: Root, node: str, services: tuple[str, ...]) -> Lines:
    """Have the daemons compare the nodes, so that the findings end at once; return those that stay."""
    reply = compare_nodes(root)
    rows = (*reply.get("errors", ()), *reply["warnings"])
    return Lines(
        tuple(f"{name}: {text}" for name, where, text in rows if where and name in services),
        tuple(f"{name}: {text}" for name, _, text in reply.get("notes", ()) if name in services),
    )


@request("service sync later")
def send_later(root: Root, node: str, service: str, receiver: str) -> Lines:
    """Have a node's daemon send a service's own files to a node that cannot be reached now."""
    services = Services(root, node)
    # Only the daemon of agent 2.1 sends the files of a namespace.
    if "@" in service or not has_heartbeat(services.loader.read_config(service)):
        return Lines()
    note_unsent(services.loader, service, [receiver])
    promise = f"{receiver} gets its files in /etc/opensvc when it can be reached"
    return Lines((f"{service}: {promise}; for the rest, repeat the command then",))


@request("service sync services", REPLY_TIMEOUT_S)
def list_placements(root: Root, node: str) -> Placements:
    """Return where each service runs. Without the daemon, this node knows only what it has started."""
    services = Services(root, node)
    placements = {}
    for svcname in services.names:
        running = (node,) if is_started(root, svcname) else ()
        try:
            placements[svcname] = Placement(
                svcname, tuple(services.loader.read_config(svcname).nodes), running, ()
            )
        except HbError as error:  # a sync may be the repair of this file
            placements[svcname] = Placement(svcname, (), running, (), str(error))
    with contextlib.suppress(DaemonDown):
        for hb_name, service in query_status(root)["services"].items():
            svcname = service["service"]
            if svcname in placements and states_of(service).get(node, "UNKNOWN") != "UNKNOWN":
                moving = tuple(name for name, state in states_of(service).items() if state in _MOVING)
                placements[svcname] = placements[svcname]._replace(
                    hb_name=hb_name, running=tuple(runs_on(service)), moving=moving
                )
    with_node_data = tuple(name for name in placements if _has_node_data(root, services, name))
    return Placements(placements, with_node_data, _is_syncing(root))


def _is_syncing(root: Root) -> bool:
    lock_fd = open_existing(f"{root.locks}/{SYNC_LOCK}")
    if lock_fd is None:
        return False
    with os.fdopen(lock_fd):
        return not try_lock(lock_fd, fcntl.LOCK_SH)


def _has_node_data(root: Root, services: Services, svcname: str) -> bool:
    try:
        return bool(data_sections(services.loader.read_config(svcname)) or used_places.read(root, svcname))
    except HbError:  # a sync may be the repair of this file
        return False
    except (OSError, ValueError):  # the record cannot be read
        return True


def _require_spare(root: Root, node: str, svcname: str, is_fetch: bool) -> None:
    """Refuse to write to a node that runs the service; for a fetch, only while it starts or stops there."""
    placement = list_placements().answer(root, node).by_svcname.get(svcname)
    if is_fetch:
        if placement is not None and node in placement.moving:
            raise StepFailed(f"{svcname} starts or stops on this node: wait, and repeat the command")
        return
    is_active = is_started(root, svcname)
    if placement is not None:
        is_active = node in (*placement.running, *placement.moving)
    if is_active:
        raise StepFailed(f"{svcname} has come to this node, so nothing is written here")


def _require_rsync() -> None:
    if shutil.which("rsync") is None:
        raise StepFailed(f"rsync is not installed, and each node needs it: {install_command('rsync')}")


def _made_incoming_folder(root: Root, svcname: str) -> Path:
    folder = incoming_folder(root, svcname)
    folder.mkdir(0o700, parents=True, exist_ok=True)
    return folder


def _send_files(path_by_digest: Mapping[str, Path], node: str, destination: str) -> None:
    """Rsync gets pinned names, because a user may have put a link in a file's place since the plan."""
    with tempfile.TemporaryDirectory(prefix="hbmgr-sync-") as links, contextlib.ExitStack() as stack:
        for digest, path in path_by_digest.items():
            file = stack.enter_context(pinned(path))
            if not file.is_file():
                raise StepFailed(f"{path} has changed since the plan: repeat the command")
            Path(links, digest).symlink_to(file)
        options = ("--recursive", "--copy-links", "--checksum", "--chmod=F600", "--protect-args")
        result = run(remote.rsync_argv(options, [f"{links}/"], destination), COMMAND_LIMIT_S)
    if result.status != 0:
        peer = destination.partition(":")[0]
        raise StepFailed(f"rsync to {peer}: {_failure_text(result, node, peer)}")


def _failure_text(rsync: CommandResult, node: str, peer: str) -> str:
    """The command may have been typed on the peer, whose ssh works, so the remedy names its node."""
    reason = remote.reason_of(rsync.stderr, "", rsync.status)
    try:
        remedy = Login(peer).needed_remedy()  # rsync's exit status does not tell whether its ssh has failed
    except Refused:
        return reason
    return reason if remedy is None else f"{reason}; on {node}, {remedy}"


def _reload(root: Root, node: str, svcname: str) -> None:
    if is_run_by_systemd(root.top):
        run_ok("systemctl", "daemon-reload")
    if is_service_name(svcname) and svcname in Services(root, node).names:
        installed.make_command_links(root, node, svcname)
    reload_daemon(root)

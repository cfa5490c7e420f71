"""Which requests does one node answer for `hbmgr sync`? Called by `node_steps`. Each can be repeated."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from pathlib import Path
from typing import Callable, Mapping

from opensvc_hb.agent.adapters.comparison.probes import has_image_content, image_id
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.support import remote
from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.agent.support.last_equal import remember
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.agent.sync.debts import note_unsent
from opensvc_hb.cli.hbmgr import drop_in
from opensvc_hb.cli.hbmgr.provisioning.directories import StepFailed, run_ok
from opensvc_hb.cli.hbmgr.provisioning.service_files import make_command_links
from opensvc_hb.cli.hbmgr.provisioning.service_messages import encoded
from opensvc_hb.cli.hbmgr.provisioning.syncing.changes import compare_offer
from opensvc_hb.cli.hbmgr.provisioning.syncing.install import incoming_folder, install, require_room
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import Outcome, Placement, Placements, SyncRequest
from opensvc_hb.cli.hbmgr.provisioning.syncing.needs import Services
from opensvc_hb.cli.hbmgr.provisioning.syncing.offer import make_offer
from opensvc_hb.client import DaemonDown
from opensvc_hb.core.model.states import TRANSITIONAL
from opensvc_hb.errors import HbError
from opensvc_hb.linux.json_records import read_record
from opensvc_hb.linux.managers.package_manager import install_command
from opensvc_hb.linux.safe_paths import pinned
from opensvc_hb.linux.tracking import used_places
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query, query_daemon
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import runs_on, states_of

_MOVING = {state.name for state in TRANSITIONAL}
_OPEN_FILES_MAX = 500  # a process may have 1024 descriptors
_RELOAD_MARK = "reload"  # in the incoming directory; it outlasts a sync that is killed before its reloads


def _placements(root: Root, node: str, _request: SyncRequest) -> Placements:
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
        for hb_name, service in query(root, {"request": "status"})["status"]["services"].items():
            svcname = service["service"]
            if svcname in placements and states_of(service).get(node, "UNKNOWN") != "UNKNOWN":
                moving = tuple(name for name, state in states_of(service).items() if state in _MOVING)
                placements[svcname] = placements[svcname]._replace(
                    hb_name=hb_name, running=tuple(runs_on(service)), moving=moving
                )
    return Placements(placements, tuple(name for name in placements if _has_node_data(root, services, name)))


def _has_node_data(root: Root, services: Services, svcname: str) -> bool:
    try:
        return bool(data_sections(services.loader.read_config(svcname)) or used_places.read(root, svcname))
    except HbError:  # a sync may be the repair of this file
        return False
    except (OSError, ValueError):  # the record cannot be read
        return True


def _require_spare(root: Root, node: str, request: SyncRequest) -> None:
    """Refuse to write to a node that runs the service; for a fetch, only while it starts or stops there."""
    placement = _placements(root, node, request).by_svcname.get(request.service)
    is_active = is_started(root, request.service)
    if placement is not None:
        is_active = node in (*placement.running, *placement.moving)
    if request.is_fetch:
        if placement is not None and node in placement.moving:
            raise StepFailed(f"{request.service} starts or stops on this node: wait, and repeat the command")
        return
    if is_active:
        raise StepFailed(f"{request.service} has come to this node, so nothing is written here")


def _require_rsync() -> None:
    if shutil.which("rsync") is None:
        raise StepFailed(f"rsync is not installed: {install_command('rsync')}")


def _prepare(root: Root, _node: str, request: SyncRequest) -> Outcome:
    _require_rsync()
    require_room(root, request.service, request.changes)
    return Outcome(str(_made_incoming_folder(root, request.service)))


def _made_incoming_folder(root: Root, svcname: str) -> Path:
    folder = incoming_folder(root, svcname)
    folder.mkdir(0o700, parents=True, exist_ok=True)
    return folder


def _send(root: Root, _node: str, request: SyncRequest) -> Outcome:
    """Copy the files into the other node's incoming directory, where each is named by its digest."""
    _require_rsync()
    paths = {change.entry.content: root.etc / change.entry.path for change in request.changes if change.entry}
    digests = list(paths)
    for start in range(0, len(digests), _OPEN_FILES_MAX):
        _send_files({digest: paths[digest] for digest in digests[start : start + _OPEN_FILES_MAX]}, request)
    return Outcome()


def _send_files(path_by_digest: Mapping[str, Path], request: SyncRequest) -> None:
    """Rsync gets pinned names, because a user may have put a link in a file's place since the plan."""
    with tempfile.TemporaryDirectory(prefix="hbmgr-sync-") as links, contextlib.ExitStack() as stack:
        for digest, path in path_by_digest.items():
            file = stack.enter_context(pinned(path))
            if not file.is_file():
                raise StepFailed(f"{path} has changed since the plan: repeat the command")
            Path(links, digest).symlink_to(file)
        options = ("--recursive", "--copy-links", "--checksum", "--chmod=F600", "--protect-args")
        result = run(
            remote.rsync_argv(options, [f"{links}/"], f"{request.node}:{request.folder}/"), request.limit_s
        )
    if result.status != 0:
        raise StepFailed(f"rsync to {request.node}: {remote.reason_of(result.stderr, '', result.status)}")


def _install(root: Root, node: str, request: SyncRequest) -> Outcome:
    svcname = request.service
    # Two services may share a directory. Under the name `syncnodes`, a start takes the service's lock away.
    with service_lock(root, "hb.install"):
        folder = _made_incoming_folder(root, svcname)
        etc = root.etc.resolve()
        paths = [Path(change.name) for change in request.changes]
        if any(etc in path.parents or "systemd" in path.parts for path in paths):
            (folder / _RELOAD_MARK).touch()
        _require_spare(root, node, request)
        # A service that lacks the fetched files may be restarted all the time, and so hold its lock.
        with (
            contextlib.nullcontext() if request.is_fetch else service_lock(root, svcname, action="syncnodes")
        ):
            _require_spare(root, node, request)  # a start may have held the lock
            backup = install(root, svcname, request.changes)
        if (folder / _RELOAD_MARK).exists():
            _reload(root, node, svcname)
        shutil.rmtree(folder)
    return Outcome(str(backup or ""))


def _reload(root: Root, node: str, svcname: str) -> None:
    if drop_in.has_systemd(root):
        run_ok("systemctl", "daemon-reload")
    if is_service_name(svcname) and svcname in Services(root, node).names:
        make_command_links(root, node, svcname)
    with contextlib.suppress(DaemonDown):  # the daemon raises an alarm for a file that it refuses
        query_daemon(root, {"request": "reload"}, COMMAND_LIMIT_S)


def _spare_image_id(root: Root, node: str, request: SyncRequest) -> Outcome:
    """Return this node's ID of an image; the source's if the content is equal, as in another image store."""
    _require_spare(root, node, request)
    image = request.image
    if image is None:
        return Outcome()
    is_equal = has_image_content(image.engine, image.name, request.image_content)
    return Outcome(image.id if is_equal else image_id(image.engine, image.name))


def _remember(root: Root, _node: str, request: SyncRequest) -> Outcome:
    remember(root, request.node, request.equal)
    return Outcome()


def _recheck(root: Root, _node: str, request: SyncRequest) -> Outcome:
    """Have the daemons compare the nodes, so that the findings end at once; return those that stay."""
    reply = compare_nodes(root)
    rows = (*reply.get("errors", ()), *reply["warnings"])
    return Outcome(
        lines=tuple(f"{name}: {text}" for name, node, text in rows if node and name in request.services)
    )


def _leave_to_daemon(root: Root, node: str, request: SyncRequest) -> Outcome:
    """Have this node's daemon send a service's own files to a node that cannot be reached now."""
    services = Services(root, node)
    if not services.is_embedded or not services.loader.service(request.service).of_group("hb"):
        return Outcome()
    note_unsent(services.loader, request.service, [request.node])
    promise = f"{request.node} gets its files in /etc/opensvc when it returns"
    return Outcome(lines=(f"{request.service}: {promise}; for the rest, repeat the command then",))


_HANDLERS: Mapping[str, Callable[[Root, str, SyncRequest], object]] = {
    "service sync services": _placements,
    "service sync offer": make_offer,
    "service sync compare": compare_offer,
    "service sync prepare": _prepare,
    "service sync send": _send,
    "service sync install": _install,
    "service sync image": _spare_image_id,
    "service sync remember": _remember,
    "service sync recheck": _recheck,
    "service sync later": _leave_to_daemon,
}


def run_sync_step(root: Root, node: str, message: Mapping[str, object]) -> dict[str, object]:
    """Decode a request, carry it out, and encode the reply; raises HbError and OSError."""
    try:
        handler = _HANDLERS[str(message["do"])]
        request = read_record(SyncRequest, dict(message))
    except (KeyError, ValueError) as error:
        problem = f"this request is not understood ({error})"
        raise StepFailed(f"{problem}: install the same release on all nodes") from None
    if request.addressee not in ("", node):
        raise StepFailed(f"it says that it is {node}: correct its address, or its name in `nodes`")
    return encoded(handler(root, node, request))

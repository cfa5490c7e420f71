"""The two copies of a planned move: one while the service runs, and the last one after its programs' end.

The last copy is made before the service's file systems are unmounted. Neither copy obeys the schedule or a
freeze. Each failure is an error in the service's log. Runs in: the main thread of a worker of the runner.
"""

import contextlib
import os
from collections.abc import Callable, Sequence
from copy import copy as shallow_copy
from functools import partial
from pathlib import Path

from opensvc_hb.agent.actions.sequences import STOP
from opensvc_hb.agent.config.data_copies import data_sections, is_each_minute
from opensvc_hb.agent.config.sync_schedule import last_copy_name
from opensvc_hb.agent.resource import AsideFile, Peer, Settlement, SyncResource
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support import remote
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.agent.support.tagging import tagged
from opensvc_hb.agent.sync.action import PreemptedError, SyncRun, raise_on_sigterm
from opensvc_hb.agent.sync.routes import working_routes
from opensvc_hb.agent.sync.without_daemon import forget_run, remembered_answer
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.errors import NOT_COPIED, HbError, plain_text
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.signals import Overdue, time_limit
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.paths import Root


class MoveCopy:
    """The copies of one stop."""

    def __init__(self, loader: Loader, svcname: str, copy: DataCopy) -> None:
        self._loader = loader
        if copy.ends_at is not None:
            self._loader = shallow_copy(loader)
            self._loader.send = partial(remembered_answer, loader.root)
        self._svcname = svcname
        self._copy = copy
        self._log = loader.log(svcname)
        self._has_failed = False  # the last copy
        self._is_for_move = False
        self._settlement: Settlement | None = None
        self._is_wanted_back: Callable[[AsideFile], bool] | None = None

    def resources(self) -> list[SyncResource]:
        return _resources_of(self._declared_copies(self._service()))

    def settle(
        self, settlement: Settlement, is_wanted_back: Callable[[AsideFile], bool] | None = None
    ) -> bool:
        """Send the data without a move, for `hbmgr sync`; tell whether all nodes have them."""
        self._settlement = settlement
        self._is_wanted_back = is_wanted_back
        is_sent = self.send_first()
        self.renew_status()
        return is_sent

    def renew_status(self) -> None:
        self._loader.ask_daemon({"request": "changed", "service": self._svcname})

    def send_before_stop(self) -> bool:
        """Make the first copy of a move, and tell the history that the service has served until now."""
        self._is_for_move = True
        is_sent = self.send_first()
        self._loader.ask_daemon({"request": "first-copy-ended", "service": self._svcname})
        return is_sent

    def send_first(self) -> bool:
        """Send the data while the service runs; tell whether all nodes have them."""
        root = self._loader.root
        try:
            with service_lock(root, self._svcname, action=STOP):
                pass  # that has ended a scheduled copy
            # Under the name of a sync, the guardian's stop can take the lock away.
            with (
                service_lock(root, self._svcname, action="syncnodes") as lock_fd,
                tagged(root, self._svcname, STOP),
            ):
                return self._send(lock_fd, is_last=False)
        except (HbError, OSError) as error:
            self._log.error(f"the data were not copied: {error}")
            return False

    def send_last(self) -> bool:
        """Send the rest of the data as a part of the stop; tell whether that stop may go on."""
        self._has_failed = not self._send(None, is_last=True)
        return not (self._has_failed and self._copy.is_required)

    def exit_status(self, stop_status: int) -> int:
        """Return the exit status of the whole action. The proof of a stop does not depend on it."""
        if stop_status != 0:  # a program may have written after the copy
            forget_last_copy(self._loader.root, self._loader.node, self._svcname)
        is_for_daemon = self._copy.ends_at is None  # the guardian must only know whether the stop has worked
        return NOT_COPIED if self._has_failed and is_for_daemon else stop_status

    def _send(self, lock_fd: int | None, is_last: bool) -> bool:
        ends_at = self._copy.ends_at
        limit_s = self._copy.limit_s if ends_at is None else ends_at - boottime()
        nodes = " and ".join(self._copy.nodes)
        too_late = f"the copy to {nodes} is incomplete: without the daemon, the stop cannot wait for it"
        if limit_s <= 0:
            self._log.error(too_late)
            return False
        try:
            with raise_on_sigterm(), time_limit(limit_s):
                return self._send_all(lock_fd, is_last)
        except Overdue:
            overdue = (
                f"the copy to {nodes} did not end within {limit_s:g} s: first send the data with "
                f"svcmgr -s {self._svcname} syncnodes --force, or raise timeout in its section"
            )
            self._log.error(overdue if ends_at is None else too_late)
        except PreemptedError:
            self._log.error(f"the copy to {nodes} was ended: another action needs the service")
        except HbError as error:
            self._log.error(f"the data were not copied: {error}")
        except OSError as error:
            self._log.error(f"the data were not copied: {plain_text(error)}")
        return False

    def _send_all(self, lock_fd: int | None, is_last: bool) -> bool:
        service = self._service()
        declared = self._declared_copies(service)
        if self._copy.ends_at is not None and not is_last:  # the daemon may still return, and nothing moves
            declared = [member for member in declared if is_each_minute(service.config, member.rid)]
        lost = [member for member in declared if self._is_on_failed_storage(service, member)]
        members = [member for member in declared if member not in lost and self._is_mounted(service, member)]
        is_whole = all(member.optional for member in lost)
        if not members:
            return is_whole
        if is_last:  # a trigger may need the programs, as the dump of a database does
            members = [member._replace(triggers={}) for member in members]
        for resource in _resources_of(members):
            resource.settlement = self._settlement
            resource.is_wanted_back = self._is_wanted_back
            resource.is_for_move = is_last or self._is_for_move
            resource.is_last_copy = is_last
        sync_run = self._sync_run(service, lock_fd)
        with working_routes(self._loader, self._copy.nodes):
            sync_run.send_to("nodes", members, self._copy.nodes)
            if sync_run.failed:
                return is_whole and all(member.optional for member in members)
            if is_last and len(members) == len(declared) and not any(member.optional for member in members):
                self._note_last_copy(sync_run.peers)
        return is_whole

    def _sync_run(self, service: Service, lock_fd: int | None) -> SyncRun:
        return SyncRun(self._loader, service, lock_fd, validates=False)

    def _service(self) -> Service:
        return self._loader.running(self._svcname, cluster=True)

    def _declared_copies(self, service: Service) -> list[ServiceResource]:
        sections = data_sections(service.config)
        return [
            member
            for member in service.enabled
            if member.rid in sections and not member.removed and isinstance(member.resource, SyncResource)
        ]

    def _is_mounted(self, service: Service, member: ServiceResource) -> bool:
        """Tell whether the file systems of a copy's sources are mounted; an earlier stop may have run."""
        for mount_point in _mount_points(service.of_group("fs"), _sources_of(member)):
            if not mounts_at(read_mounts(), mount_point):
                member.resource.context.warning(f"not copied: {mount_point} is not mounted")
                return False
        return True

    def _is_on_failed_storage(self, service: Service, member: ServiceResource) -> bool:
        """A read of failed storage may hang. If no file system is named, any of them may be affected."""
        failed_rids = self._copy.failed_storage
        if failed_rids == ():
            return False
        file_systems = service.of_group("fs")
        failed = [each for each in file_systems if each.rid in (failed_rids or ())] or file_systems
        sources = _sources_of(member)
        points = _mount_points(failed, sources) or _mount_points(failed, [*map(os.path.realpath, sources)])
        if points:
            member.resource.context.error(f"not copied: the disk of {points[0]} has failed")
        return bool(points)

    def _note_last_copy(self, peers: Sequence[Peer]) -> None:
        """Record on each side that this run has left no newer file here. Else a copy looks for one."""
        loader = self._loader
        instance = loader.ask_daemon({"request": "instance", "service": self._svcname})
        epoch = instance.get("epochs", {}).get(loader.node)
        if epoch is None:
            return
        path = loader.root.var / last_copy_name(loader.node, self._svcname)
        with contextlib.suppress(HbError, OSError):
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(path, f"{epoch}\n".encode(), 0o644)
            for peer in peers:
                peer_path = Path(peer.top, path.relative_to(loader.root.top))
                argv = remote.writing_words({peer_path: str(epoch)})
                loader.run(remote.ssh_argv(peer.node, argv), remote.ANSWER_LIMIT_S)


def _sources_of(member: ServiceResource) -> list[str]:
    return [source.rstrip("/*") or "/" for source in member.resource.options.get("src", ())]


def _mount_points(file_systems: Sequence[ServiceResource], sources: Sequence[str]) -> list[str]:
    """Return the mount points of the file systems that have data of these sources."""
    points = (str(each.resource.options.get("mnt") or "") for each in file_systems if not each.disable)
    return [
        point
        for point in filter(None, points)
        if is_below(point, sources) or any(is_below(source, [point]) for source in sources)
    ]


def _resources_of(members: Sequence[ServiceResource]) -> list[SyncResource]:
    return [member.resource for member in members if isinstance(member.resource, SyncResource)]


def forget_last_copy(root: Root, node: str, svcname: str) -> None:
    """Before a start: a start after a failed move has no new epoch, but its programs write again."""
    with contextlib.suppress(OSError):  # the disk has an alarm of its own
        forget_run(root, svcname)
        remove_file(root.var / last_copy_name(node, svcname))

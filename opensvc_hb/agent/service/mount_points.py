"""Removes an empty mount point, so that no job takes it for a service's data.

A backup with `rsync --delete` of an empty directory erases itself; one of a missing directory fails. So a
mount point exists only while it is mounted (`guard_jobs`). Each round of the comparison writes that as rules
for systemd-tmpfiles, and a stop follows the same rules. A full disk takes no new directory, so the round also
keeps empty ones in reserve, which a start renames. A directory stays if a process has bound it elsewhere.
No failure here fails an action. Runs in: the process of an action; a runner's worker.
"""

import contextlib
import errno
import glob
import os
import time
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.config.sections import is_stated
from opensvc_hb.agent.config.values import has_heartbeat
from opensvc_hb.agent.service.holdings import file_holdings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import excluded_paths, read_paths
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import bytes_of, is_run_by_systemd, names_in
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.managers.unit_quoting import quoted_word
from opensvc_hb.linux.safe_paths import pinned_entry
from opensvc_hb.linux.storage.hidden_data import is_in_use, unmounted
from opensvc_hb.linux.storage.mount_namespaces import binding_pids
from opensvc_hb.linux.storage.mounts import read_mounts, real_path
from opensvc_hb.linux.storage.writable import MOUNT_POINT_RESERVES
from opensvc_hb.linux.tracking.data_paths import contains, is_below, is_node_folder, volume_of
from opensvc_hb.linux.tracking.node_units import is_named_by_node_unit
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.ownership import HoldingKind, names_of
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT

BOOT_RULES = "etc/tmpfiles.d/opensvc-hb-mounts-{}.conf"  # for each service
_HEADER = b"# Made by opensvc-hb for guard_jobs: a boot removes these mount points if they are empty.\n"
_RENAMED_SUFFIX = ".unmounted-"  # the time follows
_FILLED_STAMPS = "hb/filled-mount-points"  # since a rename, a file's time is when its path last had files
REFILL_S = 26 * 3600.0  # a day, and room for a nightly job that is late


class Trouble(NamedTuple):
    """Something about a mount point that a person should know."""

    subject: str  # its word in `accept_differences`
    text: str


class MountPoints:
    """The guarded mount points of one service on this node."""

    def __init__(self, loader: Loader, service: Service) -> None:
        self._loader = loader
        self._root = loader.root
        self._name = service.name
        self._config = service.config
        self._is_guarded = is_guarded(self._root, service)
        self._paths = _outermost(service) if self._is_guarded and service.of_group("fs") else []
        self._rules_file = rules_file(self._root, self._name)
        self._reserve = self._root.var / MOUNT_POINT_RESERVES / self._name

    def provide(self) -> list[Trouble]:
        """Make the missing ones before a start mounts anything; the caller has the service's lock."""
        troubles = []
        for path in unmounted(self._paths):
            try:
                self._make(Path(path))
            except OSError as error:
                troubles.append(Trouble(path, f"the mount point {path} cannot be made: {error.strerror}"))
        return troubles

    def tidy(self) -> list[Trouble]:
        """Remove the unused ones after an action; the caller has the service's lock."""
        if not self._is_guarded or is_started(self._root, self._name):
            return []
        troubles = []
        unused = self._unused()
        bound = binding_pids(unused)
        for path in unused:
            if path in bound:  # that process would keep the removed directory, and never see the data
                continue
            try:
                with pinned_entry(path) as entry:
                    entry.rmdir()
            except OSError as error:
                problem = f"the empty {path} cannot be removed ({error.strerror})"
                troubles.append(Trouble(path, f"{problem}, so a job may take it for the data: remove it"))
        return troubles

    def review(self, of_others: Collection[str]) -> list[Trouble]:
        """Renew the rules, and apply them: the guardian leaves a mount point, and a package may make one."""
        paths = self._own(of_others)
        bound = binding_pids(paths)  # after a boot, such a unit needs its directory again
        removable = [path for path in paths if path not in bound]
        troubles = [*self._fill_reserve(len(paths)), *self._write_rules(removable)]
        troubles += _bound_directories(paths, bound)
        if self._unused() and not (is_started(self._root, self._name) or busy_packager()):
            # An action that has the lock tidies at its end.
            with contextlib.suppress(HbError), service_lock(self._root, self._name, 0.0, "rmdir"):
                troubles += self.tidy()
        return troubles

    def set_aside(self, of_others: Collection[str]) -> list[Trouble]:
        """While another node runs the service, rename those that have files, as from a package's upgrade.

        Nothing is deleted. A directory stays if anything of this node may need it, or keeps filling it.
        """
        rules = bytes_of(self._rules_file)  # a path that is new in the file may be about to move to the disk
        filled = [path for path in unmounted(self._own(of_others)) if _rule(path) in rules and names_in(path)]
        if not filled:
            return []
        kept = [*excluded_paths(self._config), *read_paths(self._config, DEFAULT, "accept_differences")]
        troubles = []
        for path in filled:
            if (
                is_node_folder(path)
                or is_below(path, kept)
                or contains(path, [*kept, *of_others, *_mounted()])
            ):
                continue
            try:
                if self._is_refilled(path):
                    problem = "an unmounted mount point has files again after its rename, so it stays"
                    guard = f"hbmgr status {self._name} --here || exit 0;"
                    remedy = f"Begin the job that writes there with  {guard}  and move {path} away"
                    troubles.append(Trouble(path, f"{problem}. {remedy}"))
                else:
                    self._rename_if_unused(path)
            except OSError as error:
                problem = f"{path} is not mounted, has files, and cannot be renamed ({error.strerror})"
                troubles.append(Trouble(path, f"{problem}. A job may take them for the data: move them away"))
        return troubles

    def _stamp(self, path: str) -> Path:
        return self._root.var / _FILLED_STAMPS / quote(os.fsencode(path), safe="")

    def _is_refilled(self, path: str) -> bool:
        """The stamp is renewed while the files stay, or each day would bring a further copy."""
        stamp = self._stamp(path)
        if not stamp.exists() or time.time() - stamp.stat().st_mtime > REFILL_S:
            return False
        stamp.touch()
        return True

    def _rename_if_unused(self, path: str) -> None:
        if busy_packager() or binding_pids([path]) or is_named_by_node_unit(self._root.top, path):
            return
        with contextlib.suppress(HbError), service_lock(self._root, self._name, 0.0, "rmdir"):
            if is_started(self._root, self._name) or is_in_use(path):
                return
            suffix = time.strftime(f"{_RENAMED_SUFFIX}%Y%m%d-%H%M%S")
            stamp = self._stamp(path)
            stamp.parent.mkdir(parents=True, exist_ok=True)
            stamp.touch()  # first: if that fails, nothing would limit the copies
            try:
                with pinned_entry(path) as entry:
                    entry.rename(f"{entry}{suffix}")
            except OSError:
                stamp.unlink()
                raise
            warning = f"{path} had files while it was not mounted: renamed to {path}{suffix}"
            self._loader.log(self._name).warning(warning)

    def rename_notes(self) -> Iterator[str]:
        """Name the renamed directories until somebody removes them."""
        for path in map(Path, self._paths):
            prefix = f"{path.name}{_RENAMED_SUFFIX}"
            names = sorted(name for name in names_in(path.parent) if name.startswith(prefix))
            if names:
                earlier = f" (and {len(names) - 1} times earlier)" if names[1:] else ""
                yield (
                    f"on {self._loader.node}, {path} had files while it was not mounted, and was renamed to "
                    f"{path.with_name(names[-1])}{earlier}. Delete that if nobody needs it"
                )

    def filled(self) -> list[Trouble]:
        """Name those that have files although nothing is mounted, and that `set_aside` has left."""
        paths = list(filter(_has_files, unmounted(self._paths)))
        of_others = self.of_other_services() if paths else []
        problem = "is not mounted, and has files of this node, perhaps from a package's upgrade"
        return [
            Trouble(path, f"{path} {problem}. A job may take them for the data: move them away")
            for path in paths
            if not is_below(path, of_others)
        ]

    def of_other_services(self) -> list[str]:
        """Return their mount points by their files, which is slow."""
        paths: list[str] = []
        for svcname in set(list_services(self._root)) - {self._name}:
            with contextlib.suppress(HbError):  # a service with an invalid file cannot start
                paths += names_of(file_holdings(self._loader.service(svcname)), HoldingKind.MOUNT_POINT)
        return paths

    def _own(self, of_others: Collection[str]) -> list[str]:
        """Leave out those on another service's disk, and a bound file, which a boot would delete."""
        paths = [path for path in self._paths if not is_below(path, of_others)]
        return [path for path in paths if _is_directory(path) or not os.path.lexists(path)]

    def _unused(self) -> list[str]:
        rules = bytes_of(self._rules_file).splitlines(keepends=True)
        paths = [path for path in unmounted(self._paths) if _rule(path) in rules]
        return [path for path in paths if _is_directory(path) and not names_in(path)]

    def _make(self, path: Path) -> None:
        if os.path.lexists(path):
            return
        try:
            path.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            names = names_in(self._reserve)
            if error.errno not in (errno.ENOSPC, errno.EDQUOT) or not names:
                raise
            (self._reserve / min(names)).rename(path)

    def _fill_reserve(self, count: int) -> Iterator[Trouble]:
        try:
            for number in range(count):
                (self._reserve / str(number)).mkdir(parents=True, exist_ok=True)
        except OSError as error:
            problem = f"a start may lack a mount point, because {self._reserve} takes no directory"
            yield Trouble(str(self._reserve), f"{problem} ({error.strerror}): free or repair its disk")

    def _write_rules(self, paths: list[str]) -> Iterator[Trouble]:
        file = self._rules_file
        content = b"".join([_HEADER, *map(_rule, paths)]) if paths else b""
        if bytes_of(file) == content:
            return
        try:
            if content:
                file.parent.mkdir(exist_ok=True)
                replace_file(file, content, 0o644)
            else:
                remove_file(file)
        except (HbError, OSError) as error:
            problem = f"a job may find an empty mount point, because {file} was not renewed"
            yield Trouble(str(file), f"{problem}: {error}")


def is_guarded(root: Root, service: Service) -> bool:
    """By default only a cluster's mount points are guarded, and only if a boot can remove them."""
    if is_stated(service.config, DEFAULT, "guard_jobs"):
        return bool(service.defaults["guard_jobs"])
    return has_heartbeat(service.config) and is_run_by_systemd(root.top)


def _bound_directories(paths: list[str], bound: Mapping[str, int]) -> Iterator[Trouble]:
    """Name the empty mount points that stay although nothing is mounted on them."""
    for path in unmounted(paths):
        if path in bound and not _has_files(path):
            problem = f"the empty {path} stays, because process {bound[path]} has bound it"
            yield Trouble(path, f"{problem}. A job may take it for the data: give each job its guard")


def _has_files(folder: str) -> bool:
    """Hidden files do not count: `hbmgr remove` leaves one, and so may a shell."""
    return any(not name.startswith(".") for _, _, names in os.walk(folder) for name in names)


def rules_file(root: Root, svcname: str) -> Path:
    return root.top / BOOT_RULES.format(svcname)


def forget_removed_services(root: Root) -> None:
    """Remove their rules and their reserves; raises OSError."""
    svcnames = list_services(root)
    kept = {rules_file(root, svcname) for svcname in svcnames}
    for file in set(root.top.glob(BOOT_RULES.format("*"))) - kept:
        remove_file(file)
    for svcname in set(names_in(root.var / MOUNT_POINT_RESERVES)).difference(svcnames):
        reserve = root.var / MOUNT_POINT_RESERVES / svcname
        with contextlib.suppress(OSError):  # empty directories do no harm, and the next reading tries again
            for name in names_in(reserve):
                (reserve / name).rmdir()
            reserve.rmdir()


def _outermost(service: Service) -> list[str]:
    """Return the mount points that lie on no file system of the service. None of those is accessed."""
    # A boot would delete a link, so the links on the file systems of the node are followed.
    untouched = frozenset(path for path in _mounted() if not is_node_folder(path))
    moves_by_path = {}
    for member in service.enabled:
        if member.group == "fs" and "mnt" in member.resource.options:
            path = real_path(str(member.resource.options["mnt"]), untouched, on_root_only=True)
            moves_by_path[path] = not member.standby
    # An engine owns its volumes.
    paths = [path for path, moves in moves_by_path.items() if moves and not volume_of(path)]
    return [path for path in paths if moves_by_path.keys().isdisjoint(map(str, Path(path).parents))]


def _is_directory(path: str) -> bool:
    return os.path.isdir(path) and not os.path.islink(path)  # noqa: PTH112, PTH114 - they raise no error


def _mounted() -> set[str]:
    return {mount.mount_point for mount in read_mounts()}


def _rule(path: str) -> bytes:
    return os.fsencode(f"r! {quoted_word(glob.escape(path))}\n")

"""The common part of all file system drivers: status, mount, unmount, and what blocks an unmount.

A status reads the mount table. Whatever may hang is asked by a process that can be killed, so a status can
report that. Each driver says how it recognises its own mounts, and what it checks before mounting.
"""

import os
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Cause,
    CommandResult,
    Finding,
    Holding,
    HoldingKind,
    Keyword,
    Kind,
    Names,
    Occasion,
    Resource,
    Severity,
    Status,
    scoped,
)
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.storage import mounts as mount_table
from opensvc_hb.linux.storage.device_use import MountLock
from opensvc_hb.linux.storage.disks import mounted_disk
from opensvc_hb.linux.storage.mounts import READ_ONLY_TYPES, Mount, mount_points_of, mounts_at, real_path
from opensvc_hb.linux.storage.writable import MOUNT_POINT_RESERVES, is_given_up, write_problem

from .._commands import os_errors_as, require_ok, run_logged, run_ok
from .._findings import is_installed
from .._keywords import required_path
from .._path_mounts import locate, sibling_mounts_of
from .._reservation_check import require_reservation
from ..share._exports import ETAB
from ._space import FullDiskNote, space_findings
from ._unmounting import Unmounter

PROBE_TIMEOUT_S = 5.0
MAX_UNMOUNT_ROUNDS = 3  # how often a stop rechecks for mounts that appeared during the unmount
# mount ends its errors with these stock phrases. An alarm has room only for the end of a program's output.
_MOUNT_FILLERS = (
    (", missing codepage or helper program, or other error", ""),
    ("dmesg(1) may have more information after failed mount system call.", "See dmesg."),
)

_MOUNT_OPTION = re.compile(r"""(?:"[^"]*"|'[^']*'|[^,])+""")  # a quoted value may contain commas
_DEV_TAGS = ("LABEL", "UUID", "PARTLABEL", "PARTUUID")
_UUID_TAGS = ("UUID", "PARTUUID")
_LONG_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8}-[0-9a-f]{2}", re.IGNORECASE)
_SHORT_UUID = re.compile(r"[0-9a-f]{4}-[0-9a-f]{4}", re.IGNORECASE)


def mount_point(text: str) -> str:
    """Validate and normalise a mount point; a trailing slash is stripped, as the agents do."""
    path = re.sub("/(\\./|/)+", "/", text).rstrip("/") or "/"
    if not path.startswith("/"):
        raise ValueError(f"'{text}' is not an absolute path")
    if path == "/":
        raise ValueError("the root of the node cannot be a file system of a service")
    return path


def _normalise_uuid(uuid: str) -> str:
    """Return a UUID in the case that udev uses: lower case, but upper case for short FAT ids."""
    if _SHORT_UUID.fullmatch(uuid):
        return uuid.upper()
    return uuid.lower() if _LONG_UUID.fullmatch(uuid) else uuid


def parse_device(text: str) -> str:
    """Validate and normalise `dev`: an absolute path, or a tag such as LABEL=web."""
    tag, _, value = text.partition("=")
    if tag.upper() in _DEV_TAGS and value:
        return f"{tag.upper()}={_normalise_uuid(value) if tag.upper() in _UUID_TAGS else value}"
    folder, _, name = text.rpartition("/")
    if folder in ("/dev/disk/by-uuid", "/dev/disk/by-partuuid"):
        return f"{folder}/{_normalise_uuid(name)}"
    if not text.startswith("/") or text.endswith("/"):
        hint = f"write an absolute path, or {', '.join(_DEV_TAGS)} with =. Other sources have their own types"
        raise ValueError(f"'{text}' is no device: {hint}, such as nfs and bind")
    return text


def parse_mount_options(text: str) -> str:
    """Normalise mount options to a comma-separated list; a quoted value keeps its commas."""
    bare_options = re.sub(r"\A-o\s*|\s+\d\s+\d\s*\Z", "", text)  # strip "-o" and fstab's numbers
    option_words = re.findall(r"""(?:"[^"]*"|'[^']*'|[^,;\s"'])+""", bare_options)
    return ",".join(option.strip("\"'") if option[0] in "\"'" else option for option in option_words)


def fs_keywords(
    types: Sequence[str],
    device: Callable[[str], str] = str,
    default_type: str | None = None,
    names: Names = Names.DEVICE,
) -> tuple[Keyword, ...]:
    """Return the keywords of an [fs#N] section; `device` converts its `dev`, which `names` describes."""
    type_help = "Type of the file system, as mount takes it with -t."
    return (
        scoped("type", type_help, required=not default_type, default=default_type, candidates=tuple(types)),
        scoped(
            "dev",
            "The device (also LABEL=... or UUID=...), image file or, for a bind mount, directory; "
            "none for tmpfs.",
            convert=device,
            required=True,
            kind=Kind.DEVICE,
            names=names,
        ),
        required_path("mnt", "The mount point; created if it is missing.", mount_point, names=Names.OTHER),
        scoped(
            "mnt_opt",
            "Mount options, separated by commas. An image file also gets loop.",
            convert=parse_mount_options,
            default="",
            kind=Kind.OPTIONS,
            names=Names.NOTHING,
        ),
    )


class FileSystem(Resource):
    """A file system: up when it is mounted, from its device, on its mount point."""

    group = "fs"
    type_name = "fs"
    sections = ("fs",)

    proc_path: ClassVar[Path] = Path("/proc")
    sys_path: ClassVar[Path] = Path("/sys")
    machine_path: ClassVar[Path] = Path("/")  # the root of the system's configuration files
    etab: ClassVar[Path] = ETAB
    # How long a process that keeps the mount busy has to exit after each signal.
    grace_s: ClassVar[float] = 5.0
    is_shared: ClassVar[bool] = False  # True if others may legitimately mount the same source elsewhere
    # The programs that a mount needs, each with its package on Debian.
    required_programs: ClassVar[tuple[tuple[str, str], ...]] = ()

    @property
    def label(self) -> str:
        return f"{self.dev}@{self.mnt}"

    @property
    def sort_key(self) -> tuple[str, ...]:
        """The mount point, so that an outer file system is mounted before an inner one."""
        return (self.mnt, self.rid)

    @property
    def dev(self) -> str:
        return str(self.options["dev"])

    @property
    def mnt(self) -> str:
        return str(self.options["mnt"])

    @property
    def mount_options(self) -> tuple[str, ...]:
        return tuple(_MOUNT_OPTION.findall(str(self.options.get("mnt_opt") or "")))

    @property
    def mount_lock(self) -> MountLock:
        return MountLock(self.context.runtime, self.context.svcname)

    def status(self) -> Status:
        """Read the mount table: up, down, or a warning if the file system takes no writes."""
        mount_list = self.mounts()
        mnt_mounts = mounts_at(mount_list, self.mnt)
        is_own = self.own_mount_test(mount_list)
        if not any(is_own(mount) for mount in mnt_mounts):
            for mount in self.own_mounts(mount_list):
                self.say(f"mounted on {mount.mount_point}")
            if mnt_mounts:
                self.say(f"{mnt_mounts[-1].source} is mounted there instead")
            return Status.DOWN
        top_mount = mnt_mounts[-1]
        covering_mount = mount_table.hidden_by(mount_list, top_mount) if is_own(top_mount) else top_mount
        if covering_mount is not None:
            return self.report(Status.WARN, f"{covering_mount.source} is mounted over it")
        self.cause = None
        status, reason = self.health(top_mount)
        if status is Status.DOWN and self.cause is None:
            disk = mounted_disk(top_mount, self.sys_path)
            is_lost = disk is not None and (disk.is_lost or bool(disk.pathless_maps()))
            self.cause = Cause.DISK_LOST if is_lost else Cause.GIVEN_UP
        if not reason and "ro" in top_mount.options and "ro" not in self.mount_options:
            status = Status.WARN
            reason = "fs is not writable"
        if reason:
            self.say(reason)
        return status

    def holds(self) -> tuple[Holding, ...]:
        """Return the mount point as written and resolved; only links on the root file system count."""
        mount_points = mount_points_of(self.proc_path)
        mount_paths = dict.fromkeys([self.mnt, real_path(self.mnt, mount_points, on_root_only=True)])
        return tuple(Holding(HoldingKind.MOUNT_POINT, name) for name in mount_paths)

    def held(self) -> tuple[str, ...]:
        our_mounts = self.own_mounts(self.mounts())
        return tuple(f"{mount.source} mounted on {mount.mount_point}" for mount in our_mounts)

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if not occasion.is_thorough:
            return
        for program, package in self.required_programs:
            if not is_installed(program):
                yield Finding(f"{program} is not installed", install_command(package), keyword="type")
        if not self._kernel_supports():
            cause = f"this kernel has no file system {self.type_to_mount()}: install its module"
            yield Finding(cause, "", Severity.UNKNOWN, "type")
        path_mounts = locate(self.context, self.mnt, self.proc_path)
        is_reachable = set(path_mounts.unmounted) <= {path_mounts.path}
        if not is_reachable:
            return
        mounted = mounts_at(self.mounts(), self.mnt)
        if mounted:
            if self.type_to_mount() != "none":  # a bind mount has no space of its own
                yield from space_findings(mounted[-1])
            return
        yield from FullDiskNote(self.context, self.rid).findings(self.mnt)
        may_bind_file = self.type_to_mount() == "none" and not Path(self.dev).is_dir()
        if not (may_bind_file and Path(self.mnt).is_file()):
            yield from _mount_point_findings(path_mounts.path, Path(self.context.var, MOUNT_POINT_RESERVES))

    def start(self) -> None:
        self.activated = False
        with self.mount_lock.mounting():
            if self._prepare_mount():
                return
            self.activated = None
            self.mount()
        self.activated = True
        if not self.is_shared:
            for mount in mounts_at(self.mounts(), self.mnt)[-1:]:
                if "ro" in mount.options - {*self.mount_options} and mount.fs_type not in READ_ONLY_TYPES:
                    raise ActionError(f"{self.dev} is read-only here: make it writable, or set mnt_opt = ro")

    def _prepare_mount(self) -> bool:
        """Tell whether the file system is already mounted; if not, prepare the mount."""
        mount_list = self.mounts()
        mnt_mounts = mounts_at(mount_list, self.mnt)
        if mnt_mounts and self.own_mount_test(mount_list)(mnt_mounts[-1]):
            self.cause = None
            health, reason = self.health(mnt_mounts[-1])
            if self.cause is Cause.DISK_WAITS:
                raise ActionError(reason)
            if health is not Status.DOWN:
                self.context.info(f"fs({self.dev} {self.mnt}) is already mounted")
                return True
            self.context.warning(f"{reason}: mounted again")
            self.stop()
        elif mnt_mounts:
            raise ActionError(f"{mnt_mounts[-1].source} is already mounted on {self.mnt}")
        if not self.device_exists():
            raise ActionError(f"device does not exist {self.dev}")
        require_reservation(self)
        self.make_mount_point()
        self.check_file_system()
        return False

    def mount(self) -> None:
        options = ",".join(self.options_to_mount())
        option_args = ["-o", options] if options else []
        argv = ["mount", "-t", self.type_to_mount(), *option_args, self.source_to_mount(), self.mnt]
        result = run_logged(self.context, argv, self.context.limit_s("start"))
        message = result.stderr
        for filler, short_form in _MOUNT_FILLERS:
            message = message.replace(filler, short_form)
        require_ok(result._replace(stderr=message))

    def stop(self) -> None:
        """Unmount the file system everywhere; as a last resort, end the processes that use it."""
        mount_list = self.mounts()
        our_mounts = self.own_mounts(mount_list)
        if not our_mounts:
            self.context.info(f"fs({self.dev} {self.mnt}) is already umounted")
            return
        unmounter = self.unmounter()
        for _ in range(MAX_UNMOUNT_ROUNDS):
            for mount in our_mounts:
                if mount.mount_point != our_mounts[-1].mount_point:
                    self.context.warning(f"{self.dev} is mounted on {mount.mount_point}, too")
            if self.is_shared and len(mount_table.unmount_order(mount_list, our_mounts)) > len(our_mounts):
                # Make the mount private first, or unmounting its submounts would remove them elsewhere too.
                argv = ["mount", "--make-rprivate", our_mounts[-1].mount_point]
                run_ok(self.context, argv, self.context.limit_s("stop"))
            unmounter.unmount(mount_list, our_mounts, sibling_mounts_of(self.context, self.rid, mount_list))
            mount_list = self.mounts()
            our_mounts = self.own_mounts(mount_list)
            if not our_mounts:
                return
        raise ActionError(f"{self.dev} is mounted again and again: {our_mounts[-1].mount_point}")

    def own_mount_test(self, mount_list: Sequence[Mount]) -> Callable[[Mount], bool]:
        return self.is_own

    def is_own(self, mount: Mount) -> bool:
        raise NotImplementedError

    def own_mounts(self, mount_list: Sequence[Mount]) -> tuple[Mount, ...]:
        """Return the mounts that a stop removes, the mount on our own mount point last.

        A directory or a network file system may legitimately be mounted elsewhere by others.
        """
        is_own = self.own_mount_test(mount_list)
        return tuple(mount for mount in mounts_at(mount_list, self.mnt) if is_own(mount))

    def device_exists(self) -> bool:
        return True

    def health(self, mount: Mount) -> tuple[Status, str]:
        """Return a mount's status and the reason: down if the kernel has disabled it, warn if it hangs."""
        if "ro" not in self.mount_options and is_given_up(mount, self.sys_path):
            return Status.DOWN, "fs is not writable: the kernel has given it up after an error, see its log"
        return Status.UP, ""

    def check_file_system(self) -> None:
        """Repair the file system before it is mounted, if its type has a tool for that."""
        self.context.info(f"fsck not implemented for {self.options['type']}")

    def type_to_mount(self) -> str:
        return str(self.options["type"])

    def source_to_mount(self) -> str:
        return self.dev

    def options_to_mount(self) -> tuple[str, ...]:
        return self.mount_options

    def run_umount(self, mount_point: str) -> CommandResult:
        """Run umount; raises ActionError on timeout."""
        return run_logged(self.context, ["umount", mount_point], self.context.limit_s("stop"))

    def mounts(self) -> tuple[Mount, ...]:
        return mount_table.read_mounts(self.proc_path)

    def unmounter(self) -> Unmounter:
        is_urgent = self.stop_by is None
        return Unmounter(self.context, self.proc_path, self.grace_s, self.run_umount, self.etab, is_urgent)

    def make_mount_point(self) -> None:
        path = Path(self.mnt)
        if path.exists():
            return
        self.context.info(f"create missing mountpoint {self.mnt}")
        with os_errors_as(f"cannot create the mount point {self.mnt}"):
            # if the mount point is a symbolic link, create the link's target
            Path(os.path.realpath(path)).mkdir(parents=True, exist_ok=True)

    def _kernel_supports(self) -> bool:
        fs_type = self.type_to_mount()
        try:
            kernel_fs_types = (self.proc_path / "filesystems").read_text().split()
        except OSError:
            return True  # the supported types are unknown, so do not warn
        if fs_type in (*kernel_fs_types, "none", "auto") or is_installed(f"mount.{fs_type}"):
            return True
        try:
            return self.context.run(["modprobe", "-n", "-q", f"fs-{fs_type}"], PROBE_TIMEOUT_S).status == 0
        except ActionError:
            return True  # modprobe is missing, as in a container, so do not warn


def _mount_point_findings(path: str, reserve: Path) -> Iterator[Finding]:
    existing_dir = Path(path)
    if existing_dir.is_dir():
        return
    while not existing_dir.exists():
        existing_dir = existing_dir.parent
    if not existing_dir.is_dir():
        cause = f"mount point {path}: {existing_dir} is no directory: move it away, or correct 'mnt'"
        yield Finding(cause, keyword="mnt")
    elif os.statvfs(existing_dir).f_flag & os.ST_RDONLY:
        cause = f"mount point {path} does not exist, and {existing_dir} is not writable: create it"
        yield Finding(cause, keyword="mnt")
    elif not reserve.is_dir() or reserve.stat().st_dev != existing_dir.stat().st_dev:
        problem = write_problem([existing_dir])
        if problem:
            yield Finding(f"mount point {path} does not exist, and {problem}", keyword="mnt")

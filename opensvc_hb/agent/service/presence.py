"""Checks that this node has what a keyword names. One check for each kind of object, for every agent.

An object that the service's start brings along is never missing. Nodes and services are checked with the
file (`builder`, `relations`), and `Names.OTHER` by its driver. Changes nothing.
"""

import grp
import os
import pwd
import re
import shlex
import shutil
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, CommandResult, Named, Names, Occasion, Severity
from opensvc_hb.agent.run_tool import tool_environment
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux.containers.clients import client_of, is_pinned
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.managers import systemd_unit
from opensvc_hb.linux.storage.disk_names import disk_name, disks_with
from opensvc_hb.linux.storage.mounts import read_mounts, real_path
from opensvc_hb.linux.tracking.data_paths import is_below

QUERY_LIMIT_S = 10.0
_SLOW_KINDS = (Names.IMAGE, Names.HOST, Names.USER, Names.GROUP)  # these ask a program, or perhaps a server
_HARDWARE_DISK = re.compile(r"/dev/((sd|vd|xvd)[a-z]+\d*|nvme\d\w+|disk/by-id/(wwn|scsi|ata|nvme|virtio)-.*)")
# Without the program of one of these keywords, a stop fails or the application counts as down.
NEEDED_AFTER_START = ("check", "stop", "blocking_pre_stop", "blocking_post_stop")

Qualify = Callable[[DriverFinding, str], DriverFinding]  # weighs a finding about the object with that name


def as_found(finding: DriverFinding, _name: str) -> DriverFinding:
    return finding


@dataclass(frozen=True)
class Provided:
    """What the start of a service, and of those that it follows, brings to a node."""

    mount_points: tuple[str, ...] = ()
    directories: tuple[str, ...] = ()
    has_volumes: bool = False  # True if a volume group, an array or their like brings devices
    has_own_disks: bool = False  # True if a driver that we do not know may attach any disk
    has_pool: bool = False  # True if file systems are mounted at places that the file does not name

    @cached_property
    def _mounted(self) -> frozenset[str]:
        return frozenset(mount.mount_point for mount in read_mounts())

    @cached_property
    def _unmounted(self) -> set[str]:
        return {real_path(mount_point, self._mounted) for mount_point in self.mount_points} - self._mounted

    def covers(self, kind: Names, name: str) -> bool:
        """Tell whether an object that is missing now may be there when it is needed."""
        is_volume = self.has_volumes and not _HARDWARE_DISK.fullmatch(name)
        if kind is Names.DEVICE and (is_volume or self.has_own_disks):
            return True
        if not name.startswith("/"):
            return False
        path = real_path(name, self._mounted)
        if is_below(path, self._unmounted) or any(is_below(created, [name]) for created in self.directories):
            return True
        return self.has_pool and (kind is Names.DIRECTORY or not names_in(Path(path).parent))


def find_program(program: str) -> str | None:
    """Return the path that a command of a service would run; None if PATH has no such name."""
    return program if "/" in program else shutil.which(program, path=tool_environment(os.environ)["PATH"])


def program_finding(program: str) -> DriverFinding | None:
    """Return why a program cannot be called, whatever its content."""
    path = find_program(program)
    if path is None:
        return DriverFinding(f"{program} is not installed here, or not in PATH")
    if not Path(path).exists():
        return DriverFinding(f"{program} does not exist on this node", is_sendable=True)
    if Path(path).is_dir():
        return DriverFinding(f"{program} is a directory")
    if os.statvfs(path).f_flag & os.ST_NOEXEC:
        return DriverFinding(f"{program} is on a file system that is mounted with noexec")
    if not os.access(path, os.X_OK):
        return DriverFinding(
            f"{program} is not executable", shlex.join(["chmod", "+x", path]), is_sendable=True
        )
    return None


class Presence:
    """Looks for the objects of one service; `provided` is called only if one is missing."""

    def __init__(self, run: Callable[..., CommandResult], provided: Callable[[], Provided]) -> None:
        self._run = run
        self._provided = provided
        self._checks: Mapping[Names, Callable[[Named], DriverFinding | None]] = {
            Names.PROGRAM: self._program,
            Names.FILE: _path,
            Names.DIRECTORY: _path,
            Names.DEVICE: self._device,
            Names.IMAGE: self._image,
            Names.USER: _account,
            Names.GROUP: _account,
            Names.INTERFACE: _interface,
            Names.HOST: _host,
            Names.UNIT: _unit,
        }

    def findings(
        self, objects: Iterable[Named], occasion: Occasion, qualify: Qualify = as_found
    ) -> Iterator[DriverFinding]:
        for named in objects:
            is_urgent = named.is_needed and named.kind not in _SLOW_KINDS
            if named.kind not in self._checks or not (is_urgent or occasion.is_thorough):
                continue
            finding = self._check(named)
            if finding is None or self._provided().covers(named.kind, named.name):
                continue
            if named.name.startswith("/") and self._check(named) is None:
                continue  # a start has mounted its file system meanwhile
            if not named.is_needed:
                is_advisory = named.keyword not in NEEDED_AFTER_START
                finding = finding._replace(severity=Severity.WARNING, is_advisory=is_advisory)
            is_sendable = finding.is_sendable and named.is_sendable
            yield qualify(finding._replace(keyword=named.keyword, is_sendable=is_sendable), named.name)

    def _check(self, named: Named) -> DriverFinding | None:
        subject = f"{named.kind.value} {named.name}"
        try:
            return self._checks[named.kind](named)
        except ActionError as error:
            return DriverFinding.unchecked(subject, error)
        except OSError as error:
            return DriverFinding(f"{subject} was not checked: {error.strerror}", "", Severity.UNKNOWN)

    def _program(self, named: Named) -> DriverFinding | None:
        finding = program_finding(named.name) or self._interpreter(named)
        if finding is None or named.keyword != "script":
            return finding
        advice = "" if Path(named.name).exists() else ": copy it here, or correct 'script'"
        return finding._replace(cause=f"script {finding.cause}{advice}")

    def _interpreter(self, named: Named) -> DriverFinding | None:
        """Return why an executable file would not run."""
        path = str(find_program(named.name))
        with Path(path).open("rb") as file:
            line = file.readline(256).rstrip(b"\n")
        if line.startswith(b"\x7fELF"):
            return None
        words = os.fsdecode(line[2:]).split()
        if not line.startswith(b"#!") or not words:
            if named.is_run_by_shell:
                return None
            return DriverFinding(
                f"{path} lacks a #! line: write #!/bin/sh, or its like, at its top", is_sendable=True
            )
        if line.endswith(b"\r"):
            return DriverFinding(
                f"{path} has the line ends of Windows",
                shlex.join(["sed", "-i", r"s/\r$//", path]),
                is_sendable=True,
            )
        uses_env = words[0].endswith("/env") and len(words) == 2 and not words[1].startswith("-")
        interpreter = words[1] if uses_env else words[0]
        if program_finding(interpreter) is None or self._provided().covers(Names.PROGRAM, interpreter):
            return None
        return DriverFinding(
            f"{path} needs {interpreter}, which does not exist on this node: install it", is_sendable=True
        )

    def _device(self, named: Named) -> DriverFinding | None:
        tag = disk_name(named.name)
        if Path(named.name if tag is None else tag.link).exists():
            return None
        # A search reads every disk, so it is left out for a device that is not expected yet.
        may_search = not self._provided().covers(named.kind, named.name)
        if tag is not None and may_search and disks_with(self._run, tag, Path("/sys")):
            return None
        advice = f"connect the disk, or correct '{named.keyword}'"
        return DriverFinding(f"device {named.name} does not exist on this node: {advice}")

    def _image(self, named: Named) -> DriverFinding | None:
        """A start fetches a missing image, and nobody knows whether its registry answers then."""
        client = client_of(named.engine, self._run, QUERY_LIMIT_S)
        if client.image_id(named.name) is not None:
            return None
        fix = shlex.join(client.pull_command(named.name))
        cause = f"image {named.name} is not on this node"
        return DriverFinding(cause, fix, Severity.UNKNOWN, is_sendable=not is_pinned(named.name))


def _path(named: Named) -> DriverFinding | None:
    if Path(named.name).exists():
        return None
    advice = f"create it, or correct '{named.keyword}'"
    return DriverFinding(
        f"{named.kind.value} {named.name} does not exist on this node: {advice}", is_sendable=True
    )


def _account(named: Named) -> DriverFinding | None:
    if named.name.isdigit():
        return None
    try:
        if named.kind is Names.USER:
            pwd.getpwnam(named.name)
        else:
            grp.getgrnam(named.name)
    except KeyError:
        command = ["useradd", "--no-user-group"] if named.kind is Names.USER else ["groupadd"]
        fix = shlex.join([*command, "--system", named.name])
        return DriverFinding(f"there is no {named.kind.value} {named.name} on this node", fix)
    return None


def _interface(named: Named) -> DriverFinding | None:
    present = [name for _, name in socket.if_nameindex()]
    if named.name.partition(":")[0] in present:  # a label may follow the name
        return None
    advice = "set ipdev to one" if named.keyword == "ipdev" else "create it, or use one"
    return DriverFinding(
        f"interface {named.name} not found: {advice} that this node has ({', '.join(present)})"
    )


def _host(named: Named) -> DriverFinding | None:
    try:
        socket.getaddrinfo(named.name, None)
    except (OSError, UnicodeError):
        return DriverFinding(f"{named.name} has no address on this node: write it into /etc/hosts")
    return None


def _unit(named: Named) -> DriverFinding | None:
    if not named.name.endswith((".service", ".socket", ".timer", ".path", ".target")):
        return None  # a mount or a device needs no file
    problem = systemd_unit.load_problem(named.name, {"LoadState": systemd_unit.file_state(named.name)})
    return None if problem is None else DriverFinding(*problem)

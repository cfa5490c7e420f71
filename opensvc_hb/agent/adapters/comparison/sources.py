"""Derives facts from a unit, from processes, and from the files of a directory."""

import contextlib
import glob
import grp
import os
import pwd
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from opensvc_hb.agent.adapters.comparison.probes import package_of
from opensvc_hb.agent.resource import Fact
from opensvc_hb.linux.kernel_files import command_line, open_files
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.managers.unit_graph import SAMPLE_INSTANCE
from opensvc_hb.linux.managers.unit_settings import UnitSettings
from opensvc_hb.linux.tracking.file_trees import FILES_MAX
from opensvc_hb.linux.tracking.used_files import is_system_file

_ENTRIES_MAX = 30  # the most entries of one directory whose owners are read
_DYNAMIC_UIDS = range(61184, 65536)  # systemd's DynamicUser=, and nobody
_SHELL = re.compile("(bash|dash|(gnu-|rust-)?coreutils)[ -]")  # packages whose versions are not compared


def unit_prerequisites(unit: str, settings: UnitSettings) -> Iterator[Fact]:
    """Yield the programs, files and accounts without which systemd cannot start a unit."""
    paths = []
    for command in settings.commands:
        if command.key == "ExecStart" or not command.is_optional:
            paths.append(("program", command.argv[0]))
    paths += [("file", file.path) for file in settings.environment_files if not file.is_optional]
    if settings.needs_folder:
        paths.append(("directory", settings.folder))
    accounts = [("user", settings.user), ("group", settings.group)]
    needed = []
    if not settings.has_own_root:
        needed += [(kind, path) for kind, path in paths if re.fullmatch(r"/(?!run/)[^*]*", path)]
    if not settings.has_dynamic_user:
        needed += [(kind, name) for kind, name in accounts if name and not name.isdigit()]
    for kind, name in needed:
        if "@." not in unit or SAMPLE_INSTANCE not in name:
            yield Fact(kind, name, must_exist=True)


def unit_facts(unit: str, settings: UnitSettings, running_programs: Iterable[str]) -> list[Fact]:
    """Return a unit's prerequisites, the packages of its file and programs, and its package's settings."""
    unit_files = paths_of_unit(unit)[:1]
    is_lasting = any(not path.startswith("/run/") for path in unit_files)  # units in /run are temporary
    facts = [Fact("unit", unit, must_exist=is_lasting), *unit_prerequisites(unit, settings)]
    paths = (*unit_files, *running_programs, *(fact.name for fact in facts if fact.kind == "program"))
    for path in paths:
        version = package_of(path).version
        if version and not _SHELL.match(version):
            facts.append(Fact("package of", path))
    for unit_file in unit_files:
        facts += [Fact("file", path) for path in package_of(unit_file).config_files]
    return facts


def process_facts(pids: Sequence[int]) -> Iterator[Fact]:
    """Yield what these processes use: programs, and directories for logs."""
    programs: set[str] = set()
    for pid in pids:
        programs.update(command_line(pid)[:1])
    for path in programs - {sys.executable}:  # skip our helpers
        if path.startswith("/") and os.access(path, os.X_OK):
            yield Fact("program", path, must_exist=True)
    for pid in pids:
        for _, path in open_files(pid):
            log_directory = re.match("(/var/log/(?!opensvc/)[^/]+)/", path)
            if log_directory:
                yield Fact("directory", log_directory[1])


def is_installed(path: str) -> bool:
    """Tell whether a file comes from a package, and is no setting."""
    vendor_folder = re.match("/opt/[^/]+(?=/)", path)
    if vendor_folder and (os.access(path, os.X_OK) or re.search(r"\.(so|jar)\b", path)):
        return bool(package_of(vendor_folder[0]).version)
    return is_system_file(path)


def log_facts(uids: Sequence[int], logs: Path = Path("/var/log")) -> Iterator[Fact]:
    """Yield the directories for logs that belong to these users; a program may open its log only briefly."""
    if not any(uids):
        return
    for entry in logs.iterdir():
        with contextlib.suppress(FileNotFoundError):  # a log is being rotated
            owner = entry.stat().st_uid
            if owner != 0 and owner in uids and entry.is_dir():
                yield Fact("directory", str(entry))


def permission_facts(facts: Iterable[Fact]) -> Iterator[Fact]:
    """Yield the permissions of each file, program and directory, and of the directories above them."""
    for path in (Path(fact.name) for fact in facts if fact.kind in ("file", "program", "directory")):
        yield from (Fact("permissions of", str(entry)) for entry in (path, *path.parents) if entry.name)


def owner_facts(top_dir: Path, uids: list[int], has_containers: bool) -> Iterator[Fact]:
    """Yield the owners of the first files of a file system. In a container, numbers have other names."""
    paths = [top_dir]
    for path in islice(paths, FILES_MAX):  # the loop appends the entries of each directory
        with contextlib.suppress(FileNotFoundError, KeyError):  # skip a uid or gid that has no name
            file_stat = path.lstat()
            is_folder = path.is_dir() and not path.is_symlink()
            if is_folder:
                entries = glob.iglob(f"{glob.escape(str(path))}/*")  # noqa: PTH207 - lazy
                paths += map(Path, islice(entries, _ENTRIES_MAX))
            uid = file_stat.st_uid
            if uid == 0 or uid in _DYNAMIC_UIDS or (has_containers and uid not in uids):
                continue
            # Count a private directory's owner as a user: the service may run as that user only briefly.
            is_private = is_folder and top_dir in (path, path.parent) and not file_stat.st_mode & 0o7
            is_used = uid in uids or is_private
            user = pwd.getpwuid(uid).pw_name
            yield Fact("uid of", user, must_match=is_used)
            if is_used:
                yield Fact("groups of", user)
            yield Fact("gid of", grp.getgrgid(file_stat.st_gid).gr_name)

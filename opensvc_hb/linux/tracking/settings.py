"""Finds the settings of an application, and the paths and accounts that they name.

No file format is known here, so each answer is a guess: it may warn, or be proposed. Changes nothing.
"""

import contextlib
import os
import pwd
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.homes import LOGIN_UIDS
from opensvc_hb.linux.kernel_files import command_line, names_in, real_uid, text_of
from opensvc_hb.linux.managers.packages import Package, Packages, settings_named_like
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.safe_paths import open_regular
from opensvc_hb.linux.tracking.data_paths import contains, is_below, link_of
from opensvc_hb.linux.tracking.file_trees import is_node_identity

FILES_MAX = 2000
FILE_BYTES_MAX = 1 << 20
NOBODY = 65534
_UNUSED = re.compile(r"(~|-available|\.(bak|old|orig|proto|default|example|sample|dpkg-\w+|ucf-\w+|rpm\w+))$")
_COMMENT = re.compile(r"^\s*(;|//|--\s|/\*|\*\s).*|(^|\s)#.*", re.MULTILINE)
_PATH = re.compile(r"""(?<![\w/.})$*~-])/\w[^\s"',;:<>(){}$%*?|]*""")
_PATH_WITH_BLANKS = re.compile(r"""(?:["']|=[ \t]*)(/\w[^\n"']* [^\n"']*)""")


def server_packages(packages: Packages, units: Sequence[str], pids: Sequence[int]) -> list[Package]:
    files = [link_of(pid, "exe").removesuffix(" (deleted)") for pid in pids]
    for unit in units:
        files += paths_of_unit(unit)[:1]
    return packages.servers(filter(None, files))


def accounts_of(pids: Iterable[int]) -> list[pwd.struct_passwd]:
    """Return the users as whom processes run, except root and nobody."""
    accounts = []
    for uid in sorted(set(filter(None, map(real_uid, pids))) - {NOBODY}):
        with contextlib.suppress(KeyError):
            accounts.append(pwd.getpwuid(uid))
    return accounts


class FoundSettings(NamedTuple):
    """The places of an application's settings, by who has chosen them."""

    by_root: list[str]
    by_users: list[str]  # only the process of another user shows these, so they may be any of the node's


def find_settings(
    graph: UnitGraph, packages: Packages, units: Sequence[str], pids: Sequence[int]
) -> FoundSettings:
    """Ask the units, their packages and the processes; raises ActionError.

    The search also guesses by each unit's command and user, and by names such as /etc/dnsmasq.d.
    """
    root_pids = [pid for pid in pids if real_uid(pid) in (0, os.geteuid())]
    users = [account.pw_name for account in accounts_of(pids)]  # no process can choose its user
    named = required_settings(graph, units)
    for unit_settings in map(graph.settings_of, units):
        users += [unit_settings.user] if unit_settings.user not in ("", "root") else []
        for command in unit_settings.commands:
            if command.key == "ExecStart":
                named += _settings_among(command.argv[1:])

    def shown_by(some_pids: Sequence[int]) -> list[str]:
        servers = server_packages(packages, units, some_pids) if units else []
        names = [*users, *(package.name for package in servers)] if servers else []
        folders = filter(os.path.isdir, (f"/etc/{name}.d" for name in names))
        return guess_config_paths(units, some_pids, servers, [*named, *folders], users)

    by_root = shown_by(root_pids)
    of_all = shown_by(pids) if len(pids) > len(root_pids) else []
    return FoundSettings(by_root, [path for path in of_all if not is_below(path, by_root)])


def required_settings(graph: UnitGraph, units: Sequence[str]) -> list[str]:
    """Return the directories in /etc that the instance of a template requires: /etc/postgresql/17/main."""
    words: list[str] = []
    for unit in units:
        if "@" in unit:
            words += graph.values_of(unit, "RequiresMountsFor")
    return list(_settings_among(words))


def guess_config_paths(
    units: Sequence[str],
    pids: Sequence[int],
    servers: Sequence[Package],
    named: Sequence[str] = (),  # the places that the units name
    users: Sequence[str] = (),
) -> list[str]:
    """Return the places in /etc that a command line names, or that are named like a unit, package or user."""
    paths = {f"/etc/{unit.rpartition('.')[0]}" for unit in units}
    paths = {*filter(os.path.isdir, paths), *named}
    for pid in pids:
        paths.update(_settings_among(" ".join(command_line(pid)).split()[1:]))  # its title may be one word
    names = [package.name for package in servers]
    if servers:
        names += users
    is_instance = any("@" in unit for unit in units)
    for path in settings_named_like(names):
        if not (is_instance and contains(path, paths)):  # the rest of that directory is for other instances
            paths.add(path)
    if not paths:
        paths.update(nested_settings([*names, *(unit.rpartition(".")[0] for unit in units)]))
    return sorted(path for path in paths if not is_below(path, paths - {path}))


def _settings_among(words: Sequence[str]) -> Iterator[str]:
    for file in map(Path, re.findall(r"(?<![^ =])/etc/\S+", " ".join(words))):
        if is_node_identity(str(file)):  # the ssh of a copy is a process of the service, and names our login
            continue
        if file.is_file():
            # Only a package's main file stands for its directory: /etc/postgresql/17/main/postgresql.conf.
            # Another file may lie among those of other programs, as a key in /etc/ssl/private does.
            is_main_file = len(file.parts) > 4 and file.name == f"{file.parts[2]}.conf"
            yield str(file.parent if is_main_file else file)
        elif file.is_dir() and len(file.parts) > 2:
            yield str(file)


def nested_settings(names: Sequence[str]) -> Iterator[str]:
    """Yield NAME.d and NAME.conf in a directory of /etc with another name, such as /etc/ldap/slapd.d."""
    wanted = {f"{name}.d" for name in names} | {f"{name}.conf" for name in names}
    for folder in names_in("/etc") if wanted else ():
        if "." not in folder:  # tmpfiles.d and its like hold the settings of other programs
            for entry in wanted.intersection(names_in(f"/etc/{folder}")):
                yield f"/etc/{folder}/{entry}"


def settings_texts(paths: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield each file at or below these paths, with its text without comments; scripts are left out."""
    entries = [Path(path) for path in paths]
    for entry in entries:  # the list grows during the loop
        if _UNUSED.search(entry.name):
            continue
        if entry.is_dir() and len(entries) < FILES_MAX:
            entries += [entry / name for name in sorted(names_in(entry))]
        else:
            text = small_text(entry)
            if text is not None and not text.startswith("#!"):
                yield str(entry), without_comments(text)


def small_text(path: Path) -> str | None:
    """Return None for anything but a small regular file. A user may put a pipe or a device in its place."""
    with contextlib.suppress(OSError), open_regular(os.path.realpath(path)) as file:
        size_bytes = os.fstat(file.fileno()).st_size
        if size_bytes < FILE_BYTES_MAX:
            return os.fsdecode(file.read(size_bytes)).rstrip("\n")
    return None


def without_comments(text: str) -> str:
    """Return the text of a file without its comments; "" for a binary file."""
    return "" if "\0" in text else _COMMENT.sub("", text)


def paths_in(text: str) -> list[str]:
    """Return the absolute paths in a text, each up to its first variable or pattern."""
    paths = (*_PATH.findall(text), *_PATH_WITH_BLANKS.findall(text))
    return list(dict.fromkeys(os.path.normpath(path.strip()) for path in paths))


def login_users(config_paths: Sequence[str]) -> list[str]:
    """Return the people whom an application may let in: all if it uses PAM, else those whom it names."""
    names = []
    for name, uid in re.findall(r"(?m)^([^:\n]+):[^:\n]*:(\d+):", text_of("/etc/passwd")):
        if int(uid) in LOGIN_UIDS:
            names.append(name)
    if not names:
        return []
    pam_services = {Path(path).stem for path in config_paths}
    if pam_services.intersection(names_in("/etc/pam.d")):
        return names
    words: set[str] = set()
    for _, text in settings_texts(config_paths):
        words.update(re.findall(r"[\w./-]+", text))
    return [name for name in names if name in words]

"""Which programs of a service can a user other than root replace? Such a user can act as root here.

Every directory in the path of a launcher or command is checked, because write access to one is enough to
replace the program. A password that others can read in a service's file is also reported. Nothing is refused,
because some sites want such permissions.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.config.resolve import scopes_of
from opensvc_hb.agent.service.model import Service
from opensvc_hb.parsing.ini import DEFAULT, Configuration, Entry, Notice

_LINKS_MAX = 40
_SENSITIVE_KEY = r"(?<!by)(?:passw(?:or)?d|passphrase|pass|pwd|secret|token|api_?key)\d*"
# Matches `POSTGRES_PASSWORD=...` and `--password ...`, but not `PASSWORD_FILE=...` or a reference to a
# keyword.
_PASSWORD = re.compile(rf"{_SENSITIVE_KEY}=[^\s,;{{$]|--[\w-]*{_SENSITIVE_KEY}\s+[^\s{{$-]", re.IGNORECASE)


def permission_notices(service: Service, file: Configuration) -> Iterator[Notice]:
    """Yield a notice if other users can change a service's file or programs, or read a password in it."""
    problem = writable_warning(file.path)
    if problem:
        yield Notice(file.path, 1, DEFAULT, problem)
    password = find_password(file)
    user = other_reader(file.path) if password is not None else ""
    if password is not None and user:
        problem = f"{user} can read this password: chmod 600 {file.path}, on each node"
        yield Notice(file.path, password.line, f"{password.section}.{password.keyword}", problem)
    scopes = scopes_of(service.node, service.nodes, service.drpnodes)
    for section, keyword, program in _programs(service):
        problem = writable_warning(program)
        if problem:
            entry = file.lookup(section, keyword, tuple(scopes))
            line = file.section_lines.get(section, 0) if entry is None else entry.line
            yield Notice(file.path, line, f"{section}.{keyword}", problem)


def find_password(file: Configuration) -> Optional[Entry]:
    entries = (entry for section in file.sections for entry in file.entries(section))
    return next((item for item in entries if _PASSWORD.search(f"{item.keyword}={item.value}")), None)


def _programs(service: Service) -> Iterator[tuple[str, str, str]]:
    """Yield the section, keyword and path of each program that runs as root for a service."""
    yield from ((check.rid, "check", check.argv[0]) for check in service.checks if "/" in check.argv[0])
    commands: Sequence[str] = service.defaults["pre_monitor_action"]
    if commands:
        yield DEFAULT, "pre_monitor_action", commands[0]
    for member in service.enabled:
        for keyword, program in member.resource.programs():
            yield member.rid, keyword, program
        for keyword, argv in member.triggers.items():
            yield member.rid, keyword, argv[0]


def writable_warning(program: str) -> str:
    """Return which part of a path a user other than root can write, with a remedy; "" for none."""
    part = Path("/")
    remaining = list(reversed(Path(program).parts[1:])) if program.startswith("/") else []
    links = 0
    while remaining:
        name = remaining.pop()
        if name == "..":
            part = part.parent
            continue
        try:
            info = (part / name).lstat()
            target = (part / name).readlink() if stat.S_ISLNK(info.st_mode) else None
        except OSError:
            return ""
        if target is not None:
            links += 1
            if links > _LINKS_MAX:
                return ""
            part = Path("/") if target.is_absolute() else part
            remaining.extend(reversed(target.parts[1:] if target.is_absolute() else target.parts))
            continue
        part /= name
        user = _other_writer(info)
        if user:
            remedy = f"chown root {part}; chmod go-w {part}"
            return f"{part} can be written by {user}, who thus acts as root here: {remedy}"
    return ""


def other_reader(file: str) -> str:
    try:
        path = Path(file).resolve()
        info = path.stat()
        if any(not folder.stat().st_mode & (stat.S_IXGRP | stat.S_IXOTH) for folder in path.parents):
            return ""
    except OSError:
        return ""
    return _other_user(info, stat.S_IROTH, stat.S_IRGRP)


def _other_writer(info: os.stat_result) -> str:
    if stat.S_ISDIR(info.st_mode) and info.st_mode & stat.S_ISVTX:
        return _other_user(info, 0, 0)  # sticky, like /tmp: only root can move root's files
    return _other_user(info, stat.S_IWOTH, stat.S_IWGRP)


def _other_user(info: os.stat_result, other_bit: int, group_bit: int) -> str:
    """Name who, other than root and the current user, owns a file or has these permissions; else ""."""
    if info.st_uid not in (0, os.geteuid()):
        return f"user {_owner_name(info.st_uid, is_group=False)}"
    if info.st_mode & other_bit:
        return "everybody"
    if info.st_mode & group_bit and info.st_gid != 0:
        return f"group {_owner_name(info.st_gid, is_group=True)}"
    return ""


def _owner_name(number: int, is_group: bool) -> str:
    import grp
    import pwd

    try:
        return grp.getgrgid(number).gr_name if is_group else pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)

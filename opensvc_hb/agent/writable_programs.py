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
from typing import Iterator, Optional, Sequence, Tuple

from opensvc_hb.agent.service_file.scopes import scopes_of
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.ini import DEFAULT, Configuration, Entry, Notice

_LINKS_MAX = 40
_WORD = r"(?<!by)(?:passw(?:or)?d|passphrase|pass|pwd|secret|token|api_?key)\d*"
# Matches `POSTGRES_PASSWORD=...` and `--password ...`, but not `PASSWORD_FILE=...` or a reference to a
# keyword.
_PASSWORD = re.compile(rf"{_WORD}=[^\s,;{{$]|--[\w-]*{_WORD}\s+[^\s{{$-]", re.IGNORECASE)


def changeable_programs(service: Service, file: Configuration) -> Iterator[Notice]:
    """Yield a notice if other users can change a service's file or programs, or read a password in it."""
    what = who_can_change(file.path)
    if what:
        yield Notice(file.path, 1, DEFAULT, what)
    password = password_in(file)
    who = who_can_read(file.path) if password is not None else ""
    if password is not None and who:
        what = f"{who} can read this password: chmod 600 {file.path}, on each node"
        yield Notice(file.path, password.line, f"{password.section}.{password.keyword}", what)
    scopes = scopes_of(service.node, service.nodes, service.drpnodes)
    for section, keyword, program in _programs(service):
        what = who_can_change(program)
        if what:
            entry = file.lookup(section, keyword, tuple(scopes))
            line = file.section_lines.get(section, 0) if entry is None else entry.line
            yield Notice(file.path, line, f"{section}.{keyword}", what)


def password_in(file: Configuration) -> Optional[Entry]:
    entries = (entry for section in file.sections for entry in file.entries(section))
    return next((one for one in entries if _PASSWORD.search(f"{one.keyword}={one.value}")), None)


def _programs(service: Service) -> Iterator[Tuple[str, str, str]]:
    """Yield the section, keyword and path of each program that runs as root for a service."""
    commands: Sequence[str] = service.defaults["pre_monitor_action"]
    if commands:
        yield DEFAULT, "pre_monitor_action", commands[0]
    for member in service.members:
        if member.disable:
            continue
        for keyword, program in member.resource.programs():
            yield member.rid, keyword, program
        for keyword, argv in member.triggers.items():
            yield member.rid, keyword, argv[0]


def who_can_change(program: str) -> str:
    """Return which part of a path a user other than root can write, with a remedy; "" for none."""
    at = Path("/")
    left = list(reversed(Path(program).parts[1:])) if program.startswith("/") else []
    links = 0
    while left:
        name = left.pop()
        if name == "..":
            at = at.parent
            continue
        try:
            facts = (at / name).lstat()
            target = (at / name).readlink() if stat.S_ISLNK(facts.st_mode) else None
        except OSError:
            return ""
        if target is not None:
            links += 1
            if links > _LINKS_MAX:
                return ""
            at = Path("/") if target.is_absolute() else at
            left.extend(reversed(target.parts[1:] if target.is_absolute() else target.parts))
            continue
        at /= name
        who = _writer(facts)
        if who:
            return (
                f"{at} can be written by {who}, who thus acts as root here: chown root {at}; chmod go-w {at}"
            )
    return ""


def who_can_read(file: str) -> str:
    try:
        path = Path(file).resolve()
        facts = path.stat()
        if any(not folder.stat().st_mode & (stat.S_IXGRP | stat.S_IXOTH) for folder in path.parents):
            return ""
    except OSError:
        return ""
    return _who_may(facts, stat.S_IROTH, stat.S_IRGRP)


def _writer(facts: os.stat_result) -> str:
    if stat.S_ISDIR(facts.st_mode) and facts.st_mode & stat.S_ISVTX:
        return _who_may(facts, 0, 0)  # sticky, like /tmp: only root can move root's files
    return _who_may(facts, stat.S_IWOTH, stat.S_IWGRP)


def _who_may(facts: os.stat_result, as_anybody: int, as_group: int) -> str:
    """Name who, other than root and the current user, owns a file or has these permissions; else ""."""
    if facts.st_uid not in (0, os.geteuid()):
        return f"user {_name_of(facts.st_uid, is_group=False)}"
    if facts.st_mode & as_anybody:
        return "everybody"
    if facts.st_mode & as_group and facts.st_gid != 0:
        return f"group {_name_of(facts.st_gid, is_group=True)}"
    return ""


def _name_of(number: int, is_group: bool) -> str:
    import grp
    import pwd

    try:
        return grp.getgrgid(number).gr_name if is_group else pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)

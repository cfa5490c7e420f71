"""A directory that a service needs: `[fs#N] type = directory`.

Made at a start where it is missing, with the owner, the group and the mode that the section gives; a stop
leaves it, so its status is `n/a`. It is made in the order of paths, so it may lie on a file system of the
service.
"""

import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar, NamedTuple

from opensvc_hb.agent.resource import (
    ActionError,
    Kind,
    Names,
    Resource,
    Status,
    absolute_path,
    scoped,
)

from .._commands import os_errors_as, run_ok
from .._keywords import regex_converter, required_path
from .._path_mounts import locate

PROBE_TIMEOUT_S = 5.0
_SETTER_TOOLS = {"user": "chown", "group": "chgrp", "perm": "chmod"}  # the program that applies each keyword
_OCTAL_MODE = re.compile(r"0?[0-7]{3,4}")
owner = regex_converter(r"[A-Za-z0-9_][A-Za-z0-9_.@-]*\$?", "is neither a name nor a number")


def mode(text: str) -> int:
    if not _OCTAL_MODE.fullmatch(text):
        raise ValueError(f"'{text}' is no octal mode, such as 755 or 1777")
    return int(text, 8)


class _PathInfo(NamedTuple):
    """What stands at the path: its kind and permissions, and its owners by number and by name."""

    mode: int
    users: tuple[str, ...]
    groups: tuple[str, ...]


class FsDirectory(Resource):
    """A directory: a start creates it, with its owner, group and mode; a stop leaves it."""

    group = "fs"
    type_name = "fs"
    types = ("directory",)
    tells_status = False
    sections = ("fs",)
    tells_activation = True
    keywords = (
        scoped("type", "A directory, not a file system.", required=True, candidates=("directory",)),
        required_path(
            "path", "The directory; a start creates it if it is missing.", absolute_path, names=Names.NOTHING
        ),
        scoped("user", "Its owner, by name or number.", convert=owner, kind=Kind.WORD, names=Names.USER),
        scoped("group", "Its group, by name or number.", convert=owner, kind=Kind.WORD, names=Names.GROUP),
        scoped(
            "perm",
            "Its permissions in octal, such as 1777.",
            convert=mode,
            kind=Kind.WORD,
            names=Names.NOTHING,
        ),
    )

    proc_path: ClassVar[Path] = Path("/proc")

    @property
    def path(self) -> str:
        return str(self.options["path"]).rstrip("/") or "/"

    @property
    def label(self) -> str:
        """`dir PATH`, as the agents have it."""
        return f"dir {self.path}"

    @property
    def sort_key(self) -> tuple[str, ...]:
        """The path, so that the directory comes after the file system that contains it."""
        return (self.path, self.rid)

    def status(self) -> Status:
        """Return n/a if the directory is as configured, down if missing, otherwise a warning."""
        try:
            path_info = self._stat_path()
        except ActionError as error:
            return self.report(Status.WARN, str(error))
        if path_info is None:
            return Status.DOWN
        if not stat.S_ISDIR(path_info.mode):
            return self.report(Status.WARN, f"{self.path} is no directory")
        for keyword, wanted_value, actual_value in self._differences(path_info):
            self.say(f"{keyword} should be {wanted_value} but is {actual_value}")
        return Status.WARN if self.messages else Status.NA

    def held(self) -> tuple[str, ...]:
        """Return nothing: a directory may exist on both nodes."""
        return ()

    def stop(self) -> None:
        self.context.info(f"{self.path} stays")

    def start(self) -> None:
        self.activated = False
        missing_mounts = locate(self.context, self.path, self.proc_path).unmounted
        if missing_mounts:
            raise ActionError(f"{self.path} lies on {missing_mounts[-1]}, which is not mounted")
        path_info = self._stat_path()
        if path_info is None:
            self.context.info(f"create directory {self.path}")
            with os_errors_as(f"cannot create {self.path}"):
                Path(self.path).mkdir(parents=True, exist_ok=True)
            path_info = self._stat_path()
        if path_info is None or not stat.S_ISDIR(path_info.mode):
            raise ActionError(f"{self.path} is no directory: move it away")
        for keyword, wanted, _ in self._differences(path_info):
            argument = wanted.zfill(5) if keyword == "perm" else wanted  # 5 digits make chmod clear setgid
            run_ok(self.context, [_SETTER_TOOLS[keyword], argument, self.path], self.context.limit_s("start"))

    def _stat_path(self) -> _PathInfo | None:
        """Check the path in a child process, which can be killed if the storage hangs."""
        stat_result = self.context.run(["stat", "-L", "-c", "%f %u %U %g %G", self.path], PROBE_TIMEOUT_S)
        stat_fields = stat_result.stdout.split()
        if stat_result.status != 0 or len(stat_fields) != 5:
            return None
        return _PathInfo(int(stat_fields[0], 16), tuple(stat_fields[1:3]), tuple(stat_fields[3:5]))

    def _differences(self, path_info: _PathInfo) -> Iterator[tuple[str, str, str]]:
        for keyword, actual_names in (("user", path_info.users), ("group", path_info.groups)):
            if self.options.get(keyword) not in (None, *actual_names):
                yield keyword, str(self.options[keyword]), actual_names[1]
        wanted_value = self.options.get("perm")
        actual_value = stat.S_IMODE(path_info.mode)
        if wanted_value not in (None, actual_value):
            yield "perm", f"{wanted_value:o}", f"{actual_value:o}"

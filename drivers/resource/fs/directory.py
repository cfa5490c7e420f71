"""A directory that a service needs: `[fs#N] type = directory`.

Made at a start where it is missing, with the owner, the group and the mode that the section gives; a stop
leaves it, so its status is `n/a`. It is made in the order of paths, so it may lie on a file system of the
service.
"""

from __future__ import annotations

import grp
import pwd
import re
import stat
from pathlib import Path
from typing import Callable, ClassVar, List, NamedTuple, Optional, Tuple

from opensvc_hb.agent.resource import ActionError, Concern, Kind, Resource, Status, absolute_path, scoped

from .._commands import must
from .._places import place_of

ANSWER_TIMEOUT_S = 5.0
_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@-]*\$?")
_MODE = re.compile(r"0?[0-7]{3,4}")


def owner(text: str) -> str:
    """Validate a user or group, given by name or number."""
    if not _NAME.fullmatch(text):
        raise ValueError(f"'{text}' is neither a name nor a number")
    return text


def mode(text: str) -> int:
    """Parse an octal mode, such as 755 or 1777."""
    if not _MODE.fullmatch(text):
        raise ValueError(f"'{text}' is no octal mode, such as 755 or 1777")
    return int(text, 8)


class _Seen(NamedTuple):
    """What stands at the path: its kind and permissions, and its owners by number and by name."""

    mode: int
    users: Tuple[str, ...]
    groups: Tuple[str, ...]


class FsDirectory(Resource):
    """A directory: a start creates it, with its owner, group and mode; a stop leaves it."""

    group = "fs"
    type_name = "fs"
    types = ("directory",)
    sections = ("fs",)
    tells_activation = True
    keywords = (
        scoped("type", "A directory, not a file system.", required=True, candidates=("directory",)),
        scoped(
            "path",
            "The directory; a start creates it if it is missing.",
            convert=absolute_path,
            required=True,
        ),
        scoped("user", "Its owner, by name or number.", convert=owner, kind=Kind.WORD),
        scoped("group", "Its group, by name or number.", convert=owner, kind=Kind.WORD),
        scoped("perm", "Its permissions in octal, such as 1777.", convert=mode, kind=Kind.WORD),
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
    def sort_key(self) -> Tuple[str, ...]:
        """The path, so that the directory comes after the file system that contains it."""
        return (self.path, self.rid)

    def status(self) -> Status:
        """Return n/a if the directory is as configured, down if missing, otherwise a warning."""
        try:
            seen = self._look()
        except ActionError as error:
            self.say(str(error))
            return Status.WARN
        if seen is None:
            return Status.DOWN
        for difference in self._differences(seen):
            self.say(difference)
        return Status.WARN if self.messages else Status.NA

    def held(self) -> Tuple[str, ...]:
        """Return nothing: a directory may exist on both nodes."""
        return ()

    def stop(self) -> None:
        """Leave the directory and its content."""
        self.context.info(f"{self.path} stays")

    def start(self) -> None:
        self.activated = False
        missing = place_of(self.context, self.path, self.proc_path).missing
        if missing:
            raise ActionError(f"{self.path} lies on {missing[-1]}, which is not mounted")
        seen = self._look()
        if seen is None:
            self.context.info(f"create directory {self.path}")
            try:
                Path(self.path).mkdir(parents=True, exist_ok=True)
            except OSError as error:
                raise ActionError(f"cannot create {self.path}: {error.strerror}") from error
            seen = self._look()
        if seen is None or not stat.S_ISDIR(seen.mode):
            raise ActionError(f"{self.path} is no directory: move it away")
        for program, wanted, is_right in (
            ("chown", self.options.get("user"), self._has_user(seen)),
            ("chgrp", self.options.get("group"), self._has_group(seen)),
            ("chmod", self._mode_text().zfill(5), self._has_mode(seen)),  # with fewer digits, setgid stays
        ):
            if not is_right:
                must(self.context, [program, str(wanted), self.path], self.context.limit_s("start"))

    def concerns(self) -> Tuple[str, ...]:
        found: List[str] = []
        known: Tuple[Tuple[str, Callable[[str], object]], ...] = (
            ("user", pwd.getpwnam),
            ("group", grp.getgrnam),
        )
        for keyword, look_up in known:
            name = str(self.options.get(keyword) or "")
            try:
                if name and not name.isdigit():
                    look_up(name)
            except KeyError:
                found.append(Concern(f"there is no {keyword} {name} on this node", keyword, prevents=True))
        return tuple(found)

    def _look(self) -> Optional[_Seen]:
        """Check the path in a child process, which can be killed if the storage hangs."""
        result = self.context.run(["stat", "-L", "-c", "%f %u %U %g %G", self.path], ANSWER_TIMEOUT_S)
        words = result.stdout.split()
        if result.status != 0 or len(words) != 5:
            return None
        return _Seen(int(words[0], 16), tuple(words[1:3]), tuple(words[3:5]))

    def _differences(self, seen: _Seen) -> List[str]:
        if not stat.S_ISDIR(seen.mode):
            return [f"{self.path} is no directory"]
        found = []
        if not self._has_user(seen):
            found.append(f"user should be {self.options['user']} but is {seen.users[1]}")
        if not self._has_group(seen):
            found.append(f"group should be {self.options['group']} but is {seen.groups[1]}")
        if not self._has_mode(seen):
            found.append(f"perm should be {self._mode_text()} but is {stat.S_IMODE(seen.mode):o}")
        return found

    def _has_user(self, seen: _Seen) -> bool:
        return self.options.get("user") in (None, *seen.users)

    def _has_group(self, seen: _Seen) -> bool:
        return self.options.get("group") in (None, *seen.groups)

    def _has_mode(self, seen: _Seen) -> bool:
        return self.options.get("perm") in (None, stat.S_IMODE(seen.mode))

    def _mode_text(self) -> str:
        wanted = self.options.get("perm")
        return "" if wanted is None else f"{wanted:o}"

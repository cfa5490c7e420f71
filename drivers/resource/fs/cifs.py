"""File systems of other servers and of clusters: `[fs#N] type = cifs`, `dev = //server/share`.

`gfs2` and `ocfs2` lie on a disk that several nodes mount at once; `dev` is written as mount shows it.

A password in `mnt_opt` goes to mount in a file that root alone can read: everybody sees its arguments.
"""

from collections.abc import Mapping
from pathlib import Path

from opensvc_hb.agent.resource import Names
from opensvc_hb.node.state_file import StateFile

from .._commands import os_errors_as
from ._file_system import fs_keywords
from ._network import NetworkFileSystem

# For each type, the option that names a credentials file, and each secret option's prefix in that file.
_SECRET_OPTIONS: Mapping[str, tuple[str, Mapping[str, str]]] = {
    "cifs": ("credentials", {"password": "password=", "pass": "password=", "password2": "password2="}),
    "ceph": ("secretfile", {"secret": ""}),
}


def parse_share(text: str) -> str:
    return text.replace("\\", "/") if text.startswith("\\\\") else text


def _unquoted(value: str) -> str:
    # in a credentials file, quotes would be part of the password
    return value[1:-1] if value[:1] in "\"'" and value.endswith(value[:1]) else value


class FsCifs(NetworkFileSystem):
    """A mount that other nodes may have at the same time."""

    types = ("cifs", "smb3", "glusterfs", "ceph", "sshfs", "9p", "gfs2", "ocfs2")
    keywords = fs_keywords(types, parse_share, names=Names.HOST)

    def options_to_mount(self) -> tuple[str, ...]:
        option, secret_keys = self._secret_options()
        public = tuple(option for option in self.mount_options if option.partition("=")[0] not in secret_keys)
        return (*public, f"{option}={self._secret_file}") if len(public) < len(self.mount_options) else public

    def mount(self) -> None:
        """Passwords go into a file that is removed when the command has ended."""
        _, secret_keys = self._secret_options()
        options = [option.partition("=") for option in self.mount_options]
        lines = [f"{secret_keys[key]}{_unquoted(value)}\n" for key, _, value in options if key in secret_keys]
        if not lines:
            super().mount()
            return
        try:
            with os_errors_as(f"{self._secret_file}: cannot be written"):
                StateFile(self._secret_file, str, mode=0o600).write("".join(lines))
            super().mount()
        finally:
            self._secret_file.unlink(missing_ok=True)

    def _secret_options(self) -> tuple[str, Mapping[str, str]]:
        fs_type = self.type_to_mount()
        return _SECRET_OPTIONS.get("cifs" if fs_type == "smb3" else fs_type, ("", {}))

    @property
    def _secret_file(self) -> Path:
        return Path(self.context.runtime) / f"{self.context.svcname}.{self.rid.replace('#', '.')}.secret"

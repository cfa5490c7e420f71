"""Records that a path has shown its registration since its last login, so that a status need not ask.

The question is a registration, for which some arrays hold all commands of the disk and write a file. The
answers are kept in `run/opensvc`. If one is lost, the path is only asked once more.
"""

import contextlib
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.node.state_file import StateFile


@dataclass(frozen=True)
class KnownConnections:
    """The paths on which one key was found registered."""

    runtime: str
    sys_path: Path
    key: int

    def has(self, path: str) -> bool:
        try:
            return self._file(path).read("") == self._connection(path)
        except OSError:
            return False

    def note(self, path: str, is_registered: bool) -> None:
        with contextlib.suppress(OSError):
            if not is_registered:
                self._file(path).remove()
            elif not self.has(path):
                self._file(path).write(self._connection(path))

    def _file(self, path: str) -> StateFile[str]:
        return StateFile(f"{self.runtime}/registered-paths/{Path(path).name}.{self.key:x}", str)

    def _connection(self, path: str) -> str:
        """A new login makes a new folder in sysfs. tgt also takes each new TCP connection for a new port."""
        folder = self.sys_path / "class/block" / Path(path).name
        session = (folder / "device").resolve().parent.parent
        ports = sorted(map(text_of, session.glob("connection*/iscsi_connection/*/local_port")))
        return " ".join([str(folder.stat().st_ino), *ports])

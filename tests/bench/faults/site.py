"""The rack of one sample: two networks, two shared disks, and nodes whose files lie over prepared layers."""

import contextlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.installed_lab import CleanSystem
from tests.lab.rack import FIRST_CABLE, Rack, blank_image, disk_path
from tests.nodes import LabError
from tests.waiting import poll

USERS_CABLE = FIRST_CABLE
CABLES = {USERS_CABLE: "10.101.0", "eth1": "10.102.0"}
CLIENT = 9  # its number on the cables
ADDRESS = "10.101.0.50"
HOSTS = "127.0.0.1 localhost\n10.101.0.1 n1\n10.101.0.2 n2\n"
HEARTBEAT_DISK = disk_path("hb")
DATA_DISK = disk_path("data")
DISK_BYTES = 256 << 20
READY_LIMIT_S = 180.0


@contextlib.contextmanager
def layer_over(lower: Sequence[Path]) -> Iterator[tuple[CleanSystem, Path]]:
    """Yield a system that lies over other layers, and the folder with its changes."""
    folder = Path(tempfile.mkdtemp(prefix="bench-faults-", dir="/var/tmp"))
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        for name in ("root", "changes", "work"):
            (folder / name).mkdir()
        options = f"lowerdir={':'.join(map(str, lower))},upperdir={folder}/changes,workdir={folder}/work"
        options += ",redirect_dir=on"  # `hbmgr add` renames a directory of a lower layer
        subprocess.run(["mount", "-t", "overlay", "overlay", "-o", options, folder / "root"], check=True)
        stack.callback(subprocess.run, ["umount", "--lazy", folder / "root"], check=True)
        yield CleanSystem(folder / "root"), folder / "changes"


def write(system: CleanSystem, path: str, text: str, mode: int = 0o644) -> None:
    """Write a file of a system, and make its folder."""
    system.write({path.lstrip("/"): text}, mode)


def wait(condition: Callable[[], object], what: str, limit_s: float = READY_LIMIT_S) -> None:
    """Return when a condition holds."""
    if not poll(condition, limit_s, pause_s=1.0):
        raise LabError(f"not within {limit_s:g} s: {what}")


@dataclass(frozen=True)
class Files:
    """The files of a site."""

    layers: Sequence[Sequence[Path]]  # for each node, the uppermost first
    images: Mapping[str, Path] = field(default_factory=dict)  # by the name of the disk; none for a blank one


class Site(Rack):
    """The machines; they run from `boot` until the context is closed."""

    networks = CABLES
    client_number = CLIENT

    def boot(self, files: Files) -> None:
        """Turn everything on. The site changes only its own copy of `files`."""
        folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="bench-faults-", dir="/var/tmp")))
        images = {name: blank_image(folder / name, DISK_BYTES) for name in ("hb", "data")}
        for name, original in files.images.items():
            subprocess.run(["cp", "--sparse=always", original, images[name]], check=True)
        systems, changes = zip(*(self.enter_context(layer_over(layers)) for layers in files.layers))
        self.files = Files([(own, *layers) for own, layers in zip(changes, files.layers)], images)
        self.turn_on(systems, images)

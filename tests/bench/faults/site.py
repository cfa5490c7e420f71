"""The hardware of one sample: two nodes with systemd, two networks, two shared disks, and a client."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.installed_lab import CleanSystem
from tests.lab.machine import Machine
from tests.lab.shared_disk import set_connected
from tests.lab.switch import Switch
from tests.lab.systemd_node import SystemdNode
from tests.nodes import LabError
from tests.waiting import poll

USERS_CABLE = "eth0"
CABLES = (USERS_CABLE, "eth1")
CLIENT = 9  # its number on the cables
ADDRESS = "10.101.0.50"
HOSTS = "127.0.0.1 localhost\n10.101.0.1 n1\n10.101.0.2 n2\n"
HEARTBEAT_DISK = "/dev/disk/by-id/scsi-heartbeat"
DATA_DISK = "/dev/disk/by-id/scsi-data"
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
    outside = system.root / path.lstrip("/")
    outside.parent.mkdir(parents=True, exist_ok=True)
    outside.write_text(text)
    outside.chmod(mode)


def wait(condition: Callable[[], object], what: str, limit_s: float = READY_LIMIT_S) -> None:
    """Return when a condition holds."""
    if not poll(condition, limit_s, pause_s=1.0):
        raise LabError(f"not within {limit_s:g} s: {what}")


class Server(SystemdNode):
    """A node that boots once. `disks` has its own loop device for the path of each shared disk."""

    wait_limit_s = READY_LIMIT_S
    lives = 1

    def __init__(self, system: CleanSystem, number: int, switch: Switch, disks: dict[str, str]) -> None:
        machine_id = (system.root / "etc/machine-id").read_text()
        super().__init__(system, f"n{number}")
        write(system, "/etc/machine-id", machine_id)
        self.number = number
        self.is_on = True
        self._switch = switch
        self._disks = disks

    def boot(self) -> None:
        """Turn the node on, with its cables and disks."""
        self.__enter__()
        self._switch.plug(self, self.number)
        self.run("mount --make-rshared /; chmod 755 /run /dev; mkdir -p /dev/disk/by-id /dev/mapper")
        for path, device in self._disks.items():
            number = os.stat(device).st_rdev
            self.run(f"mknod {device} b {os.major(number)} {os.minor(number)}; ln -s {device} {path}")

    def pull_cable(self, cable: str) -> None:
        """Take the carrier of an interface away."""
        self._switch.cut(self, self.number, cable)

    def fail_disk(self, path: str) -> None:
        """Let each read and write of this node fail."""
        with open(self._disks[path], "rb") as device:
            set_connected(device.fileno(), is_connected=False)

    def kill(self) -> None:
        """End the node so that it sends nothing more, and its cached files never reach the shared disks."""
        if not self.is_on:
            return
        for cable in CABLES:
            self.pull_cable(cable)
        for path in self._disks:
            self.fail_disk(path)
        self.is_on = False
        self.__exit__()


@dataclass(frozen=True)
class Files:
    """The files of a site."""

    layers: Sequence[Sequence[Path]]  # for each node, the uppermost first
    images: Mapping[str, Path] = field(default_factory=dict)  # by the path of the disk; none for a blank one


class Site(contextlib.ExitStack):
    """The machines; they run from `boot` until the context is closed."""

    def boot(self, files: Files) -> None:
        """Turn everything on. The site changes only its own copy of `files`."""
        self.switch = Switch(Machine("switch", {"PATH": os.environ["PATH"]}), CABLES)
        self.switch.boot()
        self.callback(self.switch.machine.kill)
        self.client = Machine("client", {"PATH": os.environ["PATH"]})
        self.client.boot()
        self.callback(self.client.kill)
        self.switch.plug(self.client, CLIENT)
        images = {path: self._copy_image(files.images.get(path)) for path in (HEARTBEAT_DISK, DATA_DISK)}
        self.nodes: list[Server] = []
        own_layers = []
        for number, layers in enumerate(files.layers, 1):
            system, changes = self.enter_context(layer_over(layers))
            own_layers.append((changes, *layers))
            disks = {path: self._attach(image) for path, image in images.items()}
            node = Server(system, number, self.switch, disks)
            self.push(node)  # also if its boot fails
            node.boot()
            self.nodes.append(node)
        self.n1, self.n2 = self.nodes
        self.files = Files(own_layers, images)

    def run_on_both(self, script: str) -> None:
        """Run lines of shell on n1, and then on n2."""
        for node in self.nodes:
            node.run(script, READY_LIMIT_S)

    def _copy_image(self, original: Path | None) -> Path:
        descriptor, path = tempfile.mkstemp(prefix="bench-faults-", dir="/var/tmp")
        self.callback(os.unlink, path)
        os.truncate(descriptor, DISK_BYTES)
        os.close(descriptor)
        if original:
            subprocess.run(["cp", "--sparse=always", original, path], check=True)
        return Path(path)

    def _attach(self, image: Path) -> str:
        device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
        self.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        return device

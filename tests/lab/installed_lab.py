"""Two nodes of the lab that run what was installed as a package, each in a root file system of its own.

    system = CleanSystem(folder)                  # a stock Debian with nothing of ours
    system.run("apt-get install ...")             # in a shell there, with this machine's network
    with InstalledLab(workdir, system) as lab: ...   # both nodes have a copy of it

It is Debian 12, or Debian 13 with LAB_DEBIAN=13.
The stock system is made once and kept; `make vm-clean` removes it.
"""

import fcntl
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.lab.lab import Lab
from tests.lab.machine import Machine, Process
from tests.nodes import LabError

STOCK = Path("/var/tmp/opensvc-hb-stock")
DEBIAN_RELEASES = {"12": "bookworm", "13": "trixie"}
SUITE = DEBIAN_RELEASES[os.environ.get("LAB_DEBIAN", "12")]
"""The Debian of every test that does not name one."""
SUITES = [SUITE] if "LAB_DEBIAN" in os.environ else list(DEBIAN_RELEASES.values())
"""For the few tests that run on each Debian: `@pytest.mark.parametrize("suite", SUITES)`."""
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
INSIDE = """
set -e
mount --bind "$1" "$1" && cd "$1"
mount -t proc proc proc && mount --rbind /dev dev && mount -t tmpfs run run
cp /etc/resolv.conf etc/resolv.conf
exec chroot . sh -exc "$2"
"""
"""In namespaces of mounts and processes, so that nothing is left of either."""


class CleanSystem:
    """A root file system of its own, a copy of a stock Debian.

    Args:
        root: its directory; made if it is not there.
        suite, packages: of another Debian, and what is installed there.
        label: the name under which a further set of packages is kept.
    """

    def __init__(self, root: Path, suite: str = SUITE, packages: str = "", label: str = "") -> None:
        self.root = root
        if not root.exists():
            subprocess.run(
                ["cp", "--archive", stock_system(suite, packages.split(), label), root], check=True
            )

    def write(self, files: Mapping[str, str], mode: int | None = None) -> None:
        """Write texts at their paths below the root. Without a mode, a script is executable."""
        for name, text in files.items():
            path = self.root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(mode or (0o755 if text.startswith("#!") else 0o644))

    def run(self, script: str, timeout_s: float = 600.0) -> str:
        """Run lines of shell there; return what they printed. Any that fails fails the test."""
        enter = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c", INSIDE, "enter"]
        environment = {"PATH": PATH, "LANG": "C.UTF-8", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}
        ended = subprocess.run(
            [*enter, self.root, script],
            capture_output=True,
            text=True,
            check=False,
            timeout=timeout_s,
            env=environment,
            stdin=subprocess.DEVNULL,
        )
        print(f"{script}\n{ended.stdout}{ended.stderr}")
        if ended.returncode != 0:
            raise LabError(f"exit status {ended.returncode}:\n{script}\n{ended.stdout}{ended.stderr}")
        return ended.stdout


def stock_system(suite: str, packages: Sequence[str], label: str) -> Path:
    """Return the directory of a stock system; made if it is not there."""
    stock = STOCK.with_name(f"{STOCK.name}-{suite}" if packages else f"{STOCK.name}-{suite}-bare")
    if label:
        stock = stock.with_name(f"{stock.name}-{label}")
    with open(f"{stock}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the first test makes the system, and the others wait for it
        if not stock.exists():
            unfinished = Path(tempfile.mkdtemp(prefix=f"{STOCK.name}-", dir=STOCK.parent))
            unfinished.chmod(0o755)
            wanted = [f"--include={','.join(packages)}"] if packages else []
            argv = ["mmdebstrap", "--quiet", "--mode=root", "--variant=minbase", *wanted]
            subprocess.run([*argv, suite, unfinished], check=True)
            unfinished.rename(stock)
    return stock


class _InstalledMachine(Machine):
    """A machine whose programs see the root file system of their node alone, once it is mounted."""

    inside: Path = Path()

    def _start(self, argv: Sequence[str], environment: Mapping[str, str], *descriptors: int) -> Process:
        if self.inside.name:
            command = ["/usr/bin/python3", *argv[1:]] if argv[0] == sys.executable else argv
            argv = ["chroot", str(self.inside), *command]
        return super()._start(argv, environment, *descriptors)


class InstalledLab(Lab):
    """Two nodes with copies of one system.

    Args:
        workdir: as for `Lab`.
        system: what is installed.
    """

    def __init__(self, workdir: Path, system: CleanSystem) -> None:
        self._system = system
        super().__init__(workdir)

    def _build(self) -> None:
        for node in self.nodes:
            # the files are shared, but the one that the lab writes in place
            subprocess.run(["cp", "--archive", "--link", self._system.root, node.root], check=True)
            (node.root / "etc/opensvc/hb/hb.conf").unlink()
            environment = {"PATH": PATH, "LANG": "C.UTF-8", "HOME": "/root", "PYTHONUNBUFFERED": "1"}
            node.machine = _InstalledMachine(node.name, environment)
        super()._build()

    def boot(self, name: str) -> None:
        """Turn a node on: what it runs sees its own root directory, and the shared disk by its usual name."""
        node = self.node(name)
        node.machine.inside = Path()
        super().boot(name)
        (node.root / "run").mkdir(exist_ok=True)
        disk = node.root / str(self.disk.path)[1:]
        disk.parent.mkdir(parents=True, exist_ok=True)
        disk.touch()
        for source, place in (("/proc", "proc"), ("/sys", "sys"), ("/dev", "dev"), (self.disk.path, disk)):
            node.run(["mount", "--rbind", str(source), str(node.root / place)]).check()
        node.machine.inside = node.root

    def add_launcher(self, name: str) -> None:
        """Write a service, and its program, on both nodes."""
        for node in self.nodes:
            node.write(f"srv/{name}", LAUNCHER.format(name=name), 0o755)
            node.write(f"etc/opensvc/{name}.env", SERVICE.format(name=name))


LAUNCHER = """\
#!/bin/sh
pid=/run/{name}.pid
case $1 in
start) setsid sleep 1000 >/dev/null 2>&1 & echo $! >$pid ;;
stop) kill $(cat $pid); rm $pid ;;
status) test -e $pid && kill -0 $(cat $pid) ;;
esac
"""
SERVICE = """\
[DEFAULT]
service_type = DEV
nodes = n1 n2

[app#1]
script = /srv/{name}
start = 1
stop = 1
check = 1

[hb#0]
type = OpenHA
"""

"""A node of the lab whose process 1 is systemd: units, timers and packages' scripts do what they do anywhere.

    with SystemdNode(system, "n1") as n1:
        n1.run("systemctl start opensvc-hb")

It boots from a root directory in a second or two, in namespaces and a control group of its own, so nothing
outlives it. It has no network: `rack.py` builds clusters of such nodes.
"""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.lab.installed_lab import PATH, CleanSystem
from tests.lab.lease.resets import JUDGE, refused_resets
from tests.lab.programs.node_init import parents
from tests.nodes import ClusterNode, Result

GROUPS = "mount -t cgroup2 cgroup2 /mnt\n"
"""Where control groups are made, in a mount namespace of its own."""
BOOT = f"""
{GROUPS}mkdir -p "/mnt/$2" && echo $$ >"/mnt/$2/cgroup.procs"
exec unshare --cgroup --mount --pid --fork --kill-child --net --uts --ipc --propagation private sh -euc '
cd "$1" && mount --bind . . && cd "$1"; shift 2
mount -t proc proc proc && mount -t sysfs sysfs sys && mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs run run && mount -t tmpfs dev dev && mkdir dev/shm
for device in null zero full random urandom tty "$@"; do
    touch dev/$device && mount --bind /dev/$device dev/$device
done
ln -s /proc/self/fd dev/fd && ln -s pts/ptmx dev/ptmx
mkdir -p mnt/old && pivot_root . mnt/old && umount --lazy /mnt/old
exec env -i container=lab PATH={PATH} /lib/systemd/systemd
' boot "$@"
"""
FORGET = f"{GROUPS}find /mnt -depth -type d -path '/mnt/NAME*' -exec rmdir {{}} +"
PAUSE = f'{GROUPS}echo 1 >"/mnt/$1/cgroup.freeze"; sleep "$2"; echo 0 >"/mnt/$1/cgroup.freeze"'
LIMIT_S = 60.0


def apart(script: str, *words: object) -> list[object]:
    """Return a command that runs a script in a mount namespace of its own."""
    return ["unshare", "--mount", "--propagation", "private", "sh", "-euc", script, "apart", *words]


def _is_process_one(pid: int) -> bool:
    """Tell whether a process is the first of its own namespace."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:  # it has ended
        return False
    return any(line.startswith("NSpid:") and line.split()[-1] == "1" for line in status.splitlines())


@contextlib.contextmanager
def _terminal() -> Iterator[int]:
    """Yield a terminal on which somebody presses Enter at each question, and at last Ctrl-D.

    The lab's disks cannot be reserved. The question about that risk is repeated until it gets its word.
    """
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"\n" * 30 + b"accept\n" + b"\n" * 30 + b"\x04")
        yield terminal
    finally:
        os.close(keyboard)
        os.close(terminal)


class SystemdNode(ClusterNode):
    """One node; it runs while its context is open.

    Args:
        system: its files, systemd among them.
        name: its host name.
        devices: what of /dev it has besides.
    """

    wait_limit_s = LIMIT_S

    def __init__(self, system: CleanSystem, name: str, devices: Sequence[str] = ()) -> None:
        self.system = system
        self.name = name
        self.devices = devices
        self.group = f"opensvc-hb-lab-{system.root.parent.name}-{name}"
        self.is_on = False
        if (system.root / "etc/hostname").read_text() != f"{name}\n":  # otherwise it has run before
            system.write({"etc/hostname": f"{name}\n", "etc/machine-id": ""})

    def __enter__(self) -> SystemdNode:
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self._outside = subprocess.Popen(apart(BOOT, self.system.root, self.group, *self.devices), **quiet)
        self.is_on = True
        JUDGE.watch(self)
        self.wait_for(lambda: self.pid, "process 1 is there")
        self.plug_in()
        self.wait_for(
            lambda: self.status("systemctl is-system-running") in ("running", "degraded"), "it has booted"
        )
        return self

    def plug_in(self) -> None:
        """Give the node what its boot waits for; this kind of node needs nothing."""

    def __exit__(self, *_exception: object) -> None:
        self._end_processes()

    def kill(self) -> None:
        self._end_processes()

    def pause(self, seconds: float) -> None:
        """Stall all that the node has started, while its clock goes on."""
        subprocess.run(apart(PAUSE, self.group, str(seconds)), check=True)

    def resets(self) -> list[str]:
        return refused_resets(self.system.root)

    def _end_processes(self) -> None:
        JUDGE.forget(self)
        self.is_on = False
        self._outside.kill()
        self._outside.wait()
        self.wait_for(lambda: not self._is_grouped(), "its control group is gone")

    @property
    def pid(self) -> int:
        """Process 1 as this side numbers it, 0 as long as there is none."""
        children = [pid for pid, (parent, _) in parents().items() if parent == self._outside.pid]
        return next(filter(_is_process_one, children), 0)  # the boot script's mount and mkdir come before it

    def run(self, script: str, timeout_s: float = LIMIT_S, presses_enter: bool = False) -> str:
        """Run lines of shell on the node; return what they printed. It must succeed."""
        with _terminal() if presses_enter else contextlib.nullcontext(subprocess.DEVNULL) as stdin:
            result = self.shell(script, timeout_s, stdin)
        print(f"{self.name}# {script}\n{result.out}{result.err}")
        return result.check().out

    def daemon_status(self) -> dict | None:
        answer = json.loads(self.status("hbmgr status --format json") or "{}")
        return answer if "services" in answer else None

    def report(self) -> str:
        return self.status("hbmgr status")

    def wait(self, command: str, text: str) -> None:
        """Return when a command prints a text."""
        self.wait_for(lambda: text in self.status(command), f"{command}: {text}")

    def shell(self, script: str, timeout_s: float = LIMIT_S, stdin: int = subprocess.DEVNULL) -> Result:
        ended = self._run(script, timeout_s, stdin)
        return Result(self.name, script, ended.returncode, ended.stdout, ended.stderr)

    def _run(
        self, script: str, timeout_s: float, stdin: int = subprocess.DEVNULL
    ) -> subprocess.CompletedProcess[str]:
        inside = ["nsenter", "--all", "--target", str(self.pid), "env", "-i", f"PATH={PATH}", "LANG=C.UTF-8"]
        argv = [*inside, "DEBIAN_FRONTEND=noninteractive", "sh", "-euc", script]
        return subprocess.run(argv, stdin=stdin, capture_output=True, text=True, timeout=timeout_s)

    def _is_grouped(self) -> bool:
        forget = apart(FORGET.replace("NAME", self.group))
        return subprocess.run(forget, capture_output=True, check=False).returncode != 0

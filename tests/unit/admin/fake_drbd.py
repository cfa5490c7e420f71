"""DRBD, LVM and the blank devices of two nodes; a step that would lose data fails the test."""

import re
from dataclasses import dataclass, field

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import blank_devices, programs, replicas
from opensvc_hb.admin.host.blank_devices import Backing
from opensvc_hb.linux.process.bounded_io import CommandResult

GIB = 1 << 30
BLANK = "blank"
METADATA = "drbd"


@dataclass
class Machine:
    """What one node has."""

    devices: dict  # the content of each device, by path
    sizes: dict = field(default_factory=dict)
    groups: dict = field(default_factory=dict)  # the free bytes, by name
    obstacle: str = None
    disk: str = None  # the state of its replica; None while the resource is down
    role: str = "Secondary"


class FakeDrbd:
    """One resource. `node` is the node whose request is being answered."""

    def __init__(self, roots, patch):
        self.roots = roots
        self.node = "n1"
        self.machines = {name: Machine({"/dev/sdb": BLANK}) for name in roots}
        self.is_blocked = False  # True if a firewall keeps the replicas apart
        self.ran = []
        self.on_mkfs = lambda: None
        patch.setattr(replicas, "run", self.run)
        patch.setattr(replicas, "run_ok", self.run_ok)
        patch.setattr(programs, "run_ok", self.run_ok)
        patch.setattr(replicas, "stdout_of", lambda *argv: self.run(argv).stdout)
        patch.setattr(programs, "stdout_of", replicas.stdout_of)
        patch.setattr(replicas, "_obstacle", lambda: self.here.obstacle)
        patch.setattr(replicas, "_MODULE", roots["n1"].top)
        patch.setattr(replicas, "_needs_bytes", lambda *_: GIB)
        patch.setattr(replicas, "CONNECT_LIMIT_S", 0.0)
        patch.setattr(replicas, "_hbmgr_path", lambda: "/usr/bin/hbmgr")
        patch.setattr(replicas.socket, "gethostname", lambda: self.node)
        patch.setattr(blank_devices, "why_not_blank", self.why_not_blank)
        patch.setattr(blank_devices, "backing_of", lambda path: Backing(path, self.here.sizes.get(path, GIB)))
        patch.setattr(blank_devices, "blank_devices", self.blank_devices)
        patch.setattr(blank_devices, "free_groups", self.free_groups)
        patch.setattr(blank_devices, "erase_ends", self.erase)

    @property
    def here(self):
        return self.machines[self.node]

    @property
    def peer(self):
        return next(machine for name, machine in self.machines.items() if name != self.node)

    def why_not_blank(self, path, _claimed):
        content = self.here.devices.get(path)
        return None if content == BLANK else f"holds {content}" if content else "does not exist"

    def blank_devices(self, _claimed):
        return [
            blank_devices.backing_of(path) for path, content in self.here.devices.items() if content == BLANK
        ]

    def free_groups(self, volume, _moving):
        return [
            Backing(f"/dev/{name}/{volume}", free, name, "cloned") for name, free in self.here.groups.items()
        ]

    def erase(self, path):
        assert self.here.devices[path] in (BLANK, METADATA), f"{self.node}: {path} is erased"
        assert self.here.disk in (None, "Diskless")
        self.here.devices[path] = BLANK

    def run_ok(self, *argv):
        if self.run(argv).status:
            raise StepFailed(f"{argv[0]} fails")

    def run(self, argv, _limit_s=0.0):
        line = " ".join(argv)
        self.ran.append(f"{self.node}: {line}")
        answer = self._answer(line, argv)
        return CommandResult(tuple(argv), int(answer is False), answer or "", "")

    def _backing(self):
        text = (self.roots[self.node].top / "etc/drbd.d/web.res").read_text()
        return re.search(rf'on "{self.node}" {{ disk "(.+?)"', text)[1]

    def _answer(self, line, argv):
        here = self.here
        if line.startswith("drbdsetup events2"):
            return self._events()
        if line.startswith("drbdadm dump all"):
            return "".join(path.read_text() for path in self.roots[self.node].top.glob("etc/drbd.d/*.res"))
        if line.startswith("drbdadm sh-ll-dev"):
            return self._backing()
        if line.startswith("drbdadm create-md"):
            assert here.devices[self._backing()] == BLANK, f"{self.node}: data are overwritten"
            here.devices[self._backing()] = METADATA
        elif line.startswith("drbdadm adjust"):
            here.disk = here.disk if here.disk not in (None, "Diskless") else "Inconsistent"
        elif line.startswith("drbdadm new-current-uuid --clear-bitmap"):
            assert here.disk == self.peer.disk == "Inconsistent"
            self.finish_copy(0)
        elif line.startswith("drbdadm primary"):
            assert here.disk == "UpToDate"
            here.role = "Primary"
        elif line.startswith("drbdadm secondary"):
            here.role = "Secondary"
        elif line.startswith("drbdadm down"):
            assert self.peer.role == "Secondary", "the primary's writes would wait for ever"
            here.disk = None
            here.role = "Secondary"
        elif line.startswith("mkfs"):
            assert here.role == "Primary"
            self.on_mkfs()
        elif line.startswith("wipefs"):
            return here.devices.get(argv[-1])
        elif line.startswith("lvcreate"):
            here.devices[f"/dev/{argv[-1]}/web"] = BLANK
        elif line.startswith("lvremove"):
            del here.devices[argv[-1]]
        elif line.startswith("lvs"):
            return "web" * (re.search(r"lv_path=(\S+)", line)[1] in here.devices)
        return None

    def _events(self):
        if self.here.disk is None:
            return False
        link = "connection:Connecting"
        peer = "replication:Off peer-disk:DUnknown"
        if self.peer.disk is not None and not self.is_blocked:
            link = "connection:Connected"
            peer = f"replication:Established peer-disk:{self.peer.disk} out-of-sync:500"
        return (
            f"exists resource name:web role:{self.here.role}\nexists connection name:web {link}\n"
            f"exists device name:web volume:0 disk:{self.here.disk} size:1000\n"
            f"exists peer-device name:web volume:0 {peer}\n"
        )

    def finish_copy(self, _seconds):
        for machine in self.machines.values():
            machine.disk = "UpToDate"

"""The README's clusters as sites of an administrator's week. Resets are real there."""

from __future__ import annotations

import contextlib
import subprocess
import time
from abc import abstractmethod
from pathlib import Path
from typing import Iterator, Optional

from tests.lab.week.week_base import LIMIT_S, BaseWeek, Trait, type_on
from tests.vm.readme_beds import SERVICE_ADDRESS, CopiesBed, ReadmeBed, ReplicatedBed, SharedDiskBed
from tests.vm.vm import BOOT_LIMIT_S, Vm, wait
from tests.vm.week.chat import Chat
from tests.vm.week.disk_check import block_sums, damage_of
from tests.waiting import poll

DATA_FOLDER = "/var/lib/postgresql/15/main"
# Debian's Python has psycopg2.
CLIENTS = ("/usr/bin/python3", "-I", Path(__file__).parents[2] / "lab/programs/week_clients.py")
# Not each User-mode Linux has iptables.
DROP_UDP = """
tc qdisc add dev eth0 ingress
tc filter add dev eth0 ingress protocol ip u32 match ip protocol 17 0xff action drop
"""


class KernelWeek(BaseWeek):
    """The week of a bed that has booted with its cluster; `begin` starts the client."""

    bed_kind: type[ReadmeBed]
    client_kind: str
    local_folder = "/var/tmp"

    def __init__(self, bed: ReadmeBed) -> None:
        super().__init__()
        self.bed = bed
        self.nodes = bed.machines
        self.active, self.spare = bed.nodes
        self.third_machine = bed.array
        self.services = (bed.service,)
        self.units = (bed.unit,)
        self._explained_boots = {machine: machine.boots for machine in bed.machines}
        self._target = f"{self.client_kind}:{SERVICE_ADDRESS}"
        self._log = bed.workdir / "answers"
        self._chat: Optional[Chat] = None

    def begin(self) -> None:
        self.timeout_s = float(self.active.read("/etc/opensvc/hb/monitor").split()[-1])
        print(f"the timeout is {self.timeout_s:g} s")
        argv = ["setpriv", "--pdeathsig", "KILL", *CLIENTS, f"{self.bed.service}={self._target}"]
        with self._log.open("w") as log:
            client = self.enter_context(subprocess.Popen([*self.bed.network.words, *argv], stdout=log))
        self.callback(client.kill)
        self.wait_until_protected()

    def open_chat(self) -> None:
        self._chat = self.enter_context(Chat(self.bed))
        type_on([self.active], f"hbmgr notify set {self._chat.url} --yes")
        assert self._chat.take(is_news_expected=True), "the test message is missing"

    def take_messages(self, is_news_expected: bool) -> Optional[list[str]]:
        return None if self._chat is None else self._chat.take(is_news_expected)

    def address(self, service: str) -> str:
        return SERVICE_ADDRESS

    def stored_rows(self) -> set[int]:
        argv = [*self.bed.network.words, *CLIENTS, "--stored", self._target]
        rows = wait(
            lambda: subprocess.run(argv, stdout=subprocess.PIPE).stdout, LIMIT_S, "the rows are listed"
        )
        return {int(name) for name in rows.split() if name.isdigit()}  # a merge has a folder there meanwhile

    def take_resets(self) -> list[str]:
        """Each boot counts for which nobody has turned the power on."""
        reset = [machine for machine, boots in self._explained_boots.items() if machine.boots > boots]
        self._explained_boots = {machine: machine.boots for machine in self.nodes}
        return [machine.name for machine in reset]

    def report(self) -> str:
        command = "hbmgr status; hbmgr events --all | tail -n 40; tail -n 20 /var/log/opensvc/guardian.log"
        parts = [f"{node.name}: {node.run(command).out}\n{node.console_tail()}" for node in self.pair]
        return "\n".join(parts)

    # -- the hardware -----------------------------------------------------------------------------

    def power_on(self, node: Vm) -> None:
        self._explained_boots[node] += 1
        if node in self.bed.logins:
            node.power_on()
            node.wait_booted()
            return
        console_bytes = node.console.stat().st_size
        node.power_on()
        wait(lambda: b"serving" in node.console.read_bytes()[console_bytes:], BOOT_LIMIT_S, "the NAS serves")

    def shut_down(self, node: Vm) -> None:
        node.run("systemctl poweroff")
        node.wait_off()

    def pause(self, node: Vm, seconds: float) -> None:
        node.pause()
        time.sleep(seconds)
        node.resume()

    def pause_beyond_takeover(self, stops_clock: bool = False) -> None:
        node = self.active
        pause, wake = (node.suspend, node.go_on) if stops_clock else (node.pause, node.resume)
        boots = node.boots
        pause()
        self.wait_until_moved()
        self.wait_until_served(3.0)
        with self._forbidding_writes():
            wake()
            node.wait_for(
                lambda: node.boots > boots or node.known_states(self.bed.service).get(node.name) == "STOPPED",
                "it is reset, or has stopped the service",
            )

    def _forbidding_writes(self) -> contextlib.AbstractContextManager:
        """Return a context that fails if the former active node changes the data disk of the new one."""
        return contextlib.nullcontext()

    def set_cable(self, node: Vm, is_connected: bool) -> None:
        (self.bed.heal if is_connected else self.bed.cut)(node, "eth0")

    def set_lease_storage(self, is_connected: bool) -> None:
        self.set_cable(self.third_machine, is_connected)

    def set_udp(self, is_connected: bool) -> None:
        type_on(self.pair, "tc qdisc delete dev eth0 ingress" if is_connected else DROP_UDP)


class CopiesWeek(KernelWeek):
    """A witness, and copies of a web site's uploads."""

    bed_kind = CopiesBed
    client_kind = "upload"
    traits = Trait.KERNELS | Trait.WITNESS

    def set_data_disk(self, is_connected: bool) -> None:
        raise AssertionError("this cluster has no data disk")

    def lost_rows(self) -> list[int]:
        """The last uploads before a takeover come back with the first copy after their node's return."""
        missing_rows = super().lost_rows
        poll(lambda: not missing_rows(), LIMIT_S, pause_s=3.0)
        return missing_rows()


class DatabaseWeek(KernelWeek):
    """PostgreSQL on a disk that the judge can read from outside."""

    client_kind = "sql"

    @abstractmethod
    def _data_of(self, node: Vm) -> tuple[Vm, Path]:
        """Return the machine that stores a node's data, and the file of that disk."""

    def damage(self) -> list[str]:
        [owner] = (node for node in self.pair if node.is_on and self.services_on(node))
        machine, disk = self._data_of(owner)
        snapshot = self.bed.workdir / "snapshot.img"
        machine.pause()
        subprocess.run(["cp", "--sparse=always", disk, snapshot], check=True)
        machine.resume()
        return damage_of(self.bed.image, snapshot)

    @contextlib.contextmanager
    def _forbidding_writes(self) -> Iterator[None]:
        """The new owner's file system is frozen meanwhile, so each change comes from the other node."""
        _machine, disk = self._data_of(self.spare)
        device = f"$(findmnt --noheadings --nofsroot --output SOURCE --target {DATA_FOLDER})"
        size_bytes = int(self.spare.status(f"blockdev --getsize64 {device}"))  # without DRBD's own data
        type_on([self.spare], f"fsfreeze --freeze {DATA_FOLDER}")
        before = block_sums(disk, size_bytes)
        yield
        changed = sum(old != new for old, new in zip(before, block_sums(disk, size_bytes)))
        type_on([self.spare], f"fsfreeze --unfreeze {DATA_FOLDER}")
        print(f"MEASURED the woken {self.active.name} has changed {changed} of {len(before)} blocks")
        assert changed == 0


class ReplicatedWeek(DatabaseWeek):
    """A witness, and DRBD."""

    bed_kind = ReplicatedBed
    traits = Trait.KERNELS | Trait.WITNESS | Trait.DATA_DISK

    def _data_of(self, node: Vm) -> tuple[Vm, Path]:
        return node, node.disks[0]

    def set_data_disk(self, is_connected: bool) -> None:
        """DRBD detaches a disk that fails."""
        type_on([self.active], f"drbdadm {'attach' if is_connected else 'detach --force'} {self.bed.service}")


class SharedDiskWeek(DatabaseWeek):
    """A NAS with the heartbeat disk and the data disk."""

    bed_kind = SharedDiskBed
    traits = Trait.KERNELS | Trait.NAS | Trait.DATA_DISK
    is_reserved = True

    def begin(self) -> None:
        """Both nodes get the line of fstab that earlier releases advised."""
        line = f"{self.bed.data_disk} /var/lib/postgresql ext4 noauto,_netdev 0 2"
        type_on(self.pair, f"echo {line} >>/etc/fstab; sync; systemctl daemon-reload")
        super().begin()

    def _data_of(self, node: Vm) -> tuple[Vm, Path]:
        _heartbeat_disk, data_disk = self.third_machine.disks
        return self.third_machine, data_disk

    def set_data_disk(self, is_connected: bool) -> None:
        device = "$(dirname $(grep -l ^data /sys/block/sd*/device/model))"
        type_on([self.active], f"echo {'running' if is_connected else 'offline'} >{device}/state")

    def wait_until_protected(self) -> None:
        """The NAS must confirm the reservation, too."""
        super().wait_until_protected()
        if self.is_reserved:
            question = f"sg_persist --read-reservation {self.bed.data_disk}"
            self.spare.wait_for(lambda: "Key=" in self.spare.status(question), "the disk is reserved")

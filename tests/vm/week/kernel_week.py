"""The README's clusters as sites of an administrator's week. Resets are real there."""

import contextlib
import functools
import shutil
import subprocess
import time
from abc import abstractmethod
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.lab.watch import Parts, Watch, now_s
from tests.lab.week.reports import Message
from tests.lab.week.week_base import (
    ADD_SUDO_USER,
    LIMIT_S,
    WAKING_LIMIT_S,
    BaseWeek,
    Trait,
    as_sudo_user,
    type_on,
)
from tests.vm.readme_beds import SERVICE_ADDRESS, ReadmeBed, ReplicatedBed, SharedDiskBed
from tests.vm.vm import BOOT_LIMIT_S, Vm, wait
from tests.vm.week.chat import Chat
from tests.vm.week.disk_check import block_sums, damage_of, unequal_blocks

DATA_FOLDER = "/var/lib/postgresql/15/main"
# Debian's Python has psycopg2.
CLIENTS = ("/usr/bin/python3", "-I", Path(__file__).parents[2] / "lab/programs/week_clients.py")
# Not each User-mode Linux has iptables.
DROP_UDP = """
tc qdisc add dev eth0 ingress
tc filter add dev eth0 ingress protocol ip u32 match ip protocol 17 0xff action drop
"""
PSQL = "cd /; runuser -u postgres -- psql --quiet --no-align --tuples-only shop"
# These rows fill parts of the disk that were not in use at the snapshot, so DRBD's activity log lacks them.
DAYS_ROWS = 60_000
DAYS_WORK = f"""
{PSQL} -c 'create table if not exists days (number int, filler text)' -c checkpoint \\
    -c "insert into days select generate_series(1, {DAYS_ROWS}), repeat('x', 200)" -c checkpoint
"""
DAY_S = 25.0  # a node is known to be restored if it has lost 20 s of its run time
SNAPSHOT_TRIES = 3

Restore = Callable[[], None]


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
        self._chat: Chat | None = None

    def begin(self) -> None:
        self.timeout_s = self.read_timeout_s()
        print(f"the timeout is {self.timeout_s:g} s")
        type_on(self.pair, ADD_SUDO_USER)
        argv = ["setpriv", "--pdeathsig", "KILL", *CLIENTS, f"{self.bed.service}={self._target}"]
        with self._log.open("w") as log:
            client = self.enter_context(subprocess.Popen([*self.bed.network.words, *argv], stdout=log))
        self.callback(client.kill)
        self.wait_until_protected()

    def read_timeout_s(self) -> float:
        return float(self.active.read("/etc/opensvc/hb/monitor").split()[-1])

    def open_chat(self) -> None:
        self._chat = self.enter_context(Chat(self.bed))
        type_on([self.active], as_sudo_user(f"sudo hbmgr notify set {self._chat.url} --yes"))
        assert self._chat.take(is_news_expected=True), "the test message is missing"

    def take_messages(self, is_news_expected: bool) -> list[Message] | None:
        return None if self._chat is None else self._chat.take(is_news_expected)

    def address(self, service: str) -> str:
        return SERVICE_ADDRESS

    def owner(self) -> Vm:
        """Return the node that runs the service now; `active` is the one at the beginning of the event."""
        [owner] = (node for node in self.pair if node.is_on and self.services_on(node))
        return owner

    @property
    def parts(self) -> Parts:
        return Parts(self.bed.service, SERVICE_ADDRESS, self.bed.mounted_disk, self.units)

    @functools.cached_property
    def watch(self) -> Watch:
        """It begins at its first use."""
        watch = self.enter_context(Watch(self.pair))
        watch.add(self.parts)
        watch.lost_writes = self.lost_rows
        return watch

    def take_resets(self) -> list[str]:
        """Each boot counts for which nobody has turned the power on."""
        reset = [machine for machine, boots in self._explained_boots.items() if machine.boots > boots]
        self._explained_boots = {machine: machine.boots for machine in self.nodes}
        return [machine.name for machine in reset]

    def report(self) -> str:
        command = "hbmgr status; hbmgr events --all | tail -n 40; tail -n 20 /var/log/opensvc/guardian.log"
        parts = [f"{node.name}: {node.run(command).out}\n{node.console_tail()}" for node in self.pair]
        return "\n".join(parts)

    # -- backups ----------------------------------------------------------------------------------

    def snapshot_machine(self, node: Vm) -> Restore:
        """Copy all disks of a running node; return the function that restores them while it is off."""
        return self._snapshot(node, node.root_disk, *node.disks)

    def snapshot_data(self, node: Vm) -> Restore:
        """Do the same for only the service's data."""
        return self._snapshot(node, *node.disks)

    def do_days_work(self) -> None:
        """Return when both nodes have writes that an earlier snapshot lacks."""
        self.wait_until_served(3.0)
        time.sleep(DAY_S)

    def before_power_cut(self) -> None:
        """Save what only the running node's memory can tell the judge."""

    def _snapshot(self, node: Vm, *disks: Path) -> Restore:
        node.run("sync").check()
        return functools.partial(node.restore, node.snapshot(*disks))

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

    def pause_beyond_takeover(self) -> None:
        node = self.active
        boots = node.boots

        def has_given_up() -> bool:
            return node.boots > boots or node.known_states(self.bed.service).get(node.name) == "STOPPED"

        with self.watch.excusing(node.name):
            node.pause()
            self.wait_until_moved()
            self.wait_until_served(3.0)
            with self._forbidding_writes():
                node.resume()
                node.wait_for(has_given_up, "it is reset, or has stopped the service", WAKING_LIMIT_S)

    def _forbidding_writes(self) -> contextlib.AbstractContextManager:
        """Return a context that fails if the former active node changes the data disk of the new one."""
        return contextlib.nullcontext()

    def set_cable(self, node: Vm, is_connected: bool) -> None:
        (self.bed.heal if is_connected else self.bed.cut)(node, "eth0")

    def set_lease_storage(self, is_connected: bool) -> None:
        self.set_cable(self.third_machine, is_connected)

    def set_udp(self, is_connected: bool) -> None:
        type_on(self.pair, "tc qdisc delete dev eth0 ingress" if is_connected else DROP_UDP)


class DatabaseWeek(KernelWeek):
    """PostgreSQL on a disk that the judge can read from outside."""

    client_kind = "sql"
    _days = 0  # the calls of `do_days_work`

    @abstractmethod
    def _data_of(self, node: Vm) -> tuple[Vm, Path]:
        """Return the machine that stores a node's data, and the file of that disk."""

    def stored_rows(self) -> set[int]:
        argv = [*self.bed.network.words, *CLIENTS, "--stored", SERVICE_ADDRESS]
        rows = wait(
            lambda: subprocess.run(argv, stdout=subprocess.PIPE).stdout, LIMIT_S, "the rows are listed"
        )
        return set(map(int, rows.split()))

    def do_days_work(self) -> None:
        type_on([self.owner()], DAYS_WORK)
        self._days += 1
        super().do_days_work()

    def damage(self) -> list[str]:
        owner = self.owner()
        machine, disk = self._data_of(owner)
        snapshot = machine.snapshot(disk)[disk]
        found = damage_of(self.bed.image, snapshot)
        snapshot.unlink()
        if self._days:
            count = owner.run(f"{PSQL} -c 'select count(*) from days'")
            found += [] if count.out.split() == [str(self._days * DAYS_ROWS)] else [str(count)]
        return found

    @contextlib.contextmanager
    def _frozen(self, node: Vm) -> Iterator[int]:
        """Let a node write nothing to the data disk; yield the disk's size without DRBD's own data."""
        size_bytes = int(node.status(f"blockdev --getsize64 {self.bed.mounted_disk}"))
        type_on([node], f"fsfreeze --freeze {DATA_FOLDER}")
        yield size_bytes
        type_on([node], f"fsfreeze --unfreeze {DATA_FOLDER}")

    @contextlib.contextmanager
    def _forbidding_writes(self) -> Iterator[None]:
        """The new owner's file system is frozen meanwhile, so each change comes from the other node."""
        _machine, disk = self._data_of(self.spare)
        with self._frozen(self.spare) as size_bytes:
            before = block_sums(disk, size_bytes)
            yield
            changed = sum(old != new for old, new in zip(before, block_sums(disk, size_bytes)))
        print(f"MEASURED the woken {self.active.name} has changed {changed} of {len(before)} blocks")
        assert changed == 0


class ReplicatedWeek(DatabaseWeek):
    """A witness, and DRBD."""

    bed_kind = ReplicatedBed
    traits = Trait.KERNELS | Trait.WITNESS | Trait.DATA_DISK | Trait.OWN_DATA

    def _data_of(self, node: Vm) -> tuple[Vm, Path]:
        return node, node.disks[0]

    def unequal_blocks(self) -> list[int]:
        with self._frozen(self.owner()) as size_bytes:
            return unequal_blocks(*(node.disks[0] for node in self.pair), size_bytes)

    def _snapshot(self, node: Vm, *disks: Path) -> Restore:
        """If DRBD disconnects meanwhile, the snapshot has an old generation, which DRBD notices by itself."""
        question = f"drbdadm get-gi {self.bed.service} | cut -d: -f1"
        for _ in range(SNAPSHOT_TRIES):
            generation = self.active.status(question)
            restore = super()._snapshot(node, *disks)
            self.wait_until_served(3.0)
            if self.active.status(question) == generation:
                return restore
            self.wait_until_protected()
        raise AssertionError("DRBD has disconnected during each snapshot; VM_DISKS=/dev/shm is quicker")

    def set_data_disk(self, is_connected: bool) -> None:
        """DRBD detaches a disk that fails."""
        type_on([self.active], f"drbdadm {'attach' if is_connected else 'detach --force'} {self.bed.service}")


class SharedDiskWeek(DatabaseWeek):
    """A NAS with the heartbeat disk and the data disk."""

    bed_kind = SharedDiskBed
    traits = Trait.KERNELS | Trait.NAS | Trait.DATA_DISK
    _undone_rows: frozenset[int] = frozenset()  # by a restore of the data disk

    def begin(self) -> None:
        """Both nodes get the line of fstab that earlier releases advised."""
        line = f"{self.bed.data_disk} /var/lib/postgresql ext4 noauto,_netdev 0 2"
        type_on(self.pair, f"echo {line} >>/etc/fstab; sync; systemctl daemon-reload")
        super().begin()

    def set_lease_storage(self, is_connected: bool) -> None:
        """The NAS has the data too, so no server can answer without it."""
        super().set_lease_storage(is_connected)
        if is_connected:
            self.end_outage()

    def _data_of(self, node: Vm) -> tuple[Vm, Path]:
        _heartbeat_disk, data_disk = self.third_machine.disks
        return self.third_machine, data_disk

    def snapshot_data(self, node: Vm) -> Restore:
        """The NAS goes on during the restore, and the service is off."""
        nas, disk = self._data_of(node)
        began_at = now_s()
        snapshot = nas.snapshot(disk)[disk]

        def restore() -> None:
            with snapshot.open("rb") as source, disk.open("r+b") as target:
                shutil.copyfileobj(source, target)
            snapshot.unlink()
            later = (answer for answer in self.answers(self.bed.service) if answer.at > began_at)
            self._undone_rows |= {answer.number for answer in later}

        return restore

    def lost_rows(self) -> list[int]:
        return [number for number in super().lost_rows() if number not in self._undone_rows]

    def pause_beyond_takeover_and_stop(self) -> None:
        """The paused node wakes when the service is off. The disk is released once that node is heard."""
        node, new_owner, service = self.active, self.spare, self.bed.service
        _nas, disk = self._data_of(node)
        boots = node.boots
        question = f"sg_persist --read-reservation {self.bed.data_disk}"
        with self.watch.excusing(node.name):
            node.pause()
            self.wait_until_moved()
            self.wait_until_served(1.0)
            new_owner.run(f"hbmgr off {service}")
            assert new_owner.known_states(service)[new_owner.name] == "FROZEN_STOP"
            before = block_sums(disk, disk.stat().st_size)
            node.resume()
            new_owner.wait_for(lambda: "NO reservation" in new_owner.status(question), "a release", LIMIT_S)
        changed = sum(old != new for old, new in zip(before, block_sums(disk, disk.stat().st_size)))
        print(f"MEASURED the woken {node.name} has changed {changed} blocks, {node.boots - boots} boots")
        assert changed == 0
        type_on([new_owner], f"hbmgr on {service}")
        self.end_outage()

    def set_data_disk(self, is_connected: bool) -> None:
        device = "$(dirname $(grep -l ^data /sys/block/sd*/device/model))"
        type_on([self.active], f"echo {'running' if is_connected else 'offline'} >{device}/state")

    def wait_until_protected(self) -> None:
        """The NAS must confirm the reservation, too."""
        super().wait_until_protected()
        question = f"sg_persist --read-reservation {self.bed.data_disk}"
        self.spare.wait_for(lambda: "Key=" in self.spare.status(question), "the disk is reserved")

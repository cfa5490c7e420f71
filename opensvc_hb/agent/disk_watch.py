"""Does this node still hold its services' disk reservations? Are replicas up to date and connected?

A query to a hung disk blocks and cannot be interrupted, so the daemon leaves the polling to this process,
which has a thread for each service. Each input line is a JSON object that replaces the list to watch:
`{"every_s": 1.0, "services": [["web", 12, "started"]]}`. A service has its epoch and a mode: `starting` (its
disks may still be another node's), `started`, or `away` (another node has taken them, and may release them).
The process writes a line for each change, and repeats it as long as the disks have another owner:
`{"svcname": "web", "epoch": 12, "how": "started", "is_news": true, "what": "..."}`.
The process ends when its standard input is closed.

Replicated disks are watched wherever their service runs, `copy`, or `old` where this node's copy is
to be marked so as soon as it is not connected. Then `what` is a JSON object, the fields of `ReplicaTold`.

The kernel logs each write that a disk refuses for a reservation: that is a reason to look at once.

Runs in: a process of its own, `python -m opensvc_hb.agent.disk_watch`.
Started by `daemon/reservation_watch.py`.
"""

from __future__ import annotations

import contextlib
import json
import os
import sys
import threading
import time
from typing import Any, Callable, Dict, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb import paths
from opensvc_hb.agent.drivers import FAULTS
from opensvc_hb.agent.loader import Loader
from opensvc_hb.errors import HbError
from opensvc_hb.linux.priority import become_ordinary
from opensvc_hb.linux.processes import boottime

KERNEL_LOG = "/dev/kmsg"
REFUSED = b"reservation conflict"
SILENT_S = 10.0  # a check that takes longer is reported as a hung disk
PAUSE_S = 0.1  # minimum pause between checks: a disk may refuse thousands of writes per second

Look = Callable[[], Tuple[bool, str]]  # returns whether the disks' owner changed, and any problem
Key = Tuple[str, int, str]  # service name, epoch, mode
AWAY = "away"
COPY, OLD = "copy", "old"


def looks_of(loader: Loader, svcname: str, how: str) -> List[Look]:
    """Return the checks of a service's disks for the mode `how`: replicas or SCSI reservations."""
    if how in (COPY, OLD):
        return [look_at_copies([member.resource for member in loader.service(svcname).replicas], how == OLD)]
    reserving: List[Any] = [member.resource for member in loader.running(svcname).reservations]
    if how != AWAY:
        return [resource.watch(how == "started") for resource in reserving]
    others = [resource.watch_others() for resource in reserving]
    return [lambda: (not any(is_taken or what for is_taken, what in [look() for look in others]), "")]


def look_at_copies(disks: Sequence[Any], are_old: bool) -> Look:
    """Return a check of replicated disks that remembers when all replicas were last connected."""
    connected_at: Optional[float] = None

    def look() -> Tuple[bool, str]:
        nonlocal connected_at
        for disk in disks:
            disk.take_up()
        began_at = boottime()
        seen = [disk.look() for disk in disks]
        behind = [disk for disk, each in zip(disks, seen) if each is not None and each.is_behind]
        if are_old and behind:
            for disk in behind:
                disk.give_up()
            seen = [disk.look() for disk in disks]
        if all(each is not None and each.is_connected for each in seen):
            connected_at = began_at
        lacks = [disk.absent if each is None else each.lacks() for disk, each in zip(disks, seen)]
        is_cut = any(each is not None and each.is_cut for each in seen)
        said = {
            "lacks": next(filter(None, lacks), ""),
            "is_cut": is_cut,
            "is_behind": any(each is not None and each.is_behind for each in seen),
            "is_split": any(each is not None and each.is_split for each in seen),
            "connected_at": connected_at if is_cut else None,
        }
        return False, json.dumps(said)

    return look


class Watched:
    """One service being watched, in a thread of its own."""

    def __init__(
        self, make: Callable[[], List[Look]], tell: Callable[[bool, str], None], every_s: float
    ) -> None:
        self.every_s = every_s
        self._make = make
        self._tell = tell
        self._told = ""
        self._began_at: Optional[float] = None
        self._hurry = threading.Event()
        self._is_over = False
        threading.Thread(target=self._run, daemon=True).start()

    def look_now(self) -> None:
        self._hurry.set()

    def end(self) -> None:
        """Ask the thread to end, without waiting for it, since its check may be hung."""
        self._is_over = True
        self._hurry.set()

    def complain(self) -> None:
        began_at = self._began_at
        if began_at is not None and time.monotonic() > began_at + SILENT_S:
            self._say(False, f"a disk has not answered for {SILENT_S:g} s")

    def _run(self) -> None:
        looks: List[Look] = []
        while not self._is_over:
            self._began_at = time.monotonic()
            try:
                looks = looks or self._make()
                found = [look() for look in looks]
            except HbError as error:
                found = [(False, str(error).splitlines()[0])]
            except FAULTS as error:  # a driver may raise anything
                found = [(False, f"{type(error).__name__}: {error}")]
            self._began_at = None
            if not self._is_over:
                self._say(*max(found, key=lambda kept: (kept[0], bool(kept[1])), default=(False, "")))
            time.sleep(PAUSE_S)
            self._hurry.wait(self.every_s)
            self._hurry.clear()

    def _say(self, is_news: bool, what: str) -> None:
        if is_news or what != self._told:
            self._told = what
            self._tell(is_news, what)


class Watch:
    """All services that are watched now."""

    def __init__(self, looks: Callable[[str, str], List[Look]], write: Callable[[str], None]) -> None:
        self._looks = looks
        self._write = write
        self._watched: Dict[Key, Watched] = {}

    def use(self, wanted: Mapping[str, Any]) -> None:
        """Watch only these services from now on; a restarted service counts as a new one."""
        every_s = float(wanted["every_s"])
        services = [(str(name), int(epoch), str(how)) for name, epoch, how in wanted["services"]]
        for key in [key for key in self._watched if key not in services]:
            self._watched.pop(key).end()
        for key in services:
            if key in self._watched:
                self._watched[key].every_s = every_s
            else:
                self._watched[key] = self._begin(key, every_s)

    def look_now(self) -> None:
        """Check at once, because a disk has refused a write."""
        for watched in list(self._watched.values()):
            watched.look_now()

    def complain(self) -> None:
        for watched in list(self._watched.values()):
            watched.complain()

    def _begin(self, key: Key, every_s: float) -> Watched:
        svcname, epoch, how = key

        def tell(is_news: bool, what: str) -> None:
            said = {"svcname": svcname, "epoch": epoch, "how": how, "is_news": is_news, "what": what}
            self._write(json.dumps(said) + "\n")

        return Watched(lambda: self._looks(svcname, how), tell, every_s)


def follow_kernel(refused: Callable[[], None], place: str = KERNEL_LOG) -> None:
    """Call `on_conflict` whenever the kernel logs that a disk refused a write."""
    try:
        log = os.open(place, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return
    with contextlib.suppress(OSError):  # a pipe cannot seek
        os.lseek(log, 0, os.SEEK_END)
    while True:
        try:
            record = os.read(log, 8192)
        except BrokenPipeError:
            continue  # lines were overwritten before we read them
        except OSError:
            return
        if not record:
            return
        if REFUSED in record.lower():
            refused()


def main() -> None:
    """Watch the services that standard input names, until it ends."""
    become_ordinary()
    loader = Loader(paths.root(), paths.node_name())
    said = threading.Lock()
    answers = os.dup(sys.stdout.fileno())
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # a site's driver may print something

    def write(line: str) -> None:
        with said:
            os.write(answers, line.encode())

    watch = Watch(lambda svcname, how: looks_of(loader.renewed(), svcname, how), write)
    threading.Thread(target=follow_kernel, args=(watch.look_now,), daemon=True).start()
    threading.Thread(target=_complain, args=(watch,), daemon=True).start()
    for line in sys.stdin:
        watch.use(json.loads(line))
    os._exit(0)  # do not wait for threads: one may hang in the kernel


def _complain(watch: Watch) -> None:
    while True:
        time.sleep(SILENT_S / 2)
        watch.complain()


if __name__ == "__main__":
    main()

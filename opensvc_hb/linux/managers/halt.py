"""Lets a service's `systemctl stop` finish during a halt.

A halt queues a stop job for each unit, and most of these jobs wait for our handover. If a start script calls
`systemctl stop`, it waits for such a job, and the handover waits for the script. So the job is ordered again,
without its place in the queue.

Runs in: a thread of the daemon, from the beginning of a halt.
"""

import contextlib
import os
import time
from collections.abc import Sequence
from typing import NoReturn

from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import command_line, text_of
from opensvc_hb.linux.managers.systemd_unit import ORDER_LIMIT_S, Run, Unit, parse_properties, unit_blocks
from opensvc_hb.linux.managers.unit_drop_ins import kind_of_drop_in
from opensvc_hb.linux.managers.unit_groups import unit_of_group
from opensvc_hb.linux.process.table import list_user_processes, with_ancestors

POLL_S = 0.2  # no event reports that a program has begun
_OTHER_MANAGERS = ("--user", "--host", "--machine", "-H", "-M")


def keep_releasing_stops(run: Run) -> NoReturn:
    ordered: set[str] = set()
    while True:
        with contextlib.suppress(OSError):  # the next round reads the processes again
            release_stops(run, ordered)
        time.sleep(POLL_S)


def release_stops(run: Run, ordered: set[str]) -> None:
    """Order the stops for which our descendants or the services' units wait, and add them to `ordered`."""
    for process in list_user_processes().values():
        if process.name == "systemctl" and _acts_for_service(process.pid):
            for unit in _next_to_stop(units_to_stop(command_line(process.pid)), run) - ordered:
                with contextlib.suppress(HbError):  # the next round tries again
                    Unit(unit, run).order_stop()
                    ordered.add(unit)


def _acts_for_service(pid: int) -> bool:
    """Only a caller with our own rights counts, because systemd refuses any other."""
    if f"\nUid:\t{os.getuid()}\t" not in text_of(f"/proc/{pid}/status"):
        return False
    units = (unit_of_group(line) for line in text_of(f"/proc/{pid}/cgroup").splitlines())
    return os.getpid() in with_ancestors(pid) or any(kind_of_drop_in(unit) for unit in units if unit)


def units_to_stop(argv: Sequence[str]) -> list[str]:
    """Return the system's units for whose stop a command line of systemctl waits."""
    if "--no-block" in argv or any(word.startswith(_OTHER_MANAGERS) for word in argv):
        return []
    verbs = ("disable", "mask") if "--now" in argv else ("stop",)
    words = [word for word in argv[1:] if not word.startswith("-")]
    return next((words[index + 1 :] for index, word in enumerate(words) if word in verbs), [])


def _next_to_stop(names: Sequence[str], run: Run) -> set[str]:
    """Return the units that have a job, except those that must outlast another of them."""
    if not names:
        return set()
    try:
        reply = run(["systemctl", "show", "--property=Id,Job,After", "--", *names], ORDER_LIMIT_S)
    except HbError:
        return set()
    waiting = [unit for unit in map(parse_properties, unit_blocks(reply.stdout)) if unit.get("Job")]
    needed = {name for unit in waiting for name in unit.get("After", "").split()}
    return {unit["Id"] for unit in waiting} - needed

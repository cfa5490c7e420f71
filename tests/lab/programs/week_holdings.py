"""Says what this node's kernel has of each service: `week_holdings.py '[[NAME, ADDRESS, DISK, UNITS], ...]'`.

It answers each line of its input with a line such as `web:address web:mount web:processes`. It starts no
program and writes no file, so it costs a slow machine little, and it works with a full or a hung disk.
"""

import contextlib
import json
import os
import re
import sys

SIGKILL_BIT = 1 << 8


def read(path):
    with contextlib.suppress(OSError), open(path) as file:
        return file.read()
    return ""


def has_processes(unit):
    """The group of a template's instance lies in a slice of its own."""
    slices = ("system.slice", f"system.slice/system-{unit.partition('@')[0]}.slice")
    for name in slices:
        for group, _subgroups, _files in os.walk(f"/sys/fs/cgroup/{name}/{unit}.service"):
            if any(map(can_run, read(f"{group}/cgroup.threads").split())):
                return True
    return False


def can_run(thread):
    """A killed process that hangs on its disk never runs its program again."""
    masks = re.findall(r"(?:SigPnd|ShdPnd):\s*(\w+)", read(f"/proc/{thread}/status"))
    return bool(masks) and not any(int(mask, 16) & SIGKILL_BIT for mask in masks)


def holdings(services, devices):
    """`devices` keeps the number of each disk, whose file can go away while it is still mounted."""
    addresses = re.findall(r"(\S+)\n +/32 host LOCAL", read("/proc/net/fib_trie"))
    mounted = [line.split()[2] for line in read("/proc/self/mountinfo").splitlines()]
    for name, address, disk, units in services:
        with contextlib.suppress(OSError):
            number = os.stat(disk).st_rdev
            devices[name] = f"{os.major(number)}:{os.minor(number)}"
        if address in addresses:
            yield f"{name}:address"
        if devices.get(name) in mounted:
            yield f"{name}:mount"
        if any(map(has_processes, units)):
            yield f"{name}:processes"


if __name__ == "__main__":
    known_devices = {}
    for _question in sys.stdin:
        print(*holdings(json.loads(sys.argv[1]), known_devices), flush=True)

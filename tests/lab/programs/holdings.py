"""Says what this node's kernel has of each service. `watch.py` asks by lines of JSON, and gets such lines.

An answer is `{"web:address": [""], "web:nginx": ["812@4410"]}`: each part that the node has, with the oldest
process of each of its programs. It starts no program and writes no file, so it costs a slow machine little,
and it works with a full or a hung disk.
"""

import contextlib
import glob
import json
import os
import re
import sys

SIGKILL_BIT = 1 << 8
START_TIME = 19  # the position in a process's `stat`, after its name
THERE = [""]  # for a part that is no program


def read(path):
    with contextlib.suppress(OSError), open(path, errors="replace") as file:
        return file.read()
    return ""


def can_run(thread):
    """A killed process that hangs on its disk never runs its program again."""
    masks = re.findall(r"(?:SigPnd|ShdPnd):\s*(\w+)", read(f"/proc/{thread}/status"))
    return bool(masks) and not any(int(mask, 16) & SIGKILL_BIT for mask in masks)


def oldest(threads):
    """Return a list with a name for the oldest thread that can run; an empty list without one."""
    stats = {int(thread): read(f"/proc/{thread}/stat").rpartition(")")[2].split() for thread in threads}
    for start, thread in sorted((int(stat[START_TIME]), thread) for thread, stat in stats.items() if stat):
        if can_run(thread):
            return [f"{thread}@{start}"]
    return []


def programs_of(unit):
    """The group of a template's instance lies in a slice of its own."""
    name = unit if unit.endswith(".scope") else f"{unit}.service"
    for folder in ("system.slice", f"system.slice/system-{unit.partition('@')[0]}.slice"):
        for top in sorted(glob.glob(f"/sys/fs/cgroup/{folder}/{name}")):
            threads = "".join(read(f"{group}/cgroup.threads") for group, _subgroups, _files in os.walk(top))
            yield from oldest(threads.split())


def command_lines():
    pids = filter(str.isdigit, os.listdir("/proc"))
    return {pid: read(f"/proc/{pid}/cmdline").replace("\0", " ").strip() for pid in pids}


def holdings(services, networks, devices):
    """`devices` keeps the number of each disk, whose file can go away while it is still mounted."""
    addresses = re.findall(r"(\S+)\n +/32 host LOCAL", read("/proc/net/fib_trie"))
    mounted = [line.split()[2] for line in read("/proc/self/mountinfo").splitlines()]
    lines = command_lines() if any(service["commands"] for service in services) else {}
    held = {f"{address}:address": THERE for address in addresses if address.rpartition(".")[0] in networks}
    for service in services:
        name, disk = service["name"], service["disk"]
        with contextlib.suppress(OSError):
            number = os.stat(disk).st_rdev
            devices[disk] = f"{os.major(number)}:{os.minor(number)}"
        if service["address"] in addresses:
            held[f"{name}:address"] = THERE
        if devices.get(disk) in mounted or (service["counts_hidden_mounts"] and is_open(disk)):
            held[f"{name}:mount"] = THERE
        for unit in service["units"]:
            held[f"{name}:{unit}"] = list(programs_of(unit))
        for command in service["commands"]:
            held[f"{name}:{command}"] = oldest(pid for pid, line in lines.items() if re.match(command, line))
    return {part: programs for part, programs in held.items() if programs}


def is_open(disk):
    """Tell whether the kernel has the ext4 of a disk open, in any namespace or after a lazy unmount."""
    return os.path.exists(f"/sys/fs/ext4/{os.path.basename(os.path.realpath(disk))}")


if __name__ == "__main__":
    known_devices = {}
    for question in sys.stdin:
        print(json.dumps(holdings(*json.loads(question), known_devices)), flush=True)

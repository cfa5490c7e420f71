"""What does a node cost that has nothing to do but to run its services and to beat?"""

from __future__ import annotations

import os
import statistics
import time
from dataclasses import dataclass

from clusters import Cluster
from lab import Node
from machine import Machine
from programs import node_init
from takeover import now_s
from wire import Wire

SETTLE_S = 65.0
"""What a cluster does once, as it begins, is no part of it: a minute later ours reads its files again."""
TICKS_PER_S = os.sysconf("SC_CLK_TCK")
WRITES_FIELD = 4
"""Writes completed, in a block device's stat file: the kernel's Documentation/block/stat.rst."""


@dataclass(frozen=True)
class IdleCost:
    """What one node used, all its processes together.

    Args:
        cpu_percent: of one processor.
        pss_mib: memory, pages shared with others counted in parts.
        rss_mib: memory, shared pages counted in full in each process: the upper bound.
        bytes_per_s, packets_per_s: sent on its cables, IP packets or UDP payloads.
        beat_bytes: median of a beat's size.
        disk_writes_per_s: writes to the shared disk; 0 without one.
        stored_bytes_per_s: bytes on their way to any disk, the shared one too.
    """

    cpu_percent: float
    pss_mib: float
    rss_mib: float
    bytes_per_s: float
    packets_per_s: float
    beat_bytes: float
    disk_writes_per_s: float
    stored_bytes_per_s: float


@dataclass(frozen=True)
class _Used:
    """What a node had used by a moment: processor time, writes to the shared disk, bytes written."""

    cpu_s: float
    disk_writes: int
    written_bytes: int


def measure(cluster: Cluster, for_s: float) -> dict[str, IdleCost]:
    """Watch the nodes, all at once, while they are left alone; returns what each cost, by name."""
    time.sleep(SETTLE_S)
    nodes = cluster.lab.nodes
    before = {node.name: _used(cluster, node) for node in nodes}
    began = now_s()
    with Wire(cluster.lab.switch.machine) as wire:
        time.sleep(for_s)
    took_s = now_s() - began
    after = {node.name: _used(cluster, node) for node in nodes}
    return {
        node.name: _cost(cluster, node, before[node.name], after[node.name], took_s, wire) for node in nodes
    }


def _used(cluster: Cluster, node: Node) -> _Used:
    return _Used(_cpu_s(node.machine), _disk_writes(cluster, node), _written_bytes(node.machine))


def _cost(cluster: Cluster, node: Node, before: _Used, after: _Used, took_s: float, wire: Wire) -> IdleCost:
    frames = [f for f in wire.frames if f.node == node.number and f.kind == cluster.frames]
    memory = _memory_mib(node.machine)
    return IdleCost(
        cpu_percent=100 * (after.cpu_s - before.cpu_s) / took_s,
        pss_mib=memory["Pss"],
        rss_mib=memory["Rss"],
        bytes_per_s=sum(f.size_bytes for f in frames) / took_s,
        packets_per_s=len(frames) / took_s,
        beat_bytes=statistics.median(f.size_bytes for f in frames) if frames else 0.0,
        disk_writes_per_s=(after.disk_writes - before.disk_writes) / took_s,
        stored_bytes_per_s=(after.written_bytes - before.written_bytes) / took_s,
    )


def _processes(machine: Machine) -> dict[int, str]:
    """Return the processes of a node but its process 1, which is the lab's."""
    return node_init.descendants(machine.pid)


def _cpu_s(machine: Machine) -> float:
    """Return the processor time of a node, that of ended children included."""
    total = 0
    for pid in [*_processes(machine), machine.pid]:
        try:
            with open(f"/proc/{pid}/stat") as file:
                fields = file.read().rpartition(")")[2].split()
        except OSError:  # it ended: its time is in its parent's
            continue
        total += sum(int(field) for field in fields[11:15])
    return total / TICKS_PER_S


def _memory_mib(machine: Machine) -> dict[str, float]:
    total = {"Pss": 0.0, "Rss": 0.0}
    for pid in _processes(machine):
        try:
            with open(f"/proc/{pid}/smaps_rollup") as file:
                for line in file:
                    word = line.split(":")[0]
                    if word in total:
                        total[word] += int(line.split()[1]) / 1024
        except OSError:  # it ended
            continue
    return total


def _written_bytes(machine: Machine) -> int:
    """Return the bytes that the node's living processes sent towards block devices, its shared disk too."""
    total = 0
    for pid in _processes(machine):
        try:
            with open(f"/proc/{pid}/io") as file:
                total += sum(int(line.split()[1]) for line in file if line.startswith("write_bytes"))
        except OSError:
            continue
    return total


def _disk_writes(cluster: Cluster, node: Node) -> int:
    if not cluster.with_disk:
        return 0
    device = cluster.lab.disk.device_of(node.name).rpartition("/")[2]
    with open(f"/sys/block/{device}/stat") as file:
        return int(file.read().split()[WRITES_FIELD])

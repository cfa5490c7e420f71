"""How long does the same work take without cluster software? That is the physical limit.

A shell script waits on the spare node, and starts a service when its name arrives in a FIFO. In a move, the
script that has stopped the service writes the name. After a power cut the benchmark writes it, at the end of
the timeout. Nothing is checked, proven or recorded.
"""

from __future__ import annotations

import os
import shlex
import time

from tests.bench.bench_service import BenchService
from tests.bench.clusters import READY_LIMIT_S, Cluster, now_s
from tests.bench.container import WithEngine
from tests.bench.figures import NO_CLUSTER
from tests.bench.outage import LargeLab, UsersLab
from tests.bench.wire import Wire
from tests.lab.lab import Node
from tests.nodes import LabError

LOAD_S = 0.5
"""The time that a waiting script gets to load its programs."""


class PlainScripts(Cluster):
    """The services of `bench_service`."""

    name = NO_CLUSTER

    def __init__(self, count: int, timeout_s: float) -> None:
        super().__init__(count, timeout_s)
        self._orders = self.lab.workdir / "orders"
        os.mkfifo(self._orders)
        self._ordered_at = 0.0
        for name in self.services:
            self.lab.add_service(BenchService(name, self.stamps.fifo))

    @classmethod
    def version(cls) -> str:
        """There is no software."""
        return ""

    def _start_script(self) -> str:
        launcher = self.lab.script_of("$name")
        return f"while read -r name; do {launcher} start & done <{self._orders}; wait"

    def _stop_script(self) -> str:
        launcher = self.lab.script_of("$name")
        return f"for name in {' '.join(self.services)}; do {launcher} stop; echo $name; done >{self._orders}"

    def _wait_for_order(self, node: Node) -> None:
        node.daemon = node.spawn(["sh", "-euc", self._start_script()])

    def _order_start(self) -> None:
        self._ordered_at = now_s()
        self._orders.write_text("\n".join(self.services) + "\n")

    def begin(self) -> None:
        """Start all services on n1."""
        self._wait_for_order(self.lab.node("n1"))
        self._order_start()
        self.start_node("n2")

    def start_node(self, name: str) -> None:
        """Have a node wait for its order, once the other node's script has ended."""
        owner = self.lab.peer_of(name)
        if owner.daemon.wait(READY_LIMIT_S) != 0:
            raise LabError(f"the script on {owner.name} has failed")
        self._wait_for_order(self.lab.node(name))
        time.sleep(LOAD_S)

    def after_power_cut(self) -> None:
        """Order the start when the timeout is over."""
        time.sleep(self.timeout_s)
        self._order_start()

    def timeout_ended_at(self, wire: Wire, dead: Node) -> float:
        """Return when the start was ordered."""
        return self._ordered_at

    def switch(self, node: Node) -> None:
        """Stop each service, and order its start."""
        node.spawn(["sh", "-euc", self._stop_script()])

    def stop_in_order(self, node: Node) -> None:
        """The same as a move."""
        self.switch(node)

    def after_switch(self, node: Node) -> None:
        """Have the node wait for its order."""
        self.start_node(node.name)


class PlainPage(PlainScripts):
    """The web page, with its addresses and file systems."""

    lab_class = UsersLab

    def __init__(self, timeout_s: float) -> None:
        super().__init__(0, timeout_s)

    def _acquire_script(self) -> str:
        lines = [f"read -r order <{self._orders}"]
        for address in self.lab.addresses:
            lines.append(f"ip address add {address}/24 dev eth0")
            lines.append(f"(busybox arping -U -c 1 -I eth0 {address} >/dev/null &)")
        for disk in self.lab.disks:
            lines.append(f"mount --mkdir -t ext4 {disk.path} {disk.place} &")
        return "\n".join([*lines, "wait"])

    def _release_script(self) -> str:
        lines = [f"umount {disk.place}" for disk in self.lab.disks]
        lines += [f"ip address delete {address}/24 dev eth0" for address in self.lab.addresses]
        return "\n".join([*lines, f"echo >{self._orders}"])

    def _launcher_lines(self, verb: str) -> list[str]:
        return [f"{disk.place}/launcher {verb}" for disk in self.lab.disks[: self.lab.size.pages]]

    def _start_script(self) -> str:
        return "\n".join([self._acquire_script(), *self._launcher_lines("start")])

    def _stop_script(self) -> str:
        return "\n".join([*self._launcher_lines("stop"), self._release_script()])


class LargePlainPage(PlainPage):
    """The same with the larger service."""

    lab_class = LargeLab


class PlainDocker(WithEngine, PlainPage):
    """The container and its engine."""

    def _start_script(self) -> str:
        # The pipe lets Python load before the order comes.
        return f"({self._acquire_script()}) | {shlex.join(self.engine_command('wait', 'engine', 'start'))}"

    def _stop_script(self) -> str:
        return f"{shlex.join(self.engine_command('stop'))}\n{self._release_script()}"

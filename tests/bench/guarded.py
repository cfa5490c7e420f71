"""What makes sure that a silent node is dead, before its services start on the other one?

The same clusters as in `clusters` and `pacemaker`, with a device that switches nodes off: the lab's power
strip, by the same agent for all. It cuts the power at once, so what is measured is the software, and what it
takes to run an agent. Where both nodes could switch each other off, one of them waits. That wait is
configured, so it is left out for all software.
"""

from __future__ import annotations

from typing import Mapping

from opensvc_hb.core.queries.fence_turns import MARGIN_S
from tests.bench.clusters import BenchLab, Opensvc, OpensvcWithDisk
from tests.bench.pacemaker import Pacemaker
from tests.bench.wire import Wire
from tests.lab.lab import Node
from tests.lab.power_strip import WITHIN_S, PowerStrip
from tests.lab.vote_lab import VoteLab
from tests.nodes import LabError

LEAD_S = 1.0

_DEVICE = (
    '<primitive id="strip" class="stonith" type="fence_strip"><instance_attributes id="strip-options">'
    '<nvpair id="strip-1" name="pcmk_host_list" value="n1 n2"/>'
    '<nvpair id="strip-2" name="pcmk_host_argument" value="plug"/>'
    "</instance_attributes></primitive>"
)
_PRIORITY = (
    '<meta_attributes id="{name}-meta"><nvpair id="{name}-priority" name="priority" value="1"/>'
    "</meta_attributes>"
)


class LabWithEtcd(BenchLab, VoteLab):
    """The benchmarks' lab, and a third machine."""


class OpensvcWithEtcd(Opensvc):
    """opensvc_hb, over two networks, with its lease in an etcd on a third machine."""

    name = "opensvc_hb with etcd"
    with_disk = True
    lab_class = LabWithEtcd


class WithStrip:
    """Part of a cluster: its nodes hang on a power strip while `begin` has been called and it is open."""

    def begin(self) -> None:
        """The same, with power."""
        self._strip = PowerStrip(self.lab)
        self._strip.__enter__()
        super().begin()

    def __exit__(self, *exception: object) -> None:
        strip = getattr(self, "_strip", None)
        if strip is not None:
            strip.__exit__(*exception)
        super().__exit__(*exception)

    def return_node(self, name: str) -> None:
        """Boot a node that was powered off, and give it power first.

        Raises:
            LabError: the device did not do that, so something else was measured.
        """
        if self._strip.switched_off[-1:] != [name]:
            raise LabError(f"{name} was not switched off")
        self.lab.boot(name)
        self._strip.plug_in(self.lab.node(name))
        self.start_node(name)


class OpensvcWithDevice(WithStrip, Opensvc):
    """opensvc_hb, over two networks; a silent node is switched off first."""

    name = "opensvc_hb with device"

    def _settings(self) -> str:
        return self._strip.sections()

    def timeout_ended_at(self, wire: Wire, dead: Node) -> float:
        """The strip still reports a killed node as on, so the second node waits for the first one's turn."""
        turn_s = WITHIN_S + MARGIN_S if dead.name == "n1" else 0.0
        return super().timeout_ended_at(wire, dead) + turn_s


class OpensvcWithBoth(WithStrip, OpensvcWithDisk):
    """opensvc_hb with a shared disk, too: its lease tells who goes first, so nobody waits."""

    name = "opensvc_hb with disk and device"

    def _settings(self) -> str:
        return self._strip.sections()


class PacemakerWithDevice(WithStrip, Pacemaker):
    """Pacemaker as it is meant to be run, with a stonith resource."""

    name = "pacemaker with device"
    options: Mapping[str, str] = {  # a Mapping
        "stonith-enabled": "true",
        "stonith-action": "off",
        "startup-fencing": "false",
        "no-quorum-policy": "ignore",
        "priority-fencing-delay": f"{LEAD_S:g}s",
    }
    devices = _DEVICE
    meta = _PRIORITY

    def _launch(self, node: Node) -> None:
        """It looks for agents in one folder only."""
        layers = f"lowerdir={self._strip.tools}:/usr/sbin"
        node.run(["mount", "-t", "overlay", "overlay", "-o", layers, "/usr/sbin"]).check()
        super()._launch(node)

    @property
    def detection_s(self) -> float:
        """The node that ran nothing lets the other one go first."""
        return self.timeout_s + LEAD_S

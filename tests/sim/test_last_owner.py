"""Why the last owner of a replicated disk does not start alone after a power cut.

Two histories leave deb1's store and the witness exactly alike. In one, deb1's replica
has every write; in the other, deb2 has written on. So no rule that reads only these two can be right in both.
"""

from __future__ import annotations

from opensvc_hb.sim.scenarios.script import ScriptRunner
from tests.conversation import parse_spec
from tests.sim.schedules import SCENE


class History:
    """deb1 has run svc1, and has just lost its power."""

    def __init__(self):
        spec = parse_spec(f"{SCENE} copies_s=0.1".split())
        self.world, network = spec.world()
        self._script = ScriptRunner(self.world, network, spec.all_services(), is_honest=True)
        for line in ("boot deb1", "boot deb2", "unfreeze svc1 on deb1", "unfreeze svc1 on deb2"):
            self.do(line, 3)
        assert self.world.nodes_running("svc1") == ["deb1"]
        self.do("kill deb1")

    def do(self, line, then_s=0.0):
        self._script.do(line)
        self.world.run(then_s)

    def evidence(self):
        (witness,) = self.world.disks.values()
        return self.world.hosts["deb1"].stored, dict(witness.slots)

    def writes_only_on_deb2(self):
        return self.world.replicas._replicas["deb2", "svc1"].solo_writes


def test_witness_does_not_show_a_takeover_if_it_stops_taking_writes_just_before_it():
    harmless = History()
    taken_over = History()
    for history in (harmless, taken_over):
        history.world.run(4)
        history.do("disk deb2 readonly")
    taken_over.world.run(4)
    for history in (harmless, taken_over):
        history.do("kill deb2", 1)
    assert harmless.evidence() == taken_over.evidence()
    assert harmless.writes_only_on_deb2() == 0 < taken_over.writes_only_on_deb2()

    taken_over.do("boot deb1", 20)
    assert taken_over.world.hosts["deb1"].is_on
    assert taken_over.world.nodes_running("svc1") == []
    assert taken_over.world.replicas.errors == []

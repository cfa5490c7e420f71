"""Each thread of a daemon raises, hangs, and lacks processes and descriptors. `SEED=N` draws another mix."""

import json
import os
import random
import sys
from pathlib import Path

import pytest

from opensvc_hb.daemon.alarms.sources import SOURCE_EFFECTS
from tests.lab.lab_config import ProbeService

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]

SICK_DAEMON = Path(__file__).parents[1] / "programs/sick_daemon.py"
FINDING_OF = {
    "raise": "source-fails",
    "hang": "source-late",
    "processes": "cannot-fork",
    "descriptors": "source-fails",
}


def draw_rounds(seed, names):
    """Return the faults of each round. Without both `control` and `reports`, nobody could ask the node."""
    draw = random.Random(seed)
    rounds = [{}, {}, {}, {}]
    fixed_places = {"control": rounds[:2], "reports": rounds[2:]}
    for name in names:
        first, second = draw.sample(fixed_places.get(name, rounds), 2)
        first[name] = "raise"
        second[name] = "hang"
    rounds += [{"node": "processes"}, {"node": "descriptors"}]
    draw.shuffle(rounds)
    return rounds


def shows(witness, faults):
    found = {(each["node"], each["id"], each["subject"]) for each in witness.status()["findings"]}
    return all(
        ("n1", FINDING_OF[fault], "" if name == "node" else name) in found for name, fault in faults.items()
    )


def notified(node):
    return (node.root / "notified").read_text().splitlines()


def test_daemon_survives_reports_and_overcomes_each_fault_of_each_source(lab):
    seed = int(os.environ.get("SEED") or 1)
    lab.configure(8.0, [ProbeService("web")])
    n1, n2 = lab.nodes
    n1.write("notified", "")
    n1.write("notify", f'#!/bin/sh\necho "$OPENSVC_EVENT $OPENSVC_ALARM" >>{n1.root}/notified\n', 0o755)
    n1.write("etc/opensvc/hb/conf.d/notify.conf", f"[hb]\nnotify = {n1.root}/notify\n")
    n1.write("faults", "{}")
    n1.daemon = n1.spawn([sys.executable, str(SICK_DAEMON), str(n1.root / "faults")])
    n2.start_daemon()
    lab.wait(n1.daemon_answers, "n1 answers")
    lab.hand_over("web")
    names = sorted((n1.root / "faults.names").read_text().split())
    # A node in a directory watches neither writes nor systemd, and only an installed agent has screens.
    assert {*names, "writes", "systemd", "agent-screens"} == set(SOURCE_EFFECTS)

    def is_well():
        return all(node.status()["verdict"]["level"] == "well" for node in lab.nodes)

    lab.wait(is_well, "all is well")
    for faults in draw_rounds(seed, names):
        print(f"SEED={seed}: {faults}")
        n1.write("faults", json.dumps(faults))
        witness = n1 if "reports" in faults else n2
        lab.wait(lambda witness=witness, faults=faults: shows(witness, faults), "the verdict has each fault")
        n1.write("faults", "{}")
        lab.wait(is_well, "all has recovered", 120)
        assert n1.states("web") == {"n1": "STARTED", "n2": "STOPPED"}

    n2.kill()
    lab.wait(lambda: any(line.startswith("alarm peer-silent") for line in notified(n1)), "n1 still notifies")
    n1.write("faults", json.dumps({"node": "processes"}))
    lab.wait(lambda: shows(n1, {"node": "processes"}), "n1 cannot fork")
    assert n1.stop_daemon() == 0

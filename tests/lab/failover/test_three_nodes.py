"""Three nodes: a ring of pairs, and a service that each of them may run."""

import shutil
import sys
from pathlib import Path

import pytest

from tests import released
from tests.lab.lab import LIMIT_S
from tests.lab.lab_config import ProbeService
from tests.lab.ssh_node import SshNodes

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

RING = {"s12": ("n1", "n2"), "s23": ("n2", "n3"), "s31": ("n3", "n1"), "all": ("n1", "n2", "n3")}
TIMEOUT_S = 3.0


@pytest.fixture
def trio(lab_of_three):
    """Three nodes that run the ring, each service on the first node of its list."""
    lab = lab_of_three
    lab.configure(TIMEOUT_S, [ProbeService(name, nodes=nodes) for name, nodes in RING.items()])
    lab.start_daemons()
    for name, nodes in RING.items():
        for node in map(lab.node, nodes):
            lab.wait(lambda node=node, name=name: name in node.status()["services"], "the service is known")
            node.hbmgr("unfreeze", name).check()
        lab.wait_state(nodes[0], name, "STARTED")
    yield lab
    assert lab.overlaps() == [], lab.report()


def runs_on(lab, name):
    """The nodes that run a service, as its own log tells."""
    return sorted({span.node for span in lab.living(name)})


def test_services_of_each_failed_node_move_to_next_node_in_their_node_list(trio):
    trio.node("n1").kill()
    for name, node in (("s12", "n2"), ("s23", "n2"), ("s31", "n3"), ("all", "n2")):
        trio.wait(lambda name=name, node=node: runs_on(trio, name) == [node], f"{name} runs on {node}")
    trio.node("n3").kill()
    trio.hold(lambda: runs_on(trio, "all") == runs_on(trio, "s12") == ["n2"], TIMEOUT_S, "n2 goes on")
    assert runs_on(trio, "s31") == []


def test_switch_command_moves_service_to_next_node_or_to_named_node(trio):
    n1, n2, n3 = trio.nodes
    n2.hbmgr("freeze-stop", "all").check()
    n1.hbmgr("switch", "all").check()
    assert runs_on(trio, "all") == ["n3"]
    assert n3.svcmgr("-s", "all", "switch", "--to", "n2").status != 0
    n2.hbmgr("unfreeze", "all").check()
    n3.svcmgr("-s", "all", "switch", "--to", "n2").check()
    assert runs_on(trio, "all") == ["n2"]
    trio.wait(lambda: "next: n3, n1" in n2.hbmgr("status", "--all").check().out, "both spare nodes are ready")
    trio.isolate("n2")
    trio.wait(lambda: runs_on(trio, "all") == ["n1"], "the first of the list has it")
    trio.wait(lambda: runs_on(trio, "s23") == ["n3"], "and n3 the service of that pair")
    trio.reunite("n2")
    trio.wait(lambda: n2.states("all") == {"n1": "STARTED", "n2": "STOPPED", "n3": "STOPPED"}, "n2 is back")


def test_a_third_node_joins_an_upgraded_cluster_and_takes_over(lab_of_three, source_of):
    lab = lab_of_three
    lab.configure(TIMEOUT_S, [ProbeService("web")])
    n1, n2, n3 = lab.nodes
    for node in (n1, n2):
        node.runs_from(released.install(source_of(released.LAST), lab.workdir / f"{node.name}-installed"))
    whole = {name: (n1.root / "etc/opensvc/hb" / name).read_text() for name in ("nodes", "monitor")}
    for node in (n1, n2):
        for name, text in whole.items():
            lines = [line for line in text.splitlines(keepends=True) if not line.startswith("n3")]
            node.write(f"etc/opensvc/hb/{name}", "".join(lines))
        node.start_daemon()
    for node in (n1, n2):
        lab.wait(lambda node=node: set(node.states("web").values()) == {"FROZEN_STOP"}, "web is known")
    n1.hbmgr("unfreeze", "web").check()
    lab.wait_state("n1", "web", "STARTED")
    n2.hbmgr("unfreeze", "web").check()
    for node in (n2, n1):
        released.install(released.TOP, lab.workdir / f"{node.name}-installed")
        node.stop_daemon()
        node.start_daemon()
        lab.wait(
            lambda: n1.states("web") == n2.states("web") == {"n1": "STARTED", "n2": "STOPPED"}, "both hear"
        )
    for node in (n1, n2):
        for name, text in whole.items():
            node.write(f"etc/opensvc/hb/{name}", text)
        node.hbmgr("reload").check()
    n3.start_daemon()
    lab.add_service(ProbeService("web", nodes=("n1", "n3", "n2")))
    for node in lab.nodes:
        node.hbmgr("reload").check()
    lab.wait(lambda: "n3" in n1.states("web"), "n1 knows that n3 may run web")
    lab.wait(lambda: n3.states("web").get("n1") == "STARTED", "n3 knows where it runs")
    n3.hbmgr("unfreeze", "web").check()
    assert [span.node for span in lab.spans("web")] == ["n1"], "nothing has moved, nor begun anew"
    n1.kill()
    lab.wait(lambda: runs_on(lab, "web") == ["n3"], "the next one of the list has it")
    assert lab.overlaps() == [], lab.report()


def test_node_added_by_setup_command_can_receive_a_switched_service(lab_of_three):
    lab = lab_of_three
    for node in lab.nodes:
        node.machine.environment["PATH"] = f"{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
    ssh = SshNodes(lab)
    lab.configure(TIMEOUT_S, [ProbeService("web")])
    n1, n2, n3 = lab.nodes
    for node in lab.nodes:
        ssh.start(node)
    for path in ("hb/nodes", "hb/monitor", "hb/key", "web.env"):
        (n3.root / "etc/opensvc" / path).unlink(missing_ok=True)
    for node in (n1, n2):
        for name in ("nodes", "monitor"):
            lines = (node.root / "etc/opensvc/hb" / name).read_text().splitlines(keepends=True)
            node.write(f"etc/opensvc/hb/{name}", "".join(line for line in lines if not line.startswith("n3")))
        node.start_daemon()
    lab.wait(
        lambda: n1.states("web") == n2.states("web") == {"n1": "FROZEN_STOP", "n2": "FROZEN_STOP"}, "known"
    )
    n1.hbmgr("on", "web").check()
    assert "now start the daemon on n3" in n1.hbmgr("setup", "n3").check().out
    n3.start_daemon()
    assert "hear each other on every link" in n1.hbmgr("setup", "n3").check().out
    n1.svcmgr("-s", "web", "set", "--param", "DEFAULT.nodes", "--value", "n1 n2 n3").check()
    n1.svcmgr("-s", "web", "syncnodes", "--force").check()
    lab.wait(lambda: "n3" in n1.states("web"), "n1 knows that n3 may run web")
    n1.hbmgr("on", "web").check()
    lab.wait(lambda: n1.states("web")["n3"] == "STOPPED", "n3 can take it")
    n1.hbmgr("switch", "web", "--to", "n3").check()
    assert sorted(span.node for span in lab.spans("web")) == ["n1", "n3"]
    assert lab.overlaps() == [], lab.report()


def alarms(node):
    """What a node has to say that somebody should look at, in one line."""
    return " ".join(alarm["text"] for alarm in node.status()["alarms"])


def test_nodes_with_differing_config_files_run_service_on_one_node_only_and_report_difference(trio):
    n1, _, n3 = trio.nodes
    alone = ProbeService("all", nodes=("n3",)).env_text(trio.script_of("all"))
    n3.write("etc/opensvc/all.env", alone)
    monitor = (n3.root / "etc/opensvc/hb/monitor").read_text()
    n3.write("etc/opensvc/hb/monitor", monitor.replace(f" {TIMEOUT_S:g}\n", f" {TIMEOUT_S + 1:g}\n"))
    assert "that change is ignored" in n3.hbmgr("reload").err, "the old nodes hold on"
    n3.hbmgr("reload", "--force").check()
    trio.wait(lambda: "n3 has a newer version of all.env" in alarms(n1), "n1 names the service's file")
    assert "n3 has other files in /etc/opensvc/hb" in alarms(n1)
    trio.hold(lambda: runs_on(trio, "all") == ["n1"], TIMEOUT_S + 2, "it runs once")


def test_dead_node_can_be_replaced_and_another_node_removed_permanently(trio):
    n1, n2, n3 = trio.nodes
    n2.kill()
    trio.wait(lambda: runs_on(trio, "s23") == ["n3"], "n3 has the service of the dead one")
    shutil.rmtree(n2.root / "var")
    trio.boot("n2")
    n2.start_daemon()
    trio.wait(
        lambda: n2.states("all") == {"n1": "STARTED", "n2": "FROZEN_STOP", "n3": "STOPPED"}, "n2 is new"
    )
    for name in ("s12", "s23", "all"):
        n2.hbmgr("unfreeze", name).check()
    n1.hbmgr("leave").check()
    trio.wait(lambda: runs_on(trio, "all") == runs_on(trio, "s12") == ["n2"], "n2 has what n1 had")
    for name, nodes in {"s12": ("n2", "n3"), "s31": ("n3", "n2"), "all": ("n2", "n3")}.items():
        trio.add_service(ProbeService(name, nodes=nodes))
    for node in (n2, n3):
        for file in ("nodes", "monitor"):
            lines = (node.root / "etc/opensvc/hb" / file).read_text().splitlines(keepends=True)
            node.write(f"etc/opensvc/hb/{file}", "".join(line for line in lines if not line.startswith("n1")))
        node.hbmgr("reload", "--force").check()
    trio.wait(lambda: set(n3.status()["peers"]) == {"n2"}, "n1 is forgotten")
    n1.daemon.wait(LIMIT_S)
    n1.start_daemon()
    trio.wait(lambda: "n1 was removed" in alarms(n3), "n3 reports the removed node")
    n1.hbmgr("leave").check()
    n1.daemon.wait(LIMIT_S)
    (n1.root / "etc/opensvc/hb/key").unlink()
    assert "key: does not exist" in n1.hbmgr("daemon").err
    assert n1.svcmgr("-s", "all", "start").status != 0
    assert runs_on(trio, "all") == ["n2"]
    n3.hbmgr("unfreeze", "s12").check()
    n2.kill()
    trio.wait(lambda: runs_on(trio, "all") == ["n3"], "the last one has it")

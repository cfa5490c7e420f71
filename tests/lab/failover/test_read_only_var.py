"""A node whose /var has turned read-only says so on both nodes, takes services over, and gives them away."""

import pytest

from tests.lab.lease_scene import ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 4.0


def own_var(node):
    """Give a node a /var of its own, which turns read-only after an error, as ext4 does."""
    image, var = node.root.with_name(f"{node.name}-var.img"), node.root / "var"
    var.mkdir(exist_ok=True)
    with image.open("wb") as file:
        file.truncate(32 << 20)
    node.run(["mkfs.ext4", "-q", "-m", "0", str(image)]).check()
    node.run(["mount", "-o", "loop,errors=remount-ro", str(image), str(var)]).check()


def turn_read_only(node):
    """Report an error to the file system, by the switch that ext4 has for it."""
    script = 'd=$(findmnt -n -o SOURCE "$1"); echo test > "/sys/fs/ext4/${d##*/}/trigger_fs_error"'
    node.run(["sh", "-c", script, "sh", str(node.root / "var")]).check()
    assert node.run(["touch", str(node.root / "var/new")]).status != 0


def alarms_of(node):
    return [alarm["text"] for alarm in node.status()["alarms"]]


@pytest.mark.nightly
def test_node_with_read_only_var_directory_raises_alarm_and_still_takes_over(lab):
    n1, n2 = lab.nodes
    own_var(n2)
    ready(lab, TIMEOUT_S)
    turn_read_only(n2)
    lab.wait(
        lambda: any("var/lib/opensvc is read-only" in text for text in alarms_of(n2)),
        "n2 tells of its var",
    )
    lab.wait(lambda: any("kept only in memory" in text for text in alarms_of(n2)), "and of its store")
    lab.wait(lambda: any("start on n2" in text for text in alarms_of(n1)), "n1 tells of n2")
    assert n2.hbmgr("status", "--exit-code").status == 1
    checked = n2.hbmgr("check")
    assert checked.status == 1
    assert "services may fail to start" in checked.err
    n1.kill()
    lab.wait_state("n2", "web", "STARTED")
    lab.boot("n1")
    n1.start_daemon()
    lab.wait_state("n1", "web", "STOPPED")
    lab.wait(lambda: n2.states("web")["n1"] == "STOPPED", "n1 is heard, so the restart is agreed upon")
    n2.stop_daemon()
    n2.start_daemon()
    lab.wait_state("n2", "web", "STARTED")
    lab.wait(lambda: n2.states("web")["n1"] == "STOPPED", "n2 hears n1 again")
    n2.hbmgr("switch", "web").check()
    lab.wait_state("n1", "web", "STARTED")
    assert [span.node for span in lab.spans("web")] == ["n1", "n2", "n1"]
    assert lab.overlaps() == []

"""What no other test would notice of the lab: its borders, its judge of probes, and what it leaves behind."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lab.lab import Lab
from tests.lab.lab_config import ProbeService
from tests.lab.lease.resets import expect_reset
from tests.lab.probe_log import overlaps, spans
from tests.lab.random_use import has_lost_power
from tests.nodes import LabError
from tests.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


def python(*words):
    return [sys.executable, "-I", "-S", "-c", *words]


def ping(lab, source, target, cable):
    number = lab.node(target).number
    address = lab.switch.address(number, cable)
    return lab.node(source).run(["ping", "-n", "-c", "1", "-W", "1", address]).status == 0


def probe(lab, service, node, verb):
    script = lab.workdir / "services" / service
    return lab.node(node).run([str(script), verb])


def test_lab_nodes_reach_each_other_on_each_network_but_nothing_outside_the_lab(lab):
    for cable in ("eth1", "eth2"):
        assert ping(lab, "n1", "n2", cable)
        assert ping(lab, "n2", "n1", cable)
    assert "unreachable" in lab.node("n1").run(["ping", "-c", "1", "-W", "1", "192.0.2.1"]).err


def test_cut_network_cable_stays_cut_after_lab_node_reboots(lab):
    lab.cut("n1", "eth2")
    lab.node("n1").kill()
    lab.boot("n1")
    lab.wait(lambda: ping(lab, "n2", "n1", "eth1"), "eth1 is up after the boot")
    assert not ping(lab, "n2", "n1", "eth2")
    lab.heal("n1", "eth2")
    lab.wait(lambda: ping(lab, "n2", "n1", "eth2"), "eth2 is back")


WRITE_UNTIL_REFUSED = """
import mmap, os, sys
disk = os.open(sys.argv[1], os.O_RDWR | os.O_DIRECT)
buffer = mmap.mmap(-1, 4096)
buffer[0] = int(sys.argv[2])
while True:
    os.pwrite(disk, buffer, 0)
"""


def test_shared_disk_keeps_its_size_when_it_fails_during_a_write(lab):
    """A write in flight does not land behind the disk's end. Nodes warn if their disks differ in size."""
    image = lab.disk.image
    size = image.stat().st_size
    for number in range(1, 11):
        writer = lab.node("n1").spawn(python(WRITE_UNTIL_REFUSED, str(lab.disk.path), str(number)))
        lab.wait(lambda number=number: image.read_bytes()[0] == number, "n1 writes")
        lab.disk.fail("n1")
        assert writer.wait(5) == 1
        lab.disk.mend("n1")
        assert image.stat().st_size == size


def test_lab_closes_despite_hung_disk(workdir, needs_root):
    interfaces = set(os.listdir("/sys/class/net"))
    lab = Lab(workdir, hangable=["n1"])
    lab.disk.hang("n1")
    lab.node("n1").spawn(python(WRITE_UNTIL_REFUSED, str(lab.disk.path), "1"))
    lab.wait(lambda: "D" in lab.node("n1").machine.processes().values(), "the writer is in state D")
    lab.close()
    assert_nothing_left(workdir, interfaces)


def test_request_during_the_reset_of_a_lab_node_fails_as_a_loss_of_power(lab):
    """The judge of random use tells such a failure from a fault, at whatever moment the reset comes."""
    expect_reset()  # the test orders it
    node = lab.node("n1")
    for _ in range(10):
        node.spawn(python("import ctypes; ctypes.CDLL(None).reboot(0x01234567)"))
        with pytest.raises(LabError) as raised:
            ask_until_refused(node)
        assert has_lost_power(node, raised.value)
        lab.wait(lambda: node.machine.was_reset, "the machine is gone")
        lab.boot("n1")


def ask_until_refused(node):
    """Send one request after the other; the first one that fails raises its error."""
    for _ in range(100_000):
        node.run(["true"])


def test_dummy_service_logs_on_which_node_it_ran(lab):
    lab.add_service(ProbeService("web"))
    assert probe(lab, "web", "n1", "status").status == 1
    assert probe(lab, "web", "n1", "start").check().out == "up\n"
    assert probe(lab, "web", "n1", "start").check().out == "already up\n"
    assert probe(lab, "web", "n1", "status").status == 0
    assert probe(lab, "web", "n2", "status").status == 1
    probe(lab, "web", "n1", "stop").check()
    probe(lab, "web", "n2", "start").check()
    assert [(span.node, span.stopped) for span in lab.spans("web")] == [("n1", True), ("n2", False)]
    assert lab.overlaps() == []
    probe(lab, "web", "n1", "start").check()
    lab.wait(lambda: lab.overlaps("web") and lab.overlaps("web")[0].seconds > 0.2, "an overlap")
    assert {span.node for span in lab.living("web")} == {"n1", "n2"}
    lab.node("n1").kill()
    assert not lab.spans("web")[-1].stopped


def test_dummy_service_log_shows_gap_during_node_pause_and_still_detects_double_run(tmp_path):
    log = tmp_path / "log"
    lines = [(1.0, "n1", "a", "started"), (1.2, "n1", "a", "alive"), (2.0, "n2", "b", "started")]
    lines += [(x / 10, "n2", "b", "alive") for x in range(21, 60)] + [(5.0, "n1", "a", "alive")]
    lines += [(5.2, "n1", "a", "stopped")]
    log.write_text("".join(f"{at} {node} web {run} 7 {word}\n" for at, node, run, word in lines))
    assert [round(overlap.seconds, 1) for overlap in overlaps(log)] == [3.2]
    assert [round(overlap.seconds, 1) for overlap in overlaps(log, pause_s=1.0)] == [0.2]
    assert len(spans(log, pause_s=1.0)) == 3


def test_wait_timeout_in_lab_test_prints_log_of_every_node(lab):
    lab.node("n2").spawn(["echo", "last words of n2"]).wait(5)
    with pytest.raises(LabError, match=r"the moon(.|\n)*last words of n2"):
        lab.wait(lambda: False, "the moon", limit_s=0.1)


def test_closing_lab_leaves_no_process_mount_or_loop_device(workdir, needs_root):
    interfaces = set(os.listdir("/sys/class/net"))
    lab = Lab(workdir)
    lab.node("n1").spawn(["sleep", "1000"])
    lab.node("n1").pause()
    pids = [pid for node in lab.nodes for pid in (*node.machine.processes(), node.machine.pid)]
    pids.append(lab.switch.machine.pid)
    lab.close()
    assert not any(Path(f"/proc/{pid}/stat").exists() for pid in pids)
    assert_nothing_left(workdir, interfaces)


def test_killed_test_process_leaves_no_lab_process_or_device(workdir, needs_root):
    interfaces = set(os.listdir("/sys/class/net"))
    script = (
        "import sys, time; from tests.lab.lab import Lab; lab = Lab(sys.argv[1], hangable=['n1'])\n"
        "lab.node('n1').spawn(['sleep', '1000']); lab.disk.hang('n1')\n"
        "lab.node('n1').spawn(['dd', 'if=/dev/zero', f'of={lab.disk.path}', 'bs=512', 'oflag=direct'])\n"
        "lab.wait(lambda: 'D' in lab.node('n1').machine.processes().values(), 'dd hangs')\n"
        "print(lab.node('n1').machine.pid, flush=True)\n"
        "sys.stdin.read()\n"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, str(workdir)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
    ) as maker:
        pid = int(maker.stdout.readline())
        assert Path(f"/proc/{pid}/stat").exists()
        maker.kill()
    wait_for(lambda: not Path(f"/proc/{pid}/stat").exists(), "the node ends with the test")
    assert_nothing_left(workdir, interfaces)


def assert_nothing_left(workdir, interfaces):
    """The kernel lets go of loop devices in its own time, so wait for that."""
    attached = ["losetup", "-j", workdir / "shared-disk.img"]
    wait_for(lambda: not subprocess.run(attached, capture_output=True).stdout, "no loop device remains")
    running = ["pgrep", "-f", str(workdir)]
    wait_for(lambda: not subprocess.run(running, capture_output=True).stdout, "no process remains")
    assert str(workdir) not in Path("/proc/self/mountinfo").read_text()
    assert set(os.listdir("/sys/class/net")) == interfaces

"""The guardian's parts: its protocol, finding holdings, resets, and its client in the daemon."""

import contextlib
import errno
import ipaddress
import itertools
import os
import queue
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.client import with_address
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import LeasePolicy, Link, LinkType, Policies, Service
from opensvc_hb.core.model.events import ActionResult, GuardianActed
from opensvc_hb.core.model.guardian_schedule import GuardOrder
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.daemon.configuration.composing import Loaded, combine, compose_config
from opensvc_hb.daemon.configuration.files import ClusterFiles, _missing_slot_errors
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.executor import EffectExecutor
from opensvc_hb.guardian import client, wire
from opensvc_hb.guardian import log as guardian_log
from opensvc_hb.guardian.client import LOST, Guardian, GuardianConnection
from opensvc_hb.guardian.reset import HOST_PID_NS_INODE, Machine, Resetter
from opensvc_hb.guardian.server import ACCEPT_RETRY_S, GuardianServer
from opensvc_hb.guardian.supervisor import FoundGuardian, GuardianSupervisor
from opensvc_hb.linux.managers.libvirt_files import machine_processes
from opensvc_hb.linux.network.addresses import (
    InterfaceAddress,
    IpRecord,
    NetState,
    record_path,
    write_record,
)
from opensvc_hb.linux.process.table import Process, list_processes, list_user_processes
from opensvc_hb.linux.tracking import service_processes as processes_module
from opensvc_hb.linux.tracking.service_processes import (
    ServiceProcess,
    ServiceProcesses,
    flock_holders,
    service_of_cgroup,
)
from opensvc_hb.linux.tracking.still_held import NodeHoldings, describe
from opensvc_hb.node.finding.file_errors import (
    service_error,
)
from opensvc_hb.node.ownership import Holding, HoldingKind, action_tags, container_notes, without_tags
from opensvc_hb.node.paths import Root
from opensvc_hb.runner.client.api import DeclaredServices, QueryFailed
from tests.unit.child_python import REPOSITORY, run_python, unshare
from tests.unit.fake_watchdog import FakeWatchdog
from tests.unit.guardian_site import short_of_descriptors
from tests.waiting import LIMIT_S, wait_for

# -- words ----------------------------------------------------------------------------------------

texts = st.text(st.characters(blacklist_characters="\0", blacklist_categories=["Cs"]), max_size=12)
names = texts.filter(bool)
seconds = st.floats(0, 1e9)
orders = st.builds(
    GuardOrder,
    seconds,
    st.floats(0.001, 1e6),
    st.lists(st.tuples(names, names), max_size=4, unique_by=lambda pair: pair[0]).map(tuple),
    st.lists(texts, max_size=3).map(tuple),
)
numbers = st.integers(0, 1 << 40)
holdings = st.builds(Holding, st.sampled_from(HoldingKind), names)
requests = st.one_of(
    st.just(wire.Hello()),
    st.builds(
        wire.Know,
        numbers,
        st.lists(texts, max_size=3).map(tuple),
        texts,
        st.dictionaries(texts, texts, max_size=3),
        texts,
        texts,
        st.dictionaries(names, st.lists(holdings, max_size=3).map(tuple), max_size=3),
    ),
    st.builds(wire.Ordered, numbers, orders),
    st.builds(wire.Renewed, numbers, seconds),
)
deeds = st.builds(wire.Acted, st.lists(texts, max_size=3).map(tuple), texts, st.booleans())
answers = st.one_of(
    st.builds(wire.Greeting, numbers, texts, st.none() | orders, st.lists(deeds, max_size=2).map(tuple)),
    st.builds(wire.Done, numbers),
    st.builds(wire.Refusal, numbers, texts),
    deeds,
)


@pytest.mark.slow
@given(requests)
def test_daemon_requests_survive_encode_and_decode(request_):
    line = wire.encode(request_)
    assert (line.count(b"\n"), wire.read_request(line)) == (1, request_)


@pytest.mark.slow
@given(answers)
def test_guardian_messages_survive_encode_and_decode(answer):
    assert wire.read_answer(wire.encode(answer)) == answer


@given(st.binary(max_size=200))
def test_malformed_message_is_refused_with_reason(line):
    for read in (wire.read_request, wire.read_answer):
        with pytest.raises(wire.WireError) as refused:
            read(line)
        assert str(refused.value)


def test_unknown_resource_kind_from_later_release_is_skipped():
    known = Holding(HoldingKind.ADDRESS, "192.0.2.1")
    know = wire.Know(1, ("stop",), "/", {}, "none", "", {"svc1": (known,)})
    line = wire.encode(know).replace(b'[["ADDRESS"', b'[["QUORUM","q"],["ADDRESS"')
    assert wire.read_request(line) == know


# -- what is held ---------------------------------------------------------------------------------

MOUNTS = r"""22 1 0:20 / / rw - ext4 /dev/vda rw
40 22 253:3 / /srv/with\040space rw,noatime shared:1 - xfs /dev/mapper/web rw
"""


def node(tmp_path, addresses=("192.0.2.10", "::1")):
    """A node with two mounts, two addresses, one volume group, one loop device."""
    (tmp_path / "self").mkdir()
    (tmp_path / "self/mountinfo").write_text(MOUNTS)
    block = tmp_path / "block"
    for device, uuid, name in (("dm-0", "LVM-abc", "my--vg-lv0"), ("dm-1", "mpath-x", "plain-disk")):
        (block / device / "dm").mkdir(parents=True)
        (block / device / "dm/uuid").write_text(f"{uuid}\n")
        (block / device / "dm/name").write_text(f"{name}\n")
    (block / "loop0/loop").mkdir(parents=True)
    (block / "loop0/loop/backing_file").write_text("/images/a.img\n")
    (block / "loop1").mkdir()
    (tmp_path / "spl/kstat/zfs/tank").mkdir(parents=True)
    places = tuple(InterfaceAddress("eth0", ipaddress.ip_address(text), 24, False) for text in addresses)
    return NodeHoldings(str(tmp_path), str(tmp_path), str(tmp_path / "run"), lambda: NetState((), places))


@pytest.mark.parametrize(
    ("kind", "held", "free"),
    [
        (HoldingKind.MOUNT_POINT, "/srv/with space", "/srv"),
        (HoldingKind.ADDRESS, "192.0.2.10", "192.0.2.1"),
        (HoldingKind.ADDRESS, "::1", "::2"),
        (HoldingKind.ADDRESS, "0:0::1", "no address"),
        (HoldingKind.ADDRESS, "192.0.2.10 on eth0", "192.0.2.10 on lo"),
        (HoldingKind.VOLUME_GROUP, "my-vg", "plain"),
        (HoldingKind.POOL, "tank", "tan"),
        (HoldingKind.LOOP_FILE, "/images/a.img", "/images/b.img"),
    ],
)
def test_active_mounts_addresses_and_volumes_are_distinguished_from_released_ones(tmp_path, kind, held, free):
    both = (Holding(kind, held), Holding(kind, free))
    assert node(tmp_path).still_held(both) == both[:1]


def test_resource_that_cannot_be_checked_counts_as_active(tmp_path):
    def unreadable():
        raise OSError(errno.ENOBUFS, "no buffer")

    (tmp_path / "spl/kstat").mkdir(parents=True)
    (tmp_path / "spl/kstat/zfs").write_text("")
    wanted = tuple(Holding(kind, "/x") for kind in HoldingKind if kind.endangers)
    assert NodeHoldings(str(tmp_path), str(tmp_path / "none"), "", unreadable).still_held(wanted) == wanted


def test_address_given_by_hostname_is_checked_using_ip_saved_at_start(tmp_path):
    here = node(tmp_path)
    wanted = (Holding(HoldingKind.ADDRESS, "web.example.com on eth0"),)
    note = record_path(str(tmp_path / "run"), "svc1", "ip#1")
    assert here.still_held(wanted) == ()
    for address, is_here, held in (
        ("192.0.2.10", True, wanted),
        ("192.0.2.10", False, ()),
        ("192.0.2.1", True, ()),
    ):
        write_record(note, IpRecord("web.example.com", ipaddress.ip_address(address), "eth0", is_here))
        assert here.still_held(wanted) == held


def test_leftover_loop_device_causes_no_node_reset_and_long_resource_lists_are_shortened():
    others = [HoldingKind.GROUP, HoldingKind.CONTAINER, HoldingKind.PROJECT, HoldingKind.ENGINE]
    others += [HoldingKind.MACHINE, HoldingKind.LAUNCHER, HoldingKind.UNSEEN]
    # A device has a probe of its own, which also covers an export.
    unlisted = [HoldingKind.DEVICE, HoldingKind.LOOP_FILE, HoldingKind.EXPORT]
    assert [kind for kind in HoldingKind if not kind.endangers] == [*unlisted, *others]
    assert describe("abcdefghi") == "a, b, c, d, e, f and 3 more"
    assert str(Holding(HoldingKind.MOUNT_POINT, "/srv/web")) == "mount point /srv/web"


# -- whose a process is ---------------------------------------------------------------------------

LOCKS = """1: FLOCK  ADVISORY  WRITE 4711 fe:00:1234 0 EOF
1: -> FLOCK  ADVISORY  WRITE 4712 fe:00:1234 0 EOF
2: POSIX  ADVISORY  READ  4713 fe:00:99 128 128
3: FLOCK  ADVISORY  READ  -1 fe:00:99 0 EOF
"""


def test_process_holding_lock_is_distinguished_from_one_waiting_for_it():
    assert flock_holders(LOCKS) == {4711}


def test_search_for_service_child_processes_does_not_descend_into_our_daemon():
    top = "/nowhere"
    marked = subprocess.Popen(
        ["/bin/sleep", "600"], env=action_tags(Path(top), "svc1", "start"), start_new_session=True
    )
    mine = Process(marked.pid, marked.pid, 100, True, 1, "app")
    child = Process(4_000_001, 1, 101, True, marked.pid, "child")
    daemon = Process(4_000_004, 1, 102, True, marked.pid, "hbmgr")
    runner = Process(4_000_002, 1, 103, True, daemon.pid, "runner")
    zombie = Process(4_000_003, 1, 104, False, marked.pid, "zombie")
    everyone = {p.pid: p for p in (mine, child, daemon, runner, zombie)}
    sent = []
    processes = ServiceProcesses(
        top, "/nowhere/lock", False, lambda: everyone, lambda p, n: sent.append((p, n))
    )
    # For a moment after its exec a process shows no environment yet.
    wait_for(lambda: "svc1" in processes.find(frozenset({"svc1"})), "its marks are seen")
    found = processes.find(frozenset({"svc1", "svc2"}))
    assert {member.process for member in found["svc1"]} == {mine, child, daemon, runner}
    processes._spared_daemon = daemon
    found = processes.find(frozenset({"svc1"}))
    assert {member.process for member in found["svc1"]} == {mine, child}
    assert processes.find(frozenset({"svc2"})) == {}
    doomed = processes.kill(frozenset({"svc1"}))
    assert [len(several) for several in doomed.values()] == [2]
    assert [number for _, number in sent] == [19, 19, 9, 9]
    marked.kill()
    marked.wait()


def test_second_kill_searches_only_once_if_it_finds_only_killed_processes():
    """On a slow node each search takes the processor from the processes that must exit."""
    searches = []
    processes = ServiceProcesses("/nowhere", "/nowhere/lock", False, dict, lambda *_: None)
    found = [ServiceProcess(Process(4_000_001, 1, 101, True), "web", is_stop=False)]
    processes.find = lambda svcnames: searches.append(svcnames) or {"web": tuple(found)}
    counts = []
    for newcomers in ([], [], [ServiceProcess(Process(4_000_002, 1, 102, True), "web", is_stop=False)]):
        found += newcomers
        searches.clear()
        assert len(processes.kill(frozenset({"web"}))["web"]) == len(found)
        counts.append(len(searches))
    assert counts == [2, 1, 2]


def test_search_leaves_out_only_the_threads_of_the_kernel():
    before = list_processes()
    listed = list_user_processes()
    assert {1, os.getpid()} <= listed.keys()
    kernel_threads = {pid for pid, process in before.items() if process.name.startswith("ksoftirqd/")}
    assert kernel_threads.isdisjoint(listed)


def test_stop_action_processes_do_not_count_as_service_processes():
    stop = subprocess.Popen(
        ["/bin/sleep", "600"], env=action_tags(Path("/nowhere"), "svc1", "stop"), start_new_session=True
    )
    listed = {stop.pid: Process(stop.pid, stop.pid, 1, True, 1, "sleep")}
    processes = ServiceProcesses("/nowhere", "/nowhere/lock", False, lambda: listed, lambda *_: None)
    # For a moment after its exec a process shows no environment yet.
    wait_for(lambda: "svc1" in processes.find(frozenset({"svc1"})), "its marks are seen")
    (member,) = processes.find(frozenset({"svc1"}))["svc1"]
    assert member.is_stop
    assert processes.kill(frozenset({"svc1"}), with_stops=False) == {}
    assert str(member) == f"process {stop.pid} (sleep)"
    stop.kill()
    stop.wait()


@pytest.mark.parametrize(
    "group",
    [
        f"9:name=systemd:/docker/{'5' * 64}\n8:pids:/docker/{'5' * 64}\n0::/\n",
        f"0::/docker/{'5' * 64}\n",
        f"0::/system.slice/docker-{'5' * 64}.scope\n",
        f"0::/docker/{'6' * 64}/below/{'5' * 64}\n",
    ],
)
def test_container_is_identified_from_cgroup_path_with_any_cgroup_manager(group):
    containers = {"5" * 64: "svc1", "7" * 64: "svc2"}
    assert service_of_cgroup(group, containers) == "svc1"
    assert service_of_cgroup(group.replace("5", "8"), containers) == ""
    assert service_of_cgroup("0::/\n", containers) == ""


def test_processes_of_configured_vm_count_as_service_processes(tmp_path, monkeypatch):
    monkeypatch.setattr(
        processes_module, "machine_processes", lambda it: machine_processes(it, str(tmp_path))
    )
    (tmp_path / "run/libvirt/qemu").mkdir(parents=True)
    argv = [sys.executable, "-c", "import time; print(flush=True); time.sleep(600)", "guest=mail,debug=on"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, env={}) as guest:
        try:
            assert guest.stdout.readline()
            (tmp_path / "run/libvirt/qemu/mail.pid").write_text(str(guest.pid))
            processes = ServiceProcesses("/other", "/other/locks", has_scopes=False, runtime=str(tmp_path))
            processes.track({"svc1": [Holding(HoldingKind.MACHINE, "other")]}, {})
            assert processes.kill(frozenset({"svc1"})) == {}
            processes.track({"svc1": [Holding(HoldingKind.MACHINE, "mail")]}, {})
            ended = processes.kill(frozenset({"svc1"}))
            assert [member.process.pid for member in ended["svc1"]] == [guest.pid]
            assert guest.wait(60) == -signal.SIGKILL
        finally:
            guest.kill()


def test_containers_of_a_service_are_found_by_ids_saved_at_start(tmp_path):
    notes = container_notes(str(tmp_path), "svc1")
    processes = ServiceProcesses("/nowhere", "/nowhere/lock", False, runtime=str(tmp_path))
    assert dict(processes._recorded_containers(frozenset({"svc1"}))) == {}
    notes.mkdir()
    (notes / ("5" * 64)).touch()
    assert dict(processes._recorded_containers(frozenset({"svc1", "svc2"}))) == {"5" * 64: "svc1"}
    assert dict(processes._recorded_containers(frozenset({"svc2"}))) == {}


def test_our_own_processes_do_not_inherit_service_marker_variables():
    assert without_tags({"A": "1", **action_tags(Path("/"), "svc1", "start")}) == {"A": "1"}


# -- the reset --------------------------------------------------------------------------------------


class FakeMachine:
    """A machine that notes what is done to it; nothing of it is this one's."""

    def __init__(self, namespace=HOST_PID_NS_INODE, environment=b"", fails=()):
        self.did = []
        self.fails = fails
        self.watchdog = FakeWatchdog()
        self.machine = Machine(
            pid_namespace=lambda: self._or_fail("namespace", namespace),
            has_own_proc=lambda: "foreign" not in fails,
            init_environ=lambda: self._or_fail("environ", environment),
            write=lambda path, data: self._do(f"write {path} {data!r}"),
            end_process_1=lambda: self._do("end process 1"),
            watchdog=self.watchdog.device,
        )

    def _or_fail(self, what, value):
        if what in self.fails:
            raise OSError(errno.EACCES, "Permission denied")
        return value

    def _do(self, what):
        self.did.append(what)
        if what.split()[0] in self.fails:
            raise OSError(errno.EACCES, "Permission denied")


def resetter(fake, kind, under_root=False, device=""):
    made = Resetter(under_root, fake.machine)
    made.configure(kind, device)
    return made


CONSENT = b"A=1\0OPENSVC_HB_RESET=process1\0"
CONTAINER = HOST_PID_NS_INODE + 1


@pytest.mark.parametrize("kind", list(ResetKind))
@pytest.mark.parametrize("under_root", [False, True])
@pytest.mark.parametrize("namespace", [HOST_PID_NS_INODE, CONTAINER])
@pytest.mark.parametrize("environment", [b"", CONSENT, b"XOPENSVC_HB_RESET=process1\0"])
def test_reset_never_affects_more_than_this_node(kind, under_root, namespace, environment):
    fake = FakeMachine(namespace, environment)
    words = resetter(fake, kind, under_root).reset("why")
    machine = namespace == HOST_PID_NS_INODE and not under_root
    by_sysrq = machine and kind in (ResetKind.AUTO, ResetKind.SYSRQ)
    by_process_1 = (
        kind is ResetKind.PROCESS1 and under_root and namespace == CONTAINER and environment == CONSENT
    )
    assert ("write /proc/sysrq-trigger b'b'" in fake.did) == by_sysrq
    assert ("end process 1" in fake.did) == by_process_1
    if not by_sysrq and not by_process_1:
        assert fake.did == []
        assert words.startswith("the node is not reset: ")


@pytest.mark.parametrize("fails", ["namespace", "environ", "foreign", "end"])
def test_reset_is_refused_if_pid_1_may_not_belong_to_this_node(fails):
    fake = FakeMachine(CONTAINER, CONSENT, fails=(fails,))
    words = resetter(fake, ResetKind.PROCESS1, under_root=True).reset("why")
    assert words.startswith("the node is not reset: ")
    assert fake.did == (["end process 1"] if fails == "end" else [])


def test_node_reset_triggers_crash_dump_on_request_where_kernel_can_be_reset():
    fake = FakeMachine(HOST_PID_NS_INODE)
    resetter(fake, ResetKind.SYSRQ).reset("app#1 is down", crashes=True)
    assert fake.did[-1] == "write /proc/sysrq-trigger b'c'"
    elsewhere = FakeMachine(CONTAINER)
    assert "not reset" in resetter(elsewhere, ResetKind.SYSRQ).reset("app#1 is down", crashes=True)
    assert elsewhere.did == []


def test_sysrq_reset_logs_its_reason_and_works_even_if_logging_fails():
    fake = FakeMachine()
    assert resetter(fake, ResetKind.SYSRQ).reset("svc1 is held") == "the node is reset by sysrq"
    assert fake.did == ["write /dev/kmsg b'<2>opensvc-hb: svc1 is held\\n'", "write /proc/sysrq-trigger b'b'"]
    fake = FakeMachine(fails=("write",))
    assert "sysrq: Permission denied" in resetter(fake, ResetKind.SYSRQ).reset("why")
    assert len(fake.did) == 2


def test_watchdog_device_is_armed_only_while_services_are_guarded():
    fake = FakeMachine()
    dog = resetter(fake, ResetKind.AUTO, device="/dev/watchdog9")
    assert dog.guard(None, 0.0) is None
    assert fake.watchdog.left_s is None
    assert not dog.guard(60.0, 0.0).alarm
    assert fake.watchdog.left_s == 30
    fake.watchdog.now = 2.0
    assert dog.guard(60.0, 2.0) is None
    dog.configure(ResetKind.AUTO, "/dev/watchdog9")
    assert fake.watchdog.left_s == 28
    dog.guard(None, 3.0)
    assert fake.watchdog.left_s is None
    assert dog.guard(60.0, 4.0) is None, "the watchdog's limit is reported once"
    dog.configure(ResetKind.AUTO, "")
    assert fake.watchdog.left_s is None


def test_node_is_reset_by_no_longer_feeding_watchdog_device():
    fake = FakeMachine()
    dog = resetter(fake, ResetKind.WATCHDOG, device="/dev/watchdog9")
    dog.guard(4.0, 0.0)
    assert dog.reset("why") == "the node is reset: the watchdog /dev/watchdog9 is not fed any more"
    fake.watchdog.now = 1.5
    dog.feed(1.5)
    dog.guard(8.0, 1.5)
    assert fake.watchdog.left_s == 0.5
    fake = FakeMachine()
    dog = resetter(fake, ResetKind.AUTO, device="/dev/watchdog9")
    dog.guard(4.0, 1.0)
    assert dog.reset("why").endswith("; the node is reset by sysrq")


def test_unavailable_watchdog_is_reported_once():
    fake = FakeMachine()
    fake.watchdog.is_taken = True
    dog = resetter(fake, ResetKind.AUTO, device="/dev/watchdog9")
    message = dog.guard(2.0, 1.0)
    assert (message.text, message.alarm) == (
        "the watchdog /dev/watchdog9 is not used: Device or resource busy",
        True,
    )
    assert dog.guard(2.0, 2.0) is None
    fake = FakeMachine(CONTAINER)
    dog = resetter(fake, ResetKind.WATCHDOG, device="/dev/watchdog9")
    assert "is not used: this node is a container" in dog.guard(2.0, 1.0).text
    assert fake.watchdog.left_s is None


ENDS_ITS_NODE = """
import os, subprocess, sys
from pathlib import Path
machine = int(sys.argv[1])
if os.getpid() == 1:
    sys.exit(subprocess.run([sys.executable, "-c", sys.argv[2], *sys.argv[1:]]).returncode)
assert Path("/proc/self/ns/pid").stat().st_ino != machine, "only in a namespace of the test's own"
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.guardian.reset import Machine, Resetter
resetter = Resetter(True, Machine())
resetter.configure(ResetKind.PROCESS1, "")
print(resetter.reset("why"), flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("agrees", [True, False])
def test_reset_of_namespace_node_kills_its_pid_1_when_permitted(agrees):
    wrapper = unshare("--pid", "--fork", "--mount-proc", "--kill-child")
    own = str(Path("/proc/self/ns/pid").stat().st_ino)
    environment = {**os.environ, "PYTHONPATH": str(REPOSITORY)}
    environment.pop("OPENSVC_HB_RESET", None)
    if agrees:
        environment["OPENSVC_HB_RESET"] = "process1"
    ended = subprocess.run(
        [*wrapper, sys.executable, "-c", ENDS_ITS_NODE, own, ENDS_ITS_NODE],
        env=environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    if agrees:
        assert (ended.stdout, ended.stderr) == ("", "")
        assert ended.returncode in (-1, 129), "killed by SIGHUP, as reboot(2) says for a restart"
    else:
        assert ended.stdout.startswith("the node is not reset: process 1 does not have OPENSVC_HB_RESET")
        assert ended.returncode == 0


# -- orders on their way ----------------------------------------------------------------------------


class Line:
    """The monitor's hand with a socket whose other end is the test, and a clock that stands still."""

    def __init__(self):
        self.ours, self.theirs = socket.socketpair()
        self.ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4608)
        self.theirs.setblocking(False)
        self.confirmations = queue.SimpleQueue()
        self.given_up = []
        self.now = 100.0
        know = wire.Know(0, ("stop",), "/", {}, "none")
        self.guardian = Guardian(know, self.confirmations, self.given_up.append, self.clock)
        self.connection = GuardianConnection(self.ours, 5, 1)

    def clock(self):
        return self.now

    def order(self, *services, until=200.0):
        """Give an order while a quarter of a second passes at once."""
        self.guardian.clock = iter_clock(self.now)
        self.guardian.order(fx.ArmGuardian(until, 2.0, tuple((name, name) for name in services)))
        self.guardian.clock = self.clock

    def lines(self):
        """Return what was sent since the last look."""
        data = b""
        with contextlib.suppress(BlockingIOError):
            while True:
                data += self.theirs.recv(65536)
        return [wire.read_request(line) for line in data.splitlines()]

    def close(self):
        self.ours.close()
        self.theirs.close()


def iter_clock(now):
    """A clock on which every look is a second later."""
    return itertools.count(now, 1.0).__next__


@pytest.fixture
def line():
    made = Line()
    yield made
    made.close()


def test_service_needing_lease_does_not_start_without_guardian(line):
    line.order("svc1")
    assert line.guardian.start_refusal("svc1") == "the guardian does not answer: it is being started again"
    assert line.guardian.start_refusal("other") == ""
    assert line.guardian.problem
    line.guardian.on_connected(line.connection)
    know, order = line.lines()
    assert isinstance(know, wire.Know)
    assert order == wire.Ordered(2, GuardOrder(200.0, 2.0, (("svc1", "svc1"),)))
    line.confirmations.put((1, 2))
    assert line.guardian.start_refusal("svc1") == ""
    assert line.guardian.problem == ""


def test_missing_guardian_is_a_problem_before_any_service_needs_it(line):
    """A refused start is in the order only for a moment, and a spare node has no order at all."""
    assert line.guardian.problem == "it is being started again"
    line.order()
    assert line.guardian.problem == "it is being started again"
    line.guardian.on_connected(line.connection)
    assert line.guardian.problem == ""


def test_service_list_is_resent_to_guardian_only_when_changed(line):
    """A renewal is a number; a thousand names would be sent with each beat otherwise."""
    line.guardian.on_connected(line.connection)
    line.order("svc1")
    line.confirmations.put((1, 2))
    line.order("svc1", until=201.0)
    line.order("svc1", until=199.0)
    line.order(until=199.0)
    kinds = [type(each) for each in line.lines()]
    assert kinds == [wire.Know, wire.Ordered, wire.Renewed, wire.Renewed, wire.Ordered]


def test_service_guarded_again_after_a_gap_needs_new_confirmation_from_guardian(line):
    line.guardian.on_connected(line.connection)
    line.order("svc1", "svc2")
    line.confirmations.put((1, 2))
    assert line.guardian.start_refusal("svc2") == ""
    line.order("svc1")
    line.order("svc1", "svc2")
    line.confirmations.put((1, 3))
    assert line.guardian.start_refusal("svc1") == ""
    assert (
        line.guardian.start_refusal("svc2") == "the guardian does not answer: it has not confirmed its order"
    )
    line.confirmations.put((1, 4))
    assert line.guardian.start_refusal("svc2") == ""


def test_confirmation_from_replaced_guardian_does_not_permit_service_start(line):
    """Its successor may not have the order yet."""
    line.guardian.on_connected(line.connection)
    line.order("svc1")
    line.confirmations.put((0, 2))
    assert line.guardian.start_refusal("svc1")
    line.confirmations.put((1, LOST))
    assert line.guardian.start_refusal("svc1").endswith("it is being started again")


def test_guardian_counts_as_unresponsive_when_its_socket_buffer_is_full(line):
    line.guardian.on_connected(line.connection)
    for number in range(1000):
        line.order("svc1", until=200.0 + number)
    assert line.given_up == [line.connection]
    assert line.guardian.start_refusal("svc1")


def test_slow_reading_guardian_loses_no_message(line, monkeypatch):
    monkeypatch.setattr(client, "CONFIRM_WAIT_S", LIMIT_S)  # a busy machine has its own idea of a little
    line.guardian.clock = lambda: 1000.0 + time.monotonic()  # the orders have run out: no word is waited for
    line.theirs.setblocking(True)
    line.theirs.settimeout(LIMIT_S)
    services = tuple((f"svc{number}", f"svc{number}.example.com") for number in range(1000))
    orders = 6
    received = bytearray()

    def read():
        while received.count(b"\n") < 1 + orders:
            received.extend(line.theirs.recv(65536))

    reader = threading.Timer(0.02, read)
    line.guardian.on_connected(line.connection)
    line.guardian._confirmed = frozenset(name for name, _ in services)
    reader.start()
    for number in range(orders):
        ending = tuple(name for name, _ in services[:number])
        line.guardian.order(fx.ArmGuardian(200.0, 2.0, services, ending))
    reader.join(LIMIT_S)
    assert line.given_up == []
    last = wire.read_request(bytes(received).splitlines()[-1])
    assert isinstance(last, wire.Ordered)
    assert len(last.order.ending) == orders - 1


def test_pause_of_daemon_is_not_mistaken_for_unresponsive_guardian(line):
    line.guardian.on_connected(line.connection)
    line.order("svc1")
    line.now += 60.0
    line.guardian.poll()
    assert line.given_up == []
    for _ in range(20):
        line.now += 0.2
        line.guardian.poll()
    assert line.given_up == [line.connection]


# -- in the daemon ----------------------------------------------------------------------------------


class Hand:
    """A guardian that confirms some services only, and notes its orders."""

    def __init__(self, confirmed=()):
        self.confirmed = confirmed
        self.orders = []

    def order(self, guard):
        self.orders.append(guard)

    def start_refusal(self, service):
        return "" if service in self.confirmed else "the guardian does not answer: it is being started again"

    def may_confirm(self, service):
        return False

    def settle(self):
        self.orders.append("settle")

    def poll(self):
        self.orders.append("look")


class Rest:
    """Stands for everything else that the hands use."""

    def __init__(self):
        self.calls = []

    def __getattr__(self, name):
        return lambda *arguments: self.calls.append((name, *arguments))

    def answer(self):
        """As the store's thread: nothing was ever written."""
        return (0, 0)


def performer(hand):
    rest = Rest()
    return rest, EffectExecutor(
        rest, rest, rest, rest, rest, rest, guardian=hand, on_record=lambda _record: None
    )


def action(service, verb=ActionVerb.START):
    return fx.RunAction(service, f"{service}.env", 7, verb, 60.0)


@pytest.mark.parametrize(
    ("then", "call"), [("confirms", "run"), ("stays silent", "put"), ("is cancelled", "put")]
)
def test_start_waits_for_a_late_guardian_until_that_is_given_up(line, then, call):
    line.guardian.on_connected(line.connection)
    line.order("svc1")
    rest, hands = performer(line.guardian)
    hands.perform([action("svc1")])
    assert rest.calls == []
    if then == "is cancelled":
        hands.perform([fx.CancelAction("svc1", action("svc1").action_id)])
    if then != "stays silent":
        line.confirmations.put((1, 2))
    for _ in range(20):
        line.now += 0.2
        hands.perform([])
    assert [name for name, *_ in rest.calls if name in ("run", "put")] == [call]


def test_guardian_is_armed_before_start_and_unguarded_start_is_refused():
    hand = Hand(confirmed=("svc1",))
    rest, hands = performer(hand)
    guard = fx.ArmGuardian(10.0, 2.0, (("svc1", "svc1.env"), ("svc2", "svc2.env")))
    hands.perform([guard, action("svc1"), action("svc2"), action("svc2", ActionVerb.STOP)])
    assert hand.orders == [guard, "look"]
    runs = [call[1] for call in rest.calls if call[0] == "run"]
    assert runs == [action("svc1"), action("svc2", ActionVerb.STOP)]
    (finished,) = [call[1] for call in rest.calls if call[0] == "put"]
    assert (finished.service, finished.outcome) == ("svc2", ActionResult.NOT_RUN)
    assert finished.detail == "not begun: the guardian does not answer: it is being started again"


def test_daemon_exits_only_after_guardian_received_last_update():
    hand = Hand()
    _, hands = performer(hand)
    hands.perform([fx.ArmGuardian(10.0, 2.0, ()), fx.Exit("done")])
    assert hand.orders[1:] == ["settle", "look"]
    assert hands.exit_reason == "done"


NODES = ("n1", "n2")
NET = tuple(Link(n, LinkType.NET, "eth1", f"239.0.0.{n[1]}", 5000, 10.0, 1) for n in NODES)
DISK = tuple(Link(n, LinkType.DIO, "/dev/sdx", str(10 * int(n[1])), 0, 10.0, 3) for n in NODES)


def files(links=NET, **policies):
    return ClusterFiles(NODES, links, None, Settings(policies=Policies(**policies)))


def test_mandatory_lease_needs_heartbeat_disk_slot_for_every_node():
    def found(links, lease=LeasePolicy.YES, nodes=NODES):
        return [str(error) for error in _missing_slot_errors("monitor", nodes, links, lease)]

    assert found(NET + DISK) == []
    assert found(NET, LeasePolicy.AUTO) == []
    assert found(NET[:1], nodes=("n1",)) == []
    assert found(NET + DISK[:1]) == [
        "monitor: n2: lease = yes in hb.conf, but this node has no dio, disk or etcd line: add one, "
        "or set lease = auto"
    ]


def test_differing_lease_settings_give_different_config_digests():
    digests = [compose_config("n1", files(NET + DISK, lease=policy), ()).digest for policy in LeasePolicy]
    assert len(set(digests)) == 2
    assert digests[0] == digests[2]
    assert len(digests[1]) == len(digests[0])


def test_guardian_keeps_watching_resources_while_service_file_is_invalid(tmp_path):
    """An editor's half-written file must not end the guard of a mounted file system."""
    (tmp_path / "etc/opensvc").mkdir(parents=True)
    (tmp_path / "etc/opensvc/svc1.env").touch()
    service = Service("svc1", "svc1", NODES)
    mount = (Holding(HoldingKind.MOUNT_POINT, "/srv"),)

    before = Loaded(compose_config("n1", files(), (service,)), files(), (), holdings={"svc1": mount})

    def loaded(answer):
        return combine(Root(tmp_path), "n1", files(), answer, before).holdings

    address = (Holding(HoldingKind.ADDRESS, "192.0.2.1"),)
    assert loaded(DeclaredServices((service,), (), {"svc1": address})) == {"svc1": address}
    assert loaded(DeclaredServices((service,), ())) == {"svc1": ()}
    assert loaded(DeclaredServices((service,), (service_error("svc1", "fs#1.type: wrong"),))) == {
        "svc1": mount
    }
    assert loaded(DeclaredServices((), (service_error("svc1", "no INI"),))) == {"svc1": mount}
    assert loaded(QueryFailed("", "the agent hangs")) == {"svc1": mount}


@pytest.mark.slow
def test_daemon_reports_why_guardian_is_unreachable(tmp_path):
    keeper = GuardianSupervisor(Root(tmp_path / "nowhere"), {"PATH": "/bin"}, queue.Queue().put)
    problem = keeper.connect_or_start()
    assert isinstance(problem, str)
    assert "No such file or directory" in problem


class FailsOnce(GuardianSupervisor):
    """Looks for a guardian, and the first time something fails that nobody thought of."""

    def __init__(self, found, inbox):
        super().__init__(Root(Path("/nowhere")), {}, inbox.put)
        self.answers = [RuntimeError("unforeseen"), found]

    def connect_or_start(self, *_):
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def end(self):
        wait_for(lambda: self._socket is not None, "the keeper listens")
        self.close()


def a_guardian(generation):
    ours, theirs = socket.socketpair()
    return FoundGuardian(GuardianConnection(ours, 5, generation), None, ()), theirs


def test_daemon_logs_failed_search_for_guardian_and_keeps_trying(caplog):
    inbox = queue.Queue()
    found, theirs = a_guardian(1)
    keeper = FailsOnce(found, inbox)
    keeper.start("no such file")
    assert inbox.get(timeout=LIMIT_S).text == "no guardian: no such file: nothing can start"
    reached = inbox.get(timeout=LIMIT_S)
    assert reached.connection is found.connection
    assert reached.event.text == "there was no guardian (no such file); process 5 is the guardian now"
    assert "RuntimeError: unforeseen" in caplog.text
    keeper.end()
    theirs.close()


def test_daemon_drops_guardian_connection_after_error_in_listener_thread(caplog):
    class Inbox(queue.Queue):
        def put(self, item):
            if isinstance(item, GuardianActed):
                raise RuntimeError("no room")
            super().put(item)

    inbox = Inbox()
    (first, speaks), (second, theirs) = a_guardian(1), a_guardian(2)
    keeper = FailsOnce(second, inbox)
    keeper.answers.pop(0)
    speaks.sendall(wire.encode(wire.Acted(("svc1",), "stopped", False)))
    keeper.start(first)
    reached = inbox.get(timeout=LIMIT_S)
    assert reached.connection is second.connection
    assert reached.event.text == "the guardian, process 5, was given up; process 5 is the guardian now"
    assert keeper.confirmations.get(timeout=LIMIT_S) == (1, LOST)
    assert first.connection.sock.fileno() == -1
    assert "RuntimeError: no room" in caplog.text
    keeper.end()
    for end in (speaks, theirs):
        end.close()


# -- a guardian that is short of descriptors ---------------------------------------------------------


def test_listener_pauses_after_failed_accept_and_then_retries(tmp_path):
    """The listening socket stays readable, so a retry without a pause would spin."""
    now = 100.0
    with selectors.DefaultSelector() as selector, socket.socket(socket.AF_UNIX) as listener:
        with_address(str(tmp_path / "door"), listener.bind)
        listener.listen(8)
        door = GuardianServer(listener, selector, lambda *_: None, lambda _: None, lambda: now)

        def turn():
            ready = selector.select(0)
            for key, _ in ready:
                key.data()
            return len(ready)

        with socket.socket(socket.AF_UNIX) as daemon:
            with_address(str(tmp_path / "door"), daemon.connect)
            with short_of_descriptors():
                assert (turn(), door.next_at) == (1, now + ACCEPT_RETRY_S)
                assert turn() == 0
            door.resume_accepting(now)
            assert (turn(), door.has_connections) == (0, False)
            door.resume_accepting(now + ACCEPT_RETRY_S)
            assert (turn(), door.has_connections, door.next_at) == (1, True, None)
        turn()
        assert not door.has_connections


# Runs in a process of one thread, as the guardian is: it forks.
SHORT = """
import os, selectors, sys, time
from pathlib import Path
from tests.unit.guardian_site import short_of_descriptors
from tests.waiting import wait_for
from opensvc_hb.guardian.log import Log; from opensvc_hb.guardian.stops import Stops
from opensvc_hb.guardian.wire import Know

def has_children():
    return bool(Path(f"/proc/self/task/{os.getpid()}/children").read_text())

def descriptors():
    return len(os.listdir("/proc/self/fd"))

what, top = sys.argv[1:]
selector = selectors.DefaultSelector()
ended = []
know = Know(0, ("/bin/sleep", "600"), "/", {}, "none")
stops = Stops(Path(top), selector, ended.append, time.monotonic)
log = Log(selector, f"{top}/log", time.monotonic)
before = descriptors()
if what == "log":
    with short_of_descriptors():
        log.write("one")
        log.flush()
    log.write("two")
    def is_written():
        log.flush()
        selector.select(0)
        return "two" in Path(f"{top}/log").read_text() if Path(f"{top}/log").exists() else False
    wait_for(is_written, "the second line")
    print([line.split()[-1] for line in Path(f"{top}/log").read_text().splitlines()])
    [(key, _)] = selector.select(30)
    key.data()
elif what == "called off":
    for _ in range(20):
        stops.add("svc1", "svc1", 600.0)
        stops.advance(know)
        stops.cancel({"svc1"})
        while stops.busy:
            [(key, _)] = selector.select(30)[:1]
            key.data()
    print(ended)
else:
    stops.add("svc1", "svc1", 60.0)
    with short_of_descriptors(room=int(what)):
        stops.advance(know)
    [end] = ended
    print(end.service, end.status, end.last_line, stops.busy, stops.next_at())
    wait_for(lambda: stops.advance(know) or not has_children(), "the end of what was begun")
assert not has_children()
assert descriptors() == before
assert len(selector.get_map()) == 0
"""


@pytest.mark.slow
@pytest.mark.parametrize("room", ["0", "1", "2"])
def test_stop_action_that_cannot_be_spawned_fails_with_reason(tmp_path, room):
    assert run_python(SHORT, room, tmp_path) == "svc1 1 no process: Too many open files False None\n"


@pytest.mark.slow
def test_stop_action_can_be_cancelled_right_after_spawn(tmp_path):
    """Its process may not lead a process group of its own yet."""
    assert run_python(SHORT, "called off", tmp_path) == "[]\n"


@pytest.mark.slow
def test_log_is_written_even_if_handle_of_log_writer_process_cannot_be_opened(tmp_path):
    assert run_python(SHORT, "log", tmp_path) == "['one', 'two']\n"


def test_non_urgent_log_line_is_deferred_briefly(monkeypatch):
    now, begun = [10.0], []

    def no_process(_child):
        begun.append(now[0])
        raise OSError

    monkeypatch.setattr(guardian_log, "fork", no_process)
    log = guardian_log.Log(selectors.DefaultSelector(), "/nowhere", lambda: now[0])
    log.write("one", urgent=False)
    log.flush()
    assert (begun, log.next_at()) == ([], 10.0 + guardian_log.BATCH_DELAY_S)
    now[0] += guardian_log.BATCH_DELAY_S
    log.flush()
    assert (begun, log.next_at()) == ([10.25], None)
    log.write("two", urgent=False)
    now[0] = 10.3
    log.write("three")
    assert log.next_at() == 10.3
    log.flush()
    assert begun == [10.25, 10.3]
    log.write("four", urgent=False)
    log.close()
    assert begun == [10.25, 10.3, 10.3]


def test_writer_of_the_log_is_urgent(monkeypatch, tmp_path):
    """Otherwise the lines that explain a reset wait for a processor until the node is reset."""
    urgent_pids = []
    monkeypatch.setattr(guardian_log.realtime, "make_urgent", lambda pid, _priority: urgent_pids.append(pid))
    with selectors.DefaultSelector() as selector:
        log = guardian_log.Log(selector, str(tmp_path / "log"), lambda: 0.0)
        log.write("one")
        log.flush()
        [writer_pid] = urgent_pids
        assert os.waitid(os.P_PID, writer_pid, os.WEXITED | os.WNOWAIT).si_status == 0
        [(key, _)] = selector.select(30)
        key.data()
    assert (tmp_path / "log").read_text().endswith(" one\n")


def test_worker_that_begins_a_stop_during_the_search_is_not_killed(tmp_path):
    """The list of processes still has its idle name. An operator's retry must survive the guardian."""
    script = "import fcntl, sys; lock = open(sys.argv[1], 'w'); fcntl.flock(lock, fcntl.LOCK_EX)\n"
    script += "open('/proc/self/comm', 'w').write('stop:svc1'); print(flush=True); sys.stdin.read()"
    argv = [sys.executable, "-c", script, tmp_path / "svc1"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        worker.stdout.readline()
        listed = {worker.pid: Process(worker.pid, worker.pid, 100, True, 1, "idle")}
        processes = ServiceProcesses("/nowhere", str(tmp_path), False, lambda: listed, lambda *_: None)
        assert processes.kill(frozenset({"svc1"}), with_stops=False) == {}
        assert list(processes.kill(frozenset({"svc1"}))) == ["svc1"]


def test_reset_waits_for_its_lines_until_they_are_written(tmp_path):
    with selectors.DefaultSelector() as selector:
        log = guardian_log.Log(selector, str(tmp_path / "log"), time.monotonic)
        log.write("one")
        log.flush()
        log.write("two")  # while the first writer runs
        log.write_through(until=time.monotonic() + LIMIT_S)
    assert [line.split()[-1] for line in (tmp_path / "log").read_text().splitlines()] == ["one", "two"]


def test_reset_does_not_wait_for_a_log_that_hangs(tmp_path):
    os.mkfifo(tmp_path / "log")
    with selectors.DefaultSelector() as selector:
        log = guardian_log.Log(selector, str(tmp_path / "log"), time.monotonic)
        log.write("one")
        log.write_through(until=time.monotonic() + 0.05)
        assert (tmp_path / "log").read_text().endswith(" one\n")  # only now does the writer go on
        log.write_through(until=time.monotonic() + LIMIT_S)

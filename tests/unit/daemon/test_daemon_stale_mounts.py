"""A mount is stale if it has existed while another node had the service, and only then."""

import dataclasses

import pytest

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import Avail, State
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems, StrayHoldings
from opensvc_hb.daemon.alarms.services import rule_alarms, stopped_but_up_alarms
from opensvc_hb.daemon.watchers import stale_mounts
from opensvc_hb.linux.storage import disks
from opensvc_hb.linux.tracking.stale_mounts import RESET_COMMAND, StaleMounts
from tests.core_builders import NOW, make_config, make_entry, make_instance, make_node, make_peer


class Spare:
    """A node with the disk 8:32. Each round is that of a new daemon, so only the notes remember."""

    def __init__(self, top):
        self.top = top
        for folder in ("self", "dev/block", "block/sdc"):
            (top / folder).mkdir(parents=True)
        (top / "block/sdc/dev").write_text("8:32")
        (top / "dev/block/8:32").symlink_to(top / "block/sdc")
        self.notes = StaleMounts(str(top), top, top)
        self.unmount()

    def mount(self, mode="rw", place="/db", number="8:32"):
        (self.top / "self/mountinfo").write_text(f"9 1 {number} / {place} {mode} - ext4 /dev/sdc {mode}\n")

    def unmount(self):
        (self.top / "self/mountinfo").write_text("")

    def hears(self, peer_state, liveness=Liveness.ALIVE, own=None, **entry):
        """Do one round; return the fixes of the alarms."""
        config = make_config()
        service = dataclasses.replace(config.services["svc1"], shared_mounts=(("/dev/sdc", "/db"),))
        config = dataclasses.replace(config, services={"svc1": service})
        instance = own or make_instance(State.STOPPED)
        state = make_node(config, [instance], make_peer(config, [make_entry(peer_state, **entry)], liveness))
        watch = stale_mounts.StaleMountWatch(
            lambda: state, self.notes, lambda _name: False, lambda _name: None
        )
        watch.step()
        strays = {name: StrayHoldings(instance.since, ("/db",)) for name in watch.found}
        inputs = AlarmInput(state, NOW, DaemonProblems(strays=strays, stale_mounts=watch.found))
        return [alarm.fix[0] for alarm in (*rule_alarms(inputs), *stopped_but_up_alarms(inputs)) if alarm.fix]

    @property
    def refused(self):
        refusals = {"stop": self.notes.stop_refusal("svc1"), "start": self.notes.admit_start("svc1")}
        return {verb for verb, refusal in refusals.items() if refusal}


@pytest.fixture
def spare(tmp_path, monkeypatch):
    monkeypatch.setattr(disks, "device_number", {"/dev/sdc": "8:32"}.get)
    monkeypatch.setattr(stale_mounts, "REST_S", 0.0)
    node = Spare(tmp_path)
    assert node.hears(State.STARTED) == []
    return node


ENDS = [(State.STOPPED, Liveness.ALIVE), (State.STARTED, Liveness.UNKNOWN)]


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("place", ["/db", "/mnt"])
def test_mount_from_the_last_moment_of_the_peers_run_is_stale_until_it_is_gone(spare, end, place):
    spare.mount(place=place)
    assert spare.hears(*end) == [RESET_COMMAND]
    assert spare.refused == {"start", "stop"}
    spare.unmount()
    assert not spare.refused


@pytest.mark.parametrize("end", ENDS)
def test_mount_from_after_the_peers_run_is_not_stale(spare, end):
    spare.hears(*end)
    spare.mount()
    assert not spare.refused


def test_mount_of_our_own_start_is_not_stale(spare):
    assert not spare.notes.admit_start("svc1")
    spare.mount()
    spare.hears(State.STARTED, own=make_instance(State.STARTED))
    assert not spare.refused


def test_reset_is_the_only_advice_after_the_refused_stop(spare):
    spare.mount()
    assert spare.hears(State.STOPPED, own=make_instance(State.STOP_FAILED)) == [RESET_COMMAND]


def test_read_only_mount_needs_no_reset(spare):
    spare.mount("ro")
    assert spare.hears(State.STARTED) == [("svcmgr", "-s", "svc1", "--cluster", "stop")]
    assert spare.refused == {"start"}


def test_file_system_that_lives_on_without_a_visible_mount_is_stale(spare):
    (spare.top / "fs/ext4/sdc").mkdir(parents=True)
    assert spare.refused == {"start", "stop"}


@pytest.mark.parametrize("mount", [{"number": "8:48"}, {"place": "/"}])
def test_other_disk_and_root_disk_are_not_stale(spare, mount):
    spare.mount(**mount)
    assert not spare.refused


@pytest.mark.parametrize("is_up_on_peer", [True, False])
def test_service_that_a_person_has_moved_during_a_hold_is_not_stale(spare, is_up_on_peer):
    spare.mount()
    own = make_instance(State.FROZEN_STOP, resources=Avail.UP)
    spare.hears(State.FROZEN_START, own=own, resources_up=is_up_on_peer)
    assert bool(spare.refused) is is_up_on_peer

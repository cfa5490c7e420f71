"""States are still stored while the disk below /var refuses writes, and a power cut stays safe."""

import errno
import os

import pytest

from opensvc_hb.core.lifecycle.write_barrier import can_lose
from opensvc_hb.core.model.events import Stored, StoredInstance, StoredPeer
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.store.spare import DISK_RETRY_S, SpareStore
from opensvc_hb.daemon.store.store_file import StoreError


class Node:
    """A node whose disk can be made read-only, and whose /run is lost with its power."""

    def __init__(self, top):
        self.path, self.spare = top / "var/hb.store", top / "run/hb.store"
        self.spare.parent.mkdir()
        self.is_read_only = False
        self.now = 0.0

    def _sync(self, descriptor):
        if self.is_read_only:
            raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    def open(self):
        return SpareStore(self.path, self.spare, 2, lambda: self.now, self._sync)


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path)


def record(incarnation, state=State.STOPPED, **of_peer):
    return Stored(incarnation, {"web": StoredInstance(state, 1, 1, 1)}, {"n2": StoredPeer(7, **of_peer)})


def test_no_fallback_store_file_is_created_while_disk_works(node):
    store = node.open()
    store.write(record(1))
    assert (store.disk_problem, store.damaged, node.spare.exists()) == ("", None, False)
    assert node.open().read() == record(1)


def test_state_is_kept_in_fallback_file_while_disk_is_read_only(node):
    store = node.open()
    store.write(record(1))
    node.is_read_only = True
    store.write(record(1, State.STARTED))
    assert "Read-only" in store.disk_problem
    restarted = node.open()
    assert restarted.read() == record(1, State.STARTED)
    assert "Read-only" in restarted.disk_problem
    restarted.write(record(2, State.STARTED))
    node.is_read_only = False
    restarted.write(record(2, State.STOPPING))
    assert restarted.disk_problem, "the disk is not tried with each record"
    node.now += DISK_RETRY_S
    restarted.write(record(2, State.STOPPED))
    assert (restarted.disk_problem, node.spare.exists()) == ("", False)
    assert node.open().read() == record(2)


def test_stale_fallback_file_left_by_killed_daemon_is_ignored(node):
    store = node.open()
    node.is_read_only = True
    store.write(record(1))
    left = node.spare.read_bytes()
    node.is_read_only, node.now = False, DISK_RETRY_S
    store.write(record(2))
    node.spare.write_bytes(left)
    restarted = node.open()
    assert restarted.read() == record(2)
    restarted.write(record(3))
    assert not node.spare.exists()


def test_removing_store_also_discards_fallback_file(node):
    store = node.open()
    node.is_read_only = True
    store.write(record(5))
    node.is_read_only = False
    node.path.unlink()
    for _ in range(2):  # the first daemon ends before its first write
        assert node.open().read() == Stored()


def test_state_that_peer_relies_on_is_not_kept_only_in_memory(node):
    """After a power cut this node would start what is frozen started there."""
    store = node.open()
    store.write(record(1))
    node.is_read_only = True
    with pytest.raises(StoreError, match="another node relies on what is new"):
        store.write(record(1, maintenance=("web",)))
    store.write(record(1))


@pytest.mark.parametrize(
    ("kept", "new", "covered"),
    [
        ({}, {}, True),
        ({"maintenance": ("web",)}, {}, True),
        ({}, {"maintenance": ("web",)}, False),
        ({"maintenance": ("web",)}, {"maintenance": ("web",), "failed_to_stop": ("web",)}, True),
        ({"maintenance": ("web",), "failed_to_stop": ("web",)}, {"maintenance": ("web",)}, False),
        ({"restarting_for_s": 60.0}, {}, True),
        ({}, {"restarting_for_s": 60.0}, False),
        ({"longest_timeout_s": 10.0}, {"longest_timeout_s": 4.0}, True),
        ({"longest_timeout_s": 4.0}, {"longest_timeout_s": 10.0}, False),
    ],
)
def test_outdated_state_on_disk_is_tolerated_only_if_it_is_as_safe_for_peers_as_new_state(kept, new, covered):
    assert can_lose(record(1, **kept), record(2, State.STARTED, **new)) is covered


def test_full_fallback_file_system_is_an_error(node):
    store = node.open()
    node.is_read_only = True
    node.spare.parent.rmdir()
    with pytest.raises(StoreError, match="cannot be written either"):
        store.write(record(1))


@pytest.mark.parametrize("is_restarted", [False, True])
def test_failed_write_is_assumed_to_have_possibly_reached_disk(node, is_restarted):
    store = node.open()
    store.write(record(1, maintenance=("web",)))
    node.is_read_only = True
    store.write(record(1))
    if is_restarted:
        store = node.open()
    with pytest.raises(StoreError, match="another node relies"):
        store.write(record(1, maintenance=("web",)))
    node.is_read_only = False
    store.write(record(1, maintenance=("web",)))
    assert store.disk_problem == ""

"""A slow disk blocks only the store's own thread."""

import queue
import threading
from pathlib import Path

import pytest

from opensvc_hb.core.model.events import StatesStored, Stored
from opensvc_hb.daemon.store.store_file import StoreError
from opensvc_hb.daemon.store.thread import StoreThread
from tests.waiting import LIMIT_S, wait_for

PATH = Path("/var/lib/opensvc/hb.store")


class Disk:
    """A store whose disk takes a record when it is let, and fails while `broken`."""

    path = PATH
    damaged = None

    def __init__(self):
        self.broken = False
        self.written = []
        self.rooms = []
        self.is_closed = False
        self.began = threading.Semaphore(0)
        self.may_end = threading.Semaphore(0)

    def write(self, stored):
        self.began.release()
        assert self.may_end.acquire(timeout=LIMIT_S)
        if self.broken:
            raise StoreError(PATH, "cannot be written: Input/output error")
        self.written.append(stored)

    def reserve(self, services):
        self.rooms.append(services)
        if self.broken:
            raise StoreError(PATH, "cannot be made with 8192 bytes: No space left on device")

    def close(self):
        self.is_closed = True


@pytest.fixture
def disk():
    return Disk()


@pytest.fixture
def reports():
    return queue.Queue()


def record(number):
    return Stored(incarnation=number)


def make(disk, reports, quick_s, clock=lambda: 0.0):
    thread = StoreThread(disk, reports.put, quick_s, clock)
    thread.start()
    return thread


def test_fast_state_write_completes_without_waking_event_loop(disk, reports):
    thread = make(disk, reports, LIMIT_S)
    disk.may_end.release()
    thread.write(1, record(1))
    assert (thread.answer(), disk.written, thread.problem) == ((1, 0), [record(1)], "")
    thread.close(LIMIT_S)
    assert disk.is_closed
    assert reports.empty()


def test_slow_write_is_reported_and_only_newest_queued_state_is_written(disk, reports, caplog):
    now = [100.0]
    thread = make(disk, reports, 0.0, lambda: now[0])
    thread.write(1, record(1))
    assert disk.began.acquire(timeout=LIMIT_S)
    thread.write(2, record(2))
    thread.write(3, record(3))
    assert thread.answer() == (0, 0)
    now[0] += 4.0
    assert thread.problem == f"{PATH}: a write takes 4 s by now: see what else uses its disk"
    disk.may_end.release(2)
    assert [reports.get(timeout=LIMIT_S) for _ in range(2)] == [StatesStored()] * 2
    assert (thread.answer(), disk.written) == ((3, 0), [record(1), record(3)])
    assert (
        f"{PATH}: a write took 4.0 s, and decisions had to wait: see what else uses its disk"
        in caplog.messages
    )
    thread.close(LIMIT_S)


def test_failed_write_is_reported_until_a_write_succeeds(disk, reports, caplog):
    thread = make(disk, reports, LIMIT_S)
    disk.may_end.release(3)
    thread.write(1, record(1))
    disk.broken = True
    thread.write(2, record(2))
    assert thread.answer() == (1, 2)
    assert thread.problem == f"{PATH}: cannot be written: Input/output error"
    disk.broken = False
    thread.write(3, record(3))
    assert (thread.answer(), thread.problem) == ((3, 0), "")
    assert "states are stored again" in caplog.messages
    thread.close(LIMIT_S)


def test_failed_slow_write_is_retried_with_next_heartbeat(disk, reports):
    """An immediate retry would make the daemon spin."""
    disk.broken = True
    thread = make(disk, reports, 0.0)
    thread.write(1, record(1))
    disk.may_end.release()
    thread.close(LIMIT_S)
    assert (reports.qsize(), thread.answer()) == (0, (0, 1))


def test_store_grows_in_advance_and_full_disk_is_reported(disk, reports, caplog):
    disk.broken = True
    thread = StoreThread(disk, reports.put, 0.0, lambda: 0.0)
    thread.request_capacity(200)
    thread.write(1, record(1))
    disk.may_end.release()
    thread.start()
    thread.close(LIMIT_S)
    assert disk.rooms == [200]
    assert any("no room for the states of all services" in line for line in caplog.messages)


def test_periodic_rewrite_of_state_blocks_nothing_and_detects_failing_disk(disk, reports):
    thread = make(disk, reports, LIMIT_S)
    disk.may_end.release()
    thread.write(1, record(1))
    disk.broken = True
    thread.write_again(record(2))
    assert disk.began.acquire(timeout=LIMIT_S)
    assert disk.began.acquire(timeout=LIMIT_S)
    thread.write_again(record(3))
    assert thread.answer() == (1, 0)
    disk.may_end.release()
    wait_for(lambda: "Input/output error" in thread.problem, "the problem to be reported")
    assert thread.answer() == (1, 0)
    disk.broken = False
    disk.may_end.release()
    thread.write(2, record(4))
    assert (thread.answer(), thread.problem) == ((2, 0), "")
    assert disk.written == [record(1), record(4)]
    assert reports.empty()
    thread.close()


def test_flush_waits_for_newest_state_to_be_written_but_not_for_hung_disk(disk, reports):
    """The node is reset next, and must be reset even if its disk hangs."""
    thread = make(disk, reports, quick_s=0.0)
    thread.write(1, record(1))
    thread.flush(0.01)
    assert disk.written == []
    disk.may_end.release()
    thread.flush(LIMIT_S)
    assert disk.written == [record(1)]
    thread.close()

"""The store: what it keeps through torn writes, kills, full disks and damage."""

import errno
import os
import random
import signal
import struct
import subprocess
import sys
import time
from contextlib import closing

import pytest

from opensvc_hb.core.model.events import Stored, StoredInstance, StoredPeer
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.daemon.store.format import (
    HEADER,
    Copy,
    UnreadableCopy,
    copy_size_for,
    decode_copy,
    encode_copy,
)
from opensvc_hb.daemon.store.store_file import Store, StoreError
from tests.unit.child_python import REPOSITORY, run_python, unshare


def record(incarnation, services=2, reason="maintenance of the pump"):
    return Stored(
        incarnation=incarnation,
        suspects_duplicate=incarnation % 2 == 1,
        instances={
            f"svc{number}": StoredInstance(
                State.FROZEN_START,
                17,
                3,
                4,
                frozen_by="root",
                frozen_reason=reason,
                frozen_wall="10:00",
                frozen_taken="/dev/sdb is reserved by deb2" if number else "",
                until_on=number == 1,
                target=TargetOrder(TargetState.HELD, 5, "deb1", "root", reason, "10:00") if number else None,
                ends_as=State.STOPPED if number else None,
            )
            for number in range(services)
        },
        peers={
            "deb2": StoredPeer(
                incarnation=9, restarting_for_s=12.5, maintenance=("svc0",), failed_to_stop=("svc0",)
            )
        },
    )


def no_sync(descriptor):
    pass


@pytest.fixture
def path(tmp_path):
    return tmp_path / "var" / "store"


def reread(path):
    with closing(Store.open(path, 2, sync=no_sync)) as store:
        return store.read()


def write(path, *incarnations):
    with closing(Store.open(path, 2)) as store:
        for incarnation in incarnations:
            store.write(record(incarnation))


@pytest.mark.parametrize("exists", [False, True])
def test_missing_or_empty_store_file_gives_empty_state(path, exists):
    if exists:
        path.parent.mkdir()
        path.touch(0o600)
    with closing(Store.open(path, 2)) as store:
        assert (store.damaged, store.read()) == (None, Stored())
        store.write(record(1))
    assert reread(path) == record(1)
    assert path.stat().st_mode & 0o777 == 0o600
    assert os.listdir(path.parent) == ["store"]


def test_store_file_is_fully_allocated_before_first_write(path):
    with closing(Store.open(path, 100)):
        status = path.stat()
    assert status.st_size == 2 * copy_size_for(100)
    assert status.st_blocks * 512 >= status.st_size


def test_stored_state_is_read_back_by_next_daemon(path):
    for incarnation in range(1, 6):
        with closing(Store.open(path, 2)) as store:
            assert store.read().incarnation == incarnation - 1
            store.write(record(incarnation))
            assert store.read() == record(incarnation)
        assert reread(path) == record(incarnation)


def test_store_is_written_in_place_without_changing_file_size(path):
    with closing(Store.open(path, 2)) as store:
        before = path.stat()
        for incarnation in range(10):
            store.write(record(incarnation))
        after = path.stat()
    assert (before.st_ino, before.st_size, before.st_blocks) == (after.st_ino, after.st_size, after.st_blocks)


@pytest.mark.parametrize("writes", [1, 2, 3])
def test_write_torn_at_any_byte_preserves_previous_state(path, writes):
    with closing(Store.open(path, 2, sync=no_sync)) as store:
        for incarnation in range(1, writes + 1):
            store.write(record(incarnation))
        before = path.read_bytes()
        store.write(record(writes + 1))
        after = path.read_bytes()
    changed = [position for position in range(len(before)) if before[position] != after[position]]
    begin, end = changed[0], changed[-1] + 1
    for cut in range(begin, end + 1):
        path.write_bytes(after[:cut] + before[cut:])
        expected = writes + 1 if cut == end else writes
        assert reread(path).incarnation == expected, f"torn behind byte {cut - begin}"


@pytest.mark.slow
def test_any_subset_of_written_sectors_leaves_one_complete_state_copy(path):
    many = 40
    with closing(Store.open(path, many, sync=no_sync)) as store:
        for incarnation in (1, 2):
            store.write(record(incarnation, many, reason=f"reason {incarnation}"))
        before = path.read_bytes()
        store.write(record(3, many, reason="reason 3"))
        after = path.read_bytes()
    sectors = [at for at in range(0, len(after), 512) if before[at : at + 512] != after[at : at + 512]]
    assert len(sectors) > 4
    chance = random.Random(4)
    for _ in range(200):
        kept = {at for at in sectors if chance.random() < 0.5}
        path.write_bytes(
            b"".join((after if at in kept else before)[at : at + 512] for at in range(0, len(after), 512))
        )
        assert reread(path).incarnation == (3 if kept == set(sectors) else 2)


def test_state_copy_with_any_changed_byte_is_rejected():
    encoded = encode_copy(record(5), 7, 8192)
    assert decode_copy(encoded) == Copy(7, 8192, record(5))
    for position in range(len(encoded)):
        spoiled = bytearray(encoded)
        spoiled[position] ^= 0x10
        assert isinstance(decode_copy(bytes(spoiled)), UnreadableCopy)


def test_store_without_readable_copy_reports_damage_and_keeps_working(path):
    write(path, 1)
    path.write_bytes(b"\xff" * path.stat().st_size)
    with closing(Store.open(path, 2)) as store:
        assert "no copy can be read" in store.damaged
        assert store.read() == Stored()
        store.write(record(2))
    with closing(Store.open(path, 2)) as store:
        assert store.damaged is None
        assert store.read() == record(2)


def test_state_copy_in_unknown_format_never_overrides_later_writes(path):
    write(path, 1, 2, 3)
    data = bytearray(path.read_bytes())
    half = len(data) // 2
    for start in (0, half):
        struct.pack_into(">I", data, start + 8, 2)
    path.write_bytes(data)
    with closing(Store.open(path, 2)) as store:
        assert "format 2" in store.damaged
        store.write(record(9))
    assert data[: HEADER.size] not in path.read_bytes()
    assert data[half : half + HEADER.size] not in path.read_bytes()


@pytest.mark.parametrize("size", [1, 100, 5000, copy_size_for(2), copy_size_for(2) + 100])
def test_truncated_file_is_reported_and_repaired(path, size):
    write(path, 1, 2)
    os.truncate(path, size)
    with closing(Store.open(path, 2)) as store:
        assert store.damaged is not None
        assert store.read().incarnation in (0, 1, 2)
        store.write(record(3))
    assert path.stat().st_size == 2 * copy_size_for(2)
    with closing(Store.open(path, 2)) as store:
        assert store.damaged is None
        assert store.read() == record(3)


def test_failed_write_preserves_previous_state_and_can_be_retried(path):
    failing = [False]

    def sync(descriptor):
        if failing[0]:
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    with closing(Store.open(path, 2, sync=sync)) as store:
        store.write(record(1))
        store.write(record(2))
        safe = store.read()
        failing[0] = True
        for incarnation in (3, 4, 5):
            with pytest.raises(StoreError, match="Input/output error"):
                store.write(record(incarnation))
            assert store.read() == safe
        data = path.read_bytes()
        half = len(data) // 2
        copies = [decode_copy(data), decode_copy(data[half:])]
        assert any(copy.stored == safe for copy in copies if isinstance(copy, Copy))
        failing[0] = False
        store.write(record(6))
    assert reread(path) == record(6)


def test_store_grows_with_service_count_and_keeps_its_content(path):
    with closing(Store.open(path, 2)) as store:
        store.write(record(1))
        store.reserve(1000)
        size = path.stat().st_size
        assert size == 2 * copy_size_for(1000)
        assert store.read() == record(1)
        assert reread(path) == record(1)
        store.write(record(2, services=1000))
        store.reserve(2)
        assert path.stat().st_size == size
    assert reread(path) == record(2, services=1000)


def test_store_has_room_for_twice_the_services_with_longest_names(path):
    count = 200
    names = [f"{number:03d}".ljust(63, "x") for number in range(2 * count)]
    stored = Stored(
        incarnation=2**63,
        instances={
            name: StoredInstance(
                State.START_FAILED, 2**63, 2**63, 2**63, "root", "r" * 10_000, "w" * 99, frozen_taken="t" * 99
            )
            for name in names
        },
        peers={"deb2": StoredPeer(2**63, 1.5, tuple(names))},
    )
    with closing(Store.open(path, count)) as store:
        store.write(stored)
    read = reread(path)
    assert list(read.instances) == names
    assert read.instances[names[0]].epoch == 2**63
    assert read.instances[names[0]].frozen_taken, "no text for people alone"
    assert read.peers == stored.peers


@pytest.mark.slow
def test_oversized_state_is_refused_and_previous_one_kept(path):
    with closing(Store.open(path, 2)) as store:
        store.write(record(1))
        with pytest.raises(StoreError, match="do not fit"):
            store.write(record(2, services=5000, reason=""))
        assert store.read() == record(1)
    assert reread(path) == record(1)


def test_removed_store_file_is_recreated(path):
    with closing(Store.open(path, 2)) as store:
        store.write(record(1))
        path.unlink()
        store.write(record(2))
        assert reread(path) == record(2)
        store.write(record(3))
        assert reread(path) == record(3)


def test_unwritable_store_path_gives_error_with_that_path(tmp_path):
    (tmp_path / "var").write_text("a file, no directory")
    with pytest.raises(StoreError, match=r"var/store: "):
        Store.open(tmp_path / "var" / "store", 2)


WRITER = """
import sys
from pathlib import Path
from opensvc_hb.core.model.events import Stored, StoredInstance
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.store.store_file import Store

store = Store.open(Path(sys.argv[1]), 50)
number = store.read().incarnation
while True:
    number += 1
    instances = {f"svc{n}": StoredInstance(State.STARTED, number, number, number) for n in range(50)}
    store.write(Stored(incarnation=number, instances=instances))
    print(number, flush=True)
"""


@pytest.mark.slow
def test_a_daemon_killed_at_any_moment_loses_nothing_it_announced(path):
    chance = random.Random(11)
    last = 0
    for _ in range(8):
        with subprocess.Popen(
            [sys.executable, "-c", WRITER, str(path)], stdout=subprocess.PIPE, cwd=REPOSITORY
        ) as writer:
            announced = [int(writer.stdout.readline())]
            time.sleep(chance.random() * 0.03)  # the moment of the kill is the chance under test
            writer.send_signal(signal.SIGKILL)
            announced += [int(line) for line in writer.stdout.read().splitlines()]
        assert announced == list(range(announced[0], announced[-1] + 1))
        assert announced[0] in (last + 1, last + 2)
        with closing(Store.open(path, 50)) as store:
            assert store.damaged is None
            last = store.read().incarnation
            assert last in (announced[-1], announced[-1] + 1)
            assert all(instance.epoch == last for instance in store.read().instances.values())


FULL_DISK = """
import contextlib, logging, os, subprocess, sys
from pathlib import Path
from opensvc_hb.core.model.events import Stored
from opensvc_hb.daemon.store.store_file import Store, StoreError

logging.disable()
directory = Path(sys.argv[1])
subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", directory], check=True)
path = directory / "store"
with contextlib.closing(Store.open(path, 2)) as store:
    with contextlib.suppress(OSError):
        (directory / "filler").write_bytes(bytes(2 << 20))
    assert os.statvfs(directory).f_bavail == 0
    for number in range(1, 201):
        store.write(Stored(incarnation=number))
    try:
        store.reserve(3000)
    except StoreError as error:
        print(error)
    store.write(Stored(incarnation=201))
for services, number in ((3000, 201), (2, 202)):
    with contextlib.closing(Store.open(path, services)) as store:
        assert store.read().incarnation == number
        store.write(Stored(incarnation=number + 1))
assert sorted(os.listdir(directory)) == ["filler", "store"]
"""


@pytest.mark.slow
def test_state_is_stored_even_on_full_disk(tmp_path):
    wrapper = unshare("--mount", "--propagation", "private")
    assert os.strerror(errno.ENOSPC) in run_python(FULL_DISK, tmp_path, wrapper=wrapper)

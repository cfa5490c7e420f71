"""A disk is read and written by a process of its own, which can hang and die alone."""

import os
import re
import signal
from pathlib import Path

import pytest

from opensvc_hb.linux.process.child import start_program
from opensvc_hb.linux.storage.disk_process import DiskProcess


@pytest.fixture
def started():
    """What was started, in order."""
    return []


@pytest.fixture
def disks(started):
    """Disks that are read and written elsewhere."""

    def start(arguments, ends, environment):
        started.append(start_program(arguments, ends, environment))
        return started[-1]

    made = DiskProcess(dict(os.environ), start)
    yield made
    made.close()
    assert all(process.returncode is not None for process in started)


def test_file_accessed_through_disk_io_helper_process_behaves_like_local_file(disks, started, tmp_path):
    path = tmp_path / "disk"
    path.write_bytes(bytes(4096))
    files = [disks.file() for _ in range(2)]
    for file in files:
        file.open(str(path), os.O_RDWR)
    assert files[0].write(512, b"x" * 1024) == 1024
    files[0].sync()
    files[0].drop_cache(0, 4096)
    assert files[1].read(0, 8192) == path.read_bytes() == bytes(512) + b"x" * 1024 + bytes(2560)
    path.write_bytes(b"long" * 100_000)
    assert files[1].read(0, 1 << 20) == path.read_bytes()
    with pytest.raises(NotADirectoryError):
        files[1].open(str(path / "none"), os.O_RDONLY)
    with pytest.raises(OSError, match="Bad file descriptor"):
        files[1].read(0, 512)
    files[0].close()
    assert len(started) == 1


def test_dead_disk_io_helper_process_gives_one_error_and_is_replaced(disks, started, tmp_path):
    file = disks.file()
    file.open(str(tmp_path), os.O_RDONLY)
    os.kill(started[0].pid, signal.SIGKILL)
    os.waitid(os.P_PID, started[0].pid, os.WEXITED | os.WNOWAIT)
    with pytest.raises(OSError, match=r"has ended|Broken pipe|reset"):
        file.read(0, 512)
    file.open(str(tmp_path), os.O_RDONLY)
    file.close()
    assert len(started) == 2


@pytest.mark.skipif(os.geteuid() != 0, reason="only root's memory is locked")
def test_disk_io_helper_process_is_never_paged_out(disks, started, tmp_path):
    file = disks.file()
    file.open(str(tmp_path), os.O_RDONLY)
    file.close()
    status = Path(f"/proc/{started[0].pid}/status").read_text()
    assert int(re.search(r"VmLck:\s+(\d+)", status)[1]) > 0

"""A file's parsed content is cached exactly as long as the file is unchanged."""

from __future__ import annotations

import os

import pytest

from opensvc_hb.agent.config.file_cache import MTIME_RESOLUTION_S, FileCache


class Clock:
    """Tells the time that a test sets."""

    now = 100.0

    def __call__(self):
        """Return seconds."""
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def asked(tmp_path, clock):
    """Ask for a file; what is returned says how often it was read, and what stood in it."""
    path = tmp_path / "file"
    unchanged = FileCache(clock)
    reads = []

    def read():
        reads.append(1)
        return path.read_text() if path.exists() else ""

    return lambda: (unchanged.get(str(path), read), len(reads))


def test_recently_changed_file_is_reread_until_timestamps_are_reliable(tmp_path, clock, asked):
    """A change within the step of the file system's times leaves no trace in them."""
    path = tmp_path / "file"
    path.write_text("a")
    times = path.stat()
    assert asked() == ("a", 1)
    path.write_text("b")
    os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))
    assert asked() == ("b", 2)
    clock.now += MTIME_RESOLUTION_S
    assert asked() == ("b", 3)
    clock.now += MTIME_RESOLUTION_S
    assert asked()[0] == "b"
    reads = asked()[1]
    assert asked() == ("b", reads)


@pytest.mark.parametrize("change", ["write", "replace", "remove"])
def test_cache_notices_rewritten_replaced_or_removed_file_immediately(tmp_path, clock, asked, change):
    path = tmp_path / "file"
    path.write_text("a")
    for _ in range(3):
        asked()
        clock.now += MTIME_RESOLUTION_S
    if change == "write":
        path.write_text("bc")
    elif change == "replace":
        (tmp_path / "new").write_text("b")
        (tmp_path / "new").replace(path)
    else:
        path.unlink()
    assert asked()[0] == {"write": "bc", "replace": "b", "remove": ""}[change]


def test_absence_of_file_is_cached_until_file_is_created(tmp_path, clock, asked):
    asked()
    clock.now += MTIME_RESOLUTION_S
    reads = asked()[1]
    assert asked() == ("", reads)
    (tmp_path / "file").write_text("a")
    assert asked() == ("a", reads + 1)

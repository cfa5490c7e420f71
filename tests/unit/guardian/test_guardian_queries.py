"""The guardian may wait for a child's answer before a reset, but only until a deadline."""

import os
import selectors
import time

import pytest

from opensvc_hb.guardian.queries import ChildQuery


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_wait_ends_at_its_deadline_if_the_child_hangs_and_later_takes_the_answer(tmp_path):
    disk = tmp_path / "disk"
    os.mkfifo(disk)
    with selectors.DefaultSelector() as selector:
        query = ChildQuery(selector, time.monotonic, lambda path: path.read_text())
        assert not query.wait(time.monotonic() + 60)
        query.begin([disk])
        assert not query.wait(time.monotonic() + 0.01)
        disk.write_text("free")
        assert query.wait(time.monotonic() + 60)
        assert query.answer == {disk: "free"}

"""A state file has one typed value, which a reader always finds whole."""

import errno
import os
from pathlib import Path

import pytest

from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.node.tried_disks import TrialOutcome


@pytest.mark.parametrize("durable", [False, True])
@pytest.mark.parametrize(
    ("value_type", "value", "content"),
    [
        (bytes, b"\xff\n", b"\xff\n"),
        (str, "a b\udcff", b"a b\xff"),
        (float, 1.5, b"1.5"),
        (TrialOutcome, TrialOutcome.RESERVED_WITHOUT_ABORT, b"reserved without abort"),
        (list[Holding], [Holding(HoldingKind.ADDRESS, "192.0.2.1")], b'[["ADDRESS", "192.0.2.1"]]'),
    ],
)
def test_value_is_written_in_a_new_folder_read_and_removed(tmp_path, value_type, value, content, durable):
    file = StateFile(tmp_path / "new/state", value_type, mode=0o640, durable=durable)
    file.write(value)
    assert Path(file.path).read_bytes() == content
    assert Path(file.path).stat().st_mode & 0o777 == 0o640
    assert file.read(None) == value
    file.remove()
    file.remove()
    assert file.read(None) is None
    assert list((tmp_path / "new").iterdir()) == []


def test_words_are_separated_by_blanks(tmp_path):
    file = StateFile(tmp_path / "state", tuple[str, int], as_words=True)
    file.write(("up", 7))
    assert Path(file.path).read_bytes() == b"up 7"
    assert file.read(None) == ("up", 7)


@pytest.mark.parametrize("as_words", [False, True])
@pytest.mark.parametrize("content", [b"", b"[1,", b"\xff", b'{"a": 1}', b"1 2 3", b"null"])
def test_damaged_file_reads_as_the_default(tmp_path, content, as_words):
    (tmp_path / "state").write_bytes(content)
    assert StateFile(tmp_path / "state", tuple[int, int], as_words=as_words).read("default") == "default"


def test_reader_finds_the_old_value_until_the_new_one_is_in_place(tmp_path, monkeypatch):
    file = StateFile(tmp_path / "state", int)
    file.write(1)
    seen = []
    replace = os.replace

    def read_and_replace(source, target):
        seen.append(file.read(None))
        replace(source, target)

    monkeypatch.setattr(os, "replace", read_and_replace)
    file.write(2)
    assert [*seen, file.read(None)] == [1, 2]


def test_failed_write_names_the_file_and_keeps_the_old_value(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    file = StateFile(tmp_path / "state", int)
    file.write(1)
    monkeypatch.setattr(os, "replace", fail)
    file.try_write(2)
    with pytest.raises(OSError, match=r"No space left on device: .*/state'"):
        file.write(2)
    assert file.read(None) == 1
    assert [path.name for path in tmp_path.iterdir()] == ["state"]

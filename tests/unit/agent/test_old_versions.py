"""The standby keeps what a copy deletes, or the copy waits. Its cost does not grow with the cluster's age."""

import os
import shutil
import time

import pytest

from opensvc_hb.agent.resource import Settlement
from opensvc_hb.drivers.resource.sync import _rsync
from opensvc_hb.drivers.resource.sync._old_versions import DAY_S, HOUR_S, moment_name
from tests.copied_pair import POLICY, CopiedPair, contents, findings
from tests.unit.agent_site import write_script

pytestmark = pytest.mark.slow

WAITS = [("data-not-copied", "emptied")]
SMALL = f"{POLICY}keep_replaced = 1\n"
ODD = "-a *[\\\n\xe4/"


def photos(folder, count=12, size_bytes=100_000):
    return {f"{folder}photo\n{number}": f"{number}".ljust(size_bytes + number) for number in range(count)}


def copied_pair(tmp_path, monkeypatch, files, policy=SMALL):
    pair = CopiedPair(tmp_path, monkeypatch, policy)
    pair.write("deb1", files)
    pair.copy("deb1")
    return pair


def delete(pair, names):
    for name in names:
        (pair.data("deb1") / name).unlink()


def home_of(pair):
    return pair.sites["deb2"].root.var / "replaced/svc.sync.1"


def old_versions(pair):
    return {version for folder in home_of(pair).glob("*") for version in contents(folder).items()}


@pytest.mark.parametrize(
    ("lost", "left"),
    [
        pytest.param(photos(""), {}, marks=pytest.mark.nightly),
        (photos("", 2, 600_000), {".htaccess": ""}),
        pytest.param(photos(""), photos(".git/", 30, 1), marks=pytest.mark.nightly),
        (photos(ODD), photos("pages/", 30, 1)),
    ],
)
def test_emptied_directory_waits_while_the_other_changes_are_copied(tmp_path, monkeypatch, lost, left):
    pair = copied_pair(tmp_path, monkeypatch, lost | left)
    delete(pair, lost)
    assert not pair.copy_from("deb1").send_first()
    new = {f"{name}.new{number}": "" for name in lost for number in range(2)}
    pair.write("deb1", new)
    assert not pair.copy_from("deb1").send_last()
    assert pair.files("deb2") == lost | left | new
    assert findings(pair, "deb1") == WAITS


@pytest.mark.parametrize("settlement", [Settlement.OURS, Settlement.THEIRS])
def test_choice_ends_the_wait(tmp_path, monkeypatch, settlement):
    left = photos("pages/", 30, 1)
    pair = copied_pair(tmp_path, monkeypatch, photos(ODD) | left)
    shutil.rmtree(pair.data("deb1") / ODD)
    delete(pair, [left.popitem()[0]])
    assert not pair.copy_from("deb1").settle(Settlement.MERGE)
    assert pair.files("deb2") == photos(ODD) | left, "a deletion in another directory does not wait"
    assert pair.copy_from("deb1").settle(settlement)
    expected = left | (photos(ODD) if settlement is Settlement.THEIRS else {})
    assert pair.files("deb1") == pair.files("deb2") == expected
    assert findings(pair, "deb1") == []


def test_missing_source_is_named_and_comes_back_with_its_mode(tmp_path, monkeypatch):
    pair = CopiedPair(tmp_path, monkeypatch)
    pair.write("deb1", {"page": "1", "sub/page": "2"})
    pair.data("deb1").chmod(0o750)
    pair.copy("deb1")
    shutil.rmtree(pair.data("deb1"))
    assert not pair.copy_from("deb1").send_first()
    assert findings(pair, "deb1") == [("data-not-copied", "missing")]
    assert pair.copy_from("deb1").settle(Settlement.THEIRS)
    assert pair.files("deb1") == pair.files("deb2") == {"page": "1", "sub/page": "2"}
    assert (pair.data("deb1").stat().st_mode & 0o777, findings(pair, "deb1")) == (0o750, [])


def test_files_wait_if_the_disk_has_no_room_although_keep_replaced_has(tmp_path, monkeypatch):
    pair = copied_pair(tmp_path, monkeypatch, photos(""), POLICY)
    write_script(pair.top / "bin/df", "#!/bin/sh\necho Avail; echo 2000\n")
    delete(pair, photos(""))
    assert not pair.copy_from("deb1").send_first()
    assert pair.files("deb2") == photos("")
    (pair.top / "bin/df").unlink()
    pair.copy("deb1")
    assert (pair.files("deb2"), old_versions(pair), findings(pair, "deb1")) == ({}, {*photos("").items()}, [])


def test_kept_directory_gives_its_room_neither_to_a_change_nor_to_the_next_directory(tmp_path, monkeypatch):
    first = photos("a/", size_bytes=50_000)
    second = photos("b/", size_bytes=50_000)
    pair = copied_pair(tmp_path, monkeypatch, {**first, **second, "log": "1" * 600_000})
    delete(pair, first)
    pair.copy("deb1")
    pair.write("deb1", {"log": "2"})
    pair.copy("deb1")
    delete(pair, second)
    assert not pair.copy_from("deb1").send_first()
    assert (old_versions(pair), pair.files("deb2")) == ({*first.items()}, {**second, "log": "2"})


def test_everyday_deletions_and_renames_do_not_wait(tmp_path, monkeypatch):
    files = {**photos("album/"), **photos("many/", 25), "dumps/monday": "1" * 2_000_000}
    pair = copied_pair(tmp_path, monkeypatch, files)
    (pair.data("deb1") / "album").rename(pair.data("deb1") / "holiday")
    delete(pair, [*photos("many/"), "dumps/monday"])
    pair.copy("deb1")
    assert pair.files("deb2") == pair.files("deb1")


def test_rename_counts_as_one_although_a_copy_was_interrupted_before_its_deletions(tmp_path, monkeypatch):
    pair = copied_pair(tmp_path, monkeypatch, photos("album/"))
    (pair.data("deb1") / "album").rename(pair.data("deb1") / "holiday")
    shutil.copytree(pair.data("deb1") / "holiday", pair.data("deb2") / "holiday")
    pair.copy("deb1")
    assert pair.files("deb2") == photos("holiday/")


def test_directory_that_is_emptied_during_a_copy_waits(tmp_path, monkeypatch):
    pair = copied_pair(tmp_path, monkeypatch, photos(""))
    pair.write("deb1", {".new": ""})
    rsync = _rsync.RsyncCopy.rsync

    def empty_after_the_survey(*arguments):
        for name in photos(""):
            (pair.data("deb1") / name).unlink(missing_ok=True)
        return rsync(*arguments)

    monkeypatch.setattr(_rsync.RsyncCopy, "rsync", empty_after_the_survey)
    assert not pair.copy_from("deb1").send_first()
    assert pair.files("deb2") == {**photos(""), ".new": ""}


def leave_month_of_last_release(pair, step_s):
    """Return the folders, the newest first. Each has a version of `state`, and a file that was deleted."""
    folders = []
    now = time.time()
    for age_s in range(600, 29 * DAY_S, step_s):
        folder = home_of(pair) / moment_name(now - age_s)
        (folder / "sub").mkdir(parents=True)
        (folder / "sub/state").write_text(folder.name)
        (folder / f"deleted at {folder.name}").write_text("")
        os.utime(folder, (now - age_s, now - age_s))
        folders.append(folder.name)
    return folders


def test_old_versions_thin_out_and_no_deleted_file_is_lost(tmp_path, monkeypatch):
    pair = copied_pair(tmp_path, monkeypatch, {"sub/state": "0"}, POLICY)
    folders = leave_month_of_last_release(pair, HOUR_S // 2)
    os.utime(home_of(pair) / folders[-1], (1, 1))
    expired = folders.pop()
    (home_of(pair) / folders[-200] / "sub/state").unlink()
    (home_of(pair) / folders[-200] / "sub/state").mkdir()
    pair.write("deb1", {"sub/state": "1"})
    pair.copy("deb1")

    versions = old_versions(pair)
    deleted = {name.removeprefix("deleted at ") for name, _ in versions if name.startswith("deleted")}
    assert deleted == set(folders), f"only {expired} is too old"
    states = {text for name, text in versions if name == "sub/state"}
    assert {"0", folders[0], folders[1], folders[-1]} <= states
    assert {state[:8] for state in states} >= {folder[:8] for folder in folders}, "one for each day"
    assert len(os.listdir(home_of(pair))) < 150

    write_script(pair.top / "bin/du", f'#!/bin/sh\necho "$@" >>{pair.top}/du.log\nexec /usr/bin/du "$@"\n')
    pair.write("deb1", {"sub/state": "2"})
    pair.copy("deb1")
    assert len((pair.top / "du.log").read_text().split()) < 10, "the old folders are not walked again"


def test_move_keeps_old_versions_and_prunes_none(tmp_path, monkeypatch):
    pair = copied_pair(tmp_path, monkeypatch, {"first": "0", "last": "0"})
    folders = leave_month_of_last_release(pair, 6 * HOUR_S)
    os.utime(home_of(pair) / folders[-1], (1, 1))
    before = old_versions(pair)
    move = pair.copy_from("deb1")
    pair.write("deb1", {"first": "1"})
    assert move.send_before_stop()
    pair.write("deb1", {"last": "1"})
    assert move.send_last()
    assert old_versions(pair) == before | {("first", "0"), ("last", "0")}

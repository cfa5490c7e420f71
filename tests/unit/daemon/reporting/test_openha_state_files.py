"""State files in OpenHA's layout: two bytes, in step with what is published, errors an alarm and no more."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.openha.state_file_format import (
    encode_state,
    make_new_state_files,
    remove_state_files,
    state_file,
    write_state,
)
from opensvc_hb.daemon.openha.state_files import REWRITE_EVERY_S, REWRITE_RETRY_S, StateFiles, states_to_write
from tests.core_builders import make_config, make_entry, make_instance, make_node, make_peer
from tests.left_open import nothing_left_open
from tests.waiting import wait_for


def node(own=State.STARTED, peer=State.STOPPED, liveness=Liveness.ALIVE, services=("svc1",)):
    """A node with services in one state here, and one on the other node."""
    config = make_config(services=services)
    entries = [make_entry(peer, service=name) for name in services]
    instances = [make_instance(own, name) for name in services]
    return make_node(config, instances, make_peer(config, entries, liveness))


def content(tree, service="svc1", name="deb1"):
    path = state_file(tree, service, name)
    return path.read_bytes() if path.exists() else b""


@pytest.fixture
def clock():
    return SimpleNamespace(now=100.0)


@pytest.fixture
def files(tmp_path, clock):
    """A thread that writes below tmp_path/tree, ended with the test."""
    thread = StateFiles(tmp_path / "tree", lambda: clock.now)
    thread.start()
    yield thread
    thread.close()


@pytest.fixture
def tree(tmp_path):
    return tmp_path / "tree"


def test_state_file_contains_state_digit_and_nul_byte():
    assert [encode_state(state) for state in State] == [
        *(b"%d\0" % number for number in range(10)),
        b"7\0",
    ]


def test_state_files_match_states_shown_by_commands():
    assert states_to_write(node()) == {("svc1", "deb1"): State.STARTED, ("svc1", "deb2"): State.STOPPED}
    silent = node(liveness=Liveness.UNKNOWN)
    assert states_to_write(silent)["svc1", "deb2"] is State.UNKNOWN


def test_writing_state_file_truncates_it_and_creates_missing_directory(tmp_path):
    path = state_file(tmp_path, "svc1", "deb1")
    write_state(path, State.FROZEN_STOP)
    path.write_bytes(b"6\nand more")
    write_state(path, State.STARTED)
    assert path.read_bytes() == b"2\0"
    assert path.stat().st_mode & 0o777 == 0o644


def test_symlink_in_place_of_state_file_is_not_followed(tmp_path):
    """Root writes here: a link must not lead it to another file."""
    path = state_file(tmp_path, "svc1", "deb1")
    path.parent.mkdir(parents=True)
    victim = tmp_path / "victim"
    victim.write_text("precious")
    path.symlink_to(victim)
    with pytest.raises(OSError, match=r"[Ll]ink|[Ll]oop"):
        write_state(path, State.STARTED)
    assert victim.read_text() == "precious"


def test_new_state_files_are_created_as_frozen_and_existing_ones_are_kept(tmp_path):
    write_state(state_file(tmp_path, "svc1", "n1"), State.STARTED)
    is_new, made = make_new_state_files(tmp_path, "svc1", ("n1", "n2"))
    assert (is_new, made) == (False, (state_file(tmp_path, "svc1", "n2"),))
    assert [content(tmp_path, name=name) for name in ("n1", "n2")] == [b"2\0", b"6\0"]
    assert make_new_state_files(tmp_path, "other", ("n1",))[0] is True


def test_removing_state_files_keeps_unrelated_files(tmp_path):
    write_state(state_file(tmp_path, "svc1", "n1"), State.STARTED)
    other = tmp_path / "services/svc1/notes"
    other.touch()
    with pytest.raises(OSError, match="not empty"):
        remove_state_files(tmp_path, "svc1")
    assert [path.name for path in other.parent.iterdir()] == ["notes"]
    remove_state_files(tmp_path, "never-there")


def test_each_state_change_is_written_to_state_file(files, tree):
    files.offer(node())
    wait_for(lambda: content(tree) == b"2\0" and content(tree, name="deb2") == b"0\0", "both files")
    files.offer(node(own=State.FROZEN_START, peer=State.STARTING))
    wait_for(lambda: content(tree) == b"7\0" and content(tree, name="deb2") == b"3\0", "both files anew")
    assert files.problem == ""


def test_last_state_is_written_before_exit(files, tree):
    files.offer(node())
    files.offer(node(own=State.STOPPED))
    files.close()
    assert content(tree) == b"0\0"


def test_tampered_state_files_are_repaired_after_delay(files, tree, clock):
    state = node()
    files.offer(state)
    wait_for(lambda: content(tree), "the file")
    state_file(tree, "svc1", "deb1").unlink()
    state_file(tree, "svc1", "deb2").write_bytes(b"2\0")
    clock.now += REWRITE_EVERY_S
    files.offer(replace(state, instances=dict(state.instances)))
    wait_for(lambda: content(tree) == b"2\0" and content(tree, name="deb2") == b"0\0", "both files")


def test_unwritable_state_directory_is_reported_until_writable_again(files, tree, clock):
    tree.write_text("a file in the place of the directory")
    files.offer(node())
    wait_for(lambda: files.problem, "the problem to be reported")
    assert str(tree) in files.problem
    tree.unlink()
    clock.now += REWRITE_RETRY_S
    files.offer(node(own=State.STOPPED))
    wait_for(lambda: content(tree) == b"0\0" and files.problem == "", "the file, and no problem")


def test_state_files_of_removed_service_are_deleted(files, tree):
    files.offer(node(services=("svc1", "svc2")))
    wait_for(lambda: content(tree, "svc2"), "the other service's file")
    files.offer(node())
    wait_for(lambda: not (tree / "services/svc2").exists(), "the end of its folder")
    assert content(tree) == b"2\0"


def test_reload_switches_to_new_state_directory_and_leaves_old_one_alone(files, tree, tmp_path):
    """Taking the tree away must not race with a last write into it."""
    files.offer(node())
    wait_for(lambda: content(tree), "the file")
    files.use(None)
    files.offer(node(own=State.STOPPED))
    assert content(tree) == b"2\0"
    files.use(tmp_path / "other")
    files.offer(node(own=State.FROZEN_STOP))
    wait_for(lambda: content(tmp_path / "other") == b"6\0", "the file in the other tree")
    assert content(tree) == b"2\0"


def test_writing_state_files_leaks_no_file_descriptor(tmp_path):
    with nothing_left_open():
        for number in range(50):
            write_state(state_file(tmp_path, f"svc{number}", "deb1"), State.STARTED)
    assert Path(state_file(tmp_path, "svc0", "deb1")).exists()

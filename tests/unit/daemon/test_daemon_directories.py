"""The daemon's files leave the directories that go when an OpenSVC agent is removed."""

import shutil

from opensvc_hb.daemon.configuration.directories import separate_from_agent, unread_notes
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree


def _filled(root):
    for path in (root.hb / "key", root.var / "hb.store", root.var / "FROZEN.web", root.log / "hb.journal"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(path.name)
    return root


def test_data_directories_are_not_moved_when_no_opensvc_agent_is_installed(tmp_path):
    root = _filled(Root(tmp_path))
    assert separate_from_agent(root).hb == root.hb
    assert (tmp_path / "etc/opensvc/hb/key").exists()


def test_purging_opensvc_agent_removes_none_of_our_files(tmp_path):
    root = _filled(Root(make_tree(tmp_path, "2.1")))
    moved = separate_from_agent(root)
    assert (tmp_path / "etc/opensvc/hb/key").read_text() == "key", "the paths of the documents hold"
    assert (tmp_path / "var/lib/opensvc/FROZEN.web").exists()
    for place in ("etc", "var/lib", "var/log"):
        shutil.rmtree(tmp_path / place / "opensvc")
    assert Root(tmp_path).hb == moved.hb
    left = [moved.hb / "key", moved.var / "hb.store", moved.log / "hb.journal"]
    assert [path.read_text() for path in left] == ["key", "hb.store", "hb.journal"]


def test_records_in_directories_are_still_found_after_an_agent_is_installed(tmp_path):
    root = _filled(Root(make_tree(tmp_path, "2.1")))
    records = ["hb/last-disks/web/fs#1", "hb/removed/old.env", "hb.stacks/shop.json", "proven/web.env"]
    for name in records:
        (root.var / name).parent.mkdir(mode=0o700, parents=True)
        (root.var / name).write_text(name)
    (tmp_path / "var/lib/opensvc-hb/hb/last-disks/db").mkdir(parents=True)  # left by a killed move
    moved = separate_from_agent(root)
    assert [(moved.var / name).read_text() for name in records] == records
    assert (moved.var / "proven").stat().st_mode & 0o777 == 0o700
    assert not (tmp_path / "var/lib/opensvc/proven").exists()


def test_interrupted_move_of_data_directories_resumes_at_next_start(tmp_path):
    root = _filled(Root(make_tree(tmp_path, "1.8")))
    (tmp_path / "var/lib/opensvc-hb").mkdir()
    (root.var / "hb.store").rename(tmp_path / "var/lib/opensvc-hb/hb.store")
    moved = separate_from_agent(Root(tmp_path))
    assert (moved.var / "hb.store").read_text() == "hb.store"
    assert (moved.hb / "key").exists()


def test_documented_config_path_still_works_after_directories_are_moved(tmp_path):
    moved = separate_from_agent(_filled(Root(make_tree(tmp_path, "1.8"))))
    documented = tmp_path / "etc/opensvc/hb"
    for left in (True, False):
        documented.unlink()
        if left:
            documented.mkdir()
        assert separate_from_agent(Root(tmp_path)).hb == moved.hb
        assert documented.resolve() == moved.hb
        assert unread_notes(moved) == ()
    documented.unlink()
    documented.mkdir()
    (documented / "key").write_text("key")
    assert unread_notes(moved) == (), "it says the same"
    (documented / "monitor").write_text("n1 net eth1 239.131.50.10 5010 20")
    separate_from_agent(Root(tmp_path))
    [line] = [finding.line for finding in unread_notes(moved)]
    assert f"{documented}: not read, since {moved.hb} is in force" in line
    assert "these files differ: monitor; " in line

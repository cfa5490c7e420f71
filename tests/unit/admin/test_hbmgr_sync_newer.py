"""The running node is not always right: `hbmgr sync` keeps the newer version, and can bring it back."""

import json
import os
import shutil
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.sync import needs
from opensvc_hb.agent.adapters.comparison import facts
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.tracking import file_trees
from opensvc_hb.linux.tracking.last_equal import Newer, newer_of
from opensvc_hb.node.comparison_records import UNLIKE, NodeDocument, decode_document, encode_document
from opensvc_hb.node.finding.checks import fetch_fix, sync_fix
from tests.unit.admin.sync_cluster import NODES, Cluster

pytestmark = pytest.mark.slow  # they run rsync

IMAGE = "[container#1]\ntype = podman\nimage = localhost/shop:1"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """Both nodes have conf/a and conf/b, and have no record yet."""
    cluster = Cluster(tmp_path, monkeypatch)
    for node in NODES:
        for name in ("conf/a", "conf/b"):
            cluster.write(node, name, "first")
    return cluster


@pytest.fixture
def library(cluster, monkeypatch):
    """A container reads the directory `media`."""
    media = [str(cluster.disk / "media")]
    monkeypatch.setattr(facts.ServiceFacts, "_read_only_paths", media)
    monkeypatch.setattr(needs.Services, "read_only_mounts", lambda *_: media)
    for node in NODES:
        (cluster.top / node / "media").mkdir()


@pytest.mark.parametrize(
    ("source_has_changed", "receiver_has_changed", "source_ns", "newer"),
    [
        (True, False, 1, Newer.SOURCE),
        (None, False, 1, Newer.SOURCE),
        (False, True, 3, Newer.RECEIVER),
        (False, None, 3, Newer.RECEIVER),
        (True, True, 3, Newer.UNKNOWN),
        (False, False, 3, Newer.UNKNOWN),
        (None, None, 3, Newer.SOURCE),
        (None, None, 2, Newer.UNKNOWN),
        (None, None, 1, Newer.RECEIVER),
        (None, None, None, Newer.UNKNOWN),
    ],
)
def test_times_count_only_without_a_record(source_has_changed, receiver_has_changed, source_ns, newer):
    assert newer_of(source_has_changed, receiver_has_changed, source_ns, 2) is newer


@pytest.mark.parametrize("record", [Cluster.sync, Cluster.compare])
def test_edit_that_a_takeover_has_left_behind_stays_and_the_advice_brings_it_back(cluster, record):
    record(cluster)
    os.utime(cluster.write("n1", "conf/a", "edited"), (1, 1))
    os.utime(cluster.write("n1", "conf/new", "added"), (1, 1))
    cluster.running["web"] = "n2"
    cluster.write("n2", "conf/b", "edited later", is_newest=True)
    assert cluster.sync() is ExitCode.REFUSED
    assert "if n1 is right: hbmgr sync web --fetch-from n1" in cluster.printed
    (finding,) = cluster.compare()
    assert finding.fix == fetch_fix("web", "n1")
    assert cluster.sync("web --fetch-from n1") is ExitCode.DONE
    assert cluster.files("n2") == {"conf/a": "edited", "conf/b": "edited later", "conf/new": "added"}
    assert [finding.fix for finding in cluster.compare()] == [sync_fix("web")]
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("n1") == cluster.files("n2")


@pytest.mark.parametrize("record", [Cluster.sync, Cluster.compare])
def test_unchanged_files_are_replaced_and_removed_whatever_their_times(cluster, record):
    record(cluster)
    os.utime(cluster.write("n1", "conf/a", "restored"), (1, 1))
    (cluster.top / "n1/conf/b").unlink()
    os.utime(cluster.top / "n1/conf", (1, 1))
    assert [finding.fix for finding in cluster.compare()] == [sync_fix("web")]
    assert cluster.sync("web --fetch-from n2") is ExitCode.DONE
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("n1") == cluster.files("n2") == {"conf/a": "restored"}


@pytest.mark.parametrize(("line", "winner"), [("web", "of n1"), ("web --fetch-from n2", "of n2")])
def test_file_that_both_nodes_have_changed_needs_consent_in_each_direction(cluster, line, winner):
    cluster.compare()
    for node in NODES:
        cluster.write(node, "conf/a", f"of {node}")
    assert cluster.sync(line) is ExitCode.REFUSED
    assert [cluster.files(node)["conf/a"] for node in NODES] == ["of n1", "of n2"]
    assert cluster.sync(f"{line} --yes") is ExitCode.DONE
    assert {cluster.files(node)["conf/a"] for node in NODES} == {winner}


def test_service_file_that_another_command_has_made_equal_counts_as_unchanged(cluster):
    cluster.sync()
    cluster.configure("comment = written on both nodes")
    cluster.compare()
    (cluster.roots["n1"].etc / "web.env").write_text(cluster.file_text("comment = written on n1"))
    assert cluster.sync() is ExitCode.DONE
    assert "written on n1" in (cluster.roots["n2"].etc / "web.env").read_text()


@pytest.mark.parametrize("rsync_status", [12, 255])  # the real one has either, by a race
def test_sync_names_the_node_that_has_not_accepted_the_host_key_of_the_other(cluster, rsync_status):
    cluster.differ("conf/a")
    cluster.write("bin", "ssh", "#!/bin/sh\necho Host key verification failed. >&2; exit 255\n")
    cluster.write("bin", "rsync", f"#!/bin/sh\nssh\nexit {rsync_status}\n").chmod(0o755)
    assert cluster.sync() is ExitCode.FAILED
    assert "on n1, log in once, and accept its host key: ssh n2" in cluster.printed


def test_damaged_record_causes_a_question(cluster):
    cluster.compare()
    (cluster.roots["n2"].var / "hb/last-equal/n1.json").write_text("{")
    cluster.differ("conf/a")
    assert cluster.sync() is ExitCode.REFUSED


def test_file_that_is_edited_after_the_plan_stays(cluster):
    cluster.differ("conf/a")
    cluster.before["n2", "install"] = lambda: cluster.write("n2", "conf/a", "edited")
    assert cluster.sync() is ExitCode.FAILED
    assert cluster.files("n2")["conf/a"] == "edited"


@pytest.mark.parametrize("has_record", [False, True])
@pytest.mark.parametrize("is_missing", [False, True])
def test_empty_or_missing_directory_empties_nothing_even_with_consent(cluster, has_record, is_missing):
    if has_record:
        cluster.compare()
    (cluster.top / "n2/conf").chmod(0o750)
    shutil.rmtree(cluster.top / "n1/conf")
    if not is_missing:
        (cluster.top / "n1/conf").mkdir(0o755)
    assert cluster.sync("web --yes") is ExitCode.FAILED
    assert cluster.files("n2") == {"conf/a": "first", "conf/b": "first"}
    assert (cluster.top / "n2/conf").stat().st_mode & 0o777 == 0o750
    assert [finding.fix for finding in cluster.compare()] == [fetch_fix("web", "n2")]
    assert cluster.sync("web --fetch-from n2") is ExitCode.DONE
    assert cluster.files("n1") == cluster.files("n2")


def test_without_a_record_an_emptied_subdirectory_loses_only_its_older_link(cluster):
    cluster.write("n2", "conf/media/film", "film")
    (cluster.top / "n2/conf/enabled").mkdir()
    (cluster.top / "n2/conf/enabled/default").symlink_to("../a")
    for path in ("conf/media/film", "conf/enabled/default"):
        os.utime(cluster.top / "n2" / path, (1, 1), follow_symlinks=False)
    (cluster.top / "n1/conf/enabled").mkdir()
    (cluster.top / "n1/conf/media").mkdir()
    assert cluster.sync() is ExitCode.REFUSED
    (cluster.top / "n2/conf/media/film").unlink()
    assert cluster.sync() is ExitCode.DONE
    assert not list((cluster.top / "n2/conf/enabled").iterdir())


def test_script_that_the_running_node_lacks_is_fetched(cluster):
    cluster.configure("[app#1]\nstart = 1\nscript = DISK/run")
    cluster.write("n2", "run", "script")
    assert [finding.fix for finding in cluster.compare()] == [fetch_fix("web", "n2")]
    assert cluster.sync("web --fetch-from n2") is ExitCode.DONE
    assert cluster.files("n1")["run"] == "script"


def test_empty_file_replaces_nothing_without_consent(cluster):
    cluster.compare()
    cluster.write("n1", "conf/a", "")
    assert cluster.sync() is ExitCode.REFUSED
    assert cluster.files("n2")["conf/a"] == "first"


@pytest.mark.usefixtures("library")
def test_directory_that_a_container_reads_loses_only_files_that_both_nodes_had(cluster):
    for node in NODES:
        for name in ("media/stays", "media/deleted"):
            cluster.write(node, name, "film")
    cluster.write("n2", "media/only", "film")
    cluster.compare()
    (cluster.top / "n1/media/deleted").unlink()
    assert cluster.sync("web --yes") is ExitCode.FAILED
    assert set(cluster.files("n2/media")) == {"stays", "only"}
    assert [finding.fix for finding in cluster.compare()] == [fetch_fix("web", "n2")]


@pytest.mark.usefixtures("library")
def test_library_of_the_spare_node_is_never_removed_and_a_fetch_adds_its_files(cluster, monkeypatch):
    monkeypatch.setattr(file_trees, "FILES_MAX", 3)
    for number in range(3):
        cluster.write("n2", f"media/{number}", "film")
    assert cluster.sync("web --yes") is ExitCode.FAILED
    assert len(cluster.files("n2/media")) == 3
    (finding,) = cluster.compare()
    assert finding.fix == fetch_fix("web", "n2")
    cluster.write("n1", "media/0", "running")
    # Only one node at a time has the path of the directory.
    ssh = cluster.top / "bin/ssh"
    mount = f"mv {cluster.disk} {cluster.top}/away; cp -a {cluster.top}/n2 {cluster.disk}"
    unmount = f"rm -r {cluster.disk}; mv {cluster.top}/away {cluster.disk}"
    ssh.write_text(ssh.read_text().replace('eval "$*"', f'{mount}; eval "$*"; {unmount}'))
    assert cluster.sync("web --fetch-from n2") is ExitCode.DONE, cluster.printed
    assert cluster.files("n1/media") == {"0": "running", "1": "film", "2": "film"}


def test_files_of_a_reinstalled_node_are_never_the_newer_ones(cluster, monkeypatch):
    assert cluster.sync() is ExitCode.DONE
    shutil.rmtree(cluster.roots["n2"].var)
    for name in ("conf/a", "conf/default"):
        cluster.write("n2", name, "of the package", is_newest=True)
    for module in ("admin.sync.changes", "agent.adapters.comparison.differences"):
        monkeypatch.setattr(f"opensvc_hb.{module}.has_never_run", lambda loader, _: loader.node == "n2")
    assert [finding.fix for finding in cluster.compare()] == [sync_fix("web")]
    cluster.sync("web --fetch-from n2")
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("n1") == cluster.files("n2") == {"conf/a": "first", "conf/b": "first"}


def test_no_file_is_changed_if_the_old_ones_have_no_room(cluster, monkeypatch):
    cluster.write("n2", "conf/large", "x" * 100_000)
    cluster.differ("conf/a")
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: SimpleNamespace(free=90_000))
    assert cluster.sync() is ExitCode.FAILED
    assert "which has 87 KiB free" in cluster.printed
    assert set(cluster.files("n2").values()) == {"old", "first", "x" * 100_000}


def set_image(cluster, node, image_id, created_s):
    os.utime(cluster.write("bin", f"{node}.image", image_id), (created_s, created_s))


def test_newer_image_of_the_spare_node_stays_and_can_be_fetched(cluster):
    cluster.configure(IMAGE)
    set_image(cluster, "n1", "aaaa", 1e9)
    set_image(cluster, "n2", "bbbb", 2e9)
    assert cluster.sync() is ExitCode.REFUSED
    assert cluster.sync("web --fetch-from n2") is ExitCode.DONE
    assert cluster.files("bin")["n1.image"] == cluster.files("bin")["n2.image"] == "bbbb"


def test_return_to_an_older_image_is_sent_if_the_spare_node_is_unchanged(cluster):
    cluster.configure(IMAGE)
    for node in NODES:
        set_image(cluster, node, "bbbb", 2e9)
    cluster.sync()
    set_image(cluster, "n1", "aaaa", 1e9)
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("bin")["n2.image"] == "aaaa"


def test_fetch_reaches_a_peer_as_data_and_an_older_peer_only_in_the_line():
    finding = UNLIKE._replace(quoted="it differs:", fix=fetch_fix("web", "n2"))
    encoded = encode_document(NodeDocument("1", key=1, results={"web": [finding]}))
    assert encoded["results"] == {"web": {"warnings": "it differs: hbmgr sync web --fetch-from n2"}}
    assert "results_synced" not in encoded
    assert decode_document(json.loads(json.dumps(encoded))).results == {"web": [finding]}

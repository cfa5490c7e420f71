"""`hbmgr sync` follows no link and no path that a user can set. Here everybody can write `conf`."""

import os
import re

import pytest

from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.tracking import used_files
from tests.unit.admin.sync_cluster import NODES, Cluster

pytestmark = pytest.mark.slow  # they run rsync


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """The file private/marker differs, and is no part of the service."""
    cluster = Cluster(tmp_path, monkeypatch)
    monkeypatch.setattr(used_files, "_CHANGING", re.compile("/var/"))  # the test's own files are in /tmp
    for node in NODES:
        (tmp_path / node / "conf").chmod(0o777)
        cluster.write(node, "private/marker", f"of {node}")
    return cluster


def put_link(cluster, node, name, target):
    path = cluster.top / node / name
    if path.is_dir():
        path.rename(cluster.top / "moved")
    path.unlink(missing_ok=True)
    path.symlink_to(cluster.disk / target)


@pytest.mark.parametrize("target", ["private/marker", "private"])
def test_link_of_a_user_is_sent_without_its_target(cluster, target):
    put_link(cluster, "n1", "conf/link", target)
    assert cluster.sync("web --yes") is ExitCode.DONE
    assert (cluster.top / "n2/conf/link").readlink() == cluster.disk / target
    assert "warning" not in cluster.printed
    assert cluster.files("n2/private") == {"marker": "of n2"}


def test_directory_of_config_paths_that_is_a_link_of_a_user_is_not_followed(cluster):
    for root in cluster.roots.values():
        (root.etc / "web.env").write_text(cluster.file_text().replace("/conf\n", "/conf/current\n"))
    put_link(cluster, "n1", "conf/current", "")
    assert cluster.sync("web --yes") is ExitCode.DONE
    assert "conf/current is a link that a user other than root can set" in cluster.printed
    assert cluster.files("n2/private") == {"marker": "of n2"}


@pytest.mark.parametrize(("mode", "marker"), [(0o777, "of n2"), (0o755, "of n1")])
def test_file_that_the_settings_name_is_sent_only_if_no_user_can_write_them(cluster, mode, marker):
    for node in NODES:
        (cluster.top / node / "conf").chmod(mode)
        cluster.write(node, "conf/shop.conf", f"file = {cluster.disk}/private/marker").chmod(0o644)
    (finding,) = cluster.compare()
    assert "private/marker differs" in finding.cause
    assert (finding.fix is None) is (marker == "of n2")
    assert cluster.sync("web --yes") is ExitCode.DONE
    assert cluster.files("n2/private") == {"marker": marker}


def test_link_that_replaces_a_file_of_the_source_after_the_plan_is_not_read(cluster):
    cluster.differ("conf/a")
    cluster.before["n1", "send"] = lambda: put_link(cluster, "n1", "conf/a", "private/marker")
    assert cluster.sync() is ExitCode.FAILED
    assert cluster.files("root-n2/var/lib/opensvc/hb/incoming") == {}


@pytest.mark.parametrize("step", ["compare", "install"])
def test_link_in_place_of_a_directory_of_the_receiver_is_not_followed(cluster, step):
    cluster.differ("conf/part/marker")
    cluster.write("n2", "conf/part/further", "old")
    cluster.write("n2", "private/further", "old")

    def put_link_once():
        del cluster.before["n2", step]
        put_link(cluster, "n2", "conf/part", "private")

    cluster.before["n2", step] = put_link_once
    assert cluster.sync("web --yes") is ExitCode.FAILED
    assert "so root does not follow it" in cluster.printed
    assert cluster.files("n2/private") == {"marker": "of n2", "further": "old"}
    assert cluster.files("root-n2/var/lib/opensvc/replaced") == {}


def test_permissions_are_not_set_through_a_hard_link(cluster):
    marker = cluster.top / "n2/private/marker"
    marker.chmod(0o600)
    os.link(marker, cluster.top / "n2/conf/a")
    cluster.write("n1", "conf/a", "of n2").chmod(0o666)
    assert cluster.sync("web --yes") is ExitCode.FAILED
    assert marker.stat().st_mode & 0o777 == 0o600

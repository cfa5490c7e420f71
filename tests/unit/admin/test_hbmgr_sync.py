"""`hbmgr sync` between two nodes on this machine. During a node's step, its own files are at `disk`."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import replace
from functools import wraps

import pytest

from opensvc_hb.admin.nodes.request import REQUESTS
from opensvc_hb.admin.sync import offer, requests
from opensvc_hb.admin.sync.first import FirstSync
from opensvc_hb.agent.adapters.repairs import requirement_command
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.cli.hbmgr.check.report import CheckReport
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.file_trees import is_node_identity
from opensvc_hb.node import unsent_files
from opensvc_hb.node.comparison_records import (
    UNLIKE,
    DescribedFact,
    NodeDocument,
    decode_document,
    encode_document,
)
from opensvc_hb.node.finding.checks import as_sendable, check_finding, sync_fix, with_sync_fix
from opensvc_hb.node.finding.encoding import decode_status, encode_status
from opensvc_hb.node.finding.record import ERROR
from tests.unit.admin.sync_cluster import NODES, Cluster

pytestmark = pytest.mark.slow  # they run rsync


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Cluster(tmp_path, monkeypatch)


def test_file_for_a_node_that_is_off_is_left_to_the_daemon(cluster):
    def refuse():
        raise HbError("n2: no route to host")

    cluster.configure("[hb#0]\ntype = OpenHA")
    cluster.before["n2", "services"] = refuse
    cluster.sync("web --dry-run")
    assert unsent_files.transfers(cluster.roots["n1"]) == []
    assert cluster.sync() is ExitCode.FAILED
    assert unsent_files.transfers(cluster.roots["n1"]) == [("web", "n2")]
    assert "n2 gets its files in /etc/opensvc when it can be reached" in cluster.printed


@pytest.mark.parametrize("typed_on", NODES)
def test_stopped_service_is_sent_from_the_only_node_that_has_its_file(cluster, typed_on):
    cluster.running["web"] = ""
    missing = cluster.roots["n2"].etc / "web.env"
    missing.unlink()
    assert cluster.sync("--all", typed_on) is ExitCode.DONE
    assert not missing.exists()
    assert cluster.sync("web", typed_on) is ExitCode.DONE
    assert missing.read_text() == (cluster.roots["n1"].etc / "web.env").read_text()


def test_stopped_service_has_no_source_while_a_node_does_not_answer(cluster):
    def refuse():
        raise HbError("n2: no route to host")

    cluster.running["web"] = ""
    cluster.before["n2", "services"] = refuse
    assert cluster.sync() is ExitCode.REFUSED
    assert unsent_files.transfers(cluster.roots["n1"]) == []


@pytest.mark.parametrize("typed_on", NODES)
def test_spare_node_gets_contents_modes_and_removals_and_keeps_its_old_files(cluster, typed_on):
    cluster.differ("conf/a b")
    cluster.write("n1", "conf/new/key", "secret").chmod(0o640)
    cluster.write("n1", "conf/same", "same").chmod(0o600)
    same = cluster.write("n2", "conf/same", "same")
    cluster.write("n2", "conf/further", "further")
    wanted = cluster.files("n1")
    former = cluster.files("n2")
    assert cluster.sync("web --dry-run", typed_on) is ExitCode.DONE
    assert "  replace conf/a b\n" in cluster.printed
    assert cluster.files("n2") == former
    assert cluster.sync("web", typed_on) is ExitCode.DONE
    assert cluster.files("n2") == cluster.files("n1") == wanted
    assert [path.stat().st_mode & 0o777 for path in (same, same.parent / "new/key")] == [0o600, 0o640]
    assert sorted(cluster.files("root-n2/var/lib/opensvc/replaced").values()) == ["further", "old"]
    assert cluster.sync("web", typed_on) is ExitCode.DONE
    assert cluster.printed == "web: n2 already has the files and images of n1"


def test_sync_does_not_claim_that_the_data_of_a_sync_section_are_equal(cluster):
    cluster.configure("[sync#1]\nsrc = /srv/up/\ndst = /srv/up\ntarget = nodes")
    assert cluster.sync("web", "n1") is ExitCode.DONE
    assert "already has" not in cluster.printed
    assert cluster.printed.endswith("svcmgr -s web syncnodes --force")


def test_node_without_the_service_gets_its_file_and_scripts_but_no_disk_image(cluster):
    cluster.configure("[disk#1]\ntype = loop\nfile = DISK/image\npre_start = /bin/sh DISK/hook")
    (cluster.roots["n2"].etc / "web.env").unlink()
    for name in ("image", "hook"):
        cluster.write("n1", name, name)
    cluster.write("root-n1", "etc/opensvc/web.dir/run", "run")
    (cluster.roots["n1"].etc / "web.d").symlink_to("web.dir")
    assert cluster.sync(typed_on="n2") is ExitCode.DONE
    assert cluster.files("n2") == {"hook": "hook"}
    assert (cluster.roots["n2"].etc / "web.d/run").read_text() == "run"
    assert (cluster.roots["n2"].etc / "web.env").exists()


def test_renewed_certificate_behind_a_link_arrives_without_a_terminal(cluster):
    for node, name in (("n2", "1.pem"), ("n1", "2.pem")):
        cluster.write(node, f"archive/{name}", name)
        link = cluster.top / node / "conf/live.pem"
        link.symlink_to(f"../archive/{name}")
        os.utime(link, (int(name[0]), int(name[0])), follow_symlinks=False)
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("n2") == {
        "archive/1.pem": "1.pem",
        "archive/2.pem": "2.pem",
        "conf/live.pem": "2.pem",
    }


@pytest.mark.parametrize(
    "lines",
    [
        "node_paths = DISK/conf/own",
        "accept_differences = */own/*",
        "[fs#1]\ntype = bind\ndev = /tmp\nmnt = DISK/conf/own",
    ],
)
def test_own_accepted_and_mounted_paths_are_left_alone(cluster, lines):
    cluster.configure(lines)
    cluster.differ("conf/own/id")
    cluster.write("n2", "conf/own/further", "old")
    assert cluster.sync("web --yes") is ExitCode.DONE
    assert cluster.files("n2") == {"conf/own/id": "old", "conf/own/further": "old"}


def test_script_that_the_file_names_only_for_the_running_node_is_not_sent(cluster):
    cluster.configure("[app#1]\nstart = 1\nscript@n1 = DISK/one\nscript@n2 = DISK/two")
    cluster.differ("one", "two")
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("n2") == {"one": "old", "two": "old"}


def test_newer_files_need_consent_and_only_a_person_sends_a_part(cluster):
    cluster.differ("conf/a", "conf/b")
    for name in ("conf/b", "conf/c"):
        cluster.write("n2", name, "edited", is_newest=True)
    assert cluster.sync() is ExitCode.REFUSED
    assert "conf/b stays, because it is newer on n2; if n1 is right: hbmgr sync web --yes" in cluster.printed
    assert cluster.files("n2") == {"conf/a": "old", "conf/b": "edited", "conf/c": "edited"}
    assert "n2 got nothing of web" in cluster.printed
    assert cluster.sync(answers="y\n\n") is ExitCode.REFUSED
    assert cluster.files("n2") == {"conf/a": "new", "conf/b": "new", "conf/c": "edited"}
    assert cluster.sync("web --yes") is ExitCode.DONE
    assert cluster.files("n2") == cluster.files("n1")


def test_file_of_another_service_needs_consent_unless_both_are_synced(cluster):
    cluster.configure(name="mail")
    cluster.running["mail"] = "n1"
    cluster.differ("conf/a")
    assert cluster.sync() is ExitCode.REFUSED
    assert "on n2 it is used by the service mail" in cluster.printed
    assert cluster.sync("--all") is ExitCode.DONE
    assert cluster.printed.count("replace conf/a") == 1


def test_services_on_two_nodes_do_not_swap_a_shared_file(cluster):
    cluster.configure(name="mail")
    cluster.running["mail"] = "n2"
    cluster.differ("conf/a")
    assert cluster.sync("--all --yes") is ExitCode.DONE
    assert cluster.files("n1") == cluster.files("n2") == {"conf/a": "new"}


def test_file_that_a_program_has_open_needs_consent(cluster):
    cluster.differ("conf/a")
    with (
        (cluster.top / "n2/conf/a").open() as file,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=file) as cat,
    ):
        cluster.processes[cat.pid] = read_pid(cat.pid)
        assert cluster.sync() is ExitCode.REFUSED
    assert "on n2 it is used by the program" in cluster.printed


@pytest.mark.parametrize(
    ("running", "line", "code", "text"),
    [
        ("n1", "web --from n2", ExitCode.REFUSED, "web runs on n1, and --from never writes there"),
        ("n1", "web --from n3", ExitCode.USAGE, "write n1 or n2"),
        ("n1", "wbe", ExitCode.NOT_RUNNING, "no service wbe"),
        ("", "web", ExitCode.REFUSED, "hbmgr sync web --from NODE"),
        ("", "--all", ExitCode.DONE, "web runs on no node, and is left out"),
    ],
)
def test_nothing_is_written_without_a_valid_source(cluster, running, line, code, text):
    cluster.running["web"] = running
    cluster.differ("conf/a")
    assert cluster.sync(f"{line} --yes") is code
    assert text in cluster.printed
    assert [cluster.files(node)["conf/a"] for node in NODES] == ["new", "old"]


def test_service_that_is_off_is_sent_from_the_named_node(cluster):
    cluster.running.clear()
    cluster.differ("conf/a")
    assert cluster.sync("web --from n2 --yes") is ExitCode.DONE
    assert cluster.files("n1") == {"conf/a": "old"}


def test_invalid_service_file_is_not_sent(cluster):
    (cluster.roots["n1"].etc / "web.env").write_text(cluster.file_text("[fs#1]\ntype = ext4"))
    assert cluster.sync() is ExitCode.FAILED
    assert (cluster.roots["n2"].etc / "web.env").read_text() == cluster.file_text()


def test_node_that_gets_the_service_after_the_plan_is_not_written(cluster):
    cluster.differ("conf/a")
    cluster.before["n2", "install"] = lambda: cluster.running.update(web="n2")
    assert cluster.sync() is ExitCode.FAILED
    assert cluster.files("n2") == {"conf/a": "old"}


def test_no_file_is_replaced_if_one_has_changed_since_the_plan(cluster):
    cluster.differ("conf/certificate", "conf/key")
    cluster.write("n1", "conf/key", "key")
    cluster.before["n1", "send"] = lambda: cluster.write("n1", "conf/key", "next key")
    assert cluster.sync() is ExitCode.FAILED
    assert set(cluster.files("n2").values()) == {"old"}


def test_file_whose_owner_is_missing_waits_for_the_printed_command(cluster, monkeypatch):
    kind = REQUESTS["service sync offer"]
    make_offer = kind.function

    @wraps(make_offer)
    def with_owner(*arguments, **keywords):
        made = make_offer(*arguments, **keywords)
        entries = [
            replace(entry, user="no-shop") if entry.path.endswith("/a") else entry for entry in made.entries
        ]
        return replace(made, entries=entries, requirements=[DescribedFact("", "user", "no-shop", "977")])

    monkeypatch.setattr(kind, "function", with_owner)
    cluster.differ("conf/a", "conf/b")
    assert cluster.sync() is ExitCode.FAILED
    assert "no-shop is missing: groupadd -f no-shop && useradd -g no-shop -u 977 no-shop" in cluster.printed
    assert cluster.files("n2") == {"conf/a": "old", "conf/b": "new"}


def test_program_of_a_package_is_named_and_not_sent(cluster, monkeypatch):
    monkeypatch.setattr(offer, "_PACKAGE_FOLDERS", [str(cluster.disk)])
    monkeypatch.setattr(offer, "package_version", lambda _path: "shop 1.2-3")
    cluster.configure("[app#1]\nstart = DISK/shopd")
    cluster.write("n1", "shopd", "")
    assert cluster.sync() is ExitCode.FAILED
    assert "shopd is missing: apt install --reinstall shop=1.2-3" in cluster.printed
    assert cluster.files("n2") == {}


def test_system_file_of_no_package_is_sent_only_if_it_is_missing(cluster, monkeypatch):
    facts = [DescribedFact("system", "system file", f"{cluster.disk}/{name}") for name in ("a.so", "b.so")]
    monkeypatch.setattr(offer.Services, "facts", lambda *_: facts)
    cluster.differ("a.so")
    cluster.write("n1", "b.so", "new")
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("n2") == {"a.so": "old", "b.so": "new"}


def test_image_counts_as_sent_only_when_its_id_is_there(cluster):
    cluster.configure("[container#1]\ntype = podman\nimage = localhost/shop:1")
    cluster.write("bin", "n1.image", "bbbb", is_newest=True)
    image = cluster.write("bin", "n2.image", "aaaa")
    image.touch()
    full = cluster.write("bin", "n2.image.full", "")
    assert cluster.sync() is ExitCode.FAILED
    assert "no space left" in cluster.printed
    full.unlink()
    assert cluster.sync() is ExitCode.DONE
    assert "replace podman image localhost/shop:1 (was aaaa)" in cluster.printed
    assert image.read_text() == "bbbb"


def test_image_that_a_digest_pins_is_pulled_by_the_spare_node(cluster):
    cluster.configure("[container#1]\ntype = podman\nimage = localhost/shop@sha256:12")
    cluster.write("bin", "n1.image", "bbbb")
    cluster.write("bin", "n2.image.full", "")
    assert cluster.sync() is ExitCode.FAILED
    assert "only a registry can give it its digest: podman pull localhost/shop@sha256:12" in cluster.printed
    cluster.write("bin", "registry.image", "bbbb")
    assert cluster.sync() is ExitCode.DONE
    assert cluster.files("bin")["n2.image"] == "bbbb"


def test_kill_after_any_system_call_leaves_whole_files_and_the_next_sync_finishes(cluster, monkeypatch):
    """A kill leaves what is on the disk at that moment, so each such state is copied, and then continued."""
    cluster.differ("conf/a")
    cluster.write("n1", "conf/new/b", "new")
    cluster.write("n2", "conf/c", "old")
    install = requests.install
    states = []

    def copy_state(_frame, event, function):
        if event == "c_return" and function.__module__ in ("posix", "io", "_io"):
            state = (cluster.files("disk"), {path: path.stat().st_mode for path in cluster.disk.rglob("*")})
            if state not in states:
                shutil.copytree(cluster.disk, cluster.top / f"state{len(states)}")
                states.append(state)

    def watched_install(*arguments):
        sys.setprofile(copy_state)
        try:
            return install(*arguments)
        finally:
            sys.setprofile(None)

    with monkeypatch.context() as patch:
        patch.setattr(requests, "install", watched_install)
        assert cluster.sync() is ExitCode.DONE
    assert len(states) >= 8
    for number, (files, _modes) in enumerate(states):
        assert files["conf/a"] in ("old", "new")
        assert files.get("conf/new/b", "new") == "new"
        shutil.rmtree(cluster.top / "n2")
        for root in cluster.roots.values():  # the killed sync has recorded nothing
            shutil.rmtree(root.var / "hb/last-equal")
        (cluster.top / f"state{number}").rename(cluster.top / "n2")
        assert cluster.sync() is ExitCode.DONE
        assert cluster.files("n2") == cluster.files("n1")


@pytest.mark.parametrize(("answers", "text"), [("\ny\n", "new"), ("\n\n", "default"), (None, "default")])
def test_add_replaces_a_newer_file_only_after_a_yes_for_that_file(cluster, answers, text):
    cluster.write("n1", "conf/a", "new")
    cluster.write("n2", "conf/a", "default", is_newest=True)
    FirstSync("web", has_consent=answers is None)(cluster.add_session(answers))
    assert cluster.files("n2") == {"conf/a": text}


def test_add_without_a_terminal_does_not_part_a_certificate_from_its_key(cluster):
    cluster.differ("conf/certificate", "conf/key")
    with (
        (cluster.top / "n2/conf/key").open() as file,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=file) as cat,
    ):
        cluster.processes[cat.pid] = read_pid(cat.pid)
        FirstSync("web", has_consent=True)(cluster.add_session(None))
    assert cluster.files("n2") == {"conf/certificate": "old", "conf/key": "old"}


def test_add_sends_only_what_is_missing_before_the_service_exists(cluster):
    for root in cluster.roots.values():
        (root.etc / "web.env").unlink()
    cluster.differ("conf/a")
    cluster.write("n1", "run", "script")
    assert FirstSync("web", has_consent=False).supply_missing(
        cluster.add_session("\n"), cluster.file_text("[app#1]\nstart = DISK/run")
    )
    assert cluster.files("n2") == {"conf/a": "old", "run": "script"}
    assert not list(cluster.roots["n2"].etc.glob("web*"))


@pytest.mark.parametrize(
    ("kind", "theirs", "ours", "command"),
    [
        ("package of", "redis 5:8.0-3", "", "apt install redis=5:8.0-3"),
        ("package of", "redis-7.2-1.el9", "", "dnf install redis-7.2-1.el9"),
        ("gid of", "120", "", "groupadd -g 120 shop"),
        ("groups of", "adm ssl-cert", "adm mail", "usermod -aG ssl-cert shop && gpasswd -d shop mail"),
    ],
)
def test_package_and_account_have_an_exact_command(kind, theirs, ours, command):
    assert requirement_command(DescribedFact("", kind, "shop", theirs), ours) == command


def test_identity_of_a_node_is_never_sent():
    own = ["/etc/shadow", "/etc/hostname", "/etc/network/interfaces", "/run/shop/token"]
    assert list(filter(is_node_identity, [*own, "/etc/mosquitto/passwd", "/etc/hosts.allow"])) == own


def test_fix_of_a_difference_reaches_a_peer_as_data_and_an_older_peer_in_the_line():
    finding = UNLIKE._replace(quoted="it differs:", fix=sync_fix("web"))
    encoded = encode_document(NodeDocument("1", key=1, results={"web": [finding]}))
    assert encoded["results"] == {"web": {"warnings": "it differs: hbmgr sync web"}}
    assert decode_document(encoded).results == {"web": [finding]}


def test_missing_image_names_the_sync_only_if_the_running_node_has_it():
    finding = as_sendable(check_finding("web", "container#1.image", ERROR, "it is missing", "podman pull a"))
    assert with_sync_fix(finding, "web", []).line.endswith(": hbmgr sync web")
    assert with_sync_fix(finding, "web", [finding]).command == "podman pull a"
    of_daemon = decode_status(encode_status(with_sync_fix(finding, "web", [])))
    (shown_by_check,) = CheckReport("n1", "n1", own=[finding]).with_daemon_findings([of_daemon]).findings
    assert shown_by_check.command == "hbmgr sync web"


@pytest.mark.parametrize(("typed_on", "rival", "gives_way"), [("n1", "n2", False), ("n2", "n1", True)])
def test_sync_waits_for_that_of_another_node_and_only_one_of_them_keeps_its_lock(
    cluster, typed_on, rival, gives_way
):
    def end_rival():
        assert requests._is_syncing(cluster.roots[typed_on]) != gives_way
        assert cluster.files("n2/conf") == {"a": "old"}
        rival_lock.close()

    cluster.differ("conf/a")
    cluster.before[rival, "wait"] = end_rival
    with ExitStack() as rival_lock:
        rival_lock.enter_context(service_lock(cluster.roots[rival], requests.SYNC_LOCK))
        assert cluster.sync(typed_on=typed_on) == ExitCode.DONE
    assert f"waiting for the sync that runs on {rival}" in cluster.printed
    assert cluster.files("n2/conf") == {"a": "new"}

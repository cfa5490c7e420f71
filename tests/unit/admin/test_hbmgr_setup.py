"""`hbmgr setup`: two nodes become a cluster, or both stay as they were."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb import __version__
from opensvc_hb.admin.cluster.existing_cluster import joined_files
from opensvc_hb.admin.cluster.files import (
    SOFTDOG,
    DiskInfo,
    Etcd,
    FoundWatchdog,
    WantedCluster,
    links_in,
    shared_disks,
    shared_nets,
)
from opensvc_hb.admin.cluster.logins import try_login
from opensvc_hb.admin.cluster.requests import SetupFacts, describe_node, find_objections
from opensvc_hb.admin.cluster.running import with_timeout
from opensvc_hb.admin.cluster.timeout import propose_timeout
from opensvc_hb.admin.cluster.watchdog import offer_watchdog
from opensvc_hb.admin.data.application import judge_service
from opensvc_hb.admin.data.parts import find_parts
from opensvc_hb.admin.data.service_file import read_service_file
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host import installed
from opensvc_hb.admin.host.network import Address
from opensvc_hb.admin.nodes.transport import Nodes, client_of, parse_reply, ssh_client
from opensvc_hb.admin.requests import REQUESTS
from opensvc_hb.admin.services.drill import find_obstacles
from opensvc_hb.admin.services.node_facts import survey_node
from opensvc_hb.agent.support import remote
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.daemon.configuration.files import read_cluster_files
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES
from opensvc_hb.node.installed_agent import Family, InstalledAgent
from opensvc_hb.parsing.text_file import split_columns
from tests import released
from tests.unit.admin.fake_nodes import reply_of
from tests.unit.admin.setup_pair import ALL, INTEL, LOOPBACK, Pair
from tests.waiting import wait_for


@pytest.fixture
def disk():
    """An image file where there is direct I/O."""
    with tempfile.TemporaryDirectory(prefix="disks-", dir="/var/tmp") as directory:
        path = Path(directory) / "hb.img"
        path.write_bytes(bytes(1 << 20))
        yield path


@pytest.fixture
def pair(tmp_path):
    """Both with the package's files alone."""
    return Pair(tmp_path)


@pytest.mark.slow
def test_setup_writes_same_files_on_both_nodes_and_second_run_changes_nothing(pair, disk):
    code, output = pair.set_up("--disk", str(disk))
    assert code is ExitCode.DONE, output
    files = pair.files("n1")
    assert files == pair.files("n2")
    assert disk.read_bytes() == bytes(1 << 20), "the mark is gone"
    for name, place in list(pair.roots.items())[:2]:
        links = read_cluster_files(place, name).links
        assert [(link.node, link.type.value) for link in links] == [
            ("n1", "unicast"),
            ("n2", "unicast"),
            ("n1", "dio"),
            ("n2", "dio"),
        ]
        assert (place.hb / "key").stat().st_mode & 0o777 == 0o600
    for source in LOOPBACK:
        code, output = pair.set_up("--disk", str(disk), source=source)
        assert (code, pair.files("n1"), pair.files("n2")) == (ExitCode.DONE, files, files)
        assert "nothing was changed" in output
        assert "dio" in pair.set_up("--dry-run", source=source)[1]
        assert files["key"].split()[-1] not in output


@pytest.mark.slow
def test_good_setup_shows_only_its_steps_and_the_result(pair, disk, golden):
    pair.runs_check = True
    code, output = pair.set_up("--disk", str(disk))
    assert code is ExitCode.DONE, output
    golden(Path(__file__).parents[2] / "golden/hbmgr/setup.txt", output + "\n")


def test_setup_warns_of_a_node_that_cannot_log_in_to_this_one(pair):
    pair.login_remedies = {"n1": "ssh n2", "n2": "ssh-copy-id n1"}  # the command itself has reached n2
    for _ in range(2):
        code, output = pair.set_up("--networks-alone")
        (warning,) = [line for line in output.splitlines() if "cannot log in" in line]
        assert (code, warning.endswith("on n2: ssh-copy-id n1")) == (ExitCode.DONE, True)


def test_setup_goes_on_if_a_node_cannot_try_its_login(pair):
    pair.refusing["n2"] = "login try"
    code, output = pair.set_up("--networks-alone")
    assert (code, "ssh n1 true" in output) == (ExitCode.DONE, True)


@pytest.mark.parametrize(
    ("status", "remedy"), [(0, None), (255, "log in once, and accept its host key: ssh n1")]
)
def test_node_tries_its_login_by_ssh(pair, monkeypatch, status, remedy):
    monkeypatch.setattr(remote, "SSH", ("sh", "-c", f"echo Host key verification failed. >&2; exit {status}"))
    assert try_login("n1").answer(pair.roots["n2"], "n2") == remedy


def test_setup_does_not_overwrite_different_existing_configuration(pair, disk):
    pair.set_up("--networks-alone")
    files = pair.files("n1")
    with pytest.raises(Refused, match="set up already, and its settings differ"):
        pair.set_up("--disk", str(disk))
    (pair.roots["n2"].hb / "monitor").write_text("n1 net eth0 239.1.1.1 5010 10\n")
    with pytest.raises(Refused, match="do not have the same monitor"):
        pair.set_up("--networks-alone")
    for name in ("monitor", "nodes", "key"):
        (pair.roots["n2"].hb / name).unlink()
    (pair.roots["n1"].hb / "nodes").write_text("n1\nn3\n")
    with pytest.raises(Refused, match="'n2' is not in the nodes file"):
        pair.set_up("--networks-alone")
    assert pair.files("n1") == {**files, "nodes": "n1\nn3\n"}
    assert pair.files("n2") == {}


@pytest.mark.parametrize(("node", "refused"), [("n2", "judge"), ("n2", "write"), ("n1", "write")])
def test_setup_refused_by_one_node_leaves_both_nodes_unchanged(pair, node, refused):
    pair.refusing[node] = refused
    with pytest.raises(HbError, match=f"{node}: no space left"):
        pair.set_up("--networks-alone")
    assert not pair.terminal.changed
    assert (pair.files("n1"), pair.files("n2")) == ({}, {})


def test_setup_copies_passwords_to_peer_without_printing_them(pair):
    pair.set_up("--networks-alone")
    fence = pair.roots["n1"].hb / "conf.d/fence.conf"
    fence.parent.mkdir(exist_ok=True)
    fence.write_text("[fence#1]\nnode = n2\ncommand = /bin/true --password secret-1\n")
    (pair.roots["n2"].hb / "monitor").unlink()
    code, output = pair.set_up()
    assert (code, pair.files("n1")) == (ExitCode.DONE, pair.files("n2"))
    assert "write conf.d/fence.conf, monitor on n2" in output
    assert "secret-1" not in output


SEEN = {
    "node": "n2",
    "folder": "/etc/opensvc/hb",
    "addresses": [["eth1", "192.0.2.2", 24, False]],
    "disks": [[["/dev/disk/by-id/wwn-1"], 4096, ""]],
    "files": {"nodes": "n1\nn2\n", "conf.d/a.conf": "[hb]\n"},
    "modes": {"nodes": 0o644, "conf.d/a.conf": 0o600},
    "runs": False,
}


@pytest.mark.parametrize(
    ("changed", "why"),
    [
        ({"node": "n2\nn3 net eth1"}, "is no node's name"),
        ({"node": 5}, "node: not a text"),
        ({"error": "\x1b[2J all is well"}, r"n2: \\x1b\[2J all is well$"),
        ({"addresses": [["e\x1b[2Jth1", "192.0.2.2", 24, False]]}, "is no interface's name"),
        ({"addresses": [["eth1 x", "192.0.2.2", 24, False]]}, "is no interface's name"),
        ({"addresses": [["eth1", "$(id)", 24, False]]}, "does not appear to be an IPv4"),
        ({"addresses": [["eth1", "192.0.2.2", 99, False]]}, "99"),
        ({"files": {"../../x": ""}, "modes": {"../../x": 0o644}}, "is no file of the heartbeat's directory"),
        ({"files": {"conf.d/../../x": ""}, "modes": {"conf.d/../../x": 0o644}}, "is no file of the"),
        ({"files": {"x": ""}}, "'x' has no mode"),
        ({"folder": "/etc\x1b[2J"}, "is no plain text"),
    ],
)
def test_reply_of_other_node_is_validated_before_use(changed, why):
    assert parse_reply("n2", describe_node(), json.dumps(SEEN)) == SEEN
    with pytest.raises(Refused, match=why) as refused:
        parse_reply("n2", describe_node(), json.dumps({**SEEN, **changed}))
    assert str(refused.value).isprintable()


@pytest.mark.parametrize("asked", [find_objections(), judge_service("web", "")])
def test_control_characters_in_output_of_other_node_are_escaped(asked):
    reply = {"errors": ["\x1b[2J a\nb"], "version": __version__}
    assert parse_reply("n2", asked, json.dumps(reply))["errors"] == ["\\x1b[2J a\nb"]
    with pytest.raises(Refused, match="n2: what it answers is not of hbmgr setup"):
        parse_reply("n2", asked, "[1]")


def test_setup_writes_no_file_outside_allowed_paths(pair):
    with pytest.raises(Refused, match="is no file of the heartbeat's directory"):
        pair.ask("n1")({"do": "write", "files": [["../x", "evil", 0o644]]})


def test_killed_setup_is_completed_by_next_run(pair):
    pair.set_up("--networks-alone")
    files = pair.files("n1")
    for name in ("monitor", "key"):
        (pair.roots["n1"].hb / name).unlink()
    code, output = pair.set_up()
    assert (code, pair.files("n1"), pair.files("n2")) == (ExitCode.DONE, files, files), output


def test_setup_dry_run_writes_nothing_and_explains_each_line(pair, disk):
    code, output = pair.set_up("--disk", str(disk), "--dry-run")
    assert code is ExitCode.DONE
    assert "The shared disk" in output
    assert (pair.files("n1"), pair.files("n2")) == ({}, {})
    with pytest.raises(Refused, match=r"n1: /dev/nowhere: does not exist.*part of one$"):
        pair.set_up("--disk", "/dev/nowhere", "--dry-run")


def test_setup_detects_when_same_device_name_is_a_different_disk_on_each_node(pair, disk):
    """Virtual machines often give each its own disk the same name; one with data on it is left alone."""
    other = disk.with_name("other.img")
    other.write_bytes(bytes(1 << 20))
    pair.disks["n2"] = str(other)
    with pytest.raises(Refused, match="n1 and n2 each have a disk of that name"):
        pair.set_up("--disk", str(disk))
    assert disk.read_bytes() == other.read_bytes() == bytes(1 << 20)
    other.write_bytes(bytes(1080) + b"\x53\xef" + bytes(1 << 20))
    with pytest.raises(Refused, match=r"n2: .*an ext file system"):
        pair.set_up("--disk", str(disk))
    assert disk.read_bytes() == bytes(1 << 20)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ((), "choose how to tell a dead node from an unreachable one"),
        (("--networks", "eth7", "--networks-alone"), r"eth7: n1 shares no network there with n2 \(have lo\)"),
        (("--networks-alone", "--disk", "/dev/sdb"), "goes with none of"),
        (("--card", "n1=192.0.2.1"), "--card n1=ADDRESS --card n2=ADDRESS"),
    ],
)
def test_invalid_arguments_give_one_line_error(pair, words, message):
    with pytest.raises(WrongInvocation, match=message) as refused:
        pair.set_up(*words)
    assert len(str(refused.value).splitlines()) == 1


def test_setup_proposes_networks_and_disks_that_both_nodes_have():
    here = [
        Address("eth0", "192.0.2.1", 24),
        Address("docker0", "172.17.0.1", 16),
        Address("eth1", "10.0.0.1", 24),
    ]
    there = [
        Address("ens1", "10.0.0.2", 24),
        Address("docker0", "172.17.0.1", 16),
        Address("ens0", "192.0.2.2", 24),
    ]
    ways = [(way.here.interface, way.there.interface) for way in shared_nets(here, there)]
    assert ways == [("eth0", "ens0"), ("eth1", "ens1")]
    disks = [
        DiskInfo(("/dev/mapper/a", "/dev/disk/by-id/1"), 100, ""),
        DiskInfo(("/dev/disk/by-id/2",), 50, ""),
    ]
    others = [
        DiskInfo(("/dev/disk/by-id/1",), 100, ""),
        DiskInfo(("/dev/disk/by-id/2",), 50, "an ext file system"),
    ]
    assert shared_disks(disks, others) == [("/dev/disk/by-id/1", 100)]


def test_setup_warns_of_a_witness_on_a_node_before_it_writes(pair, monkeypatch):
    monkeypatch.setattr("opensvc_hb.links.etcd.check._check_members", lambda *_arguments: ())
    monkeypatch.setattr("opensvc_hb.links.etcd.check._addresses_of", lambda _host: set())
    code, output = pair.set_up("--etcd", "http://n1:2379", "--dry-run")
    assert code is ExitCode.DONE
    assert "warning: n1: etcd at n1 runs on this node" in output


def test_setup_copies_etcd_and_bmc_passwords_to_both_nodes(pair, tmp_path):
    (tmp_path / "secret").write_text("s3cret of etcd\n")
    (tmp_path / "card").write_text("s3cret of the card\n")
    etcd = ["--etcd", "https://vote.example.com:2379", "--etcd-user", "hb"]
    etcd += ["--etcd-password-file", str(tmp_path / "secret")]
    cards = ["--card", "n1=192.0.2.101", "--card", "n2=192.0.2.102", "--card-user", "admin"]
    cards += ["--card-password-file", str(tmp_path / "card")]
    pair.asks_nobody = True
    code, output = pair.set_up(*etcd, *cards)
    assert code is ExitCode.DONE
    assert "s3cret" not in output
    for name, place in list(pair.roots.items())[:2]:
        settings = read_cluster_files(place, name, check_host=False).settings
        assert settings.etcd.password() == "s3cret of etcd"
        assert [(device.node, device.agent) for device in settings.fences] == [
            ("n1", "fence_ipmilan"),
            ("n2", "fence_ipmilan"),
        ]
        password = next(value for key, value in settings.fences[0].options if key == "password_script")
        assert Path(password.split()[-1]).read_text() == "s3cret of the card\n"
        assert {path.stat().st_mode & 0o77 for path in (place.hb / "card", place.hb / "secret")} == {0}


def test_setup_json_output_has_plan_and_changed_flag(pair, capsys):
    def typed(*words):
        setup = pair.command(words)
        pair.terminal.run(lambda: setup.execute("n2"))
        return json.loads(capsys.readouterr().out)

    dry, first, second = (typed("--networks-alone", *more) for more in (["--dry-run"], [], []))
    plan = ["write key, nodes, monitor on n2", "write key, nodes, monitor on n1", "check n1 and n2"]
    assert dry["plan"] == first["plan"] == plan
    assert [(it["ok"], it["changed"]) for it in (dry, first, second)] == [
        (True, False),
        (True, True),
        (True, False),
    ]
    assert first["written"] == {node: ["key", "nodes", "monitor"] for node in LOOPBACK}
    refused = typed("--disk", "/dev/another")
    assert (refused["code"], refused["changed"]) == (ExitCode.REFUSED, False)
    assert "differ from --disk" in refused["error"]


@pytest.mark.slow
@pytest.mark.parametrize("words", [(), ("--dry-run",)])
def test_setup_does_not_erase_non_empty_disk_without_consent(pair, disk, monkeypatch, words):
    used = bytes(1080) + b"\x53\xef" + bytes(1 << 20)
    disk.write_bytes(used)
    with pytest.raises(Refused, match=f"an ext file system.*on n1: hbmgr clear-disk {disk}$"):
        pair.set_up("--disk", str(disk), *words)
    monkeypatch.setenv("OSVC_ROOT", str(pair.roots["n1"].top))
    with pytest.raises(HbError, match="holds an ext file system: nothing was cleared"):
        run(["clear-disk", str(disk)])
    assert disk.read_bytes() == used
    assert run(["clear-disk", str(disk), "--force"]) is ExitCode.DONE
    assert pair.set_up("--disk", str(disk))[0] is ExitCode.DONE


# -- a node that was rebuilt, and a third one ---------------------------------------------------


def with_services(pair):
    """Give n1 a service of both nodes with a start script, and one of its own."""
    etc = pair.roots["n1"].etc
    (etc / "web.env").write_text("[DEFAULT]\nnodes = n1 n2\n[app#1]\nscript = web.service\n")
    (etc / "web.env").chmod(0o600)
    (etc / "own.env").write_text("[DEFAULT]\nnodes = n1\n")
    (etc / "web.dir").mkdir()
    (etc / "web.dir/start").touch(0o755)
    (etc / "web.d").symlink_to("web.dir")


@pytest.fixture
def rebuilt(pair, disk, monkeypatch):
    """A cluster with settings and services, whose n2 has only the package's files again."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    pair.set_up("--disk", str(disk))
    with_services(pair)
    (pair.roots["n1"].hb / "hb.conf").write_text("[hb]\ntakeover = ask\n")
    for path in pair.roots["n2"].hb.iterdir():
        path.unlink()
    (pair.roots["n2"].hb / "hb.conf").write_text("[hb]\n# takeover = auto\n")
    return pair


@pytest.mark.slow
@pytest.mark.parametrize("source", LOOPBACK)
def test_reinstalled_node_receives_cluster_config_and_its_services(rebuilt, source):
    assert rebuilt.set_up(source=source)[0] is ExitCode.DONE
    etc = rebuilt.roots["n2"].etc
    assert rebuilt.files("n2") == rebuilt.files("n1")
    assert sorted(path.name for path in etc.iterdir()) == [
        "hb",
        "web",
        "web.cluster",
        "web.d",
        "web.dir",
        "web.env",
    ]
    assert (etc / "web.env").read_text() == (rebuilt.roots["n1"].etc / "web.env").read_text()
    assert [(etc / name).stat().st_mode & 0o700 for name in ("web.env", "web.d/start")] == [0o600, 0o700]
    assert (etc / "web.env").stat().st_mode & 0o77 == 0
    assert (etc / "web").readlink().name == "svcmgr"
    assert "nothing was changed" in rebuilt.set_up(source=source)[1]


@pytest.mark.slow
def test_reinstalled_node_receives_service_symlinks_for_installed_agent(rebuilt, monkeypatch):
    """Agent 1.5 knows a service by a link to its own command, and an application by numbered links."""
    place = rebuilt.roots["n2"]
    agent = InstalledAgent(Family.V1, "1.5", place.top, place.etc, place.var, place.top, place.top / "svcmgr")
    monkeypatch.setattr(installed, "choose_agent", lambda _place: SimpleNamespace(active=agent))
    rebuilt.set_up()
    assert (place.etc / "web").readlink() == (place.etc / "web.cluster").readlink() == agent.command
    assert os.access(place.etc / "web.d/S10web.service", os.X_OK)


@pytest.mark.slow
def test_failed_setup_leaves_reinstalled_node_unchanged(rebuilt):
    before, rebuilt.refusing["n2"] = rebuilt.files("n2"), "check"
    with pytest.raises(HbError, match="all steps were undone"):
        rebuilt.set_up()
    assert (rebuilt.files("n2"), [path.name for path in rebuilt.roots["n2"].etc.iterdir()]) == (
        before,
        ["hb"],
    )


def test_joining_node_is_refused_if_its_heartbeat_disk_has_same_name_but_is_not_shared(rebuilt, disk):
    """Its lease would be where no other node looks."""
    other = disk.with_name("other.img")
    other.write_bytes(bytes(1 << 20))
    disk.write_bytes(b"a slot".ljust(BLOCK_BYTES) + bytes(1 << 20))
    rebuilt.asks_nobody, rebuilt.disks = True, {"n2": str(other)}
    with pytest.raises(Refused, match="n1 and n2 each have a disk of that name"):
        rebuilt.set_up()


@pytest.mark.slow
@pytest.mark.parametrize(("source", "other"), [("n1", "n3"), ("n3", "n2")])
@pytest.mark.parametrize("failing", ["", "n1", "n2"])
def test_a_third_node_joins_and_an_interrupted_join_is_continued(pair, disk, source, other, failing):
    pair.set_up("--disk", str(disk), "--timeout", "7")
    with_services(pair)
    old = pair.files("n1")["monitor"]
    if failing:
        pair.refusing[failing] = "admit"
        with pytest.raises(HbError, match="The same command continues"):
            pair.set_up(source=source, other=other)
        pair.refusing.clear()
    assert pair.set_up(source=source, other=other)[0] is ExitCode.DONE
    assert pair.files("n1") == pair.files("n2") == pair.files("n3")
    assert pair.files("n1")["monitor"].startswith(old)
    links = read_cluster_files(pair.roots["n3"], "n3").links
    ways = sorted((link.node, link.address) for link in links if link.port)
    assert ways == [(node, ALL[to]) for node in ALL for to in ALL if to != node]
    assert [(link.node, link.address) for link in links if not link.port] == [
        ("n1", "0"),
        ("n2", "16"),
        ("n3", "32"),
    ]
    assert {link.timeout_s for link in links} == {7}
    assert [path.name for path in pair.roots["n3"].etc.iterdir()] == ["hb"]
    assert "nothing was changed" in pair.set_up(source=source, other=other)[1]


def test_no_node_joins_while_a_node_of_the_cluster_is_down(pair):
    """That node would not know the new one."""
    pair.set_up("--networks-alone")
    before, pair.refusing["n2"] = pair.files("n1"), "look"
    with pytest.raises(Refused, match="all nodes must learn of n3, so nothing was changed"):
        pair.set_up(other="n3")
    assert (pair.files("n1"), pair.files("n3")) == (before, {})


def test_node_needs_its_own_bmc_to_join_cluster_that_uses_fencing(pair, tmp_path):
    (tmp_path / "card").write_bytes(b"\xef\xbb\xbfs3cret\r\n")
    access = ["--card-user", "admin", "--card-password-file", str(tmp_path / "card")]
    pair.asks_nobody = True
    pair.set_up("--card", "n1=192.0.2.101", "--card", "n2=192.0.2.102", *access)
    with pytest.raises(WrongInvocation, match="give --card n3=ADDRESS"):
        pair.set_up(other="n3")
    pair.set_up("--card", "n3=192.0.2.103", *access, other="n3")
    for name, place in pair.roots.items():
        fences = read_cluster_files(place, name, check_host=False).settings.fences
        assert sorted(device.node for device in fences) == list(ALL)
        assert (place.hb / "card-n3.password").read_bytes() == b"s3cret\n"


def test_joining_node_gets_same_kinds_of_heartbeat_links_as_existing_node():
    monitor = """
        n1 net eth0 239.1.1.1 5010 8
        n2 net eth0 239.1.1.1 5011 8
        n1 unicast eth1 10.0.0.2 5010 8
        n2 unicast eth1 10.0.0.1 5010 8
        n1 disk /dev/hb 0 8
        n2 disk /dev/hb 20 8
        n1 etcd http://vote:2379 /web/n1 8
        n2 etcd http://vote:2379 /web/n2 8"""
    addresses = {f"n{at}": [Address("eth1", f"10.0.0.{at}", 30)] for at in (1, 2)}
    addresses["n3"] = [Address("eth1", "10.9.0.3", 24)]
    files = {"nodes": "n1\nn2", "monitor": monitor}
    nodes, longer = joined_files(files, "n1", "n3", addresses)
    assert nodes.text == "n1\nn2\nn3\n"
    assert [" ".join(row) for _, row in split_columns(longer.text)[8:]] == [
        "n3 net eth0 239.1.1.1 5012 8",
        "n3 disk /dev/hb 64 8",
        "n3 etcd http://vote:2379 /web/n3 8",
    ]
    files["monitor"] = "\n".join(line for line in monitor.splitlines() if " net " not in line)
    with pytest.raises(Refused, match="n3 has no address in a network in which n1 listens"):
        joined_files(files, "n1", "n3", addresses)


# -- the way to another node ---------------------------------------------------------------------


@pytest.mark.parametrize(
    ("message", "remedy"),
    [
        ("ssh: connect to host n2 port 22: No route to host", "start n2, or fix its network"),
        ("root@n2: Permission denied (publickey).", "ssh-copy-id n2"),
        ("Host key verification failed.", "accept its host key: ssh n2"),
        ("REMOTE HOST IDENTIFICATION HAS CHANGED!\nHost key verification failed.", "ssh-keygen -R n2"),
        ("ssh: Could not resolve hostname n2", "/etc/hosts"),
    ],
)
def test_unreachable_node_gives_one_line_error_with_remedy(monkeypatch, message, remedy):
    monkeypatch.setattr(remote, "SSH", ("sh", "-c", 'echo "$0" >&2; exit 255', message))
    with pytest.raises(Refused, match=f"^n2 cannot be reached .*{remedy}.*run the command again$") as refused:
        ssh_client("n2")(describe_node())
    assert message.splitlines()[-1] in str(refused.value)


@pytest.mark.slow
@pytest.mark.xdist_group("releases")  # one process unpacks and compiles each, once
@pytest.mark.parametrize("commit", [released.COMMIT, released.BEFORE_LAST, released.LAST])
@pytest.mark.parametrize("step", [survey_node, find_parts, find_obstacles])
def test_step_sent_to_node_of_older_release_names_both_versions(
    source_of, tmp_path, monkeypatch, commit, step
):
    hbmgr = tmp_path / "hbmgr"
    environment = f"cd {source_of(commit)}\nunset PYTHONSAFEPATH"  # the working directory has the release
    hbmgr.write_text(f'#!/bin/sh\n{environment}\nexec {sys.executable} -m opensvc_hb.cli.hbmgr "$@"\n')
    hbmgr.chmod(0o755)
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    monkeypatch.setattr(remote, "ssh_argv", lambda _host, words: [str(hbmgr), *words[1:]])
    release = r"opensvc-hb 0\.9\.0" if commit == released.LAST else r"(opensvc-hb 0\.[1-8]\.0|an old release)"
    problem = rf"^n2 has {release}, and this node has {__version__}: upgrade the older one$"
    with pytest.raises(Refused, match=problem):
        ssh_client("n2")(step("web"))


OLD_NODE = """
import json, pathlib, sys
from {module} import {function} as run_step
from opensvc_hb.node.paths import Root

for line in sys.stdin:
    print(json.dumps(run_step(Root(pathlib.Path(sys.argv[1])), "n2", json.loads(line))), flush=True)
"""


@pytest.mark.slow
def test_node_of_the_last_release_is_set_up_with_its_services(rebuilt, source_of):
    program = OLD_NODE.format(module="opensvc_hb.admin.requests", function="answer_other_node")
    argv = [sys.executable, "-c", program, str(rebuilt.roots["n2"].top)]
    source = source_of(released.LAST)
    environment = {**os.environ, "PYTHONPATH": str(source)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(argv, cwd=source, env=environment, **pipes) as old:

        def answer(name, message):
            if name != "n2":
                return reply_of(rebuilt.roots[name], name, message)
            print(json.dumps(message), file=old.stdin, flush=True)
            request = REQUESTS[message["do"]].of_message(message)
            return dict(parse_reply(name, request, old.stdout.readline()))

        rebuilt.answer = answer
        assert rebuilt.set_up()[0] is ExitCode.DONE
    assert rebuilt.files("n2") == rebuilt.files("n1")
    assert (rebuilt.roots["n2"].etc / "web.env").exists()


def test_file_with_a_zero_byte_reaches_the_other_node(rebuilt):
    (rebuilt.roots["n1"].hb / "vote.der").write_bytes(b"0\0\xff")
    rebuilt.set_up()
    assert (rebuilt.roots["n2"].hb / "vote.der").read_bytes() == b"0\0\xff"


def test_older_node_is_refused_even_if_its_reply_has_no_version(monkeypatch):
    """Its reply lacks keys that `add` and `remove` read, and it would not know their later steps."""
    argv = ["sh", "-c", "echo '{\"exists\": true}'"]
    monkeypatch.setattr(remote, "ssh_argv", lambda _host, _words: argv)
    with pytest.raises(
        Refused, match=r"^n2 has an old release, and this node has .*: upgrade the older one$"
    ):
        ssh_client("n2")(find_parts("web"))


@pytest.mark.parametrize("host", ["n2", "192.0.2.2", "admin@n2:2222"])
def test_request_names_the_node_however_ssh_knows_it(host):
    messages = []

    def run_there(_words, text, _limit_s):
        messages.append(json.loads(text))
        return SimpleNamespace(status=0, stdout=json.dumps({"version": __version__, "value": ""}))

    nodes = Nodes({}, lambda name: client_of(SimpleNamespace(host=name, run=run_there)))
    nodes.add("n2", host)
    nodes.send("n2", read_service_file("web"))
    assert [message["addressee"] for message in messages] == ["n2"]


LONG_STEP = """
import pathlib, signal, sys, types
from opensvc_hb.admin import requests
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.cli.hbmgr.changes import setup
from opensvc_hb.node.paths import Root

def answer(place, node) -> None:
    try:
        (place.top / "begun").touch()
        while True:
            signal.pause()
    finally:
        (place.top / "cleaned up").touch()

request("long")(answer)
requests.EARLIER_STEP_S = 0.0
setup.must_be_root = lambda: None
setup.answer_standard_input(Root(pathlib.Path(sys.argv[1])), "n2")
"""


@pytest.mark.slow
def test_remote_setup_process_holds_lock_and_exits_when_its_ssh_session_ends(tmp_path):
    argv, request = [sys.executable, "-c", LONG_STEP, str(tmp_path)], b'{"do": "long", "service": "web"}'
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as step:
        try:
            step.stdin.write(request)
            step.stdin.close()
            wait_for((tmp_path / "begun").exists, "the step runs")
            second = subprocess.run(argv, input=request, capture_output=True, check=True, timeout=60)
            assert (
                f"process {step.pid} (long) of an earlier command still runs"
                in json.loads(second.stdout.splitlines()[0])["error"]
            )
            step.stdout.close()
            wait_for((tmp_path / "cleaned up").exists, "the step is interrupted")
        finally:
            step.kill()


def nodes_with(watchdog, **facts):
    facts = {"runs": False, "watchdog": watchdog, **facts}
    return [SetupFacts(node, "/etc/opensvc/hb", (), (), {}, {}, **facts) for node in LOOPBACK]


def test_watchdog_option_writes_the_device_and_a_timeout_that_fits(pair, disk):
    pair.watchdogs = {"n1": INTEL, "n2": FoundWatchdog("Software Watchdog", 2)}
    for root in pair.roots.values():
        root.shares_machine = False
    for _ in range(2):
        code, output = pair.set_up("--disk", str(disk), "--watchdog")
        assert code is ExitCode.DONE, output
    files = pair.files("n2")
    assert files["conf.d/watchdog.conf"].endswith("[hb]\nwatchdog = /dev/watchdog\n")
    assert {link.timeout_s for link in links_in(files["monitor"])} == {6}


def test_missing_watchdog_is_named_with_its_remedy():
    lines = []
    cluster = WantedCluster("n1", "n2", (), "/etc/opensvc/hb", disk="/dev/hb")
    assert offer_watchdog(cluster, nodes_with(None), lines.append, pytest.fail) == cluster
    assert "hbmgr setup --watchdog" in lines[0]


def test_node_that_shares_its_machine_refuses_a_watchdog(pair, disk):
    pair.watchdogs = {"n1": INTEL, "n2": INTEL}
    with pytest.raises(Refused, match="not with OSVC_ROOT"):
        pair.set_up("--disk", str(disk), "--watchdog")


def test_softdog_is_loaded_only_on_the_node_without_a_device(pair, disk):
    pair.watchdogs = {"n1": INTEL, "n2": SOFTDOG}
    for root in pair.roots.values():
        root.shares_machine = False
    pair.set_up("--disk", str(disk), "--watchdog", "--dry-run")
    loading = [step for step in pair.terminal.result["plan"] if "softdog" in step]
    assert loading == ["load softdog on n2, now and at each boot"]


@pytest.mark.parametrize("is_virtual", [True, False])
def test_offer_names_the_limit_of_a_watchdog_in_a_virtual_machine(is_virtual):
    asked = []
    cluster = WantedCluster("n1", "n2", (), "/etc/opensvc/hb", disk="/dev/hb")
    offer_watchdog(cluster, nodes_with(SOFTDOG, is_virtual=is_virtual), pytest.fail, asked.append)
    assert ("clock counts the pause" in asked[0]) is is_virtual


@pytest.mark.parametrize("virtual_nodes", [[], ["n1", "n2"]])
def test_cluster_with_a_witness_is_proposed_a_timeout_for_rented_servers(virtual_nodes):
    cluster = WantedCluster("n1", "n2", (), "/etc/opensvc/hb", etcd=Etcd("https://n3:2379", "/web/"))
    assert propose_timeout(cluster, virtual_nodes, pytest.fail, bool).timeout_s == 15
    lines = []
    assert propose_timeout(cluster, virtual_nodes, lines.append, None).timeout_s == 15
    assert "gets 15 s" in lines[0]


def test_without_a_terminal_the_watchdog_is_named_but_not_used(pair, disk):
    pair.watchdogs = {"n1": INTEL, "n2": INTEL}
    _, output = pair.set_up("--disk", str(disk))
    assert "(iTCO_wdt on n1, iTCO_wdt on n2)" in output
    assert not read_cluster_files(pair.roots["n1"], "n1").settings.watchdog


@pytest.mark.parametrize(
    ("on_n2", "words", "reason"),
    [(None, (), "/dev/watchdog on n2 is missing"), (INTEL, ("--timeout", "5"), "needs --timeout 6 or more")],
)
def test_watchdog_that_cannot_protect_is_refused(pair, disk, on_n2, words, reason):
    pair.watchdogs = {"n1": INTEL, "n2": on_n2}
    with pytest.raises(WrongInvocation, match=reason):
        pair.set_up("--disk", str(disk), "--watchdog", *words)
    assert pair.files("n1") == {}


@pytest.mark.parametrize(("answer", "timeout_s"), [(True, 6), (False, 5)])
def test_offer_of_a_watchdog_shows_its_timeout_and_follows_the_answer(answer, timeout_s):
    asked = []

    def confirm(question):
        asked.append(question)
        return answer

    cluster = WantedCluster("n1", "n2", (), "/etc/opensvc/hb", disk="/dev/hb")
    chosen = offer_watchdog(cluster, nodes_with(INTEL), pytest.fail, confirm)
    assert asked[0].endswith("Use it, with a timeout of 6 s?")
    assert (chosen.uses_watchdog, chosen.timeout_s) == (answer, timeout_s)


@pytest.mark.parametrize(("answer", "timeout_s"), [(True, 10), (False, 5)])
def test_longer_timeout_for_virtual_machines_has_a_reason_and_follows_the_answer(answer, timeout_s):
    asked = []

    def confirm(question):
        asked.append(question)
        return answer

    cluster = WantedCluster("n1", "n2", (), "/etc/opensvc/hb", disk="/dev/hb")
    assert propose_timeout(cluster, ["n2"], pytest.fail, confirm).timeout_s == timeout_s
    assert "pause of 2.5 s with a timeout of 5 s, and of 5.0 s with 10 s" in asked[0]


@pytest.mark.parametrize(("words", "is_advised"), [((), True), (("--timeout", "5"), False)])
def test_without_a_terminal_a_longer_timeout_is_only_advised(pair, disk, monkeypatch, words, is_advised):
    monkeypatch.setattr("opensvc_hb.admin.cluster.requests.is_virtual_machine", lambda _root: True)
    _, output = pair.set_up("--disk", str(disk), *words)
    assert ("--timeout 10" in output) is is_advised
    assert {link.timeout_s for link in links_in(pair.files("n2")["monitor"])} == {5}


@pytest.mark.slow
@pytest.mark.parametrize("command", ["setup n2 --networks-alone", "check", "keygen", "daemon"])
def test_in_fips_mode_a_command_is_refused_in_one_line(tmp_path, command):
    (tmp_path / "sitecustomize.py").write_text("import hashlib\nhashlib.blake2b = lambda data=b'': None\n")
    environment = {**os.environ, "PYTHONPATH": str(tmp_path), "OSVC_ROOT": str(tmp_path / "root")}
    argv = [sys.executable, "-m", "opensvc_hb.cli.hbmgr", *command.split()]
    result = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    (line,) = result.stderr.splitlines()
    assert "cannot run in FIPS mode" in line
    assert result.returncode == ExitCode.CONFIGURATION
    assert not (tmp_path / "root").exists()


@pytest.mark.nightly
def test_real_fence_agent_accepts_the_cards_of_a_cluster_with_watchdogs(pair, disk, tmp_path):
    """The other tests of cards skip the nodes' judgement. The agent only validates, and sends nothing."""
    (tmp_path / "card").write_text("s3cret\n")
    access = ["--card-user", "admin", "--card-password-file", str(tmp_path / "card")]
    pair.watchdogs = dict.fromkeys(ALL, INTEL)
    for root in pair.roots.values():
        root.shares_machine = False
    cards = ["--card", "n1=127.0.0.101", "--card", "n2=127.0.0.102"]
    pair.set_up("--disk", str(disk), "--watchdog", *cards, *access)
    pair.set_up("--card", "n3=127.0.0.103", *access, other="n3")
    settings = read_cluster_files(pair.roots["n3"], "n3").settings
    assert sorted(device.node for device in settings.fences) == list(ALL)
    assert settings.watchdog_in_use == "/dev/watchdog"


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_setup_reads_monitor_as_the_daemon_does(end):
    """The second byte of an accent may be a blank in latin-1, in which the files travel."""
    lines = [
        "\ufeffN1 unicast eth0 FD00:0::2 5010 5.0 # là 7",
        "n2 dio /dev/hbà 32 5",
        "# n3 dio /dev/x 64 5",
    ]
    monitor = end.join(lines).encode().decode("latin-1")
    assert [link.id for link in links_in(monitor)] == ["unicast:eth0:fd00::2:5010", "dio:/dev/hbà:32"]
    assert with_timeout(monitor, 9) == monitor.replace(" 5.0 ", " 9 ").replace(" 32 5", " 32 9")

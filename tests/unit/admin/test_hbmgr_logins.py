"""`USER@NODE` with sudo, and nodes that reach each other only by a route."""

import contextlib
import ipaddress
import os
import pwd
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.cluster import logins
from opensvc_hb.admin.cluster.existing_cluster import joined_files
from opensvc_hb.admin.cluster.files import links_in
from opensvc_hb.admin.cluster.logins import LoginFacts, SshServer, accept_key, login_steps
from opensvc_hb.admin.cluster.requests import SetupFacts
from opensvc_hb.admin.cluster.revoking import KnownLogins, revoke_logins
from opensvc_hb.admin.cluster.routes import heartbeat_nets, routed_nets
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.network import Address
from opensvc_hb.admin.nodes import login
from opensvc_hb.admin.nodes.login import Login, SudoLogin
from opensvc_hb.agent.support import remote
from opensvc_hb.cli.hbmgr.check.sources import former_logins
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.node.paths import Root

ADMIN = pwd.struct_passwd(("admin", "x", 1000, 1000, "", "/srv/admin", "/bin/sh"))
BRIDGE = Address("docker0", "172.17.0.1", 16)


@pytest.fixture
def remembered(tmp_path, monkeypatch):
    """The file of a login to n2."""
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    Root(tmp_path).logins.mkdir(parents=True)
    path = Root(tmp_path).logins / "n2.conf"
    path.touch()
    return str(path)


def test_remembered_login_is_used_for_commands_and_copies_of_that_node_only(remembered):
    assert remote.ssh_argv("n2", ["ls", "a b"])[-5:] == ("-F", remembered, "--", "n2", "sudo -n -- ls 'a b'")
    assert remote.ssh_argv("n3", ["ls"]) == (*remote.SSH, "--", "n3", "ls")
    argv = remote.rsync_argv([], ["/a"], "n2:/b")
    assert "--rsync-path=sudo -n -- rsync" in argv
    assert shlex.split(argv[argv.index("-e") + 1])[-2:] == ["-F", remembered]
    assert "sudo" not in " ".join(remote.rsync_argv([], ["/a"], "n3:/b"))


@pytest.mark.parametrize(("host", "remedy"), [("n2", "hbmgr setup admin@n2"), ("n3", "name it admin@n3")])
def test_user_of_sudo_is_not_sent_to_root_s_keys(remembered, monkeypatch, host, remedy):
    monkeypatch.setattr(login, "sudo_caller", lambda: ADMIN)
    assert remedy in Login(host).remedy("Permission denied (publickey).")


def test_ssh_runs_as_the_caller_and_the_password_of_sudo_is_in_no_command_line():
    program = SudoLogin("admin@n2", caller=ADMIN, password="s3cret").program(["hbmgr"], "{}")
    assert (program.account.uid, program.environment["HOME"]) == (1000, "/srv/admin")
    assert program.input_text.startswith("s3cret\n")
    for read_by_sudo in (len("s3cret\n"), 8192):  # sudo, and sudo-rs
        assert program.input_text[read_by_sudo:].lstrip("\n") == "{}"
    assert "s3cret" not in " ".join(program.argv)


@pytest.mark.parametrize(("status", "remedy"), [(1, "on a terminal"), (127, "install sudo there")])
def test_sudo_that_fails_has_its_own_remedy(monkeypatch, status, remedy):
    monkeypatch.setattr(SudoLogin, "run", lambda *_: CommandResult((), status, "", "sudo: no"))
    with pytest.raises(Refused, match=f"does not become root .*{remedy}"):
        SudoLogin("admin@n2").with_sudo(None)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can set the groups of a program")
def test_line_of_a_node_is_added_replaced_and_removed_beside_the_user_s_keys(tmp_path, monkeypatch):
    user = pwd.struct_passwd(("root", "x", 0, 0, "", str(tmp_path), "/bin/sh"))
    monkeypatch.setattr(logins, "account_of", lambda _name: user)
    keys = tmp_path / ".ssh/authorized_keys"
    keys.parent.mkdir()
    keys.write_text("mine laptop")
    for line in ("old opensvc-hb@n1", "new opensvc-hb@n1", "new opensvc-hb@n1"):
        accept_key("admin", "n1", line).answer(Root(tmp_path), "n2")
        assert keys.read_text() == f"mine laptop\n{line}\n"
    accept_key("admin", "n1").answer(Root(tmp_path), "n2")
    assert keys.read_text() == "mine laptop\n"


def routed_node(number):
    addresses = (Address("eth0", f"198.51.100.{number}", 32), BRIDGE)
    return SetupFacts(f"n{number}", "/etc/opensvc/hb", addresses, (), {}, {}, runs=False)


NODES = {facts.node: facts for facts in map(routed_node, (1, 2, 3))}
MONITOR = "n1 unicast eth0 198.51.100.2 5010 5\nn2 unicast eth0 198.51.100.1 5010 5\n"


def session_with(answer, lines=None):
    """Each node has a default route; `answer` replies to all other requests."""

    def send(node, request):
        if request.kind.verb == "routes":
            return dict.fromkeys(request.arguments["targets"], NODES[node].addresses[0])
        return answer(node, request)

    report = pytest.fail if lines is None else lines.append
    return SimpleNamespace(node="n1", root=Root(Path("/")), nodes=SimpleNamespace(send=send), report=report)


def planned_logins(facts_of_n2, server, reached=()):
    def answer(node, request):
        if request.kind.verb == "login server":
            return server
        own = LoginFacts("admin", "/srv/admin", True, (22,), (), bool(reached), reached)
        return own if node == "n1" else LoginFacts(**{**vars(own), **facts_of_n2})

    nodes = {name: NODES[name] for name in ("n1", "n2")}
    return [step.text for step in login_steps(session_with(answer), "admin", nodes, MONITOR)]


def test_plan_shows_each_line_that_a_login_adds():
    own_user = {"user": "opensvc-peer", "home": "/var/lib/opensvc-peer", "is_user_ready": False}
    plan = "\n".join(planned_logins(own_user, SshServer("198.51.100.2", 22)))
    assert "on n2, create the user opensvc-peer" in plan
    assert "on n1, create" not in plan
    assert 'by sudo; add to /srv/admin/.ssh/authorized_keys: restrict,from="198.51.100.2" ' in plan
    assert "on n2, let root of n1 run any command as root" in plan
    assert "add to /var/lib/opensvc-peer/.ssh/authorized_keys" in plan


def test_key_is_accepted_only_from_the_interfaces_that_lead_to_the_other_node():
    """The cluster's own network is on a bridge too, and only n1 has a network of a compose project."""

    def host(number, *more):
        lan = (Address("vmbr0", f"192.0.2.{number}", 24), Address("vmbr0", f"192.0.2.10{number}", 24))
        addresses = (*lan, BRIDGE, Address("eth1", f"198.51.100.{number}", 24), *more)
        return SetupFacts(f"n{number}", "/etc/opensvc/hb", addresses, (), {}, {}, runs=False)

    nodes = {"n1": host(1, Address("br-0123456789ab", "172.18.0.1", 16)), "n2": host(2)}

    def source(node, target):
        for own in nodes[node].addresses:
            if ipaddress.ip_address(target) in ipaddress.ip_network((own.address, own.prefix_length), False):
                return own
        return nodes[node].addresses[0]  # by the default route

    def send(node, request):
        if request.kind.verb == "routes":
            return {target: source(node, target) for target in request.arguments["targets"]}
        if request.kind.verb == "login server":
            return SshServer(request.arguments["addresses"][0], 22)
        return LoginFacts("admin", "/srv/admin", True, (22,), (), True, ())

    session = SimpleNamespace(node="n1", root=Root(Path("/")), nodes=SimpleNamespace(send=send))
    plan = "\n".join(step.text for step in login_steps(session, "admin", nodes, ""))
    assert re.findall(r'from="(.*)" KEY-OF-(n.)', plan) == [
        ("192.0.2.1,192.0.2.101,198.51.100.1", "n1"),
        ("192.0.2.2,192.0.2.102,198.51.100.2", "n2"),
    ]


def test_logins_that_work_need_no_step_and_a_closed_port_is_refused_first():
    assert planned_logins({}, SshServer(), reached=("n1", "n2")) == []
    with pytest.raises(Refused, match=r"n1 reaches no sshd of n2 at 198\.51\.100\.2, TCP port 22"):
        planned_logins({}, SshServer())


@pytest.mark.parametrize("is_answered", [True, False])
def test_route_counts_only_if_a_heartbeat_passes(monkeypatch, is_answered):
    monkeypatch.setattr("opensvc_hb.admin.cluster.routes._answering", lambda *_: contextlib.nullcontext())
    lines = []
    session = session_with(lambda *_: is_answered, lines)
    networks = heartbeat_nets(session, NODES["n1"], NODES["n2"], ())
    assert networks == [(NODES["n1"].addresses[0], NODES["n2"].addresses[0])] * is_answered
    assert len(lines) == (not is_answered)


def test_third_node_joins_by_its_routes():
    addresses = {name: facts.addresses for name, facts in NODES.items()}

    def routes_from(node):
        return routed_nets(session_with(pytest.fail), NODES[node], NODES["n3"])

    _, monitor = joined_files({"nodes": "n1\nn2\n", "monitor": MONITOR}, "n1", "n3", addresses, routes_from)
    paths = [(link.node, link.address[-1]) for link in links_in(monitor.text)[2:]]
    assert sorted(paths) == [("n1", "3"), ("n2", "3"), ("n3", "1"), ("n3", "2")]


@pytest.mark.parametrize(
    ("host", "words"),
    [
        ("admin@n2:2222", "-p 2222 -- admin@n2"),
        ("admin@[2001:db8::2]:2222", "-p 2222 -- admin@2001:db8::2"),
        ("admin@2001:db8::2", "-- admin@2001:db8::2"),
    ],
)
def test_port_after_a_host_becomes_an_option_of_ssh(host, words):
    for way in (SudoLogin(host), Login(host)):
        assert list(way.program(["true"], "").argv[:-1]) == [*remote.SSH, *words.split()]


@pytest.mark.parametrize("port", ["", "0", "65536", "ssh"])
def test_wrong_port_is_refused(port):
    with pytest.raises(WrongInvocation, match="TCP port"):
        SudoLogin(f"admin@n2:{port}").program(["true"], "")


def test_remedies_have_the_port_as_their_commands_take_it():
    way = SudoLogin("admin@n2:2222")
    assert way.remedy("Permission denied").endswith("ssh-copy-id -p 2222 admin@n2")
    assert way.remedy("IDENTIFICATION HAS CHANGED").endswith("ssh-keygen -R '[n2]:2222'")


def test_check_advises_to_revoke_only_the_login_of_a_former_node(remembered, tmp_path):
    assert former_logins(Root(tmp_path), ("n1", "n2")) == []
    (finding,) = former_logins(Root(tmp_path), ("n1",))
    assert finding.is_advisory
    assert finding.line.endswith("hbmgr setup --revoke n2")


def planned_revocation(tmp_path, known):
    """Return the nodes that lose logins, and those that lose their keys; a node not in `known` is dead."""

    def send(node, _request):
        if node not in known:
            raise Refused(f"{node} cannot be reached")
        return KnownLogins(*(tuple(names.split()) for names in known[node]))

    root = Root(tmp_path)
    root.hb.mkdir(parents=True)
    (root.hb / "nodes").write_text("n1\nn2\n")
    operator = SimpleNamespace(result={})
    nodes = SimpleNamespace(send=send)
    revoke_logins(
        SimpleNamespace(node="n1", root=root, nodes=nodes, operator=operator, report=print, is_dry_run=True),
        "n3",
    )
    plan = operator.result["plan"]
    return [step[3:5] for step in plan], [step[3:5] for step in plan if "ssh key" in step]


REMAINING = {"n1": ("n2 n3", "n1 n2"), "n2": ("n1 n3", "n1 n2")}


def test_former_node_loses_its_key_and_the_members_keep_theirs(tmp_path):
    assert planned_revocation(tmp_path, {**REMAINING, "n3": ("n1 n2", "")}) == (["n3", "n2", "n1"], ["n3"])


def test_login_of_a_dead_node_is_revoked_on_the_members(tmp_path):
    assert planned_revocation(tmp_path, REMAINING) == (["n2", "n1"], [])


def test_logins_stay_while_any_member_still_lists_the_node(tmp_path):
    with pytest.raises(Refused, match="still a member in the files of n2"):
        planned_revocation(tmp_path, {**REMAINING, "n2": ("n1 n3", "n1 n2 n3")})


def test_login_whose_command_fails_has_a_remedy(monkeypatch):
    refusal = CommandResult((), 1, "This account is currently not available.", "")
    monkeypatch.setattr(Login, "_attempt", lambda *_: refusal)
    assert "runs no command (This account is currently not available.)" in Login("n2").needed_remedy()

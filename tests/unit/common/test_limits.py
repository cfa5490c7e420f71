"""Each limit of docs/5-reference/limits.md holds exactly: the limit itself is accepted, and one more is not.

The answers of etcd and docker are in test_linux_bounded_io.py, a peer's journal in test_journal_exchange.py,
and the size of a heartbeat in test_unreadable_messages.py.
"""

import contextlib
import os

import pytest

from opensvc_hb.admin.cluster.requests import run_check
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.transport import ssh_client
from opensvc_hb.agent.adapters.declaration import read_timeout_s
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service import change
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.cli import svcmgr
from opensvc_hb.cli.hbmgr.check.command import check_files, local_declarations
from opensvc_hb.daemon.advice.settings import service_count_notes
from opensvc_hb.daemon.configuration.composing import combine, protocol_errors
from opensvc_hb.daemon.configuration.files import read_cluster_files
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.links.wire import keyring
from opensvc_hb.node.log_permissions import truncate_output_files
from opensvc_hb.node.paths import Root
from opensvc_hb.runner.client.api import DeclaredServices
from tests.core_builders import make_config

MIB = 1 << 20
SERVICE = "[DEFAULT]\nnodes = n1 n2\nservice_type = DEV\n[hb#0]\ntype = OpenHA\n"
DRBD = "[disk#1]\ntype = drbd\nres = r0\n"
FILES = ("hb/nodes", "hb/monitor", "hb/services", "hb/key", "hb/hb.conf", "node.conf", "web.env")


@pytest.fixture(params=[0, 1], ids=["at the limit", "beyond it"])
def excess(request):
    return request.param


@pytest.fixture
def root(tmp_path):
    """A valid cluster of three nodes, with the service web."""
    root = Root(tmp_path)
    root.hb.mkdir(parents=True)
    keyring.write(root.hb / "key", keyring.generate())
    write_cluster(root, ["n1", "n2", "n3"])
    (root.etc / "web.env").write_text(SERVICE)
    for name in FILES:
        (root.etc / name).touch()
    return root


def write_cluster(root, nodes, timeout="5"):
    (root.hb / "nodes").write_text("".join(f"{node}\n" for node in nodes))
    lines = [f"{node} dio /dev/none {40 * number} {timeout}\n" for number, node in enumerate(nodes)]
    (root.hb / "monitor").write_text("".join(lines))


def assert_checked(root, excess, words):
    """Beyond the limit, `hbmgr config check` has an error with these words; otherwise it has none."""
    errors = check_files(root, "n1", check_machine=False).errors
    if excess:
        assert words in "\n".join(errors)
    else:
        assert errors == ()


def load(root):
    """The configuration of a daemon that starts."""
    files = read_cluster_files(root, "n1", check_host=False)
    declared = local_declarations(root, "n1")
    loaded = combine(root, "n1", files, DeclaredServices(declared.services, declared.errors))
    assert protocol_errors(root, files, loaded.config) == ()
    return loaded


def assert_tolerated(root):
    loaded = load(root)
    assert loaded.problems == ()
    assert loaded.config.services["web"].obstacle == ""


def refused_if(excess, error, words):
    return pytest.raises(error, match=words) if excess else contextlib.nullcontext()


def test_cluster_may_have_64_nodes(root, excess):
    write_cluster(root, [f"n{number}" for number in range(64 + excess)])
    assert_checked(root, excess, "names 65 nodes, 64 are allowed")


def test_name_of_a_node_may_have_127_bytes(root, excess):
    write_cluster(root, ["n1", "n2", "n" * (127 + excess)])
    assert_checked(root, excess, "at most 127")


@pytest.mark.parametrize(
    ("protocol", "timeouts"),
    [("native", ("0.2", "0.19")), ("native", ("3600", "3600.1")), ("both", ("2", "1"))],
)
def test_timeout_has_a_range(root, excess, protocol, timeouts):
    (root.hb / "hb.conf").write_text(f"[hb]\nprotocol = {protocol}\n")
    write_cluster(root, ["n1", "n2"], timeouts[excess])
    assert_checked(root, excess, "monitor:1: timeout")


def test_more_than_200_services_for_each_second_are_warned_of(excess):
    config = make_config(timeout_s=1.0, services=[f"s{number}" for number in range(200 + excess)])
    assert len(service_count_notes(config)) == excess


@pytest.mark.slow
def test_openha_carries_128_services(root, excess):
    (root.hb / "hb.conf").write_text("[hb]\nprotocol = openha\n")
    lines = [f"s{number} /none n1 n2 /bin/true\n" for number in range(127 + excess)]
    (root.hb / "services").write_text("".join(lines))
    assert_checked(root, excess, "128 services, this node has 129")


@pytest.mark.parametrize("protocol", ["openha", "both"])
def test_service_next_to_openha_may_have_two_nodes(root, excess, protocol):
    (root.hb / "hb.conf").write_text(f"[hb]\nprotocol = {protocol}\n")
    (root.etc / "web.env").write_text(SERVICE.replace("n2", "n2" + " n3" * excess))
    assert_checked(root, excess, "web: DEFAULT.nodes: has 3 nodes, but OpenHA knows 2")
    assert_tolerated(root)


def test_service_with_drbd_may_have_two_nodes(root, excess):
    loader = Loader(root, "n1")
    text = SERVICE.replace("n2", "n2" + " n3" * excess) + DRBD
    with refused_if(excess, change.RefusedTextError, "web.env:2: DEFAULT.nodes: has 3 nodes"):
        change.change_file(loader, "web", lambda _old: text)
    (root.etc / "web.env").write_text(text)
    assert len(loader.validate("web")[0]) == excess
    assert_checked(root, excess, "DRBD may have 2")
    assert_tolerated(root)
    assert change.change_file(loader, "web", lambda old: f"# a remark\n{old}")


@pytest.mark.parametrize("is_keyword", [False, True])
def test_name_in_the_heartbeat_may_have_63_bytes(root, excess, is_keyword):
    name = ("é" if is_keyword else "ee") + "s" * (61 + excess)
    svcname = "db" if is_keyword else name
    text = f"{SERVICE}name = {name}\n" if is_keyword else SERVICE
    with refused_if(excess, change.RefusedTextError, "hb#0.name: the name in the heartbeat has 64 bytes"):
        change.create_file(Loader(root, "n1"), svcname, text, ".env")
    (root.etc / f"{svcname}.env").write_text(text, encoding="utf-8")
    assert len(Loader(root, "n1").validate(svcname)[0]) == excess
    assert_checked(root, excess, "has 64 bytes")
    loaded = load(root)
    assert set(loaded.config.services) == ({"web"} if excess else {"web", name})
    assert len(loaded.problems) == excess


def test_name_in_the_services_file_may_have_63_bytes(root, excess):
    (root.hb / "services").write_text(f"{'s' * (63 + excess)} /none n1 n2 /bin/true\n")
    assert_checked(root, excess, "has 64 bytes")


@pytest.mark.parametrize(("nodes", "line"), [(["n1"], ""), (["n1", "n2"], "name = short\n")])
def test_long_name_that_no_peer_reads_is_accepted(root, nodes, line):
    write_cluster(root, nodes)
    (root.etc / "web.env").unlink()
    change.create_file(Loader(root, "n1"), "s" * 64, SERVICE.replace(" n2", "") + line, ".env")
    assert [service.svcname for service in load(root).config.services.values()] == ["s" * 64]


@pytest.mark.parametrize("name", FILES)
def test_file_may_have_1_mib(root, excess, name):
    path = root.etc / name
    path.write_text(path.read_text().ljust(MIB + excess, "#"))
    assert_checked(root, excess, f"{name}: is longer than 1 MiB")


@pytest.mark.parametrize(("name", "end"), [*((name, "\n") for name in FILES), ("hb/nodes", "")])
def test_file_may_have_20000_lines(root, excess, name, end):
    """A daemon still starts with each file that the last release accepted."""
    path = root.etc / name
    lines = path.read_text().splitlines()
    path.write_text("\n".join(lines + ["#"] * (20_000 + excess - len(lines))) + end)
    assert_checked(root, excess, f"{name}:20000: has more than 20000 lines")
    if name not in ("hb/hb.conf", "web.env"):
        assert_tolerated(root)


def test_file_may_have_about_20000_references_to_references(root, excess):
    """19,190 are expanded, and 21,210 are not."""
    inner = "{env.a}" * 100
    outer = "{env.b}" * (190 + 20 * excess)
    (root.etc / "web.env").write_text(f"[DEFAULT]\nstart_timeout = {outer}1\n[env]\na =\nb = {inner}\n")
    with refused_if(excess, ConfigurationError, "too many references"):
        assert read_timeout_s(Loader(root, "n1").read_config("web"), "start_timeout") == 1


def test_output_of_a_program_may_have_4_mib(excess):
    output = run(["head", "-c", str(4 * MIB + excess), "/dev/zero"], 60).stdout
    assert output.count("\0") == 4 * MIB
    assert output.count("left out") == excess


def test_entry_of_the_log_may_have_65536_characters(tmp_path, excess):
    ServiceLog("web", tmp_path, lambda _text: None).info("x" * (65536 + excess))
    assert (tmp_path / "web.log").read_text().count("left out") == excess


def test_output_file_may_have_5_mib(root, excess):
    root.outputs.mkdir(parents=True)
    path = root.outputs / "svc_web_1.log"
    path.touch()
    os.truncate(path, 5 * MIB + excess)
    truncate_output_files(root)
    assert path.stat().st_size == (0 if excess else 5 * MIB)


@pytest.fixture
def ssh(tmp_path, monkeypatch):
    """A script in the place of ssh."""
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (tmp_path / "ssh").touch(0o755)
    return tmp_path / "ssh"


@pytest.mark.nightly
def test_answer_by_ssh_may_have_32_mib(ssh, excess):
    ssh.write_text(f"#!/bin/sh\nprintf '{{%{32 * MIB + excess - 2}s}}' ''\n")
    with refused_if(excess, Refused, "n2: answers with more than 32 MiB"):
        assert ssh_client("n2")(run_check()) == {}


def test_answer_by_ssh_has_a_time_limit(ssh, monkeypatch):
    monkeypatch.setattr(run_check().kind, "limit_s", 0.05)
    ssh.write_text("#!/bin/sh\nexec sleep 60\n")
    with pytest.raises(Refused, match="n2: has not answered within"):
        ssh_client("n2")(run_check())


def test_validation_reads_each_file_equally_often_however_many_services_are_related(root, monkeypatch):
    monkeypatch.setenv("OSVC_ROOT", str(root.top))
    monkeypatch.setenv("OSVC_NODENAME", "n1")
    reads = []
    read_file = Loader.file
    monkeypatch.setattr(Loader, "file", lambda loader, name: reads.append(name) or read_file(loader, name))
    counts = []
    for service_count in (2, 8):
        for number in range(service_count):
            (root.etc / f"s{number}.env").write_text(SERVICE.replace("[hb", "parents = web far\n[hb"))
        reads.clear()
        assert svcmgr.main(["validate", "config"], "svcmgr") == 0
        counts.append(reads.count("s0"))
    assert counts[0] == counts[1] > 0

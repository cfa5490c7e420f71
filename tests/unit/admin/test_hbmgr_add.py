"""`hbmgr add`: a service's file comes to all nodes, or to none."""

import shlex
import socket
import sys

import pytest

from opensvc_hb.admin import daemon
from opensvc_hb.admin.data import service_file
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.kinds.container import ContainerKind
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.kinds.unit import UnitKind
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services import add, app_check, gateway_check
from opensvc_hb.admin.services.draft import ServiceSpec, file_text
from opensvc_hb.admin.services.node_facts import NodeFacts, interfaces_of, shared_networks
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.errors import ExitCode, WrongInvocation
from opensvc_hb.linux.network import gateways
from opensvc_hb.node import daemon_queries
from opensvc_hb.node.paths import Root
from tests.unit.admin.add_cluster import EXT4, NODES, Cluster, Keyboard

FILE = """\
[DEFAULT]
service_type = PRD
nodes = n1 n2

[hb#0]
type = OpenHA

[ip#1]
ipname = 10.0.0.5
ipdev = eth0
ipdev@n2 = eth5

[app#1]
script = {script}
start = 10
stop = 10
check = 10
"""


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Cluster(tmp_path, monkeypatch)


@pytest.mark.slow
def test_add_command_writes_same_service_file_on_both_nodes(cluster):
    code, output = cluster.add("--script", cluster.script, "--ip", "10.0.0.5")
    assert code is ExitCode.DONE
    expected = FILE.format(script=cluster.script)
    assert [(root.etc / "web.env").read_text() for root in cluster.roots.values()] == [expected] * 2
    assert output.endswith("written; the service starts with: hbmgr on web")


@pytest.mark.slow
def test_first_start_waits_for_a_slow_node_and_not_for_an_absent_one(tmp_path, monkeypatch):
    states_of_n2 = iter(["UNKNOWN", "FROZEN_STOP"])

    def status(_root):
        instances = {"n2": {"state": next(states_of_n2)}, "n3": {"state": "UNKNOWN"}}
        peers = {"n2": {"liveness": "alive"}, "n3": {"liveness": "silent"}}
        return {"peers": peers, "services": {"web": {"service": "web", "instances": instances}}}

    monkeypatch.setattr(daemon, "query_status", status)
    daemon.wait_for_first_reports(Root(tmp_path), "web")
    assert list(states_of_n2) == []


def test_add_dry_run_writes_nothing(cluster):
    code, output = cluster.add("--script", cluster.script, "--dry-run")
    assert (code, cluster.files()) == (ExitCode.DONE, {"n1": [], "n2": []})
    assert "[app#1]" in output


@pytest.mark.slow
def test_after_option_writes_parent_services_and_refuses_circular_dependency(cluster):
    """The cycle may be closed by a file that only another node has."""
    other = cluster.roots["n2"].etc / "db.env"
    other.write_text("[DEFAULT]\nservice_type = TST\nhard_affinity = web\n")
    with pytest.raises(Refused, match="is a cycle"):
        cluster.add("--script", cluster.script, "--kw", "DEFAULT.parents=db")
    other.unlink()
    with pytest.raises(Refused, match="add --after db: no such service here"):
        cluster.add("--script", cluster.script, "--after", "db")
    for name in ("db", "ldap"):
        (cluster.roots["n1"].etc / f"{name}.env").write_text("[DEFAULT]\nservice_type = TST\n")
    cluster.add("--script", cluster.script, "--after", "db", "--after", "ldap")
    assert "parents = db ldap\n" in (cluster.roots["n2"].etc / "web.env").read_text()


@pytest.mark.slow
def test_add_writes_extra_keywords_into_service_file(cluster):
    cluster.add("--script", cluster.script, "--kw", "app#1.restart=5", "--kw", "DEFAULT.comment=a shop")
    text = (cluster.roots["n2"].etc / "web.env").read_text()
    assert "restart = 5\n" in text
    assert "comment = a shop\n" in text


@pytest.mark.slow
def test_check_and_failback_options_are_written_to_service_file_and_check_may_be_repeated(cluster):
    words = ("--ip", "10.0.0.5", "--check", "/bin/true", "--check", "test -e / || false", "--failback", "60")
    cluster.add(*words)
    text = (cluster.roots["n2"].etc / "web.env").read_text()
    assert "type = OpenHA\nfailback = 60\n" in text
    assert text.endswith("[check#1]\ncheck = /bin/true\n\n[check#2]\ncheck = test -e / || false\n")
    assert cluster.add(*words)[1].startswith("web exists on all nodes: nothing to do")


@pytest.mark.slow
@pytest.mark.parametrize("url", ["http://localhost/", "http://[::1]:81/up?a=1&b=%20;c#d"])
def test_app_check_by_url_reaches_curl_unchanged_and_may_be_typed_twice(cluster, monkeypatch, url):
    """A URL has characters that a shell or the file would interpret."""
    monkeypatch.setattr(app_check.shutil, "which", lambda *_, **__: "/bin/false")
    words = ("--script", cluster.script, "--app-check", url)
    cluster.add(*words)
    (application,) = Loader(cluster.roots["n2"], "n2").service("web").of_group("app")
    assert url in shlex.split(application.resource.options["check"][-1])
    assert "nothing to do" in cluster.add(*words)[1]


@pytest.mark.parametrize("failing", NODES)
def test_add_writes_service_file_on_all_nodes_or_none(cluster, failing):
    cluster.seen[failing]["service write"] = True
    with pytest.raises(StepsFailed, match=f"{failing}: no space left on device\nall steps were undone"):
        cluster.add("--script", cluster.script)
    assert (cluster.files(), cluster.run.changed) == ({"n1": [], "n2": []}, False)


@pytest.mark.slow
def test_add_succeeds_despite_error_in_file_of_another_service(cluster, monkeypatch):
    """The daemon answers each reload with that error; what counts is whether it has the new service."""
    services = {}
    monkeypatch.setattr(
        service_file, "query_daemon", lambda *_: {"ok": False, "error": "old.env:3: fs#1.dev: is missing"}
    )
    monkeypatch.setattr(daemon_queries, "query", lambda *_: {"status": {"services": services}})
    with pytest.raises(StepsFailed, match=r"the daemon does not take the service: old\.env:3"):
        cluster.add("--script", cluster.script)
    assert cluster.files() == {"n1": [], "n2": []}
    services["web"] = {"service": "web"}
    assert cluster.add("--script", cluster.script)[0] is ExitCode.DONE


@pytest.mark.slow
def test_repeated_add_completes_missing_steps_or_does_nothing(cluster):
    words = ("--script", cluster.script, "--ip", "10.0.0.5/24", "--kw", "app#1.restart=5", "--start")
    cluster.add(*words)
    code, output = cluster.add(*words)
    assert (code, cluster.run.changed) == (ExitCode.DONE, False)
    assert output.startswith("web exists on all nodes: nothing to do")
    (cluster.roots["n2"].etc / "web.env").unlink()
    cluster.add(*words)
    assert cluster.run.result["plan"] == ["write the service's file on n2", "start web"]
    with pytest.raises(Refused, match="web exists on n1, with other settings"):
        cluster.add("--script", cluster.script, "--ip", "10.0.0.6")


def test_add_detects_ip_address_already_in_use_before_stopping_application(cluster):
    """The application would otherwise stay stopped."""
    for name in NODES:
        cluster.seen[name] = {"judged": {"runs": True}, "service stop": True}
    cluster.seen["n1"]["service probe"] = {"errors": ["10.0.0.5 is already up on another host"]}
    with pytest.raises(Refused, match="already up on another host\nnothing was written"):
        cluster.add("--script", cluster.script, "--ip", "10.0.0.5", "--start")


def test_add_sets_stop_timeout_above_that_of_systemd_unit():
    """A program gets nine tenths of the limit of its service."""
    assert "\nstop_timeout = 4020\n" in file_text(
        ServiceSpec(("n1",), "TST", UnitKind(), ["db"], stop_limit_s=3600.0)
    )


@pytest.mark.parametrize(("dialect", "keyword"), [("", "container_name"), ("2.1", "name")])
def test_add_preserves_name_of_existing_docker_container(dialect, keyword):
    """Under another name the service would start a second container."""
    known = {"type": "docker", "container_name": "shop"}
    text = file_text(ServiceSpec(("n1",), "TST", ContainerKind(), ["shop"], known, dialect=dialect))
    assert [line for line in text.splitlines() if line.endswith("shop")] == [f"{keyword} = shop"]


@pytest.mark.parametrize(
    ("words", "seen", "message"),
    [
        ((), {}, "say what is to run"),
        (("--unit", "a", "--vm", "b"), {}, "one of --unit, --vm is enough"),
        (("--script", "/none/here"), {}, "/none/here"),
        (("--unit", "a", "--disk", "/dev/sdz"), {}, "--disk and --mount go together"),
        (("--disk", "/d", "--mount", "/m"), {"disk": {"problem": "does not exist"}}, "n2: /d does not exist"),
        (("--disk", "/d", "--mount", "/m"), {"disk": {**EXT4, "uuid": "1"}}, "is another disk on n2"),
        (("--unit", "a", "--unit", "ssh"), {}, "ssh must run on each node"),
        (("--disk", "/d", "--mount", "/var/www", "--mount", "/var/www/a"), {}, "name only /var/www"),
        (("--unit", "sshd"), {}, "sshd must run on each node"),
        (("--ip", "10.9.0.1"), {}, "10.9.0.1 is in no network of n1 (have 10.0.0.0/24 on eth0)"),
        (("--ip", "10.0.0.255"), {}, "10.0.0.255 stands for all of 10.0.0.0/24"),
        (("--ip", "10.0.0.5/16"), {}, "the network of n1 is 10.0.0.0/24: write 10.0.0.5"),
        (("--disk", "/d", "--mount", "/var/lib/"), {}, "/var/lib belongs to the node"),
        (("--ip", "10.0.0.5", "--data-from", "n7"), {}, "write n1, n2 or disk"),
        (("--ip", "10.0.0.5", "--failback", "soon"), {}, "hb#0.failback"),
        (("--ip", "10.0.0.5", "--check", ""), {}, "check must be set"),
        (("--ip", "10.0.0.5", "--check", "http://localhost/"), {}, "write --app-check http://localhost/"),
        (("--ip", "10.0.0.5", "--app-check", "/bin/true"), {}, "needs an application"),
        (("--unit", "a", "--app-check", ""), {}, "is empty"),
        (("--unit", "a", "--app-check", "http://admin:secret@localhost/"), {}, "--netrc-file FILE URL"),
        (("--unit", "a", "--app-check", "tcp://localhost:1"), {}, "write http://HOST/"),
        (("--unit", "a", "--app-check", "localhost:80/up"), {}, "has no program localhost:80/up"),
        (("--kw", "app"), {}, "write SECTION.KEYWORD=TEXT"),
        (("--unit", "a\nrestart = 99"), {}, "more than one line"),
        (("--container", "nosuch"), {}, "neither podman nor docker has a container nosuch"),
    ],
)
def test_invalid_add_arguments_are_refused_with_one_line_error(cluster, words, seen, message):
    cluster.seen["n1"] = {"disk": EXT4}
    cluster.seen["n2"] = {**cluster.seen["n1"], **seen}
    with pytest.raises((Refused, WrongInvocation)) as refused:
        cluster.add(*words)
    assert message in str(refused.value)
    assert cluster.files() == {"n1": [], "n2": []}


@pytest.mark.parametrize("kind", APPLICATION_KINDS)
def test_add_writes_valid_service_file_for_each_application_type(cluster, kind):
    loader = cluster.ask("n1")
    text = file_text(
        ServiceSpec(
            ("n1", "n2"), "TST", APPLICATION_KINDS[kind], ["/srv/a.yaml" if kind == "compose" else "shop"]
        )
    )
    reply = loader({"do": "service judge", "service": "web", "text": text, "definition": "", "starts": True})
    assert not [line for line in reply["errors"] if "unknown" in line or "neither" in line]


def test_add_picks_interface_whose_network_contains_the_address():
    looked = {node: NodeFacts(held) for node, held in NODES.items()}
    assert interfaces_of("10.0.0.9/24", looked) == ("10.0.0.9", {"n1": "eth0", "n2": "eth5"})
    for wrong in ("10.0.0.2", "shop"):
        with pytest.raises(ValueError, match=r"10\.0\.0\.2 is n2's own|'shop' is no address"):
            interfaces_of(wrong, looked)


def test_add_proposes_only_networks_shared_by_all_nodes():
    bridge = ("docker0", "172.17.0.1", 16, False)
    looked = {node: NodeFacts([*held, bridge]) for node, held in NODES.items()}
    assert shared_networks(looked) == "10.0.0.0/24"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "advice"),
    [
        ("rsync", "to see why: svcmgr -s web syncnodes --force"),
        ("ssh", "each node needs rsync: apt install rsync"),
    ],
)
def test_add_reports_failure_of_first_file_sync_to_peer(tmp_path, monkeypatch, capsys, program, advice):
    (tmp_path / program).touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    add.sync_to_peers(
        Terminal(make_parser(["add"]).parse_args(["add", "web"])).session(Root(tmp_path), Nodes({})), "web"
    )
    assert capsys.readouterr().err == f"web: its files were not copied to the other nodes; {advice}\n"


def test_each_unit_gets_its_own_section_in_the_given_order():
    spec = ServiceSpec(("n1",), "TST", UnitKind(), ["a", "b"])
    assert "[app#2]\nunit = b\n" in file_text(spec)
    installed = file_text(spec._replace(dialect="2.1"))
    assert "a.service\nstart = 10\nstop = 11\n" in installed
    assert "b.service\nstart = 11\nstop = 10\n" in installed


PING = "/bin/true 10.0.0.254"


@pytest.mark.slow
def test_add_proposes_a_last_check_for_a_gateway_that_answers_each_node(cluster):
    cluster.seen["n1"]["gateway_check"] = PING
    words = ("--script", cluster.script, "--ip", "10.0.0.5", "--check", "/bin/true")
    assert "gateway" not in cluster.add(*words, "--dry-run")[1]
    cluster.seen["n2"]["gateway_check"] = "/bin/true fe80::1%eth5"
    assert "check#gateway" not in cluster.add(*words, "--check", PING, "--dry-run")[1]
    assert "to do without: --kw check#gateway.disable=true" in cluster.add(*words)[1]
    for node, gateway in (("n1", "10.0.0.254"), ("n2", "fe80::1%eth5")):
        checks = Loader(cluster.roots[node], node).service("web").checks
        assert [(check.rid, check.argv[-1]) for check in checks][1:] == [("check#gateway", gateway)]
    assert "nothing to do" in cluster.add(*words)[1]


@pytest.mark.slow
def test_option_that_the_plan_names_turns_the_gateway_check_off(cluster):
    for seen in cluster.seen.values():
        seen["gateway_check"] = PING
    _, output = cluster.add("--ip", "10.0.0.5", "--kw", "check#gateway.disable=true")
    assert "to do without" not in output
    assert Loader(cluster.roots["n1"], "n1").service("web").checks == ()


@pytest.mark.parametrize(
    ("interface", "program", "gateway"),
    [
        ("eth0", "true", "10.0.0.254"),
        ("eth1", "true", "fe80::1%eth1"),
        ("eth0", "false", ""),
        ("eth2", "true", ""),
    ],
)
def test_gateway_of_the_default_route_counts_if_it_answers(
    tmp_path, monkeypatch, interface, program, gateway
):
    def hexadecimal(address):
        return f"{int.from_bytes(socket.inet_aton(address), sys.byteorder):08X}"

    rows = [("10.9.0.0", "10.0.0.9", "255.255.0.0"), ("0.0.0.0", "10.0.0.254", "0.0.0.0")]
    lines = ["eth0 {} {} 0003 0 0 0 {} 0 0 0".format(*map(hexadecimal, row)) for row in rows]
    (tmp_path / "route").write_text("\n".join(["Iface Destination Gateway", *lines]))
    (tmp_path / "ipv6_route").write_text(f"{0:032} 00 {0:032} 00 fe80{1:028} 00000400 1 0 3 eth1\n")
    monkeypatch.setattr(gateways, "ROUTE_TABLES", tmp_path)
    monkeypatch.setattr(gateway_check.shutil, "which", lambda *_, **__: f"/bin/{program}")
    assert (gateway_check.passing_check(interface) or "").rpartition(" ")[2] == gateway


@pytest.mark.slow
def test_yes_agrees_to_the_plan_with_its_start_and_puts_no_question(cluster, monkeypatch):
    monkeypatch.setattr("sys.stdin", Keyboard(""))
    cluster.add("--script", cluster.script, "--yes", form="text")
    assert cluster.is_started

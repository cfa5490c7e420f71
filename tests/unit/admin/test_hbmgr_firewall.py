"""The rules that the commands add to a firewall. The lab runs the real ufw and firewalld."""

import shlex
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.cluster.requests import SetupFacts
from opensvc_hb.admin.cluster.revoking import KnownLogins, revoke_logins
from opensvc_hb.admin.cluster.setup import node_port_steps
from opensvc_hb.admin.host import firewall, replicas
from opensvc_hb.admin.host.firewall import FirewallFacts, Opening, Purpose, find_firewall
from opensvc_hb.admin.host.network import Address
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.ports import opening_steps
from opensvc_hb.linux.network.hosts_file import cloud_template, names_until_boot
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.node.paths import Root
from tests.unit.admin.fake_drbd import BLANK
from tests.unit.admin.replicated_cluster import made_cluster, replicate

HEARTBEATS = Opening(Purpose.HEARTBEATS, 5010, "192.0.2.2")
MATCH = "from 192.0.2.2 to any port 5010 proto udp"
ZONES = """\
internal (active)
  interfaces:
  sources: ipset:office 198.51.100.0/24
  rich rules:

public (default, active)
  interfaces:
  sources:
  rich rules:
\trule family="ipv4" source address="192.0.2.2" port port="5010" protocol="udp" accept

work (active)
  interfaces: eth1 eth0
  sources:
  rich rules:
"""


class FakeUfw:
    """Like ufw, it replaces a rule that has the same addresses and port."""

    def __init__(self, *rules):
        self.rules = list(rules)

    def __call__(self, argv):
        program, *words = argv[3:]
        if program == "ufw" and words[0] in ("allow", "delete"):
            match = " ".join(words[words.index("from") : words.index("comment")])
            self.rules = [rule for rule in self.rules if match not in rule]
            self.rules += [f"ufw {shlex.join(words)}"] if words[0] == "allow" else []
        output = "\n".join(["Status: active", *self.rules])
        return CommandResult(argv, 127 if program == "firewall-cmd" else 0, output, "")


@pytest.mark.parametrize("rule", [f"allow {MATCH}", f"deny log {MATCH}", f"allow {MATCH} comment 'mine'"])
def test_administrator_s_rule_for_the_same_port_is_neither_replaced_nor_deleted(rule):
    ufw = FakeUfw(f"ufw {rule}")
    assert opening_steps("n1", find_firewall(ufw), [HEARTBEATS]) == []
    firewall.Ufw(ufw).change([HEARTBEATS], [])
    firewall.Ufw(ufw).change([], [HEARTBEATS])
    assert ufw.rules == [f"ufw {rule}"]


@pytest.mark.parametrize(
    ("rule", "ports"),
    [("22/tcp", (22,)), ("OpenSSH", (22,)), ("2222 comment 'ssh'", (2222,)), ("53/udp", ())],
)
def test_limit_is_found_although_the_status_shows_no_rule(rule, ports):
    assert find_firewall(FakeUfw(f"ufw limit {rule}")).limited_ports == ports


def test_undoing_leaves_the_rule_of_an_earlier_command():
    ufw = FakeUfw()
    firewall.Ufw(ufw).change([HEARTBEATS], [])
    wanted = [HEARTBEATS, HEARTBEATS._replace(port=5011)]
    (step,) = opening_steps("n1", find_firewall(ufw), wanted, ufw)
    step.do(None)
    assert len(ufw.rules) == 2
    step.undo(None)
    assert ufw.rules == [f"ufw allow {MATCH} comment 'opensvc-hb heartbeats'"]


def test_firewall_that_refuses_only_causes_a_warning():
    lines = []
    (step,) = opening_steps(
        "n3", FirewallFacts("ufw", True), [HEARTBEATS], lambda argv: CommandResult(argv, 1, "", "ERROR: no")
    )
    step.do(SimpleNamespace(report=lines.append))
    assert lines == ["warning: ufw: ERROR: no; on n3, open UDP port 5010 for 192.0.2.2 yourself"]


@pytest.mark.parametrize(
    ("source", "interface", "zone"),
    [("198.51.100.2", "eth0", "internal"), ("192.0.2.2", "eth0", "work"), ("2001:db8::2", "eth7", "public")],
)
def test_firewalld_gets_the_rule_in_the_zone_of_the_other_node(source, interface, zone):
    answers = {"--list-all-zones": ZONES, "--get-default-zone": "public\n", source: f"x dev {interface} src"}
    changes = []

    def run(argv):
        changes.extend([argv[4:-1]] if "--zone" in argv else [])
        return CommandResult(argv, 0, answers.get(argv[-1], ""), "")

    firewall.Firewalld(run).change((HEARTBEATS._replace(source=source),), (HEARTBEATS,))
    addition = ("--zone", zone, "--add-rich-rule")
    assert changes == [addition, ("--permanent", *addition)]


def test_each_node_admits_each_sender_to_its_port_and_past_the_limit_of_ssh():
    limiting = FirewallFacts("ufw", True, limited_ports=(22, 25))
    nodes = {}
    for number, facts in ((1, limiting), (2, None), (3, FirewallFacts("ufw", False))):
        addresses = (Address("eth0", f"192.0.2.{number}", 24),)
        nodes[f"n{number}"] = SetupFacts(
            f"n{number}", "", addresses, (), {}, {}, runs=False, firewall=facts, ssh_ports=(22,)
        )
    paths = (("n1", 2, 5010), ("n2", 1, 5010), ("n3", 1, 5011), ("n1", 3, 5010))
    monitor = "".join(f"{node} unicast eth0 192.0.2.{to} {port} 5\n" for node, to, port in paths)

    def send(node, request):
        return dict.fromkeys(request.arguments["targets"], nodes[node].addresses[0])

    steps = node_port_steps(SimpleNamespace(nodes=SimpleNamespace(send=send)), nodes, monitor)
    assert [step.text for step in steps] == [
        "on n1, open UDP port 5010 for 192.0.2.2, UDP port 5011 for 192.0.2.3, "
        "TCP port 22 for 192.0.2.2 and 192.0.2.3 in ufw",
        "on n3, open UDP port 5010 for 192.0.2.1 in ufw, which stays disabled",
    ]


@pytest.mark.parametrize("addresses_of_n2", [("192.0.2.2",), ()])
def test_revoke_closes_only_what_no_member_needs(tmp_path, addresses_of_n2):
    """A member of release 0.7.0 names no address."""
    of_n3 = HEARTBEATS._replace(source="192.0.2.3")
    own = (HEARTBEATS, of_n3, of_n3._replace(purpose=Purpose.WITNESS, port=2379))
    known = {
        "n1": KnownLogins((), ("n1", "n2"), ("192.0.2.1",), FirewallFacts("ufw", True, own)),
        "n2": KnownLogins((), ("n1", "n2"), addresses_of_n2),
    }
    operator = SimpleNamespace(result={})
    nodes = SimpleNamespace(send=lambda node, _request: known[node])
    session = SimpleNamespace(
        node="n1", root=Root(tmp_path), nodes=nodes, operator=operator, report=print, is_dry_run=True
    )
    revoke_logins(session, "n3")
    expected = ["on n1, close UDP port 5010 for 192.0.2.3 in ufw"] if addresses_of_n2 else None
    assert operator.result.get("plan") == expected


@pytest.mark.slow
def test_add_opens_the_port_of_drbd_for_as_long_as_a_resource_has_it(tmp_path, monkeypatch):
    cluster = made_cluster(tmp_path, monkeypatch)
    ufw = FakeUfw()  # of both nodes
    monkeypatch.setattr(firewall, "_run_here", ufw)
    monkeypatch.setattr(replicas, "own_firewall", lambda _root: find_firewall(ufw))
    cluster.drbd.is_blocked = True
    with pytest.raises(StepsFailed, match="all steps were undone"):
        replicate(cluster)
    assert ufw.rules == []
    cluster.drbd.is_blocked = False
    assert "on n1, open TCP port 7789 for 10.0.0.2 in ufw" in replicate(cluster)
    assert len(ufw.rules) == 2

    ufw.rules.clear()  # n2 was installed again
    cluster.drbd.machines["n2"].devices = {"/dev/sdb": BLANK}
    cluster.drbd.machines["n2"].disk = None
    cluster.add("--replicate", "n2=/dev/sdb")
    assert ufw.rules == ["ufw allow from 10.0.0.1 to any port 7789 proto tcp comment 'opensvc-hb drbd'"]

    monkeypatch.setattr(replicas.shutil, "which", lambda *_, **__: "/sbin/drbdadm")
    for dump, count in (("address ipv4 10.0.0.2:7789;", 0), ("address ipv4 10.0.0.2:7790;", 1)):
        monkeypatch.setattr(replicas, "_configuration", lambda dump=dump: dump)
        assert len(replicas.list_replica_ports().answer(cluster.roots["n2"], "n2").unused) == count


def test_names_last_until_the_boot_only_if_cloud_init_writes_the_file(tmp_path):
    hosts = tmp_path / "hosts"
    lines = "127.0.1.1 n1\n192.0.2.2 n2\n"
    hosts.write_text(lines)
    assert (cloud_template(hosts), names_until_boot(hosts)) == (None, [])
    template = "/etc/cloud/templates/hosts.none.tmpl"
    hosts.write_text(f"# It has 'manage_etc_hosts' as True.\n# Change {template}\n{lines}")
    assert (str(cloud_template(hosts)), names_until_boot(hosts)) == (template, ["n2"])


@pytest.mark.parametrize(
    ("ours", "others"),
    [
        (
            "### tuple ### allow tcp 22 0.0.0.0/0 any 192.0.2.2 in comment=6f70656e7376632d686220737368\n"
            "-A ufw-user-input -p tcp --dport 22 -s 192.0.2.2 -j ACCEPT\n",
            "\n### tuple ### allow tcp 80 0.0.0.0/0 any 192.0.2.2 in comment=6d696e65\n"
            "-A ufw-user-input -p tcp --dport 80 -s 192.0.2.2 -j ACCEPT\n\n",
        ),
        (
            '<rule family="ipv4" priority="5010">\n<source address="192.0.2.2"/>\n<accept/>\n</rule>',
            '<rule family="ipv4" priority="1">\n<source address="192.0.2.7"/>\n<accept/>\n</rule>\n',
        ),
    ],
)
def test_nodes_are_compared_without_our_rules(ours, others):
    assert firewall.without_own_rules(others + ours + others) == others + others

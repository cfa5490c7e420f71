"""What one host has and another lacks; what a stop takes along; the parents of moved directories."""

import hashlib
import shutil
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.change import Bystanders, ServiceChange
from opensvc_hb.admin.data import bystanders
from opensvc_hb.admin.data.parents import make_parents, parents_of
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.kinds import docker
from opensvc_hb.admin.kinds import unit as unit_kind
from opensvc_hb.admin.plan import Plan, Step, StepsFailed, run_plan
from opensvc_hb.admin.services import add, remove, surroundings, way_back
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service import jobs
from opensvc_hb.linux.managers import packages
from opensvc_hb.linux.network.listeners import Listener
from opensvc_hb.node.stored_plans import unfinished_removal
from tests.unit.agent.comparison.compared_nodes import nodes

__all__ = ["nodes"]
DISK = "[fs#1]\ntype = tmpfs\ndev = none\nmnt = /opt/stacks"


@pytest.fixture
def lacking(nodes, monkeypatch):
    """Return a function that compares a host with these files in /etc with one that has the second ones."""
    monkeypatch.setattr(packages, "DPKG_STATUS", str(nodes.write("status")))
    monkeypatch.setattr(jobs, "_read_jobs", jobs._read_jobs.__wrapped__)
    nodes.configure(DISK)

    def listed(files, units):
        monkeypatch.setattr(surroundings, "listening_units", lambda _: units)
        paths = [nodes.write(f"node/etc/{name}", text) for name, text in files.items()]
        reply = surroundings.list_surroundings("db").answer(nodes.root, "n1")
        for path in paths:
            path.unlink()
        return reply

    def compare(ours, theirs, units=()):
        entries = surroundings.lacking_entries(listed(ours, dict(units)), listed(theirs, {}))
        return [entry._replace(name=entry.name.removeprefix(str(nodes.root.top))) for entry in entries]

    return compare


def test_hosts_that_were_installed_alike_do_not_differ(nodes, lacking):
    def files(node, number):
        own = dict.fromkeys(["machine-id", "ssh/ssh_host_rsa_key", "lvm/archive/a", "shop.conf"], number)
        return {
            **own,
            "postfix/main.cf": f"myhostname = {node}.example.com",
            "cron.d/renew": f"{number} 3 * * * root renew",
        }

    digest = hashlib.md5(b"1", usedforsecurity=False).hexdigest()
    nodes.write("status", f" {nodes.root.top}/etc/shop.conf {digest}")
    assert lacking(files("n1", "1"), files("n2", "2")) == []


def test_difference_is_a_short_note_unless_it_names_the_service(lacking):
    files = {f"letsencrypt/{number}.pem": "" for number in range(9)}
    files.update({"borg.yaml": "source: /opt/stacks/blog", "cron.d/renew": "@daily root renew"})
    entries = lacking(files, {}, {"proxy.service": [Listener("tcp", 443, "::")]})
    assert "\n".join(surroundings.difference_lines(entries, "n1", "n2")).splitlines() == [
        "warning: n1: the file /etc/borg.yaml names /opt/stacks, and is missing or different on n2",
        "note: n1 has these, and on n2 they are missing or different:",
        "  listening units: proxy.service (port 443)",
        "  scheduled jobs: /etc/cron.d/renew",
        "  files: /etc/letsencrypt (9 files)",
        "Give n2 those that the service needs, and list the others in accept_differences.",
    ]


@pytest.mark.usefixtures("lacking")
def test_link_that_enables_a_site_counts_and_one_that_enables_the_services_unit_does_not(nodes, monkeypatch):
    monkeypatch.setattr(surroundings, "listening_units", lambda _: {})
    nodes.configure("[app#1]\nunit = shop")
    links = [nodes.root.top / f"etc/{folder}/shop" for folder in ("sites-enabled", "default.target.wants")]
    for link in links:
        link.parent.mkdir()
        link.symlink_to("../shop.service")
    reply = surroundings.list_surroundings("db").answer(nodes.root, "n1")
    assert [entry.name for entry in reply.entries] == [str(links[0])]


def test_hosts_file_differs_only_by_a_name_that_is_no_nodes(lacking):
    theirs = {"hosts": "127.0.1.1 n2\n"}
    assert lacking({"hosts": "192.0.2.1 n1.example.com first\n::1 ip6-loopback"}, theirs) == []
    assert [entry.name for entry in lacking({"hosts": "127.0.0.1 localhost wiki"}, theirs)] == ["/etc/hosts"]


def test_undoing_of_a_stop_starts_only_the_units_that_ran(monkeypatch):
    def unit_of(name, _run):
        return SimpleNamespace(query=lambda: SimpleNamespace(state=unit_kind.ReportedState[name]))

    monkeypatch.setattr(unit_kind, "Unit", unit_of)
    service = SimpleNamespace(units=["UP", "DOWN"])
    assert unit_kind.UnitKind().restart_commands(service) == [("systemctl", "start", "UP")]


def test_accepted_difference_is_left_out(nodes, lacking):
    nodes.configure(f"accept_differences = proxy.service {nodes.root.top}/etc/own\n{DISK}")
    assert lacking({"own/a": ""}, {}, {"proxy.service": [Listener("tcp", 443, "::")]}) == []


def test_add_fails_if_a_unit_that_it_has_stopped_does_not_come_back(monkeypatch):
    started = []
    monkeypatch.setattr(bystanders, "run_ok", lambda *argv: started.append(argv[-1]))
    monkeypatch.setattr(bystanders, "unit_properties", lambda _, unit: {"a": "active", "b": "failed"}[unit])
    change = ServiceChange("db", bystanders={"n1": Bystanders(("a", "b"))})
    (step,) = add._bystander_steps(change)
    down = step.do.request.answer(None, "n1")
    assert (started, down) == (["a", "b"], Bystanders(("b",)))
    with pytest.raises(StepFailed, match="b on n1"):
        add._require_all_back(change, [None, down])


def test_missing_parent_gets_the_mode_of_the_first_node_and_others_stay(tmp_path):
    (tmp_path / "owned/stacks").mkdir(0o710, parents=True)
    parents = parents_of([f"{tmp_path}/owned/stacks/blog"])
    shutil.rmtree(tmp_path / "owned/stacks")
    (tmp_path / "owned").chmod(0o700)
    make_parents("db", parents).answer(None, "n2")
    assert [path.stat().st_mode & 0o777 for path in sorted(tmp_path.rglob("*"))] == [0o700, 0o710]


def interrupted_remove(nodes, decisions):
    """Return what a repeated command still does, and whether the finding offers to give the plan up."""

    def interrupt(_session):
        raise KeyboardInterrupt

    session = Session(nodes.root, SimpleNamespace(names=["n1"]), SimpleNamespace(report=print, result={}))
    assert way_back.unfinished_way_back(session, "db") is None
    with pytest.raises(StepsFailed):
        run_plan(
            session, Plan(["remove", "db"], ["db"], [Step("start", interrupt, is_final=True)], decisions)
        )
    finding = unfinished_removal(nodes.root, "db")
    return way_back.unfinished_way_back(session, "db"), "to give it up" in finding.line


def test_remove_that_was_interrupted_after_the_last_file_still_starts_docker(nodes):
    start = way_back.StartAlone("docker", ("nginx",), ("/opt/stacks",))
    rest, may_give_up = interrupted_remove(nodes, start)
    assert ([step.do for step in rest.after], may_give_up) == ([start], False)


def test_remove_without_decisions_is_no_way_back(nodes):
    """Release 0.6.0 has stored each removal like this."""
    assert interrupted_remove(nodes, None) == (None, True)


@pytest.mark.usefixtures("lacking")
def test_remove_names_the_jobs_that_end_and_the_units_that_no_boot_starts(nodes, monkeypatch):
    job = nodes.write("node/etc/cron.d/backup", "@daily root hbmgr status db --here || exit 0; backup")
    monkeypatch.setattr(docker, "unit_properties", lambda _, unit: {"wiki": "disabled"}.get(unit, "enabled"))
    lines = []
    session = SimpleNamespace(root=nodes.root, node="n2", report=lines.append)
    remove._warn_of_guarded_jobs(session, "db")
    docker._advise_on_boot(session, ("nginx", "wiki"))
    warned = [line.rpartition(": ")[2] for line in lines if line.startswith("warning")]
    assert warned == [str(job), "systemctl enable wiki"]

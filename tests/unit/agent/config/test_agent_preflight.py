"""Each node checks what a service's file names, by the declarations of its keywords."""

import json
import subprocess

import pytest

from opensvc_hb.agent.adapters.comparison import probes
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.adapters.preflight import boot_findings, node_findings, round_findings
from opensvc_hb.agent.config.keywords import names_of
from opensvc_hb.agent.drivers import DriverFinder
from opensvc_hb.agent.resource import CommandResult, Fact, Resource
from opensvc_hb.agent.service.change import RefusedTextError, require_valid_config
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.prerequisites import Prerequisites
from opensvc_hb.agent.service.relations import ServiceIndex, validate_with_relations
from opensvc_hb.cli.keywords_text import all_tables
from opensvc_hb.cli.svcmgr_options import UsageError, read_command_line
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree
from tests.unit.agent_site import BASE, write_script

HEARTBEAT = "[hb#0]\ntype = openha\n"
MEMORY = "[fs#1]\ntype = tmpfs\ndev = none\nmnt = FILE:data\n"
NO_DISK = "[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /mnt\n"
APPLICATION = "[app#1]\nscript = /bin/true\nstart = 1\ncheck = 1\n"


def summary(loader, svcname="svc"):
    return [f"{it.severity.value} {it.subject}" for it in round_findings(loader, svcname)]


def found(site, text):
    site.service("svc", f"{BASE}{text}\n{HEARTBEAT}")
    return summary(site.loader)


def test_every_keyword_of_ours_says_what_it_names():
    """Give a new keyword `names=`; that is Names.NOTHING if no node needs anything for its value."""
    finder = DriverFinder()
    owners = [*all_tables(finder)[0], *finder.all()]
    assert [it.name for owner in owners for it in owner.keywords if names_of(it) is None] == []


@pytest.mark.parametrize("hook", ["concerns", "dangers", "lacks"])
def test_our_drivers_report_through_findings_only(hook):
    """The other hooks remain for the drivers of sites."""
    assert {getattr(driver, hook) for driver in DriverFinder().all()} == {getattr(Resource, hook)}


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("/nowhere/run now", "error"),
        ("/bin/sh /nowhere/run", "error"),
        ("A=1 /nowhere/run >/dev/null 2>&1", "error"),
        ("cd /tmp && /nowhere/run", "warning"),
        ("/nowhere/run || true", "warning"),
        ("[ -x /nowhere/run ] && /nowhere/run", ""),
        ("echo up > /nowhere/log", ""),
        ("FILE:data/bin/run", ""),
    ],
)
def test_trigger_is_an_error_only_if_it_certainly_fails(site, command, expected):
    findings = found(site, f"{MEMORY}blocking_post_start = {command}")
    assert findings == ([f"{expected} fs#1.blocking_post_start"] if expected else [])


def test_script_without_first_line_runs_only_in_a_shell(site):
    """The kernel refuses such a file, and a shell then reads it itself."""
    write_script(site.top / "bare", "exit 0\n")
    assert found(site, f"{MEMORY}blocking_pre_start = FILE:bare >/dev/null") == []
    assert found(site, f"{MEMORY}blocking_pre_start = FILE:bare") == ["error fs#1.blocking_pre_start"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            f"{MEMORY}pre_start = /bin/true\nblocking_post_start = /nowhere",
            "unknown fs#1.blocking_post_start",
        ),
        (f"{MEMORY}post_start = /bin/true\nblocking_pre_start = /nowhere", "error fs#1.blocking_pre_start"),
        (f"{MEMORY}post_start = /bin/true\nblocking_pre_stop = /nowhere", "unknown fs#1.blocking_pre_stop"),
        (f"{NO_DISK}pre_start = /bin/true", "unknown fs#1.dev"),
        (f"{NO_DISK}pre_start = /nowhere", "error fs#1.dev"),
        (f"{NO_DISK}pre_stop = /bin/true", "error fs#1.dev"),
        (f"{NO_DISK}{APPLICATION}pre_start = /bin/true", "error fs#1.dev"),
        (f"{MEMORY}post_start = /bin/true\n[app#1]\nstart = /nowhere", "unknown app#1.start"),
        (f"{APPLICATION}blocking_post_start = /run/nowhere", "unknown app#1.blocking_post_start"),
        (f"{APPLICATION}blocking_post_start = /nowhere", "error app#1.blocking_post_start"),
    ],
)
def test_what_an_earlier_step_may_provide_is_unknown_and_rules_no_node_out(site, text, expected):
    assert found(site, text)[-1] == expected
    is_error = expected.startswith("error")
    assert bool(Prerequisites(site.loader, site.loader.service("svc")).first_obstacle()) == is_error
    assert bool(found(site, f"accept_differences = *\n{text}")) == is_error


@pytest.mark.parametrize(
    ("text", "is_advisory"),
    [
        (f"{MEMORY}post_start = /nowhere", True),
        ("parents = svc", True),
        (f"{MEMORY}blocking_pre_stop = /nowhere", False),
    ],
)
def test_warning_is_advisory_unless_something_would_fail(site, text, is_advisory):
    found(site, text)
    (finding,) = round_findings(site.loader, "svc")
    assert (finding.severity.value, finding.is_advisory) == ("warning", is_advisory)


def test_useless_relation_is_refused_only_when_it_is_written(site):
    """Other lines of an older file can still be changed."""
    text = f"{BASE}parents = svc\n{HEARTBEAT}"
    path = site.root.etc / "svc.env"
    with pytest.raises(RefusedTextError, match="this service itself"):
        require_valid_config(site.loader, "svc", path, text)
    site.service("svc", text)
    require_valid_config(site.loader, "svc", path, text + APPLICATION)


def test_what_an_earlier_resource_or_a_followed_service_brings_is_not_missing(site):
    site.service("base", BASE + MEMORY + HEARTBEAT)
    application = "[app#1]\nscript = FILE:data/run\nstart = 1"
    assert found(site, application) == ["error app#1.script"]
    assert found(site, f"hard_affinity = base\n{application}") == []
    (site.top / "image").touch()
    disk = "[loop#1]\nfile = FILE:image\n[fs#1]\ntype = ext4\nmnt = /mnt\ndev = "
    assert found(site, f"{disk}/dev/data/web") == []
    assert found(site, f"{disk}/dev/sdzz") == ["error fs#1.dev"]


def test_resource_that_only_the_other_node_starts_is_unknown(site):
    only_there = f"{MEMORY}disable_on = n1\n"
    assert found(site, only_there) == ["unknown fs#1.disable"]
    assert found(site, f"{only_there}{MEMORY.replace('#1', '#2')}disable_on = n2") == []
    assert found(site, f"{MEMORY}disable = true") == []


def test_only_warnings_can_be_accepted(site):
    triggers = f"{MEMORY}post_stop = /nowhere/a\nblocking_pre_start = /nowhere/b"
    assert found(site, triggers) == ["warning fs#1.post_stop", "error fs#1.blocking_pre_start"]
    assert " accept_differences = fs#1.post_stop " in round_findings(site.loader, "svc")[0].cause
    assert found(site, f"accept_differences = fs#1.*\n{triggers}") == ["error fs#1.blocking_pre_start"]


@pytest.mark.parametrize(("content", "mode"), [(b"#!/bin/sh\n", 0o644), (b"#!/bin/sh\r\n", 0o755)])
def test_worker_reports_what_the_status_lacks_with_a_fix_that_works(site, content, mode):
    script = site.top / "launcher"
    script.write_bytes(content)
    script.chmod(mode)
    site.service("svc", f"{BASE}{MEMORY}[app#1]\nscript = {script}\nstart = 1\n{HEARTBEAT}")
    site.root.run.mkdir(parents=True)
    (site.root.run / "hb.comparison").write_text(json.dumps([{"checked": ["svc", ""]}, {}, ""]))
    adapter = NodeAdapter(site.root, "n1", site.loader)
    (finding,) = adapter.compare()["checked"]["svc"]
    lacks = adapter.status("svc").lacks.removeprefix("app#1: ")
    assert f"{finding['cause']}: {finding['fix']}" == f"{site.root.etc}/svc.env:9: app#1.script: {lacks}"
    subprocess.run(["sh", "-c", finding["fix"]], check=True)
    assert adapter.compare()["checked"] == {"svc": [], "": []}


def test_spare_node_with_a_part_of_the_service_still_checks_what_a_start_needs(site):
    part = "[fs#2]\ntype = tmpfs\ndev = none\nmnt = /dev/shm\n"
    site.service("svc", f"{BASE}{part}{MEMORY}blocking_pre_start = /nowhere/run\n{HEARTBEAT}")
    status = NodeAdapter(site.root, "n1", site.loader).status("svc")
    assert status.totals.avail.text == "warn"
    assert "/nowhere/run" in status.lacks


@pytest.mark.parametrize(
    ("method", "expected"),
    [
        ("lacks(self): return 'no licence'", ["error fs#1"]),
        ("concerns(self): return ('advice',)", []),
        ("dangers(self): return ('an alarm of the status',)", []),
        ("concerns(self): return 1 / 0", ["unknown fs#1"]),
    ],
)
def test_released_hooks_of_a_site_driver_become_findings(site, method, expected):
    site.extend_driver("fs", f"def {method}")
    assert found(site, "[fs#1]\ntype = fake\nfile = FILE:up") == expected


@pytest.mark.slow
@pytest.mark.parametrize("version", ["1.8", "2.1"])
def test_installed_agents_sections_are_checked_or_unknown(tmp_path, version):
    """No section counts as fine only because we cannot read it."""
    root = Root(make_tree(tmp_path, version))
    root.hb.mkdir(parents=True)
    sections = {
        "[app#1]\nscript = /nowhere/run\nstart = 1": ["error app#1.script"],
        "[app#1]\nscript = /nowhere/run\ndisable = true": [],
        "[app#1]\nstart = /bin/true\npre_stop = /nowhere/run": ["warning app#1.pre_stop"],
        "[app#1]\nstart = {volume#1.mnt}/run": ["unknown app#1.start"],
        "[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /a\n[app#1]\nscript = /a/run\nstart = 1": [
            "error fs#1.dev"
        ],
        "[ip#1]\nipname = 192.0.2.9\nipdev = nosuch0": ["error ip#1.ipdev"],
        "[ip#1]\nipname = 192.0.2.9\nipdev = nosuch0\nwait_dns = 1m": ["error ip#1.ipdev"],
        "[app#1]\nscript = /nowhere/run\nstart = 1\nencap = true": [],
        "[app#1]\ntype = simple\nstart = sleep 9\nstop_timeout = 1m30s\nlimit_nofile = 9": [],
        "[fs#1]\ntype = flag": [],
        "[fs#1]\ntype = zfs\ndev = a/b\nmnt = /nowhere\n[app#1]\nscript = /nowhere/run\nstart = 1": [
            "unknown fs#1"
        ],
        "[disk#1]\ntype = loop\nfile = /nowhere/disk": ["error disk#1.file"],
        "[disk#1]\ntype = rados\n[disk#2]\ntype = vg\nname = a": ["unknown disk#1", "unknown disk#2"],
        "[disk#1]\ntype = rados": ["unknown disk#1"],
        "[disk#1]\ntype = rados\n[env]\naccept_differences = disk#1": [],
    }
    for text, expected in sections.items():
        (root.etc / "svc.conf").write_text(f"{BASE}{HEARTBEAT}{text}\n")
        assert summary(Loader(root, "n1")) == expected, text


def test_script_of_the_services_file_is_checked(site):
    site.root.hb.mkdir(parents=True)
    (site.root.hb / "services").write_text("old /nowhere/run n1 n2 /bin/true\n")
    assert summary(site.loader, "old") == ["error script"]


@pytest.mark.parametrize(("state", "fixes"), [("active", ["systemctl enable opensvc-hb"]), ("inactive", [])])
def test_running_daemon_whose_unit_is_disabled_is_reported(state, fixes):
    """After its next boot the node would take nothing over."""
    shown = f"Id=opensvc-hb.service\nActiveState={state}\nUnitFileState=disabled\n"
    assert [
        it.command for it in boot_findings(lambda argv, _limit_s: CommandResult(argv, 0, shown, ""))
    ] == fixes


def test_image_with_dockers_own_registry_in_its_name_is_found(monkeypatch):
    """`docker images` lists nothing for that name, so it would be missing alike on all nodes."""

    def docker(argv, _limit_s):
        return CommandResult(argv, 0, "sha256:0123456789abcdef\n" if "inspect" in argv else "", "")

    monkeypatch.setattr(probes, "run", docker)
    assert probes.probe(Fact("docker image", "docker.io/library/nginx:1")) == "0123456789ab"


@pytest.mark.parametrize(
    ("line", "error", "notice", "of_daemon"),
    [
        ("parents = db@n2", "", "", []),
        ("parents = svc", "", "this service itself", ["warning DEFAULT.parents"]),
        ("parents = db@n3", "no node of the cluster", "", ["error DEFAULT.parents"]),
        ("children = db", "is a cycle", "", []),
        ("parents = DB", "", "did you mean db?", []),
    ],
)
def test_validation_covers_relations(site, line, error, notice, of_daemon):
    site.root.hb.mkdir(parents=True)
    (site.root.hb / "nodes").write_text("n1\nn2\n")
    site.service("db", f"{BASE}children = svc\n{HEARTBEAT}")
    assert found(site, line) == of_daemon
    errors, notices = validate_with_relations(ServiceIndex(site.loader), "svc")
    assert [error in str(it) for it in errors] == [True] * bool(error)
    assert [notice in str(it) for it in notices if "parents" in str(it)] == [True] * bool(notice)


@pytest.mark.parametrize(
    ("rid", "line", "count"), [("sync#1", "", 1), ("sync#1", "target = nodes\n", 0), ("sync#i0", "", 0)]
)
def test_validation_refuses_a_copy_without_a_target(site, rid, line, count):
    site.service("svc", f"{BASE}{HEARTBEAT}[{rid}]\nsrc = /srv/a/\ndst = /srv/a\n{line}")
    errors, _notices = validate_with_relations(ServiceIndex(site.loader), "svc")
    assert sum(f"{rid}.target: target is missing" in str(error) for error in errors) == count
    assert len(errors) == count or rid == "sync#i0"


@pytest.mark.parametrize(("sections", "count"), [("", 1), ("[app#1]\nscript = run\nstart = 1\n", 0)])
def test_script_that_only_links_name_is_an_alarm_with_its_lines(site, sections, count):
    site.service("svc", f"{BASE}{HEARTBEAT}{sections}")
    folder = site.root.etc / "svc.d"
    folder.mkdir()
    (folder / "run").touch(0o755)
    for name in ("S10run", "K90run"):
        (folder / name).symlink_to("run")
    causes = [finding.cause for finding in node_findings(site.loader)]
    assert sum(f"script = {folder}/run, start = 10, stop = 90" in cause for cause in causes) == count


def test_svcmgr_refuses_an_option_with_two_values():
    """Otherwise `-s web -s db stop` would silently stop only one of them."""
    with pytest.raises(UsageError, match="--service is given twice, as 'web' and as 'db'"):
        read_command_line(["-s", "web", "--service=db", "stop"])
    assert read_command_line(["--waitlock", "5", "--waitlock=9", "stop"]).options["waitlock"] == "9"
    assert read_command_line(["-s", "a", "-s", "a", "set", "--kw", "b", "--kw", "c"]).values("kw") == (
        "b",
        "c",
    )

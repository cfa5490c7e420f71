"""Which resources an action is about, blocking triggers, and a rehearsal of it all (--dry-run)."""

import pytest

from opensvc_hb.agent.actions.sequences import ACTION_SEQUENCES
from opensvc_hb.agent.adapters.script_services import ScriptService
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.support import frozen
from opensvc_hb.cli.svcmgr import act_on
from opensvc_hb.cli.svcmgr_options import read_command_line
from opensvc_hb.node.services_table import ServiceLine
from tests.unit.agent_site import BASE, Site


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    for name, status in (("good", 0), ("bad", 1)):
        site.results[name] = CommandResult((name,), status, "", "said\n" if status else "")
    return site


def resource(rid, more=""):
    return f"[{rid}]\ntype = fake\nfile = FILE:{rid.replace('#', '')}\n{more}"


def do(site, action, text=None, **options):
    if text is not None:
        site.service("svc", BASE + text)
    return site.act(action, **options)


TAGGED = (
    resource("ip#1", "tags = front\n")
    + resource("fs#1", "tags = data front\n")
    + resource("fs#2", "tags = data noaction\n")
    + resource("fs#3")
)


@pytest.mark.slow
def test_tags_option_selects_resources_with_any_of_the_given_tags(site):
    assert do(site, "start", TAGGED, tags=("data", "front")) == 0
    assert site.journal == ["start ip#1", "start fs#1"]
    assert do(site, "stop", tags=("data",)) == 0
    assert site.journal == ["stop fs#1"]


def test_resource_must_match_both_tags_and_rid_options_to_be_selected(site):
    assert do(site, "start", TAGGED, tags=("front",), rids=("fs",)) == 0
    assert site.journal == ["start fs#1"]


def test_selecting_resources_by_unknown_tag_is_an_error(site):
    """A misspelt tag does not pass for a start that went well."""
    assert do(site, "start", TAGGED, tags=("fornt",)) == 1
    assert site.log == ["ERROR SVC no resource has the tag fornt in this service"]
    assert site.journal == []


@pytest.mark.slow
def test_failing_blocking_trigger_script_aborts_the_action(site):
    before = resource("ip#1") + resource("fs#1", "blocking_pre_start = bad now\n") + resource("fs#2")
    assert do(site, "start", before) == 1
    assert site.journal == ["start ip#1", "stop ip#1"]
    log = site.log
    assert log[:2] == [
        "INFO SVC.FS#1 exec trigger bad",
        "ERROR SVC.FS#1 blocking_pre_start: bad exited with 1; see hbmgr logs svc",
    ]
    assert "ERROR SVC 'start' action stopped on execution error" in log
    assert do(site, "start", before.replace("pre", "post")) == 1
    assert site.journal == ["start ip#1", "start fs#1", "stop fs#1", "stop ip#1"]


def test_trigger_exit_code_affects_action_only_if_trigger_is_blocking(site):
    more = "pre_start = bad 1\nblocking_pre_start = good 2\n"
    assert do(site, "start", resource("fs#1", more)) == 0
    assert site.commands == [["bad", "1"], ["good", "2"]]
    assert site.journal == ["start fs#1"]


def test_failed_blocking_trigger_of_optional_resource_skips_only_that_resource(site):
    text = resource("fs#1", "blocking_pre_start = bad\noptional = true\n") + resource("fs#2")
    assert do(site, "start", text) == 0
    assert site.journal == ["start fs#2"]


REHEARSED = (
    resource("ip#1", "pre_start = bad 1\nblocking_post_stop = bad 2\n")
    + resource("disk#1")
    + resource("fs#1", "subset = a\n")
    + resource("fs#2", "subset = a\n")
    + "[subset#fs:a]\nparallel = true\n"
    + resource("container#1", "always_on = n1\n")
    + resource("fs#9", "disable = true\n")
)


@pytest.mark.slow
def test_dry_run_prints_steps_in_order_and_runs_none(site):
    assert do(site, "start", REHEARSED, dry_run=True) == 0
    assert site.log == [
        "INFO SVC.IP#1 exec trigger ['bad', '1']",
        "INFO SVC.IP#1 start fake ip1",
        "INFO SVC.DISK#1 start fake disk1",
        "INFO SVC.FS:A#1 start fake fs1",
        "INFO SVC.FS:A#2 start fake fs2",
        "INFO SVC.CONTAINER#1 start fake container1",
    ]
    assert do(site, "stop", dry_run=True) == 0
    assert site.log == [
        "INFO SVC.CONTAINER#1 skip 'stop' on standby resource (--force to override)",
        "INFO SVC.FS:A#2 stop fake fs2",
        "INFO SVC.FS:A#1 stop fake fs1",
        "INFO SVC.DISK#1 stop fake disk1",
        "INFO SVC.IP#1 stop fake ip1",
        "INFO SVC.IP#1 exec trigger ['bad', '2']",
    ]
    assert (site.journal, site.commands) == ([], [])
    assert not (site.root.run / "svc.started").exists()


@pytest.mark.slow
@pytest.mark.parametrize("action", [*ACTION_SEQUENCES, "boot"])
def test_dry_run_of_any_action_changes_nothing(site, action):
    text = "autostart_node = n1\n" + REHEARSED
    assert do(site, action, text, dry_run=True, force=True) == 0
    assert (site.journal, site.commands) == ([], [])


def test_dry_run_of_start_is_refused_in_same_cases_as_real_start(site):
    assert do(site, "start", resource("fs#1", "fails = veto\n"), dry_run=True) == 1
    assert site.log[-1] == "ERROR SVC start aborted due to resource fs#1 conflict"
    assert do(site, "start", resource("fs#1") + "[hb#0]\ntype = OpenHA\n", dry_run=True) == 1
    assert "--cluster option" in site.log[-1]


def test_dry_run_of_script_based_service_runs_no_script(site):
    line = ServiceLine("svc", "/srv/launcher", "n1", "n2", "/srv/check", 1)
    service = ScriptService(site.root, line, site.loader.log("svc"))
    assert [service.act(action, dry_run=True) for action in ("start", "stop")] == [0, 0]
    assert site.log == [
        "INFO SVC spawn: /srv/check start",
        "INFO SVC spawn: /srv/launcher start",
        "INFO SVC spawn: /srv/launcher stop",
    ]
    assert service.act("start", cluster=False, dry_run=True) == 1


def test_dry_run_of_freeze_or_thaw_leaves_frozen_flag_unchanged(site):
    site.service("svc", BASE)
    for words, before in ((["freeze"], False), (["thaw"], True)):
        (frozen.freeze if before else frozen.thaw)(site.root, "svc")
        line = read_command_line([*words, "--dry-run"])
        assert act_on(site.loader, line, False, ["svc"]) == 0
        assert frozen.is_frozen(site.root, "svc") == before
    assert site.log == ["INFO SVC freeze", "INFO SVC thaw"]

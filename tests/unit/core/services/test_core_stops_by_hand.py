"""A person's stop is an order: the resource stays stopped, and its service stays."""

from opensvc_hb.core.model.config import Monitored
from opensvc_hb.core.model.events import ActionResult
from opensvc_hb.core.model.states import ActionVerb, Cause, State
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.node.finding.record import Severity
from tests.unit.core.services.monitored_node import DOWN, STOPPED, UNKNOWN, UP, UPGRADING, Node

DATABASE = Monitored("app#1", 2, is_retried=True)
WEB = Monitored("app#2", 2, is_retried=True)
DISK = Monitored("fs#1", 0)


def node_with(*resources):
    """The peer could take the service at any time."""
    return Node(*resources, peer_state=State.STOPPED)


def alarm_ids(node):
    found = alarms(AlarmInput(node.state, node.now, DaemonProblems()))
    return [alarm.id for alarm in found if alarm.service == "svc1" and alarm.severity is Severity.ERROR]


def test_stop_has_one_alarm_after_a_minute_which_ends_with_the_start():
    node = node_with(DATABASE, WEB)
    both_stopped = (ResourceStatus("app#1", STOPPED), ResourceStatus("app#2", STOPPED))
    node.report(*both_stopped)
    node.report(*both_stopped, after_s=59)
    assert alarm_ids(node) == []
    node.report(*both_stopped, after_s=2)
    assert alarm_ids(node) == ["stopped-by-hand"]
    node.report(ResourceStatus("app#1", UP), ResourceStatus("app#2", UP))
    assert (alarm_ids(node), node.verbs) == ([], [])


def test_order_outlasts_an_unknown_status():
    node = node_with(DATABASE)
    node.see(STOPPED)
    for _ in range(3):
        node.see(UNKNOWN, 30)
    assert (node.verbs, alarm_ids(node)) == ([], ["stopped-by-hand"])


def test_stop_during_the_upgrade_of_another_package_is_an_order():
    node = node_with(DATABASE)
    node.see(UPGRADING)
    node.see(UPGRADING, 3600)
    node.see(STOPPED)
    assert node.verbs == []


def test_crash_after_a_start_that_no_probe_has_seen_is_repaired():
    node = node_with(DATABASE)
    node.see(STOPPED)
    node.see(DOWN)
    assert node.verbs == [ActionVerb.RESTART]


def test_other_program_is_restarted_without_a_limit_and_moves_the_service_only_after_the_start():
    node = node_with(DATABASE, WEB)
    for _ in range(5):
        node.report(ResourceStatus("app#1", STOPPED), ResourceStatus("app#2", UP), after_s=5)
        for _ in range(2):
            node.report(ResourceStatus("app#1", STOPPED), ResourceStatus("app#2", DOWN), after_s=5)
        node.finish()
    assert node.verbs == [ActionVerb.RESTART] * 5
    for _ in range(2):
        node.report(ResourceStatus("app#1", UP), ResourceStatus("app#2", DOWN), after_s=5)
    assert node.verbs[5:] == [ActionVerb.STOP]


def test_file_system_that_is_unmounted_after_the_stop_moves_nothing():
    node = node_with(DISK, DATABASE)
    node.report(ResourceStatus("fs#1", UP), ResourceStatus("app#1", STOPPED))
    for _ in range(3):
        node.report(ResourceStatus("fs#1", DOWN), ResourceStatus("app#1", UNKNOWN), after_s=10)
    assert node.verbs == []


def test_clean_end_at_the_loss_of_a_disk_is_no_order():
    node = node_with(DISK, DATABASE)
    for _ in range(2):
        node.report(ResourceStatus("fs#1", DOWN, cause=Cause.DISK_LOST), ResourceStatus("app#1", STOPPED))
    assert node.verbs == [ActionVerb.STOP]


def test_stop_of_our_own_failed_restart_is_no_order():
    node = node_with(DATABASE)
    node.see(DOWN)
    for _ in range(3):
        node.finish(ActionResult.FAILED)
        node.see(STOPPED, 2)
    assert node.verbs[:3] == [ActionVerb.RESTART, ActionVerb.RESTART, ActionVerb.STOP]


def test_stop_of_a_program_that_keeps_failing_is_an_order():
    node = Node(DATABASE)
    node.fail_each_start(20.0)
    node.see(DOWN)
    node.actions.clear()
    for _ in range(5):
        node.see(STOPPED, 30)
    assert node.verbs == []


def test_section_that_was_added_and_has_never_run_has_no_outage():
    node = node_with(Monitored("app#1", 2, must_be_seen_up=True))
    node.see(DOWN)
    node.see(DOWN, 10)
    assert (node.verbs, [entry.facts.after for entry in node.journal if entry.rule == "M21"]) == (
        [],
        ["unknown"],
    )

"""A service's health from its resources: does it run, is it all up, has a resource failed?"""

import pytest

from opensvc_hb.core.model.states import Avail, Cause, Status
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.core.queries.health import FROZEN_TEXT, IN_ACTION_TEXT, health_of, service_report, summary

UP, DOWN, WARNS, NOTHING, UNKNOWN = Status.UP, Status.DOWN, Status.WARN, Status.NA, Status.UNKNOWN


def parts(*says, **rest):
    """A part for each, all needed by default."""
    return [ResourceStatus(f"fs#{number}", each, **rest) for number, each in enumerate(says)]


@pytest.mark.parametrize(
    ("says", "avail", "whole"),
    [
        ([UP, UP], Avail.UP, True),
        ([UP, WARNS], Avail.UP, True),
        ([UP, NOTHING], Avail.UP, False),
        ([UP, UNKNOWN], Avail.UNKNOWN, False),
        ([UP, DOWN], Avail.MIXED, False),
        ([UP, DOWN, UNKNOWN], Avail.MIXED, False),
        ([DOWN, DOWN], Avail.DOWN, False),
        ([DOWN, NOTHING], Avail.DOWN, False),
        ([DOWN, WARNS], Avail.UNKNOWN, False),
        ([WARNS], Avail.UNKNOWN, False),
        ([UNKNOWN], Avail.UNKNOWN, False),
    ],
)
def test_resource_statuses_decide_whether_service_runs_locally(says, avail, whole):
    health = health_of(parts(*says), was_started=False)
    assert (health.avail, health.all_up) == (avail, whole)


@pytest.mark.parametrize(
    ("was_started", "avail"), [(True, Avail.UP), (False, Avail.DOWN), (None, Avail.UNKNOWN)]
)
@pytest.mark.parametrize("listed", [parts(NOTHING), parts(DOWN, optional=True), parts(UP, standby=True), []])
def test_last_action_decides_service_status_when_no_resource_has_status(listed, was_started, avail):
    health = health_of(listed, was_started)
    assert health.avail is avail
    assert health.failed == ()


def test_optional_resource_that_is_down_does_not_fail_service():
    health = health_of([ResourceStatus("app#1", UP), ResourceStatus("fs#1", DOWN, optional=True)])
    assert (health.avail, health.all_up, health.failed) == (Avail.UP, True, ())


def test_failed_resource_is_reported_with_its_id_and_message():
    health = health_of(
        [
            ResourceStatus("app#1", DOWN, messages=("exit 1",)),
            ResourceStatus("ip#1", UNKNOWN),
            ResourceStatus("fs#1", UP),
        ]
    )
    assert health.down == (ResourceStatus("app#1", Status.DOWN, ("exit 1",)),)
    assert summary(health.failed) == "app#1 is down (exit 1), ip#1 cannot tell whether it is up"


def test_standby_resource_down_counts_as_failure_of_running_service():
    health = health_of([ResourceStatus("app#1", UP), ResourceStatus("fs#1", DOWN, standby=True)])
    assert health.avail is Avail.UP
    assert summary(health.failed) == "fs#1 is down"


def test_disabled_resources_the_heartbeat_and_copies_say_nothing_of_the_service():
    others = (
        ResourceStatus("fs#2", DOWN, disable=True),
        ResourceStatus("hb#0", DOWN),
        ResourceStatus("sync#1", DOWN),
    )
    assert service_report("web", ServiceStatus((ResourceStatus("fs#1", UP), *others))).avail is Avail.UP


def answer(status, **fields):
    resource = ResourceStatus("app#1", status, ("first\nline", "second"), monitor=True)
    [report] = service_report("web", ServiceStatus((resource,), **fields)).resources
    return report.status, report.detail, report.cause


@pytest.mark.parametrize("status", [status for status in Status if status <= UNKNOWN])
def test_monitor_hears_unknown_of_each_status_but_up_and_down(status):
    plain = {UP: UP, Status.STDBY_UP: UP, DOWN: DOWN, Status.STDBY_DOWN: DOWN}
    assert answer(status) == (plain.get(status, UNKNOWN), "first", None)


def test_resource_is_not_down_during_an_action_or_a_freeze():
    assert answer(DOWN, is_in_action=True) == (UNKNOWN, IN_ACTION_TEXT, Cause.IN_ACTION)
    assert answer(DOWN, frozen=True) == (UNKNOWN, FROZEN_TEXT, None)
    assert answer(UP, is_in_action=True)[0] is UP


def test_monitor_hears_nothing_of_an_unmonitored_or_disabled_resource():
    resources = (ResourceStatus("app#1", DOWN, monitor=True, disable=True), ResourceStatus("fs#1", DOWN))
    assert service_report("web", ServiceStatus(resources)).resources == ()


@pytest.mark.parametrize(
    ("status", "lacks", "missing"),
    [(DOWN, None, None), (DOWN, "", ""), (DOWN, "a disk", "a disk"), (UP, None, "")],
)
def test_only_a_check_or_a_start_ends_the_alarm_of_a_missing_prerequisite(status, lacks, missing):
    assert (
        service_report("web", ServiceStatus((ResourceStatus("fs#1", status),), lacks=lacks)).missing
        == missing
    )

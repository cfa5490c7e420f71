"""The sums of statuses."""

import pytest

from opensvc_hb.agent.resource import Status
from opensvc_hb.core.model.status import ResourceStatus, sum_of, totals_of

UP, DOWN, WARN = Status.UP, Status.DOWN, Status.WARN


@pytest.mark.parametrize(
    ("statuses", "total"),
    [
        ((UP, UP), UP),
        ((DOWN, DOWN), DOWN),
        ((UP, DOWN), WARN),
        ((UP, Status.STDBY_UP), UP),
        ((UP, Status.STDBY_DOWN), WARN),
        ((DOWN, Status.STDBY_UP), Status.STDBY_UP),
        ((DOWN, Status.STDBY_DOWN), Status.STDBY_DOWN),
        ((Status.STDBY_UP, Status.STDBY_DOWN), WARN),
        ((UP, DOWN, Status.STDBY_UP), WARN),
        ((Status.TODO,), WARN),
        ((UP, Status.UNKNOWN), WARN),
        ((DOWN, Status.UNKNOWN), WARN),
    ],
)
def test_statuses_add_up_as_with_the_agents(statuses, total):
    assert sum_of(statuses) is total
    assert sum_of((Status.NA, *statuses, Status.UNDEF)) is total


def resource(rid, status, disable=False):
    return ResourceStatus(rid, status, group=rid.partition("#")[0], disable=disable)


def test_service_without_resources_has_status_not_applicable():
    totals = totals_of([])
    assert (totals.avail, totals.overall) == (Status.NA, Status.NA)
    assert set(totals.groups.values()) == {Status.NA}


def test_standby_resources_count_as_up_while_service_is_up():
    totals = totals_of([resource("fs#1", Status.STDBY_UP), resource("ip#1", Status.UP)])
    assert (totals.avail, totals.groups["fs"]) == (Status.UP, Status.UP)


def test_stopped_service_with_standby_resources_up_shows_standby_up():
    totals = totals_of([resource("fs#1", Status.STDBY_UP), resource("ip#1", Status.DOWN)])
    assert totals.avail is Status.STDBY_UP


def test_disabled_resource_does_not_affect_service_status():
    totals = totals_of([resource("fs#1", Status.NA, disable=True), resource("ip#1", Status.UP)])
    assert (totals.avail, totals.groups["fs"]) == (Status.UP, Status.NA)


@pytest.mark.parametrize(
    ("avail", "hb", "syncs", "expected"),
    [
        (Status.DOWN, Status.DOWN, [Status.UP], Status.DOWN),
        (Status.UP, Status.UP, [Status.UP], Status.UP),
        (Status.DOWN, Status.WARN, [Status.UP], Status.WARN),
        (Status.DOWN, Status.UP, [Status.UP], Status.WARN),
        (Status.UP, Status.NA, [Status.DOWN], Status.WARN),
        (Status.UP, Status.NA, [Status.NA], Status.UP),
        (Status.NA, Status.NA, [Status.WARN], Status.WARN),
    ],
)
def test_overall_status_combines_availability_heartbeat_and_failed_syncs(avail, hb, syncs, expected):
    copies = [resource(f"sync#{number}", status) for number, status in enumerate(syncs)]
    assert totals_of([resource("fs#1", avail), resource("hb#0", hb), *copies]).overall is expected

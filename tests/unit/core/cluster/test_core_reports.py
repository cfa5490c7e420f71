"""An evaluation is withheld from the event loop only if it would change nothing."""

import itertools

import pytest

from opensvc_hb.core.model.config import Monitored
from opensvc_hb.core.model.events import ResourcesReported, Ticked
from opensvc_hb.core.model.instance import InstanceHealth, Purpose, RunningAction
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.services.action_results import needs_processing
from opensvc_hb.core.step import step
from tests.core_builders import NOW, make_config, make_entry, make_instance, make_node, make_peer
from tests.unit.core.services.monitored_node import Node

RESTS = (
    State.STARTED,
    State.STOPPED,
    State.FROZEN_START,
    State.FROZEN_STOP,
    State.STOP_FAILED,
    State.UNKNOWN,
)
VERIFY = RunningAction(5, ActionVerb.VERIFY, Purpose.ADOPT, State.STOPPED, NOW)


def node(state, **fields):
    config = make_config()
    return make_node(
        config, [make_instance(state, **fields)], make_peer(config, [make_entry(State.STOPPED)]), next_id=10
    )


@pytest.mark.parametrize("state", RESTS, ids=lambda state: state.name)
@pytest.mark.parametrize(
    "flag",
    [
        {},
        {"health": InstanceHealth(status_unknown=True)},
        {"health": InstanceHealth(force_started=True)},
        {"verified": False},
    ],
    ids=str,
)
def test_repeated_identical_status_report_changes_no_state(state, flag):
    kept_back = 0
    for known, reported in itertools.product(Avail, Avail):
        before = node(state, resources=known, **flag)
        event = ResourcesReported("svc1", reported)
        if not needs_processing(before, event):
            kept_back += 1
            assert step(before, event, NOW) == step(before, Ticked(), NOW)
    assert (kept_back > 0) == (not flag and state is not State.UNKNOWN)


def test_status_report_is_never_dropped_if_it_changed_or_an_action_is_running():
    up = ResourcesReported("svc1", Avail.UP)
    assert not needs_processing(node(State.STARTED, resources=Avail.UP), up)
    assert needs_processing(node(State.STARTED, resources=Avail.DOWN), up)
    assert needs_processing(node(State.STARTED, resources=Avail.UP, action=VERIFY), up)
    assert needs_processing(node(State.STARTED), ResourcesReported("another", Avail.UP)), (
        "the board may be behind"
    )


@pytest.mark.parametrize("rid", ["app#1", "ip#1"])
def test_report_of_a_monitored_service_is_kept_back_only_if_it_changes_no_record(rid):
    watched = Node(Monitored(rid, 3, must_be_seen_up=True))
    up = ResourceStatus(rid, Status.UP, manager_restarts=0)
    restarted = up._replace(manager_restarts=1)
    down = up._replace(status=Status.DOWN)
    reports = [up, up, up.because(Status.UP, "a remark"), up, down, *[up] * 9, *[restarted] * 9]
    kept_back = []
    for report in reports:
        before = watched.state
        avail = Avail.UP if report.is_up else Avail.MIXED
        kept_back.append(not needs_processing(before, ResourcesReported("svc1", avail, (report,))))
        watched.report(report, after_s=10.0)
        if kept_back[-1]:
            assert (
                watched.state.instances["svc1"].monitored.resources
                == before.instances["svc1"].monitored.resources
            )
        watched.finish()
    assert kept_back[:5] == [False, True, False, False, False]
    assert kept_back[-1], "it comes to rest again"

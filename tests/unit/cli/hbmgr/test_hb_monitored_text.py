"""Monitored resources on the status page: the alarm, the row, and the reason of a frozen side."""

from dataclasses import replace

from opensvc_hb.cli.hbmgr.status.overview import status_text
from opensvc_hb.core.model.config import Monitored, Monitoring
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.instance import Freeze
from opensvc_hb.core.model.states import Avail, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.services.resource_monitor import FROZEN_BY_MONITOR
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from tests.core_builders import NOW, make_config, make_entry, make_instance, make_node, make_peer, settled


def page_of(state, shows_all=False):
    """The status page of a node, on one line."""
    return " ".join(
        status_text(status_document(state, {}, DaemonProblems(), NOW), shows_all=shows_all).split()
    )


def node(instance, peer_state=State.FROZEN_STOP, **traits):
    config = make_config()
    watched = replace(config.services["svc1"], monitoring=Monitoring((Monitored("app#1", **traits),)))
    config = replace(config, services={"svc1": watched})
    return make_node(config, [instance], settled(make_peer(config, [make_entry(peer_state)])))


def after_report(state, answer):
    report = ResourceStatus("app#1", answer, ("it does not answer",))
    return step(state, ResourcesReported("svc1", Avail.MIXED, (report,)), NOW)[0]


def test_status_shows_alarm_for_down_resource_and_why_service_is_not_moved():
    state = node(make_instance(State.STARTED))
    for _ in range(2):
        state = after_report(state, Status.DOWN)
    page = page_of(state)
    assert page.startswith(
        "1 alarm: svc1 on deb1: app#1 is down; 1 service is not protected by choice "
        "ALARM svc1 on deb1: app#1 is down: it does not answer. "
        "It cannot move, and waits for your repair. After the repair: hbmgr retry svc1"
    )
    assert "the monitored resource is down" not in page
    page = page_of(state, shows_all=True)
    assert "the monitored resource is down, and the service is frozen where it could go" in page
    assert "after the repair: hbmgr retry svc1" in page


def test_status_names_the_command_that_starts_a_resource_that_was_never_up():
    state = node(make_instance(State.STARTED), State.STOPPED, must_be_seen_up=True)
    assert "Next step: hbmgr on svc1" in page_of(after_report(state, Status.DOWN))


def test_status_page_omits_monitored_resource_that_is_up():
    state = after_report(node(make_instance(State.STARTED)), Status.UP)
    assert "app#1" not in page_of(state)
    [resource] = status_document(state, {}, DaemonProblems(), NOW)["services"]["svc1"]["monitored"]
    assert (resource["rid"], resource["answer"], resource["rule"]["id"]) == ("app#1", "up", "M1")


def test_status_shows_reason_when_resource_monitor_froze_service():
    frozen = make_instance(State.FROZEN_STOP, freeze=Freeze(FROZEN_BY_MONITOR, "app#1 was down here", ""))
    page = page_of(node(frozen, State.STARTED), shows_all=True)
    assert "ALARM svc1: app#1 was down here, so the resource monitor stopped it" in page
    assert "frozen by resource monitor: app#1 was down here" in page

"""The daemon's status has the keys that its types declare."""

import json

from opensvc_hb.cli.hbmgr.status.command import _filter_services
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.daemon.notifications.queue import NotificationStats
from opensvc_hb.node import status_types as st
from opensvc_hb.node.finding.edge import finding_of_error_line
from tests.core_builders import NOW
from tests.unit.alarm_builders import pair

ERRORS = DaemonProblems(
    store="no space",
    services=(
        finding_of_error_line("/etc/opensvc/svc1.env:3: wrong"),
        finding_of_error_line("/etc/opensvc/db.env:1: svc1"),
    ),
)


def document():
    return json.loads(json.dumps(status_document(pair(State.STARTED), {}, ERRORS, NOW)))


def test_daemon_status_contains_every_key_of_its_declared_type():
    """Mypy does not check this for records with optional keys, or for records copied from another."""
    status = document()
    service = status["services"]["svc1"]
    assert {*status, "other_alarms"} == set(st.NodeStatus.__annotations__)
    assert {*service, "untried", "remarks"} == set(st.ServiceStatus.__annotations__)
    assert set(status["alarms"][0]) == set(st.AlarmStatus.__annotations__)
    assert {"origin"}.union(*service["instances"].values()) == set(st.InstanceStatus.__annotations__)
    assert {"command", *vars(NotificationStats())} == set(st.NotifyStatus.__annotations__)


def test_service_status_shows_only_config_errors_of_its_own_file():
    texts = [alarm["text"] for alarm in _filter_services(None, document(), ["svc1"])["alarms"]]
    assert [text for text in texts if ".env:" in text] == [ERRORS.services[0].line]

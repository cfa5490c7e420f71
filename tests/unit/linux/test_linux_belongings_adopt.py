"""A status that overlaps with the end of a service must leave no unit permitted to start."""

import pytest

from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.managed_parts import ManagedParts

UNITS = ("app.service", "queue.service")


@pytest.fixture
def app(tmp_path):
    """A running application that pulls in a unit which has no permit yet."""
    unit_groups.permit(str(tmp_path), "app.service", "app")
    made = ManagedParts(Application(UNITS[:1]), str(tmp_path), None)
    made.graph.pulled_in = lambda *_: ["queue.service"]
    return made


def permitted(runtime):
    return [unit for unit in UNITS if unit_groups.is_permitted(str(runtime), unit)]


def test_dependency_unit_of_already_running_application_is_allowed_to_restart(app, tmp_path):
    app.adopt("app")
    assert permitted(tmp_path) == list(UNITS)


def test_service_stop_during_systemd_query_leaves_dependency_unit_unable_to_restart(app, tmp_path):
    """Otherwise `Restart=always` starts the unit again, next to the node that has taken over."""
    app.graph.pulled_in = lambda *_: unit_groups.withdraw(str(tmp_path), UNITS) or ["queue.service"]
    app.adopt("app")
    assert permitted(tmp_path) == []


def test_service_stop_racing_with_adoption_of_running_unit_leaves_it_unable_to_restart(
    app, tmp_path, monkeypatch
):
    permit = unit_groups.permit
    monkeypatch.setattr(unit_groups, "permit", lambda *it: unit_groups.withdraw(it[0], UNITS) or permit(*it))
    app.adopt("app")
    assert permitted(tmp_path) == []

"""`hbmgr check` names the services whose slow stop would cost the node a reset at the end of a lease."""

import pytest

from opensvc_hb.cli.hbmgr.check.slow_stops import slow_stops
from opensvc_hb.core.model.config import Config, Service
from opensvc_hb.core.model.effects import Journal
from opensvc_hb.core.model.journal_entry import Facts
from opensvc_hb.daemon.journal.format import JOURNAL_NAME
from opensvc_hb.daemon.journal.writer import JournalWriter
from opensvc_hb.linux.tracking.started_flag import set_started
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root

LAUNCHER = Holding(HoldingKind.LAUNCHER, "app#1")
MOUNT = Holding(HoldingKind.MOUNT_POINT, "/srv/web")


@pytest.mark.parametrize(
    ("held", "took_s", "timeout_s"),
    [
        pytest.param((LAUNCHER,), (8.1, 2.0), 54, id="slow, and nobody sees what runs"),
        pytest.param((LAUNCHER,), (1.4,), None, id="quick enough for a timeout of 10 s"),
        pytest.param((LAUNCHER,), (), None, id="never stopped here"),
        pytest.param((MOUNT, Holding(HoldingKind.UNSEEN, "su")), (8.1,), 54, id="untracked work"),
        pytest.param((MOUNT,), (8.1,), None, id="all that it holds is seen"),
    ],
)
def test_check_warns_if_service_stop_takes_too_long_for_heartbeat_timeout(tmp_path, held, took_s, timeout_s):
    place = Root(tmp_path)
    place.run.mkdir(parents=True)
    set_started(place, "web.example.com")
    journal = JournalWriter(place.log / JOURNAL_NAME, "n1")
    for seconds in took_s:
        facts = Facts(part="stop", after="done", seconds=seconds)
        journal.write(Journal("web", "action", "", f"stop done in {seconds} s", "", facts=facts))
    service = Service("web", "web.example.com", ("n1", "n2"))
    notes = slow_stops(place, Config("n1", ("n1", "n2"), (), {"web": service}), {service.svcname: held})
    assert len(notes) == (timeout_s is not None)
    for note in notes:
        assert "its longest stop took 8.1 s" in note.line
        assert "a stop must succeed within 1.5 s" in note.line
        assert f"With a timeout of {timeout_s} s that stop is in time" in note.line

"""Only a release that may write to a disk keeps a service from counting as ended."""

import selectors
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.guardian_schedule import KILL_SHARE, GuardianMemory, GuardOrder, KillInstance
from opensvc_hb.guardian.measures import Measures
from opensvc_hb.guardian.stops import Stops
from opensvc_hb.node.ownership import Holding, HoldingKind

ADDRESS = Holding(HoldingKind.ADDRESS, "192.0.2.10")
MOUNT = Holding(HoldingKind.MOUNT_POINT, "/srv/web")


@pytest.mark.parametrize(("holdings", "is_awaited"), [((ADDRESS,), False), ((ADDRESS, MOUNT), True)])
def test_unfinished_release_counts_only_with_storage(tmp_path, holdings, is_awaited):
    order = GuardOrder(100.0, 15.0, (("web", "web"),))
    now = order.at(KILL_SHARE)
    scanner = SimpleNamespace(
        clock=lambda: now, kill=lambda _: {}, invisible_parts=lambda _: (), holdings_of=lambda _: holdings
    )
    with selectors.DefaultSelector() as selector:
        measures = Measures(
            scanner,
            lambda on_finished: Stops(tmp_path, selector, on_finished, scanner.clock),
            lambda _release: True,
            lambda: GuardianMemory(order),
            lambda *_, **__: None,
        )
        measures.begin(order, [KillInstance("web", "web")], now)
        measures.advance(None, now)
    assert measures.releases.is_stopping("web")
    assert measures.has_job("web") == is_awaited

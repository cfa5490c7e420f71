"""A service becomes harmless without a wait for a child, a stop in vain, or a process that cannot exit."""

import selectors
from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.edge import RESET_WARNING
from opensvc_hb.core.model.guardian_schedule import (
    END_SHARE,
    KILL_SHARE,
    STOP_SHARE,
    GuardianMemory,
    GuardOrder,
    KillInstance,
)
from opensvc_hb.guardian import loop, wire
from opensvc_hb.guardian.measures import KILL_RETRY_S, Measures
from opensvc_hb.guardian.notice import ResetNotice
from opensvc_hb.guardian.stops import Stops
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.guardian.one_processor import WEB, Messages, OneProcessor, T, guard, leave

ADDRESS = Holding(HoldingKind.ADDRESS, "192.0.2.10")
MOUNT = Holding(HoldingKind.MOUNT_POINT, "/srv/web")
ORDER = GuardOrder(100.0, 15.0, (("web", "web"),))
KILL_AT = ORDER.at(KILL_SHARE)


@pytest.fixture
def kill(tmp_path):
    """Return a function that has the guardian kill a service for one turn. No child can start."""

    def kill_service(holdings, survivors=(), invisible_parts=()):
        held = set(holdings)
        scanner = SimpleNamespace(
            clock=lambda: KILL_AT,
            kill=lambda _: {"web": survivors},
            invisible_parts=lambda _: invisible_parts,
            holdings_of=lambda _: holdings,
            devices_of=lambda _: [],
            holdings=SimpleNamespace(still_held=lambda asked: tuple(held.intersection(asked))),
        )

        def remove_addresses(names):
            held.difference_update(Holding(HoldingKind.ADDRESS, name) for name in names)
            return []

        measures = Measures(
            scanner,
            lambda on_finished: Stops(tmp_path, selector, on_finished, scanner.clock),
            lambda _release: True,
            remove_addresses,
            lambda: GuardianMemory(ORDER),
            lambda *_, **__: None,
        )
        measures.begin(ORDER, [KillInstance("web", "web", then_stops=True)], KILL_AT)
        measures.advance(None, KILL_AT)
        return measures, held

    with selectors.DefaultSelector() as selector:
        yield kill_service


@pytest.mark.parametrize(("holdings", "needs_child"), [((ADDRESS,), False), ((ADDRESS, MOUNT), True)])
def test_only_storage_needs_a_child(kill, holdings, needs_child):
    measures, held = kill(holdings)
    assert ADDRESS not in held
    assert measures.has_job("web") == needs_child


def test_address_outlives_the_kill_for_one_turn_if_a_process_survives(kill):
    measures, held = kill((ADDRESS, MOUNT), survivors=("process 7",))
    assert ADDRESS in held  # otherwise no client would learn that its connection has ended
    measures.advance(None, KILL_AT + KILL_RETRY_S)
    assert held == {MOUNT}
    assert "web" in measures.kill_queue


def test_address_stays_for_a_stop_that_is_needed(kill):
    measures, held = kill((ADDRESS,), invisible_parts=("perhaps a program",))
    assert held == {ADDRESS}
    assert measures.stops.is_stopping("web")


@pytest.mark.parametrize("is_suspended", [True, False], ids=["cannot write", "slow node"])
def test_replicated_service_is_killed_instead_of_stopped(tmp_path, is_suspended):
    processor = OneProcessor()
    order = GuardOrder(processor.now - (STOP_SHARE - END_SHARE) * T, T, WEB, may_wait=("web",))
    order = replace(order, ending=("web",) * is_suspended)

    def happens(send):
        while not processor.was_killed:
            yield
        yield from leave(send, processor)

    suspended = SimpleNamespace(carry=lambda _holdings: is_suspended)
    messages = guard(tmp_path, processor, order, happens, {"web": (MOUNT,)}, replicas=suspended)
    [first_step, *_] = (text for text in messages if ": the guardian " in text)
    assert first_step.startswith("not ended 6.")
    assert first_step.endswith("kills the processes of web, for whose stop there is no time")


def test_reason_is_on_the_disk_before_a_wait_ends_in_a_reset(tmp_path, monkeypatch):
    """The deadlines are long past, so the reset would not wait for the log."""
    processor = OneProcessor()
    order = GuardOrder(processor.now - (KILL_SHARE - END_SHARE) * T, T, WEB, may_wait=("web",))
    messages = Messages()
    written = []
    messages.write_through = lambda until: written.extend(messages[-2:] if until > processor.now else [])
    monkeypatch.setattr(loop, "ResetNotice", lambda log, report, _refusal: ResetNotice(log, report, str))

    def happens(send):
        while processor.now < order.at(2.0):
            yield
        yield send(wire.Ordered(3, replace(order, may_wait=())))
        yield from leave(send, processor, order.at(3.0))

    suspended = SimpleNamespace(carry=lambda _: True, are_reserved=lambda *_: False)
    held = {"web": (Holding(HoldingKind.MOUNT_POINT, "/proc"),)}
    guard(tmp_path, processor, order, happens, held, messages=messages, replicas=suspended)
    assert written[0].startswith(RESET_WARNING)
    assert "mount point /proc" in written[0]

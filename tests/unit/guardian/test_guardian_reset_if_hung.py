"""The process that resets the node if the guardian itself hangs. No machine is touched here."""

import os

import pytest

from opensvc_hb.core.model.guardian_schedule import (
    ABORT_SHARE,
    HUNG_RESET_SHARE,
    RESET_SHARE,
    STOP_SHARE,
    GuardianMemory,
    GuardOrder,
    Observation,
    ResetNode,
    apply_order,
    hung_reset_at,
    next_actions,
)
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.daemon.journal.last_reset import last_reset
from opensvc_hb.guardian.log import Log
from opensvc_hb.guardian.reset import HOST_PID_NS_INODE, Machine, Resetter
from opensvc_hb.guardian.reset_if_hung import HungGuardianReset
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import text_of
from tests.waiting import wait_for


def last_resort(tmp_path, kind=ResetKind.SYSRQ):
    """Return one whose machine writes into a file what would be done to it, and that file."""
    did = tmp_path / "did"

    def write(path, data):
        if path == "/proc/sysrq-trigger":  # the log's thread has only 50 ms before the process ends
            wait_for(lambda: text_of(tmp_path / "guardian.log"), "the line that was begun before the reset")
        with did.open("ab") as file:
            file.write(f"{path} ".encode() + data + b"\n")

    machine = Machine(
        pid_namespace=lambda: HOST_PID_NS_INODE,
        write=write,
        end_process_1=lambda: write("process 1", b""),
    )
    resetter = Resetter(False, machine)
    resetter.configure(kind, "")
    log = Log(None, str(tmp_path / "guardian.log"), boottime)
    return HungGuardianReset(resetter, boottime, log.append_in_thread), did


def test_node_is_reset_when_guardian_hangs(tmp_path):
    resort, did = last_resort(tmp_path)
    resort.schedule(boottime())
    wait_for(lambda: did.exists() and "/proc/sysrq-trigger b" in did.read_text(), "the reset")
    assert "the guardian hangs" in did.read_text()
    log_path = tmp_path / "guardian.log"
    report = wait_for(lambda: last_reset(tmp_path / "journal", log_path, 10.0), "the reason in the log")
    assert "had not finished its check" in report.text
    resort.schedule(None)


@pytest.mark.parametrize("is_renewed", [False, True])
def test_timer_ends_with_the_check_and_is_replaced_after_a_renewal(tmp_path, is_renewed):
    """The old one must not reset a node whose lease was renewed, however late."""
    resort, did = last_resort(tmp_path)
    resort.schedule(boottime() + 600.0)
    first = resort._pid
    resort.schedule(boottime() + 700.0 if is_renewed else None)
    assert first not in (0, resort._pid)
    assert (bool(resort._pid), did.exists()) == (is_renewed, False)
    with pytest.raises(ProcessLookupError):
        os.kill(first, 0)
    resort.schedule(None)


def test_no_fallback_reset_process_runs_when_node_reset_is_disabled(tmp_path):
    resort, did = last_resort(tmp_path, ResetKind.NONE)
    resort.schedule(boottime())
    assert resort._pid == 0
    assert not did.exists()


def test_fallback_reset_timer_is_armed_from_first_check_until_guardian_is_done():
    order = GuardOrder(until=100.0, timeout_s=10.0, services=(("web", "web"), ("db", "db")))
    watch, last = apply_order(GuardianMemory(), order, order.until), order.at(HUNG_RESET_SHARE)
    assert hung_reset_at(GuardianMemory(), frozenset(), last) is None
    assert hung_reset_at(watch, frozenset(), order.at(STOP_SHARE) - 0.1) is None
    assert hung_reset_at(watch, frozenset(), order.at(STOP_SHARE)) == last
    assert hung_reset_at(watch, frozenset({"web"}), order.at(STOP_SHARE)) == last
    assert hung_reset_at(watch, frozenset({"web", "db"}), order.at(STOP_SHARE)) is None
    seen = {"web": Observation(was_stopped=True)}
    watch, _, _ = next_actions(watch, seen, order.at(ABORT_SHARE))
    watch, deeds, _ = next_actions(watch, seen, order.at(RESET_SHARE))
    assert deeds == (ResetNode(("db",)),)
    assert hung_reset_at(watch, frozenset({"web"}), order.at(RESET_SHARE)) is None

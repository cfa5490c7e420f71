"""Rows about a service's target: on, off, or held."""

from __future__ import annotations

from typing import Tuple

from opensvc_hb.core.rows.words import HELD, OFF, ON, states
from opensvc_hb.core.situation import Rule, Verdict, When
from opensvc_hb.core.states import State

# The service's target is off, and the service still runs here.
TO_BE_OFF: Tuple[Rule, ...] = (
    Rule(
        "D1",
        Verdict.STOP,
        "the service's target is off: it stops here",
        When(own=states(State.STARTED, State.STARTING), wish=OFF, going=False, refused=False),
    ),
    Rule(
        "D2",
        Verdict.STOP,
        "the service was held, and its target is off now: it stops here",
        When(own=states(State.FROZEN_START), wish=OFF, bound=True, going=False, refused=False),
    ),
)

# The remaining rows that follow from the service's target.
TO_BE: Tuple[Rule, ...] = (
    Rule(
        "D3",
        Verdict.HOLD,
        "the service's target is off, but an operator froze it while started here: unfreeze lets it stop",
        When(own=states(State.FROZEN_START), wish=OFF, bound=False, going=False),
        alarm=True,
    ),
    Rule(
        "D12",
        Verdict.HOLD,
        "the service's target is off, but this node's agent refuses to act on it, because it is "
        "frozen or disabled there: it stops when that ends",
        When(
            own=states(State.STARTED, State.STARTING, State.FROZEN_START), wish=OFF, refused=True, going=False
        ),
        alarm=True,
    ),
    Rule(
        "D4",
        Verdict.KEEP,
        "the service's target is off: no node starts it until hbmgr on",
        When(own=states(State.STOPPED, State.START_READY), wish=OFF, going=False),
    ),
    Rule(
        "D5",
        Verdict.KEEP,
        "the service is held (maintenance mode): it stays as it is on all nodes until hbmgr on or off",
        When(own=states(State.STARTED, State.STOPPED, State.START_READY), wish=HELD, going=False),
    ),
    Rule(
        "D6",
        Verdict.HOLD,
        "the service must not be started, and whether it runs here is unknown: fix its check",
        When(own=states(State.UNKNOWN), wish=OFF | HELD),
        alarm=True,
    ),
    Rule(
        "D13",
        Verdict.HOLD,
        "its stop failed here, and this node's agent refuses to act on it, because it is frozen or "
        "disabled there: thaw or enable it first",
        When(own=states(State.STOP_FAILED), refused=True, going=False),
        alarm=True,
    ),
    Rule(
        "D7",
        Verdict.STOP,
        "an operator ordered a retry: what failed here is stopped first",
        When(own=states(State.START_FAILED, State.STOP_FAILED), again=True, going=False),
    ),
    Rule(
        "D8",
        Verdict.LIFT,
        "the service's target is on: it may start here",
        When(own=states(State.FROZEN_STOP), wish=ON, bound=True, going=False),
    ),
    Rule(
        "D9",
        Verdict.LIFT,
        "the service's target is on, and it is not held any more",
        When(own=states(State.FROZEN_START), wish=ON, bound=True, leased=True, going=False),
    ),
    Rule(
        "D10",
        Verdict.HOLD,
        "the service's target is on, but it stays held until this node has its lease, without which it "
        "would be stopped here: repair the networks, the disk or etcd",
        When(own=states(State.FROZEN_START), wish=ON, bound=True, leased=False),
        alarm=True,
    ),
    Rule(
        "D11",
        Verdict.HOLD,
        "the service's target is off, or held, on all nodes: hbmgr on starts it",
        When(own=states(State.FROZEN_STOP, State.FROZEN_START), wish=OFF | HELD, bound=True),
    ),
)

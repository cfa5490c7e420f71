"""Rows about local conditions that prevent any start, whatever the peer reports."""

from __future__ import annotations

from typing import Tuple

from opensvc_hb.core.rows.words import ANY_PEER, IDLE, OFFERING
from opensvc_hb.core.situation import DuplicateNode, Rule, Verdict, When

# This daemon is stopping: no service starts.
GOING: Tuple[Rule, ...] = (
    Rule("G1", Verdict.WITHDRAW, "this daemon is stopping: withdraw", When(own=OFFERING, going=True)),
    Rule("G2", Verdict.HOLD, "this daemon is stopping: it starts nothing", When(own=IDLE, going=True)),
)

# Another machine may have this node's name: no beat is sent, and no service starts.
NOT_ALONE: Tuple[Rule, ...] = (
    Rule(
        "T1",
        Verdict.HOLD,
        "another machine has this node's name: it keeps what it runs, and nothing starts here. Power one "
        "of the two off, or rename it",
        When(own=IDLE | OFFERING, namesake=DuplicateNode.FOUND),
    ),
    Rule(
        "T2",
        Verdict.HOLD,
        "this node has booted: it listens for the timeout whether another machine has its name",
        When(own=IDLE | OFFERING, namesake=DuplicateNode.LOOKED_FOR),
    ),
)

# The lease has expired and its services have not stopped yet: nothing starts until they have.
NOT_ENDED: Tuple[Rule, ...] = (
    Rule(
        "L3",
        Verdict.WITHDRAW,
        "this node's lease expired and what ran here has not ended: withdraw",
        When(own=OFFERING, liveness=ANY_PEER, broken=True),
    ),
    Rule(
        "L4",
        Verdict.HOLD,
        "this node's lease expired and what ran here has not ended: nothing is started here before it has",
        When(own=IDLE, liveness=ANY_PEER, broken=True),
        alarm=True,
    ),
)

# The service's file is missing or invalid, or its replica here is unusable.
NO_FILE: Tuple[Rule, ...] = (
    Rule(
        "F1",
        Verdict.WITHDRAW,
        "its file here is gone or wrong, another service wants the same, or its replicated disk "
        "is not fit: withdraw",
        When(own=OFFERING, obstructed=True),
    ),
    Rule(
        "F2",
        Verdict.HOLD,
        "its file here is gone or wrong, another service wants the same, or its replicated disk is not "
        "fit: it is not started until that is fixed",
        When(own=IDLE, obstructed=True),
    ),
)

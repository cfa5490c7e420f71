"""The state of the check for a duplicate node name. See `duplicate_node`."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import FrozenSet, Mapping, Optional, Tuple

from opensvc_hb.core.config import Config
from opensvc_hb.core.messages import Beat


@dataclass(frozen=True)
class DuplicateCheck:
    """A node that has booted, or suspects a duplicate, sends no beats until its name proves free."""

    since: float  # when it began
    # its own lines to which it listens, with since when; None: it cannot now
    lines: Mapping[str, Optional[float]] = field(default_factory=dict)
    trace_at: Optional[float] = None  # when another machine was last noticed
    trace: str = ""  # by what, for people
    # by peer, the newest number of ours that its beats acknowledge: incarnation, sequence
    told: Mapping[str, Tuple[int, int]] = field(default_factory=dict)
    # peers that say they hear a node of our name, or wait for its daemon to be back
    heard_by: FrozenSet[str] = frozenset()
    # peers whose present daemon has heard a node of our name, and does not for the timeout
    gone_for: FrozenSet[str] = frozenset()
    highest: int = 0  # the highest incarnation that a peer, or our slot, knows of our name
    back_at: float = 0.0  # a daemon of our name has promised to be back by then


def call(config: Config) -> Beat:
    """Return the message with which a listening node asks whether another machine has its name."""
    # It is no sign of life. It is older than every beat, so a release that does not know such calls ignores
    # it.
    return Beat(
        sender=config.node,
        incarnation=0,
        sequence=0,
        table_digest=b"",
        table=None,
        config_digest=config.digest,
        longest_timeout_s=config.longest_timeout_s,
        calls=True,
    )

"""The state of the check for a duplicate node name. See `peers/duplicate_node`."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Mapping, Optional

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.messages import Beat


@dataclass(frozen=True)
class DuplicateCheck:
    """A node that has booted, or suspects a duplicate, sends no beats until its name proves free."""

    since: float  # when the check began
    # for each of our own links, since when we listen on it; None while we cannot
    listening: Mapping[str, Optional[float]] = field(default_factory=dict)
    evidence_at: Optional[float] = None  # when another machine was last noticed
    evidence: str = ""  # how that machine was noticed, as text
    # by peer, the newest (incarnation, sequence) in our name that the peer acknowledges
    acked_by: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    # peers that report hearing a node of our name, or that wait for its daemon to restart
    heard_by: frozenset[str] = frozenset()
    # peers whose present daemon has heard a node of our name, but not within the last timeout
    missed_by: frozenset[str] = frozenset()
    highest: int = 0  # the highest incarnation of our name known to a peer or found in our slot
    promised_at: float = 0.0  # end of a restart promise made by a daemon of our name


def name_query(config: Config) -> Beat:
    """Return the message with which a listening node asks whether another machine has its name."""
    # The query is no sign of life. Its numbers are below those of every beat, so a release that does not know
    # queries ignores it.
    return Beat(
        sender=config.node,
        incarnation=0,
        sequence=0,
        table_digest=b"",
        table=None,
        config_digest=config.digest,
        longest_timeout_s=config.longest_timeout_s,
        is_name_query=True,
    )

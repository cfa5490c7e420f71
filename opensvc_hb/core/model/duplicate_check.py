"""The state of the check for a duplicate node name. See `peers/duplicate_node`."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.messages import Beat


@dataclass(frozen=True)
class DuplicateCheck:
    """A node that has booted, or suspects a duplicate, sends no beats until its name proves free."""

    since: float  # when the check began
    is_suspicion: bool = False  # whether a sign of a duplicate caused the check; a new daemon then resumes it
    # for each of this node's own links, the time when listening began; None while listening fails
    listening: Mapping[str, float | None] = field(default_factory=dict)
    evidence_at: float | None = None  # when another machine with this node's name was last noticed
    evidence: str = ""  # how the duplicate machine was noticed, as text
    # for how long our slot was seen unchanged since the duplicate was last noticed
    slot_quiet_s: float = 0.0
    # by peer, the newest (incarnation, sequence) in our name that the peer acknowledges
    acked_by: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    # peers that report hearing a node of our name, or that wait for its daemon to restart
    heard_by: frozenset[str] = frozenset()
    # peers whose running daemon has heard a node with our name, but not within the last timeout
    missed_by: frozenset[str] = frozenset()
    # by peer, the times of its first and its newest report in a row that it hears no node of our name
    unheard_by: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    highest: int = 0  # the highest incarnation number for our node name, from a peer or our disk slot
    promised_at: float = 0.0  # end of the restart grace period that a daemon with our name announced


def make_name_query(config: Config, hears_nobody: bool = False) -> Beat:
    """Return the message with which a listening node asks whether another machine has its name."""
    # The query must not count as a heartbeat, so its incarnation and sequence are 0.
    return Beat(
        sender=config.node,
        incarnation=0,
        sequence=0,
        table_digest=b"",
        table=None,
        config_digest=config.digest,
        longest_timeout_s=config.longest_timeout_s,
        is_name_query=True,
        hears_nobody=hears_nobody,
    )

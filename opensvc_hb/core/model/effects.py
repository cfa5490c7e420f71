"""The effects that the core orders. The daemon's shell performs them in order."""

from dataclasses import dataclass, field
from typing import NamedTuple

from opensvc_hb.core.model.journal_entry import NO_FACTS, Facts
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.core.model.stored_state import Stored
from opensvc_hb.errors import ExitCode

PROBE_S = 0.6  # the probe for a service's addresses, which a start makes unless it was prefetched
# The wait before a stop that `gives_notice`, if the service has an address. Meanwhile the next node gets a
# heartbeat, forks, and probes the addresses.
NOTICE_S = 0.8


@dataclass(frozen=True)
class SendNow:
    """Send this beat on every link of ours. Without `with_table` its steady form is enough."""

    beat: Beat
    with_table: bool


@dataclass(frozen=True)
class SendNameQuery:
    """Send this name query (`Beat.is_name_query`) on all our networks; nothing is written to a disk."""

    beat: Beat


@dataclass(frozen=True)
class DrainLinks:
    """Have every listener hand over what has arrived, then answer `LinkDrained(token)`."""

    token: int


@dataclass(frozen=True)
class ArmTimer:
    """Deliver `Ticked` at `at` (seconds of this node's clock). Replaces the previous timer."""

    at: float


class DataCopy(NamedTuple):
    """The copies of a service's data that belong to a planned stop."""

    nodes: tuple[str, ...]
    limit_s: float  # the time limit of each of the two copies
    is_required: bool  # whether a failed copy ends the action, with the exit status `NOT_COPIED`
    begins_early: bool  # whether a first copy is made while the service runs, which shortens the last one
    # The file systems and disks that have failed, so that their data are not read; None if all have.
    failed_storage: tuple[str, ...] | None = ()
    ends_at: float | None = None  # in a stop by the guardian, when the copy must have ended


@dataclass(frozen=True)
class RunAction:
    """Have the agent act on a service; `ActionFinished` with `action_id` must follow, always."""

    service: str
    svcname: str
    action_id: int
    verb: ActionVerb
    limit_s: float  # time limit, counted from when a worker begins the action
    # the latest time, by this node's clock, at which the action may begin; a later action is not run, and
    # ends as `NOT_RUN`. The permit may extend it (`start_permit`). None for no limit.
    begin_by: float | None = None
    rid: str = ""  # the ID of the resource to restart; only for a restart action
    attempt: str = ""  # the attempt's number, such as `1/2`, for the service's log
    at_once: bool = False  # whether a stop gives processes only a moment to exit, not `stop_timeout`
    # whether a stop notifies the node that takes the service next. That node then probes the service's IP
    # addresses before they are released here, which shortens the outage.
    gives_notice: bool = False
    pause_s: float = 0.0  # the delay before a retried stop action begins
    checks_first: bool = False  # whether a stop is skipped (`NOT_RUN`) if a resource would stay busy
    # whether a stop is skipped (`NOT_RUN`) if the guardian's time for stops is over when it would begin
    is_guarded: bool = False
    grace_s: float | None = None  # when a stop for a recovery kills the programs; None for any other stop
    # With `grace_s`: the resources that have failed; () if the agent must find them. Any other program keeps
    # a `stop_timeout` that the file states. None if `grace_s` applies to all programs.
    failed_rids: tuple[str, ...] | None = None
    copy: DataCopy | None = None  # None for a stop that copies no data
    reason: str = field(default="", compare=False)  # what the journal says of it, for an agent's own log


@dataclass(frozen=True)
class PrefetchServices:
    """Read in advance what the likely starts of these services need (see `services/prefetch`)."""

    svcnames: tuple[str, ...]


@dataclass(frozen=True)
class CancelAction:
    """End the action's process group; its `ActionFinished` still follows."""

    service: str
    action_id: int


@dataclass(frozen=True)
class KillProgram:
    """End the program that a service's stop waits for; the stop goes on, and its `ActionFinished` follows."""

    service: str
    svcname: str
    action_id: int


@dataclass(frozen=True)
class Persist:
    """Store this record. Effects that depend on it wait until it is stored: see `write_barrier.WriteBarrier`.

    Beats do not wait for a disk that takes long; `StatesStored` must follow when that is over.
    """

    stored: Stored


@dataclass(frozen=True)
class ArmGuardian:
    """Give the guardian a deadline; every order replaces the previous one.

    A start waits until the guardian has confirmed an order with its service. If the guardian is given up
    before that, the start is not begun (`NOT_RUN`).
    """

    # the time at which these instances must be stopped, unless a later order extends it; the guardian derives
    # its own deadlines from this time and `timeout_s`
    until: float
    timeout_s: float  # the longest heartbeat timeout in the monitor file
    # (heartbeat name, OpenSVC name) of each service that may be active here and needs the lease
    services: tuple[tuple[str, str], ...]
    ending: tuple[str, ...] = ()  # the names of the services that this daemon is stopping itself
    can_recheck: bool = (
        False  # whether this daemon may still renew the order after a stall (`lease/stall.py`)
    )
    may_wait: tuple[str, ...] = ()  # the services that need no reset for a suspended replica
    starting: tuple[str, ...] = ()  # the services that need no stop if their start has not begun
    ending_late: tuple[str, ...] = ()  # the services whose stop an operator repeats after the deadlines


@dataclass(frozen=True)
class Journal:
    """Write one entry of the event journal."""

    service: str  # "" for an entry about the node or a link
    kind: str
    rule: str  # id of the rule that decided, "" when no rule was involved
    text: str  # what happened, one line
    reason: str  # the rule's sentence, or the operator's words
    # (name, value) pairs: states on both sides, age of the last beat on each link
    inputs: tuple[tuple[str, str], ...] = ()
    facts: Facts = NO_FACTS  # the machine-readable form of the entry


@dataclass(frozen=True)
class Reply:
    """Answer an operator's command; `text` is one line or several."""

    command_id: int
    code: ExitCode
    text: str
    is_rejection: bool = False  # the command was turned down before it changed anything
    is_cancelled: bool = False  # a later command has replaced it


@dataclass(frozen=True)
class WatchServices:
    """Evaluate these services at the resource monitor's interval, all others at the normal interval."""

    # (heartbeat name, OpenSVC name) of each service that runs here and has monitored resources
    services: tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class ProbeService:
    """Have a service evaluated next; its `ResourcesReported` follows."""

    service: str
    svcname: str
    discards_running: bool = False  # whether the result of an evaluation that has already begun is too old


@dataclass(frozen=True)
class ResetNode:
    """Reset this node: nothing of what runs here lives on."""

    service: str  # the service whose monitored resource is down; "" if a peer acquired our lease
    crashes: bool  # whether to reset the node by crashing the kernel
    reason: str  # the reason for the reset: one line for the kernel's log


@dataclass(frozen=True)
class FenceNode:
    """Power off a silent node through its fencing device; `FenceResult` with `token` must always follow."""

    token: int
    node: str
    status_only: bool = False  # only query whether the node is off


@dataclass(frozen=True)
class CancelFencing:
    """Cancel the `FenceNode` with this token: no further device is asked. `FenceResult` still follows."""

    token: int
    node: str


@dataclass(frozen=True)
class Exit:
    """The last beat has been sent: the daemon may exit."""

    reason: str
    reply: Reply | None = None  # for the operator who ordered the exit, if any


Effect = (
    SendNow
    | SendNameQuery
    | DrainLinks
    | ArmTimer
    | RunAction
    | PrefetchServices
    | CancelAction
    | KillProgram
    | Persist
    | ArmGuardian
    | Journal
    | Reply
    | WatchServices
    | ProbeService
    | ResetNode
    | FenceNode
    | CancelFencing
    | Exit
)

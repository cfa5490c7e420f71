"""What one node knows of its own instance of a service. Frozen; `turn` makes a new one with each change."""

import enum
import math
from collections.abc import Mapping
from dataclasses import dataclass

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.edge import NO_RESULT, UnprovenCheck
from opensvc_hb.core.model.events import ReplicaReported
from opensvc_hb.core.model.monitored_resources import NO_RECORDS, MonitoredResources
from opensvc_hb.core.model.states import FROZEN_BY_AGENT, ActionVerb, Avail, State, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.model.target import TargetOrder, one_line


@dataclass(frozen=True)
class Freeze:
    """Who froze an instance, why, and when (wall-clock text, for people)."""

    who: str
    reason: str
    wall: str
    # whether the freeze was automatic: caused by the service's target state, or by the service being new.
    # Setting the target to `on` lifts such a freeze; any other freeze lasts until an operator unfreezes.
    until_on: bool = False
    # why the service's disks may belong to another node, as known at the time of the freeze; "" if they are
    # ours. After the freeze is lifted, the instance still does not touch those disks.
    disks_lost: str = ""


@dataclass(frozen=True)
class StartFailure:
    """Consecutive failed starts on this node; see `rules/retry`."""

    count: int
    at: float  # the time of the last failed start
    retry_at: float | None  # the time of the next retry; None if an operator has to fix something
    context: tuple[str, ...] = ()  # the circumstances of the failure; a change allows an early retry
    undo_at: float | None = None  # when a start that may only be slow is stopped; see `failed_start`
    has_program_ended: bool = False  # whether only a manager could bring that start up before `undo_at`
    shared_with: frozenset[str] = frozenset()  # the peers whose starts have failed in the same outage


@dataclass(frozen=True)
class Replica:
    """This node's copy of the disks of a service; see `replica`."""

    report: ReplicaReported  # the last report on the replica
    disconnected_at: float = 0.0  # when the other replica was found to be disconnected
    cut_seq: int = 0  # the sequence number of our first heartbeat after the disconnection
    must_outdate: bool = False  # whether the disk watcher process must mark the replica as outdated
    problem_since: str = ""  # when the problem began, for people; "" if there is none or the time is unknown

    @property
    def problem(self) -> str:
        """Return why the replica cannot be used, and since when; "" if it is usable."""
        return f"{self.report.lacks}, since {self.problem_since}" if self.problem_since else self.report.lacks


class LastOwner(enum.Enum):
    """May a node that has booted alone start from its replica?"""

    NO = "no"
    RECORDED = "recorded"  # the service ran here when the node went off, and the other node is not heard yet
    PROVEN = "proven"  # the other node's slot also shows that it has not written since


REPLICA_UNPROBED = "nobody has looked at its replicated disk yet"  # why a new daemon cannot start it


@dataclass(frozen=True)
class Offer:
    """A START_READY that asks the peers for permission to start."""

    # incarnation and sequence identify our first heartbeat that announces this request to start
    incarnation: int
    sequence: int
    made_at: float


class Purpose(enum.Enum):
    """Why an action runs; this decides how its result is handled."""

    RULE = "rule"  # ordered by a rule of the decision table, possibly after an operator's command
    OPERATOR = "operator"
    SPLIT_BRAIN = "heal"  # both nodes run the service, and this node has to stop it
    LEAVE = "leave"  # the node leaves the cluster
    LEASE = "lease"  # this node's lease has run out: its services stop before another node may start them
    ADOPT = "adopt"  # find out whether the service runs here, after a daemon start or for a new service
    PROBE = "look"  # check that a failed service, which was found down, holds no resource either
    FORCE_STOP = "force-stop"  # check that the resources are down, as the operator claims
    ANNOUNCE = "announce"
    SWITCHOVER = "hand over"  # an operator or the resource monitor moves the service to another node
    MONITOR = "monitor"  # a monitored resource is down here
    TARGET = "wish"  # the service's target is off, or a failed action is to be retried
    REPAIR = "mend"  # start the missing resources of a running service; see `services/partial_restart`


# Stops for these purposes must be fast rather than orderly, because another node may run the service.
URGENT_PURPOSES = frozenset({Purpose.LEASE, Purpose.SPLIT_BRAIN})


@dataclass(frozen=True)
class RunningAction:
    """The one action that runs for a service on this node."""

    action_id: int
    verb: ActionVerb
    purpose: Purpose
    success_state: State  # the instance's state if the action succeeds
    started_at: float
    # the resources that are not up yet after a successful start, as text; they have until `ready_by`
    unready: str = ""
    ready_by: float | None = None
    has_program_ended: bool = False  # whether no process is left of one of them
    # for a parent's queued stop: the child service that must stop first; "" until that child is known
    awaited_child: str | None = None
    checks_first: bool = False  # whether the queued stop is skipped if a resource would stay busy
    rid: str = ""  # the resource that a restart is for
    copies_to: tuple[str, ...] = ()  # the nodes to which a stop sends the service's data
    is_late: bool = False  # whether an operator has asked for this stop outside the guardian's time for stops


@dataclass(frozen=True)
class Waiter:
    """An operator waits for the outcome of a command."""

    command_id: int
    verb: Verb
    note: str = ""  # why the service was stopped while the command waited; added to the reply
    deadline: float = math.inf  # the time when the command is answered, whatever its outcome
    wanted_node: str = ""  # the node that a switch has named; set when the hand-over begins
    reply_after_probe: str = ""  # the reply if the service keeps its state until a probe has ended
    warning: str = ""  # what went wrong without failing the command; added to the reply
    patient_until: float = 0.0  # until when a peer's UNKNOWN delays a refusal; 0 for never
    was_stop_killed: bool = False  # whether the guardian has ended a stop while the command waited
    gives_consent: bool = True  # as in `CommandGiven`
    has_nothing_to_repeat: bool = False  # a retry has found the service whole, and no failed stop

    def with_warning(self, reply_text: str) -> str:
        return f"{reply_text}; warning: {self.warning}" if self.warning else reply_text


@dataclass(frozen=True)
class SwitchRequest:
    """An operator here waits for the switch of a service that runs on another node."""

    node: str  # the node that runs the service
    epoch: int  # the epoch (start counter) of the peer's instance that is to stop
    to: str
    who: str
    deadline: float
    is_accepted: bool = False  # whether the peer's instance is stopping or stopped; withdraws the request
    group: tuple[str, ...] = ()  # the services that are expected to move, this one included


@dataclass(frozen=True)
class SwitchRefusal:
    """This node's answer to a peer whose `SwitchRequest` it does not obey."""

    node: str  # the peer that has asked
    sequence: int  # the `state_sequence` of that peer's entry with the request
    why: str


class CopyNeed(enum.Enum):
    """Whether a stop copies the service's data to the other nodes."""

    NONE = "none"
    BRIEF = "brief"  # as TRIED, but clients may be waiting: only the last copy, with a short limit
    TRIED = "tried"  # a failed copy is an alarm, and the stop goes on
    REQUIRED = "required"  # a failed copy keeps the service here


@dataclass(frozen=True)
class PendingStop:
    """A stop that is due, runs or has failed, and its planned result. Only `pending_stop` changes it."""

    freeze: Freeze | None = None  # the freeze to apply when the running stop or start action ends
    cancelled_for: Purpose | None = None  # the purpose of the stop that follows a cancelled action
    restart_cancelled: bool = False  # whether a waiting command has cancelled the restart of a resource
    requested_state: State | None = None  # the state that an operator's cancelled start or probe aimed at
    # The state to enter after a stop that no operator ordered, as soon as no resource is active, even after
    # STOP_FAILED. A change to any state but STOPPING or STOP_FAILED clears this field.
    final_state: State | None = None
    retry_until: float | None = None  # until when the failed stop of a planned move is retried
    why_stayed: str = ""  # the reason why a planned move was given up; set only in STARTED
    blames_member: bool = False  # whether `why_stayed` names another member of the group as the cause
    stops_children: bool = False  # whether the children on all nodes stop first; set only in STOPPING
    loser_has_run: bool = True  # whether the last stop after a double start met more than a mere attempt
    is_recovery: bool = False  # whether programs get only a short grace; set only in STOPPING and STOP_FAILED
    # the resources whose failure has caused the recovery; None if no program is spared the short grace
    failed_rids: tuple[str, ...] | None = None
    copy_need: CopyNeed = CopyNeed.NONE  # set only in STOPPING
    is_forced: bool = False  # whether an operator has forced the running stop; set only in STOPPING


@dataclass(frozen=True)
class NextStart:
    """The permissions and delays for the next start on this node. Only `next_start` changes it."""

    offer: Offer | None = None  # our request for the peers' permission; set only in START_READY
    takeover_requested: bool = False  # an operator's consent for `takeover = ask`; cleared by the start
    ignores_relations: bool = False  # set by an operator's `start --force`; valid for one start attempt
    waits_for: tuple[tuple[str, float], ...] = ()  # (node or rule ID that delays the start, deadline) pairs
    paused_until: float | None = None  # no start before this time, after a start or an offer came to nothing
    awaits_place: bool = False  # whether only the limit after a lost lease delays the start
    failure: StartFailure | None = None  # the consecutive failed starts, which decide the next retry
    last_error: str | None = None  # the message of the last failed start; stored until a start succeeds
    retry_requested: bool = False  # an operator's order to retry a failure, or to probe a running service
    guardian_killed_at: float | None = None  # when the guardian last killed the service, maybe mid-start
    awaited_file: str = ""  # the digest of the service's file, if the last start may have read half of it
    # the node that ran the service before an outage of the networks, and the epoch of that run
    interrupted_run: tuple[str, int] | None = None


@dataclass(frozen=True)
class DiskLoss:
    """The loss of a service's reserved disks to another host. Only `disk_loss` changes it."""

    freeze: Freeze | None = None  # the freeze to apply after the stop; set if the disks were taken
    released: bool = False  # whether the lost disks are free again
    dead_nodes: frozenset[str] = frozenset()  # the nodes that were confirmed dead after the loss
    foreign_preemptions: tuple[float, ...] = ()  # the recent times when a foreign host took the disks
    # a beat that arrives before this time may be older than the loss; None once a later beat has arrived
    unsure_until: float | None = None


@dataclass(frozen=True)
class Switchover:
    """A planned move of the service. Only `services/switchover` changes it."""

    to: str = ""  # the node that is to start the service; "" for the next node that can
    until: float | None = None  # until when the target node may start first; None until our stop has ended
    rule_id: str = ""  # the rule that began the last move; "" if an operator did
    is_for_fault: bool = False  # whether the last move was to end a fault, so that nobody had ordered it
    request: SwitchRequest | None = None  # our request to the peer that runs the service
    answered: tuple[tuple[str, int], ...] = ()  # (peer, sequence) of the switch requests last answered
    refusal: SwitchRefusal | None = None  # announced until the refused peer's entry changes
    group: tuple[str, ...] = ()  # all members of the last move; () for a service that is tied to none
    failure: str = ""  # the reason why the last hand-over failed; "" if it has not
    blames_member: bool = False  # whether `failure` names another member of the group as the cause
    must_return: bool = False  # whether the move has failed halfway, and the service is to be asked back
    epoch: int = 0  # the highest epoch when our stop ended; a higher one is that of a later start
    needs_trial: bool = False  # whether the service must stay up there for a while, because this node goes
    trial_on: str = ""  # the node on which it must stay up until `until`; "" before it has started there


@dataclass(frozen=True)
class Move:
    """A reason for a running service to be on another node; see `services/placement`."""

    rule_id: str  # a key of `PLACEMENT_RULES`
    text: str  # the reason for this move, as text for the operator
    to: str = ""  # a peer that can take the service; "" if the service stays
    delay_s: float = 0.0  # how long the rule and the target node must stay the same before the move begins
    is_alarm: bool = False
    is_counted: bool = True  # whether `max_moves` counts and limits the move
    is_serial: bool = False  # whether the move waits while another service stops here or is handed over
    is_failback: bool = False
    is_ordered: bool = False  # whether an operator's order is the reason
    is_over_limit: bool = False  # whether the service stays because `max_moves` is used up
    lacked_better_node: bool = False  # whether the failed check has been failing on the other nodes too
    group: tuple[str, ...] = ()  # the services that move; set whenever `to` is
    since: float = 0.0  # since when the rule and the target node have been the same; not set by planners

    @property
    def due_at(self) -> float:
        return self.since + self.delay_s if self.to else math.inf


@dataclass(frozen=True)
class CheckRound:
    """The requests that all nodes check a service again, numbered across the cluster."""

    requested: int = 0  # this node's last request; 0 for none
    requested_at: float = -math.inf  # the time of that request
    running: int = 1  # the highest request of any node; the next result answers it
    answered: int = 0  # the request that the last result has answered; 0 before the first result


@dataclass(frozen=True)
class DiskQuestion:
    """The question whether a spare node has a service's disks and links; 0 stands for no question."""

    sent: int = 0  # this node's question, while a disk or a link is awaited here
    sent_at: float = -math.inf  # the time of that question
    heard: int = 0  # the question of a peer; the next status answers it
    answered: int = 0  # the question that the last status has answered


@dataclass(frozen=True)
class Copies:
    """The copies of a service's data that this node sends. See `services/copy_gaps`."""

    gaps: tuple[tuple[str, int], ...] = ()  # each node that gets none, and our run time since when; sorted
    stamps: Mapping[str, float | None] | None = None  # the last `ResourcesReported.copy_stamps`
    is_late: bool = False  # the last `ResourcesReported.is_copy_late`


@dataclass(frozen=True)
class InstanceHealth:
    """The known condition of the service's resources on this node. Only `instance_health` changes it."""

    failed_resources: tuple[ResourceStatus, ...] = ()  # the needed resources that are down or unknown
    all_up: bool = False  # whether each needed resource is up
    has_lost_storage: bool = False  # whether the kernel has given up all file systems of the service
    missing_prerequisite: str = ""  # why a start would fail here; this never prevents a takeover
    failed_check: str = ""  # the check that makes this node unfit, beginning with its ID; "" for none
    checks: tuple[ResourceStatus, ...] = ()  # the last result of each check
    passing_since: float | None = None  # since when the checks of this unfit node pass again
    check_round: CheckRound = CheckRound()  # the requests for fresh results
    disk_question: DiskQuestion = DiskQuestion()
    detail: str = ""  # the message of the last action, for people
    cleanup_problem: str = ""  # why the stop of a failed start has failed; `detail` keeps the start's error
    status_unknown: bool = False  # whether the probe of a frozen, stopped service failed; peers see UNKNOWN
    force_started: bool = False  # whether the service is up only according to `force-start`; no restarts
    after_boot: bool = False  # whether any active resources can only have been activated by the node's boot
    last_owner: LastOwner = LastOwner.NO  # set at a boot; then `storage/last_owner` decides
    copies: Copies = Copies()  # what the spare nodes lack of the data


@dataclass(frozen=True)
class Instance:
    """This node's instance of one service."""

    service: str  # the service's name in heartbeats
    state: State  # the instance's state on this node
    state_sequence: int = 0  # counts this instance's changes of state; survives restarts of the daemon
    epoch: int = 0  # the number of the last start on this node, counted across the cluster
    highest_epoch: int = 0  # the highest epoch seen on any node; never below `epoch`
    since: float = 0.0  # the time of the last change of state
    verified: bool = True  # whether this daemon has probed the service; heartbeats omit it until then
    resources: Avail = Avail.NOT_EVALUATED  # the last known combined status of the resources
    freeze: Freeze | None = None  # the freeze in force; set only in a frozen state
    freeze_seq: int | None = None  # our first heartbeat that announced FROZEN_START; else None
    lease_exempt: bool = False  # whether every peer has acknowledged FROZEN_START, so that no lease is needed
    action: RunningAction | None = None  # the running action; a service has at most one
    pending: tuple[Waiter, ...] = ()  # the operators' commands that wait for an answer
    contested: bool = False  # whether a peer may have run the service too; gratuitous ARP is then resent
    holding_rule_id: str = ""  # the last rule that blocked the instance, kept to journal only changes
    monitored: MonitoredResources = NO_RECORDS  # the monitored resources, and the automatic moves
    target: TargetOrder | None = None  # the newest operator's order on, off or hold; None if none
    replica: Replica | None = None  # this node's copy of replicated disks; None before the first probe
    uninformed: frozenset[str] = frozenset()  # peers that do not know yet that this node has the service
    pending_stop: PendingStop = PendingStop()  # the stop that is due or under way
    next_start: NextStart = NextStart()  # the conditions of the next start
    disk_loss: DiskLoss = DiskLoss()  # the loss of the reserved disks
    switchover: Switchover = Switchover()  # the planned move
    move: Move | None = None  # the automatic move that is wanted; only `services/placement` changes it
    health: InstanceHealth = InstanceHealth()  # the condition of the resources


def has_released(instance: Instance) -> bool:
    """Tell whether a switch has stopped an instance; on a drained node the agent's freeze follows at once."""
    frozen_by_agent = instance.freeze is not None and instance.freeze.who == FROZEN_BY_AGENT
    return instance.state is State.STOPPED or (instance.state is State.FROZEN_STOP and frozen_by_agent)


def is_switching(instance: Instance) -> bool:
    """Tell whether an instance stops for a switch, or waits for the other node's start."""
    is_stopping = instance.action is not None and instance.action.purpose is Purpose.SWITCHOVER
    return is_stopping or instance.switchover.until is not None


def check_without_result(service: Service, instance: Instance) -> UnprovenCheck | None:
    """Return the first required check that cannot run on this node or has not run."""
    for rid in service.required_checks:
        report = next((report for report in instance.health.checks if report.rid == rid), None)
        if report is None:
            return UnprovenCheck(f"{rid} {NO_RESULT}", is_pending=True)
        if report.status is Status.UNKNOWN:
            return UnprovenCheck(one_line(f"{rid} cannot run ({report.detail})"))
    return None


def obstacle(service: Service, instance: Instance) -> str:
    """Return why a service cannot be started on this node; "" if it can."""
    if service.obstacle or not service.replicates:
        return service.obstacle
    if instance.replica is None:
        return REPLICA_UNPROBED
    if instance.replica.must_outdate:
        return "its data may be old: the other node may have gone on without this one"
    if instance.health.last_owner is LastOwner.PROVEN:
        return ""
    return instance.replica.problem

"""The states of an instance: OpenHA's ten, and the one that OpenHA overloads.

OpenHA writes START_READY (7) both for "about to start" (down) and for "frozen started"
(up). Inside, the two are told apart: FROZEN_START is a state of its own, whose wire and
legacy value is 7.
"""

from __future__ import annotations

import enum


class State(enum.IntEnum):
    """State of one instance. Values 0 to 9 are OpenHA's, on the wire and in its files."""

    STOPPED = 0
    STOPPING = 1
    STARTED = 2
    STARTING = 3
    START_FAILED = 4
    STOP_FAILED = 5
    FROZEN_STOP = 6
    START_READY = 7
    UNKNOWN = 8
    FORCE_STOP = 9
    FROZEN_START = 10

    @property
    def openha(self) -> State:
        """The state as OpenHA knows it: FROZEN_START is its START_READY."""
        return State.START_READY if self is State.FROZEN_START else self


# States in which resources of the instance may be up here.
RUNNING = frozenset({State.STARTED, State.STARTING, State.STOPPING, State.FROZEN_START, State.STOP_FAILED})

RUNS_OR_CHANGES = RUNNING - {State.STOP_FAILED}  # the service runs, or is starting or stopping

# The service runs here, or is starting. Two nodes in these states are a double start.
ACTIVE = frozenset({State.STARTED, State.STARTING, State.FROZEN_START})
HAS_DISKS = ACTIVE  # states in which this node holds the reservation of a service's disks, if they have one

# The states that a peer must announce before this node may start the service; UNKNOWN is not among them.
PERMISSIVE = frozenset({State.STOPPED, State.FROZEN_STOP})

FROZEN = frozenset({State.FROZEN_STOP, State.FROZEN_START})  # states that only an operator changes

FAILED = frozenset({State.START_FAILED, State.STOP_FAILED})

TRANSITIONAL = frozenset({State.START_READY, State.STARTING, State.STOPPING})

UP = frozenset({State.STARTED, State.FROZEN_START})  # states that say that the service runs here


class Role(enum.Enum):
    """Place of a node in the ordered list of nodes of a service."""

    PRIMARY = "primary"
    SECONDARY = "secondary"  # any node after the first


class Verb(enum.Enum):
    """What an operator may ask for one service (OpenHA's `service -A` words)."""

    START = "start"
    STOP = "stop"
    FREEZE_STOP = "freeze-stop"
    FREEZE_START = "freeze-start"
    UNFREEZE = "unfreeze"
    FORCE_START = "force-start"
    FORCE_STOP = "force-stop"
    SWITCH = "switch"  # not in OpenHA: stop the service here and leave it to the next node
    GIVEBACK = "giveback"  # not in OpenHA: a switch to the service's best node
    ON = "on"  # this verb and the following ones set the service's target on all nodes; not in OpenHA
    OFF = "off"
    HOLD = "hold"
    RETRY = "retry"  # set the target to on, and retry a start or a stop that has failed


# Verbs that set a service's target on all nodes; all other verbs act on this node's instance.
TARGET_VERBS = frozenset({Verb.ON, Verb.OFF, Verb.HOLD, Verb.RETRY})


# Verbs that order this node's instance to run; an instance that is started already gets probed.
START_VERBS = frozenset({Verb.START, Verb.FREEZE_START})


class ActionVerb(enum.Enum):
    """What the agent is asked to do with one service on this node; core asks for all but the last five."""

    START = "start"
    STOP = "stop"
    VERIFY = "verify"  # probe whether the service's resources are up here; changes nothing
    ANNOUNCE = "announce"  # announce the service's addresses again (gratuitous ARP)
    RESTART = "restart"  # start one resource of a running service again
    AHEAD = "ahead"  # probe the network for the service's addresses, before a likely start here
    PREPARE = "prepare"  # run the service's `pre_monitor_action`
    EXAMINE = "examine"  # probe a service that was just started: the second half of a start
    STATUS = "status"  # return the status documents of some services, for the cache behind svcmon
    DECLARE = "declare"  # list the services that have a heartbeat resource of type OpenHA on this node
    NOTIFY = "notify"  # run the site's command for an event
    COMPARE = "compare"  # describe the running services, and compare this node with the peers' descriptions


# Actions that change a service; only one of them runs at a time for each service.
CHANGING_VERBS = frozenset({ActionVerb.START, ActionVerb.STOP, ActionVerb.RESTART})

# Actions that are cancelled when the service must stop; the stop begins once they have finished.
CANCELLABLE = frozenset({ActionVerb.START, ActionVerb.RESTART, ActionVerb.PREPARE})


class Status(enum.IntEnum):
    """The status of a resource. A driver answers with 0 to 7, the exit codes of `svcmgr status`."""

    UP = 0
    DOWN = 1
    WARN = 2
    NA = 3
    TODO = 4
    UNDEF = 5
    STDBY_UP = 6
    STDBY_DOWN = 7
    UNKNOWN = 8  # the probe hangs, fails or is inconclusive; this never moves a service
    # The monitor tells these three from DOWN by the `Cause`.
    STOPPED = 9  # a person has stopped it, which is an order
    UPGRADING = 10  # stopped cleanly while a package manager runs; files may be half installed
    ENDED = 11  # down without a failure and without an order, so it is to run again

    @property
    def text(self) -> str:
        """The word shown: `up`, `n/a`, `stdby up` ..."""
        return "n/a" if self is Status.NA else self.name.lower().replace("stdby_", "stdby ")


# The statuses for which the monitor has rules; each other one is UNKNOWN there.
MONITOR_ANSWERS = (Status.UP, Status.DOWN, Status.UNKNOWN, Status.STOPPED, Status.UPGRADING, Status.ENDED)


class Cause(enum.Enum):
    """Why a resource is down, as the kernel or its manager reports it."""

    NO_LINK = "no link"  # the interface of an address has no link; for [hb#N], a heartbeat link is down
    DISK_LOST = "disk lost"  # the kernel has taken the disk of a file system offline
    DISK_WAITS = "disk waits"  # the requests of a disk wait, as for a path; it may answer again
    GIVEN_UP = "given up"  # the kernel has shut a file system down after an error
    STOPPED = "stopped"  # a person has stopped or paused it, or its program has shut down
    UPGRADING = "upgrading"  # the resource was stopped cleanly while a package manager runs
    ENDED = "ended"  # a clean end, after which its restart policy or its package would have started it
    PARTLY_STOPPED = "partly stopped"  # a person has stopped one of its containers, and another has failed
    RESTARTING = "restarting"  # the program has ended, and its own manager restarts it
    IN_ACTION = "in action"  # a command is starting or stopping the service, so its status is unknown


# No restart repairs these faults, and the kernel shows when they are over.
NODE_FAULTS = frozenset({Cause.NO_LINK, Cause.DISK_LOST, Cause.DISK_WAITS})
# These faults often end by themselves, and often strike all nodes at once.
AWAITED_FAULTS = frozenset({Cause.NO_LINK, Cause.DISK_WAITS})
STORAGE_FAULTS = frozenset({Cause.DISK_LOST, Cause.DISK_WAITS, Cause.GIVEN_UP})


class Avail(enum.Enum):
    """What the agent says of the resources of a service on this node."""

    UP = "up"
    DOWN = "down"
    MIXED = "mixed"  # some resources are up and others are down, or the status is `warn`
    NOT_EVALUATED = "n/a"  # the service has nothing to probe: only the exit status counts
    UNKNOWN = "unknown"  # the agent could not tell, or did not answer in time


# The author recorded for a freeze that comes from this node's OpenSVC agent; shown in status and journal.
FROZEN_BY_AGENT = "the agent"
RESOURCE_UP_RULE = "M1"  # the ID of the monitor rule that matches a resource that is up

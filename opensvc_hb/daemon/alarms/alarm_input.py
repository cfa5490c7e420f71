"""The input of alarms.

Pure: frozen records of the core, the links and the shell.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.rules.situation import Rule
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.daemon.workers.health import WorkerHealth
from opensvc_hb.links.manager import LinkCounters
from opensvc_hb.linux.hangs.finder import Stall
from opensvc_hb.linux.tracking.stale_mounts import StaleMount
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.status_types import NotifyStatus


class FenceStatus(NamedTuple):
    """The latest answers of a node's fence devices."""

    text: str  # the devices' answer, as one line
    at: float  # the time of the answer, in seconds since boot
    is_healthy: bool  # all devices work
    can_power_off: bool  # at least one level of devices could power the node off


class StrayHoldings(NamedTuple):
    """The mounts, addresses and devices that this node has of a service that is stopped here."""

    stopped_at: float  # the instance's `since` before the poll; a later change of state voids the result
    texts: tuple[str, ...]


@dataclass(frozen=True)
class DaemonProblems:
    """Problems that the daemon reports in addition to those of the core."""

    store: str = ""  # why the service states cannot be stored; "" if they can
    memory_only: str = ""  # why states are kept in memory only; "" if they are on the disk
    folders: str = ""  # why programs cannot write their files here, "" when they can
    processes: str = ""  # why no process can be created here, "" when one can
    former_links: Sequence[Link] = ()  # the links to and from nodes that were removed from the cluster
    agent: str = ""  # why the installed agent can start nothing; "" if it can, or is not in use
    slow_agent: str = ""  # a warning that the installed OpenSVC agent answers slowly, or ""
    store_damage: str = ""  # why the previous daemon's store was unreadable; "" if it was readable
    services: Sequence[Finding] = ()  # the errors of the configuration files
    self_check: Sequence[Finding] = ()  # faults of a configuration that works, such as a witness on a node
    journal: str = ""  # why the journal cannot be written, "" when it can
    has_crashed: bool = False  # whether the previous daemon of this boot ended without being asked to
    acknowledged_at: float | None = None  # when a person last ended the alarms about past events
    realtime: str = ""
    # the fingerprints of the cluster keys, by key ID; the key that encrypts outgoing heartbeats is first
    keys: Mapping[int, bytes] = field(default_factory=dict)
    reset: str = ""  # why the guardian reset this node in the last boot; "" if it did not, or if reported
    guardian: str = ""  # why services that need the guardian cannot start; "" if it answers
    state_files: str = ""  # why OpenHA's state files are outdated; "" if current, or not kept
    openha: Sequence[Finding] = ()  # warnings that OpenHA runs on this node, or would after a boot
    pid: int = 0  # the daemon's process ID
    # for each running service whose disks may not be reserved for this node: the reason, by service name
    disks: Mapping[str, str] = field(default_factory=dict)
    fences: Mapping[str, FenceStatus] = field(default_factory=dict)  # the devices' last answer, by node
    # the program that a slow start or stop waits for, by service name
    awaited_programs: Mapping[str, str] = field(default_factory=dict)
    # by svcname, the incarnation of each peer whose copied data are known to be current
    compared_copies: Mapping[str, Mapping[str, int]] = field(default_factory=dict)
    # by service, when this node has restarted or moved it after a failure
    failures: Mapping[str, Sequence[float]] = field(default_factory=dict)
    takeovers: int = 0  # takeovers begun here since the daemon started
    # statistics of the `notify` command; None if there is none
    notify: NotifyStatus | None = None
    messages: Sequence[Finding] = ()  # why this node cannot send to the URL
    metrics: str = ""  # why the file of metrics is not written, "" when it is, or when none is wanted
    # the alarms that resource drivers report, whether the resource is up or down
    resources: Sequence[Finding] = ()
    strays: Mapping[str, StrayHoldings] = field(default_factory=dict)  # by service name
    stale_mounts: Mapping[str, StaleMount] = field(default_factory=dict)  # by service name
    without_systemd: frozenset[str] = frozenset()  # the svcnames with units, while systemd does not answer
    stalled_ports: Sequence[Stall] = ()  # the ports of services that accept no waiting client
    workers: Sequence[WorkerHealth] = ()  # the daemon's threads
    # for each interface without a link, the svcnames that have an address on it
    unplugged: Mapping[str, Sequence[str]] = field(default_factory=dict)
    page_url: str = ""  # the address of `hbmgr web`; "" if no other machine reaches it
    peer_versions: Mapping[str, str] = field(default_factory=dict)  # by node; "" if the peer reports none
    conf_services: frozenset[str] = frozenset()  # the services whose file is `SVC.conf`, and not `SVC.env`


@dataclass(frozen=True)
class AlarmInput:
    """All that an alarm may look at."""

    state: NodeState
    now: float
    problems: DaemonProblems = field(default_factory=DaemonProblems)
    counters: Mapping[str, LinkCounters] = field(default_factory=dict)

    @cached_property
    def rules(self) -> dict[str, Rule]:
        """The rule that applies to each service here, by name; only for services with a known state."""
        return {
            name: matching_rule(self.state, instance, self.now)
            for name, instance in sorted(self.state.instances.items())
            if instance.verified
        }

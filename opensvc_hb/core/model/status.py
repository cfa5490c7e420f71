"""The status of a service on one node: the one record that goes from its drivers to the core and the screens.

The agents' JSON is rendered from it (`core/reporting/agent_json`), and an installed agent's answer is decoded
into it. It has no time stamp, so two checks that find the same give equal records. `svcmon` imports this
module, so the records are named tuples.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple, Self

from opensvc_hb.core.model.states import Cause, Status

# The resource groups that count for a service's `avail` status, in the order of svcmon's columns.
AVAIL_GROUPS = ("container", "ip", "disk", "fs", "share", "app")
STATUS_GROUPS = (*AVAIL_GROUPS, "hb", "sync")  # all groups, in svcmon's order
HB_TYPE = "hb.openha"
_ACCESSORY_SECTIONS = ("hb#", "sync#", "stonith#", "task#")

# The agents' sum of each mixture of statuses. Any other mixture is a warning.
_SUMS: Mapping[frozenset[Status], Status] = {
    frozenset(): Status.NA,
    frozenset({Status.UP}): Status.UP,
    frozenset({Status.UP, Status.STDBY_UP}): Status.UP,
    frozenset({Status.DOWN}): Status.DOWN,
    frozenset({Status.STDBY_UP}): Status.STDBY_UP,
    frozenset({Status.STDBY_UP, Status.DOWN}): Status.STDBY_UP,
    frozenset({Status.STDBY_DOWN}): Status.STDBY_DOWN,
    frozenset({Status.STDBY_DOWN, Status.DOWN}): Status.STDBY_DOWN,
}
WITHOUT_STATUS = frozenset({Status.NA, Status.UNDEF})  # the answers of a resource that has no status check


class ResourceStatus(NamedTuple):
    """One resource, or one [check#N], as it was found."""

    rid: str
    status: Status
    messages: tuple[str, ...] = ()  # the most important one first
    cause: Cause | None = None  # why the resource is down, if that is known
    manager_restarts: int | None = None  # how often its own manager has restarted it, if that one counts
    dangers: tuple[str, ...] = ()  # each raises an alarm, whatever the status
    group: str = ""
    type: str = ""
    label: str = ""
    tags: tuple[str, ...] = ()
    monitor: bool = False
    disable: bool = False
    optional: bool = False
    encap: bool = False
    standby: bool = False  # it stays up on this node wherever the service runs; `status` may not show this
    is_restarted: bool = False  # the daemon restarts it, even without `monitor`
    may_lack_status: bool = False  # a site's driver may answer n/a while all is well
    agents_warning: str = ""  # the first message that an installed agent has logged as a warning

    @property
    def is_up(self) -> bool:
        return self.status in (Status.UP, Status.STDBY_UP)

    @property
    def is_down(self) -> bool:
        return self.status in (Status.DOWN, Status.STDBY_DOWN)

    @property
    def warns(self) -> bool:
        """Whether it works, but has a warning."""
        return self.status in (Status.WARN, Status.TODO)

    @property
    def is_watched(self) -> bool:
        return self.monitor or self.is_restarted

    @property
    def detail(self) -> str:
        """The line that the journal and the alarms quote, or ""."""
        return self.messages[0].partition("\n")[0] if self.messages else ""

    @property
    def shown_status(self) -> Status:
        """The status on the agents' screens, which have no word for unknown."""
        return Status.WARN if self.status is Status.UNKNOWN else self.status

    @property
    def shown_messages(self) -> tuple[str, ...]:
        return (*self.messages, *(f"alarm: {danger}" for danger in self.dangers))

    @property
    def message_level(self) -> str:
        """The level that the later agents print before its messages."""
        is_sync_late = self.group == "sync" and self.status is Status.DOWN
        return "warn" if is_sync_late or self.shown_status is Status.WARN else "info"

    def because(self, status: Status, message: str) -> Self:
        """Return the resource with another status, and the reason for it as its first message."""
        return self._replace(status=status, messages=(message, *self.messages))

    def with_danger(self, danger: str) -> Self:
        return self._replace(dangers=(*self.dangers, danger))


class CopyReport(NamedTuple):
    """What a person must know about a copy of data."""

    rid: str
    kind: str  # the ID of a finding, with its variant
    facts: Mapping[str, str]


class StatusTotals(NamedTuple):
    """The statuses of a service, as the agents show them."""

    avail: Status
    overall: Status
    groups: Mapping[str, Status]  # for each of `STATUS_GROUPS`


class ServiceStatus(NamedTuple):
    """A service on one node. Only the daemon's checks find the fields after `frozen`."""

    resources: tuple[ResourceStatus, ...]
    svcname: str = ""
    node: str = ""
    service_type: str = ""
    mode: str = ""
    app_code: str = ""
    frozen: bool = False  # the agent's own freeze
    is_in_action: bool = False  # a command was starting or stopping the service
    lacks: str | None = None  # what a start here would miss, or ""; None if the service is not idle here
    checks: tuple[ResourceStatus, ...] | None = ()  # the [check#N]; None if their last results hold
    holds: tuple[str, ...] | None = None  # what the service holds now; None if that is unknown
    copy_reports: tuple[CopyReport, ...] = ()
    # By node, the wall clock time of its copy, if it has one. None if the service has no copies.
    copied_at: Mapping[str, float | None] | None = None

    @property
    def is_idle(self) -> bool:
        """Whether the service does not run here, so that the check has looked at what a start needs."""
        return self.lacks is not None

    @property
    def parts(self) -> list[ResourceStatus]:
        """The resources that say whether the service runs."""
        enabled = (resource for resource in self.resources if not resource.disable)
        return [resource for resource in enabled if not resource.rid.startswith(_ACCESSORY_SECTIONS)]

    @property
    def late_copies(self) -> list[ResourceStatus]:
        """The copies of data that are missing, overdue or incomplete; [sync#iN] carries no data."""
        syncs = (it for it in self.resources if it.rid.startswith("sync#") and not it.disable)
        return [sync for sync in syncs if (sync.is_down or sync.warns) and not sync.rid.startswith("sync#i")]

    @property
    def totals(self) -> StatusTotals:
        return totals_of(self.resources)

    @property
    def shown_overall(self) -> Status:
        """The overall status in all outputs. A heartbeat link that is down changes no exit code."""
        lacks_link = any(it.group == "hb" and it.cause is Cause.NO_LINK for it in self.resources)
        return Status.WARN if lacks_link else self.totals.overall

    def resource(self, rid: str) -> ResourceStatus | None:
        return next((resource for resource in self.resources if resource.rid == rid), None)

    def with_resources(self, changed: Iterable[ResourceStatus]) -> Self:
        """Return the status with these resources, each in place of the one with its ID, or at the end."""
        by_rid = {resource.rid: resource for resource in (*self.resources, *changed)}
        return self._replace(resources=tuple(by_rid.values()))


def sum_of(statuses: Iterable[Status]) -> Status:
    return _SUMS.get(frozenset(statuses) - WITHOUT_STATUS, Status.WARN)


def avail_of(resources: Iterable[ResourceStatus], groups: tuple[str, ...] = AVAIL_GROUPS) -> Status:
    """Return the sum of the resources of these groups."""
    return sum_of(it.status for it in resources if it.group in groups and not (it.disable or it.encap))


def totals_of(resources: tuple[ResourceStatus, ...]) -> StatusTotals:
    avail = avail_of(resources)
    groups = {group: avail_of(resources, (group,)) for group in STATUS_GROUPS}
    for group in AVAIL_GROUPS:
        if avail is Status.UP and groups[group] is Status.STDBY_UP:
            groups[group] = Status.UP
    syncs = {resource.status for resource in resources if resource.group == "sync" and not resource.disable}
    is_synced = syncs <= {Status.UP, *WITHOUT_STATUS}
    return StatusTotals(avail, sum_of((avail, groups["hb"])) if is_synced else Status.WARN, groups)

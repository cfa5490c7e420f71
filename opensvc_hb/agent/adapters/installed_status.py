"""Tells whether a resource of an installed agent is up, by our driver if we have one for its type.

The agent is asked only about the other resources, and about a failure that our driver cannot prove.
Runs in: a worker of the runner.
"""

from __future__ import annotations

from typing import NamedTuple

from opensvc_hb.agent.adapters.installed_names import AgentApplication, AgentFlag, AgentUnit, AgentVolume
from opensvc_hb.agent.adapters.installed_programs import AgentProgram
from opensvc_hb.agent.adapters.installed_sections import PASSIVE_FAMILIES
from opensvc_hb.agent.config.values import is_disabled, value_of
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.status.evaluate import STATUS_LIMIT_S, evaluate
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.installed_agent import InstalledAgent
from opensvc_hb.node.ownership import UNKNOWN_HOLDING
from opensvc_hb.parsing.ini import DEFAULT

_WITHOUT_SECTION = ""  # stands for the resources that an agent has although we see no section
# With these keywords an agent puts a resource in another place, or judges it in another way, than our driver.
_AGENTS_KEYWORDS = {
    "ip": ("container_rid", "netns", "zone"),
    "app": ("retcodes", "environment", "configs_environment", "secrets_environment", "cwd", "group"),
    "container": ("detach", "docker_service", "docker_exe"),
}
_AGENTS_TAGS = frozenset(("nostatus", "docker", "zone"))
# A volume has the first of these statuses that one of its parts has.
_WORST_FIRST = (
    Status.DOWN,
    Status.STDBY_DOWN,
    Status.UNKNOWN,
    Status.WARN,
    Status.UP,
    Status.STDBY_UP,
    Status.NA,
)


class Judgement(NamedTuple):
    """What our drivers say of a service."""

    status: ServiceStatus  # it has only the resources that they know
    foreign_rids: frozenset[str]  # the sections that only the agent can judge
    doubted_rids: frozenset[str]  # the resources that are not up for us, but may be for the agent

    @property
    def failed_rids(self) -> frozenset[str]:
        """The resources that are certainly not up."""
        failed = (it.rid for it in self.status.resources if it.shown_status in (Status.DOWN, Status.WARN))
        return frozenset(failed) - self.doubted_rids

    def without_doubts(self) -> Judgement:
        return self._replace(doubted_rids=frozenset())

    def joined(self, agents_status: ServiceStatus | None) -> ServiceStatus:
        """Return our status, with the agent's answers for all that we do not know for certain."""
        open_rids = (self.foreign_rids | self.doubted_rids) - {_WITHOUT_SECTION}
        if agents_status is None:
            found = (self.status.resource(rid) or ResourceStatus(rid, Status.NA) for rid in sorted(open_rids))
            return self.status.with_resources(it._replace(status=Status.UNKNOWN) for it in found)
        answers = agents_status.resources
        if not self.foreign_rids:  # a kept status may still have a resource that the file has lost
            answers = tuple(
                it for it in answers if it.rid.partition("#")[0] in PASSIVE_FAMILIES or it.rid in open_rids
            )
        joined = self.status._replace(resources=answers).with_resources(self.status.resources)
        return joined.with_resources(answer for answer in answers if answer.rid in open_rids)


def judge(
    loader: Loader,
    service: Service,
    agent: InstalledAgent,
    is_sought: bool = False,
    limit_s: float = STATUS_LIMIT_S,
) -> Judgement:
    """Probe the resources that our drivers know; for `is_sought` see `Resource.is_sought`."""
    members = [member for member in service.members if not member.removed and member.group != "earlier"]
    as_started = _still_as_started(loader, service, is_sought, limit_s)
    members = [as_started.get(member.rid, member) for member in members]
    unstarted_rids = added_rids(loader, service)
    members = [
        member._replace(disable=True) if _section_of(member) in unstarted_rids else member
        for member in members
    ]
    known = [member for member in members if is_known(service, member) or _is_unchecked(member)]
    foreign_rids = _foreign_rids(service, members, known)
    foreign_rids.update([_WITHOUT_SECTION] if _may_lack_sections(service, agent) else [])
    if foreign_rids and not is_started(loader.root, service.name):
        # We cannot tell whether a script's storage is here. Without it, its check may reach another node.
        known = [member for member in known if not _is_script(member)]
        foreign_rids |= _foreign_rids(service, members, known)
    status = evaluate(loader, service._replace(members=tuple(known)), is_sought, limit_s, run_in_threads)
    by_rid: dict[str, ResourceStatus] = {}
    doubted_rids = set()
    for member, probed in sorted(zip(known, status.resources), key=lambda pair: _rank(pair[1])):
        rid = _section_of(member)
        if rid not in by_rid and (rid not in foreign_rids or probed.cause is not None):
            by_rid[rid] = probed._replace(rid=rid, status=_certain_status(probed))
            doubted_rids.update([rid] if _is_doubted(member, probed) else [])
    resources = tuple(by_rid[member.rid] for member in members if member.rid in by_rid)
    status = status._replace(resources=resources)
    return Judgement(status, frozenset(foreign_rids - by_rid.keys()), frozenset(doubted_rids))


def added_rids(loader: Loader, service: Service) -> set[str]:
    """Return the sections that a running service's file has gained since the start. They have not failed."""
    started = loader.started_version(service.name)
    if started is None:
        return set()
    in_file = {_section_of(member) for member in service.enabled if not member.removed}
    return in_file - {_section_of(member) for member in started.enabled}


def _still_as_started(
    loader: Loader, service: Service, is_sought: bool, limit_s: float
) -> dict[str, ServiceResource]:
    """Return the resources whose section was edited, and that are up in their former shape.

    An edit is no failure. The monitor would otherwise replace a live address, or move a healthy service.
    """
    rids_in_file = {member.rid for member in service.members if not member.removed}
    edited = [member for member in service.members if member.removed and member.rid in rids_in_file]
    former = [member for member in edited if is_known(service, member)]
    if not former:
        return {}
    members = tuple(member._replace(removed=False) for member in former)
    status = evaluate(loader, service._replace(members=members), is_sought, limit_s, run_in_threads)
    return {
        member.rid: member for member, probed in zip(members, status.resources) if probed.status is Status.UP
    }


def _section_of(member: ServiceResource) -> str:
    """Return the section of the service's own file; a volume stands for its parts."""
    return member.rid.partition("/")[0]


def _certain_status(probed: ResourceStatus) -> Status:
    return probed.status if probed.status in _WORST_FIRST else Status.UNKNOWN


def _rank(probed: ResourceStatus) -> int:
    return _WORST_FIRST.index(_certain_status(probed))


def _is_script(member: ServiceResource) -> bool:
    return isinstance(member.resource, AgentApplication) and not isinstance(member.resource, AgentUnit)


def _is_unchecked(member: ServiceResource) -> bool:
    """Tell whether only its processes show a script's status, however the agent has started it."""
    resource = member.resource
    if not isinstance(resource, AgentProgram) or not _is_script(member):
        return False
    return resource.has_status and not resource.status_command and _AGENTS_TAGS.isdisjoint(member.tags)


def is_known(service: Service, member: ServiceResource) -> bool:
    """Tell whether our driver reads a section as the agent does."""
    resource = member.resource
    if member.disable:
        return "/" not in member.rid
    if isinstance(resource, (AgentFlag, AgentVolume)) or not _AGENTS_TAGS.isdisjoint(member.tags):
        return False
    if isinstance(resource, AgentProgram) and not resource.has_status:
        return False
    if member.group == "ip" and value_of(service.config, member.rid, "type").lower() not in ("", "host"):
        return False
    keywords = _AGENTS_KEYWORDS.get(member.group, ()) if member.group != "app" or _is_script(member) else ()
    return not any(value_of(service.config, member.rid, keyword) for keyword in keywords)


def _foreign_rids(service: Service, members: list[ServiceResource], known: list[ServiceResource]) -> set[str]:
    """Return the sections that our drivers do not judge, or only in part."""
    config = service.config
    rids = {name for name in config.file.sections if name.partition("#")[0] not in PASSIVE_FAMILIES}
    rids = {name for name in rids if not is_disabled(config, name)}
    known_rids = {member.rid for member in known}
    rids -= {_section_of(member) for member in known}
    for member in members:
        if not (member.rid in known_rids or member.disable or isinstance(member.resource, AgentVolume)):
            rids.add(_section_of(member))
    return rids


def _may_lack_sections(service: Service, agent: InstalledAgent) -> bool:
    """Agents before 1.8 also start scripts that have no section, and another `mode` has other resources."""
    is_unreadable = any(UNKNOWN_HOLDING in member.resource.holds() for member in service.of_group("earlier"))
    is_hosted = value_of(service.config, DEFAULT, "mode") in ("", "hosted")
    return is_unreadable or not is_hosted or not agent.keeps_status


def _is_doubted(member: ServiceResource, probed: ResourceStatus) -> bool:
    """Tell whether the agent may have started a resource in a way that our driver does not recognise."""
    # Only the kernel decides a replica's role. The agents warn of a Secondary, which would count as unknown.
    if probed.cause is not None or member.resource.replicates:
        return False
    if isinstance(member.resource, AgentProgram):
        return member.resource.is_in_doubt
    return probed.status is Status.DOWN and (bool(probed.messages) or member.group not in ("ip", "fs"))

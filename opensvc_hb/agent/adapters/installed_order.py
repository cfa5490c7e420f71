"""Chooses the steps of a start or a stop that our drivers can do before an installed agent has started up.

An agent needs about a second for that, and more for its status afterwards. The answer is the families at the
head of the action in which no section, trigger or condition is the agent's. Pure.
"""

from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from opensvc_hb.agent.adapters.installed_names import AgentUnit, AgentVolume, Unchecked
from opensvc_hb.agent.adapters.installed_programs import AGENTS_WORK
from opensvc_hb.agent.adapters.installed_sections import command_of, has_agents_step
from opensvc_hb.agent.config.values import is_disabled, value_of
from opensvc_hb.agent.service.holdings import file_holdings
from opensvc_hb.agent.service.model import SCSIRESERV_TYPE, Service, ServiceResource
from opensvc_hb.agent.service.order import start_sequence

# The types of [sync#N] that take no part in a start or a stop. Others may promote the replica of an array.
_PLAIN_COPIES = ("", "rsync", "docker")


class Lead(NamedTuple):
    """The resources that need not wait for the agent, in their order."""

    members: tuple[ServiceResource, ...] = ()
    is_all: bool = False  # True if nothing is left for the agent


def lead_of(service: Service, verb: str, selected: Sequence[ServiceResource]) -> Lead:
    """`selected` are the resources of the action, in the order of a stop."""
    if _has_unplaced_steps(service):
        return Lead()
    rids = {member.rid for member in selected}
    in_order = [member for member in start_sequence(service) if member.rid in rids]
    if verb == "stop":
        in_order = list(selected)
    members = (member for member in in_order if member.family not in ("earlier", SCSIRESERV_TYPE))
    lead: list[ServiceResource] = []
    for _, group in groupby(members, key=lambda member: member.family):
        family = list(group)
        if not all(_needs_no_agent(service, member, verb) for member in family):
            return Lead(tuple(lead))
        lead += family
    return Lead(tuple(lead), is_all=bool(lead))


def _has_unplaced_steps(service: Service) -> bool:
    """Tell whether the agent may do something whose place in the order is unknown here."""
    config = service.config
    if AGENTS_WORK in file_holdings(service):
        return True
    if any(it.standby or isinstance(it.resource, (AgentVolume, Unchecked)) for it in service.enabled):
        return True
    rids = {member.rid for member in service.members}
    for section in config.file.sections:
        if section in rids or is_disabled(config, section):
            continue
        family = section.partition("#")[0]
        is_replica = family == "sync" and value_of(config, section, "type").lower() not in _PLAIN_COPIES
        if is_replica or family == "task" or has_agents_step(config, section):
            return True
    return False


def _needs_no_agent(service: Service, member: ServiceResource, verb: str) -> bool:
    """Only the agent runs the resources of a subset in parallel."""
    resource = member.resource
    if member.subset or has_agents_step(service.config, member.rid):
        return False
    if isinstance(resource, AgentUnit):
        return resource.is_only_unit and bool(command_of(service.config, member.rid, verb))
    return not member.by_agent

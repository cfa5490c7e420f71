"""Finds what a service's file asks for that its installed agent lacks or gets wrong, for `hbmgr check`.

docs/2-setup/agents.md lists the limits. `preflight` reports these findings, each with its section.
"""

from collections.abc import Iterator

from opensvc_hb.agent.adapters.installed_commands import kept_status
from opensvc_hb.agent.adapters.installed_names import AgentContainer, UncheckedStorage
from opensvc_hb.agent.adapters.installed_sections import data_dir_of, tags_of
from opensvc_hb.agent.config.tags import INDEPENDENT_TAG
from opensvc_hb.agent.config.values import FALSE_WORDS, is_disabled, is_set, value_of
from opensvc_hb.agent.resource import Severity
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.queries.health import health_of
from opensvc_hb.node.installed_agent import InstalledAgent
from opensvc_hb.parsing.ini import DEFAULT

_AS_COMMENT = "write this line as a comment into the script or unit: see docs/3-run/applications.md"
_KEYWORD_LIMITS = {
    "unit": "make the unit a script: see docs/2-setup/agents.md",
    **dict.fromkeys(("containers", "node_units", "untracked"), _AS_COMMENT),
}


def limit_findings(agent: InstalledAgent, service: Service) -> Iterator[tuple[str, DriverFinding]]:
    config = service.config
    for section in config.file.sections:
        if "#" in section and not is_disabled(config, section):
            for keyword, cause in _absent_abilities(agent, service, section):
                yield section, DriverFinding(cause, severity=Severity.ADVICE, keyword=keyword)
    if agent.is_1_8:
        yield from _of_agent_1_8(agent, service)


def _absent_abilities(agent: InstalledAgent, service: Service, section: str) -> Iterator[tuple[str, str]]:
    config = service.config
    family = section.partition("#")[0]
    tags = tags_of(config, section)
    if INDEPENDENT_TAG in tags:
        problem = "fails the whole start if this resource fails: write optional = true"
        yield "tags", f"{INDEPENDENT_TAG}: {agent.name} {problem}"
    for keyword, remedy in _KEYWORD_LIMITS.items():
        if family == "app" and config.file.own(section, keyword) is not None:
            yield keyword, f"{agent.name} ignores this keyword: {remedy}"
    by_agent = all(member.by_agent for member in service.members if member.rid == section)
    if (family == "stonith" and not service.fences) or "encap" in tags or is_set(config, section, "encap"):
        yield "", f"no node checks this section, which only {agent.name} runs: try it by hand"
    if family == "container" and value_of(config, section, "type").lower() == "kvm" and by_agent:
        yield "type", f"{agent.name} starts this guest, so a move does not bring its last UEFI and TPM state"
    if _is_awaited_guest(service, section) and not by_agent:
        problem = f"a start does not wait for ssh in this guest, as {agent.name} would"
        yield "type", f"{problem}: let the next program or trigger wait for it"
    if family == "share" and any(member.by_agent for member in service.of_group("ip")):
        problem = "has the address up without this export, so clients' writes fail in a move"
        yield "", f"{agent.name} {problem}: see docs/3-run/disks.md"
    is_unknown_disk = any(
        it.rid == section and isinstance(it.resource, UncheckedStorage) for it in service.members
    )
    if is_unknown_disk and is_set(config, section, "scsi_reserve"):
        yield "scsi_reserve", f"only {agent.name} knows this disk: to reserve it, write  scsireserv = true"


def _is_awaited_guest(service: Service, section: str) -> bool:
    """Tell whether a section is a virtual machine whose start is followed by a program or a trigger."""
    config = service.config
    if not section.startswith("container#") or value_of(config, section, "type").lower() != "kvm":
        return False
    has_next_trigger = any(value_of(config, section, name) for name in ("post_start", "blocking_post_start"))
    return has_next_trigger or any(member.rid.startswith("app#") for member in service.enabled)


def _of_agent_1_8(agent: InstalledAgent, service: Service) -> Iterator[tuple[str, DriverFinding]]:
    config = service.config
    is_private = value_of(config, DEFAULT, "docker_daemon_private").lower() not in FALSE_WORDS[1:]
    containers = [member for member in service.enabled if isinstance(member.resource, AgentContainer)]
    if containers and is_private and not data_dir_of(config):
        remedy = "for the node's docker, write  docker_daemon_private = false  into [DEFAULT]"
        yield containers[0].rid, DriverFinding(f"{agent.name} finds no docker_data_dir: {remedy}")
    kept = kept_status(agent, service.name)
    is_from_before = kept is not None and not any(resource.group == "hb" for resource in kept.resources)
    if kept is None or is_from_before or health_of(kept.parts).avail is not Avail.UP:
        return
    for resource in kept.resources:
        if resource.agents_warning and resource.group != "hb":  # that one repeats our own
            fix = f"svcmgr -s {service.name} syncnodes --force" if resource.rid == "sync#i0" else ""
            cause = f"it keeps `overall` of {agent.name} at warn: {resource.agents_warning}"
            yield resource.rid, DriverFinding(cause, fix, Severity.ADVICE)

"""What does a service's file ask for that its installed agent lacks, or gets wrong? `hbmgr check` says so.

docs/2-setup/agents.md has the table of abilities. `preflight` reports these findings, each with its section.
"""

from __future__ import annotations

import contextlib
import re
from typing import Iterator

from opensvc_hb.agent.adapters.installed_commands import kept_status
from opensvc_hb.agent.adapters.installed_names import AgentContainer
from opensvc_hb.agent.adapters.installed_sections import is_disabled, is_set, tags_of, value_of
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.tags import INDEPENDENT_TAG
from opensvc_hb.agent.resource import ActionError, Severity
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.node.installed_agent import InstalledAgent

_SHORT_IMAGE_ID = re.compile(r"[0-9a-f]{12}")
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
    for member in service.enabled:
        if isinstance(member.resource, AgentContainer) and not is_set(config, member.rid, "rm"):
            yield from ((member.rid, finding) for finding in _outdated_container(agent, member.resource))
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
    if family == "stonith" or "encap" in tags or is_set(config, section, "encap"):
        yield "", f"no node checks this section, which only {agent.name} runs: try it by hand"
    if family == "container" and value_of(config, section, "type").lower() == "kvm":
        yield (
            "type",
            f"with {agent.name}, a move does not bring the guest's last definition, UEFI and TPM state",
        )
    if family == "share" and service.of_group("ip"):
        problem = "has the address up without this export, so clients' writes fail in a move"
        yield "", f"{agent.name} {problem}: see docs/3-run/disks.md"


def _outdated_container(agent: InstalledAgent, resource: AgentContainer) -> Iterator[DriverFinding]:
    """An agent starts the container that exists, so a new image alone changes nothing."""
    image_name = resource.options["image"]
    if not image_name or not resource.containers or resource.engine_name != "docker":
        return
    with contextlib.suppress(ActionError):  # the check of the image reports a silent engine
        image = Engine(SYSTEM_SOCKET).query(image_name, names=()).find_image(image_name)
        for container in resource.existing():
            if image is not None and container.image_id != image.id and not container.is_alive:
                cause = (
                    f"{agent.name} would start the container {container.name} with an earlier image than "
                    f"{image_name}; it makes a new one if that one is removed"
                )
                yield DriverFinding(cause, f"docker rm {container.name}", Severity.ADVICE, "image")


def _of_agent_1_8(agent: InstalledAgent, service: Service) -> Iterator[tuple[str, DriverFinding]]:
    explained_rids = set()
    for member in service.enabled:
        if isinstance(member.resource, AgentContainer):
            for finding in _container_findings(agent, service.config, member.resource):
                explained_rids.add(member.rid)
                yield member.rid, finding
    kept = kept_status(agent, service.name)
    if kept is None or kept.get("avail") != "up":
        return
    for rid, entry in kept["resources"].items():
        warnings = [
            line.partition(": ")[2] for line in entry["log"].splitlines() if not line.startswith("info")
        ]
        if warnings and rid not in explained_rids and not rid.startswith("hb#"):  # that one repeats our own
            fix = f"svcmgr -s {service.name} syncnodes --force" if rid == "sync#i0" else ""
            cause = f"it keeps `overall` of {agent.name} at warn: {warnings[0]}"
            yield rid, DriverFinding(cause, fix, Severity.ADVICE)


def _container_findings(
    agent: InstalledAgent, config: ResolvedConfig, container: AgentContainer
) -> Iterator[DriverFinding]:
    image = container.options["image"] or ""
    if _SHORT_IMAGE_ID.fullmatch(image):
        cause = (
            f"{agent.name} compares this short ID with the full one, which keeps `overall` at warn: "
            "write NAME:TAG, or the ID that docker images --no-trunc shows"
        )
        yield DriverFinding(cause, severity=Severity.ADVICE, keyword="run_image")
    if not container.containers or is_set(config, container.rid, "docker_service"):
        return
    with contextlib.suppress(ActionError):  # the check of the image reports a silent engine
        # The agent names a parent control group only when it creates the container.
        if Engine(SYSTEM_SOCKET).cgroup_driver() == "systemd" and not container.existing():
            cause = (
                f"{agent.name} cannot create a container while docker has the cgroup driver systemd: write "
                '"exec-opts": ["native.cgroupdriver=cgroupfs"] into /etc/docker/daemon.json, and restart it'
            )
            yield DriverFinding(cause, keyword="type")

"""Finds what a running compose project uses that its start on another node would lack. Changes nothing."""

from __future__ import annotations

from pathlib import Path
from typing import Iterator

from opensvc_hb.agent.resource import Fact, Finding, ResourceContext, Severity
from opensvc_hb.linux.containers.declared import is_one_off, service_of
from opensvc_hb.linux.containers.node_engine import engine_folders
from opensvc_hb.linux.containers.stored_containers import stored_container

from ._needs import files_elsewhere, hardware_facts
from ._project import Project


def outside_facts(project: Project, context: ResourceContext) -> Iterator[Fact]:
    """Yield the further files of compose that are not on the service's disk, devices, and own addresses."""
    running = [container for container in project.existing() if container.is_alive]
    if not running:
        return
    compose = project.compose
    for file in compose.files:
        for path in files_elsewhere(context, str(file), str(compose.folder)):
            yield Fact("file", path, fix=f"{Path(file).name} of {project.name} needs it", must_exist=True)
    data_dir = engine_folders().data
    stored = [stored_container(data_dir, container.id) for container in running]
    yield from hardware_facts(context, list(filter(None, stored)))


def left_out_containers(project: Project) -> Iterator[Finding]:
    """Yield each running container whose profile the section lacks; the project's files have been read."""
    started = project.config["services"] if project.config else {}
    running = [each for each in project.existing() if each.is_alive and not is_one_off(each)]
    left_out = [container for container in running if service_of(container) not in started]
    services = project.compose.config(all_profiles=True)["services"] if left_out else {}
    for container in left_out:
        for profile in services.get(service_of(container), {}).get("profiles", ())[:1]:
            profiles = " ".join([*project.compose.profiles, profile])
            problem = f"{container.name} runs, and a move would not start it"
            remedy = f"write  profiles = {profiles}  into this section"
            yield Finding(f"{problem}: {remedy}", "", Severity.WARNING, "profiles", is_advisory=True)

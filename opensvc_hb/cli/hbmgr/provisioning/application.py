"""What is done on one node with an application that has no service yet: stop it, and restart it.

Called by `service_steps`.
"""

from __future__ import annotations

import contextlib
import shutil
from functools import partial
from pathlib import Path
from typing import Optional, Sequence

from opensvc_hb.agent.adapters.installed_commands import config_suffix
from opensvc_hb.agent.adapters.installed_sections import holdings_of
from opensvc_hb.agent.config.names import SUFFIXES
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.holdings import all_holdings, file_holdings, service_holdings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import read_paths
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.agent.support.parallel import run_forked
from opensvc_hb.cli.hbmgr.provisioning import containers, installed, inventory
from opensvc_hb.cli.hbmgr.provisioning.directories import run_ok
from opensvc_hb.cli.hbmgr.provisioning.inventory import QUERY_LIMIT_S, VIRSH
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    Commands,
    Request,
)
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.declared import Containers
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.containers.stack import KeptStacks, decode_stack, encode_stack
from opensvc_hb.linux.managers.external_manager import ReportedState
from opensvc_hb.linux.managers.systemd_unit import Unit
from opensvc_hb.linux.managers.unit_triggers import Trigger
from opensvc_hb.linux.tracking import belongings
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind, names_of
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import parse


class NewService:
    """The text of a service's file, as this node would read it."""

    def __init__(self, root: Root, node: str, request: Request) -> None:
        self.name = request.service
        self.text = request.text
        self.loader = Loader(root, node, write_log=lambda _lines: None)  # log to the file, not to stderr
        agent_choice = choose_agent(root)
        self.agent = agent_choice.active  # the installed OpenSVC agent; None if we use the embedded one
        file_suffix = SUFFIXES[0] if agent_choice.agent is None else config_suffix(agent_choice.agent)
        self.path = root.etc / f"{self.name}{file_suffix}"
        self.config = ResolvedConfig(parse(self.text, str(self.path), KEYS), self.name, node)
        self.service = None if self.agent else self.loader.check_text(self.name, self.path, self.text).service

    def resources(self, *group_names: str) -> list[Resource]:
        """Return the resources of some groups; an installed agent's service has none of ours."""
        if self.service is None:
            return []
        return [member.resource for member in self.service.of_group(*group_names)]

    @property
    def application(self) -> Optional[Resource]:
        return next(iter(self.resources("app", "container")), None)

    @property
    def units(self) -> list[str]:
        units = [
            str(resource.options["unit"]) for resource in self.resources("app") if "unit" in resource.options
        ]
        return units + [script for script, is_unit in installed.start_scripts(self.config) if is_unit]

    def _holdings(self) -> Sequence[Holding]:
        return file_holdings(self.service) if self.agent is None else tuple(holdings_of(self.config))

    @property
    def stacks(self) -> list[ServiceResource]:
        members = self.service.of_group("container") if self.service else ()
        return [member for member in members if member.resource.type_name == "container.compose"]

    def compose_sections(self) -> list[dict[str, str]]:
        """Return the keywords of each of its compose projects."""
        sections = []
        for stack in self.stacks:
            keywords = {entry.keyword: entry.value for entry in self.config.file.entries(stack.rid)}
            paths = {key: str(stack.resource.options.get(key) or "") for key in ("file", "directory")}
            sections.append(keywords | paths)
        return sections

    @property
    def mount_points(self) -> list[str]:
        return [str(resource.options.get("mnt")) for resource in self.resources("fs")]

    @property
    def scripts(self) -> list[str]:
        return [script for script, is_unit in installed.start_scripts(self.config) if not is_unit]

    @property
    def settings_section(self) -> str:
        return "DEFAULT" if self.agent is None else "env"

    @property
    def config_paths(self) -> tuple[str, ...]:
        return read_paths(self.config, self.settings_section, "config_paths")

    def all_holdings(self) -> Sequence[Holding]:
        """Return what the file names, and what its units pull in."""
        if self.service is not None:
            return service_holdings(self.service)
        return all_holdings(self._holdings(), self._belongings())

    def _belongings(self) -> list[belongings.Belongings]:
        if self.service is not None:
            return [resource.belongings for resource in self.resources("app") if resource.belongings]
        runtime = str(self.loader.root.run)
        applications = [Application((unit,), has_section=False) for unit in self.units]
        return [belongings.Belongings(application, runtime, run) for application in applications]

    def loose_triggers(self) -> tuple[Trigger, ...]:
        triggers: list[Trigger] = []
        with contextlib.suppress(ActionError):  # the drivers report that systemd does not answer
            for application in self._belongings():
                triggers += application.loose_triggers(self.all_holdings)
        return tuple(triggers)

    def address_conflicts(self) -> list[str]:
        """Ask the network whether another machine has one of its addresses."""
        conflicts = [ip.may_start() or "" for ip in self.resources("ip")]
        addresses = [ip.name for ip in self._holdings() if self.agent and ip.kind is HoldingKind.ADDRESS]
        if shutil.which("ping"):
            for address in addresses:
                if run(("ping", "-c", "1", "-W", "1", address), QUERY_LIMIT_S).status == 0:
                    conflicts.append(f"{address} is already up on another host")
        return [f"{line}: choose a free address" for line in conflicts if line]

    def is_running(self) -> bool:
        if self.agent is not None:
            return bool(self._stop_commands())
        # A compose project with one crashed container counts as down, but its other containers still write.
        is_up = any(resource.status() is Status.UP for resource in self.resources("app", "container"))
        return is_up or bool(self._live_containers())

    def _live_containers(self) -> list[Container]:
        existing = Containers(
            [held for held in self._holdings() if held.kind in CONTAINER_KINDS], run
        ).existing()
        return sorted(
            (container for container in existing if container.is_alive),
            key=lambda container: container.started_at,
        )

    def restarts(self) -> Commands:
        """Return the commands that bring back what runs now, after `stop`."""
        commands: list[tuple[str, ...]] = [("systemctl", "start", unit) for unit in self.units]
        commands += [(script, "start") for script in self.scripts]
        commands += [(*VIRSH, "start", name) for name in names_of(self._holdings(), HoldingKind.MACHINE)]
        for container in self._live_containers():
            if container.engine == "docker" and container.restart_policy != "no":
                commands.append(("docker", "update", f"--restart={container.restart_policy}", container.id))
            commands.append((container.engine, "start", container.id))
        return tuple(commands)

    def stop(self) -> None:
        """Stop the application in the way that its service would."""
        if self.service is not None and self.is_running():
            members = self.service.of_group("app", "container")
            for set_name in dict.fromkeys(member.set_name for member in reversed(members)):
                resources = [member.resource for member in reversed(members) if member.set_name == set_name]
                if set_name in self.service.parallel_sets:
                    _stop_side_by_side(resources)
                    continue
                for resource in resources:
                    _stop_resource(resource)
        if self.agent is not None:
            for argv in self._stop_commands():
                run_ok(*argv)

    def _stop_commands(self) -> list[Sequence[str]]:
        """Return the commands that stop those applications of an installed agent's service that run here."""
        commands: list[Sequence[str]] = []
        for script, is_unit in installed.start_scripts(self.config):
            if is_unit and Unit(script, run).query().state is not ReportedState.DOWN:
                commands.append(("systemctl", "stop", script))
            elif not is_unit and Path(script).exists() and run((script, "status"), QUERY_LIMIT_S).status == 0:
                commands.append((script, "stop"))
        vm_names = [vm.name for vm in self._holdings() if vm.kind is HoldingKind.MACHINE]
        commands += [(*VIRSH, "shutdown", name) for name in vm_names if name in inventory.running_machines()]
        return commands + [(vm.engine, "stop", vm.id) for vm in self._live_containers()]


def describe_stacks(root: Root, node: str, request: Request) -> tuple[str, ...]:
    """Describe a new service's compose projects for all nodes: a takeover may precede a comparison."""
    sections = NewService(root, node, request).compose_sections()
    return tuple(map(encode_stack, containers.for_each_stack(containers.descriptions, sections)))


def keep_stacks(root: Root, request: Request) -> None:
    """Keep the descriptions that a request brings, and forget those of the projects that leave."""
    kept = KeptStacks(str(root.var))
    for stack in filter(None, map(decode_stack, request.stacks)):
        kept.keep(stack)
    for project in request.leaving:
        kept.forget(project)


def _stop_resource(resource: Resource) -> None:
    resource.stop_by = boottime() + float(resource.context.default("stop_timeout") or 0.0)
    resource.stop()


def _stop_side_by_side(resources: Sequence[Resource]) -> None:
    results = run_forked([partial(_stop_resource, resource) for resource in resources], None, len(resources))
    for resource, result in zip(resources, results):
        if result.problem:
            raise ActionError(f"{resource.label}: {result.problem}")

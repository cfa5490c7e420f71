"""Looks up what is declared to belong to an application besides its own processes, at each need.

That is: the containers that the keyword `containers` lists; the units that the application's unit pulls in
(`managers/unit_graph`); the containers that an `ExecStart` of those units names (`containers/commands`); and
what those units have declared since their start (`former_holdings`). Only these are stopped or changed. Any
other work that goes to another manager is only reported (`undeclared_work`).
Runs in: the process of an action or a query. A method that asks a manager raises ActionError without answer.
"""

import contextlib
import functools
import re
from collections.abc import Iterable, Iterator, Sequence

from opensvc_hb.linux.containers.commands import (
    ComposeCall,
    ContainerCommand,
    compose_job,
    container_command,
    is_engine_client,
    parse_variables,
)
from opensvc_hb.linux.containers.declared import job_holding
from opensvc_hb.linux.containers.unit_project import ProjectAnswer, ProjectQuery
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.managers.systemd_unit import RELOAD_LIMIT_S, Run
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.managers.unit_settings import Command, UnitSettings
from opensvc_hb.linux.tracking import former_holdings
from opensvc_hb.linux.tracking.application import Application, with_comment_keywords
from opensvc_hb.linux.tracking.hand_offs import script_text
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind

_RESTART_LINE = re.compile(r"^\s*Restart\s*=[ \t]*(always|on-)", re.MULTILINE)


def guessed_variables(settings: UnitSettings) -> dict[str, str]:
    """Return the variables that a unit seems to have; they may cause a warning, and declare nothing."""
    variables = dict(assignment.split("=", 1) for assignment in settings.environment)
    for file in settings.environment_files:
        variables.update(parse_variables(text_of(file.path)))
    return variables


class DeclaredHoldings:
    """The units and containers of one application. `graph` may be replaced by one that others share."""

    def __init__(self, application: Application, runtime: str, run: Run) -> None:
        self.units = application.units
        self.graph = UnitGraph(run)
        self.application = application
        self._runtime_dir = runtime
        self._run = run
        self._projects: dict[tuple[str, ComposeCall], ProjectAnswer] = {}  # by unit and command line
        self._was_permitted = False  # whether the unit was permitted to run when its stop began

    @functools.cached_property
    def declaration(self) -> Application:
        """The application with its keywords, whether a section or comments have them."""
        application = self.application
        if application.has_section:
            return application
        text = self._unit_text(self.units[0]) if self.units else script_text(application.command[0])
        return with_comment_keywords(application, text)

    @functools.cached_property
    def pulled_in(self) -> list[str]:
        if not self.units:
            return []
        former_units = [holding.name for holding in self._recorded_of(self.units, (HoldingKind.PULLED_UNIT,))]
        return self.graph.pulled_in(self.units, self.declaration.node_units, former_units)

    @property
    def all_units(self) -> tuple[str, ...]:
        return (*self.units, *self.pulled_in)

    def boot_units(self) -> list[str]:
        """Return the units that the application needs, but that stay on each node as they are enabled."""
        units = self.graph.boot_units(self.all_units, self.declaration.node_units)
        return list(filter(self.graph.is_enabled, units))

    def is_permitted(self, unit: str) -> bool:
        return unit_groups.is_permitted(self._runtime_dir, unit)

    def _recorded_of(self, units: Iterable[str], kinds: Sequence[HoldingKind]) -> Iterator[Holding]:
        for unit in units:
            for holding in former_holdings.read(self._runtime_dir, unit):
                if holding.kind in kinds:
                    yield holding

    def _unit_text(self, unit: str) -> str:
        """Return a unit's files, for what systemd does not report: comments, and overridden lines."""
        return "\n".join(map(text_of, self.graph.values_of(unit, "FragmentPath", "DropInPaths")))

    def project_of(self, unit: str, call: ComposeCall) -> ProjectAnswer:
        if (unit, call) not in self._projects:
            query = ProjectQuery(call, self.graph.settings_of(unit), self._run, self._runtime_dir)
            runs_here = self._was_permitted or self.is_permitted(unit)
            self._projects[unit, call] = query.answer(unit, runs_here)
        return self._projects[unit, call]

    def container_command_of(self, unit: str, line: Command) -> ContainerCommand | None:
        """Return which containers a unit's command starts; None for none, or if its words are a guess."""
        settings = self.graph.settings_of(unit)
        if not settings.are_words_exact:
            return None
        command = container_command(line.argv, guessed_variables(settings))
        if command is None or command.compose is None:
            return command
        project = self.project_of(unit, command.compose).holding
        return command._replace(started=(project,) if project else ())

    def _container_commands(self, units: Iterable[str]) -> Iterator[ContainerCommand]:
        """Yield the `ExecStart` lines that declare containers; root cannot see those of a user's podman."""
        for unit in units:
            if not any(map(is_engine_client, self.graph.programs_of(unit, "ExecStart"))):
                continue
            settings = self.graph.settings_of(unit)
            for line in settings.commands:
                command = self.container_command_of(unit, line) if line.key == "ExecStart" else None
                if command is None or not command.declares:
                    continue
                if command.engine != "podman" or settings.user in ("", "root"):
                    yield command

    def _jobs_of(self, unit: str) -> Iterator[Holding]:
        """Yield the jobs of `compose run` in a unit's `ExecStart`, without the rest of their projects."""
        if not any(map(is_engine_client, self.graph.programs_of(unit, "ExecStart"))):
            return
        settings = self.graph.settings_of(unit)
        for line in settings.commands if settings.are_words_exact else ():
            job = compose_job(line.argv, guessed_variables(settings)) if line.key == "ExecStart" else None
            if job is None:
                continue
            project = job.literal_project or self.project_of(unit, job.call).name
            if project:
                yield job_holding(job.service, project)

    def containers_of(self, units: Sequence[str]) -> tuple[Holding, ...]:
        containers: list[Holding] = []
        for command in self._container_commands(units):
            containers += command.started
        for unit in units:
            containers += self._jobs_of(unit)
        containers += self._recorded_of(units, CONTAINER_KINDS)
        return tuple(dict.fromkeys(containers))

    @property
    def own_containers(self) -> tuple[Holding, ...]:
        """The containers that no other service may have: all but those of the units that are pulled in."""
        return (*self.declaration.containers, *self.containers_of(self.units))

    @functools.cached_property
    def lasting_containers(self) -> tuple[Holding, ...]:
        """The containers that no unit's state reflects, and whose restart policy the cluster replaces."""
        if not all(unit.endswith(".service") for unit in self.units):  # a timer's containers are short-lived
            return ()
        units = []
        for unit in self.all_units:
            if any(command.is_detached for command in self._container_commands([unit])):
                units.append(unit)
        return (*self.declaration.containers, *self.containers_of(units))

    @property
    def restarts_container(self) -> bool:
        """Whether the unit runs a container, and has a `Restart=` that the cluster's drop-in overrides."""
        for unit in self.units:
            programs = self.graph.programs_of(unit, "ExecStart")
            runs_container = any(program.endswith(("docker", "podman")) for program in programs)
            if runs_container and _RESTART_LINE.search(self._unit_text(unit)):
                return True
        return False

    @property
    def _unit_holdings(self) -> tuple[Holding, ...]:
        return (
            *(Holding(HoldingKind.UNIT, unit) for unit in self.units),
            *(Holding(HoldingKind.PULLED_UNIT, unit) for unit in self.pulled_in),
        )

    @functools.cached_property
    def holdings(self) -> tuple[Holding, ...]:
        return (*self._unit_holdings, *self.own_containers, *self.containers_of(self.pulled_in))

    @contextlib.contextmanager
    def outlasting_reloads(self) -> Iterator[None]:
        """Let the queries of a start wait for a systemd that reloads. A stop has no time for that."""
        former_limit_s = self.graph.limit_s
        self.graph.limit_s = RELOAD_LIMIT_S
        try:
            yield
        finally:
            self.graph.limit_s = former_limit_s

    def _forget_answers(self) -> None:
        self.graph = UnitGraph(self._run, limit_s=self.graph.limit_s)
        self._projects.clear()
        for property_name in ("pulled_in", "holdings", "lasting_containers"):
            vars(self).pop(property_name, None)

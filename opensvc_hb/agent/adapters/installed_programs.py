"""Finds the processes of a section of an installed agent, and ends those that the agent leaves."""

import functools
import math
import os
import pwd
from collections.abc import Callable, Sequence
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, CommandResult, Resource
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.managers.external_manager import GRACE_S
from opensvc_hb.linux.managers.systemd_unit import Unit
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.process.terminate import command_of, end_after
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.ended_programs import LaunchRecord, script_wait_limit_s, unit_wait_limit_s
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.linux.tracking.process_tags import started_by
from opensvc_hb.node.ownership import RESOURCE_TAG, Holding, HoldingKind

AGENTS_WORK = Holding(HoldingKind.UNSEEN, "the installed agent")  # whatever only its stop can end
STATUS_LIMIT_S = 8.0
DOWN_EXIT_CODES = (1, 3)  # exit statuses of a start script's `status` that mean down
EXIT_S = 5.0  # how long processes may still run after their script's stop has returned


class AgentProgram(ForeignResource):
    """A section that may run processes, which our driver in the agent tags with the resource."""

    application: Application | None = None
    stop_command: tuple[str, ...] = ()
    status_command: tuple[str, ...] = ()
    user = ""  # who runs these commands; by default the owner of the program, as in the agents
    checks_as_root = False  # agents 1.x change the user only for a start and a stop
    has_status = False  # True if `status` can judge the section
    is_in_doubt = False  # set by `status`: it is not up for us, but the agent may judge otherwise

    @functools.cached_property
    def belongings(self) -> ManagedParts | None:
        if self.application is None:
            return None
        return ManagedParts(self.application, self.context.runtime, self._run, self.context.var)

    def _run(self, argv: Sequence[str], limit_s: float) -> CommandResult:
        return self.context.run(argv, limit_s, {"OPENSVC_SVCNAME": self.context.svcname})

    def _run_as_agent(self, argv: Sequence[str], limit_s: float) -> CommandResult:
        """Run a command of the section; raises ActionError."""
        try:
            user = self.user or Path(find_program(argv[0]) or argv[0]).owner()
            if self.checks_as_root and tuple(argv) == self.status_command:
                user = str(os.geteuid())
            account = pwd.getpwuid(int(user)) if user.isdigit() else pwd.getpwnam(user)
        except (OSError, KeyError) as error:
            raise ActionError(f"{argv[0]} cannot be run: {error}") from error
        prefix = () if account.pw_uid == os.geteuid() else ("runuser", "-u", account.pw_name, "--")
        name, _, namespace = self.context.svcname.partition("@")
        variables = {"OPENSVC_SVCNAME": name, "OPENSVC_NAME": name, "OPENSVC_RID": self.rid}
        variables.update({"OPENSVC_NAMESPACE": namespace} if namespace else {}, HOME=account.pw_dir)
        return self.context.run([*prefix, *argv], limit_s, {**self.context.environment, **variables})

    @property
    def is_application(self) -> bool:
        return self.rid.startswith("app#")

    @property
    def containers(self) -> tuple[Holding, ...]:
        """The container of a [container#N], if it is in the system's engine."""
        return tuple(holding for holding in self.holdings if holding.kind is HoldingKind.CONTAINER)

    def processes(self) -> tuple[Process, ...]:
        return started_by(self.context.runtime, self.context.svcname, self.rid)

    def is_running(self) -> bool:
        """Tell whether the script has a process, or its unit is active."""
        return bool(self.processes() or super().held())

    def held(self) -> tuple[str, ...]:
        """Once the other resources are down, the agent no longer asks a script whose stop has failed."""
        names = [*super().held(), *_described(self.processes() if self.is_application else ())]
        if self.belongings is not None:
            names += self.belongings.held()
        if names or not self.is_unstopped or not self.status_command:
            return tuple(names)
        script = Path(self.status_command[0])
        if not script.exists():
            return ()
        exit_code = self._run_as_agent(self.status_command, STATUS_LIMIT_S).status
        if exit_code in DOWN_EXIT_CODES:
            return ()
        answer = "says up" if exit_code == 0 else f"ends with {exit_code}"
        return (f"{script.name}, whose status {answer}",)

    @property
    def launch_record(self) -> LaunchRecord:
        return LaunchRecord(self.context.runtime, self.context.svcname, self.rid)

    def wait_limit_s(self) -> float:
        belongings = self.belongings
        svcname = self.context.svcname
        if belongings is not None and belongings.units:
            return unit_wait_limit_s(Unit(belongings.units[0], self._run), belongings, svcname)
        if belongings is None or self.processes():
            return math.inf
        return script_wait_limit_s(belongings, svcname, self.launch_record.has_launched)

    def has_ended(self) -> bool:
        """Tell whether the kernel or the engine shows that nothing of its last start runs any more."""
        record = self.launch_record
        return record.has_launched and not (
            self.processes() or self.private_processes() or record.successors()
        )

    def call_stop(self) -> None:
        """Run the stop of an application that the agent no longer knows; raises ActionError."""
        if not self.stop_command:
            return
        self.context.info(" ".join(self.stop_command))
        result = self._run_as_agent(self.stop_command, max(GRACE_S, _left_s(self)))
        if result.status != 0:
            raise ActionError(result.error_text)

    def stop(self) -> None:
        _end(self, self.processes)
        self.launch_record.remove(is_restart=self.stays_here)
        belongings = self.belongings
        if self.containers:
            belongings = ManagedParts(
                Application(containers=self.containers), self.context.runtime, self._run
            )
        if belongings is not None and not belongings.units:  # a unit's own stop ends all of it
            belongings.stop(boottime() + max(GRACE_S, _left_s(self)), self.context.warning)


class EarlierSections(ForeignResource):
    """What a running service has of sections that are in no file any more, and the agent's unknown work."""

    group = "earlier"
    type_name = "earlier"
    known_rids: frozenset[str] = frozenset()  # the sections that answer for themselves

    def _processes(self) -> list[Process]:
        prefix = f"{RESOURCE_TAG}=app#".encode()
        known_tags = {f"{RESOURCE_TAG}={rid}".encode() for rid in self.known_rids}
        return [
            process
            for process in started_by(self.context.runtime, self.context.svcname)
            if any(line.startswith(prefix) and line not in known_tags for line in _environment(process))
        ]

    def held(self) -> tuple[str, ...]:
        return (*super().held(), *_described(self._processes()))

    def stop(self) -> None:
        _end(self, self._processes)


def _environment(process: Process) -> list[bytes]:
    return bytes_of(f"/proc/{process.pid}/environ").split(b"\0")


def _described(processes: Sequence[Process]) -> list[str]:
    return [f"process {process.pid} ({command_of(process.pid)})" for process in processes]


def _left_s(resource: Resource) -> float:
    now = boottime()
    stop_by = now + GRACE_S if resource.stop_by is None else resource.stop_by
    return max(0.0, min(stop_by, resource.kill_at or math.inf) - now)


def _end(resource: Resource, find_processes: Callable[[], Sequence[Process]]) -> None:
    left_s = _left_s(resource)
    wait_s = EXIT_S if left_s > 2 * EXIT_S else 0.0
    end_after(find_processes, wait_s, left_s - wait_s, resource.context.warning)

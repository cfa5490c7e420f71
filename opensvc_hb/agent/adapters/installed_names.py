"""The resources for those sections of an installed agent that our drivers would misread, or cannot read.

The agent starts and stops them. They tell what they name and hold, most of them also whether they are up,
and `stop` ends what the agent has left.
"""

import contextlib
import functools
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from opensvc_hb.agent.adapters.installed_programs import DOWN_EXIT_CODES, AgentProgram
from opensvc_hb.agent.adapters.installed_sections import own_command, units_of_script
from opensvc_hb.agent.config.keywords import Keyword, Names, boolean, command, scoped, words
from opensvc_hb.agent.config.named import Named
from opensvc_hb.agent.resource import ActionError, Occasion, Resource, Severity, Status, TimedOutError
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.prerequisites import UNSEEN_STORAGE_TYPE
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.core.model.states import Cause
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET, Containers
from opensvc_hb.linux.containers.docker_engine import Container, Engine, restart_warnings
from opensvc_hb.linux.containers.guests import lost_namespace_text
from opensvc_hb.linux.containers.podman_engine import PodmanEngine
from opensvc_hb.linux.containers.run_ends import End, was_docker_stopped
from opensvc_hb.linux.hangs.check_record import CheckFailure, CheckRecord
from opensvc_hb.linux.managers.unit_groups import is_permitted, processes_of
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.ended_programs import Sign
from opensvc_hb.node.ownership import Holding
from opensvc_hb.parsing.values import Kind

CHECK_LIMIT_S = 30.0
_RUN_OPTIONS = {"--env-file": Names.FILE, "--device": Names.DEVICE}
_RESTART_POLICY = re.compile(r"""(?<!\S)--restart[=\s]+["']?(always|unless-stopped|on-failure)""")
_SETTINGS_OF_AN_ACTION = (
    "stop_by",
    "kill_at",
    "stays_here",
    "is_restarted",
    "was_just_started",
    "is_elsewhere",
)


def _word(name: str, names: Names, *aliases: str) -> Keyword:
    return scoped(name, "", kind=Kind.WORD, names=names, aliases=aliases)


class AgentApplication(AgentProgram):
    """An [app#N]. The agent looks for its programs in the service's folder, and then in PATH."""

    group = "app"
    type_name = "app"
    keywords = (
        scoped("script", "", command, kind=Kind.CALL, names=Names.PROGRAM),
        scoped("start", "", own_command, kind=Kind.CALL, names=Names.PROGRAM),
        scoped("stop", "", own_command, kind=Kind.CALL, names=Names.PROGRAM, is_needed=False),
        scoped("check", "", own_command, kind=Kind.CALL, names=Names.PROGRAM, is_needed=False),
        _word("cwd", Names.DIRECTORY),
        _word("user", Names.USER),
        _word("group", Names.GROUP),
    )
    folder = Path()  # the service's folder `SVC.d`; the builder sets it, and the positions
    start_position: tuple[int | str, ...] = ()
    stop_position: tuple[int | str, ...] | None = None

    @property
    def sort_key(self) -> tuple[int | str, ...]:
        return self.start_position

    @property
    def stop_sort_key(self) -> tuple[int | str, ...] | None:
        return self.stop_position

    def _path_of(self, program: str) -> str:
        path = self.folder / program
        return str(path) if path.exists() else find_program(program) or str(path)

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        """Name each program by its path; a link to `hbmgr` also names a unit."""
        for named in super().named_by(keyword):
            if named.kind is not Names.PROGRAM:
                yield named
                continue
            path = self._path_of(named.name)
            yield named._replace(name=path)
            for unit in units_of_script(path):
                yield named._replace(kind=Names.UNIT, name=unit)

    def programs(self) -> tuple[tuple[str, str], ...]:
        names = [keyword.name for keyword in self.keywords if keyword.names is Names.PROGRAM]
        return tuple((name, self._path_of(self.options[name][0])) for name in names if self.options[name])

    def status(self) -> Status:
        """Run the section's check. It may lack one of the agent's variables, so a failure is in doubt."""
        self.is_in_doubt = False
        if self.is_elsewhere:
            return Status.NA
        if not self.status_command:
            return self._status_of_processes()
        began_at = boottime()
        try:
            exit_code = self._run_as_agent(self.status_command, min(self.probe_limit_s, CHECK_LIMIT_S)).status
        except TimedOutError as error:
            self.check_failure = CheckFailure(boottime() - began_at)
            return self.report(Status.DOWN, str(error))
        except ActionError as error:
            self.is_in_doubt = True
            return self.report(Status.WARN, str(error))
        if exit_code == 0:
            self._note_pass()
            return Status.UP
        if exit_code not in DOWN_EXIT_CODES:
            self.is_in_doubt = True
            return self.report(Status.WARN, f"check reports errors ({exit_code})")
        if not self.has_ended():
            self._judge_failed_check(boottime() - began_at)
        return Status.DOWN

    def _judge_failed_check(self, took_s: float) -> None:
        """An adopted program has no known process. Its script's `status` counts, once it has passed here."""
        is_status = self.status_command[-1] == "status"
        may_run = not is_status or bool(self.processes() or self.launch_record.successors())
        self.check_failure = CheckFailure(took_s, is_status=is_status) if may_run else None
        self.is_in_doubt = may_run or self._check_record.passed_at() < 0

    @property
    def _check_record(self) -> CheckRecord:
        return CheckRecord(self.context.runtime, self.context.svcname, self.rid)

    def note_agents_status(self, status: Status) -> None:
        """Take the result of a check that only the agent can run; its duration is unknown."""
        if status is Status.UP:
            self._note_pass()
        elif status is Status.DOWN and (self.processes() or self.launch_record.successors()):
            self.check_failure = CheckFailure(0.0)

    def _note_pass(self) -> None:
        self._check_record.note_pass()
        if self.is_watched and self.belongings is not None:
            self.launch_record.note_ports(self.processes, self.belongings)

    def _status_of_processes(self) -> Status:
        if not self.is_watched or self.belongings is None:
            return Status.NA
        sign = self.launch_record.sign(self.processes(), self.belongings)
        if sign is Sign.RUNS:
            return Status.UP
        return self.report(Status.DOWN if sign is Sign.ENDED else Status.NA, sign.value)


class AgentUnit(AgentApplication):
    """An [app#N] whose script is a link to `hbmgr`. Our driver of units does what that script would do."""

    tells_elsewhere = True
    driver: Resource  # the builder sets it
    is_only_unit = False  # False if the section has a command of its own, which only the agent runs
    was_stopped = False  # True once this action has given the driver its stop

    def _prepared_driver(self) -> Resource:
        for name in _SETTINGS_OF_AN_ACTION:
            setattr(self.driver, name, getattr(self, name))
        return self.driver

    def status(self) -> Status:
        if not self.status_command:
            return Status.NA
        driver = self._prepared_driver()
        driver.messages = self.messages
        driver.cause = None
        status = driver.status()
        self.cause = driver.cause
        self.manager_restarts = driver.manager_restarts
        return status

    def can_resume(self) -> bool:
        return self._prepared_driver().can_resume()

    def start(self) -> None:
        self._prepared_driver().start()

    def stop_unit(self) -> None:
        self.was_stopped = True
        self._prepared_driver().stop()

    def stop(self) -> None:
        """Stop a unit that the agent has skipped. A second stop would erase the record of a failed one."""
        units = self.application.units if self.application else ()
        if not self.was_stopped and any(
            is_permitted(self.context.runtime, it) or processes_of(it) for it in units
        ):
            self.stop_unit()
        super().stop()

    def held(self) -> tuple[str, ...]:
        return super().held() or self.driver.held()  # systemd may be about to restart the unit


class AgentContainer(AgentProgram):
    """A container in the system's docker or podman."""

    group = "container"
    type_name = "container"
    keywords = (
        _word("image", Names.IMAGE, "run_image"),
        scoped("name", "", kind=Kind.TEXT),
        scoped("devices", "", words, kind=Kind.WORDS, names=Names.DEVICE),
        scoped("run_args", "", kind=Kind.TEXT),
        scoped("docker_service", "", boolean),
        scoped("rm", "", boolean),
    )
    engine_name = "docker"  # or podman; the builder sets it, and the next two
    container_name = ""
    definition = ""  # see `definition_of`

    @property
    def records_folder(self) -> Path:
        """A place that lasts as long as the engine's containers."""
        return Path(self.context.var)

    @property
    def declared(self) -> tuple[Holding, ...]:
        """The container as its engine knows it."""
        return self.containers

    @property
    def socket(self) -> str:
        return SYSTEM_SOCKET

    @property
    def engine_api(self) -> Engine | PodmanEngine:
        return Engine(self.socket) if self.engine_name == "docker" else PodmanEngine(self.context.run)

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        if keyword.name == "run_args":
            for option, kind in _RUN_OPTIONS.items():
                for path in re.findall(
                    rf"""{option}[=\s]+["']?(/[^\s:"']+)""", self.options["run_args"] or ""
                ):
                    yield Named(kind, path, keyword.name)
            return
        for named in super().named_by(keyword):
            if named.kind is Names.IMAGE:
                yield named._replace(engine=self.engine_name)
            elif named.name.startswith("/"):
                yield named._replace(name=named.name.partition(":")[0])

    @property
    def has_restart_policy(self) -> bool:
        """Whether the file asks the system's engine for restarts, which the cluster makes in its place."""
        return bool(self.containers and _RESTART_POLICY.search(self.options["run_args"] or ""))

    @property
    def _in_engine(self) -> Containers:
        return Containers(self.declared, self.context.run, socket=self.socket, var_dir=self.context.var)

    def status(self) -> Status:
        """A container that is missing is in doubt: the agent may know it by another name."""
        self.is_in_doubt = False
        try:
            existing = self._in_engine.existing()
        except ActionError as error:
            return self.report(Status.WARN, str(error))
        self.is_in_doubt = not existing
        for container in existing:
            if container.is_alive and container.state != "paused":
                lost_text = lost_namespace_text(container, self.engine_api.inspect)
                return Status.UP if lost_text is None else self.report(Status.DOWN, lost_text)
            self.say(f"{container.name} is {container.state} ({container.exit_code})")
        found = next(iter(existing), None)
        run_ends = self.run_ends() if self.engine_name == "docker" else None
        if run_ends is not None:
            end = run_ends.of_container(Engine(self.socket), self.container_name, found)
            may_lack_engine = found is None and bool(self.containers)
            if end is End.CLEAN and found is not None and self._in_engine.would_restart(found):
                self.cause = Cause.ENDED
            elif end in (End.ORDERED, End.CLEAN) or (may_lack_engine and was_docker_stopped(self._run)):
                self.cause = Cause.STOPPED
        return Status.WARN if found is not None and found.is_alive else Status.DOWN

    def existing(self) -> Sequence[Container]:
        return self._in_engine.existing()

    @property
    def has_died(self) -> bool:
        """Whether docker has the container, so that the agent's stop and start would only start it again."""
        if self.engine_name != "docker" or self.options["rm"] or not self.has_status:
            return False
        with contextlib.suppress(ActionError):  # the agent tries then
            return [container.state for container in self.existing()] == ["exited"]
        return False

    def start(self) -> None:
        for container in self.existing():
            self.context.info(f"docker start {container.name}")
            Engine(self.socket).start(container.id, self.context.limit_s("start"))

    def private_processes(self) -> tuple[Process, ...]:
        return self._in_engine.processes() if self.containers else ()

    def protect(self) -> None:
        """Remove the restart policy, by which the engine would start the container at each boot."""
        if self.containers:
            self._in_engine.clear_restart_policies()

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        """Report a restart policy that could not be removed."""
        yield from super().findings(occasion)
        if occasion is Occasion.STATUS and self.containers:
            with contextlib.suppress(ActionError):  # the status reports a silent engine
                for container in self._in_engine.existing():
                    for warning in restart_warnings(container):
                        yield DriverFinding(warning, severity=Severity.DANGER)


class AgentAddress(ForeignResource):
    """An [ip#N]. What it holds is judged by the kernel, as the agent keeps no record."""

    def holds(self) -> tuple[Holding, ...]:
        """Name the interface too, so that the daemon hears at once when its link is lost."""
        interface = str(self.options["ipdev"]).partition(":")[0]  # an agent may be told the alias
        return tuple(address._replace(name=f"{address.name} on {interface}") for address in self.holdings)


@functools.cache
def address_driver(driver: type) -> type[Resource]:
    """Return our driver of addresses for a section of an installed agent."""
    return type(driver.__name__, (AgentAddress, driver), {"__module__": driver.__module__})


class AgentFlag(ForeignResource):
    """An [fs#N] of the type `flag`, which needs nothing of a node."""

    group = "fs"
    type_name = "fs.flag"


class AgentHeartbeat(ForeignResource):
    """Stands for the [hb#N] towards a driver that asks whether its service has one."""

    group = "hb"


class AgentVolume(ForeignResource):
    """A [volume#N]. The resources in the volume's own file are checked beside it."""

    group = "volume"
    type_name = "volume"
    keywords = (scoped("name", "", kind=Kind.WORD), _word("user", Names.USER), _word("group", Names.GROUP))
    problem = ""  # why that file cannot be read; the loader sets it

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        if self.problem:
            yield DriverFinding(self.problem, keyword="name")


class Unchecked(AgentProgram):
    """A section, or its `keyword`, that only the agent understands."""

    group = "unchecked"
    type_name = "unchecked"
    keyword = ""

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        cause = "only the installed agent knows whether it can start here: try it with hbmgr drill"
        yield DriverFinding(cause, "", Severity.UNKNOWN, self.keyword)


class UncheckedStorage(Unchecked):
    """Such a section, if it may bring the devices and the files that other sections name."""

    group = "disk"
    type_name = UNSEEN_STORAGE_TYPE

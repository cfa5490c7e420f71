"""The installed OpenSVC agent, for the heartbeat daemon's runner: starts, stops, tells the status.

It calls the installed agent, and touches no resource itself. What a start or stop came to is read from the
agent's refreshed status, never from an exit status. The daemon watches the monitored resources by that
status, and restarts them with `--rid`; our driver keeps the agent from doing the same.

Runs in: the runner process and the workers it forks; commands.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import sys
from functools import partial
from pathlib import Path
from typing import Any, Callable, Iterator, Optional, Sequence

from opensvc_hb.agent.adapters import installed_commands, installed_recovery
from opensvc_hb.agent.adapters.installed_hangs import installed_rids_to_restart
from opensvc_hb.agent.adapters.installed_sections import monitoring_of, value_of
from opensvc_hb.agent.adapters.installed_services import QUERY_TIMEOUT_S, AgentGone, InstalledServices
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import read_setting
from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.monitoring.checks import status_checks
from opensvc_hb.agent.monitoring.hung_resources import mark_hung_resources
from opensvc_hb.agent.monitoring.resource_monitor import pre_monitor, restart_until_up
from opensvc_hb.agent.resource import ActionError, CommandResult
from opensvc_hb.agent.run_tool import TimedOutError
from opensvc_hb.agent.run_tool import run as run_tool
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.service.prerequisites import Prerequisites
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.run_script import ScriptExit, run_program
from opensvc_hb.agent.support.tagging import tagged
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.queries.health import ProbeResult, health_of, still_up, summary
from opensvc_hb.core.queries.status_record import DaemonKeys, read_status
from opensvc_hb.errors import HbError
from opensvc_hb.linux import run_file
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.locks import is_held_by_ours, try_lock
from opensvc_hb.linux.managers.external_manager import GRACE_S
from opensvc_hb.linux.managers.systemd_unit import Unit
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.storage.device_use import MountLock
from opensvc_hb.linux.tracking import former_holdings, started_flag
from opensvc_hb.linux.tracking.ended_programs import script_wait_limit_s, unit_wait_limit_s
from opensvc_hb.linux.tracking.process_tags import started_by
from opensvc_hb.node.installed_agent import TOO_SLOW_TEXT, Family, InstalledAgent
from opensvc_hb.node.ownership import HoldingKind
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT

READY_TIMEOUT_S = 30.0  # how long a resource may take to be up after the start has finished
STATUS_TIMEOUT_S = 8.0
CONTAINER_STOP_S = 60.0  # time limit to stop the containers that a stop script left running
_KINDS_TO_SAVE = (
    HoldingKind.ADDRESS,
    HoldingKind.MOUNT_POINT,
    HoldingKind.DEVICE,
    HoldingKind.VOLUME_GROUP,
    HoldingKind.POOL,
    HoldingKind.ARRAY,
    HoldingKind.REPLICATED_DISK,
)
DOWN_EXIT_CODES = (1, 3)  # exit statuses of a start script's `status` that mean down

RunProgram = Callable[[Sequence[str], Path, Callable[[str], None]], ScriptExit]  # like `run_program`


class InstalledAdapter(InstalledServices):
    """The installed agent of one node; `run` is for actions, `run_query` for status requests."""

    is_kept = False  # True would let the runner reuse its worker process after a start

    def __init__(
        self,
        root: Root,
        node: str,
        agent: InstalledAgent,
        run: RunProgram = run_program,
        run_query: Callable[..., CommandResult] = run_tool,
    ) -> None:
        super().__init__(root, node, agent, run_query)
        self._run = run
        self._error_lines: list[str] = []  # the error lines of the last action

    # -- start and stop ------------------------------------------------------------------

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        """Wait for the agent's running action, then start as with --cluster if `may_begin` agrees."""
        self._restore_freeze(svcname)
        if self._agent.is_frozen(svcname):
            ServiceLog(svcname).error(f"{self._agent.name} has it frozen on this node: thaw it there")
            return 1
        _is_locked(self._agent.action_lock(svcname), waits=True)
        if not may_begin():
            return 1
        started_flag.clear_started(self._root, svcname)
        run_file.remove(self._urgent_stop_flag(svcname))
        former_holdings.forget(str(self._root.run), [svcname])
        exit_code = self._act(svcname, "start")
        if exit_code == 0:
            started_flag.set_started(self._root, svcname)
        return exit_code

    def stop(
        self, svcname: str, at_once: bool = False, gives_notice: bool = False, grace_s: Optional[float] = None
    ) -> int:
        """Stop the service as with --cluster, even if the agent has frozen it."""
        if at_once:
            with contextlib.suppress(OSError):  # best effort: self-fencing does not depend on this flag
                run_file.add(self._urgent_stop_flag(svcname), b"")
        with self._freeze_suspended(svcname):
            exit_code = self._act(svcname, "stop") if grace_s is None else self._stop_within(grace_s, svcname)
        log = ServiceLog(svcname)
        try:
            for app in self.app_belongings(svcname).values():
                if not app.units:  # the unit's start script has already stopped the unit
                    app.stop(boottime() + (GRACE_S if at_once else CONTAINER_STOP_S), log.warning)
        except HbError as error:
            log.error(str(error))
            return exit_code or 1
        if exit_code != 0 or self._error_lines:  # OpenSVC 1.5 exits with 0 even if a stop script has failed
            return exit_code or 1
        started_flag.clear_started(self._root, svcname)
        run_file.remove(self._urgent_stop_flag(svcname))
        return 0

    def _stop_within(self, grace_s: float, svcname: str, rid: str = "") -> int:
        """Stop a service or a resource for a recovery."""

        def find_processes() -> list[Process]:
            service = self.loader(asks_agent=False).service(svcname)
            use = self.look_up(svcname)
            return installed_recovery.declared_processes(service, use, str(self._root.run), rid)

        def stop() -> int:
            return self._act(svcname, "stop", rid)

        return installed_recovery.stop_within(grace_s, stop, find_processes, ServiceLog(svcname))

    def _urgent_stop_flag(self, svcname: str) -> str:
        """Return the flag of a stop at the lease's end; it stays if that stop fails or is killed."""
        return f"{self._root.run}/{svcname}.unproven"

    @contextlib.contextmanager
    def _freeze_suspended(self, svcname: str) -> Iterator[None]:
        """Remove the agent's freeze flags during a stop, if the agent cannot be forced."""
        if self._agent.family is not Family.V1 or installed_commands.is_1_8(self._agent):
            yield
            return
        self._restore_freeze(svcname)
        for flag_path, hidden_path in self._freeze_flags(svcname):
            if flag_path.exists():
                flag_path.rename(hidden_path)
        try:
            yield
        finally:
            self._restore_freeze(svcname)

    def _freeze_flags(self, svcname: str) -> Iterator[tuple[Path, Path]]:
        """Yield the freeze flags of a service, each with its temporary place during a stop."""
        for flag_path in (self._agent.service_flag(svcname), self._agent.node_flag):
            yield flag_path, flag_path.with_name(f".{flag_path.name}.while-{svcname}-stops")

    def _restore_freeze(self, svcname: str) -> None:
        """Restore the flags that `_freeze_suspended` removed, also after a stop that was killed."""
        for flag_path, hidden_path in self._freeze_flags(svcname):
            with contextlib.suppress(FileNotFoundError):
                hidden_path.rename(flag_path)

    def _act(self, svcname: str, verb: str, rid: str = "") -> int:
        log = ServiceLog(svcname)
        try:
            self._require_agent()
        except AgentGone as error:
            log.error(str(error))
            return 1
        errors = self._error_lines = []

        def on_line(line: str) -> None:
            sys.stdout.write(f"{line}\n")
            message = installed_commands.parse_error_line(line)
            if errors and errors[-1].endswith(":"):  # the last error goes on in this line
                errors[-1] += f" {message or line.strip()}"
            elif message:
                errors.append(message)

        argv = installed_commands.action_argv(self._agent, svcname, verb, rid)
        output_path = self._root.run / f"{svcname}.{verb}.out"
        mount_lock = MountLock(str(self._root.run), svcname)
        no_probes = mount_lock.mounting() if verb == "start" else contextlib.nullcontext()
        with no_probes, tagged(self._root, svcname, verb), _set_caller_env():
            agent_exit = self._run(argv, output_path, on_line)
        if agent_exit.status != 0:
            log.error(errors[0] if errors else f"{' '.join(argv)}: exit status {agent_exit.status}")
        return agent_exit.status

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        """Restart a resource; return 0 only if the agent shows it up in time."""

        def run_verb(verb: str) -> int:
            if self._agent.is_frozen(svcname) or not may_begin():
                return 1
            if verb == "start":
                return self._act(svcname, verb, rid)
            grace_s = read_setting(self._read_config(svcname), DEFAULT, "recovery_stop_timeout")
            return self._stop_within(grace_s, svcname, rid)

        def is_up() -> bool:
            return bool(self._status(svcname)["resources"].get(rid, {}).get("status") == "up")

        try:
            limit_s = partial(self._ready_within_s, svcname, rid)
            return restart_until_up(rid, run_verb, is_up, limit_s, ServiceLog(svcname))
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return 1

    def prepare(self, svcname: str) -> int:
        """Run `pre_monitor_action`; a failure is logged and otherwise ignored."""
        try:
            argv = read_setting(self._read_config(svcname), DEFAULT, "pre_monitor_action")
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return 1
        return pre_monitor(argv, ServiceLog(svcname), svcname, self._run_query)

    def announce(self, svcname: str) -> int:
        """Do nothing: no agent can announce an address again."""
        return 0

    # -- status --------------------------------------------------------------------------

    def verify(self, svcname: str) -> ProbeResult:
        """Wait for the agent's running action, then probe whether the service runs here.

        Once the other resources are down, the agent skips a launcher that failed to stop, so we probe it.
        """
        _is_locked(self._agent.action_lock(svcname), waits=True)
        has_started_flag = started_flag.is_started(self._root, svcname)
        probe_result = self._probe(svcname, has_started_flag)
        for app in self.app_belongings(svcname).values() if probe_result.avail is not Avail.DOWN else ():
            app.adopt(svcname)
        if probe_result.avail is Avail.UP:  # our hb driver reads this flag if the daemon is down
            started_flag.set_started(self._root, svcname)
        if probe_result.avail is Avail.DOWN and os.access(self._urgent_stop_flag(svcname), os.F_OK):
            return ProbeResult(Avail.MIXED, "no stop through the agent has succeeded since the lease ended")
        if probe_result.avail is not Avail.DOWN or not has_started_flag:
            return probe_result
        try:
            running_scripts = tuple(self._running_scripts(self._read_config(svcname)))
        except HbError as error:
            return ProbeResult(Avail.UNKNOWN, str(error))
        if running_scripts:
            return ProbeResult(Avail.MIXED, "; ".join(running_scripts))
        started_flag.clear_started(self._root, svcname)
        return probe_result

    held = verify

    def _running_scripts(self, config: ResolvedConfig) -> Iterator[str]:
        """Return the start scripts whose status is up or unknown."""
        for section in config.file.sections:
            script = value_of(config, section, "script")
            has_check = section.partition("#")[0] == "app" and value_of(config, section, "check")
            path = self._root.etc / f"{config.svcname}.d" / script
            if not has_check or not script or not path.exists():
                continue
            try:
                exit_code = self._run_query([str(path), "status"], STATUS_TIMEOUT_S, {}).status
            except ActionError as error:
                yield f"{section} cannot tell whether it is up ({error})"
                continue
            if exit_code == 0:
                yield f"{section} is up"
            elif exit_code not in DOWN_EXIT_CODES:
                yield f"{section} cannot tell whether it is up ({exit_code})"

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        """Return the result of a start, and which resources are not up yet."""
        return self._probe(svcname, was_started or started_flag.is_started(self._root, svcname), was_started)

    def _probe(self, svcname: str, has_started_flag: bool, awaits: bool = False) -> ProbeResult:
        try:
            status_doc = self._status(svcname)
            external_use = self.look_up(svcname)
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return ProbeResult(Avail.UNKNOWN, str(error))
        status_doc = self._augment(svcname, status_doc, external_use)
        status_doc.update(DaemonKeys(checks=None))  # they have not run, so their last results hold
        health = health_of(read_status(status_doc).probes, has_started_flag)
        unready = health.down if awaits else ()
        awaited = tuple((report.rid, self._ready_within_s(svcname, report.rid)) for report in unready)
        # Do not trust "down": OpenSVC 1.5 and 1.6 report it for a mounted file system if `dev` is a link.
        result = ProbeResult(health.avail)
        if health.avail is Avail.DOWN:
            result = external_use.probe_leftovers(self._root, svcname)
        if result.avail is Avail.DOWN:
            former_holdings.forget(str(self._root.run), [svcname])
        up_text = (
            f"{still_up(read_status(status_doc).probes)}; "
            if health.avail is Avail.MIXED and not awaits
            else ""
        )
        return ProbeResult(
            result.avail, result.because or up_text + summary(health.failed), awaited, status_doc
        )

    def _ready_within_s(self, svcname: str, rid: str) -> float:
        """Return how long after its start a resource that is down now is awaited."""
        app = self.app_belongings(svcname).get(rid)
        if app is not None and app.units:
            unit = Unit(app.units[0], partial(self._run_query, environment={}))
            return min(READY_TIMEOUT_S, unit_wait_limit_s(unit, app, svcname))
        if app is None or started_by(str(self._root.run), svcname):  # the agent's processes name no resource
            return READY_TIMEOUT_S
        return min(READY_TIMEOUT_S, script_wait_limit_s(app, svcname, has_launched=False))

    def gather(self, svcnames: Sequence[str]) -> None:
        """Do nothing: each service needs its own call of the agent."""

    def status(self, svcname: str) -> dict[str, Any]:
        """Return the agent's refreshed status, in the shape of our own document; raises HbError."""
        lock_path = self._agent.action_lock(svcname)
        is_busy = _is_locked(lock_path)
        status_doc = self._status(svcname)
        is_busy = is_busy or _is_locked(lock_path)
        status_doc.update(DaemonKeys(in_hand=is_busy))  # a resource in transition has not failed
        loader = self.loader(asks_agent=False)
        if not is_busy and not started_flag.is_started(self._root, svcname):
            with contextlib.suppress(*DRIVER_ERRORS):  # the node's round reports a bad file or driver
                status_doc.update(
                    DaemonKeys(lacks=Prerequisites(loader, loader.service(svcname)).first_obstacle())
                )
        elif not is_busy:
            with contextlib.suppress(*DRIVER_ERRORS):
                installed_recovery.add_causes(status_doc, loader.service(svcname))
        with contextlib.suppress(HbError):  # `declare` reports an unreadable file
            checks, _ = loader.checks(loader.read_config(svcname))
            if checks:
                status_doc.update(DaemonKeys(checks=status_checks(loader, svcname, checks)))
        status_doc = self._augment(svcname, status_doc, self.look_up(svcname))
        mark_hung_resources(status_doc, self._root, svcname, partial(self._rids_to_restart, svcname))
        return status_doc

    def _rids_to_restart(self, svcname: str, server: Process) -> list[str]:
        return installed_rids_to_restart(self._read_config(svcname), self.app_belongings(svcname), server)

    def _augment(self, svcname: str, status_doc: dict[str, Any], external_use: ExternalUse) -> dict[str, Any]:
        """Add what the daemon watches, and note what a running service holds: its file may lose a section."""
        with contextlib.suppress(HbError):  # `declare` reports an unreadable file
            status_doc.update(
                DaemonKeys(restarted=[app.rid for app in monitoring_of(self._read_config(svcname)).resources])
            )
        if started_flag.is_started(self._root, svcname):
            saved_holdings = (holding for holding in external_use.holdings if holding.kind in _KINDS_TO_SAVE)
            former_holdings.record(str(self._root.run), svcname, saved_holdings)
        return external_use.extend_status(status_doc, self._root, svcname)

    def _status(self, svcname: str) -> dict[str, Any]:
        self._require_agent()
        argv = installed_commands.status_argv(self._agent, svcname)
        try:
            status_result = self._run_query(argv, QUERY_TIMEOUT_S, {installed_commands.CALLER_VARIABLE: "1"})
        except TimedOutError as error:
            problem_text = f"{self._agent.name} {TOO_SLOW_TEXT} {QUERY_TIMEOUT_S:g} s to tell its status"
            raise installed_commands.NoStatus(f"{svcname}: {problem_text}") from error
        except ActionError as error:
            raise installed_commands.NoStatus(f"{svcname}: {error}") from error
        status_doc = installed_commands.parse_status(svcname, status_result.stdout, status_result.stderr)
        status_doc["frozen"] = status_doc["frozen"] or self._agent.is_frozen(svcname)
        return status_doc


@contextlib.contextmanager
def _set_caller_env() -> Iterator[None]:
    """Set the environment variable that identifies us as the caller to the agent and our hook."""
    os.environ[installed_commands.CALLER_VARIABLE] = "1"
    try:
        yield
    finally:
        os.environ.pop(installed_commands.CALLER_VARIABLE, None)


def _is_locked(lock_path: Path, waits: bool = False) -> bool:
    """Tell whether an action of the agent holds this lock; with `waits`, return once it has released it."""
    try:
        lock_fd = os.open(lock_path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        is_held = not try_lock(lock_fd, fcntl.LOCK_SH) and is_held_by_ours(lock_fd)
        if is_held and waits:  # this may block; the runner's time limit ends the wait
            fcntl.flock(lock_fd, fcntl.LOCK_SH)
        return is_held
    finally:
        os.close(lock_fd)

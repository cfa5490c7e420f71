"""Calls an installed agent for a start or a stop, with the locks, tags and steps around that call.

Runs in: a worker of the runner; commands.
"""

import contextlib
import fcntl
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from opensvc_hb.agent.adapters import installed_commands, installed_recovery
from opensvc_hb.agent.adapters.declaration import read_timeout_s
from opensvc_hb.agent.adapters.installed_loader import InstalledLoader
from opensvc_hb.agent.adapters.installed_order import Lead, lead_of
from opensvc_hb.agent.adapters.installed_recovery import AGENT_WAIT_S, StopTimes, moving
from opensvc_hb.agent.adapters.installed_steps import PLAN_VARIABLE, Steps, serving
from opensvc_hb.agent.config.sections import KEYS, KEYWORD_BY_NAME
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support.lock import is_in_action
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.run_script import ScriptExit
from opensvc_hb.agent.support.tagging import tagged
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.locks import is_held_by_ours, try_lock
from opensvc_hb.linux.storage.device_use import MountLock
from opensvc_hb.linux.tracking import process_tags
from opensvc_hb.linux.tracking.ended_programs import LaunchRecord
from opensvc_hb.node.installed_agent import Family, InstalledAgent, find_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import read

STOP_SHARE = 0.9  # the part of `stop_timeout` that programs have to end
AGENT_SHARE = 0.05  # the part that the agent has after them

RunProgram = Callable[[Sequence[str], Path, Callable[[str], None]], ScriptExit]  # like `run_program`


class AgentGone(HbError):
    """The agent that drove this node's services is no longer installed."""


class AgentCalls:
    """The actions of one node's installed agent."""

    def __init__(
        self, root: Root, agent: InstalledAgent, run: RunProgram, make_loader: Callable[[], InstalledLoader]
    ) -> None:
        self._root = root
        self._agent = agent
        self._run = run
        self._make_loader = make_loader
        self.reason = ""  # why the daemon has ordered the action, for the agent's log

    def is_busy(self, svcname: str) -> bool:
        return is_in_action(self._root, svcname) or _is_locked(self._agent.action_lock(svcname))

    def wait_until_idle(self, svcname: str) -> None:
        _is_locked(self._agent.action_lock(svcname), waits=True)

    def require_agent(self) -> None:
        current_agent = find_agent(self._root.top)
        if current_agent is None or not self._agent.command.exists():
            problem = (
                "is gone, and nobody else acts on its services: "
                "install it again, or see docs/2-setup/agents.md"
            )
        elif current_agent.library != self._agent.library:  # the agent was replaced by another version
            problem = f"was replaced by {current_agent.name}: hbmgr agent install"
        else:
            return
        raise AgentGone(f"{self._agent.name} {problem}")

    def stop_times(self, svcname: str, grace_s: float | None = None) -> StopTimes:
        timeout_s = float(KEYWORD_BY_NAME["stop_timeout"].default)
        with contextlib.suppress(HbError):  # `declare` reports the error
            timeout_s = read_timeout_s(self._make_loader().read_config(svcname), "stop_timeout")
        now = boottime()
        return StopTimes(
            stop_by=now + STOP_SHARE * timeout_s,
            kill_at=None if grace_s is None else now + grace_s,
            agent_wait_s=min(AGENT_WAIT_S, AGENT_SHARE * timeout_s),
        )

    def start(
        self,
        svcname: str,
        service: Service | None,  # None if only the agent can read the file
        rids: Sequence[str] = (),
        may_begin: Callable[[], bool] = lambda: True,  # asked after the checks
    ) -> int:
        """Start a service, or its `rids`."""

        def before_rollback(resource: Resource) -> None:
            self.stop_times(svcname).give_to(resource)

        steps = self._steps("start", service, rids, before_rollback)
        try:
            self.require_agent()
            with contextlib.ExitStack() as stack:
                if steps is not None:
                    stack.enter_context(contextlib.closing(steps))
                    steps.check()
                    if not may_begin():
                        return 1
                    steps.reserve()
                if steps is None or steps.has_mount_by_agent:
                    stack.enter_context(MountLock(str(self._root.run), svcname).mounting())
                with self._starting_programs(svcname, rids):
                    return self._call(svcname, "start", rids, steps).status
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return 1

    def stop(self, svcname: str, service: Service | None, times: StopTimes, rids: Sequence[str] = ()) -> int:
        """Stop a service, or its `rids`. Agent 1.5 exits with 0 even if a stop script has failed."""
        try:
            self.require_agent()
        except AgentGone as error:
            ServiceLog(svcname).error(str(error))
            return 1
        steps = self._steps("stop", service, rids, times.give_to)
        with contextlib.ExitStack() as stack:
            if service is not None and steps is not None:
                stack.enter_context(contextlib.closing(steps))
                stack.enter_context(installed_recovery.hurrying(service, _selected(service, rids), times))
            result = self._call(svcname, "stop", rids, steps)
        return result.status or int(bool(result.errors))

    def _steps(
        self,
        verb: str,
        service: Service | None,
        rids: Sequence[str],
        before_stop: Callable[[Resource], None],
    ) -> Steps | None:
        if service is None:
            return None
        members = _selected(service, rids)
        if not self._agent.keeps_status:  # with agents before 1.8, we only check
            checked = [member for member in members if member.group in ("ip", "fs")]
            return Steps(verb, service, checked, before_stop, Lead())
        return Steps(verb, service, members, before_stop, lead_of(service, verb, members))

    def _call(self, svcname: str, verb: str, rids: Sequence[str], steps: Steps | None) -> ScriptExit:
        """Run the agent if it has a step, answer its questions, and log why it has failed."""
        if steps is not None and not steps.needs_agent:
            with tagged(self._root, svcname, verb):
                steps.run_ahead()
        if steps is not None and not steps.needs_agent:
            return ScriptExit(0)
        argv = installed_commands.action_argv(self._agent, svcname, verb, ",".join(rids))
        variables = installed_commands.action_environment(verb)
        lines = []

        def on_line(line: str) -> None:
            sys.stdout.write(f"{line}\n")
            lines.append(line)

        with tagged(self._root, svcname, verb), contextlib.ExitStack() as stack:
            if steps is not None:
                variables[PLAN_VARIABLE] = steps.plan(self.reason)
                variables.update(stack.enter_context(serving(steps)))
            with _in_environment(variables):
                status = self._run(argv, self._root.run / f"{svcname}.{verb}.out", on_line).status
        errors = installed_commands.parse_errors(lines)
        if status != 0:
            ServiceLog(svcname).error(errors[0] if errors else f"{' '.join(argv)}: exit status {status}")
        return ScriptExit(status, errors)

    @contextlib.contextmanager
    def _starting_programs(self, svcname: str, only_rids: Sequence[str]) -> Iterator[None]:
        """Make a tag for each application, which our driver gives it; then note which have a process."""
        runtime = str(self._root.run)
        rids = []
        with contextlib.suppress(HbError):  # the service's own tag remains
            sections = read(self._make_loader().path_of(svcname), known=KEYS).sections
            rids = [name for name in sections if name.startswith("app#") and name in (only_rids or sections)]
        for name in rids:
            process_tags.set_tag(runtime, svcname, "start", name)
        yield
        for name in rids:
            LaunchRecord(runtime, svcname, name).note_return(script_pid=0)

    @contextlib.contextmanager
    def freeze_suspended(self, svcname: str) -> Iterator[None]:
        """Remove the agent's freeze flags during a stop, if the agent cannot be forced."""
        if self._agent.family is Family.V2 or self._agent.is_1_8:
            yield
            return
        self.restore_freeze(svcname)
        for flag_path, hidden_path in self._freeze_flags(svcname):
            if flag_path.exists():
                flag_path.rename(hidden_path)
        try:
            yield
        finally:
            self.restore_freeze(svcname)

    def _freeze_flags(self, svcname: str) -> Iterator[tuple[Path, Path]]:
        """Yield the freeze flags of a service, each with its temporary place during a stop."""
        for flag_path in (self._agent.service_flag(svcname), self._agent.node_flag):
            yield flag_path, flag_path.with_name(f".{flag_path.name}.while-{svcname}-stops")

    def restore_freeze(self, svcname: str) -> None:
        """Restore the flags that `freeze_suspended` removed, also after a stop that was killed."""
        for flag_path, hidden_path in self._freeze_flags(svcname):
            with contextlib.suppress(FileNotFoundError):
                hidden_path.rename(flag_path)


def _selected(service: Service, rids: Sequence[str]) -> list[ServiceResource]:
    """Return the moving resources of a service, or those of its sections `rids`."""
    return [member for member in moving(service.members) if not rids or member.rid.partition("/")[0] in rids]


@contextlib.contextmanager
def _in_environment(variables: Mapping[str, str]) -> Iterator[None]:
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            os.environ.pop(name, None)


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

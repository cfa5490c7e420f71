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
from pathlib import Path
from typing import Any, Callable, Dict, Iterator, List, Sequence, Tuple

from opensvc_hb.agent.command import TimedOutError
from opensvc_hb.agent.command import run as run_tool
from opensvc_hb.agent.declared import (
    setting,
)
from opensvc_hb.agent.foreign_script import ScriptEnd, run_program
from opensvc_hb.agent.installed import commands
from opensvc_hb.agent.installed.sections import monitoring_of, value_of
from opensvc_hb.agent.installed.services import STATUS_S, AgentGone, InstalledServices
from opensvc_hb.agent.log import ServiceLog
from opensvc_hb.agent.marking import marked
from opensvc_hb.agent.resource import ActionError, CommandResult
from opensvc_hb.agent.resource_monitor import restart_until_up, run_prepare
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.unsectioned import Unsectioned
from opensvc_hb.core.health import ProbeResult, health_of, named, parts_of, still_up
from opensvc_hb.core.states import Avail
from opensvc_hb.errors import HbError
from opensvc_hb.ini import DEFAULT
from opensvc_hb.installed_agent import SLOW, Family, InstalledAgent
from opensvc_hb.linux import former_holdings, run_file, started_mark
from opensvc_hb.linux.external_manager import MOMENTS_S
from opensvc_hb.linux.locks import is_held_by_ours, lock_now
from opensvc_hb.linux.processes import boottime
from opensvc_hb.ownership import HoldingKind
from opensvc_hb.paths import Root

READY_S = 30.0  # how long a resource may take to be up after the start has finished
LAUNCHER_S = 8.0
LAUNCHER_STOP_S = 60.0  # time limit to stop the containers that a stop script left running
_KEPT = (HoldingKind.ADDRESS, HoldingKind.MOUNT_POINT, HoldingKind.VOLUME_GROUP)
NOT_RUNNING = (1, 3)  # exit statuses of a start script's `status` that mean down

RunProgram = Callable[[Sequence[str], Path, Callable[[str], None]], ScriptEnd]  # like `run_program`


class InstalledAdapter(InstalledServices):
    """The installed agent, for the daemon of one node; `run` is for actions, `query` for status requests."""

    is_kept = False  # see `EmbeddedAgent`

    def __init__(
        self,
        root: Root,
        node: str,
        agent: InstalledAgent,
        run: RunProgram = run_program,
        ask: Callable[..., CommandResult] = run_tool,
    ) -> None:
        super().__init__(root, node, agent, ask)
        self._run = run
        self._complaints: List[str] = []  # the error lines of the last action

    # -- start and stop ------------------------------------------------------------------

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        """Wait for the agent's running action, then start as with --cluster if `may_begin` agrees."""
        self._put_flags_back(svcname)
        if self._agent.is_frozen(svcname):
            ServiceLog(svcname).error(f"{self._agent.name} has it frozen on this node: thaw it there")
            return 1
        _is_held(self._agent.action_lock(svcname), waits=True)
        if not may_begin():
            return 1
        started_mark.remove_mark(self._root, svcname)
        run_file.remove(self._unproven(svcname))
        former_holdings.forget(str(self._root.run), [svcname])
        status = self._act(svcname, "start")
        if status == 0:
            started_mark.set_mark(self._root, svcname)
        return status

    def stop(self, svcname: str, at_once: bool = False, gives_notice: bool = False) -> int:
        """Stop the service as with --cluster, even if the agent has frozen it."""
        if at_once:
            with contextlib.suppress(OSError):  # the guardian does not rely on this flag
                run_file.add(self._unproven(svcname), b"")
        with self._thawed(svcname):
            status = self._act(svcname, "stop")
        log = ServiceLog(svcname)
        try:
            for each in self._applications(svcname).values():
                if not each.units:  # a unit's launcher has stopped its own belongings
                    each.stop(boottime() + (MOMENTS_S if at_once else LAUNCHER_STOP_S), log.warning)
        except HbError as error:
            log.error(str(error))
            return status or 1
        if status != 0 or self._complaints:  # agent 1.5 exits with 0 after a launcher has failed
            return status or 1
        started_mark.remove_mark(self._root, svcname)
        run_file.remove(self._unproven(svcname))
        return 0

    def _unproven(self, svcname: str) -> str:
        """Return the flag of a stop at the lease's end; it stays if that stop fails or is killed."""
        return f"{self._root.run}/{svcname}.unproven"

    @contextlib.contextmanager
    def _thawed(self, svcname: str) -> Iterator[None]:
        """Remove the agent's freeze flags during a stop, if the agent cannot be forced."""
        if self._agent.family is not Family.ONE or commands.is_later(self._agent):
            yield
            return
        self._put_flags_back(svcname)
        for flag, aside in self._flags(svcname):
            if flag.exists():
                flag.rename(aside)
        try:
            yield
        finally:
            self._put_flags_back(svcname)

    def _flags(self, svcname: str) -> Iterator[Tuple[Path, Path]]:
        """Yield the freeze flags of a service, each with its temporary place during a stop."""
        for flag in (self._agent.service_flag(svcname), self._agent.node_flag):
            yield flag, flag.with_name(f".{flag.name}.while-{svcname}-stops")

    def _put_flags_back(self, svcname: str) -> None:
        """Restore the flags that `_thawed` removed, also after a stop that was killed."""
        for flag, aside in self._flags(svcname):
            with contextlib.suppress(FileNotFoundError):
                aside.rename(flag)

    def _act(self, svcname: str, verb: str, rid: str = "") -> int:
        log = ServiceLog(svcname)
        try:
            self._must_be_there()
        except AgentGone as error:
            log.error(str(error))
            return 1
        complaints = self._complaints = []

        def say(line: str) -> None:
            sys.stdout.write(f"{line}\n")
            complaint = commands.error_in(line)
            if complaints and complaints[-1].endswith(":"):  # a heading: its text is on the next line
                complaints[-1] += f" {complaint or line.strip()}"
            elif complaint:
                complaints.append(complaint)

        argv = commands.action(self._agent, svcname, verb, rid)
        output = self._root.run / f"{svcname}.{verb}.out"
        with marked(self._root, svcname, verb), _called_by_us():
            end = self._run(argv, output, say)
        if end.status != 0:
            log.error(complaints[0] if complaints else f"{' '.join(argv)}: exit status {end.status}")
        return end.status

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        """Restart a resource; return 0 only if the agent shows it up in time."""

        def act(verb: str) -> int:
            return 1 if self._agent.is_frozen(svcname) or not may_begin() else self._act(svcname, verb, rid)

        def is_up() -> bool:
            return bool(self._status(svcname)["resources"].get(rid, {}).get("status") == "up")

        try:
            return restart_until_up(rid, act, is_up, READY_S, ServiceLog(svcname))
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return 1

    def prepare(self, svcname: str) -> int:
        """Run `pre_monitor_action`; a failure is logged and otherwise ignored."""
        try:
            argv = setting(self._reading(svcname), DEFAULT, "pre_monitor_action")
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return 1
        return run_prepare(argv, ServiceLog(svcname), svcname, self._ask)

    def announce(self, svcname: str) -> int:
        """Do nothing: no agent can announce an address again."""
        return 0

    # -- status --------------------------------------------------------------------------

    def verify(self, svcname: str) -> ProbeResult:
        """Wait for the agent's running action, then probe whether the service runs here.

        Once the other resources are down, the agent skips a launcher that failed to stop, so we probe it.
        """
        _is_held(self._agent.action_lock(svcname), waits=True)
        is_marked = started_mark.is_marked(self._root, svcname)
        look = self._look(svcname, is_marked)
        for each in self._applications(svcname).values() if look.avail is not Avail.DOWN else ():
            each.adopt(svcname)
        if look.avail is Avail.UP:  # adopted too: our driver reads the flag if the daemon is down
            started_mark.set_mark(self._root, svcname)
        if look.avail is Avail.DOWN and os.access(self._unproven(svcname), os.F_OK):
            return ProbeResult(Avail.MIXED, "no stop through the agent has succeeded since the lease ended")
        if look.avail is not Avail.DOWN or not is_marked:
            return look
        try:
            left = tuple(self._launchers_up(self._reading(svcname)))
        except HbError as error:
            return ProbeResult(Avail.UNKNOWN, str(error))
        if left:
            return ProbeResult(Avail.MIXED, "; ".join(left))
        started_mark.remove_mark(self._root, svcname)
        return look

    held = verify

    def _launchers_up(self, reading: ResolvedConfig) -> Iterator[str]:
        """Return the start scripts whose status is up or unknown."""
        for section in reading.file.sections:
            script = value_of(reading, section, "script")
            is_asked = section.partition("#")[0] == "app" and value_of(reading, section, "check")
            path = self._root.etc / f"{reading.svcname}.d" / script
            if not is_asked or not script or not path.exists():
                continue
            try:
                status = self._ask([str(path), "status"], LAUNCHER_S, {}).status
            except ActionError as error:
                yield f"{section} cannot tell whether it is up ({error})"
                continue
            if status not in NOT_RUNNING:
                yield (
                    f"{section} is up"
                    if status == 0
                    else f"{section} cannot tell whether it is up ({status})"
                )

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        """Return the result of a start, and which resources are not up yet."""
        return self._look(svcname, was_started or started_mark.is_marked(self._root, svcname), was_started)

    def _look(self, svcname: str, is_marked: bool, awaits: bool = False) -> ProbeResult:
        try:
            document, found = self._status(svcname), self.look_up(svcname)
        except HbError as error:
            ServiceLog(svcname).error(str(error))
            return ProbeResult(Avail.UNKNOWN, str(error))
        document = self._completed(svcname, document, found)
        health = health_of(parts_of(document), is_marked)
        late = tuple((report.rid, READY_S) for report in health.down) if awaits else ()
        # The agent's "down" is no proof: 1.5 and 1.6 report it for a mounted file system whose `dev` is a
        # link.
        look = found.left() if health.avail is Avail.DOWN else ProbeResult(health.avail)
        if look.avail is Avail.DOWN:
            former_holdings.forget(str(self._root.run), [svcname])
        up = f"{still_up(parts_of(document))}; " if health.avail is Avail.MIXED and not awaits else ""
        return ProbeResult(look.avail, look.because or up + named(health.ailing), late, document)

    def gather(self, svcnames: Sequence[str]) -> None:
        """Do nothing: each service needs its own call of the agent."""

    def status(self, svcname: str) -> Dict[str, Any]:
        """Return the agent's refreshed status, in the shape of our own document; raises HbError."""
        lock = self._agent.action_lock(svcname)
        in_hand = _is_held(lock)
        document = self._status(svcname)
        document["in_hand"] = in_hand or _is_held(lock)  # a resource in transition has not failed
        return self._completed(svcname, document, self.look_up(svcname))

    def _completed(self, svcname: str, document: Dict[str, Any], found: Unsectioned) -> Dict[str, Any]:
        """Add what the daemon watches, and note what a running service holds: its file may lose a section."""
        with contextlib.suppress(HbError):  # reported with the declarations
            document["restarted"] = [each.rid for each in monitoring_of(self._reading(svcname)).resources]
        if started_mark.is_marked(self._root, svcname):
            former_holdings.note(
                str(self._root.run), svcname, (it for it in found.holdings if it.kind in _KEPT)
            )
        return found.completed(document, self._root, svcname)

    def _status(self, svcname: str) -> Dict[str, Any]:
        self._must_be_there()
        argv = commands.status_question(self._agent, svcname)
        try:
            answer = self._ask(argv, STATUS_S, {commands.CALLER: "1"})
        except TimedOutError as error:
            what = f"{self._agent.name} {SLOW} {STATUS_S:g} s to tell its status"
            raise commands.NoStatus(f"{svcname}: {what}") from error
        except ActionError as error:
            raise commands.NoStatus(f"{svcname}: {error}") from error
        document = commands.read_status(svcname, answer.stdout, answer.stderr)
        document["frozen"] = document["frozen"] or self._agent.is_frozen(svcname)
        return document


@contextlib.contextmanager
def _called_by_us() -> Iterator[None]:
    """Set the environment variable that identifies us as the caller to the agent and our hook."""
    os.environ[commands.CALLER] = "1"
    try:
        yield
    finally:
        os.environ.pop(commands.CALLER, None)


def _is_held(lock: Path, waits: bool = False) -> bool:
    """Tell whether an action of the agent holds this lock; with `waits`, return once it has released it."""
    try:
        descriptor = os.open(lock, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    try:
        is_held = not lock_now(descriptor, fcntl.LOCK_SH) and is_held_by_ours(descriptor)
        if is_held and waits:  # the runner enforces the time limit
            fcntl.flock(descriptor, fcntl.LOCK_SH)
        return is_held
    finally:
        os.close(descriptor)

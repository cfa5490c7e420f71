"""Services driven by scripts alone, as in OpenHA.

Start is a service's check script and then its script with `start`, stop is its script with `stop`.
Such a service is never probed: its state is the result of its last full start or stop since boot, or the
state that an operator has declared since.

Runs in: the runner process and the children it forks; commands.
"""

import contextlib
import functools
from collections.abc import Callable, Mapping

from opensvc_hb.agent.actions import safety_net
from opensvc_hb.agent.adapters.check_script import call_script, run_check
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.support.lock import LOCK_WAIT_S, LockHeldError, service_lock
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.tagging import tagged
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.terminate import end_after
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.linux.tracking.process_tags import started_by
from opensvc_hb.node.ownership import WHOLE_SCRIPT
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import NO_OP_CHECKS, ServiceLine

SCRIPT_RID = "app#script"  # the only resource of a script-driven service

# After a stop script, processes get EXIT_WAIT_S to exit; an urgent stop then waits GRACE_S after SIGTERM.
EXIT_WAIT_S = TERM_GRACE_S = 5.0
START_LIMIT_S = 600.0
STOP_LIMIT_S = 600.0  # the original OpenHA has no such limit, and a hung script blocks its whole node


def script_use(root: Root, script: str) -> ExternalUse:
    """Return what belongs to the service that a script drives."""
    return ExternalUse.lookup((WHOLE_SCRIPT,), {SCRIPT_RID: script_belongings(root, script)})


def declare_states(root: Root, state_by_svc: Mapping[str, str]) -> None:
    """Record the states that an operator declared by force-start and force-stop, which run no script."""
    for svcname, state in state_by_svc.items():
        if state in ("STARTED", "STOPPED") and find_script_service(root, svcname) is not None:
            (started_flag.set_started if state == "STARTED" else started_flag.clear_started)(root, svcname)


def script_belongings(root: Root, script: str) -> ManagedParts:
    """Return the managed units and containers of a start script that has no section of ours."""
    return ManagedParts(Application(command=(script, "start"), has_section=False), str(root.run), run)


class ScriptService:
    """One service that scripts alone drive."""

    def __init__(self, root: Root, line: ServiceLine, log: ServiceLog) -> None:
        self._root = root
        self._line = line
        self._log = log
        self.belongings = script_belongings(root, line.script)

    def act(
        self,
        action: str,
        cluster: bool = True,  # True for the heartbeat's actions; manual ones are refused
        wait_lock_s: float = LOCK_WAIT_S,
        dry_run: bool = False,
        # asked under the service's lock before each script of a start; False cancels the start
        may_begin: Callable[[], bool] = lambda: True,
        at_once: bool = False,  # the service's processes get only a few seconds to exit
    ) -> int:
        """Start or stop the service; return 0, or the exit status of the script that failed."""
        if action not in ("start", "stop"):
            self._log.error(f"{action}: a service that has only scripts can only start and stop")
            return 1
        if not cluster:
            self._log.error(safety_net.refusal_text(self._line.name, action))
            return 1
        name = self._line.name
        if dry_run:
            check_script = self._line.check_script
            if action == "start" and check_script not in NO_OP_CHECKS:
                self._log.info(f"spawn: {check_script} {action}")
            self._log.info(f"spawn: {self._line.script} {action}")
            return 0
        try:
            with service_lock(self._root, name, wait_lock_s, action), tagged(self._root, name, action):
                return self._start(may_begin) if action == "start" else self._stop(at_once)
        except LockHeldError as error:
            self._log.error(str(error))
        except OSError as error:
            self._log.error(f"{error.filename}: {error.strerror}")
        return 1

    def _start(self, may_begin: Callable[[], bool]) -> int:
        check_script = self._line.check_script
        if check_script not in NO_OP_CHECKS:
            if not may_begin():
                return 1
            exit_code = run_check(check_script, self._line.name, self._root, self._log)
            if exit_code != 0:
                return exit_code
        if not may_begin():
            return 1
        # Clear the flag of an earlier start: it would be wrong if this start failed halfway.
        started_flag.clear_started(self._root, self._line.name)
        exit_code = self._call_script("start")
        with contextlib.suppress(ActionError):  # the service's status reports the error
            self.belongings.protect(self._line.name)
        if exit_code == 0:
            started_flag.set_started(self._root, self._line.name)
            self._log.info("started")
        else:
            self._log.error("failed to start")
        return exit_code

    def _stop(self, at_once: bool) -> int:
        """Run the stop script; if it succeeds, end the service's remaining processes."""
        exit_code = self._call_script("stop")
        if exit_code != 0:
            self._log.error("failed to stop")
            return exit_code
        find_leftovers = functools.partial(started_by, str(self._root.run), self._line.name)
        grace_s = TERM_GRACE_S if at_once else STOP_LIMIT_S / 2
        end_after(find_leftovers, EXIT_WAIT_S, grace_s, self._log.warning)
        try:
            self.belongings.stop(boottime() + grace_s, self._log.warning)
        except ActionError as error:
            self._log.error(f"failed to stop: {error}")
            return 1
        started_flag.clear_started(self._root, self._line.name)
        self._log.info("stopped")
        return 0

    def _call_script(self, verb: str) -> int:
        result = call_script(self._line.script, verb, self._line.name, self._root, self._log)
        for message in result.errors:
            self._log.error(message)
        return result.status

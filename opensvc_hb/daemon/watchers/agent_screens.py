"""Keeps the screens of an installed agent current: agents 1.8 and 2.1 show the status that they have kept.

The agent refreshes that status shortly after each change, at the lowest priority. No recovery waits for that:
an action ends the refresh of its service, which may hold a lock of the agent.
If the agent fails, its kept status is deleted. The next check of the service then asks the agent itself, and
reports the error. To find a broken agent on a quiet node, one service is refreshed now and then.

Runs in: a thread of its own; `follow` in the event loop; `on_report` in the statuses thread.
"""

import contextlib
import math
import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.daemon.advice.heartbeat_lines import down_link_names, heartbeat_warnings
from opensvc_hb.daemon.workers.worker import AGE_MAX_S, Worker
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.priority import NICE, set_priority
from opensvc_hb.linux.process.programs import Program
from opensvc_hb.node.installed_agent import CALLER_VARIABLE, QUERY_TIMEOUT_S, InstalledAgent

SETTLE_S = 1.0  # changes come in groups, and a recovery may need the processor first
QUIET_INTERVALS = 10  # after so many intervals of the status without a change, the agent is tried
LOWEST_PRIORITY = 19


class AgentScreens(Worker):
    """The thread; it calls `on_failure` with the svcname of a service whose status the agent has not told."""

    def __init__(
        self,
        agent: InstalledAgent | None,  # None if no agent keeps statuses here
        environment: Mapping[str, str],
        interval_s: float,
        on_failure: Callable[[str], None],
    ) -> None:
        self._agent = agent
        self._environment = {**environment, CALLER_VARIABLE: "1"}
        self._quiet_s = QUIET_INTERVALS * interval_s
        self._on_failure = on_failure
        self._shown: dict[str, tuple[object, ...]] = {}  # the event loop's: what each [hb#N] says
        self._reports: dict[str, ResourcesReported] = {}  # the statuses thread's
        self._idle_services: Mapping[str, str] = {}  # the svcname of each service without an action, by name
        self._due_at: dict[str, float] = {}
        self._refreshed_at: dict[str, float] = {}
        self._running: tuple[str, subprocess.Popen[bytes]] | None = None  # an svcname, and its refresh
        super().__init__("agent-screens", age_max_s=AGE_MAX_S + QUERY_TIMEOUT_S)

    def follow(self, state: NodeState, protection_of: Callable[[str], object]) -> None:
        """Have each service refreshed whose [hb#N] has changed, or whose action has ended."""
        if self._agent is None:
            return
        links_down = down_link_names(state)
        idle_services = {}
        shown = {}
        for name, instance in state.instances.items():
            if instance.action is None and name in state.config.services:
                idle_services[name] = state.config.services[name].svcname
                shown[name] = (
                    instance.state,
                    instance.target,
                    protection_of(name),
                    nodes_in(state, name),
                    *heartbeat_warnings(state, name, links_down),
                )
                if instance.target is not None and self._shown.get(name) != shown[name]:
                    self.submit(partial(self._thaw_if_new, idle_services[name]))
        self._idle_services = idle_services
        self._make_way()
        for name, lines in shown.items():
            if self._shown.get(name) != lines:
                self.submit(partial(self._refresh_soon, name))
        self._shown = shown

    def _make_way(self) -> None:
        svcname, process = self._running or ("", None)
        if process is not None and process.returncode is None and not self._is_idle(svcname):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

    def _is_idle(self, svcname: str) -> bool:
        return svcname in self._idle_services.values()

    def on_report(self, report: ResourcesReported) -> None:
        """Have a service refreshed if our drivers have seen a change."""
        report = replace(report, previous_at=None, copy_stamps=None)
        if self._agent is not None and self._reports.get(report.service, report) != report:
            self.submit(partial(self._refresh_soon, report.service))
        self._reports[report.service] = report

    def _thaw_if_new(self, svcname: str) -> None:
        """A service that has got an order is no longer new. Its flag only misleads on the agent's screens."""
        assert self._agent is not None, "without an agent nothing is submitted"
        with contextlib.suppress(OSError):
            self._agent.thaw_if_new(svcname)

    def _refresh_soon(self, name: str) -> None:
        self._due_at[name] = min(self._due_at.get(name, math.inf), boottime() + SETTLE_S)

    def work(self) -> float | None:
        """Refresh the service that has waited longest."""
        services = self._idle_services
        self._due_at = {name: due_at for name, due_at in self._due_at.items() if name in services}
        self._refreshed_at = {name: self._refreshed_at.get(name, 0.0) for name in services}
        if self._due_at:
            name = min(self._due_at, key=self._due_at.__getitem__)
            due_at = self._due_at[name]
        elif any(self._refreshed_at.values()):
            name = min(self._refreshed_at, key=self._refreshed_at.__getitem__)
            due_at = max(self._refreshed_at.values()) + self._quiet_s
        else:
            return None
        wait_s = due_at - boottime()
        if wait_s > 0:
            return wait_s
        self._due_at.pop(name, None)
        self._refresh(services[name])
        self._refreshed_at[name] = boottime()
        return 0.0

    def _refresh(self, svcname: str) -> None:
        assert self._agent is not None, "without an agent nothing is due"
        kept = self._agent.status_file(svcname)
        if self._agent.is_1_8:  # it would judge an application by the last status of its address and disks
            for last_status in kept.parent.glob("resource.status.last.*"):
                last_status.unlink(missing_ok=True)
        # `nice` counts from the daemon's own priority. The session has a priority of its own.
        argv = ["nice", "-n", str(LOWEST_PRIORITY - NICE), *self._agent.status_argv(svcname)]
        program = Program(argv, self._environment, folder="/", has_own_session=True)
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            process = program.start()
            self._running = (svcname, process)
            self._make_way()
            with contextlib.suppress(OSError):  # it has ended
                set_priority(LOWEST_PRIORITY, process.pid)
            result = program.wait(process, QUERY_TIMEOUT_S)
            if '"resources"' in result.stdout or not self._is_idle(svcname):
                return
        kept.unlink(missing_ok=True)
        self._on_failure(svcname)

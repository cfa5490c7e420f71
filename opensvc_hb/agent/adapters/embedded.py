"""The embedded agent for the daemon's runner: our own drivers run its actions.

Runs in: the runner process and the workers it forks, each of which takes one call after another.
"""

import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.agent import VERIFY_PROBE_LIMIT_S, Agent
from opensvc_hb.agent.drivers import is_builtin
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.monitoring.resource_monitor import restart_resource
from opensvc_hb.agent.service.holdings import managed_parts_of
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.status.evaluate import STATUS_LIMIT_S, evaluate
from opensvc_hb.agent.status.leftovers import probe_leftovers
from opensvc_hb.agent.support.daemon_link import InstanceCache
from opensvc_hb.agent.support.lock import LockSnapshot, lock_if_unused, lock_snapshot
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.agent.sync.apply_changes import version_to_restart
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.paths import Root

_CLUSTER_OPTIONS = Options(cluster=True)
_STOP_OPTIONS = Options(cluster=True, ignore_frozen=True)


class EmbeddedAgent(Agent):
    """The agent, for the daemon of one node."""

    proves_all_resources = True

    def __init__(self, root: Root, node: str, loader: Loader | None = None) -> None:
        super().__init__(root)
        self._loader = (loader or Loader(root, node)).keeping_services()
        self._round_loader: Loader | None = None
        # systemd's dependencies as the last stop has read them; the probe after that stop uses them again
        self._graphs_of_stop: dict[tuple[str, str], UnitGraph] = {}

    def loader(self, is_thorough: bool = False) -> Loader:
        self._loader = self._loader.renewed()
        return self._loader

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        """Start the service, unless `may_begin`, called under the service's lock, returns False."""
        try:
            service = self.loader().service(svcname, cluster=True)
        except HbError as error:
            self._log_error(svcname, error)
            return 1
        self.is_kept = all(
            member.resource.keeps_process and is_builtin(member.resource) for member in service.members
        )
        return run_action(self._loader, service, "start", _CLUSTER_OPTIONS, may_begin=may_begin)

    def stop(self, svcname: str, at_once: bool = False, grace_s: float | None = None) -> int:
        """Stop the service as with --cluster, even if it is frozen; return the exit status.

        Args:
            at_once: programs get only moments to exit, instead of their `stop_timeout`.
            grace_s: in a recovery, the time after which programs are killed.
        """
        return self._stop(svcname, replace(_STOP_OPTIONS, at_once=at_once, grace_s=grace_s))

    def stop_with_copy(self, svcname: str, copy: DataCopy, grace_s: float | None = None) -> int:
        return self._stop_and_copy(svcname, replace(_STOP_OPTIONS, grace_s=grace_s), copy)

    def _stop_and_copy(self, svcname: str, options: Options, copy: DataCopy) -> int:
        last_copy = self.move_copy(svcname, copy)
        options = replace(options, after_programs=last_copy.send_last)
        return last_copy.exit_status(self._stop(svcname, options))

    def stop_after_failure(
        self, svcname: str, grace_s: float, failed_rids: Sequence[str], copy: DataCopy | None = None
    ) -> int:
        options = replace(_STOP_OPTIONS, grace_s=grace_s)
        with contextlib.suppress(HbError):  # the stop reports the error
            service = self.loader().running(svcname, cluster=True)
            options = replace(options, patient_rids=self._patient_rids(service, failed_rids))
        if copy is not None:
            return self._stop_and_copy(svcname, options, copy)
        return self._stop(svcname, options)

    def _stop(self, svcname: str, options: Options) -> int:
        try:
            service = self.loader().running(svcname, cluster=True)
            self._graphs_of_stop = {
                (svcname, rid): app.graph for rid, app in managed_parts_of(service).items()
            }
        except HbError as error:
            self._log_error(svcname, error)
            return 1
        return run_action(self._loader, service, "stop", options, may_begin=lambda: True)

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        def restart_watched(service: Service) -> int:
            watched = version_to_restart(self._loader, service, rid)
            return restart_resource(self._loader, watched, rid, attempt, may_begin=may_begin)

        return self._with_service(svcname, restart_watched)

    def verify(self, svcname: str, after_stop: bool = False) -> ProbeResult:
        if self._complete_guardians_kill(svcname):  # a script's check may then trust a stale lock file
            return ProbeResult(Avail.DOWN, "the guardian has ended it")
        last_lock_use = lock_snapshot(self._root, svcname)
        probe_result = super().verify(svcname, after_stop)
        if probe_result.avail is Avail.DOWN and started_flag.is_started(self._root, svcname):
            self._clear_started_flag(svcname, last_lock_use)
        return probe_result

    def _status_to_verify(self, service: Service, after_stop: bool = False) -> ServiceStatus:
        return self._sought_status(service, VERIFY_PROBE_LIMIT_S)

    def _status_after_start(self, service: Service) -> ServiceStatus:
        return self._sought_status(service, STATUS_LIMIT_S)

    def _sought_status(self, service: Service, limit_s: float) -> ServiceStatus:
        """Launchers are probed regardless of the hb status, because the daemon may wait for this result."""
        members = (member for member in service.members if member.group not in ("hb", "sync"))
        probed = service._replace(members=tuple(member._replace(with_alarms=False) for member in members))
        return evaluate(self._loader, probed, True, limit_s, run_in_threads)

    def _clear_started_flag(self, svcname: str, last_lock_use: LockSnapshot) -> None:
        """Remove the started flag, unless an action has taken the lock since `last_lock_use`."""
        lock_fd = lock_if_unused(self._root, svcname, "verify", last_lock_use)
        if lock_fd is not None:
            started_flag.clear_started(self._root, svcname)
            os.close(lock_fd)

    def held(self, svcname: str) -> ProbeResult:
        """Probe, after a stop, whether any part of the service is still active here."""
        if started_flag.is_started(self._root, svcname):
            return self.verify(svcname, after_stop=True)
        try:
            service = self.loader().running(svcname, was_stopped=True)
            for rid, app in managed_parts_of(service).items():
                app.graph = self._graphs_of_stop.pop((svcname, rid), app.graph)
            return probe_leftovers(service)
        except HbError as error:
            self._log_error(svcname, error)
            return ProbeResult(Avail.UNKNOWN)

    @contextlib.contextmanager
    def round_of(self, svcnames: Sequence[str]) -> Iterator[None]:
        instances = InstanceCache(self._loader.ask_daemon, svcnames)
        with super().round_of(svcnames):
            self._round_loader = self.loader().with_sender(instances.request).with_units(self._round_units)
            try:
                yield
            finally:
                self._round_loader = None

    def status(self, svcname: str) -> ServiceStatus:
        return background_status(self._round_loader or self.loader(), svcname)

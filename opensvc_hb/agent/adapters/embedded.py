"""All that the heartbeat daemon's runner sees of the agent.

Each call reads again what has changed on disk. Errors of a service's file are log lines and an exit status
here: the daemon must learn that its start failed, whatever the reason.

Runs in: the runner process and the workers it forks, each of which takes one call after another.
"""

from __future__ import annotations

import contextlib
import os
import time
from dataclasses import replace
from typing import Any, Callable, Optional, Sequence

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.adapters.declare import declare, declare_as, is_duplicate
from opensvc_hb.agent.drivers import is_builtin
from opensvc_hb.agent.monitoring.background_status import background_status, holdings_fields
from opensvc_hb.agent.monitoring.resource_monitor import pre_monitor, ready_within_s, restart_resource
from opensvc_hb.agent.service.holdings import LOOKUP_LIMIT_S, belongings_of, protect
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, can_prefetch
from opensvc_hb.agent.service.prefetch import PrefetchCache
from opensvc_hb.agent.status.document import status_document
from opensvc_hb.agent.status.evaluate import STATUS_LIMIT_S, evaluate
from opensvc_hb.agent.status.leftovers import probe_leftovers
from opensvc_hb.agent.support.daemon_link import InstanceCache
from opensvc_hb.agent.support.lock import LockSnapshot, lock_if_unused, lock_snapshot
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.queries.health import Health, ProbeResult, health_of, still_up, summary
from opensvc_hb.core.queries.status_record import DaemonKeys, read_status
from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.paths import Root

# The time limit of each of a verify's three probes (scripts, other resources, leftovers), within its 60 s.
VERIFY_PROBE_LIMIT_S = 18.0

# The wait before a stop, in which the next node gets a heartbeat, forks, and probes the addresses (0.6 s).
ADDRESS_PROBE_WAIT_S = 0.8
# Without addresses the next node only forks, and reads the files. Only a worker's first stop waits for that.
PREFETCH_WAIT_S = 0.04

_CLUSTER_OPTIONS = Options(cluster=True)


class EmbeddedAgent:
    """The agent, for the daemon of one node."""

    def __init__(self, root: Root, node: str, loader: Optional[Loader] = None) -> None:
        self._root = root
        self._loader = Loader(root, node) if loader is None else loader
        self._hb_caches: dict[str, InstanceCache] = {}
        # systemd's dependencies as the last stop has read them; the probe after that stop uses them again
        self._graphs_of_stop: dict[tuple[str, str], UnitGraph] = {}
        self._prefetched = PrefetchCache()
        self._has_given_notice = False
        self.is_kept = False  # True if the last start left this worker process reusable

    def declare(self, lookup_limit_s: float = LOOKUP_LIMIT_S) -> Declarations:
        self._renew_loader()
        return declare(self._loader, lookup_limit_s)

    def declare_as(self, svcname: str, name: str, nodes: tuple[str, ...]) -> Declaration:
        return declare_as(self._loader, svcname, name, nodes)

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        """Start the service, unless `may_begin`, called under the service's lock, returns False."""
        self._renew_loader()
        try:
            prefetched_service = self._prefetched.take(self._loader, svcname)
            service = prefetched_service or self._loader.service(svcname, cluster=True)
        except HbError as error:
            self._log_error(svcname, error)
            return 1
        self.is_kept = all(
            member.resource.keeps_process and is_builtin(member.resource) for member in service.members
        )
        return run_action(self._loader, service, "start", _CLUSTER_OPTIONS, may_begin=may_begin)

    def prefetch(self, svcname: str) -> None:
        """Build a service for a start that may follow, and run the slow, read-only checks of that start."""
        self._renew_loader()
        with contextlib.suppress(HbError, OSError):  # the start will report the error
            if not can_prefetch(self._prefetched.build(self._loader, svcname)):
                return
            service = self._loader.service(svcname, cluster=True)  # a fresh copy: probes alter resources
            for member in service.enabled:
                member.resource.ask_ahead()
            for member in service.members:
                member.resource.clear_up()  # close sockets, or this worker would not be reused for the start

    def stop(
        self, svcname: str, at_once: bool = False, gives_notice: bool = False, grace_s: Optional[float] = None
    ) -> int:
        """Stop the service as with --cluster, even if it is frozen; return the exit status.

        Args:
            at_once: programs get only moments to exit, instead of their `stop_timeout`.
            gives_notice: wait briefly first, so that the next node can probe the addresses before the stop:
                only this node may have them now, and no probe is needed after the stop.
            grace_s: in a recovery, the time after which programs are killed.
        """
        options = replace(_CLUSTER_OPTIONS, at_once=at_once, grace_s=grace_s, ignore_frozen=True)
        self._renew_loader()
        try:
            service = self._loader.running(svcname, cluster=True)
            self._graphs_of_stop = {(svcname, rid): app.graph for rid, app in belongings_of(service).items()}
        except HbError as error:
            self._log_error(svcname, error)
            return 1
        if gives_notice and service.of_group("ip"):
            time.sleep(ADDRESS_PROBE_WAIT_S)
        elif gives_notice and not self._has_given_notice:
            time.sleep(PREFETCH_WAIT_S)
            self._has_given_notice = True
        return run_action(self._loader, service, "stop", options, may_begin=lambda: True)

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        return self._with_service(
            svcname,
            lambda service: restart_resource(self._loader, service, rid, attempt, may_begin=may_begin),
        )

    def prepare(self, svcname: str) -> int:
        log = self._loader.log(svcname)
        run = self._loader.run
        keyword = "pre_monitor_action"
        return self._with_service(
            svcname, lambda service: pre_monitor(service.defaults[keyword], log, svcname, run)
        )

    def announce(self, svcname: str) -> int:
        def run_action(service: Service) -> int:
            for member in service.enabled:
                member.resource.announce()
            return 0

        return self._with_service(svcname, run_action)

    def _with_service(self, svcname: str, run_action: Callable[[Service], int]) -> int:
        """Call a function for a service; if it or the loading raises an HbError, log that and return 1."""
        self._renew_loader()
        try:
            return run_action(self._loader.service(svcname, cluster=True))
        except HbError as error:
            self._log_error(svcname, error)
            return 1

    def verify(self, svcname: str, after_stop: bool = False) -> ProbeResult:
        """Probe whether the service runs here, or any part of it is still active.

        Launchers are probed regardless of the hb status, because the daemon may be waiting for this result.
        """
        last_lock_use = lock_snapshot(self._root, svcname)
        self._renew_loader()
        try:
            service = self._loader.running(svcname)
            members = (resource for resource in service.members if resource.group not in ("hb", "sync"))
            resources = tuple(resource._replace(with_alarms=False) for resource in members)
            # After the guardian has killed the service, a script's check may trust a stale lock file.
            was_killed = started_flag.was_killed_by_guardian(self._root, svcname)
            if was_killed and probe_leftovers(service, VERIFY_PROBE_LIMIT_S).avail is Avail.DOWN:
                return ProbeResult(Avail.DOWN, "the guardian has ended it")
            probed_service = service._replace(members=resources)
            svc_status = evaluate(self._loader, probed_service, True, VERIFY_PROBE_LIMIT_S, run_in_threads)
        except HbError as error:
            self._log_error(svcname, error)
            return ProbeResult(Avail.UNKNOWN)
        is_started = started_flag.is_started(self._root, svcname)
        probe_reports = read_status(status_document(svc_status, 0.0)).probes
        health = health_of(probe_reports, is_started)
        probe_result = _probe_result(service, health, is_started, VERIFY_PROBE_LIMIT_S)
        if health.avail is Avail.MIXED:
            # Name the resources that are down only if the service is expected to be up.
            down_text = f"; {probe_result.because}" if is_started and not after_stop else ""
            probe_result = replace(probe_result, because=still_up(probe_reports) + down_text)
        if not is_started and probe_result.avail is not Avail.DOWN and is_duplicate(self._loader, service):
            reason = "what is up here is another service's, of which this one is a copy"
            return ProbeResult(Avail.DOWN, reason)
        if is_started and probe_result.avail is Avail.DOWN:
            self._clear_started_flag(svcname, last_lock_use)
        for app in belongings_of(service).values() if probe_result.avail is not Avail.DOWN else ():
            app.adopt(svcname)
        if not is_started and not after_stop and probe_result.avail is Avail.UP:
            protect(service)  # no start has done that for an adopted service
        return probe_result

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
        self._renew_loader()
        try:
            service = self._loader.running(svcname, was_stopped=True)
            for rid, app in belongings_of(service).items():
                app.graph = self._graphs_of_stop.pop((svcname, rid), app.graph)
            return probe_leftovers(service)
        except HbError as error:
            self._log_error(svcname, error)
            return ProbeResult(Avail.UNKNOWN)

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        """Probe whether a service is up after a start, and which resources are not up yet.

        If `was_started`, a service without a usable status counts as started even if its flag is missing.
        """
        self._renew_loader()
        started_at = time.time()
        try:
            service = self._loader.service(svcname)
            for member in service.members:
                member.resource.was_just_started = was_started
            svc_status = evaluate(self._loader, service, True, run_probes=run_in_threads, probe_hb=False)
        except HbError as error:
            self._log_error(svcname, error)
            return ProbeResult(Avail.UNKNOWN)
        status_doc = {**status_document(svc_status, started_at), **holdings_fields(service)}
        if service.checks:
            status_doc.update(DaemonKeys(checks=None))  # they have not run, so their last results hold
        has_started_flag = was_started or started_flag.is_started(self._root, svcname)
        health = health_of(read_status(status_doc).probes, has_started_flag)
        probe_result = replace(_probe_result(service, health, has_started_flag), document=status_doc)
        if not was_started or not health.down:
            return probe_result
        # A down resource counts as down, even if it is unknown whether parts of it are still active.
        avail = Avail.MIXED if probe_result.avail is Avail.UNKNOWN else probe_result.avail
        members = {member.rid: member for member in service.members}
        awaited_rids = tuple((report.rid, ready_within_s(members[report.rid])) for report in health.down)
        because = summary(health.down)
        for rid, limit_s in awaited_rids:
            if limit_s < members[rid].ready_limit_s:
                because += f"; the program of {rid} has ended"
        return replace(probe_result, avail=avail, because=because, awaits=awaited_rids)

    def gather(self, svcnames: Sequence[str]) -> None:
        self._hb_caches = dict.fromkeys(svcnames, InstanceCache(self._loader.ask_daemon, svcnames))

    def status(self, svcname: str) -> dict[str, Any]:
        self._renew_loader()
        hb_cache = self._hb_caches.pop(svcname, None) or InstanceCache(self._loader.ask_daemon, (svcname,))
        return background_status(self._loader.with_sender(hb_cache.request), svcname)

    def _log_error(self, svcname: str, error: HbError) -> None:
        for line in str(error).splitlines():
            self._loader.log(svcname).error(line)

    def _renew_loader(self) -> None:
        self._loader = self._loader.renewed()


def _probe_result(
    service: Service, health: Health, was_started: bool, limit_s: float = STATUS_LIMIT_S
) -> ProbeResult:
    """Convert a service's health to a probe result; if nothing is up, look for active leftovers."""
    reason = summary(health.failed)
    if health.avail in (Avail.UP, Avail.MIXED) or (health.avail is Avail.UNKNOWN and was_started):
        return ProbeResult(health.avail, reason)
    return probe_leftovers(service, limit_s, stop_failed=was_started)

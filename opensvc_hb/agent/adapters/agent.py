"""What the daemon's runner asks of an agent, and the answers that are the same for every agent.

Agents differ in two things: how a file is read (`loader`), and how an action is run (the other abstract
methods). The declaration of a service, the judgement of its start and the proof of its stop are here.

Each call reads again what has changed on disk. Errors of a service's file are log lines and an exit status:
the daemon must learn that its start failed, whatever the reason.

Runs in: the runner process and the workers it forks, each of which takes one call after another.
"""

import abc
import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.adapters.declare import declare, declare_as, find_conflict
from opensvc_hb.agent.config.sections import READY_LIMIT_S
from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.monitoring.lapsed_reservations import keep_reservations
from opensvc_hb.agent.monitoring.resource_monitor import pre_monitor, ready_within_s, stranded_rids
from opensvc_hb.agent.monitoring.stops_by_hand import noted_stops
from opensvc_hb.agent.service.early_processes import is_running, stoppable_scripts
from opensvc_hb.agent.service.holdings import (
    LOOKUP_LIMIT_S,
    complete_kill,
    file_holdings,
    managed_parts_of,
    protect,
)
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource, patient_rids
from opensvc_hb.agent.status.evaluate import STATUS_LIMIT_S
from opensvc_hb.agent.status.leftovers import probe_leftovers
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.agent.sync.move_copy import MoveCopy
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.core.model.states import Avail, Cause, State
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.core.queries.health import (
    Health,
    ProbeResult,
    health_of,
    still_up,
    summary,
    without_answer,
)
from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.kept_units import KeptUnits
from opensvc_hb.linux.readings import one_round
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.ownership import Holding
from opensvc_hb.node.paths import Root

# The time limit of each of a verify's three probes (scripts, other resources, leftovers), within its 60 s.
VERIFY_PROBE_LIMIT_S = 18.0
REMAINS_LIMIT_S = 5.0  # a status that takes longer counts as down, so that it delays no boot


class Agent(abc.ABC):
    """Starts and stops the services that have a file, on one node."""

    drives_services = True
    # True if `Resource.held` sees all that the agent starts, so that a stop is proven without a status.
    proves_all_resources = False

    def __init__(self, root: Root) -> None:
        self._root = root
        self.is_kept = False  # True if the last start left this worker process reusable
        self._loader_lock = threading.Lock()
        self._kept_units: KeptUnits | None = None
        self._round_units: KeptUnits | None = None  # those units, during a round that uses them

    # -- how a file is read --------------------------------------------------------------

    @abc.abstractmethod
    def loader(self, is_thorough: bool = False) -> Loader:
        """Return a loader for one call; one that `is_thorough` also finds values that only checks need."""

    # -- how an action is run ------------------------------------------------------------

    @abc.abstractmethod
    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int: ...

    @abc.abstractmethod
    def stop(self, svcname: str, at_once: bool = False, grace_s: float | None = None) -> int: ...

    @abc.abstractmethod
    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int: ...

    @abc.abstractmethod
    def status(self, svcname: str) -> ServiceStatus:
        """Return the status for the daemon's monitor; raises HbError."""

    @abc.abstractmethod
    def _status_to_verify(self, service: Service, after_stop: bool = False) -> ServiceStatus:
        """Return a fresh status of a service whose state is unknown; raises HbError."""

    def _status_after_start(self, service: Service) -> ServiceStatus:
        return self._status_to_verify(service)

    def stop_with_copy(self, svcname: str, copy: DataCopy, grace_s: float | None = None) -> int:
        """Stop the programs, make the last copy, and stop the rest; see `MoveCopy.exit_status`."""
        return self.stop(svcname, grace_s=grace_s)

    def stop_after_failure(
        self, svcname: str, grace_s: float, failed_rids: Sequence[str], copy: DataCopy | None = None
    ) -> int:
        """Stop a service, and kill after `grace_s` all programs but the `_patient_rids`."""
        return self.stop(svcname, grace_s=grace_s)

    def _complete_guardians_kill(self, svcname: str) -> bool:
        """If the guardian has killed the service, end what no kill ends; tell whether nothing is left."""
        if not started_flag.was_killed_by_guardian(self._root, svcname):
            return False
        try:
            service = self.loader().running(svcname)
            complete_kill(service)
            keep_reservations(service, VERIFY_PROBE_LIMIT_S)
            return probe_leftovers(service, VERIFY_PROBE_LIMIT_S).avail is Avail.DOWN
        except HbError:  # the probe that follows reports the error
            return False

    def move_copy(self, svcname: str, copy: DataCopy) -> MoveCopy:
        return MoveCopy(self.loader(), svcname, copy)

    def leaves_fencing_to_daemon(self, svcname: str) -> bool:
        """Tell whether the daemon runs a service's [stonith#N], in place of the check script."""
        return True

    def note_reason(self, reason: str) -> None:  # noqa: B027  # optional
        """Learn why the daemon has ordered the next action."""

    def prefetch(self, svcname: str) -> None:
        """Build a service, and make the slow, read-only checks of its start. Runs in: many threads."""
        with contextlib.suppress(*DRIVER_ERRORS), contextlib.ExitStack() as afterwards:  # a start asks again
            with self._loader_lock:
                service = self.loader().service(svcname, cluster=True)
            for member in service.enabled:
                afterwards.callback(member.resource.clear_up)  # with an open socket, no worker is reused
                member.resource.ask_ahead()

    @contextlib.contextmanager
    def round_of(self, svcnames: Sequence[str]) -> Iterator[None]:
        """Let the statuses of these services share their readings. For one service, a list costs more."""
        self._kept_units = self._kept_units or KeptUnits(self.loader().run)
        self._round_units = self._kept_units if len(svcnames) > 1 else None
        try:
            with one_round():
                yield
        finally:
            self._round_units = None

    def guard(self, declarations: Declarations) -> None:  # noqa: B027  # optional
        """Tell the agent's own commands what belongs to the heartbeat's services; raises OSError."""

    # -- the same for every agent --------------------------------------------------------

    def declare(self, lookup_limit_s: float = LOOKUP_LIMIT_S) -> Declarations:
        return declare(self.loader(), lookup_limit_s)

    def declare_as(self, svcname: str, name: str, nodes: tuple[str, ...]) -> Declaration:
        return declare_as(self.loader(), svcname, name, nodes)

    def holdings(self, svcname: str) -> Sequence[Holding]:
        """Return what the sections of a service hold; raises HbError."""
        return file_holdings(self.loader().running(svcname))

    def copy_data(self, svcname: str, copy: DataCopy) -> bool:
        """Make the first copy of a planned move; tell whether all its nodes have the data."""
        return self.move_copy(svcname, copy).send_before_stop()

    def _patient_rids(self, service: Service, failed_rids: Sequence[str]) -> frozenset[str]:
        """Return the programs that keep their `stop_timeout` in the stop for a recovery."""
        if not patient_rids(service, ()):
            return frozenset()
        failed_rids = failed_rids or self._unhealthy_rids(service)
        return patient_rids(service, failed_rids) - stranded_rids(service, failed_rids)

    def _unhealthy_rids(self, service: Service) -> list[str]:
        try:
            probes = self._status_to_verify(service).parts
        except HbError:  # no program is known to have failed
            return []
        return [probe.rid for probe in probes if probe.is_down]

    def prepare(self, svcname: str) -> int:
        """Run `pre_monitor_action`."""
        return self._with_service(svcname, partial(pre_monitor, self.loader()))

    def announce(self, svcname: str) -> int:
        def run_action(service: Service) -> int:
            for member in self._announced(service):
                member.resource.announce()
            return 0

        return self._with_service(svcname, run_action)

    def _announced(self, service: Service) -> list[ServiceResource]:
        return service.enabled

    def verify(self, svcname: str, after_stop: bool = False) -> ProbeResult:
        """Probe whether the service runs here, or any part of it is still active."""
        loader = self.loader()
        try:
            service = loader.running(svcname, was_stopped=after_stop)
            probes = self._status_to_verify(service, after_stop).parts
        except HbError as error:
            return self._unknown(svcname, error)
        is_started = started_flag.is_started(self._root, svcname)
        health = health_of(probes, is_started)
        result = self._judge(service, health, is_started, VERIFY_PROBE_LIMIT_S)
        if result.avail is Avail.DOWN and not is_started and not after_stop:
            result = self._remains_after_boot(service) or result
        if result.avail is Avail.DOWN:
            keeps_place = is_started and not after_stop and self._is_stopped_by_hand(service, probes)
            return ProbeResult(Avail.MIXED, "all of it was stopped by hand") if keeps_place else result
        if health.avail is Avail.MIXED:
            # Name the resources that are down only if the service is expected to be up.
            down_text = f"; {result.because}" if is_started and not after_stop else ""
            result = replace(result, because=still_up(probes) + down_text)
        elif result.avail is Avail.UNKNOWN and not self.proves_all_resources:
            result = replace(result, because=without_answer(probes) or result.because)
        with contextlib.suppress(HbError):  # a service without a readable file is no copy
            conflict = None if is_started or after_stop else find_conflict(loader, service)
            if conflict is not None and conflict.is_copy:
                return ProbeResult(
                    Avail.DOWN, "it is a copy of another service, and what is up here belongs to that one"
                )
        for app in managed_parts_of(service).values():
            app.adopt(svcname)
        if not is_started and not after_stop and result.avail is Avail.UP:
            protect(service)  # no start has done that for an adopted service
        return result

    def _remains_after_boot(self, service: Service) -> ProbeResult | None:
        """Find what only a script's status shows, such as a link that a crash has left on the root disk.

        After a boot the daemon stops such remains. At any other time they only raise an alarm.
        """
        scripts = stoppable_scripts(service)
        request = {"request": "instance", "service": service.name}
        if not scripts or not self.loader().ask_daemon(request).get("after_boot"):
            return None
        results = run_in_threads([partial(is_running, script) for script in scripts], REMAINS_LIMIT_S)
        rids = [script.rid for script, result in zip(scripts, results) if not result.problem and result.value]
        return ProbeResult(Avail.MIXED, f"still up: {', '.join(rids)}") if rids else None

    def _is_stopped_by_hand(self, service: Service, probes: Sequence[ResourceStatus]) -> bool:
        """Tell whether a service that is down keeps its place. A new daemon would otherwise start it."""
        has_stops = any(probe.cause is Cause.STOPPED for probe in probes)
        if not has_stops and not noted_stops(self._root, service):
            return False
        reply = self.loader().ask_daemon({"request": "instance", "service": service.name})
        return reply.get("state", State.UNKNOWN.name) in (State.UNKNOWN.name, State.STARTED.name)

    def held(self, svcname: str) -> ProbeResult:
        """Probe, after a stop, whether any part of the service is still active here."""
        return self.verify(svcname, after_stop=True)

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        """Probe whether a service is up after a start, and which resources are not up yet.

        If `was_started`, a service without a usable status counts as started even if its flag is missing.
        """
        try:
            service = self.loader().service(svcname)
            for member in service.members:
                member.resource.was_just_started = was_started
            probes = self._status_after_start(service).parts
        except HbError as error:
            return self._unknown(svcname, error)
        is_started = was_started or started_flag.is_started(self._root, svcname)
        health = health_of(_after_start(service, probes), is_started)
        result = self._judge(service, health, is_started, STATUS_LIMIT_S)
        return _with_awaited(result, service, health) if was_started and health.down else result

    def _judge(self, service: Service, health: Health, was_started: bool, limit_s: float) -> ProbeResult:
        """Convert a service's health to a probe result. "Down" is no proof: the leftovers decide."""
        stays_unknown = health.avail is Avail.UNKNOWN and (was_started or not self.proves_all_resources)
        if health.avail in (Avail.UP, Avail.MIXED) or stays_unknown:
            return ProbeResult(health.avail, summary(health.failed))
        return probe_leftovers(service, limit_s, stop_failed=was_started)

    def _with_service(self, svcname: str, run_action: Callable[[Service], int]) -> int:
        """Call a function for a service; if it or the loading raises an HbError, log that and return 1."""
        try:
            return run_action(self.loader().service(svcname, cluster=True))
        except HbError as error:
            self._log_error(svcname, error)
            return 1

    def _unknown(self, svcname: str, error: HbError) -> ProbeResult:
        self._log_error(svcname, error)
        return ProbeResult(Avail.UNKNOWN, str(error).partition("\n")[0])

    def _log_error(self, svcname: str, error: HbError) -> None:
        log = self.loader().log(svcname)
        for line in str(error).splitlines():
            log.error(line)


def _after_start(service: Service, probes: Sequence[ResourceStatus]) -> Sequence[ResourceStatus]:
    """If an independent resource is up, a start needs no other one: the monitor restarts those."""
    rids = {member.rid for member in service.enabled if member.is_independent}
    if not any(probe.rid in rids and probe.is_up for probe in probes):
        return probes
    return [probe._replace(optional=True) if probe.rid in rids else probe for probe in probes]


def _with_awaited(result: ProbeResult, service: Service, health: Health) -> ProbeResult:
    """Add how long each resource that is down after a start is awaited."""
    members = {member.rid: member for member in service.members}
    because = summary(health.down)
    awaits = []
    for report in health.down:
        member = members.get(report.rid)  # an installed agent may report a resource that has no section
        limit_s = READY_LIMIT_S if member is None else ready_within_s(member)
        awaits.append((report.rid, limit_s))
        is_cut_short = member is not None and limit_s < member.ready_limit_s
        if is_cut_short or report.cause is Cause.RESTARTING:
            because += f"; the program of {report.rid} has ended"
            result = replace(result, has_ended=True)
    # A down resource counts as down, even if it is unknown whether parts of it are still active.
    avail = Avail.MIXED if result.avail is Avail.UNKNOWN else result.avail
    return replace(result, avail=avail, because=because, awaits=tuple(awaits))

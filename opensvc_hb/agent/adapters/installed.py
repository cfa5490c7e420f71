"""The installed OpenSVC agent, for the heartbeat daemon's runner: starts, stops, tells the status.

The agent is called once for a start or a stop. Our drivers judge the resources (`installed_status`), do
the sections that they know (`installed_steps`), and stop what the agent has left (`installed_recovery`). The
daemon restarts the monitored resources; our driver keeps the agent from doing the same.

Runs in: the runner process and the workers it forks; commands.
"""

import contextlib
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from opensvc_hb.agent.adapters import installed_commands, installed_recovery, installed_steps
from opensvc_hb.agent.adapters.agent import VERIFY_PROBE_LIMIT_S, Agent
from opensvc_hb.agent.adapters.declaration import Declarations, file_digest, read_declaration
from opensvc_hb.agent.adapters.declare import valid_monitoring
from opensvc_hb.agent.adapters.installed_calls import AgentCalls, RunProgram
from opensvc_hb.agent.adapters.installed_copies import AgentsMoveCopy, CopyLoader, CopyOutcome
from opensvc_hb.agent.adapters.installed_loader import InstalledLoader
from opensvc_hb.agent.adapters.installed_names import AgentApplication, AgentContainer, AgentUnit, AgentVolume
from opensvc_hb.agent.adapters.installed_programs import AGENTS_WORK, AgentProgram
from opensvc_hb.agent.adapters.installed_recovery import StopTimes, finish, is_held, moving
from opensvc_hb.agent.adapters.installed_sections import has_agents_step
from opensvc_hb.agent.adapters.installed_status import Judgement, added_rids, is_known, judge
from opensvc_hb.agent.config.sections import read_setting
from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.monitoring.background_status import judged
from opensvc_hb.agent.monitoring.hung_resources import shorten_hung_checks
from opensvc_hb.agent.monitoring.lapsed_reservations import end_lockouts, restore_reservations
from opensvc_hb.agent.monitoring.resource_monitor import ready_within_s, restart_until_up
from opensvc_hb.agent.monitoring.stops_by_hand import with_stops
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.run_tool import run as run_tool
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.service.holdings import LOOKUP_LIMIT_S, file_holdings
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.order import WRITING_GROUPS
from opensvc_hb.agent.status.leftovers import probe_leftovers
from opensvc_hb.agent.support import saved_config
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.run_script import run_program
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.core.model.states import Avail, Status
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.errors import HbError
from opensvc_hb.linux.tracking import former_holdings, started_flag, stop_notes
from opensvc_hb.node import run_history
from opensvc_hb.node.finding.record import ERROR, Finding
from opensvc_hb.node.installed_agent import Family, InstalledAgent
from opensvc_hb.node.ownership import Holding, HoldingKind, identity_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.parsing.ini import DEFAULT

KILLED_STATUS = 128  # a higher exit status means that a signal has ended the agent
CLAIMS_FILE = "hb.claims"  # in the runtime directory; `opensvc_hb_permission.py` reads it
_EXCLUSIVE_KINDS = (
    HoldingKind.ADDRESS,
    HoldingKind.MOUNT_POINT,
    HoldingKind.DEVICE,
    HoldingKind.VOLUME_GROUP,
    HoldingKind.POOL,
    HoldingKind.ARRAY,
    HoldingKind.LOOP_FILE,
    HoldingKind.REPLICATED_DISK,
)


class InstalledAdapter(Agent):
    """The installed agent of one node; `run` is for actions, `run_query` for status requests."""

    def __init__(
        self,
        root: Root,
        node: str,
        agent: InstalledAgent,
        run: RunProgram = run_program,
        run_query: Callable[..., CommandResult] = run_tool,
    ) -> None:
        super().__init__(root)
        self._node = node
        self._agent = agent
        self._run_query = run_query
        self._calls = AgentCalls(root, agent, run, self.loader)

    def loader(self, is_thorough: bool = False) -> InstalledLoader:
        return InstalledLoader(self._root, self._node, self._run_query, self._agent, is_thorough)

    def declare(self, lookup_limit_s: float = LOOKUP_LIMIT_S) -> Declarations:
        """On AgentGone the daemon keeps its known services.

        It also keeps a service whose [hb#N] is disabled, because our driver asks where that service is up.
        """
        self._calls.require_agent()
        if self._agent.family is Family.V1:
            self._link_services()
        declarations = super().declare(lookup_limit_s)
        errors = list(declarations.findings)
        if self._agent.etc.resolve() != self._root.etc.resolve():
            problem_text = f"has its services in {self._agent.etc}, where this daemon does not look"
            subject = f"{self._agent.name} {problem_text}"
            advice = f"make {self._root.etc} a link to it"
            errors.append(Finding.of("configuration-error/service", ERROR, subject=subject, reason=advice))
        return Declarations(declarations.services, tuple(errors))

    def _link_services(self) -> None:
        """Agents 1.x know a service only by a link next to its file."""
        loader = self.loader()
        for svcname in loader.svcnames():
            path = loader.path_of(svcname)
            link = path.with_name(svcname)
            with contextlib.suppress(HbError, OSError):  # the declaration reports the file, or the link
                is_read = path.suffix == installed_commands.config_suffix(self._agent)
                if is_read and not os.path.lexists(link) and read_declaration(loader.read_config(svcname)):
                    link.symlink_to(self._agent.command)

    def note_reason(self, reason: str) -> None:
        self._calls.reason = reason

    def leaves_fencing_to_daemon(self, svcname: str) -> bool:
        service = self._readable_service(svcname)
        return service is not None and bool(service.fences)

    def guard(self, declarations: Declarations) -> None:
        """List the disks and addresses for our driver. A refused copy of a service owns nothing."""
        history = run_history.read(self._root)
        claims = []
        for service in declarations.services:
            if service.file and (service.name in history or not service.obstacle):
                for holding in _exclusive(service.holds):
                    claims.append([service.name, service.svcname, holding.kind.name, holding.name])
        StateFile(self._root.run / CLAIMS_FILE, list[list[str]]).write(claims)

    # -- start and stop ------------------------------------------------------------------

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        """Wait for the agent's running action, then start as with --cluster if `may_begin` agrees."""
        self._calls.restore_freeze(svcname)
        if self._agent.is_frozen(svcname):
            ServiceLog(svcname).error(f"{self._agent.name} has it frozen on this node: thaw it there")
            return 1
        with service_lock(self._root, svcname, action="start"):
            self._calls.wait_until_idle(svcname)
            return self._start_now(svcname, may_begin) if may_begin() else 1

    def _start_now(self, svcname: str, may_begin: Callable[[], bool]) -> int:
        if started_flag.was_killed_by_guardian(self._root, svcname):
            # A script may take its stale lock file for a running program.
            self._calls.stop(svcname, self._readable_service(svcname), self._calls.stop_times(svcname))
            started_flag.clear_started(self._root, svcname)
        if not started_flag.is_started(self._root, svcname):  # after a repair, what ran before still runs
            self._forget_start(svcname)
            with contextlib.suppress(HbError):  # the agent reports a missing file
                saved_config.save_config(self._root, svcname, self.loader().path_of(svcname))
        self._urgent_stop_flag(svcname).remove()
        service = self._readable_service(svcname)
        if service is not None:
            self._pin_reservation_key(service)
        exit_code = self._calls.start(svcname, service, may_begin=may_begin)
        if exit_code == 0:
            started_flag.set_started(self._root, svcname)
        return exit_code

    def _pin_reservation_key(self, service: Service) -> None:
        """Without `prkey` in node.conf the agent would write one of its own, while we use ours."""
        reservations: list[Any] = [member.resource for member in service.reservations]
        for reservation in [each for each in reservations if each.context.reservation_key is None][:1]:
            argv = installed_commands.set_key_argv(self._agent, reservation.key)
            with contextlib.suppress(HbError):  # the next status tries again
                installed_commands.run_query(self._agent, self._run_query, service.name, argv)

    def stop(self, svcname: str, at_once: bool = False, grace_s: float | None = None) -> int:
        """Stop the service as with --cluster, even if the agent has frozen it."""
        if at_once:
            self._urgent_stop_flag(svcname).try_write("")  # self-fencing does not depend on this flag
        times = self._calls.stop_times(svcname, grace_s)
        return self._stop(svcname, times._replace(stop_by=None) if at_once else times)

    def stop_after_failure(
        self, svcname: str, grace_s: float, failed_rids: Sequence[str], copy: DataCopy | None = None
    ) -> int:
        times = self._calls.stop_times(svcname, grace_s)
        with contextlib.suppress(HbError):  # nothing must keep the agent from its stop
            service = self.loader().running(svcname)
            times = times._replace(patient_rids=self._patient_rids(service, failed_rids))
        return self._stop(svcname, times) if copy is None else self._stop_and_copy(svcname, copy, times)

    def stop_with_copy(self, svcname: str, copy: DataCopy, grace_s: float | None = None) -> int:
        return self._stop_and_copy(svcname, copy, self._calls.stop_times(svcname, grace_s))

    def _stop_and_copy(self, svcname: str, copy: DataCopy, times: StopTimes) -> int:
        """An agent's stop cannot pause, so a stop of the programs comes first."""
        last_copy = self.move_copy(svcname, copy)
        try:
            with self._calls.freeze_suspended(svcname):
                service = self.loader().service(svcname)
                writers = [member for member in moving(service.members) if member.group in WRITING_GROUPS]
                rids = [member.rid for member in writers if "/" not in member.rid]
                exit_code = self._calls.stop(svcname, service, times, rids) if rids else 0
                if exit_code != 0 and installed_recovery.may_have_refused(service, writers):
                    return exit_code
                finish(writers, times)
        except HbError as error:  # the stop that follows decides
            self._log_error(svcname, error)
        if not last_copy.send_last():
            return last_copy.exit_status(1)
        stop_by = self._calls.stop_times(svcname).stop_by  # the copy does not use up the time of the stop
        return last_copy.exit_status(self._stop(svcname, times._replace(stop_by=stop_by)))

    def move_copy(self, svcname: str, copy: DataCopy) -> AgentsMoveCopy:
        loader = CopyLoader(self._root, self._node, self._run_query, self._agent, is_thorough=True)
        return AgentsMoveCopy(loader, svcname, copy)

    def _stop(self, svcname: str, times: StopTimes) -> int:
        try:
            with service_lock(self._root, svcname, action="stop"), self._calls.freeze_suspended(svcname):
                exit_code = self._stop_all(svcname, times)
        except HbError as error:
            self._log_error(svcname, error)
            return 1
        if exit_code == 0:
            started_flag.clear_started(self._root, svcname)
            self._urgent_stop_flag(svcname).remove()
        return exit_code

    def _stop_all(self, svcname: str, times: StopTimes) -> int:
        """Have the agent stop what is in the file, and stop the rest; raises HbError."""
        loader = self.loader()
        removed: list[ServiceResource] = []
        with contextlib.suppress(HbError):  # nothing must keep the agent from its stop
            if loader.started_version(svcname) is not None:
                removed = installed_recovery.removed_resources(loader.running(svcname))
        service = self._readable_service(svcname)
        installed_recovery.stop_removed_programs(removed, service, times)
        if service is not None:
            if times.stop_by is None and _stop_at_once(service, times):
                return 0
            installed_recovery.end_silent_engine(service, times)
        exit_code = self._calls.stop(svcname, service, times)
        service = service or loader.service(svcname)
        members = moving(service.members)
        if exit_code != 0 and times.is_planned and installed_recovery.may_have_refused(service, members):
            return exit_code
        left = [member for member in removed if not member.rid.startswith(("app#", "container#"))]
        upper, lower = installed_recovery.split_below_file_systems(moving([*service.members, *left[::-1]]))
        has_failed = 0 < exit_code < KILLED_STATUS
        has_failed_at_mount = has_failed and any(is_held(member) for member in upper if member.group == "fs")
        if not finish(upper, times):
            return exit_code or 1
        if has_failed_at_mount:  # the agent has not reached its later triggers and disks
            exit_code = self._calls.stop(svcname, service, times)
            installed_recovery.end_own_engine(members, times)  # agent 1.8 starts it in order to stop it
        return exit_code if finish(lower, times) else exit_code or 1

    def _readable_service(self, svcname: str) -> Service | None:
        with contextlib.suppress(HbError):  # the agent acts without our drivers then
            return self.loader().service(svcname)
        return None

    def _forget_start(self, svcname: str) -> None:
        former_holdings.forget(str(self._root.run), [svcname])
        saved_config.discard_config(self._root, svcname)
        CopyOutcome(self._root, svcname).forget()

    def _urgent_stop_flag(self, svcname: str) -> StateFile[str]:
        """Return the flag of a stop at the lease's end; it stays if that stop fails or is killed."""
        return StateFile(f"{self._root.run}/{svcname}.unproven", str)

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        """Restart a resource; return 0 only if it is up in time."""

        def is_permitted() -> bool:
            return not self._agent.is_frozen(svcname) and may_begin()

        def run_action(service: Service) -> int:
            member = next((member for member in service.members if member.rid == rid), None)
            if member is None:
                raise HbError(f"no resource {rid} in this service")

            def run_verb(verb: str) -> int:
                self._calls.wait_until_idle(svcname)
                if not is_permitted():
                    return 1
                if verb == "stop":
                    return self._stop_to_restart(service, member)
                return self._start_again(service, member, is_permitted)

            def is_up() -> bool:
                judgement = judge(self.loader(), service, self._agent)
                must_ask = rid in judgement.foreign_rids | judgement.doubted_rids
                found = self._joined(svcname, judgement, must_ask).resource(rid)
                return found is not None and found.status is Status.UP

            member.resource.stays_here = True
            member.resource.is_restarted = True
            limit_s = partial(ready_within_s, member)
            exit_code = 1
            try:
                exit_code = restart_until_up(rid, run_verb, is_up, limit_s, ServiceLog(svcname))
                if exit_code == 0:  # a person's restart may have been killed between its stop and its start
                    started_flag.set_started(self._root, svcname)
            finally:
                belongings = member.resource.belongings
                if exit_code != 0 and belongings is not None and may_begin():
                    # A unit's script withdraws the permit at its stop, but the service still runs here.
                    with contextlib.suppress(OSError, HbError):
                        belongings.permit(svcname)
            return exit_code

        return self._with_service(svcname, run_action)

    def restart_programs(self, svcname: str, rids: Sequence[str], may_begin: Callable[[], bool]) -> int:
        """Restart these sections for a person. What a failed stop has ended is started again."""
        service = self.loader().service(svcname)
        self._calls.wait_until_idle(svcname)
        for member in service.members:
            member.resource.stays_here = True
        stop_exit_code = self._calls.stop(svcname, service, self._calls.stop_times(svcname), rids)
        return (self._calls.start(svcname, service, rids) or stop_exit_code) if may_begin() else 1

    def _stop_to_restart(self, service: Service, member: ServiceResource) -> int:
        resource = member.resource
        grace_s = read_setting(service.config, DEFAULT, "recovery_stop_timeout")
        times = self._calls.stop_times(service.name, grace_s)
        is_plain = not has_agents_step(service.config, member.rid)
        if is_plain and isinstance(resource, AgentUnit) and resource.is_only_unit:
            if not resource.can_resume():  # a stop would end the containers that still run
                times.give_to(resource)
                resource.stop_unit()
            return 0
        if is_plain and _is_dead_container(service, member):
            return 0
        has_ended = is_plain and isinstance(resource, AgentProgram) and resource.has_ended()
        exit_code = 0 if has_ended else self._calls.stop(service.name, service, times, [member.rid])
        return 0 if finish([member], times) and (exit_code == 0 or not resource.held()) else exit_code or 1

    def _start_again(self, service: Service, member: ServiceResource, may_begin: Callable[[], bool]) -> int:
        """What has no triggers may need no agent, whose own start takes longer than the resource's."""
        resource = member.resource
        is_unit = isinstance(resource, AgentUnit) and resource.is_only_unit
        is_address = member.group == "ip" and is_known(service, member)
        is_ours = is_unit or is_address or _is_dead_container(service, member)
        if not is_ours or has_agents_step(service.config, member.rid):
            return self._calls.start(service.name, service, [member.rid], may_begin)
        try:
            refusal = resource.may_start()
            if refusal:
                resource.context.error(refusal)
            if refusal or not may_begin():
                return 1
            resource.start()
        finally:
            resource.clear_up()
        return 0

    def _announced(self, service: Service) -> list[ServiceResource]:
        return [member for member in service.enabled if member.group == "ip" and is_known(service, member)]

    # -- status --------------------------------------------------------------------------

    def verify(self, svcname: str, after_stop: bool = False) -> ProbeResult:
        """Wait for the agent's running action first. Our driver reads the flag if the daemon is down."""
        self._calls.wait_until_idle(svcname)
        if self._complete_guardians_kill(svcname):  # a script's check may then trust a stale lock file
            return ProbeResult(Avail.DOWN, "the guardian has ended it")
        result = super().verify(svcname, after_stop)
        if result.avail is Avail.UP:
            started_flag.set_started(self._root, svcname)
        elif result.avail is Avail.DOWN:
            if self._urgent_stop_flag(svcname).exists():
                return ProbeResult(
                    Avail.MIXED, "no stop through the agent has succeeded since the lease ended"
                )
            started_flag.clear_started(self._root, svcname)
            self._forget_start(svcname)
        return result

    def _status_to_verify(self, service: Service, after_stop: bool = False) -> ServiceStatus:
        self._take_charge(service)
        judgement = judge(self.loader(), service, self._agent, is_sought=True, limit_s=VERIFY_PROBE_LIMIT_S)
        if after_stop:  # the kernel's proof follows
            judgement = judgement.without_doubts()
        must_ask = bool(judgement.foreign_rids or judgement.doubted_rids)
        return self._augment(service, self._joined(service.name, judgement, must_ask))

    def status(self, svcname: str) -> ServiceStatus:
        is_busy = self._calls.is_busy(svcname)
        loader = self.loader().with_units(self._round_units)
        service = loader.running(svcname)
        is_started = started_flag.is_started(self._root, svcname)
        if not is_busy:
            if is_started and self._save_changed_file(service):
                service = loader.running(svcname)
            self._take_charge(service)
            self._pin_reservation_key(service)
            end_lockouts(loader, service)
        shorten_hung_checks(self._root, service)
        finished_stops = stop_notes.finished(str(self._root.run), svcname)
        judgement = judge(loader, service, self._agent)
        if is_started and not is_busy and restore_reservations(loader, service, judgement.status):
            judgement = judge(loader, service, self._agent)
        if not is_started:
            judgement = judgement.without_doubts()
        status = self._joined(svcname, judgement, self._needs_agent(service, judgement, is_started))
        is_busy = is_busy or self._calls.is_busy(svcname)  # a resource in transition has not failed
        status = with_stops(status._replace(is_in_action=is_busy), self._root, service, finished_stops)
        if is_started and not is_busy:
            for member in service.enabled:
                found = status.resource(member.rid) if member.rid in judgement.foreign_rids else None
                with contextlib.suppress(*DRIVER_ERRORS):  # the next status tries again
                    if is_known(service, member):
                        member.resource.remind()
                    elif isinstance(member.resource, AgentApplication) and found is not None:
                        member.resource.note_agents_status(found.status)
            status = status.with_resources(CopyOutcome(self._root, svcname).statuses())
        is_idle = not is_busy and not is_started
        return judged(self._augment(service, status), loader, service, is_started, is_idle)

    def _needs_agent(self, service: Service, judgement: Judgement, is_started: bool) -> bool:
        """Tell whether a status must wait for the agent; the daemon has its kept status renewed anyway."""
        if is_started:
            watched = {resource.rid for resource in valid_monitoring(service).resources}
            if judgement.failed_rids & {*watched, *(member.rid for member in service.of_group("fs"))}:
                return False  # a recovery must not wait for an agent that hangs on the same disk
            if judgement.doubted_rids or judgement.foreign_rids & watched:
                return True
        elif judgement.foreign_rids:
            return True
        return self._kept_status(service.name) is None

    def _take_charge(self, service: Service) -> None:
        """Also on a spare node a container must have no restart policy: its engine would start it at boot."""
        is_started = started_flag.is_started(self._root, service.name)
        for member in moving(service.members):
            if (is_started and not member.removed) or isinstance(member.resource, AgentContainer):
                installed_steps.take_charge(member.resource)

    def _joined(self, svcname: str, judgement: Judgement, must_ask: bool) -> ServiceStatus:
        self._calls.require_agent()
        status = judgement.joined(self._status(svcname) if must_ask else self._kept_status(svcname))
        return status._replace(frozen=self._agent.is_frozen(svcname))

    def _kept_status(self, svcname: str) -> ServiceStatus | None:
        return installed_commands.kept_status(self._agent, svcname)

    def _save_changed_file(self, service: Service) -> bool:
        """Save a running service's new file and return True, if the service runs as that file says."""
        saved_path = saved_config.find(self._root, service.name)
        if saved_path is not None and saved_config.has_same_content(saved_path, service.path):
            return False
        old_sections = (*service.of_group("earlier"), *installed_recovery.removed_resources(service))
        if probe_leftovers(service._replace(members=old_sections), stop_failed=True).avail is not Avail.DOWN:
            return False
        kept = self._kept_status(service.name) or ServiceStatus(())
        well_rids = {resource.rid for resource in kept.resources if resource.status in (Status.UP, Status.NA)}
        if not added_rids(self.loader(), service) <= well_rids:
            return False
        try:
            if file_digest(self.loader().read_config(service.name)) != file_digest(service.config):
                return False
        except HbError:  # a file that cannot be read must not replace the copy
            return False
        saved_config.save_config(self._root, service.name, service.path)
        former_holdings.forget(str(self._root.run), [service.name])
        return True

    def _augment(self, service: Service, status: ServiceStatus) -> ServiceStatus:
        """Add what the daemon watches, and note the holdings: a volume's file or a host name may change."""
        in_file = service._replace(members=tuple(member for member in service.members if not member.removed))
        watched = valid_monitoring(in_file).resources
        with contextlib.suppress(HbError):  # the status reports a silent manager
            watched = valid_monitoring(in_file, query_managers=True).resources
        rids = {resource.rid for resource in watched}
        status = status.with_resources(it._replace(is_restarted=it.rid in rids) for it in status.resources)
        use = ExternalUse.of_service(service)
        if started_flag.is_started(self._root, service.name):
            former_holdings.record(str(self._root.run), service.name, _exclusive(use.holdings))
        return use.extend_status(status, self._root, service.name)

    def _status(self, svcname: str) -> ServiceStatus:
        """Return the agent's refreshed status; raises NoStatus."""
        argv = self._agent.status_argv(svcname)
        result = installed_commands.run_query(self._agent, self._run_query, svcname, argv)
        return installed_commands.parse_status(svcname, result.stdout, result.stderr)


def _stop_at_once(service: Service, times: StopTimes) -> bool:
    """Release a service before the agent is called; tell whether nothing is left for the agent to do."""
    if AGENTS_WORK in file_holdings(service):
        return False
    members = moving(service.members)
    sections = (member for member in members if not isinstance(member.resource, AgentVolume))
    is_all_ours = all(member.group == "earlier" or is_known(service, member) for member in sections)
    return installed_recovery.stop_without_agent(members, times, with_triggers=is_all_ours) and is_all_ours


def _exclusive(holdings: Iterable[Holding]) -> list[Holding]:
    """Return the disks and addresses; an address has no interface here."""
    return [identity_of(holding) for holding in holdings if holding.kind in _EXCLUSIVE_KINDS]


def _is_dead_container(service: Service, member: ServiceResource) -> bool:
    """The agent may have to give a container an address at each start."""
    has_plain_addresses = all(is_known(service, it) for it in service.enabled if it.rid.startswith("ip#"))
    resource = member.resource
    is_plain = has_plain_addresses and is_known(service, member)
    return is_plain and isinstance(resource, AgentContainer) and resource.has_died

"""All services of one node, as the daemon's runner calls them: the one way in.

A line of the `services` file whose script is a link `SVC.cluster` to svcmgr, or whose name has a service's
file, goes through the agent that drives this node; any other is driven by scripts alone (`script_services`).
That file also decides the order of services, which is the order on the wire of OpenHA. Runs in: the runner
process and the workers it forks; commands.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from pathlib import Path

from opensvc_hb.agent.adapters import script_services
from opensvc_hb.agent.adapters.agent import Agent
from opensvc_hb.agent.adapters.check_script import FENCE_S, check_script_of, find_check_script, run_check
from opensvc_hb.agent.adapters.comparison_round import run_comparisons
from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.no_agent import NoAgent
from opensvc_hb.agent.adapters.script_services import ScriptService
from opensvc_hb.agent.adapters.unobeyed_keywords import failover_notices
from opensvc_hb.agent.config.script_lines import find_script_service, has_svc_file
from opensvc_hb.agent.config.sections import read_setting
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.run_tool import run as run_tool
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.service.holdings import (
    LOOKUP_LIMIT_S,
    QUICK_LOOKUP_S,
    run_limited,
)
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.mount_points import forget_removed_services
from opensvc_hb.agent.sync.move_copy import forget_last_copy
from opensvc_hb.core.model.config import NO_MONITORING
from opensvc_hb.core.model.effects import NOTICE_S, DataCopy
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.linux.managers.unit_drop_ins import DiskBlock, DropIns
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.storage.disks import multipath_devices
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.storage.queueing import Queues, maps_of
from opensvc_hb.linux.storage.system_mounts import system_mounts
from opensvc_hb.linux.tracking import busy, started_flag
from opensvc_hb.linux.tracking.mount_blocks import blocking_conditions
from opensvc_hb.linux.tracking.stale_mounts import StaleMounts
from opensvc_hb.node.finding.file_errors import (
    concerned_services,
    file_error,
    located_errors,
    raised_errors,
)
from opensvc_hb.node.finding.record import ERROR, Finding
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.ownership import (
    UNIT_KINDS,
    UNKNOWN_HOLDING,
    WHOLE_SCRIPT,
    Holding,
    HoldingKind,
    names_of,
)
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import ServiceLine, linked_service, read_checked, services_path
from opensvc_hb.parsing.ini import DEFAULT


def select_agent(root: Root, node: str, loader: Loader) -> Agent:
    agent_choice = choose_agent(root)
    if agent_choice.active is not None:
        return InstalledAdapter(root, node, agent_choice.active)
    if agent_choice.driver is Driver.NONE:
        return NoAgent(loader, agent_choice.reason, agent_choice.is_gone)
    return EmbeddedAgent(root, node, loader)


# Without addresses the next node only forks, and reads the files. Only a worker's first stop waits for that.
PREFETCH_WAIT_S = 0.04


class NodeAdapter:
    """All services of one node, for the daemon's runner."""

    def __init__(self, root: Root, node: str, loader: Loader | None = None) -> None:
        self._root = root
        self._node = node
        self._loader = Loader(root, node) if loader is None else loader
        self._agent = select_agent(root, node, self._loader)
        self._has_given_notice = False
        self.is_kept = False  # True if the last start left this worker process reusable

    def declare(self, at_once: bool = False) -> Declarations:
        """Return the declarations in the order of the services file; unlisted services come last."""
        lookup_s = QUICK_LOOKUP_S if at_once else LOOKUP_LIMIT_S
        errors = self._unusable_agent_errors()
        if errors and self._agent.drives_services:  # a new agent has replaced the one in use
            raise HbError("\n".join(error.line for error in errors))
        of_agent = self._agent.declare(lookup_s)
        ordered = self._join_services_file(of_agent)
        errors += of_agent.findings
        errors += ordered.findings
        return Declarations(
            self._with_script_holdings(ordered.services, lookup_s), tuple(errors), of_agent.disabled
        )

    def _unusable_agent_errors(self) -> list[Finding]:
        choice = choose_agent(self._root)
        if choice.driver is not Driver.NONE or choice.agent is None:
            return []
        notices = failover_notices(self._root, choice.reason)
        return [
            file_error(notice.path, str(notice), [Path(notice.path).stem], notice.line) for notice in notices
        ]

    def _join_services_file(self, of_agent: Declarations) -> Declarations:
        """Return the services of that file and then the agent's other ones, with the errors of that file."""
        ordered: dict[str, Declaration] = {}
        service_lines, line_errors, _ = read_checked(services_path(self._root))
        errors = located_errors(line_errors)
        by_hb_name = {declaration.name: declaration for declaration in of_agent.services}
        by_svcname = {declaration.svcname: declaration for declaration in of_agent.services}
        for line in service_lines:
            try:
                declaration = self._declare_line(line, by_hb_name, by_svcname)
            except HbError as error:
                svcname = linked_service(line.script) or line.name
                errors += raised_errors(error, svcname, [svcname])
                declaration = by_hb_name.get(line.name)
            if declaration is not None:
                may_fence = self._agent.leaves_fencing_to_daemon(declaration.svcname)
                if declaration.file and check_script_of(line, may_fence):
                    declaration = replace(declaration, start_limit_s=declaration.start_limit_s + FENCE_S)
                ordered[line.name] = declaration
                by_svcname[declaration.svcname] = declaration
        for name, declaration in by_hb_name.items():
            ordered.setdefault(name, declaration)
        return Declarations(tuple(ordered.values()), tuple(errors))

    def _with_script_holdings(
        self, services: Sequence[Declaration], limit_s: float
    ) -> tuple[Declaration, ...]:
        """Add the holdings of the script-driven services, as far as they are found in time."""
        by_name = {service.name: service for service in services}
        lookups = {}
        for name, service in by_name.items():
            if service.holds == (WHOLE_SCRIPT, UNKNOWN_HOLDING):
                lookups[name] = partial(self._script_use, name)
        for name, use in run_limited(lookups, limit_s).items():
            by_name[name] = replace(by_name[name], holds=use.holdings)
        return tuple(by_name.values())

    def _script_use(self, svcname: str) -> ExternalUse:
        """Return what belongs to a service of scripts alone; raises HbError."""
        line = find_script_service(self._root, svcname)
        if line is not None:
            return script_services.script_use(self._root, line.script)
        return ExternalUse((), {})

    def keep_units(self, declarations: Declarations) -> tuple[Finding, ...]:
        """Keep systemd and the agent's own commands from using what the services hold; return the errors."""
        errors = self._write_drop_ins(declarations)
        try:
            forget_removed_services(self._root)
        except OSError as error:
            subject = "a boot would remove the empty mount points of a former service"
            errors += (Finding.of("configuration-error/service", ERROR, subject=subject, reason=error),)
        try:
            self._agent.guard(declarations)
        except OSError as error:
            subject = "the agent's other services may use the disks and addresses of the cluster"
            errors += (Finding.of("configuration-error/service", ERROR, subject=subject, reason=error),)
        return errors

    def _write_drop_ins(self, declarations: Declarations) -> tuple[Finding, ...]:
        """Write the drop-ins that let only the cluster start the services' units; return any error."""
        if self._root.top != Path("/") or not Path("/run/systemd/system").is_dir():
            return ()
        owners = {}
        self_restarting: set[str] = set()
        for service in declarations.services:
            self_restarting.update(service.self_restarting)
            for held in service.holds:
                if held.kind in UNIT_KINDS:
                    owners[held] = service.svcname
        units = {held.name for held in owners if held.kind is HoldingKind.UNIT}
        owners = {
            held: name
            for held, name in owners.items()
            if held.kind is HoldingKind.UNIT or held.name not in units
        }
        blocks = self._disk_blocks(declarations)
        try:
            are_units_known = partial(self.are_units_known, declarations)
            DropIns(str(self._root.run), run_tool).sync(owners, are_units_known, self_restarting, blocks)
        except (HbError, OSError) as error:
            names = {*units_of(owners), *(block.unit for block in blocks)}
            subject = f"others than the cluster may start {', '.join(sorted(names))}"
            return (Finding.of("configuration-error/service", ERROR, subject=subject, reason=error),)
        return ()

    def _disk_blocks(self, declarations: Declarations) -> list[DiskBlock]:
        system = list(system_mounts(self._root.top))
        mount_points = frozenset(mount.mount_point for mount in read_mounts())
        blocks = []
        for service in declarations.services:
            for dev, mnt in service.shared_mounts:
                for unit, condition in blocking_conditions(dev, mnt, system, mount_points).items():
                    blocks.append(DiskBlock(unit, service.svcname, condition))
        return blocks

    def are_units_known(self, declarations: Declarations, svcname: str) -> bool:
        """Tell whether the declarations list all units of a service; a removed service has none."""
        for service in declarations.services:
            if service.svcname == svcname:
                return not service.obstacle and UNKNOWN_HOLDING not in service.holds
        if any(svcname in concerned_services(finding) for finding in declarations.findings):
            return False
        return not read_checked(services_path(self._root)).may_name(svcname)

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        """Start the service as the heartbeat does, if `may_begin` agrees; return the exit status.

        `may_begin` is called as late as possible, but before a check script, which may fence the peer.
        """
        self.is_kept = False
        self._queues(svcname).restore()
        line = find_script_service(self._root, svcname)
        if line is not None:
            return self._script_service(line).act("start", may_begin=may_begin)
        refusal = StaleMounts(str(self._root.run)).admit_start(svcname)
        if refusal:
            self._loader.log(svcname).error(refusal)
            return 1
        forget_last_copy(self._root, self._node, svcname)
        may_fence = self._agent.leaves_fencing_to_daemon(svcname)
        check_script = find_check_script(self._root, self._node, svcname, may_fence)
        if check_script:
            if not may_begin():
                return 1
            # Run the check script before taking the service's lock: the script may itself need that lock.
            exit_code = run_check(check_script, svcname, self._root, self._loader.log(svcname))
            if exit_code != 0:
                return exit_code
        exit_status = self._agent.start(svcname, may_begin)
        self.is_kept = not check_script and self._agent.is_kept
        return exit_status

    def note_reason(self, reason: str) -> None:
        self._agent.note_reason(reason)

    def prefetch(self, svcname: str) -> None:
        """Do in advance what a start only reads."""
        if find_script_service(self._root, svcname) is None:
            self._agent.prefetch(svcname)

    def stop(
        self,
        svcname: str,
        at_once: bool = False,
        gives_notice: bool = False,
        grace_s: float | None = None,
        failed_rids: Sequence[str] | None = None,
        copy: DataCopy | None = None,
    ) -> int:
        line = find_script_service(self._root, svcname)
        if line is not None:
            return self._script_service(line).act("stop", at_once=at_once)
        refusal = StaleMounts(str(self._root.run)).stop_refusal(svcname)
        if refusal:
            self._loader.log(svcname).error(refusal)
            return 1
        if gives_notice:
            self._give_notice(svcname)
        is_urgent = at_once or grace_s is not None
        # Any other stop waits for the paths: no node would gain by the loss of the queued data.
        maps = maps_of(self.holdings(svcname)) if (is_urgent or gives_notice) and multipath_devices() else []
        stop = partial(self._agent.stop, svcname, at_once, grace_s)
        if grace_s is not None and failed_rids is not None and not at_once:
            stop = partial(self._agent.stop_after_failure, svcname, grace_s, failed_rids, copy)
        elif copy is not None:
            stop = partial(self._agent.stop_with_copy, svcname, copy, grace_s)
        if not maps:
            return stop()
        with self._queues(svcname).failing_after(0.0 if is_urgent else self._disk_wait_s(svcname), maps):
            return stop()

    def _give_notice(self, svcname: str) -> None:
        """Let the next node prepare while the service runs. Its probe ignores the answers of this node."""
        if names_of(self.holdings(svcname), HoldingKind.ADDRESS):
            time.sleep(NOTICE_S)
        elif not self._has_given_notice:
            time.sleep(PREFETCH_WAIT_S)
            self._has_given_notice = True

    def copy_data(self, svcname: str, copy: DataCopy) -> bool:
        return self._agent.copy_data(svcname, copy)

    def _queues(self, svcname: str) -> Queues:
        return Queues(
            str(self._root.run), run_tool, lambda text: self._agent.loader().log(svcname).warning(text)
        )

    def _disk_wait_s(self, svcname: str) -> float:
        try:
            return float(read_setting(self._agent.loader().read_config(svcname), DEFAULT, "disk_timeout"))
        except HbError:  # the service stops by the copy of its file
            return NO_MONITORING.disk_wait_s

    def holdings(self, svcname: str) -> Sequence[Holding]:
        """Return at least a service's mount points and volume groups; none if its file has an error."""
        try:
            if find_script_service(self._root, svcname) is None:
                return self._agent.holdings(svcname)
            return self._script_use(svcname).holdings
        except HbError:  # the stop action reports this error
            return ()

    def stop_obstacles(self, svcname: str, thaw_wait_s: float = busy.THAW_WAIT_S) -> list[str]:
        holdings = self.holdings(svcname)
        obstacles = busy.stop_obstacles(holdings, thaw_wait_s)
        return [*obstacles, *busy.systemd_obstacles(holdings, run_tool, str(self._root.run), 4 * thaw_wait_s)]

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        """Restart a monitored resource through the agent; script-driven services have none."""
        return self._agent.restart(svcname, rid, attempt, may_begin)

    def prepare(self, svcname: str) -> int:
        return self._agent.prepare(svcname)

    def announce(self, svcname: str) -> int:
        """Announce a service's addresses; those of a script-driven service are unknown and skipped."""
        return 0 if find_script_service(self._root, svcname) is not None else self._agent.announce(svcname)

    def verify(self, svcname: str) -> ProbeResult:
        if find_script_service(self._root, svcname) is None:
            return self._agent.verify(svcname)
        return self._probe_by_flag(svcname)

    def held(self, svcname: str) -> ProbeResult:
        if find_script_service(self._root, svcname) is None:
            return self._agent.held(svcname)
        return self._probe_by_flag(svcname)

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        if find_script_service(self._root, svcname) is None:
            return self._agent.examine(svcname, was_started)
        return ProbeResult(Avail.UP) if was_started else self._probe_by_flag(svcname)

    def round_of(self, svcnames: Sequence[str]) -> AbstractContextManager[None]:
        return self._agent.round_of(svcnames)

    def status(self, svcname: str) -> ServiceStatus:
        self._queues(svcname).restore()
        line = find_script_service(self._root, svcname)
        if line is None:
            return self._agent.status(svcname)
        status = Status.UP if started_flag.is_started(self._root, svcname) else Status.DOWN
        script = ResourceStatus(
            script_services.SCRIPT_RID, status, group="app", type="app", label=line.script
        )
        found = ServiceStatus((script,), svcname, self._node)
        return self._script_use(svcname).extend_status(found, self._root, svcname)

    def compare(self) -> dict[str, object]:
        return run_comparisons(self._agent.loader(is_thorough=True))

    def _probe_by_flag(self, svcname: str) -> ProbeResult:
        if started_flag.is_started(self._root, svcname):
            return ProbeResult(Avail.UP, "its script has started it, and has not stopped it since")
        return self._script_use(svcname).probe_leftovers(self._root, svcname)

    def _script_service(self, line: ServiceLine) -> ScriptService:
        return ScriptService(self._root, line, self._loader.log(line.name))

    def _declare_line(
        self, line: ServiceLine, by_hb_name: Mapping[str, Declaration], by_svcname: Mapping[str, Declaration]
    ) -> Declaration | None:
        """Return a line's declaration, None if not for this node; raises HbError if the files disagree."""
        linked_name = linked_service(line.script)
        svcname = linked_name or line.name
        declared = by_hb_name.get(line.name)
        if declared is not None:
            self._check_consistent(line, linked_name, declared)
            return declared
        if svcname in by_svcname:
            name = by_svcname[svcname].name
            problem_text = f"{svcname} is {name} in the heartbeat: write {name} here, on every node"
            raise self._line_error(line, "service", problem_text)
        if self._node not in line.nodes:
            return None
        if linked_name is None and not has_svc_file(self._root, svcname):
            limits_s = (script_services.START_LIMIT_S, script_services.STOP_LIMIT_S)
            holdings = (WHOLE_SCRIPT, UNKNOWN_HOLDING)
            return Declaration(line.name, line.name, line.nodes, *limits_s, holds=holdings)
        return self._agent.declare_as(svcname, line.name, line.nodes)

    def _check_consistent(self, line: ServiceLine, linked_name: str | None, declared: Declaration) -> None:
        if linked_name is not None and linked_name != declared.svcname:
            problem = f"{line.script} is {linked_name}, but {line.name} is the hb name of {declared.svcname}"
            raise self._line_error(line, "script", problem)
        if declared.nodes[:2] != line.nodes:
            problem = (
                f"{line.primary}, {line.secondary}, but the service's own file, which counts, begins its "
                f"nodes with {', '.join(declared.nodes[:2])}: make them equal"
            )
            raise self._line_error(line, "primary, secondary", problem)

    def _line_error(self, line: ServiceLine, column_name: str, problem_text: str) -> ConfigurationError:
        return ConfigurationError(str(services_path(self._root)), line.line, column_name, problem_text)

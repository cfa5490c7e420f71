"""Lists this node's guards in the order in which a takeover asks them, and tests each.

A guard proves that a silent node is dead or can write nothing: the lease on a disk or in etcd, devices that
power the node off, reserved disks; and the watchdog, for this node. DRBD learns of that proof through our
handler. The check changes nothing that a service uses.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from opensvc_hb.agent.adapters.check_script import check_script_of
from opensvc_hb.agent.disk_watch import HUNG_AFTER_S
from opensvc_hb.agent.resource import Occasion, Severity, Status
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.presence import program_finding
from opensvc_hb.agent.support.daemon_link import ask_daemon
from opensvc_hb.agent.support.parallel import run_forked
from opensvc_hb.cli.hbmgr.check.command import local_declarations
from opensvc_hb.cli.hbmgr.check.guard_handler import HandlerTest, NotTested
from opensvc_hb.cli.hbmgr.check.guard_lease import check_lease, lease_check_limit_s
from opensvc_hb.cli.hbmgr.check.guard_result import GuardResult, GuardVerdict, failed, passed
from opensvc_hb.cli.hbmgr.fence import last_heard_at
from opensvc_hb.core.model.config import Config, LeasePolicy, LinkType, Protocol, Service, TakeoverPolicy
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.advice.settings import has_protection, safety_notes
from opensvc_hb.daemon.configuration.composing import compose_config
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.watchers.fences import devices_of
from opensvc_hb.errors import HbError, NotFound
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.tried import FenceLog, first_level_devices, is_still_heard
from opensvc_hb.fencing.worker import perform
from opensvc_hb.guardian.watchdog import Facts, fits_timeout, read_facts, watchdog_notes
from opensvc_hb.guardian.watchdog_holder import Holder, holder_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import find_agent_service, services_path
from opensvc_hb.node.status_types import NodeStatus

SLACK_S = 2.0  # extra time that a test gets beyond its limit, because this machine may be busy


@dataclass(frozen=True)
class GuardStep:
    """One guard, in the order of a takeover."""

    kind: str  # daemon, lease, device, script, disks, handler or watchdog
    name: str  # the name of this fencing method in the output
    check: Callable[[], GuardResult]  # runs the test
    limit_s: float = 0.0  # how long a takeover waits for this method; 0 if it does not wait


@dataclass(frozen=True)
class GuardContext:
    """What the guards of a node depend on."""

    root: Root
    node: str
    files: ClusterFiles
    config: Config
    status: NodeStatus  # the daemon's status; {} if no daemon answers
    services: tuple[Service, ...]  # the services whose check scripts, reservations and handlers are tested

    @property
    def is_guarded(self) -> bool:
        """Tell whether a guard prevents a service from running twice; a single node needs no guard."""
        return has_protection(self.config)

    @property
    def runs_shared_service(self) -> bool:
        """Tell whether a service runs here that another node may run, by the daemon's report."""
        return any(
            service["instances"].get(self.node, {}).get("state") == State.STARTED.name
            for service in self.status.get("services", {}).values()
            if len(service["nodes"]) > 1
        )

    @property
    def heading(self) -> str | None:
        """A remark about all guards."""
        if len(self.config.nodes) < 2:
            return f"{self.node} is the only node: nobody takes anything over, so there is nothing to guard"
        if not self.is_guarded:
            return f"{safety_notes(self.config)[-1].line}: docs/1-plan/safety.md"
        if self.config.policies.takeover is TakeoverPolicy.ASK:
            return "a person decides first, since takeover = ask in hb.conf: hbmgr start SVC"
        return None


def read_context(root: Root, node: str, requested_names: Sequence[str] | None) -> GuardContext:
    """Read the files of this node, and ask its daemon."""
    # `requested_names` limits the per-service tests to these services; None means all. Raises HbError if a
    # file is invalid, or a service is unknown.
    files = read_cluster_files(root, node, may_be_late=lambda _link: True)
    config = compose_config(node, files, local_declarations(root, node).services)
    services = [service for service in config.services.values() if len(service.nodes) > 1]
    if requested_names is not None:
        all_names: set[str] = set()
        for service in config.services.values():
            all_names.update((service.name, service.svcname))
        unknown_names = [name for name in requested_names if name not in all_names]
        if unknown_names:
            known_names = ", ".join(sorted(config.services)) or "none"
            raise NotFound(f"{', '.join(unknown_names)}: no such service here (have {known_names})")
        services = [service for service in services if {service.name, service.svcname} & set(requested_names)]
    status = ask_daemon(root, {"request": "status"}).get("status", {})
    return GuardContext(root, node, files, config, status, tuple(services))


def guard_steps(context: GuardContext) -> list[GuardStep]:
    """Return the guards in the order of a takeover, with an entry for each kind that is missing."""
    if len(context.config.nodes) < 2:
        return []
    step_builders = (
        *(_daemon_steps, _lease_steps, _device_steps, _script_steps),
        *(_disk_steps, _handler_steps, _watchdog_steps),
    )
    steps: list[GuardStep] = []
    for make_steps in step_builders:
        steps += make_steps(context)
    return steps


def _unconfigured_step(context: GuardContext, kind: str, name: str, hint: str) -> list[GuardStep]:
    """Return the step of a guard that is missing; if all are missing, the heading says so once."""
    step = GuardStep(kind, name, partial(GuardResult, GuardVerdict.ABSENT, hint))
    return [step] if context.is_guarded else []


def _watchdog_steps(context: GuardContext) -> list[GuardStep]:
    device = context.files.settings.watchdog_in_use
    timeout_s = context.config.longest_timeout_s
    if device is None:
        return _unconfigured_step(
            context, "watchdog", "watchdog", "see watchdog in docs/1-plan/how-it-works.md"
        )

    run_check = partial(
        check_watchdog, device, timeout_s, context.root, runs_here=context.runs_shared_service
    )
    return [GuardStep("watchdog", "watchdog", run_check)]


def _daemon_steps(context: GuardContext) -> list[GuardStep]:
    """If the daemon does not answer, return a failing step: without the daemon no service starts."""
    if context.status:
        return []
    problem = "it does not answer, and without it nothing is taken over here"
    run_check = partial(failed, problem, "systemctl start opensvc-hb")
    return [GuardStep("daemon", "the daemon of this node", run_check)]


def _lease_steps(context: GuardContext) -> list[GuardStep]:
    lease_links = context.config.lease_links
    if not lease_links:
        hint = "see docs/1-plan/how-it-works.md, without a shared disk docs/2-setup/witness.md"
        if context.config.policies.lease is LeasePolicy.NO:
            hint = "lease = no in hb.conf"
        elif context.config.protocol is not Protocol.NATIVE:
            hint = f"protocol = {context.config.protocol.value} in hb.conf knows none"
        return _unconfigured_step(context, "lease", "lease", hint)
    if any(link.type is LinkType.ETCD for link in lease_links.values()):
        import opensvc_hb.links.etcd.carrier  # noqa: F401  # import now, outside the timed test
    files = context.files
    limit_s = lease_check_limit_s(context.config)
    credentials = (files.keyring, files.settings.etcd, [finding.line for finding in files.settings.late])
    run_check = partial(check_lease, context.config, *credentials, context.status)
    name = f"lease, {lease_links[context.node].type.value} {lease_links[context.node].device}"
    return [GuardStep("lease", name, partial(_run_with_timeout, limit_s, run_check), limit_s)]


def _run_with_timeout(limit_s: float, run_check: Callable[[], GuardResult]) -> GuardResult:
    """Run a check in its own process, because one that hangs in the kernel cannot be ended here."""

    def timed_check() -> tuple[float, str, str, Sequence[str]]:
        check_began_at = time.monotonic()
        result = run_check()
        return time.monotonic() - check_began_at, result.verdict.value, result.text, result.next_steps

    [forked_result] = run_forked([timed_check], limit_s + SLACK_S)
    if forked_result.problem:
        return failed(forked_result.problem, "see what the kernel says of it: dmesg")
    took_s, verdict, text, next_steps = forked_result.value
    if verdict == GuardVerdict.PASSES.value and took_s > limit_s:
        return failed(f"it answers too late: {text}", "see what else keeps it busy", took_s=took_s)
    return GuardResult(GuardVerdict(verdict), text, tuple(next_steps), took_s)


# -- devices that power the other node off -------------------------------------------------------


def _device_steps(context: GuardContext) -> list[GuardStep]:
    """Return a test step for each fence device of the other nodes, by node and fencing level."""
    services = context.config.services.values()
    devices = devices_of(context.node, context.files.settings.fences, services)
    if not devices:
        hint = "see [fence#N] in docs/2-setup/fencing.md"
        return _unconfigured_step(context, "device", "device that powers off", hint)
    first_level = first_level_devices(devices)
    steps = []
    for device in sorted(devices, key=lambda device: (device.node, device.level)):
        check = partial(_check_device, context, device, device in first_level)
        steps.append(GuardStep("device", device.name, check, _limit_s(device)))
    return steps


def _limit_s(device: Device) -> float:
    """Return the time limit for testing a fence device; 0 for a site's command, which is not run."""
    return 0.0 if device.command else device.within_s


def _check_device(context: GuardContext, device: Device, is_first_level: bool) -> GuardResult:
    """Ask a device whether its node is on, as `hbmgr fence test` does."""
    power_info = perform("check", [device])
    took_s = power_info.took_s
    node = device.node
    if not power_info.is_known:
        text = power_info.failures.get(device.name, power_info.detail)
        location = device.location if device.line else f"[stonith#N] in the file of {device.path}"
        return failed(text, f"see {location}", f"hbmgr fence test {node}", took_s=took_s)
    fence_log = FenceLog(context.root.var)
    read_heard_at = partial(last_heard_at, context.root, node)
    fence_log.record([device], power_info, partial(is_still_heard, read_heard_at))
    if fence_log.fault(device):
        return failed(f"it {fence_log.fault(device)}", f"see {device.location}", took_s=took_s)
    power = "off" if power_info.is_off else "on"
    text = "the command is there" if device.command else f"{node} is {power}"
    finding = fence_log.warning(device, context.config) if is_first_level else None
    if finding is not None and finding.prevents:
        return failed(finding.line, took_s=took_s)
    if finding is not None:
        text += f"; {finding.line}"
    # We suggest no command here, because an operator might run it and power the node off.
    return GuardResult(GuardVerdict.PASSES, text, took_s=took_s)


# -- check scripts of OpenHA, which may refuse a start ---------------------------------------------


def _script_steps(context: GuardContext) -> list[GuardStep]:
    """Return the check scripts that the services file names."""
    path = services_path(context.root)
    line_by_name = {line.name: line for line in context.files.service_lines}
    steps: list[GuardStep] = []
    for service in context.services:
        line = line_by_name.get(service.name) or find_agent_service(path, service.svcname, lambda: "")
        script = check_script_of(line, bool(service.fences)) if line else ""
        if line and script:
            run_check = partial(_check_script, script, f"{path}:{line.line}")
            steps.append(GuardStep("script", f"check script of {service.name}", run_check))
    return steps


def _check_script(script: str, location: str) -> GuardResult:
    """Tell whether a script exists; it is not run, because it may power the other node off."""
    finding = program_finding(script)
    if finding is not None:
        return failed(f"{finding.cause}, so the service would not start here", f"see {location}")
    text = f"{script} is there; it was not tried, since it may switch the other node off"
    return passed(text)


# -- reserved disks ------------------------------------------------------------------------------


def _disk_steps(context: GuardContext) -> list[GuardStep]:
    """Return a test step for each service with SCSI reservations, which a start acquires first."""
    reserving_services = [service for service in context.services if service.reserves]
    if not reserving_services:
        return _unconfigured_step(context, "disks", "reserved disks", "see scsireserv in docs/3-run/disks.md")
    loader = Loader(context.root, context.node)
    steps = []
    for service in reserving_services:
        run_check = partial(_run_with_timeout, HUNG_AFTER_S, partial(check_disks, loader, service.svcname))
        steps.append(GuardStep("disks", f"disks of {service.name}", run_check, HUNG_AFTER_S))
    return steps


def check_disks(loader: Loader, svcname: str) -> GuardResult:
    """Find out who has reserved the disks, and whether this node could reserve them."""
    disk_messages: list[str] = []
    problems: list[str] = []
    try:
        reserved_disks = [member.resource for member in loader.service(svcname).reservations]
    except HbError as error:
        return failed(str(error).splitlines()[0])
    for resource in reserved_disks:
        blockers = [it.text for it in resource.findings(Occasion.ROUND) if it.severity is Severity.ERROR]
        problems += blockers
        if not blockers and resource.status() is not Status.NA:  # n/a: another resource reserves these disks
            disk_messages += resource.messages or [f"{resource.label} is reserved by nobody"]
    if not problems and not disk_messages:
        return failed("none of them is found here", "hbmgr check")
    text = "; ".join(disk_messages) or "they cannot be reserved, so the service would not start here"
    return failed(text, *map(str, problems)) if problems else passed(text)


# -- the handler by which DRBD asks the daemon ---------------------------------------------------


def _handler_steps(context: GuardContext) -> list[GuardStep]:
    """Return a step for each replicated disk of this node."""
    test = HandlerTest(context.root)

    def run_check(resource: str) -> GuardResult:
        if not context.status:
            return GuardResult(GuardVerdict.UNTESTED, "it needs the daemon")
        try:
            return test.check(resource)
        except NotTested as error:
            return GuardResult(GuardVerdict.UNTESTED, str(error))

    return [
        GuardStep("handler", f"DRBD's handler of {resource}", partial(run_check, resource))
        for service in context.services
        if context.node in service.nodes
        for resource in service.replicates
    ]


def check_watchdog(
    device: str,
    timeout_s: float,
    root: Root,
    read_device_facts: Callable[[str], Facts] = read_facts,
    find_holder: Callable[[str, Facts], Holder | None] = holder_of,
    runs_here: bool = False,
) -> GuardResult:
    """Tell whether a watchdog device resets this node in time, and which program has it open."""
    # `runs_here` is True if a service runs on this node; the guardian process should then have the device
    # open.
    if root.top != Path("/"):
        return failed("not used by a node with a root directory of its own (OSVC_ROOT)")
    device_facts = read_device_facts(device)
    holder_process = find_holder(device, device_facts)
    if holder_process is not None and not holder_process.is_guardian:
        return failed(holder_process.problem(device), holder_process.remedy)
    [watchdog_note] = watchdog_notes(device, timeout_s, device_facts)
    if not fits_timeout(device, timeout_s, device_facts):
        return failed(watchdog_note, "see docs/1-plan/how-it-works.md")
    if holder_process is None and runs_here:
        problem = f"services run here, and the guardian does not have {device} open"
        return failed(problem, f"tail {root.log}/guardian.log")
    if holder_process is None:
        return passed(f"{watchdog_note}; the guardian opens it when a service starts here")
    return passed(f"{watchdog_note}; the guardian has it")

"""Which guards does this node have, in the order in which a takeover asks them, and would each answer now?

A guard proves that a silent node is dead or can write nothing: the lease on a disk or in etcd, devices that
power the node off, reserved disks; and the watchdog, for this node. The check changes nothing.
"""

from __future__ import annotations

import enum
import time
from dataclasses import dataclass
from functools import partial
from typing import Callable, List, Optional, Sequence, Tuple

from opensvc_hb.agent.check_script import check_of_line
from opensvc_hb.agent.daemon_link import ask_daemon
from opensvc_hb.agent.disk_watch import SILENT_S
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.preflight import problem_with
from opensvc_hb.agent.resource import Concern, Status
from opensvc_hb.agent.status.parallel import answer_all
from opensvc_hb.cli.hbmgr.check.command import declared_here, fed_watchdog
from opensvc_hb.cli.hbmgr.check.guard_lease import LookShown, look_at_lease, time_limit_s
from opensvc_hb.cli.hbmgr.check.guard_watchdog import look_at_watchdog
from opensvc_hb.cli.hbmgr.fence import heard_last
from opensvc_hb.cli.hbmgr.status.command import NoSuchService
from opensvc_hb.core.config import Config, LeasePolicy, LinkType, Protocol, Service, TakeoverPolicy
from opensvc_hb.core.states import State
from opensvc_hb.daemon.advice import guard_notes, guards
from opensvc_hb.daemon.configuration.composing import compose
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.fences import devices_of
from opensvc_hb.errors import HbError
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.tried import DeviceTrial, Tried, is_heard_still, used_first
from opensvc_hb.fencing.worker import perform
from opensvc_hb.paths import Root
from opensvc_hb.services_table import find_agent_service, services_path
from opensvc_hb.status_types import NodeStatus

SLACK_S = 2.0  # extra time for the checking process, beyond the guard's limit: this machine may be busy


class GuardVerdict(enum.Enum):
    """The verdict on a guard; the value appears in the text and JSON output."""

    PASSES = "would pass"
    FAILS = "cannot answer"
    ABSENT = "not configured"


@dataclass(frozen=True)
class GuardLook:
    """The result of testing one guard."""

    verdict: GuardVerdict
    said: str  # the test and its outcome, as one line for people
    todo: Tuple[str, ...] = ()  # advice for the operator
    took_s: Optional[float] = None  # the duration of the answer alone, if the test did more than wait for it


@dataclass(frozen=True)
class GuardStep:
    """One guard, in the order of a takeover."""

    kind: str  # daemon, lease, device, script, disks or watchdog
    name: str  # the guard's name in the output
    look: Callable[[], GuardLook]  # tests the guard
    limit_s: float = 0.0  # the guard's time limit; 0 if a takeover does not wait for it


@dataclass(frozen=True)
class GuardContext:
    """What the guards of a node depend on."""

    place: Root
    node: str
    files: ClusterFiles
    config: Config
    status: NodeStatus  # the daemon's status; {} if no daemon answers
    services: Tuple[Service, ...]  # the services whose own guards are tested

    @property
    def is_guarded(self) -> bool:
        """Tell whether a guard prevents a service from running twice; a single node needs no guard."""
        return guards(self.config)

    @property
    def runs_something(self) -> bool:
        """Tell whether a service runs here that another node may run, by the daemon's report."""
        return any(
            service["instances"].get(self.node, {}).get("state") == State.STARTED.name
            for service in self.status.get("services", {}).values()
            if len(service["nodes"]) > 1
        )

    @property
    def heading(self) -> str:
        """A remark about all guards; "" for none."""
        if len(self.config.nodes) < 2:
            return f"{self.node} is the only node: nobody takes anything over, so there is nothing to guard"
        if not self.is_guarded:
            return f"{guard_notes(self.config)[-1]}: docs/safety.md"
        if self.config.policies.takeover is TakeoverPolicy.ASK:
            return "a person decides first, since takeover = ask in hb.conf: hbmgr start SVC"
        return ""


def read_surroundings(place: Root, node: str, wanted: Optional[Sequence[str]]) -> GuardContext:
    """Read the files of this node, and ask its daemon."""
    # `requested`: the services whose own guards are tested; None for all. Raises HbError if a file is
    # invalid, or a service is unknown.
    files = read_cluster_files(place, node, may_be_late=lambda _link: True)
    config = compose(node, files, declared_here(place, node).services)
    services = [service for service in config.services.values() if len(service.nodes) > 1]
    if wanted is not None:
        names = {name for service in config.services.values() for name in (service.name, service.svcname)}
        strangers = [name for name in wanted if name not in names]
        if strangers:
            have = ", ".join(sorted(config.services)) or "none"
            raise NoSuchService(f"{', '.join(strangers)}: no such service here (have {have})")
        services = [service for service in services if {service.name, service.svcname} & set(wanted)]
    status = ask_daemon(place, {"request": "status"}).get("status", {})
    return GuardContext(place, node, files, config, status, tuple(services))


def guards_of(around: GuardContext) -> List[GuardStep]:
    """Return the guards in the order of a takeover, with an entry for each kind that is missing."""
    if len(around.config.nodes) < 2:
        return []
    kinds = (_daemon, _lease, _devices, _scripts, _disks, _watchdog)
    return [step for steps_of in kinds for step in steps_of(around)]


def _absent(around: GuardContext, kind: str, name: str, how: str) -> List[GuardStep]:
    """Return the step of a guard that is missing; if all are missing, the heading says so once."""
    return [GuardStep(kind, name, partial(GuardLook, GuardVerdict.ABSENT, how))] if around.is_guarded else []


def _watchdog(around: GuardContext) -> List[GuardStep]:
    device, timeout_s = fed_watchdog(around.files.settings), around.config.longest_timeout_s
    if not device:
        return _absent(around, "watchdog", "watchdog", "see watchdog in docs/lease.md")

    def look() -> GuardLook:
        is_well, said, todo = look_at_watchdog(
            device, timeout_s, around.place, runs_here=around.runs_something
        )
        return GuardLook(GuardVerdict.PASSES if is_well else GuardVerdict.FAILS, said, todo)

    return [GuardStep("watchdog", "watchdog", look)]


def _daemon(around: GuardContext) -> List[GuardStep]:
    """If the daemon does not answer, return a failing step: without the daemon no service starts."""
    if around.status:
        return []
    what = "it does not answer, and without it nothing is taken over here"
    look = GuardLook(GuardVerdict.FAILS, what, ("systemctl start opensvc-hb",))
    return [GuardStep("daemon", "the daemon of this node", lambda: look)]


def _lease(around: GuardContext) -> List[GuardStep]:
    links = around.config.lease_links
    if not links:
        missing = "see docs/lease.md, without a shared disk docs/vote.md"
        if around.config.policies.lease is LeasePolicy.NO:
            missing = "lease = no in hb.conf"
        elif around.config.protocol is not Protocol.NATIVE:
            missing = f"protocol = {around.config.protocol.value} in hb.conf knows none"
        return _absent(around, "lease", "lease", missing)
    if any(link.type is LinkType.ETCD for link in links.values()):
        import opensvc_hb.links.etcd  # noqa: F401  # its answer is timed, not the loading of this
    files, limit_s = around.files, time_limit_s(around.config)
    let_in = (files.keyring, files.settings.etcd, files.settings.late)
    look = partial(look_at_lease, around.config, *let_in, around.status)
    name = f"lease, {links[around.node].type.value} {links[around.node].device}"
    return [GuardStep("lease", name, partial(_within, limit_s, look), limit_s)]


def _within(limit_s: float, look: Callable[[], LookShown]) -> GuardLook:
    """Run a check in its own process, because one that hangs in the kernel cannot be ended here."""

    def timed() -> Tuple[float, LookShown]:
        began_at = time.monotonic()
        shown = look()
        return time.monotonic() - began_at, shown

    [answer] = answer_all([timed], limit_s + SLACK_S)
    if answer.problem:
        return GuardLook(GuardVerdict.FAILS, answer.problem, ("see what the kernel says of it: dmesg",))
    took_s, (is_well, said, todo) = answer.value
    if is_well and took_s > limit_s:
        return GuardLook(
            GuardVerdict.FAILS, f"it answers too late: {said}", ("see what else keeps it busy",), took_s
        )
    return GuardLook(GuardVerdict.PASSES if is_well else GuardVerdict.FAILS, said, tuple(todo), took_s)


# -- devices that power the other node off -------------------------------------------------------


def _devices(around: GuardContext) -> List[GuardStep]:
    """Return a test step for each fence device of the other nodes, by node and fencing level."""
    services = around.config.services.values()
    devices = devices_of(around.node, around.files.settings.fences, services)
    if not devices:
        return _absent(around, "device", "device that powers off", "see [fence#N] in docs/fencing.md")
    first = used_first(devices)
    return [
        GuardStep("device", one.name, partial(_look_at_device, around, one, one in first), _limit_s(one))
        for one in sorted(devices, key=lambda one: (one.node, one.level))
    ]


def _limit_s(device: Device) -> float:
    """Return the time limit for testing a fence device; 0 for a site's command, which is not run."""
    return 0.0 if device.command else device.within_s


def _look_at_device(around: GuardContext, device: Device, is_first: bool) -> GuardLook:
    """Ask a device whether its node is on, as `hbmgr fence test` does."""
    power = perform("check", [device])
    took_s = power.took_s
    node, said = device.node, power.detail.replace(f"{device.name} says that it is", f"{device.node} is")
    for known in (
        f"{device.name}: ",
        f"{device.place}: {device.section}: ",
        f"{device.place}: {device.section}.",
    ):
        said = said.replace(known, "")
    if not power.is_known:
        place = device.place if device.line else f"[stonith#N] in the file of {device.path}"
        return GuardLook(GuardVerdict.FAILS, said, (f"see {place}", f"hbmgr fence test {node}"), took_s)
    tried = Tried(around.place.var)
    tried.heed([device], power, partial(is_heard_still, partial(heard_last, around.place, node)))
    if tried.lie(device):
        return GuardLook(GuardVerdict.FAILS, f"it {tried.lie(device)}", (f"see {device.place}",), took_s)
    said = "the command is there" if device.command else said
    trial = tried.trial(device, around.config) if is_first else DeviceTrial("", is_bad=False)
    if trial.is_bad:
        return GuardLook(GuardVerdict.FAILS, trial.text, took_s=took_s)
    # No command is suggested here: somebody would type it, and power the node off.
    return GuardLook(GuardVerdict.PASSES, "; ".join(filter(None, (said, trial.text))), took_s=took_s)


# -- check scripts of OpenHA, which may refuse a start ---------------------------------------------


def _scripts(around: GuardContext) -> List[GuardStep]:
    """Return the check scripts that the services file names."""
    path = services_path(around.place)
    named = {line.name: line for line in around.files.service_lines}
    found: List[GuardStep] = []
    for service in around.services:
        line = named.get(service.name) or find_agent_service(path, service.svcname, lambda: "")
        script = check_of_line(line, bool(service.fences)) if line else ""
        if line and script:
            look = partial(_look_at_script, script, f"{path}:{line.line}")
            found.append(GuardStep("script", f"check script of {service.name}", look))
    return found


def _look_at_script(script: str, place: str) -> GuardLook:
    """Tell whether a script exists; it is not run, because it may power the other node off."""
    problem = problem_with(script)
    if problem:
        return GuardLook(
            GuardVerdict.FAILS, f"{script} {problem}, so the service would not start here", (f"see {place}",)
        )
    return GuardLook(
        GuardVerdict.PASSES, f"{script} is there; it was not tried, since it may switch the other node off"
    )


# -- reserved disks ------------------------------------------------------------------------------


def _disks(around: GuardContext) -> List[GuardStep]:
    """Return a test step for each service with SCSI reservations, which a start acquires first."""
    reserving = [service for service in around.services if service.reserves]
    if not reserving:
        return _absent(around, "disks", "reserved disks", "see scsireserv in docs/disks.md")
    loader = Loader(around.place, around.node)
    return [
        GuardStep(
            "disks",
            f"disks of {service.name}",
            partial(_within, SILENT_S, partial(look_at_disks, loader, service.svcname)),
            SILENT_S,
        )
        for service in reserving
    ]


def look_at_disks(loader: Loader, svcname: str) -> LookShown:
    """Find out who has reserved the disks, and whether this node could reserve them."""
    said: List[str] = []
    todo: List[str] = []
    try:
        reserving = [member.resource for member in loader.service(svcname).reservations]
    except HbError as error:
        return LookShown(False, str(error).splitlines()[0], ())
    for resource in reserving:
        concerns = resource.concerns()
        prevented = [text for text in concerns if isinstance(text, Concern) and text.prevents]
        todo += prevented
        if not prevented and resource.status() is not Status.NA:  # n/a: it is on another resource's disks
            said += resource.messages or [f"{resource.label} is reserved by nobody"]
    if not todo and not said:
        return LookShown(False, "none of them is found here", ("hbmgr check",))
    text = "; ".join(said) or "they cannot be reserved, so the service would not start here"
    return LookShown(not todo, text, tuple(str(text) for text in todo))

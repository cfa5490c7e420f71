"""Is the configuration valid? All errors are reported at once, each with file and line."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field
from typing import Iterable, Iterator, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent.daemon_link import ask_daemon, compare_nodes
from opensvc_hb.agent.declared import Declaration, Declarations
from opensvc_hb.agent.service_file.names import strange_files
from opensvc_hb.agent.unobeyed import unobeyed
from opensvc_hb.cli.hbmgr.agent_driver import is_ours
from opensvc_hb.cli.hbmgr.check.exposure import exposures
from opensvc_hb.cli.hbmgr.check.heartbeat_disks import disk_obstacles
from opensvc_hb.cli.hbmgr.check.slow_stops import slow_stops
from opensvc_hb.cli.hbmgr.check.timeout_advice import fitting
from opensvc_hb.cli.hbmgr.drill import last_moves
from opensvc_hb.cli.hbmgr.drop_in import runs_here
from opensvc_hb.cli.hbmgr.text import takeover_notes, verdict
from opensvc_hb.client import is_locked
from opensvc_hb.core.config import Config, LinkType, ResetKind, Service
from opensvc_hb.daemon.advice import lasting_notes
from opensvc_hb.daemon.configuration.composing import compose, left_out, too_much
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.failure_forecast import Grade, grade
from opensvc_hb.daemon.fences import devices_of
from opensvc_hb.daemon.node_health import room_problem
from opensvc_hb.daemon.notifications.obstacles import obstacles_to_telling
from opensvc_hb.daemon.openha.beside import openha_beside, running_programs
from opensvc_hb.daemon.pause_cost import pause_notes
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, HbError
from opensvc_hb.fencing.agent_metadata import misconfigured
from opensvc_hb.fencing.device import can_be_asked
from opensvc_hb.fencing.tried import Tried, used_first
from opensvc_hb.guardian.watchdog import read_facts, resets_in_time, watchdog_notes
from opensvc_hb.installed_agent import Driver, choose
from opensvc_hb.ownership import WHOLE_SCRIPT
from opensvc_hb.paths import Root
from opensvc_hb.printable import one_for_each_file
from opensvc_hb.services_table import ServiceLine, services_path
from opensvc_hb.status_types import NodeStatus, runs_on

# Errors shown per file: whoever fixes the file needs several, but a web page saved by mistake has hundreds.
LINES_OF_A_FILE = 10


@dataclass(frozen=True)
class Findings:
    """What a check found."""

    errors: Tuple[str, ...]  # errors in the configuration, one line each
    notes: Tuple[str, ...]  # about things that are accepted, but worth knowing
    summary: str  # what was checked
    obstacles: Tuple[str, ...] = ()  # problems that would fail a takeover although the configuration is valid
    # the services' guards and the outcome of each failure; None if unknown
    grade: Optional[Grade] = None
    services: Mapping[str, str] = field(default_factory=dict)  # svcnames by hb name
    hints: Tuple[str, ...] = ()  # the notes that name a line to change
    warnings: Tuple[str, ...] = ()  # the notes about data that will not move, and nodes that differ
    caveats: Tuple[str, ...] = ()  # those of the notes that say why a takeover may not happen now


def check_files(place: Root, node: str, with_machine: bool) -> Findings:
    """Check the cluster's and the services' files; `with_machine` also checks this node against them."""
    return _Check(place, node, with_machine).findings()


class _Check:
    """One check. Its lines are shown in the order in which they are found."""

    def __init__(self, place: Root, node: str, with_machine: bool) -> None:
        self._place = place
        self._node = node
        self._with_machine = with_machine
        self._errors: List[str] = []
        self._obstacles: List[str] = []
        self._notes: List[str] = []
        self._shown: List[str] = []  # the notes of resources that are hints
        # Prefixes of the errors in the cluster's files, which the readers of the services repeat.
        self._told: Tuple[str, ...] = ()
        self._caveats: List[str] = []
        self._grade: Optional[Grade] = None
        self._choice = choose(place)

    def findings(self) -> Findings:
        files = self._read_files()
        declared = declared_here(self._place, self._node)
        said = (*self._errors, *self._notes)
        self._errors += [
            error
            for error in one_for_each_file(declared.errors, LINES_OF_A_FILE)
            if error not in said and not error.startswith(self._told)
        ]
        if files is not None:
            self._judge(files, declared.services)
        if self._with_machine:
            self._look_at_node(declared.disabled)
        hints = (*self._caveats, *self._shown, *self._unobeyed(), *self._hints())
        compared = compare_nodes(self._place) if self._with_machine else {}
        self._obstacles += [f"{name}: {text}" for name, _node, text in compared.get("errors", ())]
        warnings = tuple(f"{name}: {text}" for name, _node, text in compared.get("warnings", ()))
        warnings += (
            tuple(cannot_stop(self._place, self._node, declared.services)) if self._with_machine else ()
        )
        self._notes += [*warnings, *self._caveats]
        links, count = len(files.links) if files else 0, len(declared.services)
        return Findings(
            errors=tuple(self._errors),
            notes=tuple(self._notes),
            summary=f"{self._node} with {links} links and {count} service{'' if count == 1 else 's'}",
            obstacles=tuple(self._obstacles),
            grade=self._grade,
            services={declaration.name: declaration.svcname for declaration in declared.services},
            hints=hints,
            warnings=warnings,
            caveats=tuple(self._caveats),
        )

    def _read_files(self) -> Optional[ClusterFiles]:
        """Read the cluster's files; None if they are wrong."""
        files = None
        try:
            files = read_cluster_files(self._place, self._node, self._with_machine)
            # the daemon tolerates contradictions, but a check reports them as errors
            self._errors += files.settings.contradictions
            self._notes += [note for note in files.notes if note not in self._errors]
        except ConfigurationErrors as found:
            self._errors += str(found).splitlines()
            self._told = tuple(f"{error.path}:" for error in found.errors)
        self._notes += map(str, strange_files(self._place))
        return files

    def _judge(self, files: ClusterFiles, services: Tuple[Declaration, ...]) -> None:
        """Check the configuration as a whole and, if requested, this machine against it."""
        self._errors += left_out(files, services)
        config = compose(self._node, files, services)
        self._errors += map(str, too_much(self._place, files, config))
        self._notes += lasting_notes(config)
        if not self._with_machine:
            return
        self._notes += pause_notes(config)
        self._notes += slow_stops(self._place, config, {one.svcname: one.holds for one in services})
        self._obstacles += undeclared(self._place, self._node, services)
        self._notes += fitting(self._place, config)
        self._notes += last_moves(self._place, config.services)
        device = fed_watchdog(files.settings)
        watchdog = (device, config.longest_timeout_s, read_facts(device))
        self._notes += watchdog_notes(*watchdog)
        can_ask = can_be_asked(devices_of(self._node, files.settings.fences, config.services.values()))
        self._grade = grade(config, resets_in_time(*watchdog), can_ask)
        self._notes += exposures(self._place, files.settings, files.service_lines)
        svcnames = {name: service.svcname for name, service in config.services.items()}
        self._obstacles += missing_scripts(self._place, files.service_lines, svcnames)
        self._obstacles += obstacles_to_telling(files.settings)
        self._ask_etcd(files)
        self._obstacles += disk_obstacles(self._place, files, self._node)
        self._judge_fences(files.settings, services, config)
        self._obstacles += not_fenced(self._place, files.settings, config)
        self._obstacles += unproven(config)

    def _ask_etcd(self, files: ClusterFiles) -> None:
        if any(link.type is LinkType.ETCD for link in files.links):
            from opensvc_hb.links.etcd_check import addresses_here, check_etcd

            vote = check_etcd(files.links, self._node, files.settings.etcd, addresses_here())
            self._obstacles += vote.obstacles
            self._notes += vote.notes

    def _judge_fences(self, settings: Settings, services: Tuple[Service, ...], config: Config) -> None:
        """Report devices that could not power a node off, or were never tested."""
        is_embedded = self._choice.driver is Driver.EMBEDDED
        fences = (*settings.fences, *(devices_of(self._node, (), services) if is_embedded else ()))
        others = used_first([fence for fence in fences if fence.node != self._node])
        for fence in fences:
            wrong = misconfigured(fence)
            self._obstacles += [line for line in wrong if line not in self._errors]
            trial = Tried(self._place.var).trial(fence, config) if fence in others and not wrong else None
            if trial is not None and trial.text:
                trials = self._obstacles if trial.is_bad else self._notes
                trials.append(f"{fence.place}: {fence.section}: {trial.text}")

    def _look_at_node(self, disabled: Iterable[str]) -> None:
        """Report missing prerequisites, problems known to the daemon, and programs that interfere."""
        if self._choice.driver is Driver.EMBEDDED:
            from opensvc_hb.agent.loader import Loader
            from opensvc_hb.agent.preflight import concerns_here

            for finding in concerns_here(Loader(self._place, self._node)):
                (self._obstacles if finding.prevents else self._notes).append(finding.text)
                self._shown += [finding.text] if finding.is_hint else []
        status = ask_daemon(self._place, {"request": "status"}).get("status", {})
        self._obstacles += ailing(self._place, status)
        self._obstacles += takeover_obstacles(status)
        self._caveats = caveats(status)
        why = "its file disables it, or its heartbeat: it is not taken over here"
        self._notes += [f"{svcname}: {why}" for svcname in disabled]
        has_daemon = is_locked(str(self._place.lock))
        self._obstacles += [it.line for it in openha_beside(self._place, running_programs(), has_daemon)]
        self._obstacles += left_out_at_a_boot(self._place)
        for name in (path.stem for path in self._place.var.glob("hb/adding/*.plan")):
            self._obstacles.append(f"{name}: hbmgr add has not finished; to continue it: hbmgr add {name}")

    def _unobeyed(self) -> List[str]:
        """Return the lines of services' files that are not obeyed, unless they are errors already."""
        found = unobeyed(self._place, self._choice.driving) if self._choice.driver is not Driver.NONE else ()
        wrong = {error.partition(" ")[0] for error in self._errors}
        hints = [str(each) for each in found if f"{each.path}:{each.line}:" not in wrong]
        self._notes += hints
        return hints

    def _hints(self) -> Tuple[str, ...]:
        """Return the lines of services' files that an installed agent's `edit config` would reject."""
        driving = self._choice.driving
        if driving is None:
            return ()
        from opensvc_hb.agent.installed.sections import refused_by_its_editor

        hints = tuple(refused_by_its_editor(self._place, driving))
        self._notes += hints
        if self._with_machine and not is_ours(driving, self._place):
            self._notes.append(f"{driving.name} does not show the heartbeat: hbmgr agent install")
        return hints


def not_fenced(place: Root, settings: Settings, config: Config) -> List[str]:
    """Report nodes without a fence device in hb.conf, if others have one and no other guard exists."""
    named = {fence.node for fence in settings.fences}
    bare = " and ".join(node for node in config.nodes if node not in named)
    if not named or not bare or config.lease_links or any(s.fences for s in config.services.values()):
        return []
    known = " and ".join(sorted(named))
    return [f"{place.hb}/hb.conf: no [fence#N] switches {bare} off, only {known}: each node needs one"]


def unproven(config: Config) -> List[str]:
    """Report replicated services that cannot be taken over because there is no lease and no fencing."""
    names = ", ".join(config.services[name].svcname for name in config.replicated)
    if not names or config.lease_links or config.fenced >= set(config.peers):
        return []
    what = "with networks alone nothing proves that a silent node is off, and its replicated disks stay there"
    return [f"{names}: {what}: let an etcd decide (docs/vote.md), or have it powered off (docs/fencing.md)"]


def left_out_at_a_boot(place: Root) -> List[str]:
    """Report an ordering cycle of units, because of which systemd may skip the daemon at boot."""
    if not runs_here(place):
        return []
    from opensvc_hb.agent.command import run
    from opensvc_hb.linux.unit_order import circle

    try:
        return [text for text in (circle(run),) if text]
    except HbError:
        return []  # other checks report a systemd that does not answer


def fed_watchdog(settings: Settings) -> str:
    """Return the watchdog device that the guardian feeds, "" for none."""
    feeds = settings.reset in (ResetKind.AUTO, ResetKind.WATCHDOG)
    return settings.watchdog if feeds else ""


def missing_scripts(place: Root, lines: Sequence[ServiceLine], svcnames: Mapping[str, str]) -> List[str]:
    """Report scripts of the services file that cannot be run; `svcnames` maps hb names to the agent's."""
    from opensvc_hb.agent.preflight import problem_with
    from opensvc_hb.agent.script_services import foreign_line

    found = []
    for line in lines:
        scripts = {"script": line.script, "check_script": line.check_script}
        if foreign_line(place, svcnames.get(line.name, line.name)) is None:
            del scripts["script"]  # the agent starts this service
        for column, script in scripts.items():
            problem = problem_with(script)
            if problem:
                what = f"{script} {problem}"
                found.append(str(ConfigurationError(str(services_path(place)), line.line, column, what)))
    return found


def undeclared(place: Root, node: str, services: Sequence[Declaration]) -> Iterator[str]:
    """Yield the alarms of the start scripts and units that the embedded agent does not run."""
    from opensvc_hb.agent.adapter import NodeAdapter

    for one in (one for one in services if WHOLE_SCRIPT in one.holds):
        with contextlib.suppress(HbError):  # the agent's own problem is reported elsewhere
            found = NodeAdapter(place, node).outside_sections(one.svcname)
            yield from (f"{one.svcname}: {rid}: {text}" for rid, text in found.dangers())


def cannot_stop(place: Root, node: str, services: Sequence[Declaration]) -> Iterator[str]:
    """Yield a warning for each service that runs here, and cannot stop."""
    from opensvc_hb.agent.adapter import NodeAdapter
    from opensvc_hb.agent.script_services import foreign_line

    adapter = NodeAdapter(place, node)
    for one in (one for one in services if foreign_line(place, one.svcname) is None):
        yield from (f"{one.svcname}: it cannot move: {it}" for it in adapter.stop_obstacles(one.svcname, 2.0))


def declared_here(place: Root, node: str) -> Declarations:
    """Return the services of this node; a missing agent is reported."""
    from opensvc_hb.agent.adapter import NodeAdapter

    try:
        return NodeAdapter(place, node).declare()
    except HbError as error:
        return Declarations((), tuple(str(error).splitlines()))


def ailing(place: Root, status: NodeStatus) -> List[str]:
    """Report why starts may fail on this node, and which peers report such a problem."""
    why = status.get("ails") or room_problem(place)
    here = [f"services may fail to start here: {why}"] if why else []
    there = [node for node, peer in status.get("peers", {}).items() if peer["ails"]]
    return here + [f"services may fail to start on {node}: see hbmgr check there" for node in there]


def takeover_obstacles(status: NodeStatus) -> Iterator[str]:
    """Report the services that the daemon knows would not be taken over, unless that is intended."""
    for alarm in status.get("alarms", ()):
        if alarm.get("id") in ("peer-lacks-service", "node-not-listed"):
            yield f"{alarm['service']}: {alarm['text']}"
    for name, service in status.get("services", {}).items():
        for node, there in service["instances"].items():
            why, peer = service.get("cannot_start", {}).get(node), status["peers"].get(node)
            is_standby = peer and peer["liveness"] == "alive" and status["node"] in runs_on(service)
            if there["state"] == "STOP_FAILED":
                yield f"{name}: its stop failed on {node}, so no node starts it; there: hbmgr status {name}"
            elif is_standby and why and there["last_heard_state"] not in (None, "FROZEN_STOP"):
                yield f"{name}: nobody could take it now: {why}"


def caveats(status: NodeStatus) -> List[str]:
    """Return why not all is well although a check finds no error; these notes keep the exit status."""
    if not status:
        return ["no daemon answers here, so nothing shows that a takeover would work: hbmgr status"]
    alarms = [f"the daemon reports {verdict(status)[0]}: hbmgr status"] if status["alarms"] else []
    return [*alarms, *takeover_notes(status)]

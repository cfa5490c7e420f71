"""One round of a node: it describes the services that run here, compares itself, and checks itself.

A task that hangs has no result; one that is only slow is awaited. Runs in: a worker of the daemon's runner.
"""

import contextlib
import json
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import Protocol, TypeVar, runtime_checkable

from opensvc_hb.agent.adapters.comparison.differences import NodeComparison
from opensvc_hb.agent.adapters.preflight import CAUSE_CHARS_MAX, round_findings
from opensvc_hb.agent.config.data_copies import trigger_notes
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.resource import Resource, Severity
from opensvc_hb.agent.service.holdings import managed_parts_of, run_limited
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import has_records, is_accepted, local_data_warnings, read_paths
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.service.mount_points import MountPoints, rules_file
from opensvc_hb.agent.service.node_named_data import named_data_findings
from opensvc_hb.agent.service.observation import Declared, Observer
from opensvc_hb.agent.support.lock import is_in_action
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.node_engine import ENGINE
from opensvc_hb.linux.managers.packages import Packages
from opensvc_hb.linux.managers.systemd_unit import paths_of_unit
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.readings import confirmed, one_round
from opensvc_hb.node.comparison_records import (
    Description,
    Remark,
    RoundResults,
    RoundTasks,
    decode_tasks,
    encode_results,
    not_compared,
    undeclared_use,
)
from opensvc_hb.node.finding.checks import check_finding
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import HoldingKind, UsedDisk, names_of
from opensvc_hb.parsing.printable import printable

Result = TypeVar("Result")
STALL_LIMIT_S = 15.0
_NOT_OBSERVED = "its processes were not observed: see whether its file is valid, and its engine answers"


@runtime_checkable
class _Maintained(Protocol):
    """A resource with regular work that is no part of a status: docker as a whole."""

    def maintain(self) -> None: ...


def run_comparisons(loader: Loader) -> dict[str, object]:
    """Do the tasks that the daemon has left in a file, and return the encoded results."""
    tasks = decode_tasks(json.loads((loader.root.run / "hb.comparison").read_text()))
    this_round = _Round(loader, tasks)
    # Observation comes first: the guardian relies on it, and a description may take seconds.
    warnings = this_round.run_each(this_round.observe, tasks.to_describe)
    observed = []
    for svcname in tasks.to_describe:
        observed += [undeclared_use(svcname, text) for text in warnings.get(svcname, [_NOT_OBSERVED])]
    this_round.run_each(this_round.maintain, this_round.with_engine())
    troubles = this_round.run_each(this_round.review_mount_points, this_round.with_mount_points())
    with one_round():
        descriptions = this_round.run_each(this_round.describe, tasks.to_describe)
        differences = this_round.run_each(partial(_confirmed, this_round.compare), tasks.to_compare)
        checked = this_round.run_each(partial(_confirmed, this_round.check), tasks.to_check)
    for svcname in checked.keys() & troubles.keys():
        checked[svcname] = [*checked[svcname], *troubles[svcname]]
    for finding in this_round.unreached_ports:
        if finding.service in checked:
            checked[finding.service] = [*checked[finding.service], finding]
    observed += this_round.local_data
    observed += this_round.data_left_behind()
    times = os.times()
    cpu_s = times.user + times.system + times.children_user + times.children_system
    return encode_results(
        RoundResults(descriptions, differences, checked, observed, cpu_s, this_round.remarks)
    )


def _confirmed(find: Callable[[str], Sequence[Finding]], svcname: str) -> Sequence[Finding]:
    return confirmed(partial(find, svcname), is_failure=bool)


class _Round:
    """The tasks for one service at a time. A service of scripts alone has no file that lists its needs."""

    def __init__(self, loader: Loader, tasks: RoundTasks) -> None:
        self._loader = loader
        self._root = loader.root
        self._tasks = tasks
        units = units_of(chain.from_iterable(tasks.holdings.values()))
        loader.read_units(units)
        self._packages = Packages(loader.run)
        if tasks.to_describe:
            with contextlib.suppress(HbError):  # a description reports the error
                self._packages.read_ahead(path for unit in units for path in paths_of_unit(unit)[:1])
        self._observer = Observer(loader.root, tasks.holdings)
        self._mount_points = {
            svcname: names_of(holdings, HoldingKind.MOUNT_POINT)
            for svcname, holdings in tasks.holdings.items()
        }
        self.local_data: list[Finding] = []  # the data that `describe` has found not to move
        self.unreached_ports: list[Finding] = []  # also found by `describe`
        self.remarks: list[Remark] = []

    def run_each(self, task: Callable[[str], Result], svcnames: Iterable[str]) -> dict[str, Result]:
        results: dict[str, Result] = {}
        for svcname in svcnames:
            results.update(run_limited({svcname: partial(task, svcname)}, STALL_LIMIT_S, waits_for_work=True))
        return results

    def observe(self, svcname: str) -> list[str]:
        if find_script_service(self._root, svcname) is not None:
            return []
        parts = managed_parts_of(self._loader.service(svcname))
        applications = {rid: belongings.declaration for rid, belongings in parts.items()}
        declared = Declared(applications, self._accepted(svcname), self._loader.settings_section)
        return self._observer.observe(svcname, declared, partial(is_in_action, self._root, svcname))

    def _accepted(self, svcname: str) -> tuple[str, ...]:
        return read_paths(
            self._loader.read_config(svcname), self._loader.settings_section, "accept_differences"
        )

    def check(self, svcname: str) -> list[Finding]:
        findings = round_findings(self._loader, svcname)
        return [it.with_facts(reason=printable(it.facts["reason"], CAUSE_CHARS_MAX)) for it in findings]

    def with_engine(self) -> list[str]:
        return [name for name in self._tasks.to_check if ENGINE in self._tasks.holdings.get(name, ())]

    def maintain(self, svcname: str) -> None:
        if is_in_action(self._root, svcname):
            return
        with contextlib.suppress(*DRIVER_ERRORS):  # the status reports a driver's error
            for resource in _moving_resources(self._loader.service(svcname)):
                if isinstance(resource, _Maintained):
                    resource.maintain()

    def with_mount_points(self) -> list[str]:
        svcnames = sorted({*self._tasks.to_check, *self._tasks.to_compare})
        return [
            name for name in svcnames if self._mount_points.get(name) or rules_file(self._root, name).exists()
        ]

    def review_mount_points(self, svcname: str) -> list[Finding]:
        """If the file is invalid, or the jobs cannot be read, the node's check reports that."""
        of_others: list[str] = []
        for other in self._mount_points.keys() - {svcname}:
            of_others += self._mount_points[other]
        mount_points = MountPoints(self._loader, self._loader.service(svcname))
        # Only a round with checks publishes what it has done.
        runs_elsewhere = svcname in self._tasks.to_compare and svcname in self._tasks.to_check
        troubles = mount_points.set_aside(of_others) if runs_elsewhere else []
        troubles += mount_points.review(of_others)
        self.remarks += [Remark(svcname, note) for note in mount_points.rename_notes()]
        accepted = self._accepted(svcname)
        return [
            check_finding(svcname, subject, Severity.WARNING, text)._replace(is_advisory=True)
            for subject, text in troubles
            if not is_accepted(subject, accepted)
        ]

    def describe(self, svcname: str) -> Description:
        try:
            if find_script_service(self._root, svcname) is not None:
                return Description(has_file=False)
            comparison = self._comparison(svcname)
            holdings = self._tasks.holdings.get(svcname, ())
            config = comparison.config
            for text in local_data_warnings(self._root, config, holdings, comparison.section, runs_here=True):
                self.local_data.append(undeclared_use(svcname, text, is_data=True))
            self.local_data += named_data_findings(self._root, config, holdings, comparison.section)
            self.unreached_ports += comparison.unreached_ports()
            self.remarks += [Remark(svcname, note) for note in trigger_notes(config)]
            return replace(comparison.describe(), disks=_note_own_disks(comparison.service))
        except DRIVER_ERRORS as error:  # a driver may raise anything
            return Description(failure=self._failure_text(error))

    def data_left_behind(self) -> list[Finding]:
        """Return the warnings of the services that ran here earlier."""
        absent = [name for name in self._tasks.to_check if name and name not in self._tasks.to_describe]
        svcnames = [name for name in absent if has_records(self._root, name)]
        warnings = self.run_each(self._left_by, svcnames)
        unknown = f"it may have left data on {self._loader.node}: see its file, and {self._root.local_data}"
        observed = []
        for svcname in svcnames:
            observed += [
                undeclared_use(svcname, text, is_data=svcname in warnings)
                for text in warnings.get(svcname, [unknown])
            ]
        return observed

    def _left_by(self, svcname: str) -> list[str]:
        if find_script_service(self._root, svcname) is not None:
            return []
        config = self._loader.read_config(svcname)
        if len(config.nodes) == 1:
            return []
        holdings = self._tasks.holdings.get(svcname, ())
        section = self._loader.settings_section
        return local_data_warnings(self._root, config, holdings, section, runs_here=False)

    def compare(self, svcname: str) -> list[Finding]:
        peer = self._tasks.to_compare[svcname]
        try:
            if find_script_service(self._root, svcname) is not None:
                return []
            self._note_disks(svcname, peer.description.disks)
            return self._comparison(svcname).compare(peer.owner, peer.description)
        except DRIVER_ERRORS as error:  # a driver may raise anything
            return [not_compared(self._failure_text(error))]

    def _note_disks(self, svcname: str, disks: Mapping[str, UsedDisk]) -> None:
        if not disks:
            return
        for resource in _moving_resources(self._loader.service(svcname)):
            if resource.rid in disks:
                resource.note_used_disk(disks[resource.rid])

    def _comparison(self, svcname: str) -> NodeComparison:
        holdings = self._tasks.holdings.get(svcname, ())
        return NodeComparison(self._loader, svcname, holdings, self._tasks.digest_key, self._packages)

    def _failure_text(self, error: BaseException) -> str:
        cause = str(error).partition("\n")[0] if isinstance(error, HbError) else format_fault(error)
        return f"the nodes were not compared: {self._loader.node}: {cause}"


def _note_own_disks(service: Service) -> dict[str, UsedDisk]:
    """Remember and return the disks that a service has mounted here."""
    disks = {}
    for resource in _moving_resources(service):
        disk = resource.used_disk()
        if disk is not None:
            resource.note_used_disk(disk)
            disks[resource.rid] = disk
    return disks


def _moving_resources(service: Service) -> list[Resource]:
    """A standby resource is up on each node, and so has a disk on each."""
    return [member.resource for member in service.enabled if not member.standby]

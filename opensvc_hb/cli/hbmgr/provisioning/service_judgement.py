"""Could this node run a new service? Returns the errors and warnings that `hbmgr add` shows before its plan.

Changes nothing. Called by `service_steps`.
"""

from __future__ import annotations

from pathlib import Path

from opensvc_hb.agent.adapters.declare import find_conflict
from opensvc_hb.agent.adapters.installed_sections import value_of
from opensvc_hb.agent.adapters.preflight import config_text_findings
from opensvc_hb.agent.resource import Names, Occasion, Severity
from opensvc_hb.agent.service import change
from opensvc_hb.agent.service.change import RefusedTextError
from opensvc_hb.agent.service.prerequisites import provided_by
from opensvc_hb.agent.service.presence import Provided
from opensvc_hb.agent.service.relations import ServiceIndex, relation_errors
from opensvc_hb.agent.support.findings import DriverFinding, FindingKind
from opensvc_hb.cli.hbmgr.provisioning import containers, installed
from opensvc_hb.cli.hbmgr.provisioning.application import NewService
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    Judgement,
    Request,
)
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.linux.managers.libvirt_files import disk_devices, disk_files
from opensvc_hb.linux.storage.disks import disk_at, is_friendly_name
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.paths import Root


def judge_service(root: Root, node: str, request: Request) -> Judgement:
    """Validate a new service's file here; return errors, warnings, and whether its application runs."""
    service = NewService(root, node, request)
    if service.agent is not None:
        errors = list(installed.validation_errors(root, service.agent, service.config))
        errors += map(str, relation_errors(ServiceIndex(service.loader), service.config))
        kvm_warning = "fails a start unless the guest answers to ping and to root's ssh, by its name"
        is_kvm = value_of(service.config, "container#1", "type") == "kvm"
        warnings = [f"{service.agent.name} {kvm_warning}"] if is_kvm else []
    else:
        try:
            change.require_valid_config(service.loader, service.name, service.path, service.text)
        except RefusedTextError as refusal:
            return Judgement(tuple(map(str, refusal.errors)))
        errors, warnings = _driver_findings(service, request)
        errors += _further_errors(service, request)
    errors += _missing_devices(service, request.definition)
    warnings += _disk_name_warnings(request.disk)
    runs = not (service.agent and errors) and service.is_running()
    restarts = service.restarts() if runs else ()
    return Judgement(tuple(errors), tuple(warnings), runs, restarts, service.loose_triggers())


def _missing_devices(service: NewService, definition: str) -> list[str]:
    """Report the block devices of a virtual machine that this node lacks, and that no start brings along."""
    if service.agent is None:
        provided = provided_by(service.resources("disk", "fs"))
    else:
        families = {section.partition("#")[0] for section in service.config.file.sections}
        provided = Provided(has_volumes=not families.isdisjoint(("disk", "vg", "drbd")))
    remedy = "connect it to each node, and give the machine a name of it that all nodes have (virsh edit)"
    errors = []
    for device in disk_devices(definition):
        if not Path(device).exists() and not provided.covers(Names.DEVICE, device):
            errors.append(f"the virtual machine's disk {device} does not exist: {remedy}")
    return errors


def _disk_name_warnings(disk: str) -> list[str]:
    found = disk_at(disk)
    if found is not None and is_friendly_name(disk):
        return [f"{disk} may be another disk after a reinstallation: use --disk {found.lasting_path}"]
    facts = device_facts(disk)
    if isinstance(facts, str) or not facts.stable_name:
        return []
    return [f"{disk} may be another disk after a boot: use --disk {facts.stable_name}"]


def _driver_findings(service: NewService, request: Request) -> tuple[list[str], list[str]]:
    """Return the errors and the warnings that the embedded agent's drivers have for a valid file."""
    # The disk will be mounted over a spare node's compose file, so errors in that file do not matter.
    files = [section["file"] for section in service.compose_sections()]
    is_compose_hidden = not request.starts and all(is_below(file, service.mount_points) for file in files)
    # Untracked work, or a tie to another unit, does not prevent a start.
    undeclared = [finding for finding in _dangers(service) if finding.kind is FindingKind.UNDECLARED]
    harmless_causes = {finding.cause for finding in (*undeclared, *_settled_by_add(service, request))}
    errors = []
    warnings = []
    for finding in config_text_findings(service.loader, service.name, service.path, service.text):
        kind = finding.facts.get("kind")
        if kind == FindingKind.SETTLED_BY_ADD.value:
            continue
        if finding.prevents and kind != FindingKind.UNIT_NEED.value:
            if finding.facts["reason"] not in harmless_causes:
                errors.append(finding.line)
        elif not (is_compose_hidden and kind == FindingKind.COMPOSE_FILE.value):
            warnings.append(finding.line)
    return errors, [*warnings, *(finding.text for finding in undeclared)]


def _dangers(service: NewService) -> list[DriverFinding]:
    dangers = []
    for application in service.resources("app", "container"):
        findings = application.findings(Occasion.STATUS)
        dangers += [finding for finding in findings if finding.severity is Severity.DANGER]
    return dangers


def _settled_by_add(service: NewService, request: Request) -> list[DriverFinding]:
    """Return the findings that the steps of `add` will end on this node."""
    application = service.application
    if application is None:
        return []
    settled = []
    # Our start or stop disables each autostart of the application, except podman's restart policies.
    if "podman" not in application.types and (request.starts or service.is_running()):
        settled += _dangers(service)
    if request.definition and not request.starts:  # the virtual machine is defined here later
        settled += application.findings(Occasion.STANDBY)
    return settled


def _further_errors(service: NewService, request: Request) -> list[str]:
    """Return a conflict with another service, and what would make the application differ after its start."""
    errors = []
    conflict = service.service and find_conflict(service.loader, service.service, service.config.file)
    if conflict:
        errors.append(conflict.problem)
    if request.starts:
        errors += containers.for_each_stack(containers.compose_differences, service.compose_sections())
    if service.application is not None and request.definition:
        remedy = f"the disks of {service.application.label} must be where all nodes see them"
        for disk in disk_files(request.definition):
            if not Path(disk).exists() and not is_below(disk, service.mount_points):
                errors.append(f"{disk} does not exist: {remedy}")
    return errors

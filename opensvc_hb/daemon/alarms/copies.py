"""Reports what is wrong with the copies of a service's data, on the node that runs the service. Pure."""

from collections.abc import Iterator

from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.status import CopyReport, ServiceStatus
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.node.finding.record import WARNING, Finding, Fix, command

_KINDS = (
    Finding("data-not-copied", WARNING),
    Finding("copy-conflict", WARNING),
    Finding("copy-incomplete", WARNING),
    Finding("copy-locks-database", WARNING),
    Finding("copy-of-database", WARNING),
)
COPY_FINDINGS = {kind.id: kind for kind in _KINDS}


def copy_alarms(name: str, svcname: str, status: ServiceStatus) -> Iterator[Finding]:
    for finding in _all_alarms(name, svcname, status):
        if finding.id == "copy-conflict" or not status.is_idle:  # a conflict outlasts a stop
            yield finding


def _all_alarms(name: str, svcname: str, status: ServiceStatus) -> Iterator[Finding]:
    findings: dict[tuple[str, ...], Finding] = {}  # several nodes may lack the same
    needed_rids = {copy.rid for copy in status.late_copies if not copy.optional}
    late_rids = {copy.rid for copy in status.late_copies}
    for report in status.copy_reports:
        if report.kind == "data-not-copied/back" and report.rid not in late_rids:
            continue  # this note only explains a copy's warning
        fix = _fix(svcname, report)
        finding_id, _, variant = report.kind.partition("/")
        finding = COPY_FINDINGS[finding_id]._replace(
            service=name, subject=report.rid, fix=fix, variant=variant
        )
        finding = finding.with_facts(svcname=svcname, **report.facts)
        findings.setdefault(finding.key, finding)
    for copy in status.late_copies:
        fix = command("svcmgr", "-s", svcname, "syncnodes", "--force")
        finding = Finding.of(
            "data-not-copied", WARNING, fix, service=name, subject=copy.rid, reason=copy.detail, since=""
        )
        # A driver's note has better words. Users' programs read the key `reason`.
        shown = findings.get(finding.key, finding)
        findings[finding.key] = shown.with_facts(reason=copy.detail)
    for finding in findings.values():
        fails_commands = finding.id == "data-not-copied" and finding.subject in needed_rids
        yield finding._replace(is_advisory=not fails_commands)


def with_possible_fix(alarm: Finding, state: NodeState) -> Finding:
    """Advise no copy while a node is away, because that command would fail."""
    away = [peer.node for peer in listed_peers(state, alarm.service) if peer.liveness is not Liveness.ALIVE]
    if alarm.id != "data-not-copied" or alarm.variant not in ("", "back") or not away:
        return alarm
    return alarm._replace(variant="unheard", fix=None).with_facts(peer=" and ".join(away))


def _fix(svcname: str, report: CopyReport) -> Fix | None:
    """A choice that gives up files has no command to paste."""
    if report.kind in ("copy-conflict", "copy-conflict/deleted"):
        return command("hbmgr", "sync", svcname)
    if report.kind in ("data-not-copied", "data-not-copied/back"):
        return command("svcmgr", "-s", svcname, "syncnodes", "--force")
    if report.kind == "copy-incomplete":
        return command("svcmgr", "-s", svcname, "edit", "config")
    return None

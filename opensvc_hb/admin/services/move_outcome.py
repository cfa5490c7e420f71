"""Reports where a service runs after a failed move, and why it did not start on the other node.

The daemon answers as soon as it knows of the failure. The way back takes a moment longer.
"""

import contextlib
from collections.abc import Callable, Collection, Iterable, Sequence

from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.parted_stacks import has_engine
from opensvc_hb.agent.support.findings import FindingKind
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.node.findings import awaits_retry, finding_lines, findings_of
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.node.status_types import FindingStatus, NodeStatus, ServiceStatus, runs_on, states_of

RETURN_LIMIT_S = 10.0  # after this time the states are shown as they are
ALARM_LIMIT_S = 3.0  # the time for the other node's alarm to arrive
POLL_S = 0.2
_UNDER_WAY = frozenset({"STOPPING", "START_READY", "STARTING"})


def is_bad_compose_file(finding: FindingStatus) -> bool:
    """Tell whether a finding is about a stack that may start on no node once it is stopped."""
    return finding.get("facts", {}).get("kind") == FindingKind.COMPOSE_FILE.value


def is_under_way(service: ServiceStatus) -> bool:
    return not _UNDER_WAY.isdisjoint(states_of(service).values())


def is_started(service: ServiceStatus) -> bool:
    return "STARTED" in states_of(service).values()


def states_text(service: ServiceStatus) -> str:
    return ", ".join(f"{state} on {node}" for node, state in states_of(service).items())


def early_deaths(status: NodeStatus, names: Iterable[str]) -> dict[tuple[str, str], str]:
    """Describe each spare on which one of these services has not stayed up, by service and node."""
    deaths = {}
    for name in names:
        service = status["services"].get(name, {})
        for node, readiness in service.get("readiness", {}).items():
            if awaits_retry(service, node) and states_of(service).get(node) == "STOPPED":
                deaths[name, node] = f"{name}: {readiness['cause']}. After the repair: {readiness['fix']}"
    return deaths


def move_warnings(status: NodeStatus, names: Collection[str]) -> list[str]:
    """Return what a person should know before these services move."""
    findings = [finding for finding in findings_of(status) if finding["service"] in names]
    # The fix of a difference is a sync, which would replace the other node's good settings by untried ones.
    untried = {name for name, service in status["services"].items() if "untried" in service}
    findings = [each for each in findings if each["id"] != "node-unlike" or each["service"] not in untried]
    lines = finding_lines(status, filter(_matters_after_move, findings))
    return [*lines, *early_deaths(status, names).values()]


def _matters_after_move(finding: FindingStatus) -> bool:
    is_local_data = finding["id"] == "undeclared-use" and finding.get("variant") == "data"
    kind = finding.get("facts", {}).get("kind")
    may_start_nowhere = kind in (FindingKind.COMPOSE_FILE.value, FindingKind.LOW_SPACE.value)
    return is_local_data or may_start_nowhere or finding["id"] == "node-unlike"


def failed_start_lines(read_status: Callable[[], NodeStatus], names: Sequence[str] | None) -> list[str]:
    """Await the services whose start has failed on a node; return each cause, and where the service is.

    The order's answer has told of the failure, and an alarm's outlook may be older than the return.
    """
    if not _failed_services(read_status(), names):
        return []
    wait_until(
        lambda: all(map(is_started, _failed_services(read_status(), names).values())), RETURN_LIMIT_S, POLL_S
    )
    wait_until(lambda: bool(_start_alarms(read_status(), names)), ALARM_LIMIT_S, POLL_S)
    status = read_status()
    lines = []
    for alarm in _start_alarms(status, names):
        if alarm["facts"].get("detail"):
            lines.append(f"The cause on {alarm['node']}: {alarm['facts']['detail']}")
    lines = list(dict.fromkeys(lines))
    for name, service in _failed_services(status, names).items():
        if is_started(service):
            fix = f"hbmgr retry {name} && hbmgr switch {name} --to {_failed_nodes(service)[0]}"
            lines.append(f"{name} runs on {runs_on(service)[0]}. After the repair: {fix}")
        else:
            lines.append(f"{name} is {states_text(service)}: see hbmgr status {name}")
    return lines


def _failed_nodes(service: ServiceStatus) -> list[str]:
    return [node for node, state in states_of(service).items() if state == "START_FAILED"]


def unstarted_stack_lines(
    root: Root, read_status: Callable[[], NodeStatus], names: Sequence[str]
) -> list[str]:
    """A start succeeds without some of its independent stacks; return the alarms that follow it at once."""
    services = read_status()["services"]
    watched = [name for name in names if name in services and _has_stacks(root, services[name]["service"])]
    wanted = {(name, "resource-failed") for name in watched}
    for name in names:
        if name in services and has_engine(root, services[name]["service"]):
            wanted.add((name, "resource-danger"))

    def alarms(status: NodeStatus) -> list[FindingStatus]:
        return [finding for finding in findings_of(status) if (finding["service"], finding["id"]) in wanted]

    if not wanted or not wait_until(lambda: bool(alarms(read_status())), ALARM_LIMIT_S, POLL_S):
        return []
    status = read_status()
    return finding_lines(status, alarms(status))


def _has_stacks(root: Root, svcname: str) -> bool:
    with contextlib.suppress(HbError):  # this node may have no valid file of the service
        return any(member.is_independent for member in Loader(root, node_name()).service(svcname).enabled)
    return False


def _failed_services(status: NodeStatus, names: Sequence[str] | None) -> dict[str, ServiceStatus]:
    failed = {}
    for name, service in status["services"].items():
        if (names is None or name in names) and _failed_nodes(service):
            failed[name] = service
    return failed


def _start_alarms(status: NodeStatus, names: Sequence[str] | None) -> list[FindingStatus]:
    failed = _failed_services(status, names)
    findings = [finding for finding in findings_of(status) if finding["service"] in failed]
    return [finding for finding in findings if finding["id"] in ("start-failed", "start-retried")]

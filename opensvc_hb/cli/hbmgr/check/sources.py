"""The sources of findings that only `hbmgr check` runs.

They give advice, ask the agent, or foresee what a running daemon observes by itself. Those that the daemon
runs too are in `daemon/configuration/self_check.py`.
"""

import time
from collections.abc import Collection, Iterable, Iterator, Sequence

from opensvc_hb.agent import run_tool
from opensvc_hb.agent.adapters.declaration import Declaration
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.service.writable_programs import writable_warning
from opensvc_hb.cli.hbmgr.check.slow_stops import longest_stops
from opensvc_hb.cli.hbmgr.installation import incomplete_units, outdated_installation
from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.relations import RelationKind
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.watchers.node_health import unwritable_dir_error
from opensvc_hb.daemon.watchers.silence_history import DISK_AS_NODE, HOUR_S, read_silences, silences_path
from opensvc_hb.linux.tracking import busy
from opensvc_hb.node.finding.record import ADVICE, WARNING, Finding
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import ServiceLine, services_path
from opensvc_hb.node.status_types import NodeStatus

# The shortest timeout that we suggest; the second value applies until a week of heartbeat gaps is recorded.
MIN_TIMEOUT_S = 2.0
FIRST_WEEK_MIN_TIMEOUT_S = 5.0
WEEK_HOURS = 7 * 24
TIMEOUT_CHOICES_S = (2, 3, 4, 5, 7, 10, 15, 20, 30, 45, 60, 90, 120, 180)
STOP_SHARE = 0.15  # the fraction of the timeout that an isolated node has for a clean stop
_THAW_WAIT_S = 2.0
_TURN_WAIT_S = 8.0


def remarks(subject: str, texts: Iterable[object]) -> list[Finding]:
    """Return advice for the remarks of the files' readers, and of other commands."""
    return [Finding.of("advice/remark", ADVICE, subject=subject, reason=text) for text in texts]


def faults(subject: str, errors: Iterable[object]) -> list[Finding]:
    """Return findings for the errors of this node with which another command refuses its work."""
    return [Finding.of("needs-repair/node", WARNING, subject=subject, reason=error) for error in errors]


def relation_warnings(config: Config) -> Iterator[Finding]:
    """Report each relation that keeps a service down if a node dies."""
    for name, relations in config.relations.of.items():
        nodes = set(config.services[name].nodes)
        for kind, other, pin in relations:
            if other not in config.services:
                continue
            other_nodes = {pin} if pin else set(config.services[other].nodes)
            if kind is RelationKind.APART and len(nodes) == 2 and other_nodes & nodes:
                yield Finding.of("hint/apart", ADVICE, service=name, subject=other)
            elif kind is RelationKind.WITH and other_nodes - nodes:
                foreign_nodes = " or ".join(sorted(other_nodes - nodes))
                yield Finding.of("hint/follows", ADVICE, service=name, subject=other, nodes=foreign_nodes)
            elif kind is RelationKind.PARENT and len(other_nodes) == 1 and nodes - other_nodes:
                yield Finding.of("hint/parent", ADVICE, service=name, subject=other, host=min(other_nodes))


def unguarded_replicas(config: Config) -> Iterator[Finding]:
    """Report replicated services that cannot be taken over because there is no lease and no fencing."""
    svcnames = [config.services[name].svcname for name in config.replicated]
    if svcnames and not config.lease_links and not config.fenced >= set(config.peers):
        yield Finding.of("needs-repair/unguarded-replicas", WARNING, subject=", ".join(svcnames))


def missing_metrics_directory(settings: Settings) -> Iterator[Finding]:
    directory = settings.metrics_directory
    if directory is not None and not directory.is_dir():
        yield Finding.of("metrics-outdated/no-directory", WARNING, directory=directory)


def installation_findings(root: Root) -> list[Finding]:
    """Report an installation that is not complete; otherwise, units that lack settings of this release."""
    return list(outdated_installation(root)) or list(incomplete_units(root))


def former_logins(root: Root, members: Sequence[str]) -> list[Finding]:
    """Report each removed node that the logins of `hbmgr setup` still let in."""
    if not root.logins.exists():
        return []
    from opensvc_hb.admin.cluster.revoking import login_peers

    texts = [
        f"{peer} is no longer a member, but can still become root here: hbmgr setup --revoke {peer}"
        for peer in login_peers(root)
        if peer not in members
    ]
    return [finding.as_advisory() for finding in faults("logins", texts)]


def stop_obstacles(root: Root, services: Sequence[Declaration]) -> Iterator[Finding]:
    """Report each service that runs here, and cannot stop."""
    for service in services:
        if find_script_service(root, service.svcname) is not None:
            continue
        obstacles = list(busy.stop_obstacles(service.holds, _THAW_WAIT_S))
        obstacles += busy.systemd_obstacles(service.holds, run_tool.run, str(root.run), _TURN_WAIT_S)
        for obstacle in obstacles:
            finding = Finding.of(
                "needs-repair/cannot-move", WARNING, subject=service.svcname, reason=obstacle
            )
            yield finding.as_advisory()


def degraded_nodes(root: Root, own_node: str, status: NodeStatus) -> dict[str, Finding]:
    """Return a finding for each node on which starts may fail."""
    found = {}
    reason = status.get("ails") or unwritable_dir_error(root)
    if reason:
        found[own_node] = Finding.of("needs-repair/degraded", WARNING, subject=own_node, reason=reason)
    for node, peer in status.get("peers", {}).items():
        if peer["ails"]:
            found[node] = Finding.of("needs-repair/peer-degraded", WARNING, subject=node)
    return found


def disabled_services(svcnames: Collection[str]) -> list[Finding]:
    return [Finding.of("advice/disabled", ADVICE, subject=svcname) for svcname in svcnames]


# -- root's programs that another user can change --------------------------------------------------
# `hbmgr check` asks this for the files that the heartbeat itself runs and reads; the agent checks a service's
# own programs. Findings are only reported, never refused, because some sites want such permissions.


def permission_warnings(root: Root, settings: Settings, lines: Sequence[ServiceLine]) -> Iterator[Finding]:
    """Report all programs that others can change, each with the remedy."""
    for place, path in _programs(root, settings):
        yield from _if_writable(path, place)
    for path in _config_files(root):
        yield from _if_writable(path)
    yield from replaceable_scripts(root, lines)


def replaceable_scripts(root: Root, lines: Sequence[ServiceLine]) -> Iterator[Finding]:
    """Report the scripts in the services file that a user other than root can replace."""
    for line in lines:
        for path in (line.script, line.check_script):
            yield from _if_writable(path, f"{services_path(root)}:{line.line}: {line.name}")


def _if_writable(path: str, place: str = "") -> Iterator[Finding]:
    reason = writable_warning(path)
    if reason is not None:
        yield Finding.of("advice/writable", ADVICE, subject=path, place=place, reason=reason)


def _programs(root: Root, settings: Settings) -> Iterator[tuple[str, str]]:
    """Yield the programs that hb.conf runs as root, each with the place that names it."""
    conf_path = f"{root.hb}/hb.conf"
    if not settings.notify_user:
        yield f"{conf_path}: hb.notify", str(settings.notify or "")
    yield f"{conf_path}: etcd.password_script", settings.etcd.password_script
    for device in settings.fences:
        yield f"{device.location}: {device.section}", device.command
        for option, value in device.options:
            if option.endswith("_script"):
                yield f"{device.location}: {device.section}.{option}", value.partition(" ")[0]


def _config_files(root: Root) -> list[str]:
    """Return the heartbeat's configuration files and the site's own drivers."""
    driver_files = (root.etc / "drivers").rglob("*.py")
    paths = [*root.hb.glob("*"), *(root.hb / "conf.d").glob("*.conf"), *driver_files]
    return sorted(str(path) for path in paths if path.is_file())


# -- the timeout, judged by a month of heartbeats --------------------------------------------------
# A dead node's services are down for the whole timeout. But a live node that stalls for the whole timeout
# loses its services, so the timeout should be several times the longest silence.


def timeout_notes(root: Root, config: Config) -> list[Finding]:
    """Return advice if the timeout is too short for the recorded silences, or needlessly long."""
    hourly_silences = read_silences(silences_path(root))
    timeout_s = config.longest_timeout_s
    if len(hourly_silences) < 24 or len(config.nodes) < 2:
        return []
    max_gap = max(hourly_silences, key=lambda silence: silence.timeout_s)
    time_text = time.strftime("%d %b, %H:00", time.localtime(max_gap.hour * HOUR_S))
    summary = f"{max_gap.node} was silent for {max_gap.seconds:.1f} s on {time_text}"
    if max_gap.node == DISK_AS_NODE:
        summary = (
            f"the shared disk took {max_gap.seconds:.1f} s to write and read a heartbeat area on {time_text}"
        )
    if timeout_s < max_gap.timeout_s:
        return [
            Finding.of(
                "advice/timeout-short",
                ADVICE,
                timeout_s=f"{timeout_s:g}",
                silence=summary,
                advised_s=_round_up(max_gap.timeout_s),
            )
        ]
    longest_stop_s = max(longest_stops(root).values(), default=0.0)
    min_timeout_s = MIN_TIMEOUT_S if len(hourly_silences) >= WEEK_HOURS else FIRST_WEEK_MIN_TIMEOUT_S
    advised_s = _round_up(max(min_timeout_s, max_gap.timeout_s, longest_stop_s / STOP_SHARE))
    is_guarded = bool(config.lease_links) or config.fenced >= set(config.peers)
    if timeout_s < 2 * advised_s or not is_guarded:  # without fencing, a short timeout risks a split brain
        return []
    return [
        Finding.of(
            "advice/timeout-long",
            ADVICE,
            timeout_s=f"{timeout_s:g}",
            advised_s=advised_s,
            gain_s=f"{timeout_s - advised_s:g}",
            hours=len(hourly_silences),
            silent_s=f"{max_gap.seconds:.1f}",
        )
    ]


def _round_up(seconds: float) -> int:
    return next((round_s for round_s in TIMEOUT_CHOICES_S if round_s >= seconds), TIMEOUT_CHOICES_S[-1])

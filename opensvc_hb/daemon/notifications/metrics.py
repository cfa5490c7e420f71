"""Renders this node's status for Prometheus, in its exposition format.

Pure: the document of `hbmgr status --format json` in, text out. `hbmgr metrics` prints it, and the observer
thread keeps it in a file for node_exporter, which serves that also when the daemon has died: then
`opensvc_hb_written_timestamp_seconds` grows old, and an alert says so.

Each node tells of its own instances only, so that sums over the nodes of a cluster are true.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from types import MappingProxyType
from typing import NamedTuple

from opensvc_hb import __version__
from opensvc_hb.node.finding.encoding import decode_status
from opensvc_hb.node.finding.headline import count_alarms
from opensvc_hb.node.findings import LEVELS, WELL, findings_of, verdict_of
from opensvc_hb.node.status_types import UP, LinkStatus, NodeStatus, ServiceStatus, runs_on

FILE_NAME = "opensvc_hb.prom"


class _Sample(NamedTuple):
    """One line of the output."""

    metric: str
    value: float
    labels: Mapping[str, object] = MappingProxyType({})


# In the order of the output.
_METRIC_HELP = {
    "up": "Whether the daemon answered when this was written.",
    "info": "The node and the version of its program.",
    "written_timestamp_seconds": "When this was written; old where the daemon is gone.",
    "started_timestamp_seconds": "When the daemon began.",
    "alarms": "Alarms that this node has found.",
    "cluster_alarms": "Alarms of the cluster, one for each cause, as hbmgr status counts them.",
    "verdict": "1 for the level of the cluster's verdict, 0 for the other levels.",
    "findings": "Findings of all nodes, by severity.",
    "service_protection": "Whether the service would survive the death of its node, as a label.",
    "service_ready": "Whether a standby node is known to be ready for the service.",
    "takeovers_total": "Services taken over here from a node that is gone, since the daemon began.",
    "node_standby": "Whether a node, this one or another, is in maintenance mode.",
    "peer_alive": "Whether the other node is heard, and hears this one.",
    "peer_last_beat_age_seconds": "Age of the newest heartbeat from the other node.",
    "lease_left_seconds": "Time left until this node begins to stop its services.",
    "link_up": "Whether heartbeats pass on a line of the monitor file.",
    "link_beats_total": "Heartbeats sent, or received, on a line.",
    "link_rejected_total": "Heartbeats that were none for us, by reason.",
    "link_errors_total": "Errors of the interface or the disk.",
    "service_running": "Whether the service runs on this node.",
    "service_wanted": "Whether it is to run, here or on another node.",
    "service_relation_holds": "Whether a relation to another service holds.",
    "service_state": "The state of the service on this node.",
    "service_on_first_node": "Whether a service that runs on this node has this node first in its list.",
    "service_move": "The rule by which a service that runs on this node is about to move, or stays.",
    "check_passes": "Whether a check of the service passes on this node.",
    "copy_age_seconds": "Replication lag of a service's data on a standby node; +Inf without a copy.",
    "notifications_total": "Events for the command of notify, by what became of them, "
    "since the daemon began.",
}


def metrics_text(status: NodeStatus, now_s: float) -> str:
    """Return all metrics of a status; `now_s` is in seconds since 1970, as Prometheus counts them."""
    samples = list(_node_samples(status, now_s))
    samples += _verdict_samples(status)
    for link in status["links"]:
        samples += _link_samples(link)
    for name, service in status["services"].items():
        samples += _service_samples(status["node"], name, service)
    return _render_metrics(samples)


def daemon_down_metrics() -> str:
    return _render_metrics([_Sample("up", 0)])


def _node_samples(status: NodeStatus, now_s: float) -> Iterator[_Sample]:
    yield _Sample("up", 1)
    yield _Sample("info", 1, {"node": status["node"], "version": __version__})
    yield _Sample("written_timestamp_seconds", round(now_s, 3))
    yield _Sample("started_timestamp_seconds", round(now_s - status["running_for_s"], 3))
    yield _Sample("alarms", len(status["alarms"]))
    yield _Sample("takeovers_total", status.get("takeovers", 0))
    for name in (status["node"], *status["peers"]):
        yield _Sample("node_standby", name in status.get("standby", ()), {"node": name})
    for name, peer in status["peers"].items():
        yield _Sample("peer_alive", peer["liveness"] == "alive", {"peer": name})
        if peer["last_beat_age_s"] is not None:
            yield _Sample("peer_last_beat_age_seconds", peer["last_beat_age_s"], {"peer": name})
    if status["lease"] and status["lease"]["left_s"] is not None:
        yield _Sample("lease_left_seconds", status["lease"]["left_s"])
    for result, count in (status.get("notify") or {}).items():
        if isinstance(count, int):
            yield _Sample("notifications_total", count, {"result": result})


def _verdict_samples(status: NodeStatus) -> Iterator[_Sample]:
    alarm_count = count_alarms(list(map(decode_status, findings_of(status))))
    nodes = " ".join(sorted((status["node"], *status["peers"])))
    yield _Sample("cluster_alarms", alarm_count, {"nodes": nodes})
    present_level = verdict_of(status)["level"]
    severities = [finding["severity"] for finding in findings_of(status)]
    for level in LEVELS:
        yield _Sample("verdict", level == present_level, {"level": level})
        if level != WELL:
            yield _Sample("findings", severities.count(level), {"severity": level})


def _link_samples(link: LinkStatus) -> Iterator[_Sample]:
    labels = {"link": link["id"], "type": link["type"], "role": link["role"], "from": link["node"]}
    yield _Sample("link_up", link["status"] == "UP", labels)
    yield _Sample("link_beats_total", link["sent"] + link["received"], labels)
    yield _Sample("link_errors_total", link["errors"], labels)
    for reason, count in sorted(link["rejected"].items()):
        yield _Sample("link_rejected_total", count, {**labels, "reason": reason})


def _service_samples(node: str, name: str, service: ServiceStatus) -> Iterator[_Sample]:
    labels = {"service": name, "nodes": " ".join(service["nodes"])}
    state = service["instances"][node]["state"]
    target = service["wish"]
    is_wanted = state != "FROZEN_STOP" if target is None else target["word"] == "on"
    yield _Sample("service_running", state in UP, labels)
    yield _Sample("service_wanted", is_wanted, labels)
    yield _Sample("service_state", 1, {**labels, "state": state})
    protection = service.get("protection", "unknown")
    yield _Sample("service_protection", 1, {"service": name, "protection": protection})
    for spare, readiness in service.get("readiness", {}).items():
        yield _Sample("service_ready", readiness["answer"] == "ready", {"service": name, "node": spare})
    for relation in service.get("relations", ()):
        relation_labels = {"service": name, "keyword": relation["keyword"], "other": relation["service"]}
        yield _Sample("service_relation_holds", relation["holds"], relation_labels)
    if node in runs_on(service):
        yield _Sample("service_on_first_node", node == service["nodes"][0], {"service": name})
    move = service.get("placement")
    if move and move["id"]:
        yield _Sample("service_move", 1, {"service": name, "rule": move["id"]})
    for rid, result in service.get("checks", {}).items():
        yield _Sample("check_passes", result == "up", {"service": name, "check": rid})
    for spare, age_s in service.get("copy_age_s", {}).items():
        lag_s = math.inf if age_s is None else age_s
        yield _Sample("copy_age_seconds", lag_s, {"service": name, "node": spare})


def _render_metrics(samples: Iterable[_Sample]) -> str:
    lines_by_metric: dict[str, list[str]] = {name: [] for name in _METRIC_HELP}
    for name, value, labels in samples:
        lines_by_metric[name].append(f"opensvc_hb_{name}{_labels_str(labels)} {_number(value)}")
    lines = []
    for name, sample_lines in lines_by_metric.items():
        if sample_lines:
            kind = "counter" if name.endswith("_total") else "gauge"
            lines += [f"# HELP opensvc_hb_{name} {_METRIC_HELP[name]}", f"# TYPE opensvc_hb_{name} {kind}"]
            lines += sample_lines
    return "\n".join(lines) + "\n"


def _labels_str(labels: Mapping[str, object]) -> str:
    pairs_text = ",".join(f'{name}="{_escape_label(str(value))}"' for name, value in labels.items())
    return f"{{{pairs_text}}}" if pairs_text else ""


def _escape_label(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _number(value: float) -> str:
    if value == math.inf:
        return "+Inf"
    return str(int(value)) if value == int(value) else str(value)

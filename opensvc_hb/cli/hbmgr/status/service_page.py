"""`hbmgr status SVC`: one service on one page, with its resources and what happened to it last."""

import math
from collections.abc import Mapping, Sequence
from datetime import tzinfo
from typing import Any

from opensvc_hb.cli.command_end import for_caller
from opensvc_hb.cli.hbmgr.text import (
    colour_state,
    findings_lines,
    links_lines,
    node_lines,
    services_lines,
    shown_links,
)
from opensvc_hb.cli.wrapping import MAX_COLS, wrap_lines
from opensvc_hb.node.status_types import InstanceStatus, NodeStatus
from opensvc_hb.parsing.printable import duration_text, escape_document

MAX_EVENTS = 5
_SAME_MOMENT_S = 1.0  # the two ages come from separate answers


def service_page(
    document: NodeStatus,  # the daemon's status, reduced to the services to show
    cached_status: Mapping[str, Any],  # each service's cached resource status on this node, with its age
    events: Mapping[str, Sequence[str]],  # the last lines of each service's history
    colours: bool = False,
    zone: tzinfo | None = None,
) -> str:
    document = escape_document(document)
    lines = findings_lines(document, colours, in_detail=True) or ["no alarm of this service"]
    if document.get("other_alarms"):
        lines.append(for_caller(f"other alarms on this node: {document['other_alarms']}, see hbmgr status"))
    lines += ["", *services_lines(document, colours, zone)]
    for name, service in document["services"].items():
        for remark in service.get("remarks", ()):
            lines += wrap_lines("note  ", 6, f"{name}: {remark}")
        instance = service["instances"].get(document["node"], {})
        lines += _resource_lines(name, instance, cached_status.get(service["service"]), colours)
    for name, event_lines in events.items():
        lines += ["", f"last changes of {name}" if len(events) > 1 else "last changes", *event_lines]
    down_links = [link for link in shown_links(document["links"]) if link["status"] != "UP"]
    lines += ["", *node_lines(document)]
    if down_links:
        lines += ["", "links that are not up", *links_lines({"links": down_links}, colours)]
    return "\n".join(lines) + "\n"


def _resource_lines(
    name: str, instance: InstanceStatus, cached_status: Mapping[str, Any] | None, colours: bool
) -> list[str]:
    if cached_status is None:
        return []
    service_status = escape_document(cached_status["status"])
    heading = f"resources of {name} here, {duration_text(cached_status['age_s'])} ago"
    if cached_status["age_s"] > instance.get("since_s", math.inf) + _SAME_MOMENT_S:
        heading += f", before it became {instance['state']}"
    lines = ["", heading]
    rid_width = max((len(rid) for rid in service_status["resources"]), default=0)
    indent = rid_width + 12
    for rid, resource in service_status["resources"].items():
        status = colour_state(f"{resource['status']:<8}", colours)
        lines.append(f"  {rid:<{rid_width}} {status} {resource['label'][: MAX_COLS - indent]}".rstrip())
        for message in filter(None, str(resource.get("log", "")).split("\n")):
            lines += wrap_lines(" " * indent, indent, message.partition(": ")[2])
    return lines

"""The texts of `print status` and `svcmon` in the later agents' style, `status_look = 1.8`. Pure."""

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any

from opensvc_hb.agent.status.render import flags
from opensvc_hb.core.model.status import STATUS_GROUPS, ResourceStatus, ServiceStatus
from opensvc_hb.parsing.printable import sanitize

FLAGS_COL = 21
STATUS_COL = 26
LABEL_AT = 37
STATUS_WIDTH = 10
GROUP_ORDER = ("ip", "disk", "fs", "container", "share", "app", "sync", "hb")
ACCESSORY_GROUPS = ("sync", "hb")
ACCESSORY_HEADING = "'- accessory"
COLUMNS = 80
NAME_WIDTH = 7
COLOR_RESET = "\x1b[000m"  # the escape code before each message line, also without a terminal


def render_tree(service_status: ServiceStatus) -> str:
    status_totals = service_status.totals
    sorted_resources = sorted(
        service_status.resources, key=lambda resource: (GROUP_ORDER.index(resource.group), resource.rid)
    )
    accessory_resources = [resource for resource in sorted_resources if resource.group in ACCESSORY_GROUPS]
    avail_resources = [resource for resource in sorted_resources if resource.group not in ACCESSORY_GROUPS]
    frozen_text = "frozen" if service_status.frozen else ""
    avail_heading = "|- avail" if accessory_resources else "'- avail"
    lines = [
        service_status.svcname,
        f"{'overall':<{STATUS_COL}}{service_status.shown_overall.text:<{STATUS_WIDTH}} {frozen_text}",
        f"{avail_heading:<{STATUS_COL}}{status_totals.avail.text:<{STATUS_WIDTH}} ",
    ]
    lines.extend(_resource_lines(avail_resources, "|  " if accessory_resources else "   "))
    if accessory_resources:
        lines.append(f"{ACCESSORY_HEADING:<{STATUS_COL}}{'':<{STATUS_WIDTH}} ")
        lines.extend(_resource_lines(accessory_resources, "   "))
    return "".join(f"{line}\n" for line in lines)


def _resource_lines(resources: Sequence[ResourceStatus], indent: str) -> list[str]:
    lines: list[str] = []
    for position, resource in enumerate(resources, start=1):
        is_last = position == len(resources)
        line_start = f"{indent}{chr(39) if is_last else '|'}- {resource.rid}"
        status_text = f"{resource.shown_status.text:<{STATUS_WIDTH}}"
        lines.append(f"{line_start:<{FLAGS_COL}}{flags(resource)} {status_text} {sanitize(resource.label)}")
        prefix = f"{indent}{'   ' if is_last else '|  '}"
        lines.extend(_message_lines(resource, prefix))
    return lines


def _message_lines(resource: ResourceStatus, prefix: str) -> list[str]:
    lines = []
    for message in resource.shown_messages:
        if message != "disabled":
            text = sanitize(f"{resource.message_level}: {message}")
            lines += textwrap.wrap(text, COLUMNS - LABEL_AT, break_on_hyphens=False)
    return [f"{COLOR_RESET}{prefix:<{LABEL_AT}}{line}" for line in lines]


def render_table(documents: Mapping[str, Mapping[str, Any]], verbose: bool = False) -> str:
    name_width = max([NAME_WIDTH, *map(len, documents)])
    header, rule_line = _header_lines(verbose)
    lines = [f"{'':<{name_width}} {header}", f"{'':<{name_width}} {rule_line}"]
    lines.extend(
        f"{name:<{name_width}} {_format_row(document, verbose)}" for name, document in documents.items()
    )
    return sanitize("".join(f"{line}\n" for line in lines))


def _header_lines(verbose: bool) -> tuple[str, str]:
    header = f"{'app':<10} {'type':<4} topology container | frozen disabled | {'avail':<10} {'overall':<10} "
    rule_line = "-----------------------------------+-----------------+-----------------------"
    if verbose:
        columns = ("container ", "ip", "disk", "fs", "share", "app", "hb")
        header += "| " + " ".join(f"{name:<10}" for name in columns) + " sync"
        rule_line += "+" + "-" * 82
    return header, rule_line


def _format_row(document: Mapping[str, Any], verbose: bool) -> str:
    service = document["service"]
    short_code = f"{service['app'][:9]}*" if len(service["app"]) > 10 else service["app"]
    container_type = "-" if service["mode"] == "hosted" else service["mode"]
    frozen_text = "yes" if document["frozen"] else "no"
    line = (
        f"{short_code:<10} {service['type']:<4} failover {container_type:<9} | "
        f"{frozen_text:<6} {'no':<8} | {document['avail']:<10} {document['overall']:<10}"
    )
    if verbose:
        line += " | " + " ".join(f"{document[group]:<10}" for group in STATUS_GROUPS)
    return line

"""The texts of `print status` and `svcmon`, byte for byte those of June 2014, trailing blanks included.

Only the messages of a resource differ: each one begins a new line.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import AVAIL_GROUPS, STATUS_GROUPS, ResourceStatus, ServiceStatus
from opensvc_hb.parsing.printable import sanitize

FLAGS_COL = 21
STATUS_COL = 26
LABEL_COL = 35
TREE_WIDTH = 78
STATUS_WIDTH = 8

TABLE_WIDTHS: tuple[int, ...] = (7, 9, 9, 9, 10, 10, 10, 10, 9, 9, 10, 10, 6)
# For each column after the service's name: first header row, second header row, dashes.
TABLE_HEADERS: tuple[tuple[str, str, str], ...] = (
    ("service", "type", "-------"),
    ("container", "type", "---------"),
    ("container", "status", "---------"),
    ("ip", "status", "------"),
    ("disk", "status", "------"),
    ("fs", "status", "------"),
    ("share", "status", "------"),
    ("app", "status", "------"),
    ("hb", "status", "------"),
    ("sync", "status", "------"),
    ("avail", "status", "------"),
    ("overall", "status", "-------"),
    ("", "frozen", "------"),
)


def render_tree(service_status: ServiceStatus) -> str:
    status_totals = service_status.totals
    tree_lines = [service_status.svcname, _group_line("overall", service_status.shown_overall)]
    tree_branches = (
        ("|- avail", status_totals.avail, AVAIL_GROUPS, "|  "),
        ("|- sync", status_totals.groups["sync"], ("sync",), "|  "),
        ("'- hb", status_totals.groups["hb"], ("hb",), "   "),
    )
    for line_start, group_status, group_names, indent in tree_branches:
        tree_lines.append(_group_line(line_start, group_status))
        group_resources = [resource for resource in service_status.resources if resource.group in group_names]
        for position, resource in enumerate(group_resources, start=1):
            tree_lines.extend(_resource_lines(resource, indent, position == len(group_resources)))
    return sanitize("".join(f"{line}\n" for line in tree_lines))


def _group_line(line_start: str, status: Status) -> str:
    return f"{line_start:<{STATUS_COL}}{status.text:<{STATUS_WIDTH}} "


def flags(resource: ResourceStatus) -> str:
    """Return the four characters: monitored, disabled, optional, encap."""
    flag_values = (resource.monitor, resource.disable, resource.optional, resource.encap)
    return "".join(flag if is_set else "." for flag, is_set in zip("MDOE", flag_values))


def _resource_lines(resource: ResourceStatus, indent: str, is_last: bool) -> list[str]:
    head = f"{indent}{chr(39) if is_last else '|'}- {resource.rid}"
    status_text = resource.shown_status.text
    line = f"{head:<{FLAGS_COL}}{flags(resource)} {status_text:<{STATUS_WIDTH}} {resource.label}"
    prefix = f"{indent}{'   ' if is_last else '|  '}"
    if resource.group == "container" and not is_last:
        prefix += "|  "
    return [line, *message_lines(resource.shown_messages, prefix)]


def message_lines(messages: Sequence[str], prefix: str) -> list[str]:
    """Return each of a resource's messages as a paragraph, wrapped at 78 columns, long words cut."""
    if not messages:
        return []
    import textwrap

    wrapped_lines = []
    for message in messages:
        wrapped_lines += textwrap.wrap(f"# {message}", TREE_WIDTH - LABEL_COL, break_on_hyphens=False)
    return [f"{prefix:<{LABEL_COL}}{line}" for line in wrapped_lines]


def render_table(documents: Mapping[str, Mapping[str, Any]]) -> str:
    """Return svcmon's table of the documents that its `--format json` prints, with its trailing blanks."""
    name_width = max([7, *map(len, documents)])
    first_column = ("service", "name", "-------")
    lines = [_table_line(name_width, name, cells) for name, cells in zip(first_column, zip(*TABLE_HEADERS))]
    for svcname, document in documents.items():
        statuses = [document[column] for column in (*STATUS_GROUPS, "avail", "overall")]
        cells = [document["service"]["type"], document["service"]["mode"], *statuses, str(document["frozen"])]
        lines.append(_table_line(name_width, svcname, cells))
    return sanitize("".join(f"{line}\n" for line in lines))


def _table_line(name_width: int, name: str, cells: Sequence[str]) -> str:
    columns = (f"{cell:<{width}}" for cell, width in zip(cells, TABLE_WIDTHS))
    return " ".join([f"{name:<{name_width}}", *columns])

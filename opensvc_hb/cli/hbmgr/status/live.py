"""`hbmgr status --watch`: the state of the cluster, drawn again and again, never longer than the screen.

Alarms first, then the services, then the links while there is room. What does not fit is counted.
"""

from __future__ import annotations

import os
import re
import sys
import time
from datetime import datetime
from typing import Callable

from opensvc_hb.cli.hbmgr.text import alarm_lines, links_lines, node_lines, services_lines
from opensvc_hb.errors import HbError
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.parsing.printable import escape_document, sanitize

_COLOUR = re.compile(r"(\x1b\[\d+m)")
_HOME, _ERASE_LINE, _ERASE_BELOW = "\x1b[H", "\x1b[K", "\x1b[J"


def live_lines(document: NodeStatus, rows: int, colours: bool = False) -> list[str]:
    """Return a view that fits this number of rows."""
    document = escape_document(document)
    alarms = alarm_lines(document, colours) or ["no alarm"]
    if document.get("other_alarms"):
        alarms.append(f"other alarms on this node: {document['other_alarms']}, see hbmgr status")
    details = [*node_lines(document), "", *services_lines(document, colours)]
    links = ["", "links", *links_lines(document, colours)]
    for parts in ([*alarms, "", *details, *links], [*alarms, "", *details]):
        if len(parts) <= rows:
            return parts
    short = [*alarms, "", *services_lines(document, colours, details="none")]
    if len(short) <= rows:
        return short
    return [*short[: max(rows - 1, 0)], f"... {len(short) - rows + 1} more lines: hbmgr status"][:rows]


def truncate(line: str, columns: int) -> str:
    """Return the part of a line that fits this number of columns; colours do not count."""
    kept, room = [], columns
    for part in _COLOUR.split(line):
        if _COLOUR.fullmatch(part):
            kept.append(part)
        else:
            kept.append(part[:room])
            room -= len(kept[-1])
    return "".join(kept)


def watch(query_status: Callable[[], NodeStatus], interval_s: float, colours: bool) -> None:
    """Draw the status until interrupted; report a daemon that does not answer, and ask it again."""
    out = sys.stdout
    is_terminal = out.isatty()
    if is_terminal:
        out.write(f"{_HOME}{_ERASE_BELOW}")
    while True:
        columns, rows = os.get_terminal_size(out.fileno()) if is_terminal else (sys.maxsize, sys.maxsize)
        try:
            lines = live_lines(query_status(), max(rows - 2, 1), colours)
        except HbError as error:
            lines = [sanitize(str(error))]
        head = f"{datetime.now().astimezone():%Y-%m-%d %H:%M:%S %z}   every {interval_s:g} s; Ctrl-C ends it"
        if is_terminal:
            drawn = [f"{truncate(line, columns)}{_ERASE_LINE}" for line in [head, *lines]]
            out.write(_HOME + "\n".join(drawn) + _ERASE_BELOW)
        else:
            out.write("\n".join([head, *lines, "", ""]))
        out.flush()
        time.sleep(interval_s)

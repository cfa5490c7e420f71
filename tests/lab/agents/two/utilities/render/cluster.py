"""The table of `om mon`: lists of cells, with a cell for each node after the bar."""

import os
import re

ANSI_ESCAPE = re.compile(r"\x1b\[\d+m")
BAR_AT = 12
MARKS = {True: "O", False: "X", None: "/"}


def get_nodes(data):
    return data["cluster"]["nodes"]


def strip_path(path, namespace):
    return path.replace(f"{namespace}/svc/", "")


def colorize_status(status, lpad=10):
    return status.ljust(lpad)


def print_section(rows):
    return "\n".join(" ".join(filter(None, row)) for row in rows)


def format_cluster(node=None, data=None):
    def row(title, word, cells, bar="|"):
        return [title, word, *[""] * (BAR_AT - 2), bar if node else "", *cells]

    rows = [row("Threads", "", node, "")]
    for name, thread in sorted(data.items()):
        if name.startswith("hb#"):
            marks = [MARKS[thread.get("peers", {}).get(each, {}).get("beating")] for each in node]
            rows.append(row(f" {name}", thread["state"] + "!" * ("alerts" in thread), marks))
    rows += [[], row("Nodes", "", node, ""), row(" state", "", []), [], row("*/svc/*", "", node or [""], "")]
    for path in sorted(data["monitor"]["services"]):
        title = strip_path(path, os.environ.get("OSVC_NAMESPACE"))
        rows.append(row(f" \x1b[1m{title}\x1b[0m", "up", ["O"] * len(node) or [""]))
    return print_section(rows)

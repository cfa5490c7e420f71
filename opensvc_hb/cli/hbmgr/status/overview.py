"""`hbmgr status`: the verdict, an entry for each cause, and where the services run."""

import sys
from collections.abc import Sequence
from datetime import tzinfo

from opensvc_hb.cli.command_end import for_caller
from opensvc_hb.cli.hbmgr.peer_text import peer_text
from opensvc_hb.cli.hbmgr.text import (
    brief_lines,
    detail_texts,
    entry_lines,
    links_lines,
    node_lines,
    services_lines,
    verdict_lines,
)
from opensvc_hb.cli.wrapping import wrap_lines
from opensvc_hb.node.finding.entries import Entry, names_text
from opensvc_hb.node.findings import WELL, entries_of, remarks_of, verdict_of
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.parsing.printable import escape_document


def status_text(
    document: NodeStatus,
    colours: bool = False,
    zone: tzinfo | None = None,
    shows_all: bool = False,
    upgrade_note: str = "",
    height: int = sys.maxsize,  # the number of lines that the short page may have
) -> str:
    document = escape_document(document)
    if upgrade_note and verdict_of(document)["level"] == WELL:
        document["verdict"] = {"level": "unknown", "text": "no alarm, but the upgrade is not finished"}
    entries = entries_of(document, in_detail=shows_all)
    lines = verdict_lines(document, colours)
    for entry in entries:
        lines += entry_lines(entry, colours) if shows_all else brief_lines(entry, document["node"], colours)
    if upgrade_note:
        lines += wrap_lines("note  ", 6, upgrade_note)
    if shows_all:
        lines += ["", *node_lines(document), "", "links", *links_lines(document, colours)]
        lines += ["", *services_lines(document, colours, zone)]
    else:
        lines += ["", *services_lines(document, colours, with_details=False)]
        lines += [*_unusual_lines(document, entries, zone), "", *wrap_lines("", 0, _nodes_text(document))]
    for remark in remarks_of(document, with_guards=shows_all):
        lines += wrap_lines("note  ", 6, remark)
    return "\n".join(lines if shows_all else cut_to_height(lines, height)) + "\n"


def cut_to_height(lines: list[str], height: int) -> list[str]:
    """Keep the first lines, so that the worst does not scroll away, and count the others."""
    if len(lines) <= height:
        return lines
    return [*lines[: height - 1], for_caller(f"... {len(lines) - height + 1} more lines: hbmgr status --all")]


def _unusual_lines(document: NodeStatus, entries: Sequence[Entry], zone: tzinfo | None) -> list[str]:
    """Return each unusual detail once, after the names of its services."""
    explained: set[str] = set()
    for entry in entries:
        explained.update(
            each.service for each in entry.findings if each.is_alarm or each.id == "stopped-by-hand"
        )
    names_by_detail: dict[str, list[str]] = {}
    for name, service in document["services"].items():
        for text in detail_texts(
            document["node"], service, zone, shows_all=False, has_alarm=name in explained
        ):
            names_by_detail.setdefault(text, []).append(name)
    lines = []
    for text, names in names_by_detail.items():
        lines += wrap_lines("    ", 4, f"{names_text(names)}: {text}")
    return lines


def _nodes_text(document: NodeStatus) -> str:
    up_nodes = [f"{document['node']} (here)"]
    others = []
    for name, peer in document["peers"].items():
        if peer["liveness"] == "alive":
            up_nodes.append(name)
        else:
            others.append(f"{name} is {peer_text(peer)}")
    links = document["links"]
    up_count = sum(link["status"] == "UP" for link in links)
    of_all = "" if up_count == len(links) else f" of {len(links)}"
    return "; ".join(
        [f"nodes up: {', '.join(up_nodes)}", *others, f"links up: {up_count}{of_all}", "more: --all"]
    )

"""What do the nodes say of a service's file, and how do they differ afterwards? Changes nothing."""

from __future__ import annotations

from typing import Mapping, Sequence

from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.cli.hbmgr.procedure import Procedure
from opensvc_hb.node.paths import Root


def once_each(lines_by_node: Mapping[str, Sequence[str]]) -> list[str]:
    """Return each line once, after the nodes that have it."""
    nodes_by_line: dict[str, list[str]] = {}
    for node, lines in lines_by_node.items():
        for line in dict.fromkeys(lines):
            nodes_by_line.setdefault(line, []).append(node)
    return [f"{' and '.join(nodes)}: {line}" for line, nodes in nodes_by_line.items()]


def report_differences(root: Root, service: str, procedure: Procedure) -> None:
    node_comparison = compare_nodes(root)
    for name, _node, text in (*node_comparison.get("errors", ()), *node_comparison["warnings"]):
        if name == service:
            procedure.report(f"warning: {name}: {text}")

"""How does `hbmgr sync` settle the data of a [sync#N]? The running node makes one copy, with a decision."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Optional

from opensvc_hb.admin.nodes.request import Request
from opensvc_hb.agent.adapters.node import select_agent
from opensvc_hb.agent.resource import Settlement
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S
from opensvc_hb.node.finding.record import WARNING, Finding
from opensvc_hb.node.paths import Root


@dataclass(frozen=True)
class Settled:
    """The reply to `SettleData`."""

    is_equal: bool = False
    lines: tuple[str, ...] = ()


@dataclass(frozen=True)
class SettleData(Request[Settled]):
    """Copy a running service's data to one node; without a settlement only if that node may have others."""

    verb = "service sync data"

    service: str
    node: str
    settlement: Optional[Settlement] = None
    wait_s: float = 0.0  # for that node's daemon, which tells whether it has run the service

    def answer(self, root: Root, node: str) -> Settled:
        order = DataCopy((self.node,), COMMAND_LIMIT_S, is_required=True, begins_early=True)
        loader = Loader(root, node)
        copy = select_agent(root, node, loader).move_copy(self.service, order)
        resources = copy.resources()
        if not any(self.settlement or resource.is_unsettled(self.node) for resource in resources):
            return Settled()
        wait_until(lambda: _is_heard(loader, self.service, self.node), self.wait_s)
        is_equal = copy.settle(self.settlement or Settlement.MERGE)
        lines = []
        for resource in resources:
            for note in resource.notes():
                finding = Finding.of(
                    note.key, WARNING, None, self.service, resource.rid, svcname=self.service, **note.facts
                )
                lines.append(f"{self.service}: {finding.cause.rstrip(':')}")
        if not is_equal:
            log_file = root.log / f"{self.service}.log"
            lines.append(f"{self.service}: the copy to {self.node} has failed: see {log_file} on {node}")
        return Settled(is_equal, tuple(lines))


def _is_heard(loader: Loader, svcname: str, node: str) -> bool:
    instance = loader.ask_daemon({"request": "instance", "service": svcname})
    return bool(instance.get("nodes", {}).get(node) != "UNKNOWN")

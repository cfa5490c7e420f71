"""How does a new or reinstalled node get the settings, images and data of the services that run?

That node is never a source, whatever the times of its files. It keeps each file that is replaced.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Sequence

from opensvc_hb.admin.data.application import StopApplication
from opensvc_hb.admin.data.service_file import ReadFile
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.plan import Impact, Step, results_of
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.data import SettleData
from opensvc_hb.admin.sync.delivery import SyncRun
from opensvc_hb.admin.sync.requests import ListPlacements, Recheck
from opensvc_hb.admin.sync.steps import Undelivered, delivery_steps
from opensvc_hb.agent.resource import Settlement

DAEMON_WAIT_S = 60.0


def stop_step(node: str, services: tuple[str, ...]) -> Step:
    text = f"on {node}, stop any application of {', '.join(services)} that another node runs"
    return Step(text, StopStockApplications(node, services), is_final=True, impact=Impact.STOPS)


@dataclass(frozen=True)
class StopStockApplications:
    """The work of that step. A package starts its application, and the daemons would report a double run."""

    node: str
    services: tuple[str, ...]

    def __call__(self, session: Session) -> None:
        try:
            for service, source in _sources(session, self.node, self.services).items():
                text = session.nodes.send(source, ReadFile(service)).text
                session.nodes.send(self.node, StopApplication(service, text))
        except Refused as error:
            session.report(f"warning: {error}; hbmgr status will show what still runs on {self.node}")


def fill_step(node: str, services: tuple[str, ...], has_daemon: bool) -> Step:
    text = (
        f"give {node} the settings, images and copied data of {', '.join(services)}; it keeps its old files"
    )
    return Step(text, FillNode(node, services, has_daemon), is_final=True)


@dataclass(frozen=True)
class FillNode:
    """The work of that step. It never fails `setup`, because `hbmgr status` reports what is left."""

    node: str
    services: tuple[str, ...]
    has_daemon: bool  # if not, the data follow with a scheduled copy

    def __call__(self, session: Session) -> None:
        run = SyncRun(session)
        with run.noting_failure():
            self._fill(session, run)
        for line in dict.fromkeys(run.left):
            session.report(f"warning: {line}")
        if run.left:
            session.report("After the repair: hbmgr sync --all")

    def _fill(self, session: Session, run: SyncRun) -> None:
        sources = _sources(session, self.node, self.services)
        for service, source in sources.items():
            run.plan(service, source, [self.node])
        run.settle_shared_files()
        run.show_plan()
        for step in delivery_steps(run.deliveries):
            run.left += [failure.text for failure in results_of(Undelivered, [step.do(session)])]
        run.remember()
        if self.has_daemon:
            self._copy_data(session, run, sources)

    def _copy_data(self, session: Session, run: SyncRun, sources: dict[str, str]) -> None:
        for service, source in sources.items():
            settled = session.nodes.send(
                source, SettleData(service, self.node, Settlement.MERGE, DAEMON_WAIT_S)
            )
            if not settled.is_equal:
                run.left += settled.lines
        for source in set(sources.values()):
            session.nodes.send(source, Recheck(self.services))


def _sources(session: Session, new_node: str, services: Sequence[str]) -> dict[str, str]:
    """Return, for each service that runs on one other node, that node."""
    sources = {}
    for node in session.nodes.names:
        if node != new_node:
            placements = session.nodes.send(node, ListPlacements()).by_svcname
            for service in services:
                if service in placements and tuple(placements[service].running) == (node,):
                    sources[service] = node
    return sources

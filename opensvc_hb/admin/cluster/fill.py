"""Gives a new, reinstalled or restored node the settings, images and data of the running services.

That node is never a source, whatever the times of its files. It keeps each file that is replaced.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Mapping, Sequence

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
        try:
            left = fill_node(session, self.node, _sources(session, self.node, self.services), self.has_daemon)
        except Refused as error:
            left = [str(error)]
        for line in left:
            session.report(f"warning: {line}")
        if left:
            session.report("After the repair: hbmgr sync --all")


def fill_node(session: Session, node: str, sources: Mapping[str, str], has_daemon: bool) -> list[str]:
    """Send a node what the source of each service has; return what stays different, each with its remedy."""
    run = SyncRun(session)
    with run.noting_failure():
        for service, source in sources.items():
            run.plan(service, source, [node])
        run.settle_shared_files()
        run.show_plan()
        for step in delivery_steps(run.deliveries):
            run.left += [failure.text for failure in results_of(Undelivered, [step.do(session)])]
        run.remember()
        if has_daemon:
            _copy_data(session, run, node, sources)
    return list(dict.fromkeys(run.left))


def _copy_data(session: Session, run: SyncRun, node: str, sources: Mapping[str, str]) -> None:
    for service, source in sources.items():
        settled = session.nodes.send(source, SettleData(service, node, Settlement.MERGE, DAEMON_WAIT_S))
        if not settled.is_equal:
            run.left += settled.lines
    for source in set(sources.values()):
        session.nodes.send(source, Recheck(tuple(sources)))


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

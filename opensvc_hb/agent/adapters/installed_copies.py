"""Copies the data of an installed agent's service for a move.

Our own driver makes the copies of a move, from the agent's file: an agent exits with 0 if it skips a copy,
and deletes files that only the other node has. Its stamps have another format, and stay as they are.
Runs in: a worker of the runner; `copy_sender`.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from opensvc_hb.agent.adapters.installed_loader import InstalledLoader
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.sync_schedule import EACH_MINUTE_DELAY_MIN
from opensvc_hb.agent.config.values import value_of
from opensvc_hb.agent.drivers import NoDriver
from opensvc_hb.agent.resource import Peer
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.sync.action import SERVICE_FILES_RID, SyncRun
from opensvc_hb.agent.sync.move_copy import MoveCopy
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node import paths
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile


class CopyOutcome:
    """The last of a running service's copies of each minute. The agent's status knows only its own copies."""

    def __init__(self, root: Root, svcname: str) -> None:
        self._svcname = svcname
        self._failed_rids = StateFile(f"{root.run}/{svcname}.uncopied", str)  # our legacy driver reads it too
        self._sent_at = StateFile(f"{root.run}/{svcname}.copied", dict[str, float])

    def record(self, rids: Sequence[str], is_sent: bool) -> None:
        if is_sent:
            self._sent_at.write(dict.fromkeys(rids, boottime()))
            self._failed_rids.remove()
        else:
            self._failed_rids.write(" ".join(rids))

    def forget(self) -> None:
        self._failed_rids.remove()
        self._sent_at.remove()

    def statuses(self) -> Iterator[ResourceStatus]:
        """Yield the status of each section that was tried; the agent judges the others."""
        problems = {}
        for rid, sent_at in self._sent_at.read({}).items():
            is_late = boottime() - sent_at > 60 * EACH_MINUTE_DELAY_MIN
            problems[rid] = f"no copy for {EACH_MINUTE_DELAY_MIN:g} minutes" if is_late else None
        for rid in self._failed_rids.read("").split():
            problems[rid] = f"the last copy has failed: see hbmgr logs {self._svcname}"
        for rid, problem in problems.items():
            copy = ResourceStatus(rid, Status.UP, group="sync", optional=True)
            yield copy if problem is None else copy.because(Status.WARN, problem)


class CopyLoader(InstalledLoader):
    """Also reads the sections that no start depends on."""

    def log(self, svcname: str) -> ServiceLog:
        return ServiceLog(svcname, self.root.log)  # the agent's log has no word of our copies

    def with_service_files(self, svcname: str) -> Service:
        """Return a service with our own copy of its files, in place of the agent's `sync#i0`."""
        builder = self._builder(svcname, self.file(svcname), svcname, asks=True)
        service = builder.assemble()
        copy = builder._make_resource(SERVICE_FILES_RID, self.finder.internal("sync", "service_files"))
        return service if copy is None else service._replace(members=(*service.members, copy))

    def rsync_copy(self, svcname: str, section: str) -> ServiceResource | None:
        """Return a [sync#N] as our driver reads it; None if it is of another type, or needs a snapshot."""
        builder = self._builder(svcname, self.file(svcname), svcname, asks=True)
        builder.assemble()  # a copy asks for the other resources
        builder.errors.clear()
        driver = self.finder.choose("sync", value_of(builder.config, section, "type").lower())
        if isinstance(driver, NoDriver):
            return None
        return builder._make_resource(section, driver)  # the loader's own builder


def sending_loader() -> Loader:
    """Return the loader of a process that sends this node's copies, with whichever agent."""
    root = paths.root()
    agent = choose_agent(root).active
    node = paths.node_name()
    return Loader(root, node) if agent is None else CopyLoader(root, node, run, agent, is_thorough=True)


class AgentsMoveCopy(MoveCopy):
    """The copies of one stop, with a `CopyLoader`."""

    def _service(self) -> Service:
        return self._loader.service(self._svcname)

    def _declared_copies(self, service: Service) -> list[ServiceResource]:
        assert isinstance(self._loader, CopyLoader), "only that loader reads the agent's sections"
        members = []
        for section in data_sections(service.config):
            member = self._loader.rsync_copy(self._svcname, section)
            if member is None:
                self._log.warning(f"{section} is not copied: a move makes only copies by rsync without snap")
            else:
                members.append(member)
        return members

    def _sync_run(self, service: Service, lock_fd: int | None) -> SyncRun:
        return UnstampedRun(self._loader, service, lock_fd)


class _AgentsPeer(Peer):
    """A node that has got its earlier copies from the agent."""

    @property
    def has_stamps(self) -> bool:
        return False


class UnstampedRun(SyncRun):
    """Only the transfers: the other node's `svcmgr` is the agent's."""

    def _identify_peers(self, nodes: Sequence[str]) -> list[Peer]:
        return [_AgentsPeer(node, str(self.loader.root.top)) for node in nodes]

    def _finish_on_peers(self, reached_peers: Sequence[tuple[Peer, Mapping[str, str]]]) -> None:
        pass

    def _write_stamp(self, path: Path, stamp_text: str) -> None:
        pass

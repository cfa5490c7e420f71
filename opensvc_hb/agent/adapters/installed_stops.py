"""How does a stop through an installed agent lose no data? It copies them.

Our own driver makes the copies of a move, from the agent's file: an agent exits with 0 if it skips a copy,
and deletes files that only the other node has. Its stamps have another format, and stay as they are.
Runs in: a worker of the runner.
"""

from __future__ import annotations

from pathlib import Path
from typing import Mapping, Optional, Sequence

from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.installed_loader import InstalledLoader
from opensvc_hb.agent.adapters.installed_recovery import StopTimes, finish, may_have_refused, moving
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.values import value_of
from opensvc_hb.agent.drivers import NoDriver
from opensvc_hb.agent.resource import Peer
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.order import WRITING_GROUPS
from opensvc_hb.agent.support.progress import Progress
from opensvc_hb.agent.sync.action import SyncRun
from opensvc_hb.agent.sync.move_copy import MoveCopy
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.errors import HbError


class CarefulInstalledAdapter(InstalledAdapter):
    """The installed agent, with the stop that copies data, which no agent has."""

    def stop_with_copy(self, svcname: str, copy: DataCopy, gives_notice: bool = False) -> int:
        return self._stop_and_copy(svcname, copy, self._calls.stop_times(svcname))

    def stop_after_failure(
        self, svcname: str, grace_s: float, failed_rids: Sequence[str], copy: Optional[DataCopy] = None
    ) -> int:
        if copy is None:
            return super().stop_after_failure(svcname, grace_s, failed_rids)
        return self._stop_and_copy(svcname, copy, self._recovery_times(svcname, grace_s, failed_rids))

    def _stop_and_copy(self, svcname: str, copy: DataCopy, times: StopTimes) -> int:
        """An agent's stop cannot pause, so a stop of the programs comes first."""
        last_copy = self.move_copy(svcname, copy)
        try:
            with self._calls.freeze_suspended(svcname):
                service = self.loader().service(svcname)
                writers = [member for member in moving(service.members) if member.group in WRITING_GROUPS]
                rids = [member.rid for member in writers if "/" not in member.rid]
                exit_code = self._calls.stop(svcname, service, times, rids) if rids else 0
                if exit_code != 0 and may_have_refused(service, writers):
                    return exit_code
                finish(writers, times)
        except HbError as error:  # the stop that follows decides
            self._log_error(svcname, error)
        if not last_copy.send_last():
            return last_copy.exit_status(1)
        stop_by = self._calls.stop_times(svcname).stop_by  # the copy does not use up the time of the stop
        return last_copy.exit_status(self._stop(svcname, times._replace(stop_by=stop_by)))

    def move_copy(self, svcname: str, copy: DataCopy) -> MoveCopy:
        loader = CopyLoader(self._root, self._node, self._run_query, self._agent, is_thorough=True)
        return AgentsMoveCopy(loader, svcname, copy)


class CopyLoader(InstalledLoader):
    """Also reads the sections that no start depends on."""

    def rsync_copy(self, svcname: str, section: str) -> Optional[ServiceResource]:
        """Return a [sync#N] as our driver reads it; None if it is of another type, or needs a snapshot."""
        builder = self._builder(svcname, self.file(svcname), svcname, asks=True)
        builder.assemble()  # a copy asks for the other resources
        builder.errors.clear()
        driver = self.finder.choose("sync", value_of(builder.config, section, "type").lower())
        if isinstance(driver, NoDriver):
            return None
        return builder._make_resource(section, driver)  # the loader's own builder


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

    def _sync_run(self, service: Service, lock_fd: Optional[int]) -> SyncRun:
        return _UnstampedRun(self._loader, service, self._log, Options(), True, lock_fd, Progress())


class _AgentsPeer(Peer):
    """A node that has got its earlier copies from the agent."""

    @property
    def has_stamps(self) -> bool:
        return False


class _UnstampedRun(SyncRun):
    """Only the transfers: the other node's `svcmgr` is the agent's."""

    def _identify_peers(self, nodes: Sequence[str]) -> list[Peer]:
        return [_AgentsPeer(node, str(self.loader.root.top)) for node in nodes]

    def _finish_on_peers(self, reached_peers: Sequence[tuple[Peer, Mapping[str, str]]]) -> None:
        pass

    def _write_stamp(self, path: Path, stamp_text: str) -> None:
        pass

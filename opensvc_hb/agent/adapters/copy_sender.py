"""The daemon's sender of frequent copies, for each agent; `agent/sync/frequent` has its command line.

An installed agent's scheduler would copy once a night. So the copies without a stated schedule are made each
minute, as the first copy of a move is. The other ones remain the agent's.

Runs in: a process of its own, which the daemon starts; or the guardian, with the arguments `SVCNAME ahead`.
"""

import sys
from collections.abc import Sequence

from opensvc_hb.agent.adapters.installed_copies import AgentsMoveCopy, CopyLoader, CopyOutcome, sending_loader
from opensvc_hb.agent.config.data_copies import copy_limit_s, is_each_minute
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support.lock import FREQUENT_COPY, LockHeldError, service_lock
from opensvc_hb.agent.sync.action import PreemptedError
from opensvc_hb.agent.sync.frequent import frequent_copies, interval_s, send_due
from opensvc_hb.agent.sync.move_copy import MoveCopy
from opensvc_hb.agent.sync.routes import lasting_routes
from opensvc_hb.agent.sync.without_daemon import copy_of_guardian, remember_run
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.errors import HbError
from opensvc_hb.linux.process.priority import drop_priority
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.copy_senders import AHEAD_OF_STOP

INTERVAL_S = 60.0


class _FrequentCopy(AgentsMoveCopy):
    """The copies that the agent's scheduler would make too seldom."""

    def _declared_copies(self, service: Service) -> list[ServiceResource]:
        return [it for it in super()._declared_copies(service) if is_each_minute(service.config, it.rid)]

    def send(self, rids: Sequence[str]) -> bool:
        root = self._loader.root
        with (
            lasting_routes(self._loader, self._copy.nodes),
            service_lock(root, self._svcname, 0.0, FREQUENT_COPY) as lock_fd,
        ):
            if not is_started(root, self._svcname):
                return False
            is_sent = self._send(lock_fd, is_last=False)
            outcome = CopyOutcome(root, self._svcname)
            earlier_statuses = list(outcome.statuses())
            outcome.record(rids, is_sent)
        if list(outcome.statuses()) != earlier_statuses:
            self.renew_status()
        return is_sent


def send_beside_agent(loader: CopyLoader, svcname: str, nodes: Sequence[str]) -> bool:
    config = loader.read_config(svcname)
    sections = [name for name in config.file.sections if name.startswith("sync#")]
    rids = [rid for rid in sections if is_each_minute(config, rid) and loader.rsync_copy(svcname, rid)]
    if not rids:
        return True
    print(INTERVAL_S, flush=True)  # noqa: T201  # the daemon reads the first line
    copy = DataCopy(tuple(nodes), copy_limit_s(config), is_required=False, begins_early=False)
    return _FrequentCopy(loader, svcname, copy).send(rids)


def send_ahead_of_stop(loader: Loader, svcname: str) -> bool:
    copy = copy_of_guardian(loader.root, svcname)
    copy_class = AgentsMoveCopy if isinstance(loader, CopyLoader) else MoveCopy
    return copy is None or copy_class(loader, svcname, copy).send_first()


def main() -> int:
    svcname, when, *nodes = sys.argv[1:]
    loader = sending_loader()
    if when == AHEAD_OF_STOP:
        return 0 if send_ahead_of_stop(loader, svcname) else 1
    remember_run(loader, svcname, nodes)
    drop_priority()
    try:
        if isinstance(loader, CopyLoader):
            return 0 if send_beside_agent(loader, svcname, nodes) else 1
        service = loader.service(svcname)
        members = frequent_copies(service)
        if members:
            sys.stdout.write(f"{interval_s(members)}\n")
        return 0 if send_due(loader, service, nodes, is_urgent=when == "now") else 1
    except (LockHeldError, PreemptedError):  # another action has the service; the daemon tries again
        return 1
    except (HbError, OSError) as error:
        loader.log(svcname).error(f"the data were not copied: {error}")
        return 1


if __name__ == "__main__":
    sys.exit(main())

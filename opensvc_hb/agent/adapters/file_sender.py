"""Sends a node the service files that it has missed, with each agent. The results are in the service's log.

Runs in: a process of its own, which the daemon starts with the arguments NODE and SVCNAME.
"""

import sys

from opensvc_hb.agent.adapters.installed_copies import CopyLoader, UnstampedRun, sending_loader
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.sync.action import send_service_files
from opensvc_hb.agent.sync.debts import is_owed
from opensvc_hb.errors import HbError
from opensvc_hb.linux.process.priority import drop_priority
from opensvc_hb.node.unsent_files import Transfer


def catch_up(loader: Loader, transfer: Transfer) -> int:
    """Do an open transfer; return the exit status."""
    log = loader.log(transfer.svcname)
    try:
        if not is_owed(loader, transfer):
            log.info(f"{transfer.node} gets no file: it has changed since it was sent; run hbmgr sync")
            return 1
        log.info(f"{transfer.node} has missed this service's files: they are sent now")
        if isinstance(loader, CopyLoader):
            service = loader.with_service_files(transfer.svcname)
            return send_service_files(loader, service, transfer.node, UnstampedRun)
        return send_service_files(loader, loader.service(transfer.svcname), transfer.node)
    except (HbError, OSError) as error:
        log.error(f"nothing was sent to {transfer.node}: {error}")
        return 1


def main() -> int:
    drop_priority()
    node, svcname = sys.argv[1:]
    return catch_up(sending_loader(), Transfer(svcname, node))


if __name__ == "__main__":
    sys.exit(main())

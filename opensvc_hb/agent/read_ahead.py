"""Services that were built while a peer was silent, for the starts that may follow.

Building takes a fifth of a short start, which counts where a thousand services start. A service is used once,
and only if none of the files that it was built from has changed. No resource of it has been asked anything.

Runs in: a worker of the runner.
"""

from __future__ import annotations

import time
from typing import Dict, Optional, Tuple

from opensvc_hb.agent.drivers import is_ours
from opensvc_hb.agent.service_file.names import SUFFIXES
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.agent.service_file.unchanged import SETTLED_S, Mark, mark_of
from opensvc_hb.paths import Root


class ReadAhead:
    """The services that one worker has built in advance."""

    def __init__(self, root: Root) -> None:
        self._root = root
        self._kept: Dict[str, Tuple[Service, Dict[str, Optional[Mark]]]] = {}

    def keep(self, service: Service) -> None:
        """Keep a service that was just built, unless a later change of its files could go unnoticed."""
        etc = self._root.etc
        paths = (
            *(f"{etc}/{service.name}{suffix}" for suffix in SUFFIXES),
            *(f"{etc}/drivers/resource/{member.group}" for member in service.members),
            f"{etc}/node.conf",
            f"{self._root.hb}/nodes",
        )
        marks = {path: mark_of(path) for path in paths}
        # File times are coarse: a file that changed a moment ago may change again, and keep its times.
        settled_ns = time.time_ns() - SETTLED_S * 1e9
        is_settled = all(mark is None or mark[-1] < settled_ns for mark in marks.values())
        if is_settled and marks.get(service.path) and all(is_ours(one.resource) for one in service.members):
            self._kept[service.name] = (service, marks)

    def take(self, svcname: str) -> Optional[Service]:
        """Return a kept service and forget it; None if there is none, or one of its files has changed."""
        service, marks = self._kept.pop(svcname, (None, {}))
        return service if all(mark_of(path) == mark for path, mark in marks.items()) else None

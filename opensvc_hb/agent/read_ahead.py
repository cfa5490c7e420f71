"""Services that were built in advance, for the starts that may follow (`core/ahead`).

Building takes a fifth of a short start, which counts where a thousand services start. A service is used once,
and only if nothing that it was built from has changed. No resource of it has been asked anything.

Runs in: a worker of the runner.
"""

from __future__ import annotations

import contextlib
from typing import Dict, Optional, Tuple

from opensvc_hb.agent.drivers import is_ours
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.service_file.names import SUFFIXES
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.agent.service_file.unchanged import mark_of
from opensvc_hb.errors import HbError
from opensvc_hb.text_file import read_bytes


class ReadAhead:
    """The services that one worker has built in advance."""

    def __init__(self) -> None:
        self._kept: Dict[str, Tuple[Service, object, object]] = {}

    def build(self, loader: Loader, svcname: str) -> Service:
        """Build a service and keep it, unless it has a site's driver, which may have looked at the node."""
        files = _files(loader, svcname)
        service = loader.service(svcname, cluster=True)
        if all(is_ours(member.resource) for member in service.members):
            self._kept[svcname] = (service, files, _site_drivers(loader, service))
        return service

    def take(self, loader: Loader, svcname: str) -> Optional[Service]:
        """Return a kept service and forget it; None if there is none, or it would be built otherwise now."""
        with contextlib.suppress(KeyError, HbError, OSError):  # the start reads the file, and reports errors
            service, files, drivers = self._kept.pop(svcname)
            if files == _files(loader, svcname) and drivers == _site_drivers(loader, service):
                return service
        return None


def _files(loader: Loader, svcname: str) -> object:
    # The content is compared too, because timestamps are coarse.
    paths = (f"{loader.root.etc}/{svcname}{suffix}" for suffix in SUFFIXES)
    own = [(path, mark, read_bytes(path)) for path in paths if (mark := mark_of(path))]
    return own, loader.node_configuration, loader.cluster_nodes


def _site_drivers(loader: Loader, service: Service) -> object:
    folder = f"{loader.root.etc}/drivers/resource"
    return mark_of(folder) and [mark_of(f"{folder}/{member.group}") for member in service.members]

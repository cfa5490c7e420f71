"""Defines the requests that a node answers for `hbmgr rejoin`."""

from __future__ import annotations

import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Mapping, Optional

from opensvc_hb.admin.cluster.files import File
from opensvc_hb.admin.cluster.requests import WriteFiles
from opensvc_hb.admin.daemon import give_order
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, Request
from opensvc_hb.agent.support.remote import BACKUP_FOLDER
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.daemon_queries import DaemonRefused, query, query_daemon
from opensvc_hb.node.paths import Root


@dataclass(frozen=True)
class RunTimes:
    """The reply to `ReadRunTimes`."""

    own_s: Optional[int]  # the run time on the node's own disk
    remembered_s: Mapping[str, int]  # the highest run time that the node knows of each node, and of itself


@dataclass(frozen=True)
class ReadRunTimes(Request[RunTimes]):
    """Ask a node's daemon for the facts that show which node has gone back in time."""

    verb = "run times"
    limit_s = REPLY_TIMEOUT_S

    def answer(self, root: Root, node: str) -> RunTimes:
        reply = query(root, {"request": "run-times"})
        return RunTimes(reply["own_s"], reply["remembered_s"])


@dataclass(frozen=True)
class RenewFiles(Request[None]):
    """Replace a restored node's files of the cluster, keep the old ones, and have its daemon read the new."""

    verb = "renew files"
    limit_s = REPLY_TIMEOUT_S

    files: tuple[File, ...]
    before: tuple[File, ...]

    def answer(self, root: Root, node: str) -> None:
        if self.before:
            self._keep_old_files(root)
        WriteFiles(self.files, self.before).answer(root, node)
        # The old files may promise a protection that the cluster has given up, so the reload is forced.
        reply = query_daemon(root, {"request": "reload", "force": True}, REPLY_TIMEOUT_S)
        if not (reply["ok"] or reply.get("applied")):
            raise DaemonRefused(reply)

    def _keep_old_files(self, root: Root) -> None:
        parent = root.top / BACKUP_FOLDER
        parent.mkdir(parents=True, exist_ok=True)
        backup = Path(tempfile.mkdtemp(prefix=f"hb.{time.strftime('%Y%m%d-%H%M%S')}.", dir=parent))
        for file in self.before:
            replace_file(backup / Path(file.name).name, file.text.encode("latin-1"))


@dataclass(frozen=True)
class FreezeRemoved(Request[None]):
    """Keep a restored node from starting a service that the cluster has removed since the backup."""

    verb = "freeze removed"

    service: str

    def answer(self, root: Root, node: str) -> None:
        give_order(root, "freeze-stop", self.service, "the other nodes no longer have it")


@dataclass(frozen=True)
class Rejoin(Request[None]):
    """Let the files and data of a restored node count again."""

    verb = "rejoin"
    limit_s = REPLY_TIMEOUT_S

    def answer(self, root: Root, node: str) -> None:
        query(root, {"request": "rejoin"})

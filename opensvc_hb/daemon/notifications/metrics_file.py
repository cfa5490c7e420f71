"""Keeps the file that node_exporter reads. Runs in: a worker of its own, so a hung disk delays no alarm."""

from __future__ import annotations

import contextlib
import logging
from functools import partial
from pathlib import Path
from typing import Optional

from opensvc_hb.daemon.notifications.metrics import FILE_NAME
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.node.atomic_file import WriteError, replace_file

log = logging.getLogger("observer")


class MetricsFile(Worker):
    """The writer of the newest metrics. When it ends, the file stays and grows old."""

    close_wait_s = 1.0

    def __init__(self, directory: Optional[Path]) -> None:
        super().__init__("metrics")
        self.directory = directory  # None if no file is wanted
        self.problem = ""  # why the file is not written; "" if it is, or if none is wanted
        self._text = ""

    def use(self, directory: Optional[Path]) -> None:
        """Write to this directory from now on, and delete the previous file."""
        former = self.directory
        self.directory = directory
        if former is not None and former != directory:
            self.submit(partial(self._remove, former))

    def offer(self, text: str) -> None:
        self._text = text
        self.wake()

    def work(self) -> None:
        directory = self.directory
        if directory is None or not self._text:
            return
        try:
            replace_file(directory / FILE_NAME, self._text.encode("utf-8", "backslashreplace"), mode=0o644)
            self.problem = ""
        except WriteError as error:
            if not self.problem:
                log.warning("metrics: %s", error)
            self.problem = str(error)

    def _remove(self, directory: Path) -> None:
        self.problem = ""
        with contextlib.suppress(OSError):
            (directory / FILE_NAME).unlink()

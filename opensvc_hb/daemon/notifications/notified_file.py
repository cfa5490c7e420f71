"""Tells the next daemon which findings were notified. It must send their ends, and not repeat them.

One file always has the open findings, and survives a power cut. Another exists only between a clean end and
the next start. Without that one an event may have been lost, so each lasting finding is sent again.

Runs in: a worker of its own, so a hung disk delays no alarm; `take` and `hand_over` in the main thread.
"""

import contextlib
import json
from collections.abc import Sequence
from pathlib import Path

from opensvc_hb.daemon.notifications.changes import Inherited
from opensvc_hb.daemon.workers.file_writer import FileWriter
from opensvc_hb.node.finding.encoding import decode_status, encode_status
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

FILE_NAME = "hb.notified"


class NotifiedFile(FileWriter):
    """The writer of the open findings."""

    def __init__(self, root: Root) -> None:
        self._lasting_path = root.var / FILE_NAME
        self._handover_path = root.run / FILE_NAME
        super().__init__("open-alarms", self._lasting_path, 0o600)

    def take(self, command: Path | None) -> Inherited:
        """Return the findings that the last daemon has sent to this command."""
        delivered = _read(self._handover_path, command)
        if delivered is not None:
            with contextlib.suppress(OSError):
                self._handover_path.unlink()
                return Inherited(delivered, is_delivered=True)
        return Inherited(_read(self._lasting_path, command) or ())

    def hand_over(self, command: Path, findings: Sequence[Finding]) -> None:
        """Tell the next daemon of this boot that these findings were delivered."""
        StateFile(self._handover_path, bytes, mode=0o600).try_write(_encode(command, findings))

    def keep_open(self, command: Path | None, findings: Sequence[Finding]) -> None:
        """Have the findings written whose ends this command still has to get. Never blocks."""
        self.offer(_encode(command, findings) if findings else b"")


def _encode(command: Path | None, findings: Sequence[Finding]) -> bytes:
    document = {"command": str(command), "findings": [encode_status(finding) for finding in findings]}
    return json.dumps(document).encode()


def _read(path: Path, command: Path | None) -> list[Finding] | None:
    """Return a file's findings for this command; None if the file is missing or damaged."""
    try:
        document = json.loads(path.read_bytes())
        return list(map(decode_status, document["findings"])) if document["command"] == str(command) else []
    except (OSError, ValueError, LookupError, TypeError, AttributeError):
        return None

"""How does the next daemon know which findings were notified? It must send their ends, and not repeat them.

The file exists only between a clean end and the next start. After a crash or a boot an event may have been
lost, so each finding is sent again. Runs in: main thread.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from typing import Optional, Sequence

from opensvc_hb.linux import run_file
from opensvc_hb.node.finding.encoding import decode_status, encode_status
from opensvc_hb.node.finding.record import Finding


def save_notified(path: Path, command: Path, findings: Sequence[Finding]) -> None:
    document = {"command": str(command), "findings": [encode_status(finding) for finding in findings]}
    with contextlib.suppress(OSError):
        run_file.put(str(path), json.dumps(document).encode(), 0o600)


def take_notified(path: Path, command: Optional[Path]) -> list[Finding]:
    """Return the findings that the last daemon has sent to this command, and remove the file."""
    with contextlib.suppress(OSError, ValueError, LookupError, TypeError, AttributeError):
        document = json.loads(path.read_bytes())
        path.unlink()
        if document["command"] == str(command):
            return [decode_status(fields) for fields in document["findings"]]
    return []

"""Was this node reset by its guardian? Asked once, when the first daemon of a boot starts.

Before a reset the guardian gives notice (`guardian/notice`) in its own log, and to the daemon, which journals
it. If either file ends with such a notice, the reset came.

Runs in: main thread, before there is a monitor.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import List, Optional

from opensvc_hb.core.events import GuardianActed
from opensvc_hb.core.guardian import NOTICE_SHARE, RESET_AHEAD, RESET_CALLED_OFF, RESET_COMES
from opensvc_hb.daemon.journal import decode_record

# Enough for one second's entries of a thousand services; reading the whole file would delay the boot.
TAIL_BYTES = 1 << 18
_TIME_LETTERS = len("2026-12-21 07:50:56")


def last_reset(journal: Path, guardian_log: Path, timeout_s: float) -> Optional[GuardianActed]:
    """Return the report of a reset that ended the last boot; None if there was none."""
    # `timeout_s`: T; the reset follows its notice in the journal within a share of T.
    told = _by_journal(journal, timeout_s) or _by_guardian(guardian_log)
    return None if told is None else GuardianActed((), f"this node was reset by its guardian at {told}", True)


def _by_journal(journal: Path, timeout_s: float) -> Optional[str]:
    records = [record for record in map(decode_record, _newest(journal)) if record is not None]
    notices = [record for record in records if record.text.startswith(RESET_COMES)]
    if not notices or records[-1].at_s - notices[-1].at_s > (1.0 - NOTICE_SHARE) * timeout_s:
        return None
    return f"{notices[-1].wall}: {notices[-1].text.partition(': ')[2]}"


def _by_guardian(guardian_log: Path) -> Optional[str]:
    """Return when and why the guardian reset the node, according to its log; None if it did not."""
    lines = [line.decode(errors="replace").rstrip("\n") for line in _newest(guardian_log)]
    texts = [line[_TIME_LETTERS + 1 :] for line in lines]
    place = next((i for i in reversed(range(len(texts))) if texts[i].startswith(RESET_AHEAD)), None)
    if place is None or any(RESET_CALLED_OFF in text or _begins(text) for text in texts[place + 1 :]):
        return None
    return f"{lines[place][:_TIME_LETTERS]}: {texts[place].partition(': ')[2]}"


def _begins(text: str) -> bool:
    """Tell whether a log line marks a guardian's start; any reset before it was already reported."""
    return text.startswith("the guardian of ") and " begins, process " in text


def _newest(path: Path) -> List[bytes]:
    try:
        with path.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
            return file.readlines()
    except OSError:
        return []  # commands that read the file report this error

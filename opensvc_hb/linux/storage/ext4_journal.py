"""How far has an ext4 got? Its journal numbers each transaction, and that number only grows.

Source: the kernel's Documentation/filesystems/ext4/journal.rst; logdump in debugfs(8).
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Callable, Optional

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.bounded_io import CommandResult

READ_LIMIT_S = 30.0
_NUMBERS = 1 << 32  # the numbers wrap around


def next_transaction(device: str, run: Callable[..., CommandResult]) -> Optional[int]:
    """Return the number after the last transaction on a device; None if that is unknown. Only reads."""
    try:
        dump = run(["debugfs", "-c", "-D", "-R", "logdump", device], READ_LIMIT_S).stdout
    except ActionError:
        return None
    start = re.search(r"Journal starts at block (\d+), transaction (\d+)", dump)
    if start is None or (start[1] != "0" and "end of journal" not in dump):
        return None
    commits = re.findall(r"expected sequence (\d+), type 2 ", dump)
    return int(commits[-1]) + 1 if commits else int(start[2])


def commits_since_mount(device_name: str, top: Path) -> Optional[int]:
    """Return None unless an ext4 with a journal is mounted from that device. This never waits for a disk."""
    for path in top.glob(f"proc/fs/jbd2/{device_name}-*/info"):
        count = text_of(path).partition(" ")[0]
        if count.isdecimal():
            return int(count)
    return None


def is_before(number: int, known: int) -> bool:
    """A transaction that ends while `known` is found counts twice, so a difference of one proves nothing."""
    return 1 < (known - number) % _NUMBERS < _NUMBERS // 2

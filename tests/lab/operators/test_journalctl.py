"""`journalctl OPENSVC_SVC=web` finds what was decided for a service: asked of a real journald."""

import subprocess
import sys
from pathlib import Path

import pytest

import opensvc_hb

pytestmark = pytest.mark.lab

JOURNALD = """
mount -t tmpfs run /run
mkdir -p /run/systemd/journald.conf.d /run/systemd/journal /run/log/journal
printf '[Journal]\\nStorage=volatile\\nReadKMsg=no\\nAudit=no\\n' >/run/systemd/journald.conf.d/lab.conf
/lib/systemd/systemd-journald &
for _ in $(seq 600); do [ -S /run/systemd/journal/socket ] && break; sleep 0.1; done
"$@"
journalctl --sync
journalctl --quiet --output cat OPENSVC_SVC=web
"""
"""A journald of the test's own: nobody else sees its sockets, and it ends with its namespace."""
DAEMON = """
import logging, os
from opensvc_hb.daemon.journal.writer import JournalRecord
from opensvc_hb.daemon.process.logging_setup import set_up_logging
from opensvc_hb.daemon.notifications.entry_log import log_entry

stream = os.fstat(2)
set_up_logging(logging.getLogger(), 2, {"JOURNAL_STREAM": f"{stream.st_dev}:{stream.st_ino}"})
for service in ("web", "db"):
    log_entry(JournalRecord(1.0, "", "n1", service, "state", "U12", "STOPPED -> STARTING", "take over"))
"""


@pytest.mark.nightly
def test_journalctl_can_filter_daemon_decisions_by_service(needs_root):
    apart = [
        "unshare",
        "--mount",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "--propagation",
        "private",
    ]
    found = subprocess.run(
        [*apart, "sh", "-euc", JOURNALD, "journald", sys.executable, "-c", DAEMON],
        cwd=Path(opensvc_hb.__file__).parent.parent,
        capture_output=True,
        text=True,
        timeout=200,
        check=False,
    )
    assert found.stdout == "monitor: web: STOPPED -> STARTING [U12]: take over\n", found.stderr

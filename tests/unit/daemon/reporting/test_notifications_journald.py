"""Lines of the log reach the system's journal with fields, by which `journalctl` finds them."""

import logging
import os
import socket
import struct

import pytest

from opensvc_hb.daemon.journal.writer import JournalRecord
from opensvc_hb.daemon.notifications import entry_log
from opensvc_hb.daemon.process import logging_setup
from tests.waiting import LIMIT_S


def fields(datagram):
    """The fields of an entry, as the journal's documentation has it."""
    found = []
    while datagram:
        line, _, datagram = datagram.partition(b"\n")
        name, equals, value = line.partition(b"=")
        if not equals:
            size = struct.unpack("<Q", datagram[:8])[0]
            value, datagram = datagram[8 : 8 + size], datagram[9 + size :]
        found.append((name.decode(), value.decode()))
    return found


@pytest.fixture
def journal(tmp_path):
    """A journald of our own: its socket, and its address."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        folder = os.open(tmp_path, os.O_PATH)
        address = f"/proc/self/fd/{folder}/journal"
        receiver.bind(address)
        receiver.settimeout(LIMIT_S)
        yield receiver, address
        os.close(folder)


@pytest.fixture
def log(journal, monkeypatch):
    """A logger whose stderr is read by that journald, and the end of that stderr."""
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb", buffering=0) as reading, os.fdopen(writer, "w") as writing:
        status = os.fstat(writing.fileno())
        environment = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
        logger = logging.Logger("monitor")
        monkeypatch.setattr(logging_setup, "JOURNALD_SOCKET", journal[1])
        logging_setup.set_up_logging(logger, writing.fileno(), environment)
        monkeypatch.setattr(entry_log, "log", logger)
        yield logger, reading


def entry(**changes):
    known = {"service": "web", "kind": "state", "rule": "U12", "text": "STOPPED -> STARTING", "reason": "why"}
    return JournalRecord(1.0, "", "n1", **{**known, **changes})


def test_journald_entry_has_cluster_name_and_file_name_of_service_as_fields(journal, log):
    entry_log.log_entry(entry(), "web.example.com")
    assert fields(journal[0].recv(65536)) == [
        ("MESSAGE", "monitor: web: STOPPED -> STARTING [U12]: why"),
        ("PRIORITY", "6"),
        ("SYSLOG_IDENTIFIER", "hbmgr"),
        ("OPENSVC_SVC", "web"),
        ("OPENSVC_SVC", "web.example.com"),
        ("OPENSVC_KIND", "state"),
        ("OPENSVC_RULE", "U12"),
    ]
    entry_log.log_entry(entry(service="", kind="alarm", rule=""), "")
    reported = dict(fields(journal[0].recv(65536)))
    assert (reported["PRIORITY"], reported["OPENSVC_KIND"], "OPENSVC_SVC" in reported) == (
        "4",
        "alarm",
        False,
    )


def test_action_output_is_logged_to_journald_with_service_field(journal, log):
    record = logging.LogRecord("service.web", logging.INFO, "", 0, "mounted", None, None)
    log[0].handle(record)
    assert ("OPENSVC_SVC", "web") in fields(journal[0].recv(65536))


def test_multi_line_traceback_is_one_journald_entry(journal, log):
    try:
        raise OSError("gone")
    except OSError:
        log[0].exception("link net")
    message = dict(fields(journal[0].recv(65536)))["MESSAGE"]
    assert message.startswith("monitor: link net\nTraceback")
    assert message.endswith("OSError: gone")


def test_lines_that_journald_rejects_go_to_stderr(journal, log):
    os.unlink(journal[1])
    log[0].warning("one")
    assert log[1].read(4096) == b"<4>monitor: one\n"

"""The daemon's notifications to systemd, and how it writes its log."""

import logging
import os
import socket
import time

import pytest

from opensvc_hb.core.model.node_state import Phase
from opensvc_hb.core.model.replace import replace
from opensvc_hb.daemon.process.logging_setup import LOG_LEVELS, change_log_level, is_journald, set_up_logging
from opensvc_hb.daemon.process.sd_notify import Notifier
from tests.core_builders import make_config, make_node
from tests.waiting import LIMIT_S


@pytest.fixture(params=["path", "abstract"])
def manager(request, tmp_path):
    """A service manager's end: its socket and the address that it hands out."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.settimeout(LIMIT_S)
        if request.param == "path":
            address = f"/proc/self/fd/{os.open(tmp_path, os.O_PATH)}/notify"
            receiver.bind(address)
            yield receiver, address
            os.close(int(address.split("/")[4]))
        else:
            receiver.bind(b"")  # the kernel chooses an abstract name
            yield receiver, "@" + receiver.getsockname()[1:].decode()


def received(receiver):
    return receiver.recv(65536).decode().splitlines()


@pytest.mark.parametrize(
    ("timeouts_s", "limit_lines"),
    [([5.0], []), ([5.0, 60.0], ["WATCHDOG_USEC=70000000"]), ([60.0, 5.0], ["WATCHDOG_USEC=30000000"])],
)
def test_watchdog_of_systemd_outlasts_the_timeout_in_force(manager, timeouts_s, limit_lines):
    receiver, address = manager
    systemd = Notifier({"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "30000000"})
    for timeout_s in timeouts_s:
        systemd.report(make_node(make_config(timeout_s=timeout_s)))
    systemd.feed()
    lines = received(receiver)
    while "WATCHDOG=1" not in lines:
        lines = received(receiver)
    assert lines == [*limit_lines, "WATCHDOG=1"]


def test_systemd_is_notified_of_each_lifecycle_step(manager):
    receiver, address = manager
    notifier = Notifier({"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "60000000"})
    notifier.ready("2 services,\n1 link")
    assert received(receiver) == ["READY=1", "STATUS=2 services, 1 link"]
    before = time.monotonic_ns() // 1000
    notifier.reloading()
    reloading, moment = received(receiver)
    assert reloading == "RELOADING=1"
    assert before <= int(moment.partition("=")[2]) <= time.monotonic_ns() // 1000
    notifier.ready()
    assert received(receiver) == ["READY=1"]
    notifier.feed()
    assert received(receiver) == ["WATCHDOG=1"]
    notifier.stopping("services run on")
    assert received(receiver) == ["STOPPING=1", "STATUS=services run on"]


def test_systemd_does_not_kill_a_daemon_whose_services_still_stop(manager):
    """`leave_within` may be longer than the limit in the daemon's unit."""
    receiver, address = manager
    Notifier({"NOTIFY_SOCKET": address}).report(replace(make_node(make_config()), phase=Phase.LEAVING))
    assert received(receiver) == ["EXTEND_TIMEOUT_USEC=60000000"]


def test_systemd_notify_variables_are_not_inherited_by_children():
    environment = {
        "NOTIFY_SOCKET": "/run/systemd/notify",
        "WATCHDOG_USEC": "30000000",
        "WATCHDOG_PID": str(os.getpid()),
        "PATH": "/bin",
    }
    assert Notifier(environment).has_manager
    assert environment == {"PATH": "/bin"}


@pytest.mark.parametrize(
    "environment",
    [{}, {"WATCHDOG_USEC": "x"}, {"WATCHDOG_USEC": "0"}, {"WATCHDOG_USEC": "1000", "WATCHDOG_PID": "1"}],
)
def test_systemd_watchdog_of_another_process_is_not_fed(manager, environment):
    receiver, address = manager
    notifier = Notifier({**environment, "NOTIFY_SOCKET": address})
    notifier.feed()
    notifier.stopping()
    assert received(receiver) == ["STOPPING=1"]


def test_notifications_are_no_ops_without_systemd(tmp_path):
    for address in ("", str(tmp_path / "gone"), "/" + "x" * 200):
        notifier = Notifier({"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "1000000"})
        notifier.ready()
        notifier.reloading()
        notifier.feed()
        notifier.stopping()


def test_unresponsive_systemd_does_not_block_daemon(manager):
    _, address = manager
    notifier = Notifier({"NOTIFY_SOCKET": address})
    begin = time.monotonic()
    for _ in range(2000):
        notifier.ready()
    assert time.monotonic() - begin < LIMIT_S


@pytest.fixture
def pipe():
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb", buffering=0) as reading, os.fdopen(writer, "w") as writing:
        yield reading, writing


@pytest.fixture
def logger():
    made = logging.Logger("opensvc_hb.test")
    yield made
    made.handlers.clear()


def test_plain_log_line_has_time_level_name_and_text(pipe, logger):
    reading, writing = pipe
    set_up_logging(logger, writing.fileno(), {})
    logger.warning("link %s is DOWN", "net")
    clock, level, rest = reading.read(4096).decode().split(" ", 2)
    assert time.strptime(clock, "%H:%M:%S")
    assert (level, rest) == ("WARNING", "opensvc_hb.test: link net is DOWN\n")


def test_each_log_line_sent_to_journald_is_prefixed_with_its_level(pipe, logger):
    reading, writing = pipe
    status = os.fstat(writing.fileno())
    environment = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
    set_up_logging(logger, writing.fileno(), environment)
    logger.info("service svc1 STARTED")
    assert reading.read(4096) == b"<6>opensvc_hb.test: service svc1 STARTED\n"
    try:
        raise OSError("gone")
    except OSError:
        logger.exception("link net")
    lines = reading.read(65536).decode().splitlines()
    assert len(lines) > 2
    assert all(line.startswith("<3>") for line in lines)


def test_journald_is_detected_only_if_output_stream_matches_journal_stream_variable(pipe):
    _, writing = pipe
    assert not is_journald(writing.fileno(), {})
    assert not is_journald(writing.fileno(), {"JOURNAL_STREAM": "1:2"})
    assert not is_journald(-1, {"JOURNAL_STREAM": "1:2"})


def test_stalled_log_reader_does_not_block_daemon(pipe, logger):
    reading, writing = pipe
    set_up_logging(logger, writing.fileno(), {})
    begin = time.monotonic()
    for number in range(3000):
        logger.info("line %d %s", number, "x" * 500)
    assert time.monotonic() - begin < LIMIT_S
    taken = 0
    os.set_blocking(reading.fileno(), False)
    while (part := reading.read(65536)) is not None:
        taken += part.count(b"\n")
    assert 0 < taken < 3000
    logger.info("again")
    assert reading.read(4096).decode().endswith(f"again ({3000 - taken} log lines dropped before)\n")


def test_logging_survives_closed_log_pipe(logger):
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as writing:
        set_up_logging(logger, writing.fileno(), {})
        logger.info("to nobody")


def test_signals_raise_and_lower_log_level(pipe, logger):
    reading, writing = pipe
    set_up_logging(logger, writing.fileno(), {})
    change_log_level(logger, 1)
    assert logger.level == logging.DEBUG
    assert b"log level changed from INFO to DEBUG" in reading.read(4096)
    change_log_level(logger, 1)
    assert logger.level == logging.DEBUG
    for _ in LOG_LEVELS:
        change_log_level(logger, -1)
    assert logger.level == logging.ERROR
    assert reading.read(65536).splitlines()[-1].endswith(b"log level changed from ERROR to ERROR")

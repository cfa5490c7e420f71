"""The control socket and its client: any client, well or ill behaved, and the daemon unharmed."""

import contextlib
import fcntl
import grp
import json
import os
import queue
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import pytest

from opensvc_hb import client
from opensvc_hb.daemon.access.connection import PeerCredentials
from opensvc_hb.daemon.access.rights import rights_of
from opensvc_hb.daemon.control.server import ControlServer, Limits
from opensvc_hb.daemon.process.daemon_lock import take_lock
from opensvc_hb.errors import ExitCode, HbError
from tests.left_open import nothing_left_open
from tests.unit.child_python import REPOSITORY, run_python
from tests.waiting import LIMIT_S, wait_for


@pytest.fixture
def path():
    # A socket's address is short, pytest's directories are not.
    directory = Path(tempfile.mkdtemp(prefix="hbc"))
    yield directory / "hb.sock"
    shutil.rmtree(directory)


class Server:
    """A server whose requests are answered by name, and some of them later."""

    def __init__(self, path, **options):
        self.later = queue.Queue()
        self.seen = []
        self.server = ControlServer(path, self.handle, **options)
        self.server.start()

    def handle(self, request, peer, reply):
        self.seen.append((request, peer))
        verb = request["request"]
        if verb == "echo":
            reply({"ok": True, "text": request.get("text", "")})
        elif verb == "later":
            self.later.put(reply)
        elif verb == "big":
            reply({"ok": True, "text": "x" * request["size"]})
        elif verb == "twice":
            reply({"ok": True, "text": "first"})
            reply({"ok": True, "text": "second"})
        elif verb == "refused":
            raise HbError("svc9: there is no such service")
        elif verb == "unwritable":
            reply({"ok": True, "text": object()})
        else:
            raise RuntimeError(verb)


@contextlib.contextmanager
def serving(path, **options):
    server = Server(path, **options)
    try:
        yield server
    finally:
        server.server.close()


@contextlib.contextmanager
def connected(path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.connect(str(path))  # before the timeout: a full queue is then waited for
        connection.settimeout(LIMIT_S)
        with connection.makefile("rb") as answers:
            yield connection, answers


def line_of(verb, **fields):
    return json.dumps({"version": 1, "request": verb, **fields}).encode() + b"\n"


def ask(path, verb, **fields):
    return client.request(str(path), {"request": verb, **fields}, timeout_s=LIMIT_S)


def is_closed(connection):
    """The server's end is closed: all that comes is the end, or a reset."""
    connection.settimeout(LIMIT_S)
    try:
        while connection.recv(65536):
            pass
    except ConnectionError:
        pass
    return True


def test_control_socket_answers_request_with_protocol_version(path):
    with serving(path) as server:
        assert ask(path, "echo", text="caf\u00e9") == {"version": 1, "ok": True, "text": "caf\u00e9"}
        request, peer = server.seen[0]
    assert request == {"version": 1, "request": "echo", "text": "caf\u00e9"}
    assert peer == PeerCredentials(os.getpid(), os.getuid(), os.getgid(), tuple(os.getgroups()))


def test_requests_on_one_connection_are_answered_in_order(path):
    with serving(path) as server, connected(path) as (connection, answers):
        connection.sendall(line_of("later") + line_of("echo", text="b") + line_of("echo", text="c"))
        reply = server.later.get(timeout=LIMIT_S)
        assert len(server.seen) == 1
        reply({"ok": True, "text": "a"})
        assert [json.loads(answers.readline())["text"] for _ in range(3)] == ["a", "b", "c"]


@pytest.mark.slow
def test_a_thousand_quick_requests_are_answered(path):
    with serving(path) as server:
        with connected(path) as (connection, answers):
            connection.sendall(b"".join(line_of("echo", text=str(number)) for number in range(1000)))
            texts = [json.loads(answers.readline())["text"] for _ in range(1000)]
            assert texts == [str(number) for number in range(1000)]
        for number in range(1000):
            assert ask(path, "echo", text=str(number))["text"] == str(number)
        assert server.server._thread.is_alive()


def test_clients_are_served_one_after_another_when_no_thread_can_be_created(path, monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    with serving(path):
        monkeypatch.setattr(threading.Thread, "start", refuse)
        with connected(path) as (connection, answers):
            connection.sendall(line_of("echo", text="first"))
            assert json.loads(answers.readline())["text"] == "first"
            assert ask(path, "echo", text="second")["text"] == "second"


def test_second_reply_to_same_request_is_ignored(path):
    with serving(path) as server, connected(path) as (connection, answers):
        connection.sendall(line_of("twice") + line_of("later") + line_of("echo", text="last"))
        assert json.loads(answers.readline())["text"] == "first"
        server.later.get(timeout=LIMIT_S)({"ok": True, "text": "own"})
        assert json.loads(answers.readline())["text"] == "own"
        assert json.loads(answers.readline())["text"] == "last"


@pytest.mark.parametrize(
    ("line", "why"),
    [
        (b"service -A svc1 start\n", "one JSON object"),
        (b"\xff\xfe\x00\n", "one JSON object"),
        (b"\n", "one JSON object"),
        (b"[" * 100_000 + b"\n", "one JSON object"),
        (b"[1, 2]\n", "a JSON object"),
        (b'{"request": "echo"}\n', "version 1, not None"),
        (b'{"version": 2, "request": "echo"}\n', "version 1, not 2"),
        (b'{"version": 1}\n', "no text 'request'"),
        (b'{"version": 1, "request": 7}\n', "no text 'request'"),
    ],
)
def test_malformed_request_is_refused_with_reason(path, line, why):
    with serving(path) as server, connected(path) as (connection, answers):
        connection.sendall(line + line_of("echo", text="after"))
        refusal = json.loads(answers.readline())
        assert (refusal["version"], refusal["ok"], refusal["code"]) == (1, False, ExitCode.USAGE)
        assert why in refusal["error"]
        assert json.loads(answers.readline())["text"] == "after"
        assert len(server.seen) == 1


@pytest.mark.parametrize("end", [b"", b"\n"])
def test_a_line_too_long_is_refused_and_its_connection_closed(path, end):
    with serving(path, limits=Limits(line_bytes=1000)) as server, connected(path) as (connection, answers):
        connection.sendall(b"x" * 1001 + end)
        refusal = json.loads(answers.readline())
        assert refusal["code"] == ExitCode.USAGE
        assert "1000 bytes" in refusal["error"]
        assert is_closed(connection)
        assert ask(path, "echo", text="after")["ok"]
        assert len(server.seen) == 1


def test_request_of_maximum_length_is_accepted(path):
    padding = 1024 * 1024 - len(line_of("echo", text="")) + 1
    with serving(path):
        assert len(ask(path, "echo", text="y" * padding)["text"]) == padding


def test_user_error_in_request_handler_is_returned_as_error_reply(path):
    with serving(path):
        answer = ask(path, "refused")
    assert answer == {"version": 1, "ok": False, "code": 1, "error": "svc9: there is no such service"}


def test_handler_exception_fails_only_one_request(path, caplog):
    with serving(path):
        for verb in ("boom", "unwritable"):
            answer = ask(path, verb)
            assert answer["ok"] is False
            assert "log" in answer["error"]
        assert ask(path, "echo", text="after")["ok"]
    assert len(caplog.records) == 2
    assert all(record.exc_info for record in caplog.records)


def test_client_disconnecting_before_reply_does_not_affect_server(path):
    with serving(path, limits=Limits(max_connections=1)) as server:
        for _ in range(3):
            with connected(path) as (connection, _):
                connection.sendall(line_of("later"))
                reply = server.later.get(timeout=LIMIT_S)
            # The only place is free again although the answer is still owed.
            wait_for(lambda: ask(path, "echo", text="next")["ok"], "room for the next one")
            reply({"ok": True})
        assert ask(path, "echo", text="after")["ok"]


def test_client_that_half_closes_connection_still_gets_replies(path):
    with serving(path) as server, connected(path) as (connection, answers):
        connection.sendall(line_of("later") + line_of("echo", text="second") + b'{"version": 1')
        connection.shutdown(socket.SHUT_WR)
        server.later.get(timeout=LIMIT_S)({"ok": True, "text": "first"})
        assert [json.loads(line)["text"] for line in answers] == ["first", "second"]


def test_client_that_never_reads_blocks_no_other_and_is_dropped(path):
    with serving(path, limits=Limits(slow_s=0.3)), connected(path) as (connection, _):
        connection.sendall(line_of("big", size=20_000_000))
        assert ask(path, "echo", text="meanwhile")["ok"]
        hangup = select.poll()
        hangup.register(connection, 0)
        assert hangup.poll(LIMIT_S * 1000), "the connection is still open"


def test_a_client_that_writes_its_line_too_slowly_is_dropped(path):
    with serving(path, limits=Limits(slow_s=0.2, idle_s=60)), connected(path) as (connection, _):
        begin = time.monotonic()
        with contextlib.suppress(ConnectionError):
            while time.monotonic() - begin < LIMIT_S:
                connection.sendall(b"x")
                time.sleep(0.01)  # the client's own slowness
        assert 0.1 < time.monotonic() - begin < LIMIT_S


def test_an_idle_client_is_dropped(path):
    with serving(path, limits=Limits(idle_s=0.2)) as server, connected(path) as (waiting, answers):
        waiting.sendall(line_of("later"))
        reply = server.later.get(timeout=LIMIT_S)
        with connected(path) as (idle, _):
            assert is_closed(idle)
        reply({"ok": True, "text": "still here"})
        assert json.loads(answers.readline())["text"] == "still here"


def test_longest_idle_connection_is_closed_when_connection_limit_is_reached(path):
    with serving(path, limits=Limits(max_connections=4)) as served, contextlib.ExitStack() as stack:
        held = []
        for number in range(4):
            connection, answers = stack.enter_context(connected(path))
            connection.sendall(line_of("echo", text=str(number)))
            answers.readline()
            # its thread notes that only after it has sent the answer
            wait_for(lambda: all(each.idle_since for each in list(served.server._clients)), "it is idle")
            held.append(connection)
        assert ask(path, "echo", text="new")["text"] == "new"
        assert is_closed(held[0])


def test_connection_beyond_limit_is_refused_with_reason(path):
    with serving(path, limits=Limits(max_connections=2)) as server, contextlib.ExitStack() as stack:
        waiting = []
        for _ in range(2):
            connection, answers = stack.enter_context(connected(path))
            connection.sendall(line_of("later"))
            waiting.append((server.later.get(timeout=LIMIT_S), answers))
        with connected(path) as (_, answers):
            assert json.loads(answers.readline())["code"] == ExitCode.TIMED_OUT
        for reply, answers in waiting:
            reply({"ok": True})
            assert json.loads(answers.readline())["ok"]


def test_three_hundred_silent_clients_do_not_block_new_client(path):
    with serving(path), contextlib.ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(connected(path))
        assert ask(path, "echo", text="served")["ok"]


def test_control_socket_is_root_only_unless_group_is_configured(path):
    with serving(path):
        assert path.stat().st_mode & 0o777 == 0o600
    group = grp.getgrgid(os.getgid())
    with serving(path, rights=rights_of(group.gr_name, None)):
        assert path.stat().st_mode & 0o777 == 0o660
        assert path.stat().st_gid == group.gr_gid


def test_uncreatable_socket_gives_error_with_its_path(path):
    path.mkdir()
    with pytest.raises(HbError, match=r"hb\.sock: cannot be made: "):
        ControlServer(path, lambda *_: None)


def test_a_socket_left_by_a_dead_daemon_is_replaced(path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as left:
        left.bind(str(path))
    with serving(path):
        assert ask(path, "echo", text="new")["ok"]
        assert os.listdir(path.parent) == ["hb.sock"]
    assert os.listdir(path.parent) == []


def test_server_that_never_started_leaves_no_socket_file(path):
    with nothing_left_open():
        ControlServer(path, lambda *_: None).close()
    assert os.listdir(path.parent) == []


def test_client_waits_until_server_starts_accepting_requests(path):
    asked = []
    server = ControlServer(path, lambda request, _peer, reply: (asked.append(request), reply({"ok": True})))
    server.start(accept_now=False)
    with connected(path) as (connection, answers):
        connection.sendall(line_of("echo"))
        assert not select.select([connection], [], [], 0.1)[0]
        assert asked == []
        server.open()
        assert json.loads(answers.readline())["ok"]
    server.close()
    server = ControlServer(path, lambda *_: None)
    server.start(accept_now=False)
    server.close()
    assert not server._thread.is_alive()
    assert os.listdir(path.parent) == []


def test_reply_queued_before_server_stop_is_delivered(path):
    server = Server(path)
    with connected(path) as (connection, answers):
        connection.sendall(line_of("later"))
        reply = server.later.get(timeout=LIMIT_S)
        reply({"ok": True, "text": "z" * 5_000_000})
        stopping = threading.Thread(target=server.server.close, args=(LIMIT_S,))
        stopping.start()
        assert len(json.loads(answers.readline())["text"]) == 5_000_000
        stopping.join()
        reply({"ok": True, "text": "too late, and harmless"})
    assert not server.server._thread.is_alive()


def test_server_stop_is_not_delayed_by_client_that_never_reads(path):
    server = Server(path, limits=Limits(slow_s=LIMIT_S))
    with connected(path) as (connection, _):
        connection.sendall(line_of("later"))
        server.later.get(timeout=LIMIT_S)({"ok": True, "text": "z" * 5_000_000})
        begin = time.monotonic()
        server.server.close(limit_s=0.2)
        wait_for(lambda: not server.server._thread.is_alive(), "the end of the server's thread")
        assert time.monotonic() - begin < LIMIT_S / 2


DAEMON_WITH_CHILD = """
import signal, subprocess, sys
from pathlib import Path
from opensvc_hb.daemon.control.server import ControlServer
from opensvc_hb.daemon.process.daemon_lock import take_lock

lock = take_lock(Path(sys.argv[2]))
server = ControlServer(Path(sys.argv[1]), lambda request, peer, reply: reply({"ok": True}))
server.start()
print(subprocess.Popen(["sleep", "60"], close_fds=False).pid, flush=True)
signal.pause()
"""


def test_child_that_outlives_daemon_holds_neither_socket_nor_lock(path):
    lock_path = path.with_name("hb.lock")
    argv = [sys.executable, "-c", DAEMON_WITH_CHILD, path, lock_path]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, cwd=REPOSITORY) as daemon:
        child = int(daemon.stdout.readline())
        try:
            assert ask(path, "echo")["ok"]
            daemon.send_signal(signal.SIGKILL)
            daemon.wait()
            with pytest.raises(client.DaemonDown):
                client.request(str(path), {"request": "echo"}, lock_path=str(lock_path))
            os.close(take_lock(lock_path))
        finally:
            os.kill(child, signal.SIGKILL)


def test_client_reports_that_daemon_is_not_running(path):
    text = (
        f"the hb daemon of this node is not running ({path}): "
        "start it with: systemctl start opensvc-hb, or hbmgr daemon"
    )
    for _ in range(2):
        with pytest.raises(client.DaemonDown) as caught:
            ask(path, "status")
        assert str(caught.value) == text
        assert caught.value.exit_code is ExitCode.NOT_RUNNING
        if not path.exists():
            with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as left:
                left.bind(str(path))


def test_client_does_not_wait_for_daemon_when_no_daemon_holds_the_lock(path, monkeypatch):
    monkeypatch.setattr(client, "START_WAIT_S", LIMIT_S)
    lock_path = path.with_name("hb.lock")
    for _ in range(2):
        begin = time.monotonic()
        with pytest.raises(client.DaemonDown):
            client.request(str(path), {"request": "status"}, lock_path=str(lock_path))
        assert time.monotonic() - begin < LIMIT_S / 2
        lock_path.touch()


def test_client_waits_for_daemon_that_is_still_starting_up(path):
    lock_path = path.with_name("hb.lock")
    answers = queue.Queue()
    with lock_path.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        asking = threading.Thread(
            target=lambda: answers.put(
                client.request(str(path), {"request": "echo", "text": "hello"}, lock_path=str(lock_path))
            )
        )
        asking.start()
        with pytest.raises(queue.Empty):
            answers.get(timeout=0.2)
        with serving(path):
            assert answers.get(timeout=LIMIT_S)["text"] == "hello"
        asking.join()


def test_the_client_gives_up_on_a_daemon_that_does_not_answer(path):
    with serving(path), pytest.raises(client.DaemonBusy) as caught:
        client.request(str(path), {"request": "later"}, timeout_s=0.2)
    assert caught.value.exit_code is ExitCode.TIMED_OUT
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as deaf:
        deaf.bind(str(path))
        deaf.listen(0)
        with contextlib.ExitStack() as stack:
            filler = stack.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
            filler.connect(str(path))
            begin = time.monotonic()
            with pytest.raises(client.DaemonBusy, match=r"within 0\.3 s"):
                client.request(str(path), {"request": "status"}, timeout_s=0.3)
            assert time.monotonic() - begin < LIMIT_S / 2


@pytest.mark.parametrize("answer", [b"", b'{"version": 1, "ok"', b"hello\n", b"[1]\n"])
def test_invalid_daemon_reply_gives_exit_code_for_unknown_outcome(path, answer):
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as odd:
        odd.bind(str(path))
        odd.listen(1)

        def serve():
            connection, _ = odd.accept()
            with connection:
                connection.recv(65536)
                connection.sendall(answer)

        serving_thread = threading.Thread(target=serve)
        serving_thread.start()
        with pytest.raises(client.DaemonLost) as caught:
            ask(path, "status")
        serving_thread.join()
    assert caught.value.exit_code is ExitCode.UNKNOWN


def test_socket_path_longer_than_unix_address_limit_works(path):
    deep = path.parent / ("d" * 100) / ("e" * 100) / "hb.sock"
    with serving(deep):
        assert ask(deep, "echo", text="deep")["text"] == "deep"
        assert os.listdir(deep.parent) == ["hb.sock"]
    with pytest.raises(client.DaemonDown):
        ask(deep, "echo")
    with pytest.raises(client.DaemonDown):
        ask(deep.parent / "missing" / "hb.sock", "echo")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
def test_unauthorised_user_gets_permission_error(path):
    path.parent.chmod(0o755)
    script = (
        "import os, sys\n"
        "from opensvc_hb import client\n"
        "os.setgroups([]); os.setgid(65534); os.setuid(65534)\n"
        "try:\n"
        "    client.request(sys.argv[1], {'request': 'echo'})\n"
        "except client.DaemonForbidden as error:\n"
        "    print(error)\n"
    )
    with serving(path):
        assert (
            run_python(script, path)
            == f"no right to talk to the hb daemon ({path}): try as root, with sudo\n"
        )


def test_client_library_imports_no_heavy_modules():
    script = "import sys; import opensvc_hb.client; print(*sorted(sys.modules))"
    loaded = run_python(script, options=["-S"]).split()
    ours = [name for name in loaded if name.startswith("opensvc_hb")]
    assert ours == ["opensvc_hb", "opensvc_hb.client", "opensvc_hb.errors"]
    assert not {"logging", "dataclasses", "pathlib", "threading", "subprocess"} & set(loaded)


@pytest.mark.parametrize(("uid", "group_ids"), [(0, (0,)), (1000, ())])
def test_only_a_daemon_of_root_opens_its_socket_to_the_web_user(monkeypatch, uid, group_ids):
    """An ordinary user's daemon, as in `hbmgr demo`, cannot give a file to that group."""
    monkeypatch.setattr("opensvc_hb.daemon.access.rights.WEB_USER", grp.getgrgid(0).gr_name)
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    assert rights_of(None, None).groups == group_ids

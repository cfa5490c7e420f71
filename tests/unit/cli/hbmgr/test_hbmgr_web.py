"""hbmgr web: a read-only page with access control, robust against misbehaving clients."""

import base64
import http.client
import re
import socket
import threading

import pytest

from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.cli.hbmgr.web import server as web_server
from opensvc_hb.cli.hbmgr.web.command import _move_row, _read_password, group_moves, parse_address
from opensvc_hb.cli.hbmgr.web.page import Row, failure_page, status_page
from opensvc_hb.cli.hbmgr.web.server import Page, WebServer
from opensvc_hb.core.reporting.history import Cause, Outage, Span
from opensvc_hb.errors import ConfigurationError, HbError

LOOPBACK = ("127.0.0.1", 0)


def service(wish=None, **states):
    return {"instances": {node: {"state": state} for node, state in states.items()}, "wish": wish}


def document(*alarms, **services):
    peer = {"liveness": "alive", "last_beat_age_s": 0.2}
    link = {"role": "listener", "node": "n2", "type": "net", "device": "eth1", "status": "DOWN"}
    return {
        "node": "n1",
        "phase": "running",
        "running_for_s": 7200,
        "peers": {"n2": peer},
        "links": [link, {**link, "role": "sender", "node": "n1", "status": "UP"}],
        "services": services,
        "alarms": list(alarms),
    }


def told(page):
    """The text of a page, one line for each element that has some."""
    body = page.partition("<body>")[2]
    return [text.strip() for text in re.sub(r"<[^>]*>", "\n", body).split("\n") if text.strip()]


def test_healthy_page_begins_with_one_summary_line():
    """Then each node with its services, and only the paths that tell something."""
    page = status_page(document(web=service(n1="STARTED", n2="STOPPED")), [], "now")
    assert "<title>all is well: n1 and n2</title>" in page
    assert told(page)[3:] == [
        *("All is well.", "No alarm."),
        *("n1", "running for 2 h", "1 service", "web"),
        *("n2", "alive, last beat 0.2 s ago", "0 services"),
        *("Paths of the heartbeat", "from n2, net eth1", "down"),
    ]


def test_services_with_problems_are_listed_first():
    """The few of 200 services that matter are seen first, and why they are so."""
    alarm = {"service": "web", "text": "web is down: repair it", "command": "hbmgr retry web"}
    order = {"word": "off", "who": "eve", "when": "", "why": "new disk"}
    services = {
        **{f"a{number}": service(n1="STARTED", n2="STOPPED") for number in range(200)},
        "begins": service(n1="STARTING", n2="STOPPED"),
        "frozen": service(n1="FROZEN_STOP", n2="FROZEN_STOP"),
        "off": service(order, n1="FROZEN_STOP", n2="FROZEN_STOP"),
        "twice": service(n1="STARTED", n2="STARTED"),
        "web": service(n1="START_FAILED", n2="STOPPED"),
    }
    page = status_page(document(alarm, **services), [Row("n1 → n2: a1", "away 1 s")], "now")
    assert "<code>hbmgr retry web</code>" in page
    listed = told(page)
    assert listed[listed.index("Not as usual") + 1 : listed.index("201 services")] == [
        *("twice", "n1 and n2", "STARTED on n1, STARTED on n2"),
        *("web", "runs nowhere", "START_FAILED on n1, STOPPED on n2"),
        *("begins", "starting on n1", "STARTING on n1, STOPPED on n2"),
        *("frozen", "off", "FROZEN_STOP on n1, FROZEN_STOP on n2"),
        *("off", "off", "off by eve: new disk"),
        *("Moved lately", "n1 → n2: a1", "away 1 s", "n1", "running for 2 h"),
    ]


def test_services_moved_together_share_one_line():
    """Otherwise the last hundred hide all that was before."""
    when = Span(1000.0, 1000.0, 1000.0)
    moves = [(f"a{number}", Outage(when, when, "n1", "n2")) for number in range(100)]
    earlier = ("b", Outage(Span(10.0, 10.0, 10.0), when, "n1", "n2"))
    back = ("a1", Outage(when, when, "n2", "n1"))
    assert group_moves([back, *moves, earlier]) == [[back], moves, [earlier]]


def test_names_and_reasons_are_escaped():
    """Whatever a service is called, or a script has printed."""
    evil = "<script>alert(1)</script>"
    alarm = {"service": "", "text": evil, "command": evil}
    page = status_page(
        document(alarm, **{evil: service(n1="STARTED")}), [Row(evil, evil, details='">')], evil
    )
    assert "<script" not in page + failure_page(evil, evil, evil)


@pytest.fixture
def serve():
    """Start servers that end with the test; returns how one is asked."""
    servers = []

    def begin(password="", **pages):
        made = {f"/{name}": Page(make, 3600) for name, make in pages.items()} or {
            "/": Page(lambda: "<p>é</p>", 3600)
        }
        server = WebServer(LOOPBACK, made, password)
        servers.append(server)
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()

        def ask(path="/", method="GET", **headers):
            connection = http.client.HTTPConnection(*server.server_address, timeout=20)
            connection.request(method, path, headers={name.title(): value for name, value in headers.items()})
            answer = connection.getresponse()
            text = answer.read().decode()
            connection.close()
            return answer.status, text, answer

        ask.address = server.server_address
        return ask

    yield begin
    for server in servers:
        server.shutdown()
        server.server_close()


def test_server_answers_only_get_and_head(serve):
    """No page of it may load anything, or be shown inside another."""
    ask = serve()
    status, text, answer = ask()
    assert (status, text) == (200, "<p>é</p>")
    assert "default-src 'none'" in answer.headers["Content-Security-Policy"]
    assert ask(method="HEAD")[:2] == (200, "")
    assert ask("/etc/passwd")[0] == 404
    assert ask(method="POST")[0] == 501


def test_page_is_rendered_once_for_all_viewers(serve):
    """However many they are, the daemon is asked once."""
    made = []
    ask = serve(status=lambda: made.append(1) or "<p>")
    assert [ask("/status")[0] for _ in range(3)] == [200] * 3
    assert made == [1]


def test_configured_password_is_required(serve, monkeypatch):
    """Whatever the user's name; a wrong one costs time."""
    waited = []
    monkeypatch.setattr(web_server.time, "sleep", waited.append)
    ask = serve("sesame")
    assert ask()[0] == 401
    assert waited == []
    for sent, status in (("me:sesame", 200), ("me:other", 401), ("sesame", 401)):
        assert ask(authorization=f"Basic {base64.b64encode(sent.encode()).decode()}")[0] == status
    assert ask(authorization="Basic ?")[0] == 401
    assert waited == [web_server.WRONG_PASSWORD_DELAY_S] * 3


def test_without_a_password_only_this_machine_is_served(serve):
    """A page from elsewhere that has its name lead here gets nothing."""
    ask = serve()
    assert [ask(host=name)[0] for name in ("localhost:8480", "[::1]:1", "127.0.0.1")] == [200] * 3
    assert ask(host="evil.example.com")[0] == 403


def test_silent_client_is_disconnected(serve, monkeypatch):
    """Else a few of them would keep all others out."""
    monkeypatch.setattr(web_server, "CONNECTION_S", 0.05)
    with socket.create_connection(serve().address, timeout=20) as silent:
        assert silent.recv(1) == b""


def test_one_client_too_many_is_sent_away(serve, monkeypatch):
    """The others are served."""
    monkeypatch.setattr(web_server, "CONNECTIONS_MAX", 1)
    ask = serve()
    with socket.create_connection(ask.address, timeout=20) as first:
        first.sendall(b"GET / HTTP/1.0\r\n")
        with socket.create_connection(ask.address, timeout=20) as second:
            assert second.recv(1) == b""
        first.sendall(b"Host: localhost\r\n\r\n")
        assert first.recv(100).startswith(b"HTTP/1.0 200")


def test_an_address_is_read_or_refused():
    """With what may be written."""
    assert parse_address("8480") == ("127.0.0.1", 8480)
    assert parse_address("[::1]:80") == ("::1", 80)
    for wrong in ("", "n1", "1.2.3.4", "127.0.0.1:99999", "::1:80"):
        with pytest.raises(WrongInvocation, match="write ADDRESS:PORT"):
            parse_address(wrong)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--listen", "0.0.0.0:0"), "a password is needed: --password-file FILE"),
        (("--password-file", "{folder}/open"), "others may read the password: chmod 600"),
        (("--password-file", "{folder}/empty"), "the password is missing"),
        (("--password-file", "{folder}/none"), "cannot be read"),
        (("--certificate", "{folder}/open"), "cannot be used"),
        (("--certificate-key", "{folder}/open"), "it goes with --certificate"),
    ],
)
def test_startup_refusal_is_one_line(tmp_path, monkeypatch, words, said):
    """Nothing listens then."""
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    (tmp_path / "open").write_text("sesame\n")
    (tmp_path / "open").chmod(0o644)
    (tmp_path / "empty").touch(0o600)
    with pytest.raises(HbError, match=re.escape(said)) as refused:
        run(["web", *(word.format(folder=tmp_path) for word in words)])
    assert "\n" not in str(refused.value)


@pytest.mark.parametrize(
    ("cause", "is_bad", "end"),
    [
        (Cause(), False, "the journal of n2 has the reason"),
        (Cause("switch by root", is_planned=True), False, "switch by root"),
        (Cause("n2 was silent", is_node_loss=True), True, "n2 was silent"),
    ],
)
def test_a_move_is_red_only_if_a_failure_is_known(cause, is_bad, end):
    """The way back of a drill has its reason on the other node."""
    line = _move_row([("web", Outage(Span(1.0, 1.0, 1.0), Span(2.0, 2.0, 2.0), "n2", "n1", cause))])
    assert (line.is_bad, line.details.endswith(end)) == (is_bad, True)


def test_a_password_file_from_notepad_is_read_or_refused_with_the_remedy(tmp_path):
    """A byte order mark is no part of the password, and no password by itself."""
    path = tmp_path / "password"
    path.touch(0o600)
    path.write_bytes(b"\xef\xbb\xbfsecret\r\n")
    assert _read_password(path) == "secret"
    for data, why in (
        (b"\xef\xbb\xbf\r\n", "is missing"),
        ("secret".encode("utf-16"), "save the file as UTF-8"),
    ):
        path.write_bytes(data)
        with pytest.raises(ConfigurationError, match=why):
            _read_password(path)

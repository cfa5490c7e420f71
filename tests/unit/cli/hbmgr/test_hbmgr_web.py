"""hbmgr web: a page with access control, robust against misbehaving clients."""

import base64
import http.client
import os
import re
import socket
import ssl
import threading

import pytest

from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.cli.hbmgr.web import server as web_server
from opensvc_hb.cli.hbmgr.web.command import _read_password, _tls_context, build_pages, parse_address
from opensvc_hb.cli.hbmgr.web.server import Page, WebServer
from opensvc_hb.errors import ConfigurationError, HbError, WrongInvocation
from opensvc_hb.node.paths import Root
from tests.certificates import Authority
from tests.waiting import wait_for

LOOPBACK = ("127.0.0.1", 0)


@pytest.fixture
def serve():
    """Start servers that end with the test; returns how one is asked."""
    servers = []

    def begin(password="", context=None, made=None, actions=None, **pages):
        made = (
            made
            or {f"/{name}": Page(make, 3600) for name, make in pages.items()}
            or {"/": Page(lambda: "<p>é</p>", 3600)}
        )
        server = WebServer(LOOPBACK, made, password, context, actions)
        servers.append(server)
        threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01}).start()

        def ask(path="/", method="GET", body=None, **headers):
            connection = http.client.HTTPConnection(*server.server_address, timeout=20)
            headers = {name.title().replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body, headers)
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


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
def test_page_without_a_password_refuses_another_local_user(serve):
    ask = serve()
    os.seteuid(65534)
    try:
        client = socket.socket()
    finally:
        os.seteuid(0)
    with client:
        client.connect(ask.address)
        client.sendall(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")
        assert client.recv(100).startswith(b"HTTP/1.0 403")
    assert ask()[0] == 200


def basic(password):
    return f"Basic {base64.b64encode(f'me:{password}'.encode()).decode()}"


def post(ask, body="{}", **changes):
    """Send an order as the page does, except for the changed headers."""
    origin = "http://{}:{}".format(*ask.address)
    headers = {"origin": origin, "content_type": "application/json", "authorization": basic("sesame")}
    headers = {name: value for name, value in {**headers, **changes}.items() if value is not None}
    return ask("/order", "POST", body, **headers)[:2]


@pytest.mark.parametrize(
    ("changes", "status"),
    [
        ({"authorization": None}, 401),
        ({"authorization": basic("other")}, 401),
        ({"origin": None}, 403),
        ({"origin": "null"}, 403),
        ({"origin": "http://127.0.0.1:1"}, 403),
        ({"sec_fetch_site": "same-site"}, 403),
        ({"content_type": "text/plain"}, 400),
        ({"body": "[]"}, 400),
        ({"body": "{"}, 400),
    ],
)
def test_action_needs_the_password_the_own_origin_and_json(serve, monkeypatch, changes, status):
    monkeypatch.setattr(web_server, "WRONG_PASSWORD_DELAY_S", 0)
    visitors = []
    ask = serve("sesame", actions={"/order": lambda _fields, visitor: visitors.append(visitor) or {}})
    assert (post(ask, **changes)[0], ask("/order", authorization=basic("sesame"))[0]) == (status, 404)
    assert visitors == []
    assert (post(ask), visitors) == ((200, "{}"), ["127.0.0.1"])


def test_address_that_guesses_is_refused_even_with_the_right_password_for_a_while(monkeypatch):
    monkeypatch.setattr(web_server, "WRONG_PASSWORD_DELAY_S", 0)
    guard = web_server.PasswordGuard("sesame")
    for number in range(web_server.GUESSES_MAX):
        assert guard.find_refusal(basic(number), f"2001:db8::{number}").status == 401
        assert guard.find_refusal(basic("the old one"), "192.0.2.1").status == 401
    assert guard.find_refusal(basic("sesame"), "2001:db8::99").status == 429
    assert guard.find_refusal(basic("sesame"), "192.0.2.1") is None
    monkeypatch.setattr(web_server, "GUESS_PERIOD_S", 0)
    assert guard.find_refusal(basic("sesame"), "2001:db8::99") is None


def test_web_server_without_buttons_accepts_only_get_and_head_requests(serve):
    ask = serve()
    status, text, answer = ask()
    assert (status, text) == (200, "<p>é</p>")
    assert "default-src 'none'" in answer.headers["Content-Security-Policy"]
    assert ask(method="HEAD")[:2] == (200, "")
    assert ask("/etc/passwd")[0] == 404
    assert ask(method="PUT")[0] == 501
    status, text = post(ask)
    assert (status, text.startswith("This page only reads")) == (403, True)


def test_status_page_is_rendered_once_for_all_concurrent_viewers(serve):
    made = []
    ask = serve(status=lambda: made.append(1) or "<p>")
    assert [ask("/status")[0] for _ in range(3)] == [200] * 3
    assert made == [1]


def test_web_server_requires_password_when_one_is_configured(serve, monkeypatch):
    waited = []
    monkeypatch.setattr(web_server.time, "sleep", waited.append)
    ask = serve("sesame")
    assert ask()[0] == 401
    assert waited == []
    for sent, status in (("me:sesame", 200), ("me:other", 401), ("sesame", 401)):
        assert ask(authorization=f"Basic {base64.b64encode(sent.encode()).decode()}")[0] == status
    assert ask(authorization="Basic ?")[0] == 401
    assert waited == [web_server.WRONG_PASSWORD_DELAY_S] * 3


def test_without_password_only_localhost_host_header_is_accepted(serve):
    """This blocks DNS rebinding by a page of another site."""
    ask = serve()
    assert [ask(host=name)[0] for name in ("localhost:8480", "[::1]:1", "127.0.0.1")] == [200] * 3
    assert ask(host="evil.example.com")[0] == 403


def test_web_client_that_sends_nothing_is_disconnected(serve, monkeypatch):
    """Otherwise a few idle clients could use up all connections."""
    monkeypatch.setattr(web_server, "CONNECTION_S", 0.05)
    with socket.create_connection(serve().address, timeout=20) as silent:
        assert silent.recv(1) == b""


def test_idle_tls_clients_do_not_take_down_web_server(serve, monkeypatch, tmp_path):
    monkeypatch.setattr(web_server, "CONNECTION_S", 0.5)
    authority = Authority(tmp_path)
    address = serve(context=_tls_context(*authority.sign("web", "127.0.0.1"))).address
    client = ssl.create_default_context(cafile=authority.path)
    with socket.create_connection(address, timeout=20) as silent:
        assert silent.recv(1) == b""
    with client.wrap_socket(socket.create_connection(address, 20), server_hostname=address[0]) as greeted:
        assert greeted.recv(1) == b""
    monkeypatch.setattr(web_server, "CONNECTION_S", 20)
    with client.wrap_socket(socket.create_connection(address, 20), server_hostname=address[0]) as reader:
        reader.sendall(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")
        assert reader.recv(100).startswith(b"HTTP/1.0 200")


def test_no_url_reports_healthy_while_daemon_is_not_running(serve, tmp_path):
    root = Root(tmp_path)
    root.hb.mkdir(parents=True)
    (root.hb / "nodes").write_text("n1\nn2\n")
    ask = serve(made=build_pages(root))
    assert ask("/status.json")[0] == 503
    status, text, answer = ask("/metrics")
    assert (status, text.splitlines()[-1]) == (200, "opensvc_hb_up 0")
    assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    page = ask()[1]
    assert "<h1>The state is unknown</h1>" in page
    assert '<a data-node="n2">' in page


def test_client_beyond_connection_limit_is_disconnected(serve, monkeypatch):
    monkeypatch.setattr(web_server, "CONNECTIONS_MAX", 1)
    ask = serve()
    with socket.create_connection(ask.address, timeout=20) as first:
        first.sendall(b"GET / HTTP/1.0\r\n")
        with socket.create_connection(ask.address, timeout=20) as second:
            assert second.recv(1) == b""
        first.sendall(b"Host: localhost\r\n\r\n")
        assert first.recv(100).startswith(b"HTTP/1.0 200")


def test_web_listen_address_is_parsed_and_invalid_one_is_refused():
    assert parse_address("8480") == ("127.0.0.1", 8480)
    assert parse_address("[::1]:80") == ("::1", 80)
    for wrong in ("", "n1", "1.2.3.4", "127.0.0.1:99999", "::1:80"):
        with pytest.raises(WrongInvocation, match="write ADDRESS:PORT"):
            parse_address(wrong)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--listen", "0.0.0.0:0"), "a password is needed: --password-file FILE"),
        (("--password-file", "{folder}/open"), "others may read the password: chmod 600"),
        (("--password-file", "{folder}/empty"), "the password is missing"),
        (("--password-file", "{folder}/none"), "cannot be read"),
        (("--certificate", "{folder}/open"), "cannot be used"),
        (("--certificate-key", "{folder}/open"), "it goes with --certificate"),
        (("--buttons",), "a page that acts needs a password"),
        (("--buttons", "--listen", "0.0.0.0:0", "--password-file", "{folder}/word"), "--certificate FILE"),
    ],
)
def test_web_server_startup_error_is_one_line(tmp_path, monkeypatch, words, message):
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    (tmp_path / "open").write_text("sesame\n")
    (tmp_path / "open").chmod(0o644)
    (tmp_path / "empty").touch(0o600)
    (tmp_path / "word").touch(0o600)
    (tmp_path / "word").write_text("sesame\n")
    with pytest.raises(HbError, match=re.escape(message)) as refused:
        run(["web", *(word.format(folder=tmp_path) for word in words)])
    assert "\n" not in str(refused.value)


def test_password_file_with_byte_order_mark_is_read_or_refused_with_remedy(tmp_path):
    path = tmp_path / "password"
    path.touch(0o600)
    for encoding in ("utf-8", "utf-8-sig"):
        for end in ("", "\r\n", " \n", "\t \r\nsecond line\n"):
            path.write_bytes(f"sé cret{end}".encode(encoding))
            assert _read_password(path) == "sé cret"
    for data, why in (
        (b"\xef\xbb\xbf\r\n", "is missing"),
        ("sécret".encode("latin-1"), "save the file as UTF-8"),
        ("secret".encode("utf-16"), "iconv -f UTF-16"),
    ):
        path.write_bytes(data)
        with pytest.raises(ConfigurationError, match=why):
            _read_password(path)


def test_error_is_not_kept_as_long_as_a_page(serve, tmp_path):
    report = tmp_path / "report"
    ask = serve(report=report.read_text)
    assert ask("/report")[0] == 503
    report.write_text("a month")
    wait_for(lambda: ask("/report")[0] == 200, "the report is back")


def test_bug_in_a_page_is_printed(serve, capsys):
    """Otherwise the page would fail, and the unit's log would be empty."""
    ask = serve(broken=lambda: {}["missing"])
    with pytest.raises(http.client.RemoteDisconnected):
        ask("/broken")
    assert "KeyError: 'missing'" in capsys.readouterr().err


def test_credentials_that_are_not_ascii_are_refused_quietly(serve, capsys):
    status, _, _ = serve(password="secret")(authorization="Basic é")
    assert (status, capsys.readouterr().err) == (401, "")

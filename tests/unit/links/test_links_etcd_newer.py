"""What etcds newer than Debian's answer: a list of members for users alone, errors with other codes."""

import contextlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from opensvc_hb.links.etcd.client import EtcdClient
from opensvc_hb.links.etcd.credentials import NO_ACCESS, Access

HEADER = {"header": {"cluster_id": "7", "revision": "1"}}
NAMELESS = (400, 3, "etcdserver: user name is empty")
FORBIDDEN = (403, 7, "etcdserver: permission denied")
LEARNER = (400, 9, "etcdserver: rpc not supported for learner")
STARTING = (400, 9, "etcdserver: not capable")


WITHIN_S = 1.0


@pytest.fixture
def member():
    """Start a member that wants a user, and answers some paths with an error; return its URL."""
    with contextlib.ExitStack() as made:

        def make(members=2, login=None, **errors):
            class Gateway(BaseHTTPRequestHandler):
                protocol_version = "HTTP/1.1"

                def do_POST(self):
                    self.rfile.read(int(self.headers["Content-Length"]))
                    path = self.path.rpartition("/")[2]
                    error = errors.get(path)
                    if path == "authenticate" and login is not None:
                        login()
                    if path != "authenticate" and self.headers["Authorization"] != "token":
                        error = NAMELESS
                    status, code, message = error or (200, 0, "")
                    header = {"header": {**HEADER["header"], "cluster_id": str(id(Gateway))}}
                    answer = {**header, "token": "token", "members": [{}] * members, "kvs": []}
                    body = json.dumps(
                        answer if not error else {"code": code, "message": message, "details": []}
                    )
                    self.send_response(status)
                    self.send_header("Content-Length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body.encode())

                def log_message(self, *_words):
                    """Say nothing."""

            server = ThreadingHTTPServer(("127.0.0.1", 0), Gateway)
            made.callback(server.server_close)
            threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
            made.callback(server.shutdown)
            return f"http://127.0.0.1:{server.server_port}"

        yield make


@pytest.fixture
def user(tmp_path):
    """A user with a password."""
    (tmp_path / "password").write_text("secret\n")
    (tmp_path / "password").chmod(0o600)
    return Access(user="opensvc", password_file=str(tmp_path / "password"))


def ask(urls, access):
    """Look at a key; return at which URL."""
    with contextlib.closing(EtcdClient(urls, access, 5.0)) as client:
        client.request("kv/range", {"key": "AA=="})
        return client.url


def test_etcd_member_list_is_requested_with_authentication(member, user):
    urls = [member(), member()]
    assert ask(urls, user) == urls[0]
    with pytest.raises(OSError, match=r"it wants a user: name one in \[etcd\]"):
        ask(urls, NO_ACCESS)
    with pytest.raises(OSError, match="an etcd of 1 member, while 2 URLs are named"):
        ask([member(members=1), member(members=1)], user)
    assert ask([member(members=1), urls[0]], user) == urls[0]


def test_forbidden_member_list_request_is_not_fatal(member, user):
    urls = [member(list=FORBIDDEN), member(list=FORBIDDEN)]
    assert ask(urls, user) == urls[0]
    with pytest.raises(OSError, match="may not use this key"):
        ask([member(range=FORBIDDEN)], user)


@pytest.mark.parametrize("error", [LEARNER, STARTING], ids=["learner", "starting"])
def test_etcd_member_that_is_not_ready_yet_is_skipped(member, user, error):
    urls = [member(range=error), member()]
    assert ask(urls, user) == urls[1]


def test_slow_etcd_login_is_waited_for_and_not_repeated(member, user):
    logins = []

    def login():
        logins.append(threading.Event().wait(0.6 * WITHIN_S))

    with contextlib.closing(EtcdClient([member(login=login)], user, WITHIN_S)) as client:
        client.request("kv/range", {"key": "AA=="})
    assert len(logins) == 1

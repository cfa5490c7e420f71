"""`hbmgr web enable` and `disable`. The lab's `test_page_under_systemd.py` has the real unit."""

import json
import os
import re
import ssl
import threading

import pytest

from opensvc_hb.admin.cluster import web_page
from opensvc_hb.cli.hbmgr.web.command import _tls_context
from opensvc_hb.cli.hbmgr.web.server import WebServer
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root
from tests.unit.admin.page_pair import PagePair


@pytest.fixture
def pair(tmp_path, monkeypatch):
    return PagePair(tmp_path, monkeypatch)


def test_nodes_get_one_password_and_each_its_own_certificate_and_no_buttons(pair, capsys):
    assert pair.type("web", "enable", "--format", "json") is ExitCode.DONE
    output = capsys.readouterr().out
    urls = [page["url"] for page in json.loads(output)["pages"].values()]
    assert urls == ["https://192.0.2.1:8480/", "https://[2001:db8::2]:8480/"]
    assert re.fullmatch(r"(\w{5}-){3}\w{5}", pair.n1.password)
    assert pair.n1.password == pair.n2.password
    assert pair.n1.password not in output
    assert pair.n1.certificate != pair.n2.certificate
    for node, place in ((pair.n1, "0.0.0.0:8480"), (pair.n2, "[::]:8480")):
        assert (node.is_enabled, place in node.options, "--buttons" in node.options) == (True, True, False)
        assert [path.stat().st_mode & 0o777 for path in (node.root.hb / "web").iterdir()] == [0o600] * 3


def test_second_command_restarts_only_a_server_whose_files_have_changed(pair):
    pair.type("web", "enable")
    starts = pair.n1.started_at, pair.n2.started_at
    pair.type("web", "enable", on="n2")
    assert (pair.n1.started_at, pair.n2.started_at) == starts
    (pair.n2.root.hb / "web/certificate.pem").write_text("damaged")
    pair.type("web", "enable")
    assert (pair.n1.started_at == starts[0], pair.n2.started_at > starts[1]) == (True, True)
    assert "BEGIN CERTIFICATE" in pair.n2.certificate


def test_certificate_near_its_end_is_renewed(pair, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(web_page, "CERTIFICATE_DAYS", 30)
        pair.type("web", "enable")
    old_certificate = pair.n1.certificate
    pair.type("web", "enable")
    assert pair.n1.certificate != old_certificate


def test_node_that_was_away_does_not_bring_the_old_password_back(pair, capsys):
    pair.type("web", "enable")
    old_password = pair.n2.password
    pair.n2.is_up = False
    assert pair.type("web", "enable", "--buttons", "--new-password") is ExitCode.PARTLY
    assert capsys.readouterr().err.endswith("repeat: hbmgr web enable --buttons\n")
    pair.n2.is_up = True
    os.utime(pair.n1.root.hb / "web/password", (0, 0))  # the clock of n1 was wrong at that time
    assert pair.type("web", "enable", "--buttons", on="n2") is ExitCode.DONE
    assert pair.n1.password == pair.n2.password != old_password


def test_no_password_is_guessed_if_each_node_has_got_a_new_one_while_the_other_was_away(pair):
    for node, away in (("n1", pair.n2), ("n2", pair.n1)):
        away.is_up = False
        pair.type("web", "enable", on=node)
        away.is_up = True
    with pytest.raises(HbError, match="different passwords"):
        pair.type("web", "enable")
    pair.type("web", "enable", "--new-password")
    assert pair.n1.password == pair.n2.password


def test_server_that_does_not_start_brings_the_earlier_pages_back(pair):
    pair.type("web", "enable")
    before = [(node.options, node.password) for node in (pair.n1, pair.n2)]
    pair.n2.fails_with = ":8481"
    with pytest.raises(HbError, match=r"n2: its page does not answer.*\nall steps were undone"):
        pair.type("web", "enable", "--listen", "0.0.0.0:8481", "--new-password")
    assert [(node.options, node.password) for node in (pair.n1, pair.n2)] == before
    assert pair.n1.started_at
    assert pair.n2.started_at


def test_disable_stops_all_pages_and_keeps_the_password(pair):
    pair.type("web", "enable", "--buttons")
    password = pair.n1.password
    assert [pair.type("web", "disable") for _ in range(2)] == [ExitCode.DONE] * 2
    for node in (pair.n1, pair.n2):
        assert (node.is_enabled, node.started_at, node.options, node.password) == (False, 0, "", password)


def test_options_of_the_administrator_are_neither_replaced_nor_removed(pair):
    path = pair.n2.root.top / "etc/default/opensvc-hb-web"
    path.parent.mkdir()
    path.write_text('OPTIONS="--listen 9000"\n')
    pair.n2.is_enabled = True
    with pytest.raises(HbError, match=r"n2: .* has options of your own"):
        pair.type("web", "enable")
    pair.type("web", "disable")
    assert (pair.n1.password, pair.n2.is_enabled, pair.n2.options) == ("", False, 'OPTIONS="--listen 9000"\n')


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("enable --listen 192.0.2.1:8480", "it must suit all nodes"),
        ("enable --listen 0.0.0.0:0", "it must suit all nodes"),
        ("enable --certificate /a$b", "without blanks and special characters"),
        ("enable --certificate /root/web.pem", "move the file below /etc"),
        ("enable --certificate-key /key", "it goes with --certificate"),
        ("enable --new-password --password-file /word", "not both"),
        ("disable --buttons", "--buttons does not go with hbmgr web disable"),
        ("--dry-run", "--dry-run does not go with hbmgr web without enable"),
    ],
)
def test_wrong_options_are_refused_in_one_line(pair, words, message):
    with pytest.raises(HbError, match=message):
        pair.type("web", *words.split())


def test_probe_reads_the_certificate_of_a_real_server(tmp_path):
    root = Root(tmp_path)
    root.hb.mkdir(parents=True)
    web_page.make_page_certificate().answer(root, "n1")
    path = root.hb / "web/certificate.pem"
    with WebServer(("127.0.0.1", 0), {}, "sesame", _tls_context(path, None)) as server:
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        assert (
            ssl.DER_cert_to_PEM_cert(web_page._served_certificate(*server.server_address)) in path.read_text()
        )
        thread.join()
    assert web_page._served_certificate(*server.server_address) == b""

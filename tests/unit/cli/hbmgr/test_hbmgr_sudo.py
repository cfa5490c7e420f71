"""A person with sudo can paste each printed command, learns to use sudo, and is named in the history."""

import os
from types import SimpleNamespace

import pytest

from opensvc_hb.cli.command_end import for_caller, run_and_exit
from opensvc_hb.cli.hbmgr.text import brief_lines, entry_lines
from opensvc_hb.daemon.access.connection import PeerCredentials
from opensvc_hb.daemon.access.rights import AccessRights
from opensvc_hb.daemon.control.answers import RequestHandler, Sources
from opensvc_hb.errors import HbError
from opensvc_hb.node.finding.edge import line_with_sudo
from opensvc_hb.node.finding.entries import make_entries
from opensvc_hb.node.finding.record import WARNING, Finding, command


@pytest.fixture
def _sudo(monkeypatch):
    monkeypatch.setenv("SUDO_USER", "admin")
    monkeypatch.setattr(os, "geteuid", lambda: 0)


@pytest.mark.parametrize(
    ("line", "typed"),
    [
        ("hbmgr off web && hbmgr on web", "sudo hbmgr off web && sudo hbmgr on web"),
        ("hbmgr leave; rm /etc/key", "sudo hbmgr leave; sudo rm /etc/key"),
        ("hbmgr off web --reason 'a; b > c'", "sudo hbmgr off web --reason 'a; b > c'"),
        ("echo 1 >/sys/x", "sudo sh -c 'echo 1 >/sys/x'"),
        ("cd /a && chmod a-x b*", "sudo sh -c 'cd /a && chmod a-x b*'"),
    ],
)
def test_each_part_of_a_command_gets_the_rights_of_root(line, typed):
    assert line_with_sudo(line) == typed


@pytest.mark.usefixtures("_sudo")
def test_commands_of_a_message_get_sudo_once_and_its_prose_does_not():
    text = for_caller("hbmgr add has failed: systemctl is missing; see hbmgr check, then: hbmgr on web")
    assert text == "hbmgr add has failed: systemctl is missing; see sudo hbmgr check, then: sudo hbmgr on web"
    assert for_caller(text) == text


@pytest.mark.usefixtures("_sudo")
def test_both_forms_of_an_alarm_have_sudo():
    finding = Finding.of("notify-fails/url", WARNING, command("hbmgr", "notify", "test"), reason="403")
    [entry] = make_entries([finding._replace(node="n2")], "n1")
    for lines in (brief_lines(entry, "n1"), entry_lines(entry)):
        assert lines[-1].strip() == "sudo hbmgr notify test  # on n2"


def test_error_for_lack_of_a_right_says_to_use_sudo(monkeypatch, capsys):
    def read_file():
        raise HbError("hb.conf cannot be read") from PermissionError()

    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(SystemExit):
        run_and_exit("hbmgr", read_file, 1)
    assert capsys.readouterr().err == "hbmgr: hb.conf cannot be read: put sudo before the command\n"


@pytest.mark.parametrize(("uid", "is_believed"), [(0, True), (65534, False)])
def test_history_believes_only_root_about_the_caller(uid, is_believed):
    events = []
    sources = Sources(lambda: None, dict, pytest.fail, dict, pytest.fail, pytest.fail)
    handler = RequestHandler(SimpleNamespace(put=events.append), sources, AccessRights(admin_group=7))
    order = {"request": "confirm-dead", "node": "n2", "who": "admin"}
    handler.handle(order, PeerCredentials(1, uid, 7), pytest.fail)
    assert (events[0].event.who == "admin") is is_believed

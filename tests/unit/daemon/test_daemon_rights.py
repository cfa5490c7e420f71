"""Ordinary users at the control socket: who may connect, read or act, and under which name."""

import contextlib
import os
import shutil
import tempfile
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.effects import Journal
from opensvc_hb.core.model.events import CommandGiven
from opensvc_hb.core.model.instance import Freeze
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.standby import Stage
from opensvc_hb.core.model.states import State, Verb
from opensvc_hb.core.services.resource_monitor import FROZEN_BY_MONITOR
from opensvc_hb.core.services.split_brain import BY_SPLIT_BRAIN
from opensvc_hb.daemon.access.connection import PeerCredentials
from opensvc_hb.daemon.access.rights import READ_BIT, ROOT_ONLY, AccessRights, is_reader, restrict_access
from opensvc_hb.daemon.control.answers import _COMMANDS, NAMES_MAX, RequestHandler, Sources
from opensvc_hb.daemon.control.server import ControlServer
from opensvc_hb.daemon.journal.writer import JournalWriter
from opensvc_hb.errors import ExitCode, WrongInvocation
from tests.core_builders import NOW, make_config, make_instance, make_node
from tests.unit.child_python import run_python

LOOKS, ACTS, OTHER = 54321, 54322, 54323
"""Groups that nobody has; the kernel asks for numbers alone."""
ROOT = PeerCredentials(1, 0, 0)
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")

AS_SOMEBODY = """
import os, sys
from opensvc_hb import client
os.setgroups([int(sys.argv[2])]); os.setgid(65534); os.setuid(65534)
for request in (dict(request="instances"), dict(request="command", verb="off", wait=False)):
    try:
        print(client.request(sys.argv[1], request).get("code", 0))
    except client.DaemonForbidden:
        print("kept out")
"""


@pytest.fixture
def folder():
    # A socket's address is short, pytest's directories are not.
    made = Path(tempfile.mkdtemp(prefix="hbr"))
    made.chmod(0o755)
    yield made
    shutil.rmtree(made)


def answers(inbox, rights=ROOT_ONLY, **more_sources):
    config = make_config(services=("svc1", "svc2"))
    state = make_node(config, [make_instance(State.STARTED, name) for name in config.services])
    sources = Sources(
        lambda: state, dict, None, None, lambda: NOW, lambda done, _is_final, _removed: None, **more_sources
    )
    return RequestHandler(inbox, sources, rights)


def handled(request, peer=ROOT, rights=ROOT_ONLY):
    """Return what a request is answered at once, and what it puts into the monitor's inbox."""
    replies, events = [], []
    inbox = SimpleNamespace(put=lambda *items: events.extend(items))
    answers(inbox, rights).handle(request, peer, replies.append)
    return replies, [getattr(item, "event", item) for item in events]


@as_root
@pytest.mark.parametrize(
    ("rights", "group", "met"),
    [
        (AccessRights(LOOKS, ACTS), LOOKS, ["0", "5"]),
        (AccessRights(LOOKS, ACTS), ACTS, ["0", "8"]),
        (AccessRights(LOOKS, ACTS), OTHER, ["kept out"] * 2),
        (AccessRights(LOOKS), LOOKS, ["0", "5"]),
        (AccessRights(admin_group=ACTS), ACTS, ["0", "8"]),
        (AccessRights(admin_group=ACTS), LOOKS, ["kept out"] * 2),
        (ROOT_ONLY, LOOKS, ["kept out"] * 2),
    ],
)
def test_read_group_may_only_query_and_admin_group_may_also_give_commands(folder, rights, group, met):
    path = folder / "hb.sock"

    def handle(request, peer, reply):
        inbox = SimpleQueue()
        answers(inbox, rights).handle(request, peer, reply)
        if not inbox.empty():
            reply({"ok": False, "code": 8})

    with contextlib.closing(ControlServer(path, handle, rights)) as server:
        server.start()
        assert run_python(AS_SOMEBODY, path, group).splitlines() == met


@as_root
@pytest.mark.parametrize(
    ("groups", "may_read"), [((), False), ((LOOKS,), False), ((65534,), True), ((LOOKS, 65534), True)]
)
def test_readers_of_the_page_are_those_of_the_journal(folder, groups, may_read):
    (folder / "journal").touch()
    restrict_access(folder / "journal", groups, READ_BIT)
    assert is_reader(65534, folder / "journal") is may_read
    assert not is_reader(65534, folder / "missing")


def test_connected_user_loses_revoked_rights_at_next_request():
    peer = PeerCredentials(1, 65534, LOOKS)
    for request in ("status", "journal", "reload"):
        replies, events = handled({"request": request}, peer, ROOT_ONLY)
        assert not events
        assert (replies[0]["code"], "may not ask any more" in replies[0]["error"]) == (ExitCode.REFUSED, True)


def test_command_refused_to_read_only_user_mentions_admin_group_setting():
    peer = PeerCredentials(1, 65534, LOOKS)
    for request in ("command", "confirm-dead", "leave", "reload"):
        replies, events = handled({"request": request, "verb": "stop"}, peer, AccessRights(LOOKS, ACTS))
        assert not events
        assert replies[0]["code"] == ExitCode.REFUSED
        assert replies[0]["error"] == (
            "nobody may read the status, but orders are for root and control_admin_group (hb.conf): "
            "put sudo before the command"
        )


@pytest.mark.parametrize(
    ("request_", "what"),
    [
        ({"request": "leave"}, "leave"),
        ({"request": "reload"}, "reload"),
        ({"request": "reload", "force": True}, "reload --force"),
    ],
)
def test_leave_reload_and_monitor_requests_are_journaled_with_their_user(request_, what):
    journal = []
    handler = answers(SimpleNamespace(put=id), AccessRights(LOOKS, ACTS), write_journal=journal.append)
    handler.handle(request_, PeerCredentials(1, 65534, ACTS), id)
    assert [entry.text for entry in journal] == [f"{what} by nobody"]


PAGE_RIGHTS = AccessRights(web_group=LOOKS, buttons_group=ACTS)
PAGE_WITH_BUTTONS = PeerCredentials(1, 65534, LOOKS, (ACTS,))
PAGE_ORDER = {"request": "page-order", "service": "svc1", "node": "n2", "visitor": "192.0.2.7"}


def test_page_with_buttons_may_give_no_ordinary_order_and_page_without_them_none_at_all():
    refused = [({"request": name, "verb": "switch"}, PAGE_WITH_BUTTONS) for name in _COMMANDS]
    refused.append(({**PAGE_ORDER, "button": "switch"}, PeerCredentials(1, 65534, LOOKS)))
    for request, peer in refused:
        replies, events = handled(request, peer, PAGE_RIGHTS)
        assert (replies[0]["code"], events) == (ExitCode.REFUSED, [])


@pytest.mark.parametrize(
    "fields",
    [
        {"button": "confirm-dead"},
        {"button": ["switch"]},
        {"button": "retry", "service": None},
        {"button": "standby", "node": ""},
        {"button": "switch", "visitor": "root"},
    ],
)
def test_page_order_that_is_no_complete_button_is_refused(fields):
    with pytest.raises(WrongInvocation):
        handled({**PAGE_ORDER, **fields}, PAGE_WITH_BUTTONS, PAGE_RIGHTS)


def test_page_order_names_the_page_and_has_no_force_and_no_consent():
    def event_of(button):
        more = {"force": True, "verb": "force-start", "consent": True, "who": "root"}
        return handled({**PAGE_ORDER, "button": button, **more}, PAGE_WITH_BUTTONS, PAGE_RIGHTS)[1][0]

    switch, retry, standby = map(event_of, ("switch", "retry", "standby"))
    assert (switch.verb, switch.to, switch.force) == (Verb.SWITCH, "n2", False)
    assert (retry.verb, retry.force, retry.gives_consent) == (Verb.RETRY, False, False)
    assert standby.order.stage is Stage.ENTERING
    assert switch.who == retry.who == standby.order.who == "the web page (192.0.2.7)"


@pytest.mark.parametrize(
    ("who", "verbs"), [(FROZEN_BY_MONITOR, [Verb.UNFREEZE]), (BY_SPLIT_BRAIN, []), ("root", [])]
)
def test_page_may_end_only_the_freeze_of_the_resource_monitor(who, verbs):
    frozen = replace(make_instance(State.FROZEN_STOP, "svc1"), freeze=Freeze(who, "", ""))
    sources = Sources(lambda: make_node(make_config(), [frozen]), dict, None, None, lambda: NOW, None)
    requests = []
    handler = RequestHandler(SimpleNamespace(put=requests.append), sources, PAGE_RIGHTS)
    handler.handle({**PAGE_ORDER, "button": "unfreeze"}, PAGE_WITH_BUTTONS, [].append)
    assert [request.event.verb for request in requests] == verbs


def test_command_records_calling_user_and_sanitized_reason():
    reason = "disk\nfull \x1b[31m" + "x" * 5000
    request = {"request": "command", "verb": "off", "services": ["svc1"], "reason": reason, "who": "root"}
    _, (event,) = handled(request, PeerCredentials(1, 65534, ACTS), AccessRights(LOOKS, ACTS))
    assert isinstance(event, CommandGiven)
    assert event.who == "nobody"
    assert event.reason.startswith("disk full \\x1b[31mxxx")
    assert event.reason.isprintable()
    assert len(event.reason) <= 300


@pytest.mark.parametrize("count", [NAMES_MAX + 1, 100_000])
@pytest.mark.parametrize("word", ["command", "instances"])
def test_request_with_too_many_service_names_is_refused(count, word):
    replies, events = handled({"request": word, "verb": "off", "services": ["x"] * count})
    assert not events
    assert replies == [
        {
            "ok": False,
            "code": ExitCode.USAGE,
            "error": f"services: {count} of them, at most 10000 are taken",
        }
    ]


def test_service_named_twice_in_request_is_handled_once():
    _, events = handled({"request": "command", "verb": "off", "services": ["svc1", "svc2", "svc1"]})
    assert [event.service for event in events] == ["svc1", "svc2"]


@pytest.mark.parametrize(
    "request_",
    [
        {"request": "x\n" * 100_000},
        {"request": "instance", "service": "x\n" * 100_000},
        {"request": "command", "verb": "x\n" * 100_000},
        {"request": "command", "verb": "off", "services": [f"{n}x\n" * 10_000 for n in range(99)]},
    ],
)
def test_request_error_is_one_readable_line(request_):
    (answer,), events = handled(request_)
    assert not events
    assert answer["error"].isprintable()
    assert len(answer["error"]) < 3000


@as_root
def test_journal_permissions_follow_current_groups(folder):
    path = folder / "hb.journal"
    old = path.with_name("hb.journal.1")
    for file in (path, old):
        file.write_text("")
        restrict_access(file, (OTHER,), READ_BIT)
    writer = JournalWriter(path, "n1", readers=AccessRights(LOOKS, ACTS).groups)
    writer.write(Journal("svc1", "operator", "", "off by root", ""))
    for file in (path, old):
        assert (file.stat().st_gid, file.stat().st_mode & 0o777) == (ACTS, 0o640)
        acl = os.getxattr(file, "system.posix_acl_access")
        assert LOOKS.to_bytes(4, "little") in acl
    JournalWriter(path, "n1").write(Journal("svc1", "operator", "", "off by root", ""))
    for file in (path, old):
        assert (file.stat().st_gid, file.stat().st_mode & 0o777) == (0, 0o640)
        assert os.listxattr(file) == []


def test_without_configured_groups_only_root_and_daemon_user_may_give_commands():
    assert ROOT_ONLY.groups == ()
    assert ROOT_ONLY.may_command(PeerCredentials(1, 0, 0))
    assert ROOT_ONLY.may_command(PeerCredentials(1, os.geteuid(), 65534))
    assert not ROOT_ONLY.may_command(PeerCredentials(1, 65534, 65534)) or os.geteuid() == 65534

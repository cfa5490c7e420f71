"""`hbmgr notify set` and the daemon's messenger, with the real Apprise and a server of our own."""

import os
from argparse import Namespace

import pytest

from opensvc_hb.admin.cluster.messages import remove_url, set_url
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.daemon.incidents import messenger
from opensvc_hb.daemon.notifications.metrics_file import MetricsFile
from opensvc_hb.daemon.notifications.observer import Observer
from opensvc_hb.daemon.notifications.queue import NotificationQueue
from opensvc_hb.daemon.notifications.selection import Sight
from opensvc_hb.errors import HbError, WrongInvocation
from opensvc_hb.linux import apprise
from opensvc_hb.node.notify_url import read_url, url_path
from opensvc_hb.node.stored_plans import stored_plans
from tests.chat_server import SECRET, chat_server, mail_server
from tests.golden.running_cluster import running, status_on
from tests.unit.admin.setup_pair import Pair

ALARM = apprise.Message(
    "[n1, n2] ALARM: web is down",
    "See <this> & größe:\nhbmgr confirm-dead n2 --reason 'off'  # on n1",
    apprise.Tone.FAILURE,
)


@pytest.fixture
def pair(tmp_path):
    pair = Pair(tmp_path)
    for root in pair.roots.values():
        root.hb.mkdir(parents=True)
        root.var.mkdir(parents=True)
    return pair


@pytest.fixture
def session(pair):
    nodes = Nodes({name: pair.ask(name) for name in ("n1", "n2")})
    return Terminal(Namespace(format="json")).session(pair.roots["n1"], nodes)


@pytest.fixture
def chat():
    with chat_server() as server:
        yield server


@pytest.mark.slow
def test_each_node_sends_a_test_and_stores_the_url_and_a_later_node_gets_it(pair, session, chat):
    pair.set_up("--networks-alone")
    set_url(session, chat.url)
    set_url(session, chat.url)
    assert [each["title"] for each in chat.messages] == ["[n1, n2] TEST from n1", "[n1, n2] TEST from n2"]
    _, output = pair.set_up(other="n3")
    for root in pair.roots.values():
        assert (read_url(root), url_path(root).stat().st_mode & 0o777) == (chat.url, 0o600)
    assert SECRET not in "".join([output, *session.operator.output])
    remove_url(session)
    assert read_url(pair.roots["n1"]) is read_url(pair.roots["n2"]) is None


@pytest.mark.slow
@pytest.mark.parametrize(("scheme", "words"), [("json", "403"), ("nosuch", "URL")])
def test_url_that_fails_is_neither_stored_nor_shown(session, chat, scheme, words):
    chat.status = 403
    with pytest.raises(HbError, match=f"the test was not sent: .*{words}") as refusal:
        set_url(session, chat.url.replace("json", scheme))
    assert SECRET not in str(refusal.value)
    assert (read_url(session.root), stored_plans(session.root)) == (None, [])


@pytest.mark.slow
def test_ntfy_gets_the_text_unchanged(chat):
    assert apprise.send(chat.url.replace("json", "ntfy"), ALARM, os.environ) is None
    [message] = chat.messages
    assert (message["topic"], message["title"], message["message"]) == (SECRET, ALARM.title, ALARM.body)


@pytest.mark.slow
def test_mail_has_the_text_unchanged():
    with mail_server() as server:
        assert apprise.send(server.url, ALARM, os.environ) is None
    [mail] = server.messages
    assert (mail["To"], mail["Subject"]) == ("ops@example.com", ALARM.title)
    assert mail.get_body().get_content().splitlines() == ALARM.body.splitlines()


@pytest.mark.parametrize("text", ["", "ops@example.com", "a://b c://d", "a://b\0", "a://" + "b" * 5000])
def test_text_that_is_no_url_is_refused(session, text):
    with pytest.raises(WrongInvocation):
        set_url(session, text)


@pytest.mark.parametrize("content", [b"a://b#c", b"\xef\xbb\xbf# the chat\r\n\r\n a://b#c \r\n"])
def test_file_from_an_editor_is_read(session, content):
    url_path(session.root).write_bytes(content)
    assert read_url(session.root) == "a://b#c"


@pytest.mark.parametrize("content", [b"", b"hidden", b"a://hidden\nb://hidden\n", b"a://hidden\0\xff"])
def test_damaged_file_is_a_finding_that_does_not_quote_it(session, content):
    url_path(session.root).write_bytes(content)
    worker = messenger.Messenger(session.root, pytest.fail, {}, pytest.fail)
    worker.step()
    [finding] = worker.findings
    assert finding.variant == "url-file"
    assert "hidden" not in finding.facts["reason"].replace(str(session.root.top), "")


@pytest.mark.slow
def test_messenger_tries_again_and_its_successor_repeats_nothing(session, chat, monkeypatch):
    monkeypatch.setattr(messenger, "PAUSE_S", 0.0)
    url_path(session.root).write_text(chat.url)
    world = running()
    world.kill("n2")
    world.run(8)
    sight = Sight(status_on(world, "n1"))
    times = []

    def start(environment=os.environ):
        observer = Observer(
            "n1", lambda: sight, NotificationQueue(None, pytest.fail), MetricsFile(None), settle_s=0.0
        )
        worker = messenger.Messenger(
            session.root, observer.step, environment, lambda: None, lambda: times[-1]
        )
        observer.messenger = worker
        worker.step()  # finds the URL, and asks for a status
        return worker

    def variants_after(worker, *moments):
        for moment in moments:
            times.append(moment)
            worker.step()
        return [finding.variant for finding in worker.findings]

    assert variants_after(start({"PATH": "/nowhere"}), 0) == ["no-apprise"]
    worker = start()
    chat.status = 500
    assert variants_after(worker, 0, 310, 320) == ["url"]
    chat.status = 200
    assert variants_after(worker, 340, 350) == []
    assert variants_after(start(), 400, 900, 910) == []
    [message] = chat.messages
    assert message["title"].startswith("[n1, n2] ALARM: ")
    assert "db, web run on n1." in message["message"]

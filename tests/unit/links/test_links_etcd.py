"""A slot as a key in a real etcd, also when that etcd hangs, restarts, is full, or is replaced."""

import base64
import contextlib
import dataclasses
import errno
import select
import shutil
import socket
import subprocess
import sys
import threading
import time
import urllib.error

import pytest

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.etcd.carrier import EtcdCarrier
from opensvc_hb.links.etcd.check import check_etcd, placement_notes
from opensvc_hb.links.etcd.client import EtcdClient
from opensvc_hb.links.etcd.credentials import NO_ACCESS, Access
from opensvc_hb.links.etcd.identity import Endpoint, EtcdIdentities, EtcdIdentity
from opensvc_hb.links.manager import etcd_carriers
from opensvc_hb.links.wire.slot_format import SLOT_BYTES
from tests import etcd_bed
from tests.etcd_bed import Etcd
from tests.free_ports import free_port
from tests.links_builders import KEYRING, NODES, HandClock, make_config, make_link, make_slot
from tests.waiting import wait_for

pytestmark = pytest.mark.slow


KEYS = (f"/{time.time_ns()}/{number}" for number in range(10**6))


def obstacles_in(findings):
    return [finding.line for finding in findings if finding.prevents]


def notes_in(findings):
    return [finding.line for finding in findings if not finding.prevents]


@pytest.fixture(autouse=True, params=etcd_bed.SUITES)
def debian(request, monkeypatch):
    """Every test is made with the etcd of each Debian."""
    monkeypatch.setattr(Etcd, "debian", request.param)


@pytest.fixture
def ends():
    """Make ends of a line; they are closed at the end."""
    with contextlib.ExitStack() as made:

        def make(link, role=LinkRole.LISTENER, access=NO_ACCESS, **words):
            end = EtcdCarrier(link, KEYRING.cluster_tag, access=access, **words)
            made.callback(end.close)
            end.open(role)
            return end

        yield make


@pytest.fixture
def etcd_of(tmp_path):
    """Start an etcd of the test's own."""
    with contextlib.ExitStack() as made:

        def make(name="vote", **words):
            etcd = Etcd(tmp_path / name, name=name, **words).start()
            made.callback(etcd.stop)
            return etcd

        yield make


@pytest.fixture
def nobody():
    """The URL of a port of ours that nobody listens to."""
    with socket.socket() as ours:
        ours.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{ours.getsockname()[1]}"


def line(url=None, **changes):
    """A line with a key that nobody else has."""
    place = url or etcd_bed.shared().url
    return make_link(**{"type": LinkType.ETCD, "device": place, "address": next(KEYS), "port": 0, **changes})


class Relay:
    """A way to an etcd that hangs or loses an answer on request."""

    def __init__(self, etcd):
        self.target = ("127.0.0.1", etcd.client_port)
        self.door = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.door.getsockname()[1]}"
        self.hangs = self.loses_answer = False
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        with contextlib.suppress(OSError):
            while True:
                near, _ = self.door.accept()
                threading.Thread(target=self._carry, args=(near,), daemon=True).start()

    def _carry(self, near):
        with near, socket.create_connection(self.target) as far, contextlib.suppress(OSError):
            while True:
                for end in select.select([near, far], [], [])[0]:
                    data = end.recv(65536)
                    if not data:
                        return
                    if end is far and self.loses_answer:
                        self.loses_answer = False
                        return
                    if not self.hangs:
                        (near if end is far else far).sendall(data)

    def close(self):
        self.door.shutdown(socket.SHUT_RDWR)
        self.door.close()


@pytest.fixture
def relay():
    """A relay to the etcd that tests share."""
    made = Relay(etcd_bed.shared())
    yield made
    made.close()


# --- a slot -------------------------------------------------------------------------------


def test_heartbeat_written_to_etcd_by_one_node_is_read_by_other(ends):
    link = line()
    writer, reader = ends(link, LinkRole.SENDER), ends(link)
    assert reader.read() == bytes(SLOT_BYTES)
    for sequence in (1, 2):
        content = make_slot(link, sequence)
        writer.write(content)
        assert writer.read() == reader.read() == content
    assert len(etcd_bed.shared().get(link.address)) < SLOT_BYTES / 2
    assert writer.note == ""


@pytest.mark.parametrize("value", [b"somebody's", b"x" * (SLOT_BYTES + 1)])
def test_foreign_content_in_our_etcd_key_is_replaced_and_reported(ends, value):
    link = line()
    etcd_bed.shared().put(link.address, value)
    writer = ends(link, LinkRole.SENDER)
    assert writer.note == "replaced a heartbeat area: foreign content"
    content = make_slot(link)
    writer.write(content)
    assert ends(link).read() == content


def test_delayed_write_overwrites_nothing_newer(ends):
    link = line()
    late, quick = ends(link, LinkRole.SENDER), ends(link, LinkRole.SENDER)
    newer = make_slot(link, 2)
    quick.write(newer)
    with pytest.raises(OSError, match="was written by another machine at the same moment"):
        late.write(make_slot(link, 1))
    assert ends(link).read() == newer


def test_etcd_write_whose_answer_was_lost_is_written_once(ends, relay):
    link = line(relay.url)
    writer, content = ends(link, LinkRole.SENDER), make_slot(link)
    relay.loses_answer = True
    writer.write(content)
    assert not relay.loses_answer
    assert writer.read() == content


def test_etcd_server_that_hangs_is_given_up_in_time(ends, relay):
    link = line(relay.url, timeout_s=2.0)
    reader = ends(link)
    etcd_bed.shared().wait(reader.read)
    relay.hangs = True
    with pytest.raises(OSError, match="does not answer in time") as failed:
        reader.read()
    assert failed.value.strerror == f"{relay.url}: does not answer in time"
    relay.hangs = False
    reader.open(LinkRole.LISTENER)
    assert etcd_bed.shared().wait(reader.read) == bytes(SLOT_BYTES)


def test_etcd_write_access_can_be_tested_without_changing_heartbeat_key(ends):
    link = line()
    writer, content = ends(link, LinkRole.SENDER), make_slot(link)
    writer.check_writable()
    assert etcd_bed.shared().get(link.address) is None
    writer.write(content)
    ends(link).check_writable()
    content = make_slot(link, 2)
    writer.write(content)
    assert ends(link).read() == content


# --- which etcd ---------------------------------------------------------------------------


def test_reopening_link_does_not_make_replaced_etcd_trusted(ends, etcd_of):
    clock = HandClock()
    old = etcd_of("old")
    link = line(old.ready().url, timeout_s=100.0)
    slow = make_link(timeout_s=200.0)
    config = make_config(NODES[0], [link, slow])
    identities = EtcdIdentities(clock=clock)
    writer = etcd_carriers(NO_ACCESS, identities, config)[LinkType.ETCD](link, KEYRING.cluster_tag)
    writer.open(LinkRole.SENDER)
    for sequence in (1, 2, 3):
        writer.write(make_slot(link, sequence))
    writer.close()
    old.stop()
    new = etcd_of("new", ports=(old.client_port, old.peer_port), cluster=f"new={old.peer_url}").ready()
    for is_reloaded in (False, False, True):
        if is_reloaded:
            writer = etcd_carriers(NO_ACCESS, identities, config)[LinkType.ETCD](link, KEYRING.cluster_tag)
        with pytest.raises(OSError, match="answers there than before: it counts after a timeout"):
            writer.open(LinkRole.SENDER)
        writer.close()
        clock.now += 60.0
    assert new.get(link.address) is None
    clock.now += 60.0
    writer.open(LinkRole.SENDER)
    writer.write(make_slot(link, 4))
    writer.close()


@pytest.mark.parametrize("is_reloaded", [False, True], ids=["duplicate check", "thread before a reload"])
def test_late_answer_to_another_thread_of_the_link_is_no_older_etcd(etcd_of, monkeypatch, is_reloaded):
    link = line(etcd_of().ready().url)
    identities, config = EtcdIdentities(), make_config(NODES[0], [link])
    make = etcd_carriers(NO_ACCESS, identities, config)[LinkType.ETCD]
    if is_reloaded:
        late = make(link, KEYRING.cluster_tag)
        sender = etcd_carriers(NO_ACCESS, identities, config)[LinkType.ETCD](link, KEYRING.cluster_tag)
    else:
        sender, late = make(link, KEYRING.cluster_tag), make(link, KEYRING.cluster_tag)
    with contextlib.closing(sender), contextlib.closing(late):
        sender.open(LinkRole.SENDER)
        late.open(LinkRole.LISTENER)
        post = EtcdClient._post

        def answer_after_the_first_heartbeat(*request):
            reply = post(*request)
            monkeypatch.setattr(EtcdClient, "_post", post)
            sender.write(make_slot(link, 1))
            return reply

        monkeypatch.setattr(EtcdClient, "_post", answer_after_the_first_heartbeat)
        assert late.read() == bytes(SLOT_BYTES)
        slot = make_slot(link, 2)
        sender.write(slot)
        assert late.read() == slot


def test_replaced_etcd_with_equally_many_revisions_is_detected_by_age_of_our_key(ends, etcd_of):
    clock = HandClock()
    etcd = etcd_of().ready()
    link = line(etcd.url)
    writer = ends(link, LinkRole.SENDER, identity=EtcdIdentity(clock=clock))
    for sequence in (1, 2):
        writer.write(make_slot(link, sequence))
    etcd.stop()
    shutil.rmtree(etcd.folder / "data")
    etcd.start().ready()
    for _ in range(5):
        etcd.put("/elsewhere", b"-")
    with pytest.raises(OSError, match="its key was replaced there"):
        writer.open(LinkRole.SENDER)
    clock.now += link.timeout_s
    writer.open(LinkRole.SENDER)
    writer.write(make_slot(link, 3))


def test_deleted_key_is_not_mistaken_for_replaced_etcd(ends):
    ours, theirs = line(), line(node=NODES[1])
    make = etcd_carriers(NO_ACCESS, EtcdIdentities(), make_config(NODES[0], [ours, theirs]))[LinkType.ETCD]
    last_word = make_slot(theirs)
    ends(theirs, LinkRole.SENDER).write(last_word)
    ear, writer = make(theirs, KEYRING.cluster_tag), make(ours, KEYRING.cluster_tag)
    with contextlib.closing(ear), contextlib.closing(writer):
        ear.open(LinkRole.LISTENER)
        writer.open(LinkRole.SENDER)
        assert ear.read() == last_word
        writer.write(make_slot(ours, 1))
        _delete(theirs.address)
        assert ear.read() == bytes(SLOT_BYTES)
        writer.write(make_slot(ours, 2))
        _delete(ours.address)
        with pytest.raises(OSError, match="was deleted there"):
            writer.write(make_slot(ours, 3))
        _written(writer, make_slot(ours, 4))


def _delete(address):
    etcd_bed.shared().ask("kv/deleterange", {"key": base64.b64encode(address.encode()).decode()})


def test_replaced_etcd_gives_no_lease_until_peer_writes_there(ends, etcd_of, tmp_path):
    clock = HandClock()
    old, new = etcd_of("old").ready(), etcd_of("new").ready()
    with contextlib.ExitStack() as closed:
        relay = Relay(old)
        closed.callback(relay.close)
        first, second = line(relay.url), line(relay.url, node=NODES[1])
        memories = EtcdIdentities(tmp_path / "doubts", clock)
        make = etcd_carriers(NO_ACCESS, memories, make_config(NODES[0], [first, second]))[LinkType.ETCD]
        writer, ear = make(first, KEYRING.cluster_tag), make(second, KEYRING.cluster_tag)
        closed.callback(writer.close)
        closed.callback(ear.close)
        ear.open(LinkRole.LISTENER)
        ear.read()
        writer.open(LinkRole.SENDER)
        writer.write(make_slot(first, 1))
        relay.target = ("127.0.0.1", new.client_port)
        with pytest.raises(OSError, match="answers there than before"):
            writer.open(LinkRole.SENDER)
        with pytest.raises(OSError, match="another etcd answers there than before"):
            ear.read()  # its connection still leads to the old one
        clock.now += first.timeout_s
        for sequence in (2, 3):
            with pytest.raises(OSError, match="the other node does not write to it"):
                _written(writer, make_slot(first, sequence))
        assert new.get(first.address) is not None, "the other node is to see that we are there"
        writer.close()
        restarted = EtcdIdentities(tmp_path / "doubts", clock)
        make = etcd_carriers(NO_ACCESS, restarted, make_config(NODES[0], [first, second]))[LinkType.ETCD]
        writer = make(first, KEYRING.cluster_tag)
        closed.callback(writer.close)
        with pytest.raises(OSError, match="the other node does not write to it"):
            _written(writer, make_slot(first, 4))
        other = ends(line(new.url, address=second.address), LinkRole.SENDER)
        other.write(make_slot(second, 1))
        _written(writer, make_slot(first, 5))
        assert not (tmp_path / "doubts").exists()
        ear.open(LinkRole.LISTENER)
        assert ear.read() == bytes(SLOT_BYTES), "that may be of a copy"
        living = make_slot(second, 2)
        other.write(living)
        assert ear.read() == living


def _written(writer, content):
    """Write as a link does that has failed before."""
    writer.open(LinkRole.SENDER)
    writer.write(content)


def test_link_that_notices_etcd_replacement_late_does_not_restart_distrust_period():
    place = Endpoint()
    writer, ear = EtcdIdentity(place), EtcdIdentity(place)
    for memory, cluster in ((writer, "old"), (ear, "old"), (writer, "new")):
        memory.note_header(cluster, 5)
    assert place.is_doubted
    for revision in (1, 2):
        writer.note_peer_keys([revision])
    ear.note_header("new", 7)
    assert ear.distrust_reason(60.0)
    assert not place.is_doubted


def test_unchanged_peer_heartbeat_in_copied_etcd_does_not_prove_peer_is_silent(ends, etcd_of):
    """The other node may be alive, and write to the original etcd."""
    clock = HandClock()
    etcd = etcd_of()
    link, memory = line(etcd.ready().url), EtcdIdentity(clock=clock)
    writer, reader = ends(link, LinkRole.SENDER), ends(link, identity=memory)
    writer.write(make_slot(link, 1))
    etcd.stop()
    shutil.copytree(etcd.folder / "data", etcd.folder / "copy")
    etcd.start().ready()
    writer.open(LinkRole.SENDER)
    newest = make_slot(link, 2)
    writer.write(newest)
    assert etcd.wait(reader.read) == newest
    etcd.stop()
    shutil.rmtree(etcd.folder / "data")
    (etcd.folder / "copy").rename(etcd.folder / "data")
    etcd.start().ready()
    reader.open(LinkRole.LISTENER)
    with pytest.raises(OSError, match="an older copy of etcd answers there"):
        reader.read()
    clock.now += link.timeout_s
    for end in (reader, ends(link, identity=memory)):
        end.open(LinkRole.LISTENER)
        assert end.read() == bytes(SLOT_BYTES)
    writer = ends(link, LinkRole.SENDER)
    living = make_slot(link, 3)
    writer.write(living)
    assert reader.read() == living


def test_etcd_survives_loss_of_one_member_but_not_two_of_three(ends, etcd_of):
    ports = {name: (free_port(), free_port()) for name in ("a", "b", "c")}
    cluster = ",".join(f"{name}=http://127.0.0.1:{peer}" for name, (_, peer) in ports.items())
    members = [etcd_of(name, ports=each, cluster=cluster) for name, each in ports.items()]
    for member in members:
        member.ready()
    link = line(",".join(member.url for member in members))
    writer, reader, content = ends(link, LinkRole.SENDER), ends(link), make_slot(link)
    writer.write(content)
    members[0].stop()
    assert members[1].wait(reader.read) == content  # the others may need some seconds for a new leader
    members[1].stop()
    with pytest.raises(OSError, match="http:") as failed:
        ends(dataclasses.replace(link, timeout_s=1.0)).read()
    assert members[2].url in failed.value.strerror


def test_replacing_one_etcd_member_causes_no_failure(ends, etcd_of, nobody):
    ports = {name: (free_port(), free_port()) for name in ("a", "b")}
    cluster = ",".join(f"{name}=http://127.0.0.1:{peer}" for name, (_, peer) in ports.items())
    pair = [etcd_of(name, ports=each, cluster=cluster) for name, each in ports.items()]
    alone = etcd_of("c")
    for member in (*pair, alone):
        member.ready()
    for third in (nobody, alone.url):
        link = line(",".join((third, *(member.url for member in pair))))
        content = make_slot(link)
        ends(link, LinkRole.SENDER).write(content)
        assert ends(link).read() == content
    strays = line(",".join((alone.url, nobody, pair[0].url)), timeout_s=1.0)
    with pytest.raises(OSError, match="an etcd of 1 member, while 3 URLs are named"):
        ends(strays).read()


def test_full_etcd_database_is_reported(ends, etcd_of):
    etcd = etcd_of(options=("--quota-backend-bytes", "200000")).ready()
    link = line(etcd.url)

    def is_full():
        """Write more: etcd learns its size only when it commits, ten times a second."""
        try:
            etcd.put("/ballast", b"x" * 20000)
        except urllib.error.HTTPError as error:
            with error:
                return b"database space exceeded" in error.read()
        return False

    wait_for(is_full, "etcd refuses a write")
    writer = ends(link, LinkRole.SENDER)
    with pytest.raises(OSError, match="its database is full, and takes no more writes"):
        writer.write(make_slot(link))
    with pytest.raises(OSError, match="its database is full"):
        writer.check_writable()
    [obstacle] = obstacles_in(check_etcd([link], NODES[0], NO_ACCESS, ()))
    assert "its database is full" in obstacle


# --- who is let in ------------------------------------------------------------------------


def guarded(etcd, password="secret"):
    """Give an etcd a user that may touch /hb/ only, as docs/2-setup/witness.md does."""
    for words in (
        ("user", "add", f"root:{password}-of-root"),
        ("user", "grant-role", "root", "root"),
        ("role", "add", "opensvc"),
        ("role", "grant-permission", "opensvc", "--prefix=true", "readwrite", "/hb/"),
        ("user", "add", f"opensvc:{password}"),
        ("user", "grant-role", "opensvc", "opensvc"),
        ("auth", "enable"),
    ):
        control = [etcd_bed.program("etcdctl"), "--endpoints", etcd.url, *words]
        subprocess.run(control, check=True, capture_output=True, timeout=60, env={"ETCDCTL_API": "3"})
    return etcd


def test_etcd_user_has_own_keys_and_logs_in_again_after_restart(ends, etcd_of, tmp_path):
    etcd = guarded(etcd_of().ready())
    (tmp_path / "password").write_text("secret\n")
    access = Access(user="opensvc", password_file=str(tmp_path / "password"))
    link = line(etcd.url, address="/hb/n1", timeout_s=60.0)
    writer, content = ends(link, LinkRole.SENDER, access), make_slot(link, 1)
    writer.write(content)
    etcd.stop()
    etcd.start()
    assert etcd.wait(writer.read) == content
    writer.write(make_slot(link, 2))
    with pytest.raises(OSError, match="may not use this key"):
        ends(line(etcd.url), LinkRole.SENDER, access)
    with pytest.raises(OSError, match=r"it wants a user: name one in \[etcd\]"):
        ends(link, LinkRole.SENDER)
    (tmp_path / "password").write_text("wrong\n")
    with pytest.raises(OSError, match="it refuses the user or the password") as failed:
        ends(link, LinkRole.SENDER, access)
    assert "wrong" not in str(failed.value)


def test_configured_etcd_user_works_when_authentication_is_disabled(ends, tmp_path):
    script = tmp_path / "password"
    script.write_text("#!/bin/sh\necho secret\n")
    script.chmod(0o700)
    assert ends(line(), access=Access(user="opensvc", password_script=str(script))).read() == bytes(
        SLOT_BYTES
    )


# --- hbmgr check --------------------------------------------------------------------------


def test_check_reports_nodes_that_never_wrote_to_etcd(ends):
    first, second = line(), line(node=NODES[1])
    new = check_etcd([first, second], NODES[0], NO_ACCESS, ())
    assert (obstacles_in(new), "has no heartbeat of this node yet" in notes_in(new)[-1]) == ([], True)
    ends(first, LinkRole.SENDER).write(make_slot(first))
    found = check_etcd([first, second], NODES[0], NO_ACCESS, ())
    [obstacle] = obstacles_in(found)
    assert f"has nothing of {NODES[1]} ({second.address}): start its daemon" in obstacle
    ends(second, LinkRole.SENDER).write(make_slot(second))
    assert obstacles_in(check_etcd([first, second], NODES[0], NO_ACCESS, ())) == []


def test_check_reports_etcd_servers_that_are_unreachable_or_of_another_etcd_cluster(etcd_of, nobody):
    urls = [etcd_of(name).ready().url for name in ("one", "two")]
    link = line(",".join(urls))
    obstacles = obstacles_in(check_etcd([link], NODES[0], NO_ACCESS, ()))
    what = "an etcd of 1 member, while 2 URLs are named: all must be members of one, or both nodes may win"
    page = "; what to do: docs/2-setup/witness.md"
    assert obstacles == [f"etcd: {url}: {what}{page}" for url in urls]
    away = line(nobody, timeout_s=1.0)
    [silent] = obstacles_in(check_etcd([away], NODES[0], NO_ACCESS, ()))
    assert silent == f"etcd: {nobody}: Connection refused{page}"


def test_check_warns_about_etcd_running_on_a_cluster_node():
    links = [line("http://192.0.2.1:2379"), make_link(type=LinkType.UNICAST, address="192.0.2.2")]

    def notes(*hosts):
        urls = [f"http://{host}:2379" for host in hosts]
        return "\n".join(notes_in(placement_notes(urls, links, NODES[0], NO_ACCESS, ("192.0.2.1",))))

    assert "runs on this node: if that dies, etcd dies with it" in notes("192.0.2.1")
    assert "runs on one of the nodes: if that dies" in notes("192.0.2.2")
    assert "each node asks its own machine" in notes("127.0.0.1")
    assert notes("192.0.2.3") == notes("192.0.2.1", "192.0.2.3", "192.0.2.4") == ""
    assert notes("192.0.2.1", "192.0.2.2", "192.0.2.3") == "", "two of three members outlive each node"


def test_check_warns_about_etcd_without_compaction(monkeypatch):
    monkeypatch.setattr("opensvc_hb.links.etcd.check.HISTORY_MAX_S", 1.0)
    link = line()
    for value in (b"1", b"2", b"3"):
        etcd_bed.shared().put(link.address, value)
    notes = notes_in(check_etcd([link], NODES[0], NO_ACCESS, ()))
    assert any("keeps every heartbeat for ever" in note for note in notes)


def test_etcd_modules_are_not_loaded_without_etcd_link():
    code = (
        "import sys, opensvc_hb.daemon.main; print([m for m in ('http.client', 'ssl') if m in sys.modules])"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60
    )
    assert done.stdout == "[]\n"


def test_etcd_errors_are_not_mistaken_for_missing_device(ends, nobody):
    with pytest.raises(OSError, match="Connection refused") as failed:
        ends(line(nobody, timeout_s=0.2)).read()
    assert failed.value.errno not in (errno.ENODEV, None)

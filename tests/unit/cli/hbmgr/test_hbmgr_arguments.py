"""hbmgr as a process of its own: invalid arguments, reloads, the steps of a key rotation."""

import json
import subprocess
import sys
from pathlib import Path
from queue import SimpleQueue

import pytest

from opensvc_hb.cli.hbmgr.arguments import load_command, make_parser
from opensvc_hb.cli.hbmgr.commands import orders
from opensvc_hb.cli.hbmgr.status.command import mount_notes
from opensvc_hb.daemon.configuration.composing import Loaded
from opensvc_hb.daemon.control.answers import RequestHandler, Sources
from opensvc_hb.links.wire import keyring as keys
from opensvc_hb.linux.tracking.mount_flag import freeze_for_mount, mounted_text
from opensvc_hb.node.daemon_queries import DaemonRefused
from opensvc_hb.node.finding.file_errors import (
    file_error,
)
from opensvc_hb.node.paths import Root
from tests.unit.cli.processes import REPOSITORY, answering, hbmgr
from tests.unit.fake_engine import short_directory


@pytest.fixture
def root():
    with short_directory() as top:
        made = Root(top)
        for directory in (made.hb, made.run, made.var, made.log):
            directory.mkdir(parents=True)
        yield made


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("start", ","), 2, "hbmgr: start: ',': a name is empty; --all means all"),
        (("events", " "), 2, "hbmgr: events: ' ': is empty; without a name all are shown"),
        (("status", ""), 2, "hbmgr: status: '': is empty; without a name all are shown"),
        (("confirm-dead", "", "--reason", "dead"), 2, "hbmgr: confirm-dead: the name of the node is empty"),
        (("events", "--last", "-1"), 2, "hbmgr events: error: argument --last: invalid count value: '-1'"),
        (("events", "nosuch"), 3, "hbmgr: nosuch: no entry for such a service in {log}/hb.journal"),
    ],
)
def test_invalid_arguments_are_refused_in_one_line(root, words, code, message):
    ended = hbmgr(root, *words)
    assert (ended.returncode, ended.stdout) == (code, "")
    assert ended.stderr.splitlines()[-1] == message.format(log=root.log)


def test_service_named_twice_on_command_line_is_sent_to_daemon_once(root):
    seen = []

    def handle(request, peer, reply):
        seen.append((request["request"], request["services"]))
        reply({"ok": True, "code": 0, "text": "web: already STARTED"})

    with answering(root, handle):
        assert hbmgr(root, "start", "web,db,web").returncode == 0
    assert seen == [("untried", ["web", "db"]), ("command", ["web", "db"])]


@pytest.mark.parametrize("words", [("leave",), ("standby",), ("switch", "web")], ids=str)
def test_planned_move_is_not_ordered_while_the_daemon_cannot_say_what_runs(root, words, monkeypatch):
    """An unknown list of services is not an empty one: their stops could not be checked."""
    monkeypatch.setattr(orders, "STARTUP_LIMIT_S", 0.0)
    inbox = SimpleQueue()
    starting = RequestHandler(inbox, Sources(lambda: None, None, None, None, None, None))
    with answering(root, starting.handle), pytest.raises(DaemonRefused) as refusal:
        load_command(words[0]).run(make_parser(words[:1]).parse_args(words), root)
    assert str(refusal.value) == "nothing was stopped: the daemon is starting; try again"
    assert refusal.value.exit_code == 8
    assert inbox.empty()


@pytest.mark.slow
def test_planned_move_waits_for_a_starting_daemon(root):
    """A script restarts the daemon, and goes on at once."""
    seen = []

    def handle(request, _client, reply):
        seen.append(request["request"])
        is_starting = len(seen) < 3
        reply({"ok": False, "code": 8, "error": "the daemon is starting"} if is_starting else {"ok": True})

    with answering(root, handle):
        assert hbmgr(root, "leave", "--format", "json").returncode == 0
    assert seen[:3] == ["instances"] * 3
    assert seen[-1] == "leave"


@pytest.mark.slow
def test_unwritable_output_gives_one_line_error(root):
    with Path("/dev/full").open("w") as full:
        ended = hbmgr(root, "config", "check", "--format", "json", stdout=full)
    assert ended.returncode == 1
    assert ended.stderr == "hbmgr: output cannot be written: No space left on device\n"


@pytest.mark.slow
def test_openha_command_also_reports_unwritable_output_in_one_line():
    main = "from opensvc_hb.cli.openha.console import run_command; run_command"
    for script, message in (
        ("('openha', lambda words: print('x') or 0)", "output cannot be written: No space left on device"),
        ("('openha', lambda words: open('/nosuch'))", "/nosuch: No such file or directory"),
    ):
        with Path("/dev/full").open("w") as full:
            ended = subprocess.run(
                [sys.executable, "-c", f"{main}{script}"],
                cwd=REPOSITORY,
                stdout=full,
                stderr=subprocess.PIPE,
                text=True,
                timeout=60,
                check=False,
            )
        assert (ended.returncode, ended.stderr) == (255, f"openha: {message}\n")


# -- reload ----------------------------------------------------------------------------------


class Nothing:
    """A configuration of which only sizes count."""

    links = (1, 2)
    services = (1,)


def reloading(problems=(), refused=False, waiting=()):
    loaded = Loaded(
        Nothing, None, [file_error("file", line) for line in problems], refused, needs_restart=waiting
    )
    return RequestHandler(
        SimpleQueue(), Sources(None, None, None, None, None, lambda done, _is_final, _removed: done(loaded))
    ).handle


@pytest.mark.slow
def test_reload_command_confirms_that_new_configuration_is_in_effect(root):
    with answering(root, reloading()):
        ended = hbmgr(root, "reload")
    assert (ended.returncode, ended.stdout) == (0, "read again: 2 links and 1 service are in force\n")


@pytest.mark.slow
def test_reload_lists_settings_that_need_daemon_restart(root):
    with answering(root, reloading(waiting=("max_parallel", "control_group"))):
        ended = hbmgr(root, "reload")
    later = "after a restart of the daemon also: max_parallel, control_group"
    assert ended.stdout == f"read again: 2 links and 1 service are in force; {later}\n"


@pytest.mark.parametrize(
    ("refused", "end"),
    [
        (True, "nothing was changed"),
        (False, "the rest was read again: 2 links and 1 service are in force"),
    ],
)
def test_reload_of_invalid_files_fails_with_errors(root, refused, end):
    with answering(root, reloading(("monitor:5: columns: 3 columns",), refused)):
        ended = hbmgr(root, "reload")
    assert (ended.returncode, ended.stdout) == (6, "")
    assert ended.stderr.splitlines() == ["monitor:5: columns: 3 columns", end]


# -- the steps of a rotation -----------------------------------------------------------------


def knowing(key_ids, liveness="alive", opens=None):
    status = {
        "node": "n1",
        "key_ids": key_ids,
        "peers": {"n2": {"liveness": liveness, "opens_key_ids": opens}},
        "links": [{"node": "n1", "key_id": None}, {"node": "n2", "key_id": 1}],
    }
    return lambda request, peer, reply: reply({"ok": True, "status": status})


def write_ring(root, steps):
    ring = keys.generate()
    for _ in range(steps):
        ring = keys.rotate(ring)
    keys.write(root.hb / "key", ring)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("steps", "known", "message"),
    [
        (1, knowing([1]), "the daemon of n1 does not use"),
        (1, knowing([1, 2], "unknown"), "n2 is unknown: it would miss this step"),
        (1, knowing([1, 2], opens=[1]), "n2 has not taken the last step: copy"),
        (2, knowing([2, 1], opens=[1, 2]), "n2 has not taken the last step: copy"),
    ],
)
def test_key_rotation_step_is_refused_while_a_node_missed_previous_step(root, steps, known, message):
    """That node's heartbeats would be rejected, and its services taken over while it is alive."""
    write_ring(root, steps)
    before = (root.hb / "key").read_bytes()
    with answering(root, known):
        ended = hbmgr(root, "keygen", "--rotate")
        assert (ended.returncode, (root.hb / "key").read_bytes()) == (5, before)
        assert ended.stderr.startswith(f"hbmgr: {message}")
        assert hbmgr(root, "keygen", "--rotate", "--force").returncode == 0


@pytest.mark.slow
@pytest.mark.parametrize(("steps", "key_ids"), [(0, [1]), (1, [1, 2]), (2, [2, 1])])
def test_each_key_rotation_step_prints_its_number(root, steps, key_ids):
    write_ring(root, steps)
    with answering(root, knowing(key_ids, opens=key_ids)):
        ended = hbmgr(root, "keygen", "--rotate", "--format", "json")
    assert f"step {steps + 1} of 3" in json.loads(ended.stdout)["text"]


@pytest.mark.slow
def test_option_with_two_different_values_is_refused_in_one_line(root):
    """The first disk must not be dropped without a word."""
    result = hbmgr(root, "add", "files", "--disk", "/a", "--disk", "/b")
    assert result.returncode == 2
    assert result.stderr == "hbmgr add: --disk is given twice, as '/a' and as '/b': give one of them\n"


@pytest.mark.parametrize(
    ("line", "option", "value"),
    [
        ("status --format json --format text", "format", "text"),
        ("events --last 5 --last 9", "last", 9),
        ("on web --reason wrapper --reason person", "reason", "person"),
        ("switch web --to n2 --to n3", "to", "n3"),
    ],
)
def test_last_value_counts_if_a_repetition_drops_nothing(line, option, value):
    """A person overrides the option of a wrapper."""
    words = line.split()
    assert getattr(make_parser(words[:1]).parse_args(words), option) == value


def test_status_names_the_node_that_has_disks_for_maintenance(root):
    """The daemon only knows that the service is off, and `hbmgr on` would be refused."""
    status = {"services": {"www": {"service": "web"}, "db": {"service": "db"}}}
    assert mount_notes(root, status) == ""
    freeze_for_mount(root, "web", "n2")
    assert mount_notes(root, status).split() == ["note", *mounted_text("web", "n2").split()]

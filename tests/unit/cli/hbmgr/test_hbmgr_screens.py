"""Helpers for the screens of hbmgr and svcmon: arguments, times, origins, following the journal."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta, timezone

import pytest

from opensvc_hb.cli import following
from opensvc_hb.cli.folding import fold_table
from opensvc_hb.cli.following import follow_file
from opensvc_hb.cli.hbmgr.arguments import make_parser, reorder_arguments
from opensvc_hb.cli.hbmgr.command_list import all_entries
from opensvc_hb.cli.hbmgr.commands import services as service_orders
from opensvc_hb.cli.hbmgr.history import events
from opensvc_hb.cli.hbmgr.status.live import truncate
from opensvc_hb.cli.hbmgr.text import detail_texts, findings_lines, links_lines, links_text, services_lines
from opensvc_hb.core.model.effects import Journal
from opensvc_hb.core.model.journal_entry import Facts
from opensvc_hb.core.reporting.history import HistoryBuilder
from opensvc_hb.daemon.journal.old_entries import facts_from_text
from opensvc_hb.daemon.journal.origins import ServiceOrigins
from opensvc_hb.daemon.journal.writer import JournalWriter
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.node.finding.encoding import encode_status
from opensvc_hb.node.finding.entries import make_entries
from opensvc_hb.node.finding.file_errors import file_error, service_error
from opensvc_hb.node.finding.record import ERROR, WARNING, Finding, Fix, command
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.times import local_text, parse_since
from tests.unit.alarm_builders import findings_of_alarms
from tests.unit.cli.processes import hbmgr

COMMANDS = ("status", "start", "stop", "switch", "on", "hold", "events")
ZONE = timezone(timedelta(hours=2))


@pytest.mark.parametrize(
    ("words", "taken"),
    [
        ("status web", "status web"),
        ("--format json status web", "status --format json web"),
        ("--force --reason maintenance stop web", "stop --force --reason maintenance web"),
        ("help", "--help"),
        ("help stop", "stop --help"),
        ("--version", "--version"),
        ("", ""),
    ],
)
def test_options_are_accepted_before_and_after_subcommand(words, taken):
    assert reorder_arguments(words.split(), COMMANDS) == taken.split()


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("statuz", "did you mean status"),
        ("freeze web", "did you mean hold?"),
        ("failover web", "did you mean switch?"),
        ("web stop", "did you mean: hbmgr stop web"),
        ("xyzzy", "'xyzzy' is no command; All commands: hbmgr help"),
        ("help statuz", "did you mean status"),
    ],
)
def test_unknown_command_gets_suggestion(words, meant):
    with pytest.raises(WrongInvocation, match=meant.replace("?", r"\?")):
        reorder_arguments(words.split(), COMMANDS)


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("move web", "did you mean switch"),
        ("failover web", "did you mean switch"),
        ("restrat web", "did you mean restart"),
        ("shop restart", "did you mean: hbmgr restart shop"),
    ],
)
def test_service_with_the_name_of_a_command_does_not_mislead_the_suggestion(words, meant):
    with pytest.raises(WrongInvocation, match=meant):
        reorder_arguments(words.split(), all_entries())


@pytest.mark.parametrize(("text", "seconds"), [("20", 20), ("20s", 20), ("1min", 60), ("1.5 min", 90)])
def test_timeout_takes_a_unit(text, seconds):
    assert make_parser(only=["setup"]).parse_args(["setup", "--timeout", text]).timeout == seconds


def test_times_are_printed_in_local_zone_with_utc_offset():
    assert local_text("2026-06-19T23:32:07.123Z", ZONE) == "2026-06-20 01:32:07 +02:00"
    assert local_text("2026-06-19T23:32:07.123Z", ZONE, with_ms=True) == "2026-06-20 01:32:07.123 +02:00"
    assert local_text("today", ZONE) == "today"


NOW = datetime(2026, 6, 19, 3, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("2h", datetime(2026, 6, 19, 1, 0, tzinfo=UTC)),
        ("30 min", datetime(2026, 6, 19, 2, 30, tzinfo=UTC)),
        ("02:50", datetime(2026, 6, 19, 2, 50, tzinfo=UTC)),
        ("23:10", datetime(2026, 6, 18, 23, 10, tzinfo=UTC)),
        ("2026-06-01", datetime(2026, 6, 1, tzinfo=UTC)),
        ("2026-06-01 12:30", datetime(2026, 6, 1, 12, 30, tzinfo=UTC)),
        ("2026-06-01T12:30:00+02:00", datetime(2026, 6, 1, 10, 30, tzinfo=UTC)),
    ],
)
def test_time_is_accepted_in_everyday_formats(text, moment):
    assert parse_since(text, NOW) == moment


def test_invalid_time_is_refused_with_examples():
    with pytest.raises(ValueError, match="'soon' is no time: write 2h"):
        parse_since("soon", NOW)


def origin_of(folder, *entries):
    """Where web came from that runs on n1, whose journal has these (kind, text, states of n2)."""
    path = folder / f"{len(list(folder.iterdir()))}.journal"
    writer = JournalWriter(path, "n1")
    for kind, text, *inputs in entries:
        record = writer.stamp(Journal("web", kind, "U12", text, "it was silent", tuple(inputs)))
        writer.append([replace(record, facts=facts_from_text(record))])
    origins = ServiceOrigins(path, "n1")
    origins.update()
    origin = origins.by_service["web"]
    return origin and tuple(origin.values())[1:]


def test_status_distinguishes_takeover_switch_and_first_start(tmp_path):
    there, silent = ("peer state", "n2: STOPPED -> STARTED"), (("n2", "unknown"), ("n2 state", "STARTED"))
    lost = ("state", "STOPPED -> STARTING", *silent, ("last beat net", "0.0 s"))
    asked, up = ("state", "START_READY -> STARTING"), ("state", "STARTING -> STARTED")
    assert origin_of(tmp_path, there, lost, up) == ("n2", True, "U12", "it was silent")
    gone = ("peer state", "n2: STARTED -> STOPPING")
    assert origin_of(tmp_path, there, gone, asked, up)[:2] == ("n2", False)
    assert origin_of(tmp_path, asked, up)[:2] == ("", False)
    assert origin_of(tmp_path, there, lost, up, ("state", "STARTED -> STOPPING")) is None


def test_journal_entry_of_one_service_does_not_rebuild_the_history_of_others(tmp_path, monkeypatch):
    """Otherwise the work after a thousand starts grows with the square of their number."""
    writer = JournalWriter(tmp_path / "hb.journal", "n1")
    origins, built, history_of = ServiceOrigins(writer.path, "n1"), [], HistoryBuilder.history_of
    monkeypatch.setattr(
        HistoryBuilder, "history_of", lambda *args: built.append(args[1]) or history_of(*args)
    )
    changes = (("STOPPED", "STARTING"), ("STARTING", "STARTED"))
    for name in ("db", "web"):
        for before, after in changes:
            writer.write(Journal(name, "state", "U0", "", "start", facts=Facts(before=before, after=after)))
            origins.update()
    assert built == ["db", "db", "web", "web"]
    assert [origin["rule"] for origin in origins.by_service.values()] == ["U0", "U0"]


def test_reason_why_service_runs_on_this_node_is_read_from_journal(tmp_path):
    writer = JournalWriter(tmp_path / "hb.journal", "n1")
    for states in (("STOPPED", "STARTING"), ("STARTING", "STARTED")):
        facts = Facts(before=states[0], after=states[1])
        writer.write(Journal("web", "state", "U0", "", "no other node may run it: start", facts=facts))
    origins = ServiceOrigins(writer.path, "n1")
    origins.update()
    origin = origins.by_service["web"]
    assert (origin["rule"], origin["source"]) == ("U0", "")
    writer.path.write_bytes(writer.path.read_bytes().splitlines(keepends=True)[-1])
    writer.write(Journal("", "link", "", "a link is UP", ""))
    origins.update()
    assert origins.by_service["web"]["rule"] == "U0"
    writer.write(Journal("", "node", "", "daemon started", "", facts=Facts(after="booted")))
    origins.update()
    assert origins.by_service == {}


def test_following_journal_continues_across_log_rotation(tmp_path, monkeypatch):
    monkeypatch.setattr(following, "POLL_S", 0.0)
    shown = []
    monkeypatch.setattr(events, "_print", lambda entries, _as_json: shown.extend(entries))
    path = tmp_path / "hb.journal"
    writer = JournalWriter(path, "n1", rotate_bytes=400)
    writer.write(Journal("web", "state", "", "0", ""))
    chunks = follow_file(path, events._open_at_end(path))
    during = writer.stamp(Journal("web", "state", "", "during", ""))
    writer.append([during])

    def torn_chunks():
        yield next(chunks)
        for number in range(1, 8):
            writer.write(Journal("web", "state", "", str(number), ""))
            chunk = next(chunks)
            yield from (chunk[:9], chunk[9:])

    events._follow(torn_chunks(), {during}, None, as_json=False)
    chunks.close()
    assert [entry.text for entry in shown] == list("1234567")
    assert (tmp_path / "hb.journal.1").exists()


def test_service_that_is_frozen_in_the_agent_names_thaw_and_not_unfreeze():
    instance = {"state": "FROZEN_STOP", "frozen": {"who": "the agent", "why": "frozen there", "when": ""}}
    service = {"service": "web", "instances": {"n2": instance}, "rule": {"sentence": "frozen (unfreeze)"}}
    assert detail_texts("n2", service) == ["frozen in the agent of n2: svcmgr -s web thaw"]


def lines_of(findings):
    return findings_lines({"node": "n1", "findings": list(map(encode_status, findings))}, in_detail=True)


def frozen(name, verb="unfreeze", node="n1"):
    fix = command("hbmgr", verb, name)
    return Finding.of("frozen-everywhere", ERROR, fix, service=name)._replace(node=node)


def test_alarm_shared_by_many_services_is_shown_once():
    """The name `it` is also a word of the text."""
    assert lines_of(map(frozen, ("db", "it"))) == [
        "ALARM db, it: it should run, but it is frozen on all its nodes; to start it",
        "      here:",
        "          hbmgr unfreeze db,it  # on n1",
    ]


def test_commands_are_joined_only_if_they_accept_several_services():
    assert [line.strip() for line in lines_of([frozen("db", "drill"), frozen("web", "drill")])[2:]] == [
        "hbmgr drill db  # on n1",
        "hbmgr drill web  # on n1",
    ]


def test_alarms_of_different_services_on_different_nodes_are_not_merged():
    assert len(make_entries([frozen("db"), frozen("web", node="n2")], "n1")) == 2


def test_finding_of_another_node_does_not_say_here():
    finding = frozen("web", node="n2")
    received = finding._replace(quoted=finding.cause)
    assert make_entries([received], "n1")[0].text.endswith("to start it on n2:")
    of_other_release = finding._replace(quoted="other words")
    assert make_entries([of_other_release], "n1")[0].text == "on n2: web: other words"


def test_command_names_no_node_that_may_be_wrong():
    stop = command("systemctl", "stop", "opensvc-hb")
    for_clone = Finding.of("duplicate-node", ERROR, stop, subject="n1")._replace(node="n1")
    of_old_peer = Finding("peer-left", ERROR, fix=Fix(quoted="reboot"), node="n2", quoted="n3 left; there:")
    assert "#" not in "".join(lines_of([for_clone, of_old_peer]))


def test_unprotected_service_stays_an_entry_unless_each_spare_node_is_explained():
    risk = Finding.of("not-protected", WARNING, service="web", reasons="why", spares="n2 n3")
    dead = [Finding("peer-dead", ERROR, subject=node, node="n1") for node in ("n2", "n3")]
    assert make_entries([risk, dead[0]], "n1")[1].findings == [risk]
    assert make_entries([risk, *dead], "n1")[0].effects == ["no node could take over web"]


def cannot_start(peer, node, reason):
    return Finding.of("peer-cannot-start", ERROR, service="cp", subject=peer, reason=reason)._replace(
        node=node
    )


def test_wrong_file_on_both_nodes_is_one_entry():
    reason = "cp.conf:8: it has the address of web"
    errors = [file_error("cp", reason, ["cp"])._replace(node=node) for node in ("n1", "n2")]
    echoes = [cannot_start("n2", "n1", reason), cannot_start("n1", "n2", reason[:20])]
    (entry,) = make_entries([*echoes, *errors], "n1")
    assert entry.lines == [f"on n1 and n2: {reason}", "n1 and n2 cannot start cp"]


def test_wrong_file_does_not_hide_another_obstacle_of_a_peer():
    error = file_error("cp", "cp.conf:8: not a number", ["cp"])._replace(node="n2")
    assert len(make_entries([error, cannot_start("n2", "n1", "its data may be old")], "n1")) == 2


def test_missing_service_files_are_merged_into_one_alarm():
    errors = [service_error(name, "its file is gone: put it back") for name in ("web", "db")]
    assert lines_of(errors) == ["ALARM web, db: its file is gone: put it back"]


@pytest.fixture
def orders(monkeypatch):
    """The services of each order that reaches the daemon."""
    sent = []
    status = {"node": "n1", "peers": {"n2": {}}, "services": {name: {"service": name} for name in "abc"}}
    monkeypatch.setattr(service_orders, "query_status", lambda _root: status)
    monkeypatch.setattr(service_orders, "send_order", lambda *args: sent.append(args[2]["services"]))
    return sent


def give_order(line, folder):
    words = [*line.split(), "--format", "json"]
    service_orders.COMMANDS[words[0]].run(make_parser(words[:1]).parse_args(words), Root(folder))


def test_services_may_be_separated_by_spaces(orders, tmp_path):
    give_order("on a b,c", tmp_path)
    assert orders == [["a", "b", "c"]]


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("switch a n2", "hbmgr switch a --to n2"),
        ("switch a b to n1", "hbmgr switch a,b --to n1"),
        ("stop a n2", "run on that node: hbmgr stop a"),
        ("off a tomorrow", "'tomorrow' is no service"),
    ],
)
def test_order_with_a_word_that_is_no_service_does_nothing(orders, tmp_path, line, advice):
    with pytest.raises(WrongInvocation, match=advice):
        give_order(line, tmp_path)
    assert orders == []


def test_alarms_with_different_reasons_are_not_merged():
    alarms = [
        {"service": "web", "text": "/srv/web is full; look: df -h /srv/web", "command": "df -h /srv/web"},
        {"service": "db", "text": "/srv/data is full; look: df -h /srv/data", "command": "df -h /srv/data"},
        {"service": "", "text": "n1 is silent: web-old"},
        {"service": "old", "text": "n1 is silent: web-old"},
    ]
    assert findings_lines({"node": "n1", "findings": findings_of_alarms("n1", alarms)}, in_detail=True) == [
        "ALARM web: /srv/web is full; look:",
        "          df -h /srv/web",
        "ALARM db: /srv/data is full; look:",
        "          df -h /srv/data",
        "ALARM n1 is silent: web-old",
        "ALARM old: n1 is silent: web-old",
    ]


def test_link_listing_keeps_own_colours_and_escapes_foreign_control_codes():
    link = {
        **dict.fromkeys(("device", "address", "last_error", "note"), "\x1b[2J"),
        "type": "net",
        "role": "sender",
        "status": "UP",
        "port": 0,
        "age_s": 1.0,
        "sent": 3,
        "not_heard_by": [],
        "rejected": {},
        "errors": 1,
    }
    text = links_text([link], colours=True)
    assert "\x1b[32mUP      \x1b[0m" in text
    assert "\x1b[2J" not in text
    assert "\\x1b[2J" in text


def test_details_of_link_that_works_in_one_direction_only_are_wrapped_on_narrow_screen():
    link = {
        "type": "net",
        "role": "sender",
        "device": "eth1",
        "address": "239.131.50.12",
        "port": 5012,
        "status": "ONE-WAY",
        "age_s": 0.3,
        "not_heard_by": ["n1"],
        "rejected": {},
    }
    lines = links_lines({"links": [link]})
    assert lines == [
        "net     sender    eth1:239.131.50.12:5012            ONE-WAY   0.3 s",
        "        not heard by n1",
    ]


def test_node_column_order_does_not_depend_on_first_service():
    services = {
        name: {"nodes": nodes, "instances": {node: {"state": node.upper()} for node in nodes}}
        for name, nodes in (("dns", ["n2", "n1"]), ("web", ["n1", "n2"]))
    }
    lines = services_lines({"node": "n1", "services": services}, with_details=False)
    assert [line.split() for line in lines] == [
        ["services", "n1", "n2"],
        ["dns", "N1", "N2"],
        ["web", "N1", "N2"],
    ]


def test_live_view_line_is_truncated_without_counting_colour_codes():
    """A line that wraps would push the last ones off the screen."""
    assert truncate("\033[31mDOWN\033[0m for 3 s", 6) == "\033[31mDOWN\033[0m f"
    assert truncate("UP", 80) == "UP"


TABLE = """\
service container fs         overall
name    status    status     status     frozen
------- --------- ------     -------    ------
web     n/a       up         warn       False
"""


def test_wide_table_is_wrapped_between_columns():
    assert fold_table(TABLE, 80) == TABLE
    assert fold_table(TABLE, 30) == (
        "service container fs\nname    status    status\n------- --------- ------\nweb     n/a       up\n\n"
        "service overall\nname    status     frozen\n------- -------    ------\nweb     warn       False\n"
    )


@pytest.mark.slow
def test_since_option_filters_events_by_time_and_rejects_invalid_time(tmp_path):
    log = tmp_path / "var/log/opensvc"
    log.mkdir(parents=True)
    writer = JournalWriter(
        log / "hb.journal", "n1", wall_clock=iter(["2020-01-01T00:00:00.000Z"] * 60).__next__
    )
    for number in range(60):
        writer.write(Journal("web", "state", "", str(number), ""))

    def events(*words):
        return hbmgr(Root(tmp_path), "events", "--format", "json", *words)

    assert len(json.loads(events().stdout)) == 50
    assert len(json.loads(events("--since", "2019-12-31").stdout)) == 60
    assert json.loads(events("--since", "1h").stdout) == []
    assert events("--since", "soon").returncode == 2


@pytest.mark.parametrize("text", ["99999999d", "9" * 400 + "s", "0001-01-01T00:00:00+14:00"])
def test_out_of_range_date_is_refused_with_examples(text):
    with pytest.raises(ValueError, match="is outside the calendar: write 2h"):
        parse_since(text, NOW)

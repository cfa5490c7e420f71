"""The event journal: one line per entry, rotation, readers beside it, full disks, torn lines."""

import json
import logging
import os
import queue
import textwrap
import threading
import time
from pathlib import Path

import pytest

from opensvc_hb.core.model.effects import Journal
from opensvc_hb.daemon.journal.format import decode_record
from opensvc_hb.daemon.journal.reader import JournalUnreadable, read_entries
from opensvc_hb.daemon.journal.writer import BACKLOG_LINES, JournalStatistics, JournalThread, JournalWriter
from tests.unit.child_python import run_python
from tests.waiting import LIMIT_S, wait_for


def entry(number, service="svc1"):
    return Journal(
        service=service,
        kind="takeover",
        rule="R07",
        text=f"entry {number}",
        reason="the peer is silent: it is taken for dead",
        inputs=(("own", "STOPPED"), ("age of net<deb1", "5.2 s")),
    )


def numbers(records):
    return [int(record.text.split()[1]) for record in records]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "log" / "hb.journal"


def writer_of(path, **options):
    return JournalWriter(
        path, "deb2", clock=lambda: 5123.25, wall_clock=lambda: "2014-06-12T08:01:02Z", **options
    )


@pytest.fixture
def writer(path):
    return writer_of(path)


def test_journal_entry_is_one_json_line_with_rule_reason_and_inputs(path):
    writer_of(path).write(entry(1))
    assert [json.loads(line) for line in path.read_text().splitlines()] == [
        {
            "version": 1,
            "at": 5123.25,
            "wall": "2014-06-12T08:01:02Z",
            "node": "deb2",
            "service": "svc1",
            "kind": "takeover",
            "rule": "R07",
            "text": "entry 1",
            "reason": "the peer is silent: it is taken for dead",
            "inputs": {"own": "STOPPED", "age of net<deb1": "5.2 s"},
            "facts": {},
        }
    ]
    assert path.stat().st_mode & 0o007 == 0


def test_missing_journal_file_reads_as_empty(path):
    assert read_entries(path) == []


def test_unreadable_journal_gives_error_with_its_path(path):
    path.mkdir(parents=True)
    with pytest.raises(JournalUnreadable, match=r"hb\.journal: cannot be read: Is a directory"):
        read_entries(path)


def test_file_of_unlimited_size_is_refused_as_journal():
    with pytest.raises(JournalUnreadable, match="it is longer than 64 MiB, as no journal is"):
        read_entries(Path("/dev/zero"))


def test_special_characters_do_not_break_journal_line(path):
    odd = Journal(
        "svc", "freeze", "", "two\nlines", "caf\u00e9 \U0001f600 \udcff \u2028 \x00", (("a\nb", "c"),)
    )
    writer = writer_of(path)
    writer.write(odd)
    assert path.read_bytes().count(b"\n") == 1
    assert read_entries(path) == [writer.stamp(odd)]


def test_journal_rotates_by_size_and_drops_oldest_file(path):
    writer = writer_of(path, rotate_bytes=2000, rotated_files=4)
    for number in range(200):
        writer.write(entry(number))
    names = sorted(os.listdir(path.parent))
    assert names == ["hb.journal"] + [f"hb.journal.{number}" for number in range(1, 5)]
    assert all((path.parent / name).stat().st_size <= 2000 for name in names)
    kept = numbers(read_entries(path))
    assert kept == list(range(kept[0], 200))
    assert len(kept) > 20


def test_entry_larger_than_file_size_limit_is_still_written(path):
    writer = writer_of(path, rotate_bytes=100)
    for number in range(3):
        writer.write(entry(number))
    assert numbers(read_entries(path)) == [0, 1, 2]


@pytest.mark.slow
def test_reader_sees_no_gap_or_duplicate_during_rotation(path):
    writer = writer_of(path, rotate_bytes=1500, rotated_files=8)
    done = threading.Event()

    def write():
        for number in range(800):
            writer.write(entry(number))
        done.set()

    thread = threading.Thread(target=write)
    thread.start()
    reads = 0
    newest = -1
    while not done.is_set():
        seen = numbers(read_entries(path))
        assert seen == list(range(seen[0], seen[-1] + 1)) if seen else True
        assert not seen or seen[-1] >= newest
        newest = seen[-1] if seen else newest
        reads += 1
    thread.join()
    assert reads > 5
    assert numbers(read_entries(path))[-1] == 799


@pytest.mark.parametrize("cut", [1, 30, 200])
def test_partly_written_line_is_skipped_without_losing_other_entries(path, cut, writer):
    for number in range(3):
        writer.write(entry(number))
    os.truncate(path, path.stat().st_size - cut)
    torn = [0, 1, 2] if cut == 1 else [0, 1]  # without its line end alone, an entry is still whole
    assert numbers(read_entries(path)) == torn
    writer.write(entry(3))
    assert numbers(read_entries(path)) == [*torn, 3]


def test_invalid_journal_lines_are_skipped(path, writer):
    writer.write(entry(1))
    with path.open("ab") as file:
        file.write(b'\n\xff\xfe\n[1]\n{"at": 1}\nnull\n{"at":"x"}\n' + b"[" * 100_000 + b"\n")
    writer.write(entry(2))
    assert numbers(read_entries(path)) == [1, 2]
    assert decode_record(b'{"inputs": 3}') is None
    line = path.read_bytes().splitlines()[0]
    for odd in (b'"facts":{"life":1e999}', b'"facts":{"seconds":1e999}', b'"facts":[]'):
        assert decode_record(line.replace(b'"facts":{}', odd)) is None


def test_journal_file_is_recreated_after_being_moved_away(path, writer):
    writer.write(entry(1))
    path.rename(path.with_name("hb.journal.1"))
    writer.write(entry(2))
    assert numbers(read_entries(path)) == [1, 2]


def test_entries_that_cannot_be_written_wait_in_memory(path, caplog):
    path.parent.write_text("no directory")
    writer = writer_of(path)
    with caplog.at_level(logging.WARNING):
        for number in range(3):
            writer.write(entry(number))
        assert writer.statistics == JournalStatistics(unwritten=3, lost=0)
        assert len(caplog.records) == 1
        path.parent.unlink()
        writer.write(entry(3))
    assert len(caplog.records) == 2
    assert numbers(read_entries(path)) == [0, 1, 2, 3]
    assert writer.statistics == JournalStatistics(unwritten=0, lost=0)


def test_the_memory_for_waiting_entries_is_bounded(path):
    path.parent.write_text("no directory")
    writer = writer_of(path)
    for number in range(BACKLOG_LINES + 7):
        writer.write(entry(number))
    assert writer.statistics == JournalStatistics(unwritten=BACKLOG_LINES, lost=7)
    path.parent.unlink()
    writer.write(entry(BACKLOG_LINES + 7))
    assert numbers(read_entries(path)) == list(range(7, BACKLOG_LINES + 8))


FULL_DISK = """
    import logging, resource, signal, sys
    from pathlib import Path
    from opensvc_hb.core.model.effects import Journal
    from opensvc_hb.daemon.journal.writer import JournalWriter
    from opensvc_hb.daemon.journal.reader import read_entries

    logging.disable()
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    path = Path(sys.argv[1])
    writer = JournalWriter(path, "deb1")
    writer.write(Journal("svc", "kind", "", "entry 0", ""))
    hard = resource.getrlimit(resource.RLIMIT_FSIZE)[1]
    resource.setrlimit(resource.RLIMIT_FSIZE, (path.stat().st_size + 50, hard))
    for number in range(1, 6):
        writer.write(Journal("svc", "kind", "", f"entry {number}", ""))
    assert writer.statistics.unwritten == 5, writer.statistics
    assert [r.text for r in read_entries(path)] == ["entry 0"]
    resource.setrlimit(resource.RLIMIT_FSIZE, (hard, hard))
    writer.write(Journal("svc", "kind", "", "entry 6", ""))
    assert [r.text for r in read_entries(path)] == [f"entry {n}" for n in range(7)]
    print("kept")
"""


def test_a_disk_that_fills_in_the_middle_of_a_line_loses_nothing(path):
    assert run_python(textwrap.dedent(FULL_DISK), path) == "kept\n"


def test_journal_thread_writes_entries_in_order(path):
    thread = JournalThread(writer_of(path))
    thread.put(thread.stamp(entry(0)))
    thread.start()
    for number in range(1, 500):
        thread.put(thread.stamp(entry(number)))
    thread.close(LIMIT_S)
    assert numbers(read_entries(path)) == list(range(500))
    assert thread.statistics() == JournalStatistics(0, 0)


def test_flush_callback_runs_when_all_entries_are_written(path):
    thread = JournalThread(writer_of(path))
    thread.start()
    found = queue.SimpleQueue()
    for count in (0, 3):
        for number in range(count):
            thread.put(thread.stamp(entry(number)))
        thread.when_written(lambda: found.put(numbers(read_entries(path))))
        assert found.get(timeout=LIMIT_S) == list(range(count))
    thread.close(LIMIT_S)


def test_hung_disk_blocks_neither_new_entries_nor_the_stop(path):
    hanging, release = threading.Event(), threading.Event()

    class HangingWriter(JournalWriter):
        def append(self, records):
            hanging.set()
            assert release.wait(LIMIT_S)
            super().append(records)

    thread = JournalThread(HangingWriter(path, "deb1"), queue_max=10)
    thread.start()
    thread.put(thread.stamp(entry(0)))
    assert hanging.wait(LIMIT_S)
    for number in range(1, 31):
        thread.put(thread.stamp(entry(number)))
    assert thread.statistics() == JournalStatistics(unwritten=10, lost=20)
    assert thread.statistics().is_backlogged
    begin = time.monotonic()
    thread.close(limit_s=0.01)
    assert time.monotonic() - begin < LIMIT_S / 2
    release.set()
    thread.close(LIMIT_S)
    assert numbers(read_entries(path)) == [0, *range(21, 31)]


def test_entry_queued_only_briefly_is_not_reported_as_journal_problem(path):
    now_s = [100.0]
    thread = JournalThread(JournalWriter(path, "deb1", clock=lambda: now_s[0]))
    thread.put(thread.stamp(entry(0)))
    assert thread.statistics() == JournalStatistics(1, 0)
    assert not thread.statistics().is_backlogged
    now_s[0] += 6.0
    assert thread.statistics().is_backlogged


def test_journal_problem_clears_when_writing_works_again():
    assert JournalStatistics(3, 7, float("inf")).is_backlogged
    assert not JournalStatistics(0, 7).is_backlogged


def test_journal_statistics_count_entries_waiting_for_disk_space(path):
    path.parent.write_text("no directory")
    thread = JournalThread(writer_of(path))
    thread.start()
    thread.put(thread.stamp(entry(0)))
    wait_for(
        lambda: thread.statistics() == JournalStatistics(1, 0) and thread.statistics().is_backlogged,
        "the trouble to be counted",
    )
    path.parent.unlink()
    thread.close(LIMIT_S)
    assert numbers(read_entries(path)) == [0]


def test_idle_node_keeps_only_latest_keepalive_line_in_journal(path):
    moments = iter(range(10, 20))
    writer = JournalWriter(path, "n1", clock=lambda: float(next(moments)), wall_clock=lambda: "now")
    writer.write(entry(1))
    for _ in range(3):
        writer.write_alive()
    assert [(record.kind, record.at_s) for record in read_entries(path)] == [("takeover", 10), ("alive", 13)]
    writer.write(entry(2))
    writer.write_alive()
    assert [record.at_s for record in read_entries(path)] == [10, 13, 14, 15]

"""A command that only reads loads and decodes no more than its answer needs."""

import argparse
import subprocess
import sys

import pytest

from opensvc_hb.cli.hbmgr.history import events
from opensvc_hb.cli.hbmgr.peer_text import LIVENESS_TEXTS
from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.daemon.journal import reader
from opensvc_hb.daemon.journal.format import encode_record
from opensvc_hb.node.paths import Root


def test_each_liveness_has_its_wording():
    assert set(LIVENESS_TEXTS) == {liveness.value for liveness in Liveness}


@pytest.mark.parametrize(("last_kind", "decodes_all"), [("state", False), ("alive", True)])
def test_events_reads_the_whole_journal_only_if_its_end_has_too_few_entries(
    tmp_path, monkeypatch, capsys, last_kind, decodes_all
):
    root = Root(tmp_path)
    root.log.mkdir(parents=True)
    kinds = 100 * ["state"] + 100 * [last_kind]
    wall = "2027-01-01T00:00:00Z"
    lines = [encode_record(JournalRecord(1.0, wall, "n1", "web", kind, "", "text", "", ())) for kind in kinds]
    (root.log / "hb.journal").write_bytes(b"".join(lines))
    decoded = []
    decode = reader.decode_record
    monkeypatch.setattr(reader, "decode_record", lambda line: decoded.append(line) or decode(line))
    monkeypatch.setattr(reader, "TAIL_BYTES", 60 * len(lines[0]))
    parser = argparse.ArgumentParser()
    events.COMMANDS["events"].add_options(parser)
    events.show_events(parser.parse_args([], argparse.Namespace(format="text")), root)
    assert len(capsys.readouterr().out.splitlines()) == events.SHOWN_COUNT
    assert (len(decoded) >= len(lines)) is decodes_all


@pytest.mark.slow
@pytest.mark.parametrize(
    ("module", "unneeded"),
    [
        ("history.events", "node.findings"),
        ("report.command", "node.findings"),
        ("commands.logs", "agent.service.loader"),
        ("commands.check", "agent.service.loader"),
    ],
)
def test_first_output_waits_neither_for_the_agent_nor_for_the_state_of_the_core(module, unneeded):
    code = f"import sys, opensvc_hb.cli.hbmgr.{module}; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    for name in ("core.model.node_state", "agent.adapters.node", unneeded):
        assert f"opensvc_hb.{name}" not in loaded.split()

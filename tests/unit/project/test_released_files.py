"""What a node of the release has written is read by today's program: key, store, journal, disk slot.

The files in data/released/node are those of a lab node of the release; `pytest --rewrite
tests/lab/installation/test_json_keys.py` makes them anew.
"""

from __future__ import annotations

import json
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.store.store_file import Store
from opensvc_hb.errors import ExitCode

FILES = Path(__file__).resolve().parents[2] / "data/released/node"


@pytest.fixture
def answer(tmp_path, monkeypatch, capsys):
    """Run hbmgr where the release has run, and return the JSON that it prints."""
    for name, place in (("key", "etc/opensvc/hb"), ("hb.journal", "var/log/opensvc")):
        (tmp_path / place).mkdir(parents=True)
        shutil.copy(FILES / name, tmp_path / place)
    (tmp_path / "etc/opensvc/hb/key").chmod(0o600)  # git keeps no such mode
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))

    def ask(*words):
        assert run([*words, "--format", "json"]) is ExitCode.DONE
        return json.loads(capsys.readouterr().out)

    return ask


def test_disk_slot_written_by_last_release_is_read_unchanged(answer):
    """The beat in it is opened with the release's key, table of services included, and so is the lease."""
    told = answer("decode", str(FILES / "slot.bin"))
    promised = json.loads((FILES / "slot.json").read_text())
    assert promised["opened"]
    assert promised["services"] == {"web": "START_READY"}
    assert _within(told, promised) == promised


def _within(told, promised):
    """Return what was promised of an answer, which may say more."""
    if isinstance(promised, dict):
        return {name: _within(told.get(name), value) for name, value in promised.items()}
    if isinstance(promised, list) and len(told) == len(promised):
        return [_within(*pair) for pair in zip(told, promised)]
    return told


def test_journal_written_by_last_release_is_shown_unchanged(answer):
    """Every entry, as it was written, and what it tells programs."""
    written = [json.loads(line) for line in (FILES / "hb.journal").read_text().splitlines()]
    shown = answer("events", "--last", "0")
    facts = [entry.pop("facts") for entry in shown]
    assert facts[0] == {"after": "booted", "life": 1}
    assert shown == written


def test_state_file_written_by_last_release_is_read_unchanged(tmp_path):
    """Nothing is damaged, and what was frozen is frozen for the same reason."""
    shutil.copy(FILES / "hb.store", tmp_path)
    with closing(Store.open(tmp_path / "hb.store", 1)) as store:
        web = store.read().instances["web"]
        assert (store.fresh, store.damaged) == (False, None)
    assert (web.state, web.frozen_by, web.frozen_reason) == (State.FROZEN_START, "root", "n2 is dead")

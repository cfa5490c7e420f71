"""The demo tells its story: it exits 0 after a real takeover, 80 columns wide."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import demo
import pytest

pytestmark = pytest.mark.lab

LIMIT_S = 200.0


def run_demo(*options):
    argv = [sys.executable, demo.__file__, *options]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as demonstration:
        told, complaints = demonstration.communicate(timeout=LIMIT_S)
    assert demonstration.returncode == 0, told + complaints
    assert complaints == ""
    assert max(map(len, told.splitlines())) <= demo.WIDTH
    assert not list(Path("/var/tmp").glob(f"hb{demonstration.pid}-*"))
    return told


def test_demo_shows_takeover_on_namespace_nodes_when_run_as_root(needs_root):
    """As root: real nodes, a service with address and file system, the rule that took it over."""
    told = run_demo()
    for words in ("n1 is killed", "[U12]", "fs#1           .... up", "ip#1           .... up", "Takeover "):
        assert words in told, told
    story = told.partition("The whole story")[2]
    steps = (
        "taken over from n1 to n2",
        "last beat of n1",
        "n1 is believed dead",
        "the start action on n2",
    )
    places = [" ".join(story.split()).find(step) for step in steps]
    assert -1 < places[0] < places[1] < places[2] < places[3], story


@pytest.mark.nightly
def test_demo_runs_on_loopback_without_root():
    """Without root: plain processes on the loopback interface, and what differs is said."""
    told = run_demo("--loopback")
    for words in (
        "no networks or mounts of their own",
        "n1 is killed",
        "[U12]",
        "app#1          .... up",
        "Takeover ",
    ):
        assert words in told, told


def test_demo_wraps_wide_table_between_columns():
    """Columns stay whole and under their titles when a table is cut to the width of a page."""
    ruler = "  ".join(["-" * 10] * 12)
    rows = ["  ".join(f"title{column:<5}" for column in range(12)), ruler]
    narrow = demo.folded(rows)
    assert all(len(line) <= demo.WIDTH for line in narrow)
    assert [word for line in narrow for word in line.split() if word.startswith("title")] == [
        f"title{column}" for column in range(12)
    ]

"""A long action shows on a terminal what it works on; elsewhere there are log lines alone."""

import os
import pty
import select
import signal
import subprocess
import sys
import time

import pytest

from opensvc_hb.agent.support.progress import (
    LinesProgress,
    Progress,
    TerminalProgress,
    is_terminal,
    raw_writer,
    width_getter,
)
from tests.unit.agent_site import BASE, write_script
from tests.waiting import LIMIT_S

ERASE = "\r\x1b[K"


class Screen:
    """What was written, and a clock that stands still until it is moved."""

    def __init__(self, columns=80):
        self.text = ""
        self.now = 100.0
        self.progress = TerminalProgress(self.write, lambda: columns, lambda: self.now)

    def write(self, text):
        self.text += text

    @property
    def shown(self):
        """The text since it was last asked for."""
        text, self.text = self.text, ""
        return text


def test_progress_line_shows_current_step_and_elapsed_time():
    screen = Screen()
    with screen.progress.step("fs#1 start"):
        screen.progress.draw()
        assert screen.shown == ""
        screen.now += 12.4
        screen.progress.draw()
        assert screen.shown == f"{ERASE}fs#1 start 12 s"
    assert screen.shown == ERASE
    screen.progress.draw()
    assert screen.shown == ""


def test_log_line_replaces_progress_line():
    screen = Screen()
    with screen.progress.step("fs#1 start"):
        screen.progress.log("12:00:00 INFO    SVC.FS#1 mount\n")
    assert screen.shown == f"{ERASE}12:00:00 INFO    SVC.FS#1 mount\n{ERASE}"


def test_nested_step_is_shown_with_its_own_elapsed_time_in_progress_line():
    screen = Screen()
    with screen.progress.step("fs stop"):
        screen.now += 5
        with screen.progress.step("fs#1 stop"):
            screen.now += 2
            screen.progress.draw()
            assert screen.shown.endswith("fs#1 stop 2 s")
        screen.progress.draw()
        assert screen.shown.endswith("fs stop 7 s")


def test_progress_line_is_cut_to_terminal_width():
    """A line that wraps could not be erased."""
    screen = Screen(columns=8)
    with screen.progress.step("container.docker:apps start"):
        screen.now += 3
        screen.progress.draw()
        assert screen.shown == f"{ERASE}contain"


def test_previous_interval_timer_is_restored_after_progress_display():
    before = signal.getsignal(signal.SIGALRM)
    screen = Screen()
    with screen.progress.display():
        assert signal.getitimer(signal.ITIMER_REAL)[1] == 1.0
    assert signal.getitimer(signal.ITIMER_REAL) == (0.0, 0.0)
    assert signal.getsignal(signal.SIGALRM) is before


def test_no_progress_line_is_shown_without_terminal():
    before = signal.getsignal(signal.SIGALRM)
    with Progress().display(), Progress().step("fs#1 start"):
        assert signal.getitimer(signal.ITIMER_REAL)[1] == 0.0, "no timer that repeats"
        assert signal.getsignal(signal.SIGALRM) is before
    with open(os.devnull, "w") as stream:
        assert not is_terminal(stream, {"TERM": "xterm"})
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "w"), os.fdopen(theirs, "w") as terminal:
        assert is_terminal(terminal, {"TERM": "xterm"})
        assert not is_terminal(terminal, {"TERM": "dumb"})
        assert not is_terminal(terminal, {})
        assert width_getter(theirs)() == 80


def test_closed_terminal_does_not_interrupt_action():
    read, write = os.pipe()
    os.close(read)
    raw_writer(write)("text")
    os.close(write)


@pytest.mark.slow
@pytest.mark.parametrize("term", ["xterm", "dumb"])
def test_slow_start_shows_progress_on_terminal(site, tmp_path, term):
    script = tmp_path / "slow"
    go_on = tmp_path / "go-on"
    write_script(script, f"#!/bin/sh\nwhile [ ! -e {go_on} ]; do sleep 0.1; done\n")
    site.service("svc", BASE + f"[app#1]\nscript = {script}\nstart = 1\n")
    ours, theirs = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "opensvc_hb.cli.svcmgr", "-s", "svc", "start"],
        env={**os.environ, **site.variables, "TERM": term},
        stdin=subprocess.DEVNULL,
        stdout=theirs,
        stderr=theirs,
    )
    os.close(theirs)
    screen = ""
    deadline = time.monotonic() + LIMIT_S
    try:
        while True:
            assert time.monotonic() < deadline, screen
            if not select.select([ours], [], [], 0.2)[0]:
                continue
            try:
                screen += os.read(ours, 65536).decode()
            except OSError:
                break  # the other end is closed
            if "app#1 start 2 s" in screen or (term == "dumb" and "spawn" in screen):
                go_on.touch()
    finally:
        go_on.touch()
        os.close(ours)
    assert process.wait(LIMIT_S) == 0
    last = screen.replace("\r\n", "\n").split("\n")
    if term == "dumb":
        assert ERASE not in screen
    else:
        assert f"{ERASE}app#1 start 2 s" in screen
        assert last[-1].endswith(ERASE)
    assert any("SVC.APP#1   start done in" in line for line in last)


def test_without_terminal_waits_are_logged_as_separate_lines():
    written, now = [], [0.0]
    progress = LinesProgress(written.append, lambda: now[0])
    with progress.display():
        progress.draw()
        with progress.step("app#1 start"):
            now[0] = 20.0
            progress.draw()
        progress.log("done\n")
    assert written == ["waiting: app#1 start 20 s\n", "done\n"]

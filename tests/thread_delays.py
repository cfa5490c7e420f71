"""A pytest plugin to find races: with `--delay-threads SEED`, our threads pause at seeded points.

A busy machine may take the processor from a thread anywhere. A test that fails with such pauses relies on
the speed of a thread. Test a worker by calling its `step`, or wait for the condition that you assert.
"""

from __future__ import annotations

import random
import sys
import threading
import time
from pathlib import Path

import pytest

import opensvc_hb

PRODUCT = str(Path(opensvc_hb.__file__).parent)
PAUSE_S = 0.03  # longer than a test needs for its next statements, and shorter than its time limits
PAUSES_MAX = 40  # for each thread: a long loop must still end in time
CHANCE = 0.15  # that a thread pauses at the call or the return of a function


class Pauses:
    """The profile function of one thread."""

    def __init__(self, seed: str) -> None:
        self.random = random.Random(seed)
        self.left = PAUSES_MAX

    def __call__(self, frame, event, _argument) -> None:
        is_point = event in ("call", "return") and frame.f_code.co_filename.startswith(PRODUCT)
        if is_point and self.left and self.random.random() < CHANCE:
            self.left -= 1
            time.sleep(PAUSE_S)


class ThreadDelays:
    """The hooks."""

    def __init__(self, seed: int) -> None:
        self.seed = seed

    def pytest_report_header(self):
        return f"threads are delayed; to repeat: --delay-threads {self.seed}"

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_protocol(self, item):
        def begin_thread(*_event):
            sys.setprofile(Pauses(f"{self.seed} {item.nodeid} {threading.current_thread().name}"))

        threading.setprofile(begin_thread)
        yield
        threading.setprofile(None)

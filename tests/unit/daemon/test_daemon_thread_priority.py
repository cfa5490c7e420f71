"""Threads that wait for Python's lock wake no more often than the timeout needs."""

import pytest

from opensvc_hb.daemon.process.thread_priority import switch_interval_s


@pytest.mark.parametrize(("timeout_s", "interval_s"), [(0.2, 0.001), (2, 0.001), (10, 0.005), (3600, 0.01)])
def test_switch_interval_grows_with_the_timeout_within_its_limits(timeout_s, interval_s):
    assert switch_interval_s(timeout_s) == interval_s

"""The run time reaches the disk before the core may announce it."""

import pytest

from opensvc_hb.core.model.events import RunTimeStored
from opensvc_hb.core.model.run_time import RUN_TIME_STEP_S, RunTime
from opensvc_hb.daemon.store.run_time import RunTimeKeeper, read_run_time
from tests.core_builders import make_config, make_node, make_peer, settled


def keeper(path, run_time, events):
    config = make_config()
    state = make_node(config, peer=settled(make_peer(config)), run_time=run_time)
    return RunTimeKeeper(path, lambda: state, events.append)


def test_next_run_time_is_written_and_then_reported(tmp_path):
    events = []
    path = tmp_path / "run-time"
    assert read_run_time(path) is None
    assert keeper(path, RunTime(990), events).step() == RUN_TIME_STEP_S
    assert (read_run_time(path), events) == (1000, [RunTimeStored(1000)])


def test_run_time_that_cannot_be_written_is_not_reported(tmp_path):
    events = []
    keeper(tmp_path / "missing/run-time", RunTime(990), events).step()
    assert events == []


@pytest.mark.parametrize(("name", "expected"), [("run-time", 5000), ("missing/run-time", None)])
def test_restored_node_writes_only_when_it_rejoins_and_gets_the_error(tmp_path, name, expected):
    events, errors = [], []
    worker = keeper(tmp_path / name, RunTime(990, 5000), events)
    worker.step()
    assert events == []
    worker.rejoin(5000, errors.append)
    worker.step()
    assert read_run_time(tmp_path / name) == expected
    assert [bool(error) for error in errors] == [expected is None]

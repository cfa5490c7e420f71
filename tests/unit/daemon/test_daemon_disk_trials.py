"""The daemon has the shared disks of a running service tried, if no trial has decided yet."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.configuration import disk_trials
from tests.core_builders import make_config, make_entry, make_instance, make_node, make_peer


class Trials:
    """The worker with a clock of its own, and a command that only notes its service."""

    def __init__(self, folder, monkeypatch):
        self.now = 0.0
        self.notes = folder / "tried"
        self.notes.touch()
        monkeypatch.setattr(disk_trials, "PROTECT_ARGV", ("/bin/sh", "-c", f'echo "$0" >> {self.notes}'))
        self.worker = disk_trials.DiskTrials({}, lambda: self.now)

    def see(
        self, own=State.STARTED, other=State.STOPPED, liveness=Liveness.ALIVE, awaits_trial=True, **entry
    ):
        config = make_config()
        config = replace(
            config, services={"svc1": replace(config.services["svc1"], awaits_trial=awaits_trial)}
        )
        peer = make_peer(config, [make_entry(other, **entry)], liveness)
        self.worker.follow(make_node(config, [make_instance(own)], peer))
        self.worker.step()

    def tried_after(self, seconds):
        self.now += seconds
        self.worker.step()
        return self.notes.read_text().split()


@pytest.fixture
def trials(tmp_path, monkeypatch):
    return Trials(tmp_path, monkeypatch)


def test_running_node_tries_after_a_calm_time_and_repeats_that_seldom(trials):
    trials.see()
    assert trials.tried_after(disk_trials.CALM_S - 1) == []
    assert trials.tried_after(1) == ["svc1"]
    assert trials.tried_after(disk_trials.RETRY_S - 1) == ["svc1"]
    assert trials.tried_after(1) == ["svc1", "svc1"]


def test_spare_node_waits_until_a_trial_of_the_running_node_has_ended(trials):
    trials.see(State.STOPPED, State.STARTED)
    assert trials.tried_after(disk_trials.CALM_S + disk_trials.TRIAL_LIMIT_S - 1) == []
    assert trials.tried_after(disk_trials.TRIAL_LIMIT_S) == ["svc1"]


def test_reinstalled_spare_soon_fetches_the_outcome(trials):
    trials.see(State.STOPPED, State.STARTED, locks_out=True)
    assert trials.tried_after(disk_trials.CALM_S) == ["svc1"]


@pytest.mark.parametrize(
    "change",
    [
        {"awaits_trial": False},
        {"file_digest": "abc"},
        {"liveness": Liveness.UNKNOWN},
        {"own": State.STOPPING},
        {"own": State.FROZEN_START},
    ],
)
def test_no_trial_follows_an_outcome_another_file_a_silence_a_stop_or_a_hold(trials, change):
    trials.see()
    trials.see(**change)
    assert trials.tried_after(disk_trials.RETRY_S) == []

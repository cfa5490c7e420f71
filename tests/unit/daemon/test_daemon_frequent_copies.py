"""When the daemon has a service's data copied."""

from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.versions.frequent_copies import FrequentCopies
from tests.core_builders import make_instance
from tests.unit.core.services.copying_node import node


class Scene:
    """The worker, with a clock and a sender that the test controls."""

    def __init__(self, state):
        self.state = state
        self.now = 0.0
        self.calls = []
        self.output = b"60.0\n"
        self.worker = FrequentCopies(self, self._start, lambda: self.now)

    def _start(self, words):
        self.calls.append(words)
        self.process = SimpleNamespace(returncode=None, communicate=lambda: (self.output, None))
        self.process.poll = lambda: self.process.returncode
        return self.process

    def copy(self, took_s, status=0):
        """Return the pause that follows."""
        self.worker.step()
        self.now += took_s
        self.process.returncode = status
        pause_s = self.worker.step()
        self.now += pause_s or 0.0
        return pause_s


def test_copies_keep_their_interval_and_long_ones_are_followed_by_a_pause():
    scene = Scene(node())
    assert [scene.copy(took_s) for took_s in (2, 50, 50, 3600, 3600)] == [58, 10, 150, 150, 600]
    assert scene.calls == [["svc1", when, "deb2"] for when in ("now", *["due"] * 4)]


def test_long_first_copy_after_a_takeover_does_not_delay_the_next_ones():
    scene = Scene(node())
    assert [scene.copy(took_s) for took_s in (44, 5)] == [16, 55]


def test_failed_copy_is_repeated_soon_and_then_less_often():
    scene = Scene(node())
    assert [scene.copy(0, status=1) for _ in range(7)] == [2, 4, 8, 16, 32, 60, 60]


def test_node_that_returns_gets_a_copy_at_once():
    scene = Scene(node())
    scene.output = b""
    assert scene.copy(1) is None
    for liveness in (Liveness.UNKNOWN, Liveness.ALIVE):
        scene.state = node(liveness=liveness)
        scene.worker.step()
    assert scene.calls == [["svc1", "now", "deb2"]] * 2


def test_copy_counts_as_current_only_from_a_complete_pass_until_its_node_is_away():
    scene = Scene(node())
    scene.copy(1, status=1)
    assert scene.worker.compared == {"svc1": {}}
    scene.copy(1)
    assert scene.worker.compared == {"svc1": {"deb2": scene.state.peers["deb2"].incarnation}}
    for liveness in (Liveness.UNKNOWN, Liveness.ALIVE):
        scene.state = node(liveness=liveness)
        scene.worker.step()
        assert scene.worker.compared == {"svc1": {}}


@pytest.mark.parametrize(("state", "limit_s"), [(State.STOPPED, 1.0), (State.STARTED, 0.0)])
def test_only_a_running_service_with_data_is_copied(state, limit_s):
    scene = Scene(node(make_instance(state), limit_s))
    assert (scene.worker.step(), scene.calls) == (None, [])

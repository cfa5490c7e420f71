"""Two nodes start, stop, take over and lose power around one disk, in any order of their commands.

Each node's action runs in a thread of its own that waits before each command until it is let go, so
that one command of one node is a step, and the order of steps is what Hypothesis draws. After each
step: no two nodes that use the volume group can write to its disk, and none that lost it while it
used it is registered again.
"""

import contextlib
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from opensvc_hb.agent.resource import ActionError
from tests.unit.disk_of_two_nodes import Node, SharedDisk, start, stop
from tests.waiting import LIMIT_S

COMMANDS_MAX = 60
"""More than any action has."""

ONE_PATH, TWO_PATHS = ("sda",), ("sda", "sdb")
HAND, CLUSTER, FORCE, STOP, POWER_CUT = "start", "start --cluster", "start --force", "stop", "power cut"
OTHER_PORT = "power cut, and a login by another initiator port"


class PowerCutError(BaseException):
    """The node has no power: what it was doing ends here."""


class Stepper:
    """One node, whose actions are done command by command."""

    def __init__(self, disk: SharedDisk, name: str, reserve: bool) -> None:
        self.node = Node(disk, name, reserve, self._wait_for_turn)
        self.using = False
        self.stale = False
        self._thread: threading.Thread | None = None
        self._cut = False
        self._go = threading.Semaphore(0)
        self._at_rest = threading.Semaphore(0)
        self.failure: BaseException | None = None

    @property
    def busy(self) -> bool:
        """Whether an action is under way."""
        return self._thread is not None

    def begin(self, action: str) -> None:
        """Begin an action, up to its first command; a power cut is done at once."""
        if action in (POWER_CUT, OTHER_PORT):
            self._power_cut()
            if action == OTHER_PORT:
                self.node.log_in_anew()
        elif not self.busy:
            if action == STOP:
                self.using = self.stale = self.node.in_use = False  # its file system is unmounted before
            self._thread = threading.Thread(target=self._act, args=(action,))
            self._thread.start()
            self._rest()

    def step(self) -> None:
        """Do one command."""
        if self.busy:
            self._go.release()
            self._rest()

    def finish(self) -> None:
        """Go on to the end of the action."""
        while self.busy:
            self.step()

    def _power_cut(self) -> None:
        if self.busy:
            self._cut = True
            self.finish()
            self._cut = False
        self.using = self.stale = False
        self.node.power_cut()

    def _rest(self) -> None:
        assert self._at_rest.acquire(timeout=LIMIT_S), "the action hangs"
        if self._thread is not None and self.failure is None and not self._ended:
            return
        assert self._thread is not None
        self._thread.join(LIMIT_S)
        self._thread = None
        if self.failure is not None:
            raise self.failure

    def _act(self, action: str) -> None:
        self._ended = False
        try:
            if action == STOP:
                stop(self.node)
            else:
                start(self.node, cluster=action == CLUSTER, force=action == FORCE)
                self.using = self.node.in_use = True  # its file system is mounted at once
        except (ActionError, PowerCutError):
            pass
        except BaseException as error:  # shown by the thread of the test
            self.failure = error
        self._ended = True
        self._at_rest.release()

    def _wait_for_turn(self, _argv: Sequence[str]) -> None:
        if threading.current_thread() is not self._thread:
            return  # the test itself asks
        self._at_rest.release()
        self._go.acquire()
        if self._cut:
            raise PowerCutError


Drawn = list[tuple[int, str, int]]
"""Node, what it begins (while it is busy only a power cut), how many commands it then does."""


def played(turns: Drawn, reserve: bool, nodes: Sequence[Stepper]) -> None:
    """Play drawn turns, checking after every step."""
    for number, action, count in turns:
        node = nodes[number]
        node.begin(action)
        check(nodes, reserve)
        for _ in range(count):
            node.step()
            check(nodes, reserve)


def finished(nodes: Sequence[Stepper], reserve: bool) -> None:
    """Let both nodes come to the end of what they do, one after the other."""
    for node in nodes:
        while node.busy:
            node.step()
            check(nodes, reserve)


@contextlib.contextmanager
def two_nodes(reserve: bool, paths: Sequence[str] = ("sda",)) -> Iterator[tuple[Stepper, Stepper]]:
    """Give two nodes on a new disk; what they still do is ended behind the test."""
    with TemporaryDirectory() as folder:
        disk = SharedDisk(Path(folder), paths)
        nodes = Stepper(disk, "deb1", reserve), Stepper(disk, "deb2", reserve)
        try:
            yield nodes
        finally:
            for node in nodes:
                node.failure = None
                node.begin(POWER_CUT)


def check(nodes: Sequence[Stepper], reserve: bool) -> None:
    """Check what must hold after every step."""
    if reserve:
        writers = [each.node.name for each in nodes if each.using and each.node.may_write]
        assert len(writers) < 2, writers
        for each in nodes:
            # what it still has to write is older than what the other node has written since
            each.stale = each.stale or (each.using and not each.node.may_write)
            assert not (each.stale and each.node.is_registered), each.node.name
    else:
        active = [each.node.name for each in nodes if each.node.active]
        assert len(active) < 2, active


def turns_of(*actions: str) -> st.SearchStrategy[Drawn]:
    """Turns of two nodes: some actions go on undisturbed, some command by command."""
    count = st.one_of(st.integers(0, 6), st.integers(0, 6), st.just(COMMANDS_MAX))
    turn = st.tuples(st.integers(0, 1), st.sampled_from(actions), count)
    return st.lists(turn, min_size=6, max_size=24)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(turns_of(HAND, HAND, STOP, POWER_CUT))
def test_manual_starts_never_activate_volume_group_on_both_nodes(turns):
    with two_nodes(reserve=False) as nodes:
        played(turns, False, nodes)
        finished(nodes, False)


@pytest.mark.slow
@pytest.mark.parametrize("paths", [ONE_PATH, TWO_PATHS])
@settings(max_examples=40, deadline=None)
@given(turns=turns_of(HAND, CLUSTER, CLUSTER, FORCE, STOP, POWER_CUT, OTHER_PORT))
@example(turns=[(0, HAND, 60), (0, CLUSTER, 2), (1, CLUSTER, 60), (0, HAND, 60)])  # looked before
@example(turns=[(0, HAND, 60), (1, CLUSTER, 60), (1, STOP, 60), (0, FORCE, 60)])  # in use, disk free
def test_with_reservations_two_nodes_never_both_write(paths, turns):
    with two_nodes(reserve=True, paths=paths) as nodes:
        played(turns, True, nodes)
        finished(nodes, True)


@pytest.mark.nightly
@pytest.mark.parametrize("paths", [ONE_PATH, TWO_PATHS])
@settings(max_examples=40, deadline=None)
@given(turns=turns_of(HAND, CLUSTER, STOP, POWER_CUT, OTHER_PORT))
def test_takeover_succeeds_after_any_sequence_of_earlier_actions_once_peer_is_off(paths, turns):
    with two_nodes(reserve=True, paths=paths) as nodes:
        played(turns, True, nodes)
        for node in nodes:
            node.begin(POWER_CUT)
        nodes[1].begin(CLUSTER)
        nodes[1].finish()
        disk = nodes[1].node.disk
        assert nodes[1].using
        assert nodes[1].node.writes_on_all_paths
        assert not nodes[0].node.may_write
        assert (disk.tags, disk.holder) == (["deb2"], nodes[1].node.key)


@pytest.mark.parametrize("first", range(10))
def test_interleaved_manual_starts_activate_at_most_one_node(first):
    for second in range(10):
        with two_nodes(reserve=False) as nodes:
            played([(0, HAND, first), (1, HAND, second)], False, nodes)
            finished(nodes, False)
            assert sum(node.using for node in nodes) < 2


def test_takeover_gets_disk_at_any_point_during_start_on_other_node():
    for count in range(COMMANDS_MAX):
        with two_nodes(reserve=True) as (one, two):
            played([(0, CLUSTER, count)], True, [one, two])
            was_busy = one.busy
            two.begin(CLUSTER)
            two.finish()
            assert (two.using, two.node.may_write) == (True, True), count
            finished([one, two], True)
            assert sum(each.using and each.node.may_write for each in (one, two)) == 1, count
        if not was_busy:
            break

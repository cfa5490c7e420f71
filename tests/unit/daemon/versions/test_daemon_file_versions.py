"""The daemon keeps the version of a file that has run, and sends the version that a peer has missed."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.versions.catch_up import FileCatchUp, NextStep, next_step
from opensvc_hb.daemon.versions.keeper import ProvenFileKeeper
from opensvc_hb.daemon.watchers.inotify import directory_state
from opensvc_hb.node import proven_files, unsent_files
from opensvc_hb.node.paths import Root
from opensvc_hb.node.unsent_files import Transfer
from tests.core_builders import make_config, make_entry, make_instance, make_node, make_peer

TRANSFER = Transfer("svc1", "deb2")


def node(here=State.STARTED, there=State.STOPPED, digest="old", mtime=1, liveness=Liveness.ALIVE, **fields):
    config = make_config()
    service = replace(config.services["svc1"], file="new", file_at=2, file_unsent_to=("deb2",), **fields)
    config = replace(config, services={"svc1": service})
    entries = [] if there is None else [make_entry(there, file_digest=digest, file_mtime=mtime)]
    peer = make_peer(config, entries, liveness, config_digest=b"another!")
    return make_node(config, [make_instance(here)], peer)


def published(root, state):
    loaded = SimpleNamespace(config=state.config, answered=True, listing=directory_state(root))
    return SimpleNamespace(state=state, loaded=loaded, yield_to_actions=lambda: None)


@pytest.fixture
def root(tmp_path):
    made = Root(tmp_path)
    made.etc.mkdir(parents=True)
    (made.etc / "svc1.env").write_text("right")
    return made


@pytest.mark.parametrize(
    ("case", "step"),
    [
        ({}, NextStep.SEND),
        ({"there": None}, NextStep.SEND),
        ({"here": State.FROZEN_STOP}, NextStep.SEND),
        ({"digest": "new"}, NextStep.SEND),
        ({"liveness": Liveness.UNKNOWN}, NextStep.WAIT),
        ({"mtime": 3}, NextStep.WAIT),
        ({"here": State.STOPPED, "there": State.STARTING}, NextStep.WAIT),
        ({"here": State.STOPPED, "there": State.STARTED}, NextStep.WAIT),
        ({"here": State.STOPPED, "there": State.STARTED, "digest": "new"}, NextStep.FORGET),
        ({"nodes": ("deb1",)}, NextStep.FORGET),
    ],
)
def test_missed_file_goes_to_a_live_spare_node_and_never_over_a_newer_file(case, step):
    state = node(**case)
    assert next_step(state, state.config.services["svc1"], "deb2") is step


def test_failed_transfer_is_repeated_ever_later_and_at_once_after_the_peers_return(root):
    unsent_files.record(root, TRANSFER, "version")
    board = published(root, node())
    now = 100.0
    tried_at = []
    worker = FileCatchUp(root, board, lambda _transfer: tried_at.append(now), lambda: now)
    for _ in range(5):
        now += worker.work()
    board.state = node(liveness=Liveness.UNKNOWN)
    assert worker.work() is None
    board.state = node()
    worker.work()
    assert tried_at == [100, 102, 106, 106]
    unsent_files.forget(root, TRANSFER)
    assert worker.work() is None


def kept_after_round(root, board):
    """Return the texts of the copies, and whether a reload was requested."""
    reloads = []
    ProvenFileKeeper(root, board, lambda: reloads.append(True)).work()
    return [copy.read_text() for copy in proven_files.copies(root)], bool(reloads)


@pytest.mark.parametrize(
    ("case", "kept"),
    [
        ({}, ["right"]),
        ({"here": State.STOPPED, "there": State.STARTED, "digest": "new"}, ["right"]),
        ({"here": State.STOPPED, "there": State.STARTED}, []),
        ({"here": State.STOPPED}, []),
        ({"obstacle": "its file is wrong"}, []),
    ],
)
def test_only_a_version_under_which_the_service_runs_is_kept(root, case, kept):
    assert kept_after_round(root, published(root, node(**case))) == (kept, False)


def test_file_that_has_changed_since_its_validation_is_not_kept(root):
    board = published(root, node())
    (root.etc / "svc1.env").write_text("with a typing error")
    assert kept_after_round(root, board) == ([], True)


def test_many_changed_files_cause_one_reload(root):
    config = make_config(services=("svc1", "svc2", "svc3"))
    services = {name: replace(service, file="new") for name, service in config.services.items()}
    instances = [make_instance(State.STARTED, name) for name in services]
    board = published(root, make_node(replace(config, services=services), instances))
    for name in services:
        (root.etc / f"{name}.env").write_text("changed")
    reloads = []
    keeper = ProvenFileKeeper(root, board, lambda: reloads.append(True))
    keeper.work()
    keeper.work()
    assert len(reloads) == 1


def test_copy_outlasts_an_error_and_an_outage_but_not_a_stop_on_all_nodes(root):
    kept_after_round(root, published(root, node()))
    (root.etc / "svc1.env").write_text("with a typing error")
    for here in (State.STARTED, State.STOPPED, State.FROZEN_STOP):
        state = node(here, liveness=Liveness.UNKNOWN, uses_proven_file=True)
        assert kept_after_round(root, published(root, state)) == (["right"], False)
    state = node(State.FROZEN_STOP, State.FROZEN_STOP, uses_proven_file=True)
    assert kept_after_round(root, published(root, state)) == ([], True)

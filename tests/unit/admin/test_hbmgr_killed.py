"""Each command that changes a cluster is killed after each of its steps.

The data are whole, the daemon's findings name the command, and the words of that finding finish it.
"""

import contextlib
import dataclasses
import itertools
from types import SimpleNamespace

import pytest

from opensvc_hb.admin import plan
from opensvc_hb.daemon.configuration.self_check import SelfCheck
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root
from tests.core_builders import make_config
from tests.unit.admin import data_cluster as data
from tests.unit.admin import drill_daemon as drills
from tests.unit.admin import running_service as moves
from tests.unit.admin import setup_pair as setups
from tests.unit.admin import stacks_cluster as stacks
from tests.unit.admin import sync_cluster as syncs
from tests.unit.admin.data_cluster import ROWS, Killed, files_in
from tests.unit.admin.page_pair import PagePair
from tests.unit.admin.stacks_cluster import PAGES

pytestmark = pytest.mark.slow


@dataclasses.dataclass
class Case:
    """A cluster before a command."""

    root: Root
    type: object  # runs the words after `hbmgr`
    words: list
    is_whole: object  # true at every moment
    is_finished: object


def on(cluster):
    return lambda command, _service, *words: cluster.type(command, *words)


def has_once(files, *folders):
    """A complete copy is in one of the directories, or in one that was renamed."""
    renamed = [old for folder in folders for old in folder.parent.glob(f"{folder.name}.before-*")]
    return any(files_in(folder) == files for folder in (*folders, *renamed))


def is_as_expected(expect, **how):
    expect(**how)
    return True


def add(folder, patch):
    cluster = data.cluster.__wrapped__(folder, patch)
    yield Case(
        cluster.roots["n1"],
        on(cluster),
        ["add", "web", "--script", cluster.script, "--disk", "/d", "--mount", cluster.data, "--start"],
        lambda: has_once(ROWS, cluster.data),
        lambda: (files_in(cluster.disk), files_in(cluster.data), cluster.is_started) == (ROWS, {}, True),
    )


def join(folder, patch):
    cluster = data.cluster.__wrapped__(folder, patch)
    for host in stacks.host.__wrapped__(patch):
        running = stacks.Running(cluster, host, patch)
        yield Case(
            cluster.roots["n1"],
            on(cluster),
            ["add", "web", "--compose", running.file, "--move-data", "--start"],
            lambda running=running: has_once(PAGES, running.pages),
            lambda running=running: is_as_expected(running.expect, has_joined=True),
        )


def leave(folder, patch):
    cluster = data.cluster.__wrapped__(folder, patch)
    for host in stacks.host.__wrapped__(patch):
        running = stacks.Running(cluster, host, patch)
        running.join()
        yield Case(
            cluster.roots["n1"],
            on(cluster),
            ["remove", "web", "--compose", "wiki"],
            lambda running=running: has_once(PAGES, running.copy),
            lambda running=running: is_as_expected(running.expect, has_joined=False),
        )


def on_running_service(words, target, is_finished, before=None):
    def case(folder, patch):
        cluster = data.cluster.__wrapped__(folder, patch)
        running = moves.Running(cluster, patch)
        running.target["word"] = target
        if before:
            running.type(before)
        yield Case(
            cluster.roots["n1"],
            on(cluster),
            [word.format(more=running.more) for word in words],
            lambda: (
                has_once(moves.MORE, running.more)
                and ROWS in (files_in(cluster.disk), files_in(cluster.bound_data))
            ),
            lambda: is_finished(running),
        )

    return case


def sync(folder, patch):
    cluster = syncs.Cluster(folder, patch)
    cluster.differ("conf/a")

    def type_sync(_command, *words):
        assert cluster.sync(" ".join(words)) is ExitCode.DONE

    yield Case(
        cluster.roots["n1"],
        type_sync,
        ["sync", "web"],
        lambda: cluster.files("n2")["conf/a"] in ("old", "new"),
        lambda: cluster.files("n2") == cluster.files("n1"),
    )


def setup(folder, _patch):
    pair = setups.Pair(folder)
    yield Case(
        pair.roots["n1"],
        lambda _command, other, *words: pair.set_up(*words, other=other),
        ["setup", "n2", "--networks-alone"],
        lambda: pair.files("n1") in ({}, pair.files("n2")),
        lambda: "monitor" in pair.files("n1") and pair.files("n1") == pair.files("n2"),
    )


def drill(folder, patch):
    daemon = drills.Daemon(patch)
    yield Case(
        Root(folder),
        lambda _command, _service, *words: daemon.drill(
            Root(folder), yes="--yes" in words, dry_run="--dry-run" in words
        ),
        ["drill", "web", "--yes"],
        lambda: "STARTED" in daemon.states.values(),
        lambda: daemon.switched[-2:] == ["n2", "n1"],
    )


def web(folder, patch):
    pair = PagePair(folder, patch)
    yield Case(
        pair.n1.root,
        pair.type,
        ["web", "enable", "--buttons"],
        lambda: all(node.password for node in (pair.n1, pair.n2) if node.started_at),
        lambda: pair.n1.password == pair.n2.password and pair.n1.started_at and pair.n2.started_at,
    )


CASES = {
    "setup": setup,
    "add": add,
    "join": join,
    "leave": leave,
    "move-data": on_running_service(
        ["move-data", "web", "{more}"], "on", lambda it: is_as_expected(it.expect, is_moved=True)
    ),
    "mount": on_running_service(["mount", "web"], "off", lambda it: it.frozen_nodes() == ["n1", "n2"]),
    "unmount": on_running_service(
        ["unmount", "web"], "off", lambda it: not it.frozen_nodes(), before="mount"
    ),
    "remove": on_running_service(
        ["remove", "web"], "on", lambda it: it.cluster.files() == {"n1": [], "n2": []}
    ),
    "sync": sync,
    "drill": drill,
    "web": web,
}


@contextlib.contextmanager
def made(name, folder):
    folder.mkdir()
    with pytest.MonkeyPatch.context() as patch, contextlib.contextmanager(CASES[name])(folder, patch) as case:
        yield case


def findings_of_daemon(root):
    self_check = SelfCheck(root)
    self_check.run(SimpleNamespace(links=(), settings=Settings()), make_config())
    return self_check.findings


def is_killed(case, step_number):
    """Type the command; tell whether it had such a step, after which it was killed."""
    run_steps = plan.run_steps

    def run_until_killed(session, steps):
        results = run_steps(session, steps[:step_number])
        assert not findings_of_daemon(case.root), "a command that runs is no finding"
        if step_number <= len(steps):
            raise Killed
        return results

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(plan, "run_steps", run_until_killed)
        try:
            case.type(*case.words)
        except Killed:
            return True
    return False


def finish(case):
    (finding,) = findings_of_daemon(case.root)
    assert finding.fix.words[:3] == ("hbmgr", *case.words[:2])
    case.type(*finding.fix.words[1:])
    assert case.is_finished()
    assert not findings_of_daemon(case.root)


@pytest.mark.parametrize("name", CASES)
def test_command_that_is_killed_after_any_step_is_a_finding_until_it_is_typed_again(tmp_path, name):
    for step_number in itertools.count(1):
        with made(name, tmp_path / str(step_number)) as case:
            if not is_killed(case, step_number):
                assert case.is_finished()
                assert not findings_of_daemon(case.root)
                break
            assert case.is_whole()
            finish(case)
    assert step_number > 1


@pytest.mark.parametrize("name", CASES)
def test_dry_run_does_no_step_and_stores_no_plan(tmp_path, name):
    with made(name, tmp_path / "case") as case:
        case.words.append("--dry-run")
        assert not is_killed(case, 0)
        assert not findings_of_daemon(case.root)

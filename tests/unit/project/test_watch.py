"""The watch fails for each kind of harm, and when it is blind. Each node is a loop of the shell."""

import json
import subprocess
import sys

import pytest

from tests.lab import watch
from tests.lab.programs.holdings import holdings
from tests.lab.watch import Harm, Look, Outcome, Parts, Watch, overlaps
from tests.nodes import LabError
from tests.waiting import wait_for

WEB = {"web:address": [""], "web:nginx": ["the first one"]}
ANSWER = 'while read -r _; do read -r held <$0 || exit; echo "$held"; echo >>$0.asked; done'


class Node:
    is_on = True

    def __init__(self, path):
        self.name = path.name
        self._path = path

    def command_for(self, _argv):
        return ["sh", "-c", ANSWER, self._path]

    def hold(self, parts):
        """Return when the watch has seen for a while that the node has these parts."""
        self._path.with_suffix(".new").write_text(f"{json.dumps(parts)}\n")
        self._path.with_suffix(".new").replace(self._path)
        asked = self._path.with_suffix(".asked")
        asked.write_text("")
        wait_for(lambda: asked.stat().st_size > 4, f"{self.name} is asked")


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A watch, and two nodes, of which the first one runs web."""
    monkeypatch.setattr(watch, "PAUSE_S", 0.001)
    monkeypatch.setattr(watch, "RETRY_S", 0.01)
    n1, n2 = Node(tmp_path / "n1"), Node(tmp_path / "n2")
    with Watch([n1, n2]) as watching:
        watching.add(Parts("web", "192.0.2.10", units=("nginx",)))
        n1.hold(WEB)
        n2.hold({})
        yield watching, n1, n2


def _looks(*held_by_second):
    return [Look(at, at + 0.1, dict.fromkeys(held.split())) for at, held in enumerate(held_by_second)]


@pytest.mark.parametrize(
    ("n1", "n2", "count"),
    [
        (_looks("web:mount", "web:mount", "", ""), _looks("", "", "web:mount", "web:mount"), 0),
        (_looks("web:mount", "web:mount", ""), _looks("", "web:mount", "web:mount"), 0),  # within one look
        (_looks("web:mount", "web:mount"), _looks("shop:mount", "shop:mount"), 0),
        (_looks("web:mount", "", "", "web:mount"), _looks("", "web:mount", "web:mount", ""), 0),
        (_looks("web:address", "web:address", "web:address"), _looks("", "web:address", "web:address"), 1),
        (_looks("web:nginx:master", "web:nginx:master"), _looks("web:mount", "web:mount"), 1),
    ],
)
def test_overlap_needs_parts_of_one_service_on_both_nodes_at_one_time(n1, n2, count):
    assert len(overlaps({"n1": n1, "n2": n2})) == count


@pytest.mark.parametrize(
    ("steps", "harms"),
    [
        ([], set()),
        ([(0, {**WEB, "web:nginx": ["the first one", "a further one"]})], set()),
        ([(1, {"shop:address": [""]})], set()),
        ([(0, {**WEB, "web:nginx": ["a new one"]})], {Harm.STOPPED}),
        ([(0, {})], {Harm.STOPPED}),
        ([(0, {}), (1, WEB)], {Harm.STOPPED, Harm.MOVED}),
        ([(0, {}), (1, {"web:address": [""]}), (1, {}), (0, WEB)], {Harm.MOVED}),
        ([(1, {"web:address": [""]}), (1, {})], {Harm.TWICE, Harm.MOVED}),
    ],
)
def test_each_harm_is_found_unless_the_outcome_allows_it(site, steps, harms):
    watching, *nodes = site
    before = watching.look()
    for number, parts in steps:
        nodes[number].hold(parts)
    seen = watching.since(before)
    assert set(seen.harms(Outcome.UNTOUCHED)) == harms
    assert set(seen.harms(Outcome.STAYS)) == harms - {Harm.STOPPED}
    assert set(seen.harms(Outcome.MAY_MOVE)) == harms & {Harm.TWICE}


def test_step_fails_if_the_client_misses_a_confirmed_write(site):
    watching, _n1, _n2 = site
    watching.lost_writes = lambda: [7]
    with pytest.raises(LabError, match=r"confirmed writes are lost: \[7\]"):
        watching.play("a story", {print: Outcome.MAY_RESET})


def test_overlap_that_has_ended_fails_the_site_once(site):
    watching, _n1, n2 = site
    n2.hold({"web:address": [""]})
    n2.hold({})
    with pytest.raises(LabError, match="web:address on n1 and web:address on n2"):
        watching.conclude()
    watching.conclude()


def test_node_that_stands_still_is_excused_only_meanwhile(site):
    watching, n1, n2 = site
    with watching.excusing("n1"):
        n2.hold(WEB)
        n1.hold({})
    assert watching.take_overlaps() == []
    n1.hold(WEB)
    n1.hold({})
    assert watching.take_overlaps() != []


def test_watch_that_is_blind_fails(site, tmp_path, monkeypatch):
    watching, n1, _n2 = site
    watching.add(Parts("shop", disk="/dev/shop"))
    with pytest.raises(LabError, match=r"has never seen .*shop:mount"):
        watching.conclude()
    monkeypatch.setattr(watch, "ANSWER_LIMIT_S", 0.0)
    n1.hold({"web:address": [""]})
    with pytest.raises(LabError, match="web:nginx"):
        watching.look(is_whole=True)
    (tmp_path / "n2").unlink()
    with pytest.raises(LabError, match="n2"):
        watching.look()


def test_program_has_another_name_after_each_start_and_none_after_its_end(tmp_path):
    argv = [sys.executable, "-IS", "-c", "input()", str(tmp_path)]
    services = [Parts("web", commands=(f".* {tmp_path}$",))._asdict()]
    names = []
    for _ in range(2):
        with subprocess.Popen(argv, stdin=subprocess.PIPE) as program:
            names += wait_for(lambda: holdings(services, [], {}), "the program is seen").values()
            program.kill()
        assert holdings(services, [], {}) == {}
    assert names[0] != names[1]

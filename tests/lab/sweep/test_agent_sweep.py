"""No command of an OpenSVC agent gives a disk to two nodes, or leaves a service down without a word.

`make test-agents AGENT=DIR` takes the actions and options from a real agent's parsers. The main lines of
each action are typed in all four situations. To save time, each of these lines gets only one situation:

- the lines for objects that have no resources, such as secrets;
- an action with a single option. An action that our driver refuses there gets each of its own options. Any
  other option is typed with the first action of each kind and effect.

SWEEP_LINES=all types each line everywhere. SWEEP='vol *' limits the sweep to some kinds and actions.
"""

import os
import zlib
from contextlib import ExitStack
from fnmatch import fnmatch
from pathlib import Path

import pytest

from opensvc_hb.node.installed_agent import Family
from tests.evidence import LABS
from tests.lab.agents.trees import PYTHON, REAL, make_tree
from tests.lab.programs import agent_typist
from tests.lab.sweep.sweep_lab import SweepLab
from tests.lab.sweep.sweep_lines import DIRECT_OPTIONS, Action
from tests.lab.sweep.sweep_run import Effect, Sweep

HAS_ALL_LINES = os.environ.get("SWEEP_LINES") == "all"
SITUATIONS = ("spare", "spare-without-daemon", "active", "active-without-daemon")
KINDS_WITHOUT_RESOURCES = ("ccfg", "cfg", "nscfg", "sec", "usr")
STAND_IN_ACTIONS = ("start", "stop", "restart", "provision", "unprovision", "freeze", "print_status")

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(0 if HAS_ALL_LINES else 3000)]


@pytest.fixture(params=[REAL] if REAL else ["1.8", "2.1"])
def lab(request, workdir, needs_root, tmp_path):
    tree = Path(REAL) if REAL else make_tree(tmp_path / "agent", request.param)
    with SweepLab(workdir, tree) as made, ExitStack() as cleanup:
        request.node.stash[LABS] = made
        if REAL and made.kind.family is Family.V1 and not (made.kind.library / "svcmgr_parser.py").exists():
            pytest.skip("agents before 1.8 have no parser that can be imported")
        made.prepare(cleanup)
        yield made


def _actions(lab):
    if not REAL:
        kind, direct_option = ("svc", "--local") if lab.kind.family is Family.V2 else ("svcmgr", "--cluster")
        return [Action(kind, name, {direct_option: False, "--rid": True}) for name in STAND_IN_ACTIONS]
    actions = []
    for kind, options_by_name in lab.nodes[0].run([PYTHON, agent_typist.__file__, "parsers"]).json().items():
        actions += (Action(kind, name, options) for name, options in sorted(options_by_name.items()))
    actions.sort(key=lambda action: action.kind, reverse=True)  # volumes and services first
    pattern = os.environ.get("SWEEP", "*")
    return [action for action in actions if fnmatch(f"{action.kind} {action.name}", pattern)]


def _is_global(option, kind, actions):
    return all(option in action.options for action in actions if action.kind == kind)


def _situation_of(line):
    return SITUATIONS[zlib.crc32(" ".join(line).encode()) % len(SITUATIONS)]


@pytest.mark.parametrize("situation", SITUATIONS)
def test_no_command_shares_a_disk_or_silently_stops_the_service(lab, situation):
    sweep = Sweep(lab, is_on_active="active" in situation, has_daemon="without" not in situation)
    actions = [action for action in _actions(lab) if not action.is_left_out]
    seen_options = set()
    for action in actions:
        effect = Effect.NONE
        for line in action.main_lines():
            if (
                HAS_ALL_LINES
                or action.kind not in KINDS_WITHOUT_RESOURCES
                or _situation_of(line) == situation
            ):
                effect = max(effect, sweep.type(line))
        for option in action.options:
            line = action.line(*DIRECT_OPTIONS, option)
            may_bypass = effect is Effect.REFUSED and not _is_global(option, action.kind, actions)
            is_wanted = may_bypass or (action.kind, option, effect) not in seen_options
            seen_options.add((action.kind, option, effect))
            if HAS_ALL_LINES or (is_wanted and _situation_of(line) == situation):
                sweep.type(line)
    print(f"{situation}: {sweep.count} lines of {len(actions)} actions")
    assert (sweep.count > 0, lab.judge.intruders) == (True, set())


def test_judge_sees_an_open_for_writing_and_an_overruled_mount(lab):
    """The sweep can fail: only the refusal keeps the agent from mounting the disk a second time."""
    spare = lab.node("n2")
    spare.shell(": <>/dev/disk0").check()
    lab.wait(lambda: lab.judge.intruders == {"n2"}, "the open is seen")
    lab.judge.intruders.clear()
    spare.machine.environment["OPENSVC_HB_CALLER"] = "1"
    spare.agent("web", "start", "--rid", "fs#1")
    lab.wait(lambda: "n2" in lab.judge.intruders, "the check or the mount is seen")

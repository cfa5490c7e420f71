"""hbmgr migrate --back: OpenHA takes this node back in one step, and what runs goes on running.

The other node may run either program. It must have frozen the services that run here, or it would start them
while this node sends no beats. The states are written to OpenHA's state files. Services that do not run here
begin frozen, so OpenHA starts nothing before it has heard the other node.

An interrupted command can be repeated. If OpenHA does not run yet, our daemon, which knows the services'
states, is restarted, and all steps are done from the beginning.

Runs in: the process of a command.
"""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import List, Mapping, Sequence, Set, Tuple

from opensvc_hb.cli.hbmgr import drop_in
from opensvc_hb.cli.hbmgr.importing.migrate import (
    HEARD_LIMIT_S,
    TOO_EARLY,
    Migration,
    MoveFailed,
    MoveRefused,
    end_openha,
    end_ours,
    start_ours,
    wait,
)
from opensvc_hb.cli.hbmgr.importing.plan import directories_of_programs
from opensvc_hb.cli.hbmgr.importing.source import read_state
from opensvc_hb.cli.hbmgr.importing.switch import UNIT, start_openha, switch_off, switch_on
from opensvc_hb.client import is_locked
from opensvc_hb.core.config import Protocol
from opensvc_hb.core.states import State
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.daemon.openha.beside import MONITOR
from opensvc_hb.errors import HbError
from opensvc_hb.files import replace_file
from opensvc_hb.status_types import UP, NodeStatus

MONITOR_LIMIT_S = 10.0
RESTS = ("STOPPED", "FROZEN_STOP")
# OpenHA's numbers for the states that are written here.
NUMBERS: Mapping[State, int] = {State.STOPPED: 0, State.STARTED: 2, State.FROZEN_STOP: 6}


def move_back(move: Migration) -> Tuple[str, ...]:
    """Migrate this node from our daemon back to OpenHA; return the remaining manual steps, in order."""
    # Raises MigrationRefused if nothing was changed, MigrationFailed if our daemon keeps running.
    settings = read_settings(move.root.hb, under_root=move.root.top != Path("/"))
    if settings.protocol is Protocol.NATIVE:
        raise MoveRefused(
            "protocol = native: OpenHA would not be understood, and each node would take the other for dead. "
            "First hbmgr hold SVC for each service, then on both nodes set protocol = both in hb.conf, "
            "hbmgr reload --force"
        )
    if not directories_of_programs(move.source, move.root) or not move.source.init.exists():
        raise MoveRefused(f"OpenHA is not installed here ({move.source.init}): install its package first")
    if not is_locked(str(move.root.lock)):
        programs = move.programs()
        if MONITOR in (name for _, name in programs):
            return _frozen_there(move)
        move.tell("neither OpenHA nor opensvc-hb runs here: our daemon says first where the services stand")
        end_openha(programs, move.programs)
        _ours_again(move)
        wait(lambda: not _silent(move.status()), HEARD_LIMIT_S)
    status = move.status()
    here = {
        name: service["instances"][move.node]["state"]
        for name, service in status["services"].items()
        if move.node in service["nodes"]
    }
    _refuse_too_early(move, status, here)
    running = [name for name, state in here.items() if state in UP]
    for name in running:
        _freeze(move, name)
    end_ours(move.root)
    if is_locked(str(move.root.lock)):
        raise MoveFailed("our daemon does not end: see its log, then again")
    move.tell("opensvc-hb has ended; the services run on")
    known = _openhas_services(move, status)
    try:
        for name in known.intersection(here):
            _write(move, name, State.STARTED if name in running else State.FROZEN_STOP)
        before = {name: _heard_at(move, status, name) for name in known}
        switch_on(move.root, directories_of_programs(move.source, move.root))
        start_openha(move.root, move.source.init)
        if not wait(lambda: MONITOR in (name for _, name in move.programs()), MONITOR_LIMIT_S):
            raise MoveFailed(
                f"OpenHA's {MONITOR} does not run after '{move.source.init} restart': see syslog"
            )
    except (HbError, OSError) as error:
        _ours_again(move)
        what = "so our daemon runs here again, and what runs is frozen: hbmgr unfreeze SVC; or once more:"
        raise MoveFailed(f"{error}\n{what} {move.command} --back") from error
    if drop_in.runs_here(move.root):  # somebody may have disabled OpenHA's unit
        subprocess.run(["systemctl", "enable", UNIT], capture_output=True, check=False)
    move.tell("OpenHA runs")
    resting = [name for name, state in here.items() if state == "STOPPED" and name in known]
    steps = [move.unfreeze_there(status, other_node(move, status, name), name) for name in running]
    return (*steps, *_unfreeze(move, status, resting, before))


def _ours_again(move: Migration) -> None:
    """Disable OpenHA's programs, and start our daemon again."""
    switch_off(move.root, directories_of_programs(move.source, move.root))
    try:
        start_ours(move)
    except HbError as error:
        what = "neither OpenHA nor opensvc-hb runs here now; the services run on. Next:"
        raise MoveFailed(f"{error}\n{what} {move.command} --back") from error


def _frozen_there(move: Migration) -> Tuple[str, ...]:
    """Return the remaining unfreeze steps if OpenHA already runs, such as after an interrupted call."""
    move.tell("OpenHA runs here already")
    steps: List[str] = []
    for words in map(str.split, _lines(move)):
        name = words[0]
        command = f"{move.source.service_command} -A {name} unfreeze"
        for node in words[2:4]:
            if read_state(move.source, name, node) is not State.FROZEN_STOP:
                continue
            if node == move.node:
                steps.append(f"{name} is frozen here: look, then {command}")
            else:
                steps.append(f"on {node}: {command} (where opensvc-hb runs: hbmgr unfreeze {name})")
    return tuple(steps)


def _openhas_services(move: Migration, status: NodeStatus) -> Set[str]:
    """Return our multi-node services that the first column of OpenHA's services file also names."""
    named = {line.split()[0] for line in _lines(move)}
    return {
        name for name, service in status["services"].items() if name in named and len(service["nodes"]) > 1
    }


def _lines(move: Migration) -> List[str]:
    """Return the lines of OpenHA's file of services without comments and blank lines."""
    lines = move.source.services.read_text(encoding="utf-8", errors="replace").splitlines()
    return [line for line in lines if line.strip()]


def other_node(move: Migration, status: NodeStatus, name: str) -> str:
    """Return the other of a service's two nodes."""
    return next(str(node) for node in status["services"][name]["nodes"] if node != move.node)


def _silent(status: NodeStatus) -> List[str]:
    return [name for name, peer in status["peers"].items() if peer["liveness"] != "alive"]


def _refuse_too_early(move: Migration, status: NodeStatus, here: Mapping[str, str]) -> None:
    """Raise MoveRefused if a service could run twice, or on no node, during the migration."""
    silent = _silent(status)
    if silent:
        raise MoveRefused(f"{', '.join(silent)} is not heard: what it would do is unknown: hbmgr links")
    known = _openhas_services(move, status)
    wrong: List[str] = []
    first: List[str] = []
    for name, state in here.items():
        if state not in UP and state not in RESTS:
            wrong.append(f"{name} is {state} here: have it run or stopped first (hbmgr status)")
        elif name not in known and state in UP:
            wrong.append(f"{name} is not in {move.source.services}: add it there, or stop it here first")
        elif state in UP:
            other = other_node(move, status, name)
            if status["services"][name]["instances"][other]["state"] != "FROZEN_STOP":
                first.append(move.there(status, other, "freeze-stop", name))
    if wrong:
        raise MoveRefused("\n".join(wrong))
    if first:
        raise MoveRefused("\n".join((TOO_EARLY, *first)))


def _freeze(move: Migration, name: str) -> None:
    order = {
        "request": "command",
        "verb": "freeze-start",
        "services": [name],
        "force": False,
        "reason": "this node goes back to OpenHA",
    }
    answer = move.ask(order)
    if not answer.get("ok"):
        raise MoveRefused(str(answer.get("error") or answer.get("text") or "the daemon refused"))


def _state_file(move: Migration, name: str, node: str) -> Path:
    return move.source.states / name / f"STATE.{node}"


def _write(move: Migration, name: str, state: State) -> None:
    path = _state_file(move, name, move.node)
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, f"{NUMBERS[state]}\0".encode(), 0o644)


def _heard_at(move: Migration, status: NodeStatus, name: str) -> int:
    """Return when OpenHA last recorded a report from the other node, 0 for never."""
    path = _state_file(move, name, other_node(move, status, name))
    return path.stat().st_mtime_ns if path.exists() else 0


def _unfreeze(
    move: Migration, status: NodeStatus, resting: Sequence[str], before: Mapping[str, int]
) -> Tuple[str, ...]:
    """Unfreeze the `stopped` services in OpenHA once the peer runs them; return the manual steps."""

    def runs_there(name: str) -> bool:
        said = read_state(move.source, name, other_node(move, status, name))
        return _heard_at(move, status, name) != before[name] and said in (State.STARTED, State.START_READY)

    wait(lambda: all(map(runs_there, resting)), HEARD_LIMIT_S)
    steps = []
    for name in resting:
        if runs_there(name):
            _write(move, name, State.STOPPED)
            move.tell(f"{name}: unfrozen here")
        else:
            other = other_node(move, status, name)
            steps.append(
                f"{name} is frozen here, and not heard to run on {other}: look, then "
                f"{move.source.service_command} -A {name} unfreeze"
            )
    return tuple(steps)

"""hbmgr migrate: this node goes from OpenHA to our daemon in one step, and what runs goes on running.

The command refuses if, by OpenHA's local state files, the other node would start a second instance. Once
OpenHA's daemons have ended, this node sends no beats; if a later step fails, they are restarted with their
previous states. An interrupted command can be repeated: it resumes without importing again. The way back is
`migrate_back`.

Runs in: the process of a command.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from dataclasses import dataclass
from typing import Callable, List, Sequence, Tuple

from opensvc_hb.cli.hbmgr.check.command import check_files
from opensvc_hb.cli.hbmgr.importing.command import Ask, is_imported, unfreeze_imported, write_plan
from opensvc_hb.cli.hbmgr.importing.plan import Plan, make_plan
from opensvc_hb.cli.hbmgr.importing.source import Source
from opensvc_hb.cli.hbmgr.importing.switch import start_openha, switch_off, switch_on
from opensvc_hb.cli.openha.init import UNIT, DaemonStarter, await_daemon, has_unit
from opensvc_hb.cli.openha.wrapper import end_daemon
from opensvc_hb.client import is_locked
from opensvc_hb.daemon.openha.beside import Programs, can_run, running_programs
from opensvc_hb.errors import ConfigurationErrors, ExitCode, HbError
from opensvc_hb.paths import Root
from opensvc_hb.status_types import NodeStatus

END_LIMIT_S = 60.0  # OpenHA's monitor exits at its next poll, after the scripts that it runs
HEARD_LIMIT_S = 60.0
LOOK_S = 0.1
TOO_EARLY = "the other node would start what runs here as soon as it does not hear this one; first freeze it:"


class MoveRefused(HbError):
    """The migration is not possible now; nothing was changed."""

    exit_code = ExitCode.REFUSED


class MoveFailed(HbError):
    """A migration step failed; the text says which daemon runs now, and what to do next."""


@dataclass(frozen=True)
class Migration:
    """The context shared by `migrate` and `migrate --back`."""

    source: Source  # the installation of OpenHA on this node
    root: Root
    node: str  # the name of this node
    ask: Ask  # queries our daemon
    tell: Callable[[str], None]  # shows a line of progress
    programs: Callable[[], Programs] = running_programs

    @property
    def command(self) -> str:
        """Return the command line that moves this node, and continues an interrupted move."""
        return f"hbmgr migrate {self.source.directory}"

    def status(self) -> NodeStatus:
        """Return our daemon's status document."""
        answer = self.ask({"request": "status"})
        if not answer.get("ok"):
            raise MoveRefused(str(answer.get("error") or "the daemon does not say what it knows"))
        status: NodeStatus = answer["status"]
        return status

    def there(self, status: NodeStatus, node: str, action: str, service: str) -> str:
        """Return a command as it is typed on another node, which runs OpenHA or our daemon."""
        if status["peers"][node]["runs_openha"]:
            return f"on {node}: {self.source.service_command} -A {service} {action}"
        return f"on {node}: hbmgr {action} {service}"

    def unfreeze_there(self, status: NodeStatus, node: str, service: str) -> str:
        """Return the command that unfreezes a locally running service on a peer, and when it is safe."""
        command = self.there(status, node, "unfreeze", service)
        return f"{command} (as soon as it shows {service} STARTED on {self.node})"


def move_here(move: Migration) -> Tuple[str, ...]:
    """Migrate this node from OpenHA to our daemon; return the remaining manual steps, in order."""
    # Raises MigrationRefused or ConfigurationErrors if nothing was changed. Raises MigrationFailed otherwise;
    # its text says which daemon runs here, and what to type next.
    running = move.programs()
    ours_runs = is_locked(str(move.root.lock))
    plan = make_plan(move.source, move.root, move.node, openha_runs=bool(running))
    if running or not is_imported(move.root) or any(map(can_run, plan.programs)):
        if ours_runs:
            raise MoveRefused("our daemon runs here already: hbmgr status")
        _import(move, plan, running)
    else:
        _go_on(move, plan)
    try:
        return _unfreeze(move, plan)
    except HbError as error:
        what = "opensvc-hb runs here now, and what it took over is frozen still. Next:"
        raise MoveFailed(f"{error}\n{what} {move.command}") from error


def _import(move: Migration, plan: Plan, running: Programs) -> None:
    """Replace OpenHA with our daemon; OpenHA may be running, or stopped by an earlier call."""
    if plan.errors:
        if not running:  # the commands that the errors suggest need these programs
            switch_on(move.root, plan.programs)
        raise ConfigurationErrors(plan.errors)
    if not (move.root.hb / "key").exists():
        raise MoveRefused(
            f"{move.root.hb}/key does not exist: hbmgr keygen on one node, then copy the file to the other"
        )
    if plan.first:
        raise MoveRefused("\n".join((TOO_EARLY, *plan.first)))
    try:
        if running:
            end_openha(running, move.programs)
            move.tell("OpenHA's daemons have ended; the services run on")
        _take_over(move)
    except HbError as error:
        end_ours(move.root)
        switch_on(move.root, plan.programs)
        if not running:
            raise MoveFailed(_neither(move, error)) from error
        start_openha(move.root, move.source.init)
        raise MoveFailed(f"{error}\nso OpenHA runs here again, as before; then: {move.command}") from error


def _go_on(move: Migration, plan: Plan) -> None:
    """Complete an import that may have been interrupted, and start our daemon."""
    switch_off(move.root, plan.programs)
    try:
        start_ours(move)
    except HbError as error:
        raise MoveFailed(_neither(move, error)) from error


def _neither(move: Migration, error: HbError) -> str:
    back = f"chmod a+x {move.source.programs}/*; {move.source.init} restart"
    return (
        f"{error}\nneither OpenHA nor opensvc-hb runs here now; the services run on. Next: {move.command}\n"
        f"or back to OpenHA: {back}"
    )


def end_openha(running: Programs, programs: Callable[[], Programs]) -> None:
    """End OpenHA's daemons, as its own `kill` does: no service ends with them."""
    # Raises MigrationFailed if a daemon does not exit.
    deadline = time.monotonic() + END_LIMIT_S
    left: Programs = running
    while left:
        for pid, _ in left:
            try:
                os.kill(pid, signal.SIGTERM)
            except ProcessLookupError:
                continue
        if time.monotonic() >= deadline:
            pid, name = left[0]
            raise MoveFailed(f"OpenHA's {name} (process {pid}) does not end: see what it runs, then again")
        time.sleep(LOOK_S)  # no event reports the exit of another parent's child
        left = programs()


def _take_over(move: Migration) -> None:
    """Import the present states, and start our daemon."""
    plan = make_plan(move.source, move.root, move.node)
    if plan.errors:
        raise ConfigurationErrors(plan.errors)
    backup = write_plan(plan, move.root)
    move.tell(f"imported from {move.source.directory}{f'; what was there is in {backup}' if backup else ''}")
    for note in plan.notes:
        move.tell(f"note: {note}")
    wrong = check_files(move.root, move.node, with_machine=True).errors
    if wrong:  # systemd would only say that the daemon failed
        raise MoveFailed("\n".join(wrong))
    start_ours(move)


def start_ours(move: Migration) -> None:
    """Start and enable our daemon, and wait for its phase `running`; raises an HbError."""
    starter = DaemonStarter(move.root)
    if not is_locked(str(move.root.lock)):
        starter()
    await_daemon(starter, lambda message, _limit_s: move.ask(message))
    if has_unit(move.root):
        subprocess.run(["systemctl", "enable", UNIT], capture_output=True, check=False)
    move.tell("opensvc-hb runs")


def end_ours(place: Root) -> None:
    """Stop and disable our daemon; the services keep running."""
    if has_unit(place):
        subprocess.run(["systemctl", "disable", "--now", UNIT], capture_output=True, check=False)
    else:
        end_daemon(place)


def _unfreeze(move: Migration, plan: Plan) -> Tuple[str, ...]:
    """Wait until the peer is heard, then unfreeze the services that were not frozen in OpenHA."""
    names = others(plan, move.node)
    if not wait(lambda: all(_is_heard(move.status(), name) for name in names), HEARD_LIMIT_S):
        return (
            f"{' and '.join(names)}: not heard yet, so all is still frozen here: see hbmgr links",
            "then: hbmgr import --unfreeze",
        )
    unfrozen = unfreeze_imported(move.root, move.ask)
    move.tell(f"unfrozen: {', '.join(unfrozen.done) or 'nothing'}")
    status = move.status()
    frozen = [
        move.unfreeze_there(status, name, service.line.name)
        for service in plan.services
        if service.runs
        for name in service.line.nodes
        if name != move.node
        and status["services"][service.line.name]["instances"][name]["state"] == "FROZEN_STOP"
    ]
    steps = [*unfrozen.left, *frozen]
    later = [name for name in names if status["peers"][name]["runs_openha"]]
    steps += [f"on {name}: hbmgr migrate {move.source.directory}" for name in later]
    if not later:
        steps.append("both nodes run opensvc-hb: set protocol = native, see docs/migration.md")
    return tuple(steps)


def others(plan: Plan, node: str) -> Sequence[str]:
    """Return the other nodes of this node's services."""
    found: List[str] = []
    for service in plan.services:
        if service.is_ours:
            found += [name for name in service.line.nodes if name != node and name not in found]
    return found


def _is_heard(status: NodeStatus, node: str) -> bool:
    return node in status["peers"] and status["peers"][node]["liveness"] in ("alive", "one-way")


def wait(condition: Callable[[], bool], limit_s: float) -> bool:
    """Wait until a condition is true; return False after the time limit."""
    deadline = time.monotonic() + limit_s
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(LOOK_S)  # a command gets no events, so it polls
    return True

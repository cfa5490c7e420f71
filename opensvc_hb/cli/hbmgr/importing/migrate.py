"""hbmgr migrate: this node goes from OpenHA to our daemon in one step, and what runs goes on running.

The command refuses if, by OpenHA's local state files, the other node would start a second instance. Once
OpenHA's daemons have ended, this node sends no beats; if a later step fails, they are restarted with their
previous states. An interrupted command can be repeated: it resumes without importing again. The way back is
`migrate_back`.
"""

import contextlib
import os
import signal
import time
from collections.abc import Callable
from dataclasses import dataclass

from opensvc_hb.admin.errors import Refused
from opensvc_hb.agent.run_tool import run_systemctl
from opensvc_hb.cli.hbmgr.check.command import file_errors
from opensvc_hb.cli.hbmgr.importing.command import QueryDaemon, is_imported, unfreeze_imported, write_plan
from opensvc_hb.cli.hbmgr.importing.guardian import dismiss_guardian
from opensvc_hb.cli.hbmgr.importing.plan import ImportPlan, make_plan
from opensvc_hb.cli.hbmgr.importing.rehearsal import rehearsed
from opensvc_hb.cli.hbmgr.importing.source import OpenHaSetup
from opensvc_hb.cli.hbmgr.importing.switch import disable_openha, enable_openha, start_openha
from opensvc_hb.cli.openha.init import UNIT, DaemonStarter, await_daemon, has_systemd_unit
from opensvc_hb.cli.openha.wrapper import end_daemon
from opensvc_hb.client import is_locked
from opensvc_hb.daemon.openha.beside import Programs, has_executable_daemon, running_daemons
from opensvc_hb.errors import ConfigurationErrors, HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus

OPENHA_STOP_LIMIT_S = 60.0  # OpenHA's monitor daemon exits only after its running scripts have ended
PEER_WAIT_S = 60.0
WAIT_POLL_S = 0.1
FREEZE_FIRST_TEXT = (
    "the other node would start what runs here as soon as it does not hear this one; first freeze it:"
)


class MigrateFailed(HbError):
    """A migration step failed; the text says which daemon runs now, and what to do next."""


class PeerNotHeard(MigrateFailed):
    """Our daemon runs, but hears nothing of the other node; nothing was unfrozen."""


@dataclass(frozen=True)
class Migration:
    """The context shared by `migrate` and `migrate --back`."""

    source: OpenHaSetup  # the installation of OpenHA on this node
    root: Root
    node: str  # the name of this node
    query: QueryDaemon  # queries our daemon
    report: Callable[[str], None]  # shows a line of progress
    programs: Callable[[], Programs] = running_daemons

    @property
    def command(self) -> str:
        """Return the command line that moves this node, and continues an interrupted move."""
        return f"hbmgr migrate {self.source.directory}"

    def status(self) -> NodeStatus:
        answer = self.query({"request": "status"})
        if not answer.get("ok"):
            raise Refused(str(answer.get("error") or "the daemon does not say what it knows"))
        status: NodeStatus = answer["status"]
        return status

    def peer_command(self, status: NodeStatus, node: str, action: str, service: str) -> str:
        """Return a command as it is typed on another node, which runs OpenHA or our daemon."""
        with_openha = f"on {node}: {self.source.service_command} -A {service} {action}"
        if status["peers"][node]["runs_openha"]:
            return with_openha
        if not _is_heard(status, node):
            return f"{with_openha} (where opensvc-hb runs: hbmgr {action} {service})"
        return f"on {node}: hbmgr {action} {service}"

    def peer_unfreeze_step(self, status: NodeStatus, node: str, service: str) -> str:
        """Return the command that unfreezes a locally running service on a peer, and when it is safe."""
        command = self.peer_command(status, node, "unfreeze", service)
        return f"{command} (as soon as it shows {service} STARTED on {self.node})"


def migrate_from_openha(migration: Migration) -> tuple[str, ...]:
    """Migrate this node from OpenHA to our daemon; return the remaining manual steps, in order."""
    # Raises Refused or ConfigurationErrors if nothing was changed. Raises MigrateFailed otherwise;
    # its text says which daemon runs here, and what to type next.
    openha_processes = migration.programs()
    is_daemon_running = is_locked(str(migration.root.lock))
    plan = make_plan(migration.source, migration.root, migration.node, openha_runs=bool(openha_processes))
    if openha_processes or not is_imported(migration.root) or any(map(has_executable_daemon, plan.programs)):
        if is_daemon_running:
            raise Refused("our daemon runs here already: hbmgr status")
        _import_files(
            migration, rehearsed(plan, migration.root, migration.node, openha_processes), openha_processes
        )
    else:
        _resume_migration(migration, plan)
    try:
        return _unfreeze_services(migration, plan)
    except PeerNotHeard:
        raise
    except HbError as error:
        state_text = "opensvc-hb runs here now, and what it took over is frozen still. Next:"
        raise MigrateFailed(f"{error}\n{state_text} {migration.command}") from error


def _import_files(job: Migration, plan: ImportPlan, openha_processes: Programs) -> None:
    """Replace OpenHA with our daemon; OpenHA may be running, or stopped by an earlier call."""
    if plan.errors:
        if not openha_processes:  # the errors suggest OpenHA commands, so those must work
            enable_openha(job.root, plan.programs)
        raise ConfigurationErrors(plan.errors)
    if not (job.root.hb / "key").exists():
        raise Refused(
            f"{job.root.hb}/key does not exist: hbmgr keygen on one node, then copy the file to the other"
        )
    if plan.freeze_commands:
        raise Refused("\n".join((FREEZE_FIRST_TEXT, *plan.freeze_commands)))
    try:
        if openha_processes:
            stop_openha(openha_processes, job.programs)
            job.report("OpenHA's daemons have ended; the services run on")
        _import_and_start(job)
    except HbError as error:
        stop_daemon(job.root)
        try:
            if not is_locked(str(job.root.lock)):
                dismiss_guardian(job.root)
        except HbError as problem:  # OpenHA must start in any case
            job.report(str(problem))
        enable_openha(job.root, plan.programs)
        if not openha_processes:
            raise MigrateFailed(_neither_runs_text(job, error)) from error
        start_openha(job.root, job.source.init)
        raise MigrateFailed(f"{error}\nso OpenHA runs here again, as before; then: {job.command}") from error


def _resume_migration(migration: Migration, plan: ImportPlan) -> None:
    """Complete an import that may have been interrupted, and start our daemon."""
    disable_openha(migration.root, plan.programs)
    try:
        start_daemon(migration)
    except HbError as error:
        raise MigrateFailed(_neither_runs_text(migration, error)) from error


def _neither_runs_text(job: Migration, error: HbError) -> str:
    rollback_command = f"chmod a+x {job.source.programs}/*; {job.source.init} restart"
    return (
        f"{error}\nneither OpenHA nor opensvc-hb runs here now; the services run on. Next: {job.command}\n"
        f"or back to OpenHA: {rollback_command}"
    )


def stop_openha(openha_processes: Programs, list_programs: Callable[[], Programs]) -> None:
    """End OpenHA's daemons, as its own `kill` does: no service ends with them."""
    # Raises MigrateFailed if a daemon does not exit.
    deadline = time.monotonic() + OPENHA_STOP_LIMIT_S
    while openha_processes:
        for pid, _ in openha_processes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        if time.monotonic() >= deadline:
            pid, name = openha_processes[0]
            raise MigrateFailed(f"OpenHA's {name} (process {pid}) does not end: see what it runs, then again")
        time.sleep(WAIT_POLL_S)  # poll, because these processes are not our children
        openha_processes = list_programs()


def _import_and_start(job: Migration) -> None:
    """Import the present states, and start our daemon."""
    plan = make_plan(job.source, job.root, job.node)
    if plan.errors:
        raise ConfigurationErrors(plan.errors)
    backup = write_plan(plan, job.root)
    job.report(f"imported from {job.source.directory}{f'; what was there is in {backup}' if backup else ''}")
    for note in plan.notes:
        job.report(f"note: {note}")
    errors = file_errors(job.root, job.node, check_machine=True)
    if errors:  # report these now; systemd would only say that the daemon failed
        raise MigrateFailed("\n".join(errors))
    start_daemon(job)


def start_daemon(migration: Migration) -> None:
    """Enable and start our daemon, and wait until it is ready; raises an HbError."""
    has_unit = has_systemd_unit(migration.root)
    if has_unit:  # first, because a new daemon checks at once whether the next boot would start it
        run_systemctl("enable", UNIT)
    daemon_starter = DaemonStarter(migration.root)
    try:
        if not is_locked(str(migration.root.lock)):
            daemon_starter()
        await_daemon(daemon_starter, lambda message, _limit_s: migration.query(message))
    except HbError:
        if has_unit and not is_locked(str(migration.root.lock)):  # the operator may now return to OpenHA
            run_systemctl("disable", UNIT)
        raise
    migration.report("opensvc-hb runs")


def stop_daemon(root: Root) -> None:
    """Stop and disable our daemon; the services keep running."""
    if has_systemd_unit(root):
        run_systemctl("disable", "--now", UNIT)
    else:
        end_daemon(root)


def _unfreeze_services(migration: Migration, plan: ImportPlan) -> tuple[str, ...]:
    """Wait until the peer is heard, then unfreeze the services that were not frozen in OpenHA."""
    nodes: list[str] = []
    for service in plan.services:
        if service.is_ours:
            nodes += service.line.nodes
    peer_names = [name for name in dict.fromkeys(nodes) if name != migration.node]
    if not wait_until(lambda: all(_is_heard(migration.status(), name) for name in peer_names), PEER_WAIT_S):
        raise PeerNotHeard(f"our daemon has not heard {' and '.join(peer_names)} within {PEER_WAIT_S:g} s")
    unfreeze_result = unfreeze_imported(migration.root, migration.query)
    migration.report(f"unfrozen: {', '.join(unfreeze_result.unfrozen) or 'nothing'}")
    status = migration.status()
    manual_steps = [*unfreeze_result.skipped, *_peer_unfreeze_steps(migration, plan, status)]
    openha_peers = [name for name in peer_names if status["peers"][name]["runs_openha"]]
    manual_steps += [f"on {name}: hbmgr migrate {migration.source.directory}" for name in openha_peers]
    if not openha_peers:
        manual_steps.append("both nodes run opensvc-hb: set protocol = native, see docs/2-setup/openha.md")
    return tuple(manual_steps)


def _peer_unfreeze_steps(migration: Migration, plan: ImportPlan, status: NodeStatus) -> list[str]:
    """Return a step for each peer on which a service that runs here is frozen."""
    steps = []
    for service in plan.services:
        if not service.runs:
            continue
        name = service.line.name
        peers = [node for node in service.line.nodes if node != migration.node]
        for peer in peers:
            if status["services"][name]["instances"][peer]["state"] == "FROZEN_STOP":
                steps.append(migration.peer_unfreeze_step(status, peer, name))
    return steps


def _is_heard(status: NodeStatus, node: str) -> bool:
    return node in status["peers"] and status["peers"][node]["liveness"] in ("alive", "one-way")

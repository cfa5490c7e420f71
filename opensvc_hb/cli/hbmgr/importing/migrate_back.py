"""hbmgr migrate --back: OpenHA takes this node back in one step, and what runs goes on running.

The other node may run either program. It must have frozen the services that run here, or it would start them
while this node sends no beats. The states are written to OpenHA's state files. Services that do not run here
begin frozen, so OpenHA starts nothing before it has heard the other node.

An interrupted command can be repeated. If OpenHA does not run yet, our daemon, which knows the services'
states, is restarted, and all steps are done from the beginning.
"""

from collections.abc import Mapping, Sequence

from opensvc_hb.admin.errors import Refused
from opensvc_hb.agent.run_tool import run_systemctl
from opensvc_hb.cli.hbmgr.importing import migrate
from opensvc_hb.cli.hbmgr.importing.command import give_order, is_as_imported, stopped_at_import
from opensvc_hb.cli.hbmgr.importing.guardian import dismiss_guardian
from opensvc_hb.cli.hbmgr.importing.migrate import MigrateFailed, Migration, start_daemon
from opensvc_hb.cli.hbmgr.importing.plan import directories_of_programs
from opensvc_hb.cli.hbmgr.importing.rehearsal import (
    WITH_STOPPED_SERVICES,
    shared_memory_sizes,
    version_objection,
)
from opensvc_hb.cli.hbmgr.importing.source import read_state
from opensvc_hb.cli.hbmgr.importing.switch import UNIT, disable_openha, enable_openha, start_openha
from opensvc_hb.client import is_locked
from opensvc_hb.core.model.config import Protocol
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.daemon.openha.beside import MONITOR, Programs
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.kernel_files import is_run_by_systemd
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.status_types import UP, NodeStatus

OPENHA_MONITOR_LIMIT_S = 10.0
SHARED_MEMORY_LIMIT_S = 10.0  # OpenHA's monitor makes its shared memory just after its start
_BACK_WITH_STOPPED_SERVICES = 'to return with stopped services, see "Back" in docs/2-setup/openha.md'
STOPPED_STATES = ("STOPPED", "FROZEN_STOP")
# The numbers by which OpenHA's state files represent these states.
OPENHA_STATE_NUMBERS: Mapping[State, int] = {State.STOPPED: 0, State.STARTED: 2, State.FROZEN_STOP: 6}


def migrate_or_return(job: Migration) -> tuple[str, ...]:
    """Migrate this node to our daemon, and back to OpenHA if that daemon does not hear the other node."""
    is_repeated = is_locked(str(job.root.lock))  # the migration may have succeeded long ago
    try:
        return migrate.migrate_from_openha(job)
    except migrate.PeerNotHeard as error:
        advice = f"unfreeze nothing here: see hbmgr links, or return to OpenHA: {job.command} --back"
        if is_repeated:
            raise MigrateFailed(f"{error}; {advice}") from error
        job.report(f"{error}: this node returns to OpenHA")
        try:
            steps = migrate_to_openha(job)
        except Refused as refusal:
            raise MigrateFailed(f"{refusal}\nopensvc-hb still runs here; {advice}") from error
        lines = [
            f"{error}, so OpenHA runs here again",
            *steps,
            f"check the key and the firewall; for an OpenHA before 0.4.4, {WITH_STOPPED_SERVICES}",
        ]
        raise MigrateFailed("\n".join(lines)) from error


def migrate_to_openha(job: Migration) -> tuple[str, ...]:
    """Migrate this node from our daemon back to OpenHA; return the remaining manual steps, in order."""
    # Raises Refused if nothing was changed, MigrateFailed if our daemon keeps running.
    _require_usable_openha(job)
    if not is_locked(str(job.root.lock)):
        openha_processes = job.programs()
        if MONITOR in (name for _, name in openha_processes):
            return _remaining_steps(job)
        _restart_after_interruption(job, openha_processes)
    status = job.status()
    local_states = _local_states(job, status)
    _refuse_if_unsafe(job, status, local_states)
    running_names = [name for name, state in local_states.items() if state in UP]
    _end_our_daemon(job, running_names)
    in_openha = _services_in_openha(job, status)
    old_mtimes = _hand_over(job, status, local_states, in_openha)
    _undo_unless_version_fits(job, status)
    if is_run_by_systemd(job.root.top):  # somebody may have disabled OpenHA's unit
        run_systemctl("enable", UNIT)
    job.report("OpenHA runs")
    stopped_names = [name for name in _names_to_unfreeze(job, status, local_states) if name in in_openha]
    steps = [job.peer_unfreeze_step(status, other_node(job, status, name), name) for name in running_names]
    return (*steps, *_unfreeze_services(job, status, stopped_names, old_mtimes))


def _require_usable_openha(job: Migration) -> None:
    settings = read_settings(job.root.hb, job.root.shares_machine)
    if settings.protocol is Protocol.NATIVE:
        raise Refused(
            "protocol = native: OpenHA would not be understood, and each node would take the other for dead. "
            "First hbmgr hold SVC for each service, then on both nodes set protocol = both in hb.conf, "
            "hbmgr reload --force"
        )
    if not directories_of_programs(job.source, job.root) or not job.source.init.exists():
        raise Refused(f"OpenHA is not installed here ({job.source.init}): install its package first")


def _restart_after_interruption(job: Migration, openha_processes: Programs) -> None:
    """End what is left of OpenHA, and start our daemon, which knows the services' states."""
    job.report(
        "neither OpenHA nor opensvc-hb runs here: our daemon is started first, to find out which services run"
    )
    migrate.stop_openha(openha_processes, job.programs)
    _restore_our_daemon(job)
    wait_until(lambda: not _silent_peers(job.status()), migrate.PEER_WAIT_S)


def _local_states(job: Migration, status: NodeStatus) -> dict[str, str]:
    return {
        name: service["instances"][job.node]["state"]
        for name, service in status["services"].items()
        if job.node in service["nodes"]
    }


def _end_our_daemon(job: Migration, running_names: list[str]) -> None:
    """Freeze the running services, so that they outlive our daemon, and end it."""
    for name in running_names:
        refusal = give_order(job.query, "freeze-start", [name], "this node goes back to OpenHA")
        if refusal:
            raise Refused(refusal)
    migrate.stop_daemon(job.root)
    if is_locked(str(job.root.lock)):
        raise MigrateFailed("our daemon does not end: see its log, then again")
    job.report("opensvc-hb has ended; the services run on")


def _hand_over(
    job: Migration, status: NodeStatus, local_states: Mapping[str, str], in_openha: set[str]
) -> dict[str, int]:
    """Write the states and start OpenHA, or else our daemon again; return each `_peer_mtime` before that."""
    try:
        if _silent_peers(status):
            dismiss_guardian(job.root)
        for name in in_openha.intersection(local_states):
            _write_state(job, name, State.STARTED if local_states[name] in UP else State.FROZEN_STOP)
        old_mtimes = {name: _peer_mtime(job, status, name) for name in in_openha}
        _run_openha(job)
    except (HbError, OSError) as error:
        _restore_our_daemon(job)
        heading = "so our daemon runs here again, and what runs is frozen: hbmgr unfreeze SVC; or once more:"
        raise MigrateFailed(f"{error}\n{heading} {job.command} --back") from error
    return old_mtimes


def _run_openha(job: Migration) -> None:
    """Start OpenHA, and wait until its monitor runs."""
    enable_openha(job.root, directories_of_programs(job.source, job.root))
    start_openha(job.root, job.source.init)
    if not wait_until(lambda: MONITOR in (name for _, name in job.programs()), OPENHA_MONITOR_LIMIT_S):
        raise MigrateFailed(f"OpenHA's {MONITOR} does not run after '{job.source.init} restart': see syslog")


def _undo_unless_version_fits(job: Migration, status: NodeStatus) -> None:
    """Only a running OpenHA shows its version. It has started nothing: the stopped services are frozen."""
    wait_until(lambda: bool(shared_memory_sizes(job.programs())), SHARED_MEMORY_LIMIT_S)
    objection = version_objection(job.programs())
    if not objection:
        return
    migrate.stop_openha(job.programs(), job.programs)
    _restore_our_daemon(job)
    advice = "unfreeze nothing while the other node is not heard" if _silent_peers(status) else "hbmgr on SVC"
    outcome = f"so our daemon runs here again, and what runs is frozen: {advice}"
    raise MigrateFailed(f"{objection}\n{outcome}\n{_BACK_WITH_STOPPED_SERVICES}")


def _restore_our_daemon(migration: Migration) -> None:
    """Disable OpenHA's programs, and start our daemon again."""
    disable_openha(migration.root, directories_of_programs(migration.source, migration.root))
    try:
        start_daemon(migration)
    except HbError as error:
        state_text = "neither OpenHA nor opensvc-hb runs here now; the services run on. Next:"
        raise MigrateFailed(f"{error}\n{state_text} {migration.command} --back") from error


def _remaining_steps(migration: Migration) -> tuple[str, ...]:
    """Return the remaining unfreeze steps if OpenHA already runs, such as after an interrupted call."""
    migration.report("OpenHA runs here already")
    manual_steps: list[str] = []
    for columns in map(str.split, _openha_service_lines(migration)):
        name = columns[0]
        command = f"{migration.source.service_command} -A {name} unfreeze"
        for node in columns[2:4]:
            if read_state(migration.source, name, node) is not State.FROZEN_STOP:
                continue
            if node == migration.node:
                manual_steps.append(f"{name} is frozen here: look, then {command}")
            else:
                manual_steps.append(f"on {node}: {command} (where opensvc-hb runs: hbmgr unfreeze {name})")
    objection = version_objection(migration.programs())  # the interrupted call may not have looked yet
    if manual_steps and objection:
        advice = "unfreeze nothing while the other node runs opensvc-hb"
        raise Refused(f"{objection}: {advice}\n{_BACK_WITH_STOPPED_SERVICES}")
    return tuple(manual_steps)


def _services_in_openha(migration: Migration, status: NodeStatus) -> set[str]:
    """Return our multi-node services that the first column of OpenHA's services file also names."""
    listed = {line.split()[0] for line in _openha_service_lines(migration)}
    return {name for name in listed.intersection(status["services"]) if status["services"][name]["nodes"][1:]}


def _openha_service_lines(migration: Migration) -> list[str]:
    lines = migration.source.services.read_text(encoding="utf-8", errors="replace").splitlines()
    return [line for line in lines if line.strip()]


def other_node(migration: Migration, status: NodeStatus, name: str) -> str:
    return next(str(node) for node in status["services"][name]["nodes"] if node != migration.node)


def _silent_peers(status: NodeStatus) -> list[str]:
    return [name for name, peer in status["peers"].items() if peer["liveness"] != "alive"]


def _refuse_if_unsafe(job: Migration, status: NodeStatus, local_states: Mapping[str, str]) -> None:
    """Raise Refused if a service could run twice, or on no node, during the migration."""
    silent = _silent_peers(status)
    # The import has found the running services frozen on the other node, and no step since has said to thaw.
    if silent and not is_as_imported(job.root, local_states):
        raise Refused(f"{', '.join(silent)} is not heard: what it would do is unknown: hbmgr links")
    openha_names = _services_in_openha(job, status)
    problems: list[str] = []
    freeze_steps: list[str] = []
    for name, state in local_states.items():
        if state not in UP and state not in STOPPED_STATES:
            problems.append(f"{name} is {state} here: have it run or stopped first (hbmgr status)")
        elif name not in openha_names and state in UP:
            problems.append(f"{name} is not in {job.source.services}: add it there, or stop it here first")
        elif state in UP and not silent:
            peer_node = other_node(job, status, name)
            if status["services"][name]["instances"][peer_node]["state"] != "FROZEN_STOP":
                freeze_steps.append(job.peer_command(status, peer_node, "freeze-stop", name))
    if problems:
        raise Refused("\n".join(problems))
    if freeze_steps:
        raise Refused("\n".join((migrate.FREEZE_FIRST_TEXT, *freeze_steps)))


def _write_state(migration: Migration, name: str, state: State) -> None:
    path = migration.source.state_file(name, migration.node)
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, f"{OPENHA_STATE_NUMBERS[state]}\0".encode(), 0o644)


def _peer_mtime(migration: Migration, status: NodeStatus, name: str) -> int:
    """Return when OpenHA last recorded a report from the other node, 0 for never."""
    path = migration.source.state_file(name, other_node(migration, status, name))
    return path.stat().st_mtime_ns if path.exists() else 0


def _names_to_unfreeze(job: Migration, status: NodeStatus, local_states: Mapping[str, str]) -> list[str]:
    """Return the stopped services that only a migration has frozen, and no operator."""
    if _silent_peers(status):  # only the import has frozen these
        imported = stopped_at_import(job.root)
        return [name for name, state in local_states.items() if name in imported and state not in UP]
    return [name for name, state in local_states.items() if state == "STOPPED"]


def _unfreeze_services(
    job: Migration, status: NodeStatus, stopped_names: Sequence[str], mtimes: Mapping[str, int]
) -> tuple[str, ...]:
    """Unfreeze the `stopped_names` services in OpenHA once the peer runs them; return the manual steps."""

    def runs_on_peer(name: str) -> bool:
        state = read_state(job.source, name, other_node(job, status, name))
        return _peer_mtime(job, status, name) != mtimes[name] and state in (State.STARTED, State.START_READY)

    wait_until(lambda: all(map(runs_on_peer, stopped_names)), migrate.PEER_WAIT_S)
    manual_steps = []
    for name in stopped_names:
        if runs_on_peer(name):
            _write_state(job, name, State.STOPPED)
            job.report(f"{name}: unfrozen here")
        else:
            peer = other_node(job, status, name)
            command = f"{job.source.service_command} -A {name} unfreeze"
            step = f"{name} is frozen here, and not heard to run on {peer}: look, then {command}"
            manual_steps.append(step)
    return tuple(manual_steps)

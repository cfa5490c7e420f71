"""hbmgr import: converts an OpenHA installation on this node to ours, while its services keep running.

Everything is checked and shown first. Then the existing files are backed up, each file is replaced as a
whole, and each service that only scripts drive is flagged as started here or not, by its state file. Nothing
is started, stopped or announced.

The daemon, which has never seen these services, begins with all of them frozen. A service that is flagged, or
found up by the agent, is FROZEN_START, which keeps the other node from starting it; all others are
FROZEN_STOP. `import --unfreeze` unfreezes those that were not frozen in OpenHA, once the daemon runs and
hears the other node. Last, OpenHA's programs are disabled, so that none competes with the daemon.

Refused while OpenHA's daemons run here (the states could change after we read them), and while ours does.
"""

import contextlib
import json
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from opensvc_hb.admin.errors import Refused
from opensvc_hb.cli.hbmgr.asking import print_json
from opensvc_hb.cli.hbmgr.importing.plan import ImportPlan, PlannedFile, make_plan
from opensvc_hb.cli.hbmgr.importing.rehearsal import for_dry_run
from opensvc_hb.cli.hbmgr.importing.services import PlannedService
from opensvc_hb.cli.hbmgr.importing.source import find_openha_setup
from opensvc_hb.cli.hbmgr.importing.switch import disable_openha
from opensvc_hb.client import is_locked
from opensvc_hb.core.model.events import StoredInstance
from opensvc_hb.core.model.node_state import Phase
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.openha.beside import Programs
from opensvc_hb.daemon.store.spare import STORE_NAME, SpareStore
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus

RECORD_NAME = "hb.imported"  # this file in `var/lib/opensvc` has the imported states, for `--unfreeze`
STATES_FILE_VERSION = 1
CHECKED_WITHIN_S = 60.0  # how long we wait for a new daemon to finish probing its services
DAEMON_POLL_S = 0.1

QueryDaemon = Callable[[Mapping[str, object]], Mapping[str, Any]]  # sends one request to the daemon


@dataclass(frozen=True)
class UnfreezeResult:
    """The result of `--unfreeze`."""

    unfrozen: tuple[str, ...]  # the cluster names of the services that were unfrozen
    skipped: tuple[str, ...]  # one line for each service that stays as it is, and why


def run_import(
    openha_dir: Path, root: Root, node: str, programs: Callable[[], Programs], dry_run: bool, is_json: bool
) -> ExitCode:
    """Import an installation, or show the plan; print the result and return the exit code."""
    # Raises NotOpenHA, Refused, ConfigurationError, WriteError.
    try:
        openha = find_openha_setup(openha_dir, root, os.environ)
        openha_processes = programs()
        plan = make_plan(openha, root, node, openha_runs=bool(openha_processes))
        if dry_run:
            plan = for_dry_run(plan, root, node, openha_processes)
        else:
            refuse_while_running(root, openha_processes, plan)
    except OSError as error:
        path = str(error.filename or openha_dir)
        raise ConfigurationError(path, 0, "", f"cannot be read: {error.strerror}: try as root") from error
    will_write = not dry_run and not plan.errors
    backup_dir = write_plan(plan, root) if will_write else None
    if is_json:
        print_json(plan_document(plan, root, backup_dir, will_write))
    else:
        print(plan_text(plan, root, backup_dir, will_write), end="", flush=True)
        for plan_error in plan.errors:
            print(plan_error, file=sys.stderr)
        if plan.errors:
            print("nothing was written: fix these, then import again", file=sys.stderr)
    return ExitCode.CONFIGURATION if plan.errors else ExitCode.DONE


def unfreeze(root: Root, ask_daemon: QueryDaemon, is_json: bool) -> ExitCode:
    """Unfreeze imported services that were not frozen in OpenHA; print them, return the exit code."""
    unfreeze_result = unfreeze_imported(root, ask_daemon)
    if is_json:
        print_json({"ok": True, "unfrozen": unfreeze_result.unfrozen, "left": unfreeze_result.skipped})
    else:
        lines = [*(f"{name}: unfrozen" for name in unfreeze_result.unfrozen), *unfreeze_result.skipped]
        print("\n".join(lines) or "nothing was left to unfreeze")
    return ExitCode.DONE


def give_order(ask_daemon: QueryDaemon, verb: str, services: list[str], reason: str) -> str:
    """Give the daemon a command; return its refusal, "" on success."""
    order = {"request": "command", "verb": verb, "services": services, "force": False, "reason": reason}
    answer = ask_daemon(order)
    return "" if answer.get("ok") else str(answer.get("error") or answer.get("text") or "the daemon refused")


def refuse_while_running(root: Root, programs: Programs, plan: ImportPlan) -> None:
    """Raise Refused while OpenHA's daemons, or ours, run on this node."""
    if programs:
        pid, name = programs[0]
        more_count_text = f" and {len(programs) - 1} more" if len(programs) > 1 else ""
        remedy = f"end its daemons, not its services, with '{plan.source.kill_command}', then import at once"
        if plan.freeze_commands:
            message = (
                "the other node would start these services when this one falls silent; first freeze them:"
            )
            remedy = "\n".join((message, *plan.freeze_commands))
        raise Refused(f"OpenHA runs here ({name}, process {pid}{more_count_text}): {remedy}")
    if is_locked(str(root.lock)):
        remedy = "systemctl stop opensvc-hb first; the services go on running"
        raise Refused(f"our daemon runs here: {remedy}")


def write_plan(plan: ImportPlan, root: Root) -> Path | None:
    """Carry out a plan that has no errors; return the backup directory, None if no file was replaced."""
    # Raises ConfigurationError or WriteError if a file cannot be written; earlier files stay written.
    assert not plan.errors, "a plan with errors is shown, not written"
    with _as_configuration_error(root.hb):
        root.hb.mkdir(parents=True, exist_ok=True)
        root.var.mkdir(parents=True, exist_ok=True)
    backup_dir = _back_up_files(plan, root)
    # Write the started flags first, so that a daemon that starts now sees which services are running.
    for service in plan.services:
        if service.is_ours:
            _set_started_flag(root, service)
    _reset_stored_states(root, len(plan.services))
    states = {service.line.name: service.state.name for service in plan.services if service.state is not None}
    _save(root, states)
    for file in plan.files:
        if file.change != "unchanged":
            replace_file(Path(os.path.realpath(file.path)), file.content, 0o644)
    disable_openha(root, plan.programs)
    return backup_dir


def _reset_stored_states(root: Root, service_count: int) -> None:
    """Reset the stored states of an earlier daemon to FROZEN_STOP, so that all services are probed."""
    # The stored states are stale, as OpenHA has run since. We keep the counters that other nodes rely on.
    path = root.var / STORE_NAME
    if not path.exists():
        return
    state_store = SpareStore(path, root.run / STORE_NAME, service_count)
    try:
        stored_state = state_store.read()
        reset_instances = {
            name: StoredInstance(State.FROZEN_STOP, stored.state_sequence, stored.epoch, stored.highest_epoch)
            for name, stored in stored_state.instances.items()
        }
        state_store.write(replace(stored_state, instances=reset_instances))
    finally:
        state_store.close()


def _set_started_flag(root: Root, service: PlannedService) -> None:
    """Set or remove a service's started flag according to its state in OpenHA."""
    # For an agent's service we never clear the flag: the agent's resource status shows that it is stopped.
    path = started_flag.flag_path(root, service.svcname)
    if service.runs:
        started_flag.set_started(root, service.svcname)
        if not started_flag.is_started(root, service.svcname):
            message = f"cannot be written: {service.line.name}, which runs here, would be taken for stopped"
            raise ConfigurationError(str(path), 0, "", message)
    elif service.agent is None:
        with _as_configuration_error(path):
            started_flag.clear_started(root, service.svcname)


@contextlib.contextmanager
def _as_configuration_error(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be made or changed: {error.strerror}") from error


def _back_up_files(plan: ImportPlan, root: Root) -> Path | None:
    """Copy the files that will be replaced into a new backup directory, and return its path."""
    replaced_files = [file for file in plan.files if file.change == "replaced" and file.before is not None]
    if not replaced_files:
        return None
    folder_name = f"before-import-{time.strftime('%Y%m%d-%H%M%S')}"
    with _as_configuration_error(root.hb / folder_name):
        backup_dir = root.hb / folder_name
        backup_number = 1
        while backup_dir.exists():
            backup_number += 1
            backup_dir = root.hb / f"{folder_name}-{backup_number}"
        backup_dir.mkdir(mode=0o755)
    for file in replaced_files:
        replace_file(backup_dir / file.path.name, file.before or b"", 0o644)
    return backup_dir


def unfreeze_imported(root: Root, ask_daemon: QueryDaemon) -> UnfreezeResult:
    """Unfreeze the services that were not frozen in OpenHA and have not changed state since."""
    # Raises HbError if there is no record. Raises Refused if a peer is not heard, because this
    # node would start its STOPPED services at once.
    states = _read_saved_states(root)
    status = _verified_status(ask_daemon)
    silent = [node for node, peer in status["peers"].items() if peer["liveness"] not in ("alive", "one-way")]
    if silent:
        raise Refused(
            f"{', '.join(silent)} is not heard: nothing was unfrozen, since this node would start what runs "
            "there; see hbmgr links, then again"
        )
    instances = ask_daemon({"request": "instances"})["instances"]
    to_thaw: list[str] = []
    skip_reasons: list[str] = []
    for name, state in states.items():
        actual_state = instances.get(name, {}).get("state")
        frozen_state = {"STARTED": "FROZEN_START", "STOPPED": "FROZEN_STOP"}.get(state)
        if frozen_state is None:
            skip_reasons.append(f"{name}: was {state} in OpenHA: look, then hbmgr unfreeze {name}")
        elif actual_state == frozen_state:
            to_thaw.append(name)
        elif actual_state is None:
            skip_reasons.append(f"{name}: the daemon does not care for it: see hbmgr status")
        elif actual_state != state:
            change_text = f"was {state} in OpenHA, and is {actual_state} now"
            skip_reasons.append(f"{name}: {change_text}: look, then hbmgr unfreeze {name}")
    reason = "imported from OpenHA, where it was not frozen"
    if to_thaw:
        refusal = give_order(ask_daemon, "unfreeze", to_thaw, reason)
        if refusal:
            raise Refused(refusal)
    thawed_names = [name for name, state in states.items() if instances.get(name, {}).get("state") == state]
    if to_thaw or thawed_names:  # forget these, so that a rerun cannot undo an operator's later freeze
        _save(root, {name: state for name, state in states.items() if name not in (*to_thaw, *thawed_names)})
    return UnfreezeResult(tuple(to_thaw), tuple(skip_reasons))


def _verified_status(ask_daemon: QueryDaemon) -> NodeStatus:
    """Wait until the daemon has checked what runs here, and return its status."""
    deadline = time.monotonic() + CHECKED_WITHIN_S
    while True:
        status: NodeStatus | None = ask_daemon({"request": "status"}).get("status")
        if status is not None and status["phase"] != Phase.VERIFYING.value:
            return status
        if time.monotonic() >= deadline:
            raise Refused("the daemon has not checked yet what runs here: see hbmgr status, then again")
        time.sleep(DAEMON_POLL_S)


def is_imported(root: Root) -> bool:
    return (root.var / RECORD_NAME).exists()


def is_as_imported(root: Root, local_states: Mapping[str, str]) -> bool:
    """Tell whether all is frozen here, and each service that runs has been so since the import."""
    if not is_imported(root) or not set(local_states.values()) <= {"FROZEN_START", "FROZEN_STOP"}:
        return False
    saved_states = _read_saved_states(root)
    return all(name in saved_states for name, state in local_states.items() if state == "FROZEN_START")


def stopped_at_import(root: Root) -> set[str]:
    return {name for name, state in _read_saved_states(root).items() if state == "STOPPED"}


def _save(root: Root, states: Mapping[str, str]) -> None:
    """Record the OpenHA state of each imported service that has not been unfrozen yet."""
    record = {"version": STATES_FILE_VERSION, "states": states}
    replace_file(root.var / RECORD_NAME, json.dumps(record, indent=4, sort_keys=True).encode() + b"\n", 0o644)


def _read_saved_states(root: Root) -> Mapping[str, str]:
    path = root.var / RECORD_NAME
    try:
        return dict(json.loads(path.read_bytes())["states"])
    except FileNotFoundError:
        raise HbError(f"{path}: nothing was imported on this node: hbmgr import DIR first") from None
    except (OSError, ValueError, KeyError, TypeError) as error:
        message = f"cannot be read: {error}; unfreeze by hand: hbmgr unfreeze SVC"
        raise ConfigurationError(str(path), 0, "", message) from error


def next_steps(plan: ImportPlan, root: Root) -> list[str]:
    """Return the manual steps that follow an import, in order."""
    keygen_step = "once for the cluster: hbmgr keygen; copy /etc/opensvc/hb/key to the other node"
    unfreeze_command = f"{plan.source.service_command} -A SVC unfreeze"
    return [
        *([] if (root.hb / "key").exists() else [keygen_step]),
        "hbmgr check",
        "systemctl enable --now opensvc-hb",
        "hbmgr links: wait until the other node is heard",
        "hbmgr import --unfreeze",
        f"on the other node: unfreeze what was frozen there for this ({unfreeze_command})",
    ]


def _state_forecast(service: PlannedService) -> str:
    """Describe a service's state in OpenHA, and the state in which our daemon will begin."""
    if not service.is_ours:
        return "not this node's"
    state = service.state.name if service.state is not None else "not known"
    if service.agent is not None:
        return f"{state} here, the daemon asks the agent: up is FROZEN_START, down FROZEN_STOP"
    return f"{state} here, the daemon begins with {'FROZEN_START' if service.runs else 'FROZEN_STOP'}"


def _preview_lines(file: PlannedFile) -> list[str]:
    """Return the lines of a file without unchanged comments."""
    old_lines = {line.strip() for line in (file.before or b"").decode("utf-8", "replace").splitlines()}
    lines = file.content.decode("utf-8", "replace").splitlines()
    return [line for line in lines if not (line.strip()[:1] in ("", "#") and line.strip() in old_lines)]


def plan_document(plan: ImportPlan, root: Root, backup: Path | None, is_written: bool) -> dict[str, object]:
    """Return what an import would do, or did, as JSON."""
    openha = plan.source
    return {
        "ok": not plan.errors,
        "written": is_written,
        "backup": None if backup is None else str(backup),
        "source": {
            "directory": str(openha.directory),
            "layout": openha.layout.name.lower(),
            "nodes": str(openha.nodes),
            "monitor": str(openha.monitor),
            "services": str(openha.services),
            "states": str(openha.states),
            "tunables": None if openha.tunables_path is None else str(openha.tunables_path),
        },
        "files": [
            {"path": str(file.path), "change": file.change, "content": file.content.decode(errors="replace")}
            for file in plan.files
        ],
        "services": {
            service.line.name: {
                "agent": service.agent,
                "script": service.line.script,
                "check_script": service.line.check_script,
                "nodes": list(service.line.nodes),
                "ours": service.is_ours,
                "state": None if service.state is None else service.state.name,
                "counted_as_running": service.runs,
            }
            for service in plan.services
        },
        "switched_off": [str(directory) for directory in plan.programs],
        "notes": list(plan.notes),
        "errors": [str(error) for error in plan.errors],
        "next": next_steps(plan, root),
    }


def plan_text(plan: ImportPlan, root: Root, backup_dir: Path | None, is_written: bool) -> str:
    """Return the plan as text, without its errors, which are printed elsewhere."""
    openha = plan.source
    lines = [f"reads {openha.directory}, {openha.layout.value}"]
    lines += [f"    {path}" for path in (openha.nodes, openha.monitor, openha.services, openha.states)]
    if openha.tunables_path is not None:
        lines.append(f"    {openha.tunables_path}")
    note_lines = [f"note: {note}" for note in plan.notes]
    if plan.errors:
        return "\n".join(lines + note_lines) + "\n"
    for file in plan.files:
        verb = "wrote" if is_written and file.change != "unchanged" else "would write"
        lines.append(f"{verb} {file.path} ({file.change})")
        if file.change != "unchanged":
            lines += [f"    {line}" for line in _preview_lines(file)]
    if backup_dir is not None:
        lines.append(f"backup of what was replaced: {backup_dir}")
    for service in plan.services:
        line = service.line
        driver_text = f"script {line.script}" if service.agent is None else f"agent's service {service.agent}"
        lines.append(f"service {line.name}: {line.primary}, then {line.secondary}; {driver_text}")
        lines.append(f"    {_state_forecast(service)}")
    for directory in plan.programs:
        verb = "switched off" if is_written else "would switch off"
        lines.append(f"{verb} the programs of OpenHA in {directory}: on again by chmod a+x {directory}/*")
    lines += note_lines
    lines.append("next:" if is_written else "nothing was written; without --dry-run, and then:")
    lines += [f"    {number}. {step}" for number, step in enumerate(next_steps(plan, root), start=1)]
    return "\n".join(lines) + "\n"

"""hbmgr: see and steer the heartbeat of this node.

Carries out the command that `arguments` has parsed: queries the daemon (or reads a file), prints, and turns
an error into one line and an exit code. Only the daemon holds the cluster's state.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
from functools import partial
from importlib import import_module
from typing import Any, ContextManager, Iterator, Mapping, NoReturn, Optional, Sequence

from opensvc_hb.cli.command_end import run_and_exit
from opensvc_hb.cli.hbmgr.arguments import CommandHandler, make_parser, reorder_arguments
from opensvc_hb.cli.hbmgr.asking import (
    COMMAND_LIMIT_S,
    NoCluster,
    WrongInvocation,
    is_unconfigured,
    print_json,
    print_result,
    print_text,
    query,
    query_daemon,
    require_current_daemon,
    send_order,
    service_names,
)
from opensvc_hb.cli.hbmgr.history.events import show_events
from opensvc_hb.cli.hbmgr.keygen import make_key
from opensvc_hb.cli.hbmgr.status.command import show_links, show_metrics, show_status
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root, node_name, root
from opensvc_hb.parsing.printable import sanitize

# These commands fail at once on an unconfigured node, instead of complaining about each missing file.
_CLUSTER_COMMANDS = ("add", "check", "guard", "remove")
_STOP_VERBS = ("off", "stop", "freeze-stop")


def main(argv: Optional[Sequence[str]] = None) -> NoReturn:
    args = sys.argv[1:] if argv is None else argv
    run_and_exit("hbmgr", lambda: int(run(args)), int(ExitCode.FAILED), lambda error: int(error.exit_code))


def run(argv: Sequence[str]) -> ExitCode:
    """Run one command; return its exit code or raise an HbError."""
    parser = make_parser(HANDLERS)
    if not argv:
        print(parser.daily_help())
        return ExitCode.USAGE
    with _usage_as_json(argv):
        options = parser.parse_args(reorder_arguments(argv, parser.texts))
    node_root = root()
    if options.command in _CLUSTER_COMMANDS and options.format != "json" and is_unconfigured(node_root):
        raise NoCluster
    if options.run in (_run_verb, _run_leave, _run_standby):
        os.chdir("/")  # the working directory would keep a service's file system busy
    exit_code: ExitCode = options.run(options, node_root)
    return exit_code


@contextlib.contextmanager
def _usage_as_json(argv: Sequence[str]) -> Iterator[None]:
    """Print a document for a wrong command line, too, if the command promises one for each error."""
    try:
        yield
    except SystemExit as system_exit:
        has_json_errors = {"add", "remove", "drill", "setup"} & set(argv[:1])
        if system_exit.code and has_json_errors and {"json", "--format=json"} & set(argv):
            reason = "the command line is wrong: standard error says how"
            print_json({"ok": False, "code": system_exit.code, "changed": False, "error": reason})
        raise


def import_and_run(module: str, function: str, options: argparse.Namespace, node_root: Root) -> ExitCode:
    """Import a command's module on demand, and run the command."""
    code: ExitCode = getattr(import_module(f"opensvc_hb.cli.hbmgr.{module}"), function)(options, node_root)
    return code


# -- the commands ---------------------------------------------------------------------------


def _run_verb(options: argparse.Namespace, node_root: Root) -> ExitCode:
    if options.all == (options.services is not None):
        raise WrongInvocation(f"{options.command}: name SVC[,SVC...], or --all")
    services = None if options.all else service_names(options)
    message = {"request": "command", "verb": options.command, "services": services}
    message.update(force=options.force, reason=options.reason)
    if getattr(options, "to", None) is not None:
        if not options.to.strip():
            raise WrongInvocation("switch: the name of the node after --to is empty")
        message["to"] = options.to.strip()
    if options.command in ("switch", "giveback") or (options.command in _STOP_VERBS and sys.stdin.isatty()):
        _check_stop(options, node_root, services)
    if options.command in ("stop", "freeze-stop"):
        _warn_of_downtime(options, node_root, services)
    with _show_progress(options, node_root, services):
        exit_code = send_order(options, node_root, message)
    if exit_code in (ExitCode.DONE, ExitCode.PARTLY):
        from opensvc_hb.cli.hbmgr.forced import persist_forced_state

        persist_forced_state(node_root, options.command, services)
    return exit_code


def _check_stop(options: argparse.Namespace, node_root: Root, names: Optional[list[str]]) -> list[str]:
    """Raise StopRefused unless these services may stop; return those whose start elsewhere is in doubt."""
    from opensvc_hb.cli.before_stop import check_stop

    if options.force:
        return []
    is_planned_move = options.command in ("switch", "giveback", "standby")
    if is_planned_move and (status := query_daemon(node_root, {"request": "status"}).get("status")):
        require_current_daemon(node_root, status)
    instances = query_daemon(node_root, {"request": "instances", "services": names}).get("instances", {})
    svcnames = [svc["service"] for svc in instances.values() if svc["state"] in ("STARTED", "FROZEN_START")]
    return check_stop(node_root, svcnames, by_daemon=True, obstacles=options.command in ("leave", "standby"))


def _show_progress(
    options: argparse.Namespace, root: Root, services: Optional[list[str]]
) -> ContextManager[None]:
    """Show what a slow order is waiting for, unless the output is JSON."""
    if options.format == "json":
        return contextlib.nullcontext()
    from opensvc_hb.cli.hbmgr.status.waiting import show_progress

    return show_progress(lambda: query(root, {"request": "status"})["status"], services, os.environ)


def _warn_of_downtime(options: argparse.Namespace, node_root: Root, services: Optional[list[str]]) -> None:
    """Before an order, warn about the services that will stay down because no node can take them."""
    # This only warns; the order is sent anyway, because scripts rely on that.
    if options.format == "json":
        return
    from opensvc_hb.cli.hbmgr.status.waiting import downtime_warnings

    status = query_daemon(node_root, {"request": "status"}).get("status")
    for line in downtime_warnings(status, options.command, services) if status else ():
        print_text(line, sys.stderr)


def _confirm_dead(options: argparse.Namespace, node_root: Root) -> ExitCode:
    if not options.node.strip():
        raise WrongInvocation("confirm-dead: the name of the node is empty")
    message = {"request": "confirm-dead", "node": options.node, "reason": options.reason}
    if options.force:
        message["force"] = True
    return send_order(options, node_root, message)


def _run_leave(options: argparse.Namespace, node_root: Root) -> ExitCode:
    message: dict[str, Any] = {"request": "leave", "may_stay": not options.force}
    doubtful = _check_stop(options, node_root, None)
    if doubtful:
        message["doubtful"] = doubtful
    _warn_of_downtime(options, node_root, None)
    with _show_progress(options, node_root, None):
        return send_order(options, node_root, message)


def _run_standby(options: argparse.Namespace, node_root: Root) -> ExitCode:
    if options.node is not None and not options.node.strip():
        raise WrongInvocation(f"{options.command}: the name of the node is empty")
    if options.command == "standby" and options.node in (None, node_name()):
        _check_stop(options, node_root, None)
    message = {key: getattr(options, key, False) for key in ("node", "reason", "force")}
    with _show_progress(options, node_root, None):
        return send_order(options, node_root, {"request": options.command, **message})


def _run_reload(options: argparse.Namespace, node_root: Root) -> ExitCode:
    return send_order(options, node_root, {"request": "reload", "force": options.force})


def _run_check(options: argparse.Namespace, node_root: Root) -> ExitCode:
    """Run `check`, or `config check`, which leaves this machine out."""
    from opensvc_hb.cli.hbmgr.check.command import check_files

    result = check_files(node_root, node_name(), check_machine=options.command == "check")
    return _show_check(options, result, "hbmgr check" if options.command == "check" else "hbmgr config check")


def _show_check(options: argparse.Namespace, report: Any, command: str) -> ExitCode:
    from opensvc_hb.cli.hbmgr.check.verdict import detail_lines, verdict_lines

    errors = [*report.errors, *report.obstacles]
    exit_code = ExitCode.CONFIGURATION if report.errors else ExitCode.FAILED if errors else ExitCode.DONE
    if options.format == "json":
        document = {"ok": not errors, "errors": errors, "notes": report.notes, "warnings": report.warnings}
        if report.verdict is not None:
            document["verdict"] = report.verdict
        print_json({**document, **({} if report.forecast is None else {"grade": report.forecast.as_json()})})
        return exit_code
    for line in verdict_lines(report):
        print_text(sanitize(line), sys.stdout)
    for line in errors:
        print_text(sanitize(line), sys.stderr)
    for line in detail_lines(report, command, options.all):
        print_text(sanitize(line), sys.stdout)
    return exit_code


def _run_decode(options: argparse.Namespace, node_root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.decode import decode_file, decoded_text

    document = decode_file(options.file, node_root.hb / "key")
    print_result(options, document, decoded_text(document))
    return ExitCode.DONE


def _run_simulate(options: argparse.Namespace, node_root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.simulate import simulate, simulated_text
    from opensvc_hb.sim.scenarios.profiles import Profile

    report = None if options.format == "json" else lambda text: print(text, file=sys.stderr)
    fault_profile = Profile(options.faults)
    document = simulate(fault_profile, options.seed, options.steps, options.save, report, nodes=options.nodes)
    print_result(options, document, simulated_text(document))
    return ExitCode.DONE if document["ok"] else ExitCode.FAILED


def _run_import(options: argparse.Namespace, node_root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.importing import command as hb_import
    from opensvc_hb.daemon.openha.beside import running_daemons

    is_json = options.format == "json"
    if options.unfreeze:
        if options.directory is not None or options.dry_run:
            raise WrongInvocation("import --unfreeze: takes neither DIR nor --dry-run")
        return hb_import.unfreeze(node_root, lambda message: query_daemon(node_root, message), is_json)
    if options.directory is None:
        raise WrongInvocation(
            "import: name the directory of the OpenHA installation: /usr/local/cluster, or /"
        )
    directory = options.directory.absolute()
    return hb_import.run_import(directory, node_root, node_name(), running_daemons, options.dry_run, is_json)


def _run_migrate(options: argparse.Namespace, root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.importing.migrate import MigrateFailed, Migration, migrate_from_openha
    from opensvc_hb.cli.hbmgr.importing.migrate_back import migrate_to_openha
    from opensvc_hb.cli.hbmgr.importing.source import find_openha_setup

    is_json = options.format == "json"
    finished_steps: list[str] = []

    def report(line: str) -> None:
        finished_steps.append(line)
        if not is_json:
            print(line, flush=True)

    openha = find_openha_setup(options.directory.absolute(), root, os.environ)
    migration = Migration(openha, root, node_name(), lambda message: query_daemon(root, message), report)
    try:
        steps = migrate_to_openha(migration) if options.back else migrate_from_openha(migration)
    except KeyboardInterrupt:
        cmd = f"{migration.command}{' --back' if options.back else ''}"
        raise MigrateFailed(f"interrupted: the services run on. To go on where this was: {cmd}") from None
    if is_json:
        print_json({"ok": True, "done": finished_steps, "next": list(steps)})
    else:
        print("\n".join(("next:" if steps else "nothing is left to do", *(f"    {step}" for step in steps))))
    return ExitCode.DONE


def _run_compat(options: argparse.Namespace, node_root: Root) -> ExitCode:
    from opensvc_hb.cli.openha import compat as openha_compat

    if options.what == "install":
        compat_dir = openha_compat.install(node_root, options.prefix).prefix
        _reload_if_running(node_root)
        lines = [f"{compat_dir}: laid out; in a shell: . {compat_dir}/env.sh"]
    else:
        compat_record = openha_compat.disable_tree(node_root, options.prefix)
        _reload_if_running(node_root)
        lines = [f"{compat_record.prefix}: taken away", *openha_compat.remove(node_root, compat_record)]
    document = {"ok": True, "prefix": lines[0].partition(":")[0], "lines": lines}
    print_result(options, document, "\n".join(lines) + "\n")
    return ExitCode.DONE


def _run_agent(options: argparse.Namespace, node_root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr import agent, agent_driver

    if options.what is None:
        document = agent.agent_document(node_root)
        print_result(options, document, agent.agent_text(document))
        return ExitCode.DONE
    actions = {"install": agent_driver.install, "remove": agent_driver.remove, "check": agent_driver.verify}
    result_text = actions[options.what](node_root)
    print_result(options, {"ok": True, "text": result_text}, f"{result_text}\n")
    return ExitCode.DONE


def _reload_if_running(node_root: Root) -> None:
    """Reload the daemon's configuration if the daemon runs; print the error if it refuses."""
    from opensvc_hb.client import DaemonDown

    try:
        answer = query_daemon(node_root, {"request": "reload"}, COMMAND_LIMIT_S)
    except DaemonDown:
        return
    if not answer.get("ok"):
        print(f"hbmgr: the daemon goes on as before: {answer.get('error')}", file=sys.stderr)


HANDLERS: Mapping[str, CommandHandler] = {
    "daemon": partial(import_and_run, "daemon", "run_daemon"),
    "status": show_status,
    "links": show_links,
    "metrics": show_metrics,
    "events": show_events,
    "verb": _run_verb,
    "confirm-dead": _confirm_dead,
    "leave": _run_leave,
    "standby": _run_standby,
    "online": _run_standby,
    "reload": _run_reload,
    "config": _run_check,
    "check": _run_check,
    "report": partial(import_and_run, "report.command", "show_report"),
    "drill": partial(import_and_run, "drill", "drill"),
    "add": partial(import_and_run, "add.command", "add"),
    "remove": partial(import_and_run, "add.remove", "remove"),
    "web": partial(import_and_run, "web.command", "serve"),
    "health": partial(import_and_run, "monitoring", "show_health"),
    "notify": partial(import_and_run, "monitoring", "send_test"),
    "support": partial(import_and_run, "support", "write_archive"),
    "decode": _run_decode,
    "simulate": _run_simulate,
    "import": _run_import,
    "migrate": _run_migrate,
    "compat": _run_compat,
    "agent": _run_agent,
    "fence": partial(import_and_run, "fence", "run"),
    "guard": partial(import_and_run, "check.guard_test", "run"),
    "clear-disk": partial(import_and_run, "provisioning.heartbeat_disks", "clear_disk"),
    "replica": partial(import_and_run, "drbd_handler", "run"),
    "keygen": make_key,
    "demo": partial(import_and_run, "demo", "run_demo"),
    "install": partial(import_and_run, "installation", "run_command"),
    "uninstall": partial(import_and_run, "installation", "run_command"),
    "setup": partial(import_and_run, "setup.run", "run"),
}

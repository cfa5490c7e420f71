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
from typing import Any, ContextManager, Iterator, List, Mapping, NoReturn, Optional, Sequence

from opensvc_hb.cli.command_end import run_to_end
from opensvc_hb.cli.hbmgr.arguments import Run, make_parser, understood
from opensvc_hb.cli.hbmgr.asking import (
    COMMAND_LIMIT_S,
    NoCluster,
    WrongInvocation,
    ask,
    is_new,
    named,
    order,
    print_json,
    print_result,
    question,
    tell,
)
from opensvc_hb.cli.hbmgr.history.events import show_events
from opensvc_hb.cli.hbmgr.keygen import make_key
from opensvc_hb.cli.hbmgr.status.command import show_links, show_metrics, show_status
from opensvc_hb.errors import ExitCode
from opensvc_hb.paths import Root, node_name, root

# Commands that would complain of each missing file on a new node; the others query the daemon first.
_OF_A_CLUSTER = ("add", "check", "guard", "remove")
_STOPS = ("off", "stop", "freeze-stop")


def main(argv: Optional[Sequence[str]] = None) -> NoReturn:
    words = sys.argv[1:] if argv is None else argv
    run_to_end("hbmgr", lambda: int(run(words)), int(ExitCode.FAILED), lambda error: int(error.exit_code))


def run(argv: Sequence[str]) -> ExitCode:
    """Run one command; return its exit code or raise an HbError."""
    parser = make_parser(RUNS)
    with _usage_as_json(argv):
        options = parser.parse_args(understood(argv, parser.texts))
    place = root()
    if options.command in _OF_A_CLUSTER and options.format != "json" and is_new(place):
        raise NoCluster
    if options.run in (_verb, _leave):
        os.chdir("/")  # the working directory would keep a service's file system busy
    answer: ExitCode = options.run(options, place)
    return answer


@contextlib.contextmanager
def _usage_as_json(argv: Sequence[str]) -> Iterator[None]:
    """Print a document for a wrong command line, too, if the command promises one for each error."""
    try:
        yield
    except SystemExit as end:
        if (
            end.code
            and {"json", "--format=json"} & set(argv)
            and {"add", "remove", "drill", "setup"} & set(argv[:1])
        ):
            why = "the command line is wrong: standard error says how"
            print_json({"ok": False, "code": end.code, "changed": False, "error": why})
        raise


def run_there(module: str, function: str, options: argparse.Namespace, place: Root) -> ExitCode:
    """Import a command's module on demand, and run the command."""
    code: ExitCode = getattr(import_module(f"opensvc_hb.cli.hbmgr.{module}"), function)(options, place)
    return code


# -- the commands ---------------------------------------------------------------------------


def _daemon(_options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.daemon import run_daemon

    return run_daemon(place)


def _verb(options: argparse.Namespace, place: Root) -> ExitCode:
    if options.all == (options.services is not None):
        raise WrongInvocation(f"{options.command}: name SVC[,SVC...], or --all")
    services = None if options.all else named(options)
    message = {
        "request": "command",
        "verb": options.command,
        "services": services,
        "force": options.force,
        "reason": options.reason,
    }
    if getattr(options, "to", None) is not None:
        if not options.to.strip():
            raise WrongInvocation("switch: the name of the node after --to is empty")
        message["to"] = options.to.strip()
    if options.command == "switch" or (options.command in _STOPS and sys.stdin.isatty()):
        _check_stop(options, place, services)
    if options.command in ("stop", "freeze-stop"):
        _say_what_goes_down(options, place, services)
    with _waiting_shown(options, place, services):
        code = order(options, place, message)
    if code in (ExitCode.DONE, ExitCode.PARTLY):
        from opensvc_hb.cli.hbmgr.forced import keep_forced

        keep_forced(place, options.command, services)
    return code


def _check_stop(options: argparse.Namespace, place: Root, names: Optional[List[str]]) -> None:
    from opensvc_hb.cli.before_stop import check_stop

    if not options.force:
        found = ask(place, {"request": "instances", "services": names}).get("instances", {})
        svcnames = [one["service"] for one in found.values() if one["state"] in ("STARTED", "FROZEN_START")]
        check_stop(place, svcnames, by_daemon=True, obstacles=options.command == "leave")


def _waiting_shown(
    options: argparse.Namespace, place: Root, services: Optional[List[str]]
) -> ContextManager[None]:
    """Show what a slow order is waiting for, unless the output is JSON."""
    if options.format == "json":
        return contextlib.nullcontext()
    from opensvc_hb.cli.hbmgr.status.waiting import shown

    return shown(lambda: question(place, {"request": "status"})["status"], services, os.environ)


def _say_what_goes_down(options: argparse.Namespace, place: Root, services: Optional[List[str]]) -> None:
    """Before an order, warn about the services that will stay down because no node can take them."""
    # The order is still sent: scripts rely on that.
    if options.format == "json":
        return
    from opensvc_hb.cli.hbmgr.status.waiting import down_after

    status = ask(place, {"request": "status"}).get("status")
    for line in down_after(status, options.command, services) if status else ():
        tell(line, sys.stderr)


def _confirm_dead(options: argparse.Namespace, place: Root) -> ExitCode:
    if not options.node.strip():
        raise WrongInvocation("confirm-dead: the name of the node is empty")
    message = {"request": "confirm-dead", "node": options.node, "reason": options.reason}
    if options.force:
        message["force"] = True
    return order(options, place, message)


def _leave(options: argparse.Namespace, place: Root) -> ExitCode:
    _check_stop(options, place, None)
    _say_what_goes_down(options, place, None)
    with _waiting_shown(options, place, None):
        return order(options, place, {"request": "leave", "may_stay": not options.force})


def _reload(options: argparse.Namespace, place: Root) -> ExitCode:
    return order(options, place, {"request": "reload", "force": options.force})


def _config_check(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.check.command import check_files

    return _show_check(options, check_files(place, node_name(), with_machine=False), "hbmgr config check")


def _check(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.check.command import check_files

    return _show_check(options, check_files(place, node_name(), with_machine=True), "hbmgr check")


def _show_check(options: argparse.Namespace, found: Any, command: str) -> ExitCode:
    from opensvc_hb.cli.hbmgr.check.verdict import further_lines, verdict_lines

    errors = [*found.errors, *found.obstacles]
    code = ExitCode.CONFIGURATION if found.errors else ExitCode.FAILED if errors else ExitCode.DONE
    if options.format == "json":
        document = {
            "ok": not errors,
            "errors": errors,
            "notes": list(found.notes),
            "warnings": found.warnings,
        }
        print_json({**document, **({} if found.grade is None else {"grade": found.grade.as_json()})})
        return code
    for line in verdict_lines(found):
        tell(line, sys.stdout)
    for line in errors:
        tell(line, sys.stderr)
    for line in further_lines(found, command, options.all):
        tell(line, sys.stdout)
    return code


def _decode(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.decode import decode_file, decoded_text

    document = decode_file(options.file, place.hb / "key")
    print_result(options, document, decoded_text(document))
    return ExitCode.DONE


def _simulate(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.simulate import simulate, simulated_text
    from opensvc_hb.sim.faults import Profile

    tell = None if options.format == "json" else lambda text: print(text, file=sys.stderr)
    faults = Profile(options.faults)
    document = simulate(faults, options.seed, options.steps, options.save, tell, nodes=options.nodes)
    print_result(options, document, simulated_text(document))
    return ExitCode.DONE if document["ok"] else ExitCode.FAILED


def _import(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.importing import command as hb_import
    from opensvc_hb.daemon.openha.beside import running_programs

    is_json = options.format == "json"
    if options.unfreeze:
        if options.directory is not None or options.dry_run:
            raise WrongInvocation("import --unfreeze: takes neither DIR nor --dry-run")
        return hb_import.unfreeze(place, lambda message: ask(place, message), is_json)
    if options.directory is None:
        raise WrongInvocation(
            "import: name the directory of the OpenHA installation: /usr/local/cluster, or /"
        )
    return hb_import.run_import(
        options.directory.absolute(), place, node_name(), running_programs, options.dry_run, is_json
    )


def _migrate(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.importing.migrate import Migration, MoveFailed, move_here
    from opensvc_hb.cli.hbmgr.importing.migrate_back import move_back
    from opensvc_hb.cli.hbmgr.importing.source import find_source

    is_json = options.format == "json"
    done: List[str] = []

    def tell(line: str) -> None:
        done.append(line)
        if not is_json:
            print(line, flush=True)

    source = find_source(options.directory.absolute(), place, os.environ)
    move = Migration(source, place, node_name(), lambda message: ask(place, message), tell)
    try:
        steps = move_back(move) if options.back else move_here(move)
    except KeyboardInterrupt:
        again = f"{move.command}{' --back' if options.back else ''}"
        raise MoveFailed(f"interrupted: the services run on. To go on where this was: {again}") from None
    if is_json:
        print_json({"ok": True, "done": done, "next": list(steps)})
    else:
        print("\n".join(("next:" if steps else "nothing is left to do", *(f"    {step}" for step in steps))))
    return ExitCode.DONE


def _compat(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.openha import compat as openha_compat

    if options.what == "install":
        prefix = openha_compat.install(place, options.prefix).prefix
        _reload_if_running(place)
        lines = [f"{prefix}: laid out; in a shell: . {prefix}/env.sh"]
    else:
        record = openha_compat.switch_off(place, options.prefix)
        _reload_if_running(place)
        lines = [f"{record.prefix}: taken away", *openha_compat.remove(place, record)]
    print_result(
        options, {"ok": True, "prefix": lines[0].partition(":")[0], "lines": lines}, "\n".join(lines) + "\n"
    )
    return ExitCode.DONE


def _agent(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr import agent, agent_driver

    if options.what is None:
        document = agent.agent_document(place)
        print_result(options, document, agent.agent_text(document))
        return ExitCode.DONE
    text = {"install": agent_driver.install, "remove": agent_driver.remove, "check": agent_driver.checked}[
        options.what
    ](place)
    print_result(options, {"ok": True, "text": text}, f"{text}\n")
    return ExitCode.DONE


def _reload_if_running(place: Root) -> None:
    """Reload the daemon's configuration if the daemon runs; print the error if it refuses."""
    from opensvc_hb.client import DaemonDown

    try:
        answer = ask(place, {"request": "reload"}, COMMAND_LIMIT_S)
    except DaemonDown:
        return
    if not answer.get("ok"):
        print(f"hbmgr: the daemon goes on as before: {answer.get('error')}", file=sys.stderr)


RUNS: Mapping[str, Run] = {
    "daemon": _daemon,
    "status": show_status,
    "links": show_links,
    "metrics": show_metrics,
    "events": show_events,
    "verb": _verb,
    "confirm-dead": _confirm_dead,
    "leave": _leave,
    "reload": _reload,
    "config": _config_check,
    "check": _check,
    "report": partial(run_there, "report.command", "show_report"),
    "drill": partial(run_there, "drill", "drill"),
    "add": partial(run_there, "add.command", "add"),
    "remove": partial(run_there, "add.remove", "remove"),
    "web": partial(run_there, "web.command", "serve"),
    "decode": _decode,
    "simulate": _simulate,
    "import": _import,
    "migrate": _migrate,
    "compat": _compat,
    "agent": _agent,
    "fence": partial(run_there, "fence", "run"),
    "guard": partial(run_there, "check.guard_test", "run"),
    "clear-disk": partial(run_there, "check.heartbeat_disks", "clear_disk"),
    "replica": partial(run_there, "drbd_handler", "run"),
    "keygen": make_key,
    "setup": partial(run_there, "setup.run", "run"),
}

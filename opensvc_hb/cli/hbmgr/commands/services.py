"""hbmgr on, off, switch and the other orders for services: send the order, and print the answer."""

import argparse
import sys
from collections.abc import Sequence

from opensvc_hb.agent.support.progress import activity
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_more_services, add_reason, add_value
from opensvc_hb.cli.hbmgr.asking import Watch, missing_heartbeat_text, send_order, service_names
from opensvc_hb.cli.hbmgr.commands.first_start import prepare_first_start, require_safe_first_start
from opensvc_hb.cli.hbmgr.commands.orders import (
    explain,
    explain_failed_move,
    order_progress,
    require_safe_stop,
    unfinished_removal_lines,
    warn_of_downtime,
    warn_of_unstarted_stacks,
)
from opensvc_hb.core.model.edge import RETRY_REASON
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.linux.tracking import mount_flag
from opensvc_hb.node.daemon_queries import DaemonRefused, query_daemon, query_status
from opensvc_hb.node.paths import Root
from opensvc_hb.node.stored_plans import unfinished_removal

_STOP_VERBS = ("off", "stop", "freeze-stop")


def _run_verb(options: argparse.Namespace, node_root: Root) -> ExitCode:
    if options.all == (options.services is not None):
        raise WrongInvocation(f"{options.command}: name SVC[,SVC...], or --all")
    services = None if options.all else service_names(options)
    if services and options.more_services:
        _require_services(node_root, options.command, services)
    message = {"request": "command", "verb": options.command, "services": services}
    message.update(force=options.force, reason=options.reason)
    if options.command == "retry":
        message["reason"] = f"{RETRY_REASON}: {options.reason}" if options.reason else RETRY_REASON
    if options.to is not None:
        if not options.to.strip():
            raise WrongInvocation("switch: the name of the node after --to is empty")
        message["to"] = options.to.strip()
    is_move = options.command in ("switch", "giveback")
    if is_move or (options.command in _STOP_VERBS and sys.stdin.isatty()):
        with activity("checking"):
            require_safe_stop(options, node_root, services)
    if options.command == "on":
        _require_no_removal(node_root, services or ())
        _require_unmounted(node_root, services or ())
        prepare_first_start(options, node_root, services)
    if options.command == "on" or (options.command in ("start", "unfreeze") and not options.force):
        require_safe_first_start(node_root, services)
    if options.command in ("stop", "freeze-stop"):
        warn_of_downtime(options, node_root, services)
    watch = _move_trial(node_root, services) if is_move or options.command == "retry" else None
    exit_code = send_order(options, node_root, message, order_progress(options, node_root, services), watch)
    if is_move and exit_code in (ExitCode.FAILED, ExitCode.PARTLY):
        explain_failed_move(options, node_root, services)
    if options.command == "on" and exit_code != ExitCode.DONE:
        explain(options, lambda: unfinished_removal_lines(node_root, services or ()))
    if is_move and exit_code == ExitCode.DONE:
        warn_of_unstarted_stacks(options, node_root, services)
    if exit_code in (ExitCode.DONE, ExitCode.PARTLY):
        persist_forced_state(node_root, options.command, services)
    return exit_code


def _move_trial(node_root: Root, services: Sequence[str] | None) -> Watch:
    # Imported late, so that other orders start fast.
    from opensvc_hb.admin.services.move_trial import MoveTrial

    before = query_daemon(node_root, {"request": "status"}).get("status", {})
    trial = MoveTrial(node_root, before)

    def watch() -> tuple[ExitCode, Sequence[str]]:
        with activity("watching whether it stays up"):
            return trial.watch(services)

    return watch


def _require_services(root: Root, verb: str, names: Sequence[str]) -> None:
    """Refuse the whole order if a word is no service: `stop web n2` must not stop web on this node."""
    status = query_status(root)
    known = {*status["services"], *(service["service"] for service in status["services"].values())}
    services = ",".join(name for name in names if name in known) or "SVC"
    for name in reversed(names):
        if name in known:
            continue
        if name.lower() not in (status["node"], *status["peers"]):
            problem = f"'{name}' is no service here, so nothing was done: see hbmgr status"
            raise WrongInvocation(f"{verb}: {missing_heartbeat_text(root, [name]) or problem}")
        if verb == "switch":
            raise WrongInvocation(
                f"switch: {name} is a node; did you mean: hbmgr switch {services} --to {name}"
            )
        raise WrongInvocation(f"{verb}: {name} is a node; run on that node: hbmgr {verb} {services}")


def _require_no_removal(node_root: Root, services: Sequence[str]) -> None:
    """An interrupted `hbmgr remove` may have taken the service's data or its file away."""
    for name in services:
        removal = unfinished_removal(node_root, name)
        if removal is not None:
            raise DaemonRefused({"code": ExitCode.REFUSED, "error": f"nothing was started: {removal.line}"})


def _require_unmounted(node_root: Root, services: Sequence[str]) -> None:
    """Name the remedy after `hbmgr mount`; the daemon only knows that the service is frozen."""
    for name in services:
        node = mount_flag.mounting_node(node_root, name)
        if node:
            raise DaemonRefused({"code": ExitCode.REFUSED, "error": mount_flag.mounted_text(name, node)})


def persist_forced_state(root: Root, verb: str, services: Sequence[str] | None) -> None:
    """A later daemon knows a script-driven service by its started flag, so a forced state changes it."""
    if verb not in ("force-start", "force-stop"):
        return
    from opensvc_hb.agent.adapters.script_services import declare_states
    from opensvc_hb.agent.config.script_lines import find_script_service
    from opensvc_hb.agent.support.lock import LockHeldError, service_lock

    for name, instance in query_daemon(root, {"request": "instances"}).get("instances", {}).items():
        svcname = str(instance["service"])
        if services is not None and name not in services and svcname not in services:
            continue
        if find_script_service(root, svcname) is None:
            continue
        try:
            # Hold the service's lock, because the daemon may restart the service at once and change the flag.
            with service_lock(root, svcname, 0.0):
                state = str(query_daemon(root, {"request": "instance", "service": name}).get("state"))
                declare_states(root, {svcname: state})
        except LockHeldError:
            continue  # an action is running, and will set the flag correctly itself
        except OSError as error:
            reason = f"{error.filename}: {error.strerror}"
            raise HbError(
                f"done, but a daemon that starts later will not know of it: {reason}: repeat it with sudo"
            ) from error


def _verb(
    *,
    has_force: bool = True,
    force_help: str = "do it although it is refused as unsafe",
    has_destination: bool = False,
) -> Command:
    def add_options(parser: argparse.ArgumentParser) -> None:
        add_value(parser, "services", "SVC[,SVC...]", "service names or hb names", nargs="?")
        add_more_services(parser)
        add_flag(parser, "--all", "every service of this node")
        parser.set_defaults(force=False, to=None)
        if has_force:
            add_flag(parser, "--force", force_help)
        if has_destination:
            add_value(parser, "--to", "NODE", "the node that is to run it; works on any node")
        add_reason(parser)

    return Command(_run_verb, add_options, may_stop_services=True)


COMMANDS = {
    "on": _verb(has_force=False),
    "off": _verb(),
    "hold": _verb(has_force=False),
    "retry": _verb(has_force=False),
    "freeze-stop": _verb(),
    "freeze-start": _verb(),
    "unfreeze": _verb(),
    "start": _verb(),
    "stop": _verb(
        force_help="although it is refused as unsafe; cancels a start; kills only if a stop already runs"
    ),
    "force-start": _verb(),
    "force-stop": _verb(),
    "switch": _verb(has_destination=True),
    "giveback": _verb(),
}

"""hbmgr status, links and metrics: what the daemon of this node knows, shown."""

import argparse
import contextlib
import json
import os
import sys
from collections.abc import Sequence

from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_more_services, add_value, as_seconds
from opensvc_hb.cli.hbmgr.asking import missing_heartbeat_text, print_json, print_result, service_names
from opensvc_hb.cli.hbmgr.text import use_colours
from opensvc_hb.cli.wrapping import wrap_lines
from opensvc_hb.errors import ExitCode, NotFound, WrongInvocation
from opensvc_hb.linux.tracking import mount_flag
from opensvc_hb.node.daemon_queries import query_daemon, query_status, stale_daemon_text
from opensvc_hb.node.findings import findings_of, is_fault
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import AlarmStatus, NodeStatus, runs_on

SCREEN_LINES_MIN = 24  # a serial console reports no size
RECENT_JOURNAL_BYTES = 512 << 10  # `status SVC` reads this much of each journal's end (1,500 entries)


def show_status(options: argparse.Namespace, root: Root) -> ExitCode:
    """Show the state of the cluster as this node sees it, or of some services."""
    requested_names = None if options.services is None else service_names(options)
    if options.here:
        return _answer_here(options, root, requested_names)
    if options.watch:
        return _run_watch(options, root, requested_names)
    status = _query_status(root, requested_names)
    if options.format == "json":
        print_json(status)
    elif requested_names is None:
        from opensvc_hb.cli.hbmgr.status.overview import status_text

        upgrade_note = stale_daemon_text(root, status)
        page = status_text(
            status, use_colours(), shows_all=options.all, upgrade_note=upgrade_note, height=_screen_height()
        )
        print(page, end="")
    else:
        print(_service_page(status, root), end="")
    if options.format != "json":
        print(mount_notes(root, status), end="")
    has_fault = any(map(is_fault, findings_of(status)))
    return ExitCode.FAILED if options.exit_code and has_fault else ExitCode.DONE


def _answer_here(options: argparse.Namespace, root: Root, names: Sequence[str] | None) -> ExitCode:
    """The guard of a scheduled job. It prints only an error, which cron then mails."""
    if not names or options.watch or options.exit_code:
        raise WrongInvocation("status --here: name a service, and use neither --watch nor --exit-code")
    runs_here = _runs_here(root, names)
    print_result(options, {"here": runs_here}, "")
    return ExitCode.DONE if runs_here else ExitCode.FAILED


def _runs_here(root: Root, names: Sequence[str]) -> bool:
    from opensvc_hb.agent.config.names import list_services
    from opensvc_hb.client import DaemonError, DaemonForbidden
    from opensvc_hb.linux.tracking.started_flag import is_started
    from opensvc_hb.node.installed_agent import choose_agent

    try:
        status = _query_status(root, names)
    except DaemonError as error:
        # A job of any user needs an answer, and a restart of the daemon must not cost a backup.
        if all(is_started(root, name) for name in names):
            return True
        has_flags = choose_agent(root).active is None and set(names) <= set(list_services(root))
        if has_flags and isinstance(error, DaemonForbidden):
            return False
        raise
    return all(status["node"] in runs_on(service) for service in status["services"].values())


def _screen_height() -> int:
    """Return the number of lines above the next prompt. A pipe gets all lines."""
    if not sys.stdout.isatty():
        return sys.maxsize
    return max(os.get_terminal_size(sys.stdout.fileno()).lines, SCREEN_LINES_MIN) - 1


def mount_notes(root: Root, status: NodeStatus) -> str:
    """Return a note for each service whose disks `hbmgr mount` has given to a node."""
    lines = []
    for service in status["services"].values():
        node = mount_flag.mounting_node(root, service["service"])
        if node:
            lines += ["", *wrap_lines("note  ", 6, mount_flag.mounted_text(service["service"], node))]
    return "".join(f"{line}\n" for line in lines)


def _query_status(root: Root, requested_names: Sequence[str] | None) -> NodeStatus:
    status = query_status(root)
    if requested_names is not None:
        status = _filter_services(root, status, requested_names)
    return status


def _service_page(status: NodeStatus, root: Root) -> str:
    from opensvc_hb.cli.hbmgr.history.lines import history_lines
    from opensvc_hb.cli.hbmgr.status.service_page import MAX_EVENTS, service_page
    from opensvc_hb.daemon.journal.histories import local_histories

    names = list(status["services"])
    cached_statuses = query_daemon(root, {"request": "statuses", "services": names}).get("services", {})
    past = local_histories(root.log / "hb.journal", RECENT_JOURNAL_BYTES, names)
    event_lines = {name: history_lines(past[name], MAX_EVENTS) for name in status["services"] if name in past}
    return service_page(status, cached_statuses, event_lines, use_colours())


def _run_watch(options: argparse.Namespace, root: Root, requested_names: Sequence[str] | None) -> ExitCode:
    from opensvc_hb.cli.hbmgr.status.live import watch

    if options.format == "json" or options.exit_code:
        raise WrongInvocation("status --watch: goes with neither --format json nor --exit-code")
    with contextlib.suppress(KeyboardInterrupt):
        watch(lambda: _query_status(root, requested_names), options.interval, use_colours())
    print()
    return ExitCode.DONE


def _filter_services(root: Root, status: NodeStatus, requested_names: Sequence[str]) -> NodeStatus:
    """Reduce a status document to the wanted services, given by heartbeat name or service name."""
    services = status["services"]
    names = {name: name for name in services}
    names.update((service["service"], name) for name, service in services.items() if service.get("service"))
    bad_names = [name for name in requested_names if name not in names]
    if bad_names:
        known_names = ", ".join(sorted(names)) or "none"
        problem = f"{', '.join(bad_names)}: no such service here (have {known_names})"
        raise NotFound(missing_heartbeat_text(root, bad_names) or problem)
    chosen_services = {names[name] for name in requested_names}
    matching_names = {name for name in names if names[name] in chosen_services}

    def is_relevant(alarm: AlarmStatus) -> bool:
        is_about_its_file = alarm.get("id") == "configuration-error" and alarm["subject"] in matching_names
        return alarm["service"] in chosen_services or is_about_its_file

    alarms = [alarm for alarm in status["alarms"] if is_relevant(alarm)]
    return {
        **status,
        "services": {name: service for name, service in services.items() if name in chosen_services},
        "alarms": alarms,
        "findings": [finding for finding in findings_of(status) if is_relevant(finding)],
        "other_alarms": len(status["alarms"]) - len(alarms),
    }


def show_links(options: argparse.Namespace, root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.text import links_text

    status = query_status(root)
    print_result(options, status["links"], links_text(status["links"], use_colours()))
    return ExitCode.DONE


def show_metrics(options: argparse.Namespace, root: Root) -> ExitCode:
    """Print what Prometheus reads; without a daemon, `opensvc_hb_up 0` precedes the usual error."""
    from opensvc_hb.client import DaemonDown
    from opensvc_hb.daemon.journal.format import wall_clock_s
    from opensvc_hb.daemon.notifications.metrics import daemon_down_metrics, metrics_text

    def show_text(text: str) -> None:
        print(json.dumps({"metrics": text}) + "\n" if options.format == "json" else text, end="", flush=True)

    try:
        show_text(metrics_text(query_status(root), wall_clock_s()))
    except DaemonDown:
        show_text(daemon_down_metrics())
        raise
    return ExitCode.DONE


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "services", "SVC[,SVC...]", "only these, with their alarms", nargs="?")
    add_more_services(parser)
    add_flag(parser, "--all", "each alarm, the lease, each link, and each reason")
    add_flag(parser, "--exit-code", "1 if any node has found a fault, else 0")
    add_flag(parser, "--here", "for cron: exit with 0 if SVC runs on this node, else 1")
    add_flag(parser, "--watch", "draw it again and again, until Ctrl-C", "-w")
    add_value(
        parser, "--interval", "SECONDS", "with --watch: between two looks (1)", type=as_seconds, default=1.0
    )


COMMANDS = {
    "status": Command(show_status, _add_options),
    "links": Command(show_links),
    "metrics": Command(show_metrics),
}

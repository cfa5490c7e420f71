"""hbmgr status, links and metrics: what the daemon of this node knows, shown."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
from typing import Optional, Sequence

from opensvc_hb.cli.hbmgr.asking import WrongInvocation, ask, named, print_json, print_result, question
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.paths import Root
from opensvc_hb.status_types import AlarmStatus, NodeStatus


class NoSuchService(HbError):
    """A service was named that this node does not have."""

    exit_code = ExitCode.NOT_RUNNING


def show_status(options: argparse.Namespace, place: Root) -> ExitCode:
    """Show the state of the cluster as this node sees it, or of some services."""
    wanted = None if options.services is None else named(options)
    if options.watch:
        return _watch(options, place, wanted)
    document = _status(place, wanted)
    if options.format == "json":
        print_json(document)
    elif wanted is None:
        from opensvc_hb.cli.hbmgr.text import status_text

        print(status_text(document, colours()), end="")
    else:
        print(_page(document, place), end="")
    return ExitCode.FAILED if options.exit_code and document["alarms"] else ExitCode.DONE


def _status(place: Root, wanted: Optional[Sequence[str]]) -> NodeStatus:
    from opensvc_hb.cli.hbmgr.history.origin import add_origins

    document: NodeStatus = question(place, {"request": "status"})["status"]
    if wanted is not None:
        document = _of_services(document, wanted)
    add_origins(document, place.log / "hb.journal")
    return document


def _page(document: NodeStatus, place: Root) -> str:
    from opensvc_hb.cli.hbmgr.history.lines import history_lines
    from opensvc_hb.cli.hbmgr.history.origin import known_here
    from opensvc_hb.cli.hbmgr.status.service_page import EVENTS, service_page

    kept = ask(place, {"request": "statuses"}).get("services", {})
    known = known_here(place.log / "hb.journal")
    events = {name: history_lines(known[name], EVENTS) for name in document["services"] if name in known}
    return service_page(document, kept, events, colours())


def _watch(options: argparse.Namespace, place: Root, wanted: Optional[Sequence[str]]) -> ExitCode:
    from opensvc_hb.cli.hbmgr.status.live import watch

    if options.format == "json" or options.exit_code:
        raise WrongInvocation("status --watch: goes with neither --format json nor --exit-code")
    with contextlib.suppress(KeyboardInterrupt):
        watch(lambda: _status(place, wanted), options.interval, colours())
    print()
    return ExitCode.DONE


def _of_services(document: NodeStatus, wanted: Sequence[str]) -> NodeStatus:
    """Reduce a status document to the wanted services, given by heartbeat name or service name."""
    services = document["services"]
    names = {name: name for name in services}
    names.update((one["service"], name) for name, one in services.items() if one.get("service"))
    strangers = [name for name in wanted if name not in names]
    if strangers:
        raise NoSuchService(f"{', '.join(strangers)}: no such service here (have {', '.join(sorted(names))})")
    chosen = {names[name] for name in wanted}
    called = {name for name in names if names[name] in chosen}

    def concerns(alarm: AlarmStatus) -> bool:
        is_of_its_file = alarm.get("id") == "configuration-error" and alarm["subject"] in called
        return alarm["service"] in chosen or is_of_its_file

    alarms = [alarm for alarm in document["alarms"] if concerns(alarm)]
    return {
        **document,
        "services": {name: one for name, one in services.items() if name in chosen},
        "alarms": alarms,
        "other_alarms": len(document["alarms"]) - len(alarms),
    }


def show_links(options: argparse.Namespace, place: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.text import links_text

    status: NodeStatus = question(place, {"request": "status"})["status"]
    print_result(options, status["links"], links_text(status["links"], colours()))
    return ExitCode.DONE


def show_metrics(options: argparse.Namespace, place: Root) -> ExitCode:
    """Print what Prometheus reads; without a daemon, `opensvc_hb_up 0` precedes the usual error."""
    from opensvc_hb.client import DaemonDown
    from opensvc_hb.daemon.journal import wall_s
    from opensvc_hb.daemon.notifications.metrics import down_text, metrics_text

    def show(text: str) -> None:
        print(json.dumps({"metrics": text}) + "\n" if options.format == "json" else text, end="", flush=True)

    try:
        show(metrics_text(question(place, {"request": "status"})["status"], wall_s()))
    except DaemonDown:
        show(down_text())
        raise
    return ExitCode.DONE


def colours() -> bool:
    """Tell whether to use colours: the output is a terminal, and colours are not disabled."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR")

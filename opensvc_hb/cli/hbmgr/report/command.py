"""`hbmgr report >page.html`: reads the journals of all nodes, and prints the page."""

from __future__ import annotations

import argparse
import sys
from datetime import datetime
from typing import Dict, Tuple

from opensvc_hb.cli.hbmgr.asking import WrongInvocation, print_json, question
from opensvc_hb.cli.hbmgr.history.events import NoEntry, have_written, since_option
from opensvc_hb.cli.hbmgr.history.explain import read_journals
from opensvc_hb.cli.hbmgr.report.facts import report
from opensvc_hb.cli.hbmgr.report.page import page_text
from opensvc_hb.core.config import Link
from opensvc_hb.daemon.journal import read_entries, wall_s
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.links.cluster_files import read_monitor, read_nodes
from opensvc_hb.paths import Root
from opensvc_hb.status_types import NodeStatus, runs_on

ENTRIES_MAX = 100_000  # entries requested from another node: all that a journal of today's size holds


def show_report(options: argparse.Namespace, place: Root) -> ExitCode:
    """Print the report as HTML or JSON; missing journals are also reported on standard error."""
    if options.format != "json" and sys.stdout.isatty():
        raise WrongInvocation("report: it is a page for a browser: hbmgr report >page.html")
    now = datetime.now().astimezone()
    since = since_option("report", options.since, now)
    status: NodeStatus = {}
    try:
        status = question(place, {"request": "status"})["status"]
    except HbError as error:
        if not options.journal:
            print(f"hbmgr: report: without another node's journal: {error}", file=sys.stderr)
    have_written(place)
    journals = read_journals(
        place.log / "hb.journal", options.journal or (), status or None, entries_max=ENTRIES_MAX
    )
    for line in journals.missing:
        print(f"hbmgr: report: {line}", file=sys.stderr)
    if not any(journals.found):
        raise NoEntry(f"report: there is no entry in {place.log}/hb.journal")
    found = report(
        journals.found, _up_now(status), _links(place), since.timestamp(), now.timestamp(), journals.missing
    )
    if options.format == "json":
        print_json(found.as_json())
    else:
        sys.stdout.write(page_text(found))
    return ExitCode.DONE


def page_of_this_node(place: Root, status: NodeStatus, length_s: float) -> str:
    """Return the report page, built from this node's journal only."""
    now_s = wall_s()
    remark = "from the journal of this node alone; hbmgr report has those of all nodes"
    entries = read_entries(place.log / "hb.journal")
    return page_text(report([entries], _up_now(status), _links(place), now_s - length_s, now_s, [remark]))


def _up_now(status: NodeStatus) -> Dict[str, str]:
    """Return each service that the daemon knows, and the node on which it is up."""
    return {name: next(iter(runs_on(service)), "") for name, service in status.get("services", {}).items()}


def _links(place: Root) -> Tuple[Link, ...]:
    """Return the heartbeat paths; none if the cluster's files are wrong."""
    try:
        return read_monitor(place.hb / "monitor", read_nodes(place.hb / "nodes"))
    except HbError:
        return ()

"""What hbmgr checks and shows around an order that may stop services."""

import argparse
import contextlib
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from opensvc_hb.cli.hbmgr.asking import print_text
from opensvc_hb.client import DaemonError
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.node.daemon_queries import DaemonRefused, query_daemon, query_status, require_current_daemon
from opensvc_hb.node.findings import finding_lines, findings_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.stored_plans import finding_subject

STARTUP_LIMIT_S = 60.0
MOVE_WARNING_S = 10.0


def require_safe_stop(options: argparse.Namespace, node_root: Root, names: list[str] | None) -> None:
    from opensvc_hb.cli.before_stop import check_stop, compare_before_move

    if options.force:
        return
    answer = _instances_after_startup(node_root, names)
    svcnames = []
    for instance in answer.get("instances", {}).values():
        if instance["state"] in ("STARTED", "FROZEN_START"):
            svcnames.append(instance["service"])
    if options.command in ("switch", "giveback"):
        compare_before_move(node_root, [each["service"] for each in answer.get("instances", {}).values()])
    check_stop(node_root, svcnames, by_daemon=True, obstacles=options.command in ("leave", "standby"))
    if options.command in ("switch", "giveback", "standby"):
        _warn_before_move(node_root, answer.get("instances", {}))


def _warn_before_move(root: Root, instances: Mapping[str, Any]) -> None:
    """Print the differences between the nodes, data that would stay behind, bad compose files, full disks."""
    from opensvc_hb.admin.services.move_outcome import move_warnings
    from opensvc_hb.agent.service.parted_stacks import has_engine, stacks_of

    svcnames = [instance["service"] for instance in instances.values()]
    has_stacks = any(stacks_of(root, svcname) or has_engine(root, svcname) for svcname in svcnames)
    status = query_daemon(root, {"request": "status"}).get("status")
    if not status:
        return
    require_current_daemon(root, status)
    lines = move_warnings(status, instances)
    for line in lines:
        print(f"warning: {line}", file=sys.stderr)
    if lines and has_stacks and sys.stdin.isatty():
        print(f"the move begins in {MOVE_WARNING_S:g} s: Ctrl-C cancels it", file=sys.stderr)
        time.sleep(MOVE_WARNING_S)


def _instances_after_startup(root: Root, names: list[str] | None) -> dict[str, Any]:
    """Ask for the instances. Wait for a starting daemon, because it would queue an order without a check."""
    answer: dict[str, Any] = {}

    def has_answered() -> bool:
        nonlocal answer
        answer = query_daemon(root, {"request": "instances", "services": names})
        return answer.get("code") != ExitCode.TIMED_OUT

    if not wait_until(has_answered, STARTUP_LIMIT_S):
        raise DaemonRefused({**answer, "error": f"nothing was stopped: {answer['error']}; try again"})
    return answer


@contextlib.contextmanager
def order_progress(options: argparse.Namespace, root: Root, services: list[str] | None) -> Iterator[None]:
    """Show what a slow order is waiting for, unless the output is JSON. Ctrl-C ends only the waiting."""
    try:
        with contextlib.ExitStack() as stack:
            if options.format != "json":
                from opensvc_hb.cli.hbmgr.status.waiting import show_progress

                stack.enter_context(show_progress(lambda: query_status(root), services, os.environ))
            yield
    except KeyboardInterrupt:
        notice = "interrupted; an order that the daemon has got goes on: see hbmgr status"
        print(f"hbmgr: {notice}", file=sys.stderr)
        raise


def explain(options: argparse.Namespace, find_lines: Callable[[], Sequence[str]]) -> None:
    """After an order, print more about its outcome, unless the output is JSON."""
    if options.format != "json":
        with contextlib.suppress(HbError, DaemonError):  # the daemon may have left after its answer
            for line in find_lines():
                print_text(line, sys.stderr)


def explain_failed_move(options: argparse.Namespace, root: Root, services: list[str] | None) -> None:
    """After a move that has failed, print why a start failed, and where the service runs now."""
    from opensvc_hb.admin.services.move_outcome import failed_start_lines

    explain(options, lambda: failed_start_lines(lambda: query_status(root), services))


def unfinished_removal_lines(root: Root, services: Sequence[str]) -> list[str]:
    """Return the removals of these services that other nodes have begun."""
    subjects = {finding_subject("remove", name) for name in services}
    status = query_status(root)
    return finding_lines(status, [each for each in findings_of(status) if each["subject"] in subjects])


def warn_of_unstarted_stacks(options: argparse.Namespace, root: Root, services: list[str] | None) -> None:
    """After a move, print the stacks without which the service has started."""
    from opensvc_hb.admin.services.move_outcome import unstarted_stack_lines

    explain(options, lambda: unstarted_stack_lines(root, lambda: query_status(root), services or ()))


def warn_of_downtime(options: argparse.Namespace, node_root: Root, services: list[str] | None) -> None:
    """Before an order, warn about the services that will stay down because no node can take them."""
    # This only warns; the order is sent anyway, because scripts rely on that.
    if options.format == "json":
        return
    from opensvc_hb.cli.hbmgr.status.waiting import downtime_warnings

    status = query_daemon(node_root, {"request": "status"}).get("status")
    if status:
        for line in downtime_warnings(status, options.command, services):
            print_text(line, sys.stderr)

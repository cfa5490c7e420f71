"""Runs the plan of a change, and tells the operator about the old files."""

import contextlib
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any

from opensvc_hb.admin.change import ServiceChange
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.judging import DataChoice
from opensvc_hb.admin.data.steps import Survey
from opensvc_hb.admin.data.work import OldFiles, keep_copies
from opensvc_hb.admin.plan import Plan, results_of, run_plan
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.node.paths import Root


def data_lock(root: Root) -> AbstractContextManager[int]:
    return service_lock(root, "hbmgr add", 0.0)


def run_change(session: Session, plan: Plan, held_disk: DataDisk | None = None) -> list[object]:
    """Run a plan; `held_disk` is the disk of a service that keeps running during the copy."""
    os.chdir("/")  # a directory that is renamed, mounted or unmounted must not be in use
    with _kept_mounted(held_disk):
        results = run_plan(session, plan)
    for service in plan.subjects:
        keep_copies(session, service)
    return results


@contextlib.contextmanager
def _kept_mounted(disk: DataDisk | None) -> Iterator[None]:
    """Hold the disk open. If the service leaves, its stop ends this command, so no copy misses the disk."""
    if disk is None:
        yield
        return
    descriptor = os.open(disk.mount, os.O_RDONLY | os.O_DIRECTORY)
    try:
        disk.require_mounted()
        yield
    finally:
        os.close(descriptor)


def report_old_files(
    session: Session, change: ServiceChange, survey: Survey, results: Sequence[object]
) -> None:
    choice = next(iter(results_of(DataChoice, results)), survey.choice)
    old_files = [each for each in results_of(OldFiles, results) if each.folders]
    for node, folders in old_files:
        advice = "delete them when you wish"
        if choice is None or choice.holders.unused_directories(node):
            holder = "the service" if change.synced else "the disk"
            advice = f"{holder} may not have what they hold, so look before you delete them"
        # A shell expands the braces, so the long suffix is written once.
        old = (folders[0] if len(folders) == 1 else "{" + ",".join(folders) + "}") + change.suffix
        session.report(f"{node}: nothing uses the old files any more; {advice}: {old}")
    for node, folders in old_files:
        if node == session.node:
            places = folders[0] if len(folders) == 1 else "one of them"
            session.report(f"a shell that was in {places} is now among the old files: cd again")


def report_differences(session: Session, service: str) -> Mapping[str, Any]:
    """Have the daemons compare the nodes, tell how they differ for a service, and return their answer."""
    comparison = compare_nodes(session.root)
    for name, _node, text in (*comparison.get("errors", ()), *comparison["warnings"]):
        if name == service:
            session.report(f"warning: {name}: {text}")
    return comparison

"""Detects data that a service keeps under its node's name. It would then start empty on another node.

Only what the application has written since its start counts, so old files cause no warning after a repair.
Runs in: a worker of the daemon's runner; `hbmgr add`.
"""

from __future__ import annotations

import contextlib
import time
from typing import Iterator, Sequence

from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.service.local_data import excluded_paths, read_paths, service_pids
from opensvc_hb.linux.process.table import age_s, read_pid
from opensvc_hb.linux.tracking.named_data import NamedDataFinder
from opensvc_hb.linux.tracking.started_flag import flag_path
from opensvc_hb.node.finding.record import Finding, Severity
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of
from opensvc_hb.node.paths import Root


def named_data_finder(config: ResolvedConfig, folders: Sequence[str], section: str) -> NamedDataFinder:
    accepted = (*read_paths(config, section, "accept_differences"), *excluded_paths(config))
    return NamedDataFinder(config.node, folders, accepted)


def running_since(root: Root, svcname: str, pids: Sequence[int]) -> float:
    """Return when an application was started, by the clock of files; 0 if that is not known."""
    starts = [time.time() - age_s(process) for process in filter(None, map(read_pid, pids))]
    if not starts:
        with contextlib.suppress(OSError):
            return flag_path(root, svcname).stat().st_mtime
    return min(starts, default=0.0)


def named_data_findings(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], section: str
) -> Iterator[Finding]:
    """Yield at most one finding for a service that runs here; `section` takes `accept_differences`."""
    mount_points = list(names_of(holdings, HoldingKind.MOUNT_POINT))
    if not mount_points:
        return
    finder = named_data_finder(config, mount_points, section)
    pids = service_pids(root, config.svcname, holdings)
    paths = finder.find(pids, running_since(root, config.svcname, pids))
    if paths:
        accepted = (*read_paths(config, section, "accept_differences"), *map(finder.pattern_of, paths))
        yield Finding.of(
            "undeclared-use/node-name",
            Severity.UNKNOWN,
            service=config.svcname,
            subject=config.node,
            paths=", ".join(paths),
            accepted=" ".join(accepted),
            section=section,
        )

"""`hbmgr metrics`: this node's Prometheus metrics, for sites that collect them in their own way.

If no daemon answers, the only metric is `opensvc_hb_up 0`, with the usual error and exit code.
"""

from __future__ import annotations

import json
import sys
from typing import Any, Callable, Mapping

from opensvc_hb.client import DaemonDown
from opensvc_hb.daemon.journal import wall_s
from opensvc_hb.daemon.notifications.metrics import down_text, metrics_text
from opensvc_hb.errors import ExitCode


def print_metrics(ask_status: Callable[[], Mapping[str, Any]], as_json: bool) -> ExitCode:
    """Print the metrics; in JSON format they are a single string."""

    # Raises DaemonDown, after printing the metric which says that the daemon is down.
    def show(text: str) -> None:
        sys.stdout.write(json.dumps({"metrics": text}) + "\n" if as_json else text)

    try:
        document = ask_status()
    except DaemonDown:
        show(down_text())
        sys.stdout.flush()
        raise
    show(metrics_text(document, wall_s()))
    return ExitCode.DONE

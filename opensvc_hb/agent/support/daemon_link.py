"""What does the heartbeat daemon of this node know? That it does not run is a value, and no error."""

from __future__ import annotations

from typing import Any, Callable, Mapping

from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root

VERSION = 1
REPLY_S = 5.0  # how long a status waits for the daemon

# A function that sends one request to the daemon, and returns the reply as `ask_daemon` does.
Send = Callable[[Mapping[str, Any]], Mapping[str, Any]]


def ask_daemon(root: Root, request: Mapping[str, Any], timeout_s: float = REPLY_S) -> Mapping[str, Any]:
    """Send a request; without a daemon, return `{"ok": False, "running": False, "error": TEXT}`."""
    if not root.socket.exists():
        return {"ok": False, "running": False, "error": f"{root.socket} does not exist"}
    from opensvc_hb.client import request as send

    try:
        return dict(send(str(root.socket), {"version": VERSION, **request}, timeout_s))
    except HbError as error:
        running = error.exit_code is not ExitCode.NOT_RUNNING
        return {"ok": False, "running": running, "error": str(error)}


def compare_nodes(root: Root) -> Mapping[str, Any]:
    """Have the daemons compare the nodes now; a comparison that is missing becomes a warning."""
    found = ask_daemon(root, {"request": "compare"}, 6 * REPLY_S)
    failed = [("the nodes were not compared", "", found["error"])] if found.get("running") else []
    return {**found, "warnings": [*found.get("warnings", ()), *found.get("unknown", ()), *failed]}

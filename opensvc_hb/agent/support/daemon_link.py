"""Asks the heartbeat daemon of this node. A daemon that does not run is a value, and no error."""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root

PROTOCOL_VERSION = 1
REPLY_WAIT_S = 5.0  # how long a status waits for the daemon
STACK_ALLOWANCE_S = 1.0  # the further time of a comparison's task for each compose project
CACHE_TTL_S = 1.0  # the maximum age of a cached reply from the daemon

# A function that sends one request to the daemon, and returns the reply as `ask_daemon` does.
Send = Callable[[Mapping[str, Any]], Mapping[str, Any]]


def ask_daemon(root: Root, request: Mapping[str, Any], timeout_s: float = REPLY_WAIT_S) -> Mapping[str, Any]:
    """Send a request; without a daemon, return `{"ok": False, "running": False, "error": TEXT}`."""
    if not root.socket.exists():
        return {"ok": False, "running": False, "error": f"{root.socket} does not exist"}
    from opensvc_hb.client import request as send

    try:
        return dict(send(str(root.socket), {"version": PROTOCOL_VERSION, **request}, timeout_s))
    except HbError as error:
        is_running = error.exit_code is not ExitCode.NOT_RUNNING
        return {"ok": False, "running": is_running, "error": str(error)}


def compare_nodes(root: Root, further_s: float = 0.0) -> Mapping[str, Any]:
    """Have the daemons compare the nodes now; a comparison that is missing becomes a warning."""
    from opensvc_hb.linux.containers.stack import KeptStacks  # imported late for speed

    # A round that is under way ends first, and each round asks compose twice about each stack.
    limit_s = 6 * REPLY_WAIT_S + 4 * STACK_ALLOWANCE_S * len(KeptStacks(str(root.var)).all())
    reply = ask_daemon(root, {"request": "compare"}, limit_s + further_s)
    error_rows = [("the nodes were not compared", "", reply["error"])] if reply.get("running") else []
    return {**reply, "warnings": [*reply.get("warnings", ()), *reply.get("unknown", ()), *error_rows]}


class InstanceCache:
    """The daemon's answer on this node's instances of some services.

    Without this cache, each hb resource would cost a request, a connection and a wake-up of the daemon.
    """

    def __init__(self, send_request: Send, svcnames: Sequence[str]) -> None:
        self._send_request = send_request
        self._request = {"request": "instances", "services": list(svcnames)}
        self._reply: Mapping[str, Any] = {}
        self._instances: dict[str, Mapping[str, Any]] = {}
        self._expires_at = 0.0

    def request(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        if request.get("request") == "instance":
            return self.instance(str(request["service"]))
        return self._send_request(request)

    def instance(self, name: str) -> Mapping[str, Any]:
        """Return the daemon's information on a service, given its heartbeat name or service name."""
        if time.monotonic() > self._expires_at:
            self._reply = self._send_request(self._request)
            instance_by_name = self._reply.get("instances", {})
            self._instances = {str(fields.get("service")): fields for fields in instance_by_name.values()}
            self._instances.update(instance_by_name)
            self._expires_at = time.monotonic() + CACHE_TTL_S
        if not self._reply.get("ok"):
            return self._reply
        if name not in self._instances:
            return {"ok": False, "error": f"{name}: no such service"}
        return {"ok": True, **self._instances[name]}

"""What does the daemon report of many instances? One request covers all, and is cached briefly.

Otherwise each hb resource would cost a request, a connection and a wake-up of the daemon.
"""

from __future__ import annotations

import time
from typing import Any, Callable, Mapping, Optional, Sequence

from opensvc_hb.agent.support.daemon_link import Send

# The maximum age of the cached reply. If a slow resource delays the others, the daemon is queried again.
CACHE_S = 1.0


class InstanceCache:
    """The daemon's answer on this node's instances: those of `svcnames`, or all if that is None."""

    def __init__(
        self,
        send: Send,
        svcnames: Optional[Sequence[str]] = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._send = send
        self._clock = clock
        self._request: dict[str, Any] = {"request": "instances"}
        if svcnames is not None:
            self._request["services"] = list(svcnames)
        self._reply: Mapping[str, Any] = {}
        self._instances: dict[str, Mapping[str, Any]] = {}
        self._fetched_at: Optional[float] = None

    def request(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        if request.get("request") == "instance":
            return self.instance(str(request["service"]))
        return self._send(request)

    def instance(self, name: str) -> Mapping[str, Any]:
        """Return the daemon's information on a service, given its heartbeat name or service name."""
        now = self._clock()
        if self._fetched_at is None or now - self._fetched_at > CACHE_S:
            self._reply = self._send(self._request)
            by_name = self._reply.get("instances", {})
            self._instances = {str(fields.get("service")): fields for fields in by_name.values()}
            self._instances.update(by_name)
            self._fetched_at = self._clock()
        if not self._reply.get("ok"):
            return self._reply
        if name not in self._instances:
            return {"ok": False, "error": f"{name}: no such service"}
        return {"ok": True, **self._instances[name]}

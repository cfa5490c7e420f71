"""What does the daemon report of many instances? One request covers all, and is cached briefly.

Otherwise each hb resource would cost a request, a connection and a wake-up of the daemon.
"""

from __future__ import annotations

import time
from typing import Any, Callable, Dict, Mapping, Optional, Sequence

from opensvc_hb.agent.daemon_link import Ask

# The maximum age of the cached reply. If a slow resource delays the others, the daemon is queried again.
BELIEVED_S = 1.0


class Heartbeats:
    """The daemon's answer on this node's instances: those of `svcnames`, or all if that is None."""

    def __init__(
        self,
        ask_daemon: Ask,
        svcnames: Optional[Sequence[str]] = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._ask_daemon = ask_daemon
        self._clock = clock
        self._request: Dict[str, Any] = {"request": "instances"}
        if svcnames is not None:
            self._request["services"] = list(svcnames)
        self._answer: Mapping[str, Any] = {}
        self._instances: Dict[str, Mapping[str, Any]] = {}
        self._asked_at: Optional[float] = None

    def ask(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        if request.get("request") == "instance":
            return self.of(str(request["service"]))
        return self._ask_daemon(request)

    def of(self, name: str) -> Mapping[str, Any]:
        """Return the daemon's information on a service, given its heartbeat name or service name."""
        now = self._clock()
        if self._asked_at is None or now - self._asked_at > BELIEVED_S:
            self._answer = self._ask_daemon(self._request)
            by_name = self._answer.get("instances", {})
            self._instances = {str(fields.get("service")): fields for fields in by_name.values()}
            self._instances.update(by_name)
            self._asked_at = self._clock()
        if not self._answer.get("ok"):
            return self._answer
        if name not in self._instances:
            return {"ok": False, "error": f"{name}: no such service"}
        return {"ok": True, **self._instances[name]}

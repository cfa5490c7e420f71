"""No agent drives this node's services, so only script-driven services exist."""

from __future__ import annotations

from typing import Any, Callable, Dict, Sequence, Tuple

from opensvc_hb.agent.declared import Declaration, Declarations
from opensvc_hb.agent.log import ServiceLog
from opensvc_hb.core.health import ProbeResult
from opensvc_hb.core.states import Avail
from opensvc_hb.errors import HbError


class NoAgentError(HbError):
    """A request needs an agent, but no usable agent exists."""


class NoAgent:
    """Stands in for a missing agent; if it `is_gone`, its services may still run and stay known."""

    is_kept = False  # see `EmbeddedAgent`

    def __init__(self, why: str, is_gone: bool) -> None:
        self._why = why
        self._is_gone = is_gone

    def declare(self, look_up_s: float = 0.0) -> Declarations:
        """Return no services; raises NoAgentError if the agent is gone, as its services may still run."""
        if self._is_gone:
            raise NoAgentError(self._why)
        return Declarations((), ())

    def declare_as(self, svcname: str, name: str, nodes: Tuple[str, ...]) -> Declaration:
        raise NoAgentError(f"{svcname}: {self._why}")

    def _refuse(self, svcname: str) -> int:
        ServiceLog(svcname).error(self._why)
        return 1

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        return self._refuse(svcname)

    def stop(self, svcname: str, at_once: bool = False, gives_notice: bool = False) -> int:
        return self._refuse(svcname)

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        return self._refuse(svcname)

    prepare = announce = _refuse

    def verify(self, svcname: str) -> ProbeResult:
        return ProbeResult(Avail.UNKNOWN, self._why)

    held = verify

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        return ProbeResult(Avail.UNKNOWN, self._why)

    def gather(self, svcnames: Sequence[str]) -> None: ...

    def status(self, svcname: str) -> Dict[str, Any]:
        raise NoAgentError(f"{svcname}: {self._why}")

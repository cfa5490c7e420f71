"""No agent drives this node's services, so only script-driven services exist."""

from collections.abc import Callable

from opensvc_hb.agent.adapters.agent import Agent
from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.errors import HbError


class NoAgent(Agent):
    """Stands in for a missing agent; if it `is_gone`, its services may still run and stay known."""

    drives_services = False

    def __init__(self, loader: Loader, reason: str, is_gone: bool) -> None:
        super().__init__(loader.root)
        self._loader = loader
        self._reason = reason
        self._is_agent_gone = is_gone

    def loader(self, is_thorough: bool = False) -> Loader:
        return self._loader.renewed()

    def declare(self, lookup_limit_s: float = 0.0) -> Declarations:
        """Return no services; raises HbError if the agent is gone, as its services may still run."""
        if self._is_agent_gone:
            raise HbError(self._reason)
        return Declarations((), ())

    def declare_as(self, svcname: str, name: str, nodes: tuple[str, ...]) -> Declaration:
        raise HbError(f"{svcname}: {self._reason}")

    def _refuse_action(self, svcname: str) -> int:
        ServiceLog(svcname).error(self._reason)
        return 1

    def start(self, svcname: str, may_begin: Callable[[], bool] = lambda: True) -> int:
        return self._refuse_action(svcname)

    def stop(self, svcname: str, at_once: bool = False, grace_s: float | None = None) -> int:
        return self._refuse_action(svcname)

    def restart(
        self, svcname: str, rid: str, attempt: str, may_begin: Callable[[], bool] = lambda: True
    ) -> int:
        return self._refuse_action(svcname)

    prepare = announce = _refuse_action

    def verify(self, svcname: str, after_stop: bool = False) -> ProbeResult:
        return ProbeResult(Avail.UNKNOWN, self._reason)

    def examine(self, svcname: str, was_started: bool) -> ProbeResult:
        return ProbeResult(Avail.UNKNOWN, self._reason)

    def _status_to_verify(self, service: Service, after_stop: bool = False) -> ServiceStatus:
        return self.status(service.name)

    def status(self, svcname: str) -> ServiceStatus:
        raise HbError(f"{svcname}: {self._reason}")

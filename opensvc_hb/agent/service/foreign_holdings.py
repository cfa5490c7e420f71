"""Lists what belongs to a service of an installed agent, or of scripts only: no driver of ours runs it.

Its file cannot have our keywords, so comments in its scripts and units have them
(`linux/tracking/managed_parts`).
"""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, Self

from opensvc_hb.agent.service.foreign_resource import still_active
from opensvc_hb.agent.service.holdings import all_holdings, file_holdings, managed_parts_of
from opensvc_hb.agent.service.model import Service
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.ownership import Holding, comparable_names
from opensvc_hb.node.paths import Root


class ExternalUse(NamedTuple):
    """The holdings of such a service, and its applications by rid."""

    holdings: tuple[Holding, ...]
    applications: Mapping[str, ManagedParts]

    @classmethod
    def lookup(cls, declared: Sequence[Holding], app_belongings: Mapping[str, ManagedParts]) -> Self:
        return cls(all_holdings(declared, app_belongings.values()), app_belongings)

    @classmethod
    def of_service(cls, service: Service) -> Self:
        return cls.lookup(file_holdings(service), managed_parts_of(service))

    def dangers(self) -> Iterator[tuple[str, str]]:
        """Yield each alarm with its rid."""
        for rid, app in self.applications.items():
            yield from ((rid, warning) for warning in app.dangers(lambda: self.holdings))

    def extend_status(self, status: ServiceStatus, root: Root, svcname: str) -> ServiceStatus:
        """Protect a service that runs here, and add its holdings and alarms to its status."""
        crash_reports = []
        if is_started(root, svcname):
            for rid, app in self.applications.items():
                with contextlib.suppress(ActionError):  # the next status tries again
                    app.protect(svcname)
                    crash = "" if app.units else app.crash_report(svcname, must_run=False).reason
                    crash_reports.append((rid, crash))
        for rid, warning in (*self.dangers(), *crash_reports):
            resource = status.resource(rid)
            if warning and resource is not None:
                status = status.with_resources([resource.with_danger(warning)])
        return status._replace(holds=comparable_names(self.holdings))

    def probe_leftovers(self, root: Root, svcname: str) -> ProbeResult:
        """Return whether anything is still active of a service that should be down."""
        try:
            active_names = still_active(self.holdings, str(root.run), svcname)
            for app in self.applications.values():
                active_names += app.held()
        except ActionError as error:
            return ProbeResult(Avail.UNKNOWN, str(error))
        if not active_names:
            return ProbeResult(Avail.DOWN)
        return ProbeResult(Avail.MIXED, f"still here: {', '.join(active_names)}")

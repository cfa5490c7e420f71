"""What belongs to a service that no driver of ours runs: one of an installed agent, or of scripts only?

Its file cannot have our keywords, so comments in its scripts and units have them
(`linux/tracking/belongings`).
"""

from __future__ import annotations

import contextlib
from typing import Any, Iterator, Mapping, NamedTuple, Sequence

from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.holdings import all_holdings
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.queries.health import ALARM_PREFIX, ProbeResult
from opensvc_hb.core.queries.status_record import DaemonKeys
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.storage.device_use import DeviceProbe, MountLock, wait_for_release
from opensvc_hb.linux.tracking.belongings import Belongings
from opensvc_hb.linux.tracking.holdings import NodeHoldings
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.ownership import Holding, HoldingKind, comparable_names, names_of
from opensvc_hb.node.paths import Root


class ExternalUse(NamedTuple):
    """The holdings of such a service, and its applications by rid."""

    holdings: tuple[Holding, ...]
    applications: Mapping[str, Belongings]

    @classmethod
    def lookup(cls, declared: Sequence[Holding], app_belongings: Mapping[str, Belongings]) -> ExternalUse:
        return cls(all_holdings(declared, app_belongings.values()), app_belongings)

    def dangers(self) -> Iterator[tuple[str, str]]:
        """Yield each alarm with its rid."""
        for rid, app in self.applications.items():
            yield from ((rid, warning) for warning in app.dangers(lambda: self.holdings))

    def extend_status(self, document: dict[str, Any], root: Root, svcname: str) -> dict[str, Any]:
        """Protect a service that runs here, and add its holdings and alarms to its status document."""
        crash_reports = []
        if is_started(root, svcname):
            for rid, app in self.applications.items():
                with contextlib.suppress(ActionError):  # the next status tries again
                    app.protect(svcname)
                    crash = "" if app.units else app.crash_report(svcname, must_run=False).reason
                    crash_reports.append((rid, crash))
        for rid, warning in (*self.dangers(), *crash_reports):
            if warning and rid in document["resources"]:
                document["resources"][rid]["log"] += f"warn: {ALARM_PREFIX}{warning}\n"
        return {**document, **DaemonKeys(holds=comparable_names(self.holdings))}

    def probe_leftovers(self, root: Root, svcname: str) -> ProbeResult:
        """Return whether anything is still active of a service that should be down."""
        dangerous = [holding for holding in self.holdings if holding.kind.endangers]
        risky = [holding for holding in dangerous if holding.kind is not HoldingKind.PULLED_UNIT]
        try:
            active_names = [str(holding) for holding in NodeHoldings().still_held(risky)]
            for app in self.applications.values():
                active_names += app.held()
            active_names = active_names or wait_for_release(lambda: self._device_uses(root, svcname))
        except ActionError as error:
            return ProbeResult(Avail.UNKNOWN, str(error))
        if not active_names:
            return ProbeResult(Avail.DOWN)
        return ProbeResult(Avail.MIXED, f"still here: {', '.join(active_names)}")

    def _device_uses(self, root: Root, svcname: str) -> list[str]:
        probe = DeviceProbe(MountLock(str(root.run), svcname).is_claimed)
        uses: list[str] = []
        for dev in names_of(self.holdings, HoldingKind.DEVICE):
            uses += probe.uses_by_name(dev, run)
        return uses

"""What belongs to a service that no driver of ours runs: one of an installed agent, or of scripts only?

Its file cannot have our keywords, so comments in its scripts and units have them (`linux/belongings`).
"""

from __future__ import annotations

import contextlib
from typing import Any, Dict, Iterator, Mapping, NamedTuple, Sequence, Tuple

from opensvc_hb.agent.holdings import looked_up
from opensvc_hb.core.health import ALARM, ProbeResult
from opensvc_hb.core.states import Avail
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.belongings import Belongings
from opensvc_hb.linux.holdings import NodeHoldings
from opensvc_hb.linux.started_mark import is_marked
from opensvc_hb.ownership import Holding, HoldingKind, compared
from opensvc_hb.paths import Root


class Unsectioned(NamedTuple):
    """The holdings of such a service, and its applications by rid."""

    holdings: Tuple[Holding, ...]
    applications: Mapping[str, Belongings]

    @classmethod
    def of(cls, in_file: Sequence[Holding], applications: Mapping[str, Belongings]) -> Unsectioned:
        return cls(looked_up(in_file, applications.values()), applications)

    def dangers(self) -> Iterator[Tuple[str, str]]:
        """Yield each alarm with its rid."""
        for rid, each in self.applications.items():
            yield from ((rid, text) for text in each.dangers(lambda: self.holdings))

    def completed(self, document: Dict[str, Any], root: Root, svcname: str) -> Dict[str, Any]:
        """Protect a service that runs here, and add its holdings and alarms to its status document."""
        crashes = []
        for rid, each in self.applications.items() if is_marked(root, svcname) else ():
            with contextlib.suppress(ActionError):  # the next status tries again
                each.protect(svcname)
                crashes.append((rid, "" if each.units else each.crashed(svcname, must_run=False)[0]))
        for rid, text in (*self.dangers(), *crashes):
            if text and rid in document["resources"]:
                document["resources"][rid]["log"] += f"warn: {ALARM}{text}\n"
        return {**document, "holds": compared(self.holdings)}

    def left(self) -> ProbeResult:
        """Return whether anything is still active of a service that should be down."""
        listed = [it for it in self.holdings if it.kind.endangers and it.kind is not HoldingKind.PULLED_UNIT]
        try:
            found = [
                *NodeHoldings().still_held(listed),
                *(it for each in self.applications.values() for it in each.held()),
            ]
        except ActionError as error:
            return ProbeResult(Avail.UNKNOWN, str(error))
        if not found:
            return ProbeResult(Avail.DOWN)
        return ProbeResult(Avail.MIXED, f"still here: {', '.join(map(str, found))}")

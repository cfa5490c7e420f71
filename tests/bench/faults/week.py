"""How long do clients wait in an administrator's week, on the cluster and on one plain server?"""

from __future__ import annotations

import contextlib
import io
import tempfile
from pathlib import Path
from typing import Sequence

from tests.bench.figures import MANAGER, OURS, Target
from tests.bench.plan import Plan
from tests.lab.week.week_events import EVENTS, Event, Observation, observe
from tests.lab.week.week_site import Week

CLIENTS = {"pg": "PostgreSQL", "shop": "nginx"}
LONGER_MAX_S = 2.0  # than on the plain server, for an event that moves nothing


def measure_week(plan: Plan) -> None:
    """Play each event on one site; the nodes print each command, so their output is dropped."""
    with (
        plan.attempt("an administrator's week"),
        contextlib.redirect_stdout(io.StringIO()),
        tempfile.TemporaryDirectory(prefix="bench-week-", dir="/var/tmp") as folder,
        Week() as week,
    ):
        week.begin(Path(folder))
        for event in EVENTS:
            _add_waits(plan, event, [observe(week, event) for _ in range(plan.times(1))])


def _add_waits(plan: Plan, event: Event, samples: Sequence[Observation]) -> None:
    for service, client in CLIENTS.items():
        waits_s = [sample.waits_s[service] for sample in samples]
        plain_waits_s = [sample.plain_waits_s[service] for sample in samples if event.is_compared]
        has_target = event.is_compared and not event.outcome.may_move
        target = Target(max(plain_waits_s) + LONGER_MAX_S) if has_target else None
        plan.add("week", event.name, client, OURS, waits_s, target, unit="s")
        plan.add("week", event.name, client, MANAGER, plain_waits_s, unit="s")

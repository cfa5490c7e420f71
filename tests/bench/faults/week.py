"""How long do clients wait in an administrator's week, on the cluster and on one plain server?

Each sample is a whole week on a site of its own.
Most of a week is waiting, so several sites play side by side.
"""

import contextlib
import io
import os
import statistics
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.bench.figures import MANAGER, OURS, Target
from tests.bench.plan import SAMPLES, Plan, say
from tests.lab.week.machine_events import pause_active_node
from tests.lab.week.week_events import playable
from tests.lab.week.week_judge import Event, Observation, observe
from tests.lab.week.week_site import Week

# These disks have no reservation, so a short wait after that pause could hide a damaged database.
EVENTS = [event for event in playable(Week.traits) if event.act is not pause_active_node]
CLIENTS = {"pg": "PostgreSQL", "shop": "nginx"}
LONGER_MAX_S = 2.0  # than on the plain server, for an event that moves nothing
HEAD_START_S = 100.0  # of each site before the next, so that their boots and upgrades do not coincide


def measure_week(plan: Plan) -> None:
    """Add two figures for each event and client; the nodes print each command, so their output is dropped."""
    weeks: list[dict[Event, Observation]] = []
    count = plan.times(SAMPLES)
    with contextlib.redirect_stdout(io.StringIO()):
        for done in range(0, count, plan.at_once):
            weeks += _play_side_by_side(plan, min(plan.at_once, count - done))
    for event in EVENTS:
        samples = [week[event] for week in weeks if event in week]
        if samples:
            _add_waits(plan, event, samples)


def _play_side_by_side(plan: Plan, count: int) -> list[dict[Event, Observation]]:
    """All sites are set up before the first event, because a set-up takes a whole processor."""
    with contextlib.ExitStack() as running:
        sites = []
        for _ in range(count):
            with plan.attempt("a site for an administrator's week"):
                folder = running.enter_context(
                    tempfile.TemporaryDirectory(prefix="bench-week-", dir="/var/tmp")
                )
                site = running.enter_context(Week())
                site.begin(Path(folder))
                sites.append(site)
        with ThreadPoolExecutor(count) as pool:
            return list(pool.map(lambda numbered: _play(plan, *numbered), enumerate(sites, 1)))


def _play(plan: Plan, number: int, site: Week) -> dict[Event, Observation]:
    """Return what was seen up to the end of the week, or up to the event that failed."""
    time.sleep((number - 1) * HEAD_START_S)
    seen = {}
    with plan.attempt(f"week {number}"), site:
        for event in EVENTS:
            seen[event] = observe(site, event)
            harms = seen[event].seen.harms(event.outcome)
            if harms:
                plan.failures.append(f"week {number}, {event.name}: {harms}")
            wait_s = max(seen[event].waits_s[service] for service in CLIENTS)
            say(f"week {number}, {event.name}: {wait_s:.1f} s, load {os.getloadavg()[0]:.1f}")
    return seen


def _add_waits(plan: Plan, event: Event, samples: Sequence[Observation]) -> None:
    for service, client in CLIENTS.items():
        waits_s = [sample.waits_s[service] for sample in samples]
        plain_waits_s = [sample.waits_s[f"plain-{service}"] for sample in samples if event.is_compared]
        has_target = event.is_compared and not event.outcome.may_move
        target = Target(statistics.median(plain_waits_s) + LONGER_MAX_S) if has_target else None
        plan.add("week", event.name, client, OURS, waits_s, target, unit="s")
        plan.add("week", event.name, client, MANAGER, plain_waits_s, unit="s")

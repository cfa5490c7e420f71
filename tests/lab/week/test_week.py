"""An administrator's week with stock applications and the default timeout, beside a plain server.

No event may lose a confirmed row, reset a healthy node, or leave one frozen. The clients' waits are only
printed; `bench.py week` has them too. `WEEK=PATTERN` plays only the events whose functions' names match.
With `AGENT=DIRECTORY`, that real OpenSVC agent runs the services.
"""

from __future__ import annotations

import os
import re

import pytest

from tests.lab.lease.resets import JUDGE
from tests.lab.week import week_events
from tests.lab.week.week_events import Event, Observation, Outcome, observe
from tests.lab.week.week_site import SERVICES, Week

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


def faults_of(event: Event, seen: Observation) -> list[str]:
    resets = JUDGE.take_unexpected()
    faults = [] if event.outcome is Outcome.MAY_RESET else [f"a reset: {reset}" for reset in resets]
    if seen.lost_rows:
        faults.append(f"lost rows: {seen.lost_rows}")
    if seen.has_moved and not event.outcome.may_move:
        faults.append("a service has moved")
    if seen.has_new_processes and event.outcome is Outcome.UNTOUCHED:
        faults.append("an application was restarted")
    return faults


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("events", "busy_processes"),
    [
        pytest.param((*week_events.LEASE_EVENTS, *week_events.PATIENCE_EVENTS), 0, id="patience"),
        pytest.param((*week_events.ROUTINE_EVENTS, *week_events.FAILURE_EVENTS), 0, id="routine"),
        pytest.param(week_events.LEASE_EVENTS, 2, id="busy"),
    ],
)
def test_no_event_loses_a_row_or_needs_an_operator(workdir, needs_root, events, busy_processes):
    chosen = [event for event in events if re.search(os.environ.get("WEEK", ""), event.act.__name__)]
    if not chosen:
        pytest.skip("WEEK matches none of these events")
    faults = []
    with Week() as week:
        week.begin(workdir)
        week.keep_processors_busy(busy_processes)
        for event in chosen:
            print(f"==== {event.name}")
            seen = observe(week, event)
            waits = (
                f"{name} {seen.waits_s[name]:.1f} s (plain {seen.plain_waits_s[name]:.1f})"
                for name in SERVICES
            )
            print(f"MEASURED {event.name}: {', '.join(waits)}, at a load of {os.getloadavg()[0]:.1f}")
            new_faults = faults_of(event, seen)
            if new_faults:
                print(f"FAULTS {new_faults}\n{week.report()}")
            faults += [f"{event.name}: {fault}" for fault in new_faults]
    assert faults == []

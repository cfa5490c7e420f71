"""The makers' own procedures end on a cluster as on a plain server, and nothing moves.

`WEEK=PATTERN` types only the procedures whose names match.
"""

import functools
import os
import re

import pytest

from tests.lab.agents.trees import REAL
from tests.lab.watch import Outcome
from tests.lab.week.procedure_site import ProcedureSite
from tests.lab.week.procedures import PROCEDURES
from tests.lab.week.week_judge import Event, play

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


@pytest.mark.timeout(1800)
@pytest.mark.skipif(bool(REAL), reason="the files name units, which only the embedded agent starts")
def test_each_procedure_ends_as_on_a_plain_server(workdir, needs_root):
    chosen = [procedure for procedure in PROCEDURES if re.search(os.environ.get("WEEK", ""), procedure.name)]
    if not chosen:
        pytest.skip("WEEK matches no procedure")
    faults = []
    with ProcedureSite() as site:
        site.begin(workdir)
        for procedure in chosen:
            name = f"{procedure.name} ({procedure.source})"
            event = Event(name, functools.partial(ProcedureSite.follow, procedure=procedure), Outcome.STAYS)
            faults += [f"{name}: {fault.value}: {evidence}" for fault, evidence in play(site, event).items()]
    assert faults == []

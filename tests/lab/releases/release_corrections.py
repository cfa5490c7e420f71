"""The results of a release that today's tree changes on purpose. CHANGELOG.md names each of them.

Only a wrong result belongs here. New advice about a cluster that works is no reason to fail a command.
"""

from __future__ import annotations

import re
from typing import NamedTuple, Optional

from tests.lab.releases.release_facts import Difference


class Correction(NamedTuple):
    """The last three fields are regular expressions for the whole of those fields of a `Difference`."""

    wrong_result: str
    state: str
    command: str
    change: str


CORRECTIONS = {
    "7b56ebec": (
        Correction(
            "the overall status looked healthy although a heartbeat link was down",
            state="link down",
            command="svcmon .*|svcmgr -s web (print|json) status.*",
            change=r".*\.overall: '?(up|down)'? -> '?warn'?",
        ),
        Correction(
            "a repeated option was refused although nothing would be dropped",
            state="repeated options",
            command=".*",
            change="exit: 2 -> 0",
        ),
        Correction(
            "the stop of a resource that mounts nothing was refused",
            state="advice",
            command="svcmgr -s site --cluster (stop|restart) --rid fs#.",
            change="exit: 1 -> 0",
        ),
        Correction(
            "advice about a service that works failed a command",
            state="advice",
            command="hbmgr status --exit-code",
            change="exit: 1 -> 0",
        ),
        Correction(
            "a start that works was predicted to fail",
            state="start provides",
            command="hbmgr (check|status --exit-code|switch site --to n2)",
            change="exit: [15] -> 0",
        ),
    ),
}


def wrong_result_of(release: str, difference: Difference) -> Optional[str]:
    """Return the wrong result that a difference corrects; None if the list does not name the difference."""
    for correction in CORRECTIONS.get(release, ()):
        if (
            re.fullmatch(correction.state, difference.state)
            and re.fullmatch(correction.command, difference.command)
            and re.fullmatch(correction.change, difference.change)
        ):
            return correction.wrong_result
    return None

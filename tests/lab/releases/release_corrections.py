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


_HIDDEN_LINK = Correction(
    "the overall status looked healthy although a heartbeat link was down",
    state="link down",
    command="svcmon .*|svcmgr -s web (print|json) status.*",
    change=r".*\.overall: '?(up|down)'? -> '?warn'?",
)
CORRECTIONS = {
    "916c2b40": (
        _HIDDEN_LINK,
        Correction(
            "check passed although a takeover would fail",
            state="check fails|start failed|node dead",
            command="hbmgr check .*",
            change="exit: 0 -> 1|json.ok: True -> False",
        ),
        Correction(
            "the status of one service passed although its only other node was dead",
            state="node dead",
            command="hbmgr status web --exit-code .*",
            change="exit: 0 -> 1",
        ),
        Correction(
            "a start that works was predicted to fail",
            state="start provides",
            command="hbmgr check",
            change="exit: 1 -> 0",
        ),
        Correction(
            "the disk was unmounted under the running application",
            state="by hand",
            command="svcmgr -s web --cluster (stopfs|stop --rid fs#1)",
            change="exit: 0 -> 1",
        ),
    ),
    "7b56ebec": (
        _HIDDEN_LINK,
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

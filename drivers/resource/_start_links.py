"""Finds the start scripts that only links in SVC.d name, as in the agents before 1.8.

Those agents run S10name at a start, K90name at a stop and C10name for a status. The folder is often on
the service's own disk, so no validation of the file can see it.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from opensvc_hb.agent.resource import Finding, ResourceContext, Severity
from opensvc_hb.linux.kernel_files import names_in

_LINK_NAME = re.compile(r"([SKC])(\d+)")
_VERBS = {"S": "start", "K": "stop", "C": "check"}


def unnamed_script_findings(context: ResourceContext) -> Iterator[Finding]:
    """Yield a finding for each such script that would be started. No agent does that for SVC.conf."""
    folder = Path(context.etc, f"{context.svcname}.d")
    positions: dict[str, dict[str, str]] = {}  # by script and verb
    for name in () if context.is_conf else sorted(names_in(folder)):
        match = _LINK_NAME.match(name)
        if match is not None:
            positions.setdefault(os.path.realpath(folder / name), {})[_VERBS[match[1]]] = match[2]
    for resource in context.service_resources() if positions else ():
        for _keyword, program in resource.programs():
            positions.pop(os.path.realpath(program), None)
    for script, numbers in positions.items():
        if "start" in numbers:
            lines = ", ".join(f"{verb} = {int(numbers[verb])}" for verb in _VERBS.values() if verb in numbers)
            cause = (
                f"{script} is not run, because only links in {folder} name it: "
                f"add a section [app#N] with script = {script}, {lines}; or remove the links"
            )
            yield Finding(cause, severity=Severity.DANGER)

"""OpenHA's check script: called with `start` before each start of a service, which it can refuse.

A line of the `services` file names it. It is called at no other time, and a start with a check script is
never prepared in advance: the script may power the other node off. Runs in: the runner process and the
workers it forks.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable

from opensvc_hb.agent.declared import declared
from opensvc_hb.agent.foreign_script import ScriptEnd
from opensvc_hb.agent.log import ServiceLog
from opensvc_hb.agent.service_file.names import cluster_nodes, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.errors import HbError
from opensvc_hb.ini import read
from opensvc_hb.paths import Root
from opensvc_hb.services_table import (
    CHECKS_NOTHING,
    ServiceLine,
    find_agent_service,
    is_stonith_link,
    services_path,
)

# Extra time for a start with a check script: a fencing device may take a minute to power a node off.
LIMIT_S = 120.0

RunScript = Callable[[str, str, Path, Callable[[str], None]], ScriptEnd]  # the signature of `run_script`


def check_of_agent_service(root: Root, node: str, svcname: str, fences: bool) -> str:
    """Return a service's check script; "" if it has none, or the daemon `fences` instead of it."""
    line = find_agent_service(services_path(root), svcname, lambda: _in_heartbeat(root, node, svcname))
    return "" if line is None else check_of_line(line, fences)


def check_of_line(line: ServiceLine, fences: bool) -> str:
    if line.check_script in CHECKS_NOTHING or (fences and is_stonith_link(line.check_script)):
        return ""
    return line.check_script


def refusal(script: str, svcname: str, root: Root, log: ServiceLog, run: RunScript) -> int:
    """Run the check script; return 0 if the service may start, otherwise the script's exit status."""
    end = _run(script, "start", svcname, root, log, run)
    if end.status == 0:
        log.info("check script OK")
    else:  # a single line, because an alarm shows it
        log.error(f"check script failed: {'; '.join(end.words)}")
    return end.status


def call(script: str, verb: str, svcname: str, root: Root, log: ServiceLog, run: RunScript) -> int:
    end = _run(script, verb, svcname, root, log, run)
    for words in end.words:
        log.error(words)
    return end.status


def _run(script: str, verb: str, svcname: str, root: Root, log: ServiceLog, run: RunScript) -> ScriptEnd:
    output = root.outputs / f"svc_{svcname}_{Path(script).name}.log"
    log.info(f"spawn: {script} {verb}")
    return run(script, verb, output, log.info)


def _in_heartbeat(root: Root, node: str, svcname: str) -> str:
    try:
        file = read(service_file(root, svcname), words=WORDS)
        one = declared(ResolvedConfig(file, svcname, node, cluster_nodes(root)))
    except HbError:
        return svcname
    return svcname if one is None else one.name

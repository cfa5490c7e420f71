"""OpenHA's check script: called with `start` before each start of a service, which it can refuse.

A line of the `services` file names it. It is called at no other time, and a start with a check script is
never prepared in advance: the script may power the other node off. Runs in: the runner process and the
workers it forks.
"""

from functools import partial
from pathlib import Path

from opensvc_hb.agent.adapters.declaration import read_declaration
from opensvc_hb.agent.adapters.proven_loader import ProvenLoader
from opensvc_hb.agent.support.log import ServiceLog, keep_output
from opensvc_hb.agent.support.run_script import ScriptExit, run_program
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import (
    NO_OP_CHECKS,
    ServiceLine,
    find_agent_service,
    is_stonith_link,
    services_path,
)

# Extra time for a start with a check script: a fencing device may take a minute to power a node off.
FENCE_S = 120.0


def find_check_script(root: Root, node: str, svcname: str, may_fence: bool) -> str:
    """Return a service's check script; "" if it has none, or the daemon `may_fence` instead of it."""
    line = find_agent_service(services_path(root), svcname, lambda: _heartbeat_name(root, node, svcname))
    return "" if line is None else check_script_of(line, may_fence)


def check_script_of(line: ServiceLine, may_fence: bool) -> str:
    if line.check_script in NO_OP_CHECKS or (may_fence and is_stonith_link(line.check_script)):
        return ""
    return line.check_script


def run_check(script: str, svcname: str, root: Root, log: ServiceLog) -> int:
    """Run the check script; return 0 if the service may start, otherwise the script's exit status."""
    script_result = call_script(script, "start", svcname, root, log)
    if script_result.status == 0:
        log.info("check script OK")
    else:  # log the errors as one line, because an alarm shows only one
        log.error(f"check script failed: {'; '.join(script_result.errors)}")
    return script_result.status


def call_script(script: str, verb: str, name: str, root: Root, log: ServiceLog) -> ScriptExit:
    """Run a script of the service `name`, and keep its output."""
    output_path = root.outputs / f"svc_{name}_{Path(script).name}.log"
    log.info(f"spawn: {script} {verb}")
    return run_program([script, verb], output_path, partial(keep_output, root.log, name, Path(script).name))


def _heartbeat_name(root: Root, node: str, svcname: str) -> str:
    try:
        declaration = read_declaration(ProvenLoader(root, node).read_config(svcname))
    except HbError:
        return svcname
    return svcname if declaration is None else declaration.name

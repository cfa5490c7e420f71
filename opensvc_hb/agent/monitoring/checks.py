"""Runs the `[check#N]` of a service on this node. Called by the background status and by `hbmgr check`."""

import math
import os
import re
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from opensvc_hb.agent.config.keywords import arguments
from opensvc_hb.agent.resource import TimedOutError
from opensvc_hb.agent.run_tool import start_tool
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Check
from opensvc_hb.agent.support.log import keep_output
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.terminate import kill_offspring
from opensvc_hb.linux.readings import shared
from opensvc_hb.node.state_file import StateFile

# The results by exit status; any other is down. A shell reports with 126 and 127 that a program cannot run.
_STATUS_BY_EXIT = {0: Status.UP, 126: Status.UNKNOWN, 127: Status.UNKNOWN}
CALL_VARIABLE = "OPENSVC_HB_CHECK_CALL"  # marks the processes of one call, so that a timeout finds them all
POSTPONE_S = 30.0  # while a monitored resource is down, the last results hold for so long

_PGREP_CALL = re.compile(r"""\bp(?:grep|kill)\s((?:"[^"]*"|'[^']*'|[^|;&<>)`])*)""")
_REDIRECTED_DESCRIPTOR = re.compile(r"\s\d(?=[<>])")
_FULL_OPTION = re.compile(r"--full|-[a-z]*f[a-z]*")
_SPARING_OPTION = re.compile(r"--exact|--ignore-ancestors|-[a-z]*[xA][a-z]*")
_USER_OPTIONS = ("-u", "-U", "--euid", "--uid")


def status_checks(
    loader: Loader, svcname: str, checks: Sequence[Check], is_recovery_due: bool
) -> tuple[ResourceStatus, ...] | None:
    """Return the `checks` of a status. The checks of a service that is off are not run.

    A recovery does not wait for them: the result is then None, and the last one holds.
    """
    checked_at = StateFile(f"{loader.root.run}/{svcname}.checked", float)
    if is_recovery_due and boottime() < checked_at.read(-math.inf) + POSTPONE_S:
        return None
    target_state = loader.ask_daemon({"request": "instance", "service": svcname}).get("wish") or {}
    if target_state.get("word") == "off":
        return ()
    shared_results = _results_of_round()
    unknown = [check for check in checks if (check.argv, check.timeout_s) not in shared_results]
    for check, result in zip(unknown, run_checks(unknown, loader.root.log, svcname)):
        shared_results[check.argv, check.timeout_s] = result
    checked_at.try_write(boottime())  # without the stamp, the checks are never postponed
    return tuple(shared_results[check.argv, check.timeout_s]._replace(rid=check.rid) for check in checks)


@partial(shared, max_age_s=math.inf)
def _results_of_round() -> dict[tuple[tuple[str, ...], float], ResourceStatus]:
    """Many services ask the same gateway, and each call takes seconds while that is away."""
    return {}


def run_checks(checks: Sequence[Check], log_folder: Path, svcname: str) -> list[ResourceStatus]:
    """Run all checks at once; the message of each result says how it ended."""
    timeout_s = 2 * max((check.timeout_s for check in checks), default=0.0) + 5.0
    keep = partial(keep_output, log_folder, svcname)
    task_results = run_in_threads([partial(_run_check, check, keep) for check in checks], timeout_s)
    verdicts = ((Status.UNKNOWN, task.problem) if task.problem else task.value for task in task_results)
    return [ResourceStatus(check.rid, status, (end,)) for check, (status, end) in zip(checks, verdicts)]


def _run_check(check: Check, keep: Callable[[str, str], None], is_retry: bool = False) -> tuple[Status, str]:
    """Call a check; a failure counts only if a second call fails too. Raises if the program is missing."""
    call_id = os.urandom(8).hex()
    kill_all = partial(kill_offspring, mark=f"{CALL_VARIABLE}={call_id}")
    try:
        check_result = start_tool(check.argv, check.timeout_s, {CALL_VARIABLE: call_id}, kill_all)()
    except TimedOutError:
        check_status = Status.DOWN
        detail = f"no answer within {check.timeout_s:g} s"
    else:
        check_status = _STATUS_BY_EXIT.get(check_result.status, Status.DOWN)
        detail = f"exit {check_result.status}"
        if check_result.status != 0:
            keep(check.rid, check_result.stdout + check_result.stderr)
    if check_status is Status.DOWN and not is_retry:
        return _run_check(check, keep, is_retry=True)
    return check_status, detail


def finds_own_shell(check: Check) -> bool:
    """Tell whether a check has a `pgrep -f` whose pattern matches the command line of the check's shell."""
    if "-c" not in check.argv[:-1]:
        return False
    line = check.argv[check.argv.index("-c") + 1]
    if "$$" in line:  # the line leaves its shell out
        return False
    calls = _PGREP_CALL.findall(_REDIRECTED_DESCRIPTOR.sub(" ", line))
    return any(_would_match(arguments(call), " ".join(check.argv)) for call in calls)


def _would_match(words: Sequence[str], command_line: str) -> bool:
    """Tell whether pgrep with these arguments finds a process of root with this command line."""
    if not any(map(_FULL_OPTION.fullmatch, words)) or any(map(_SPARING_OPTION.fullmatch, words)):
        return False
    patterns = []
    for previous, word in zip(("", *words), words):
        if previous in _USER_OPTIONS:
            if word not in ("root", "0"):
                return False
        elif not word.startswith("-"):
            patterns.append(word)
    if not patterns or "[[" in patterns[-1]:  # Python lacks the classes of POSIX
        return False
    try:
        return re.search(patterns[-1], command_line) is not None
    except re.error:
        return False

"""The command lines of each family of installed agents, and the format of their status.

An exit status is no proof of anything: 1.5 exits with 0 after a failed launcher.

Facts about the agents: `--waitlock` counts in steps of 5 s in 1.5, and anything shorter fails at once; a copy
to other nodes holds up a start there. 1.8 prints its errors as `HH:MM:SS,mmm RID ERROR text`, 1.5 as
`HH:MM:SS ERROR RID text`, 2.1 as `E text`.
"""

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from opensvc_hb.agent.drivers import group_of
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.errors import ActionError, HbError, TimedOutError
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.secret_words import without_secrets
from opensvc_hb.node.finding.edge import TOO_SLOW_TEXT
from opensvc_hb.node.installed_agent import (
    CALLER_VARIABLE,
    QUERY_TIMEOUT_S,
    Family,
    InstalledAgent,
    object_path,
)

# By action: the seconds that the agent waits for the service's lock. We wait for the lock before a start.
WAITLOCK_S = {"start": "5", "stop": "300"}
_LOG_LEVEL = re.compile(r"^(#|info:|warn:|error:) ")  # OpenSVC 1.5 has only the first
_AGENTS_STATUSES = {status.text: status for status in Status if status < Status.UNKNOWN}
_ERROR_LINE = re.compile(r"(?:\d\d:\d\d:\d\d[,.\d]* +(?:\S+ +)?ERROR +|E )(.+)")


def action_argv(agent: InstalledAgent, svcname: str, verb: str, rid: str = "") -> list[str]:
    """Return the agent's command line that starts or stops a service, or one resource, for the heartbeat."""
    command = str(agent.command)
    options = ["--waitlock", WAITLOCK_S[verb], *(["--rid", rid] if rid else [])]
    if agent.family is Family.V2:
        return [command, object_path(svcname), verb, "--local", *options]
    # Only a frozen service is stopped with --force, because --force also stops the `always_on` resources.
    if verb == "stop" and agent.is_1_8:
        options += ["--force"] if agent.is_frozen(svcname) else []
        options.append("--daemon")  # otherwise the agent starts a second copy of itself for the stop
    return [command, "-s", svcname, "--cluster", *options, verb]


def action_environment(verb: str) -> dict[str, str]:
    """Return the variables that name us as the caller, and keep agent 2.1 from detaching a copy of itself."""
    variables = {CALLER_VARIABLE: "1", "OSVC_ACTION_ORIGIN": "heartbeat"}
    return {**variables, **({"OSVC_DETACHED": "1"} if verb == "stop" else {})}


def eval_argv(agent: InstalledAgent, path: str, section: str, keyword: str) -> list[str]:
    """Return the command line that prints a keyword of a service or volume with its references resolved."""
    command = str(agent.command)
    keyword_path = f"{section}.{keyword}"
    if agent.family is Family.V2:
        return [command, object_path(path), "get", "--kw", keyword_path.removeprefix("DEFAULT."), "--eval"]
    return [command, "-s", path, "get", "--param", keyword_path, "--eval"]


def set_key_argv(agent: InstalledAgent, key: int) -> list[str]:
    """Return the command line that writes this node's reservation key into node.conf."""
    words = [str(agent.command), "node"] if agent.family is Family.V2 else [f"{agent.command.parent}/nodemgr"]
    return [*words, "set", "--param", "node.prkey", "--value", f"{key:#x}"]


def python_argv(agent: InstalledAgent) -> list[str]:
    """Return the command that runs the agent's Python: a link in agent 1.5, a wrapper in later ones."""
    python_paths = (agent.tree / "bin" / name for name in ("python", "opensvc"))
    return [next((str(path) for path in python_paths if path.exists()), "python")]


def config_suffix(agent: InstalledAgent) -> str:
    """Return the suffix that this agent expects for services' files."""
    return ".conf" if agent.family is Family.V2 or agent.is_1_8 else ".env"


def parse_errors(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the error messages in the output of an action."""
    errors: list[str] = []
    for line in lines:
        error_match = _ERROR_LINE.match(line)
        message = without_secrets(error_match[1] if error_match else line).strip()
        if errors and errors[-1].endswith(":"):  # the last error goes on in this line
            errors[-1] += f" {message}"
        elif error_match and message:
            errors.append(message)
    return tuple(errors)


class NoStatus(HbError):
    """The agent did not report the status of a service."""


def run_query(
    agent: InstalledAgent, run: Callable[..., CommandResult], svcname: str, argv: Sequence[str]
) -> CommandResult:
    """Run a command of the agent that changes nothing; raises NoStatus."""
    try:
        return run(list(argv), QUERY_TIMEOUT_S, {CALLER_VARIABLE: "1"})
    except TimedOutError as error:
        problem_text = f"{agent.name} {TOO_SLOW_TEXT} {QUERY_TIMEOUT_S:g} s to tell its status"
        raise NoStatus(f"{svcname}: {problem_text}") from error
    except ActionError as error:
        raise NoStatus(f"{svcname}: {error}") from error


def parse_status(svcname: str, stdout: str, stderr: str = "") -> ServiceStatus:
    """Parse the status document in the agent's output, skipping earlier lines; raises NoStatus."""
    json_start = stdout.find("{")
    try:
        doc = json.loads(stdout[json_start:]) if json_start >= 0 else None
    except ValueError:
        doc = None
    if isinstance(doc, dict) and "resources" not in doc:
        doc = doc.get(object_path(svcname))
    if not isinstance(doc, dict) or not isinstance(doc.get("resources"), dict):
        raise NoStatus(f"{svcname}: the agent did not tell its status: {_last_line(stderr + stdout)}")
    entries = [(str(rid), entry) for rid, entry in doc["resources"].items() if isinstance(entry, dict)]
    return ServiceStatus(tuple(_parse_resource(*entry) for entry in entries), svcname)


def kept_status(agent: InstalledAgent, svcname: str) -> ServiceStatus | None:
    """Return the status that the agent's screens show; None if it keeps none, or is writing it."""
    try:
        return parse_status(svcname, text_of(agent.status_file(svcname))) if agent.keeps_status else None
    except NoStatus:
        return None


def _parse_resource(rid: str, entry: Mapping[str, Any]) -> ResourceStatus:
    """The agent's `monitor` is left out: we decide what the daemon watches."""
    log = entry.get("log") or ""
    lines = [str(line) for line in log] if isinstance(log, list) else str(log).splitlines()
    warnings = (line.partition(": ")[2] for line in lines if line.startswith(("warn", "error")))
    status = _AGENTS_STATUSES.get(str(entry.get("status", "undef")), Status.UNKNOWN)
    return ResourceStatus(
        rid,
        status,
        tuple(without_secrets(_LOG_LEVEL.sub("", line)) for line in lines),
        group=group_of(rid.partition("#")[0]),
        label=str(entry.get("label", "")),
        disable=bool(entry.get("disable")),
        optional=bool(entry.get("optional")),
        standby=status in (Status.STDBY_UP, Status.STDBY_DOWN),
        agents_warning=without_secrets(next(warnings, "")),
    )


def _last_line(output: str) -> str:
    lines = without_secrets(output).splitlines()
    return next((line.strip() for line in reversed(lines) if line.strip()), "no answer")

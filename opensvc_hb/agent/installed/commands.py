"""The command lines of each family of installed agents, and the format of their status.

An exit status is no proof of anything: 1.5 exits with 0 after a failed launcher.

Facts about the agents: `--waitlock` counts in steps of 5 s in 1.5, and anything shorter fails at once; a copy
to other nodes holds up a start there. 1.8 prints its errors as `HH:MM:SS,mmm RID ERROR text`, 1.5 as
`HH:MM:SS ERROR RID text`, 2.1 as `E text`.
"""

from __future__ import annotations

import json
import re
from typing import Any, Dict, List, Mapping, Sequence

from opensvc_hb.errors import HbError
from opensvc_hb.installed_agent import Family, InstalledAgent, path_of

CALLER = "OPENSVC_HB_CALLER"  # set for the programs that we call: our hook in 2.1 lets them pass
# Seconds that an action waits for another one of the same service; a start has waited already.
WAIT_LOCK = {"start": "5", "stop": "300"}
_ERROR = re.compile(r"(?:\d\d:\d\d:\d\d[,.\d]* +(?:\S+ +)?ERROR +|E )(.+)")


def action(agent: InstalledAgent, svcname: str, verb: str, rid: str = "") -> List[str]:
    """Return the agent's command line that starts or stops a service, or one resource, for the heartbeat."""
    command, options = str(agent.command), ["--waitlock", WAIT_LOCK[verb], *(["--rid", rid] if rid else [])]
    if agent.family is Family.TWO:
        return [command, path_of(svcname), verb, "--local", *options]
    # --force also stops the `always_on` resources
    forced = ["--force"] if verb == "stop" and is_later(agent) and agent.is_frozen(svcname) else []
    return [command, "-s", svcname, "--cluster", *options, *forced, verb]


def status_question(agent: InstalledAgent, svcname: str) -> List[str]:
    """Return the command line for a refreshed status; agent 1.5 always refreshes it."""
    command = str(agent.command)
    if agent.family is Family.TWO:
        return [command, path_of(svcname), "print", "status", "--format", "json", "--refresh"]
    if is_later(agent):
        return [command, "-s", svcname, "print", "status", "--format", "json", "--refresh"]
    refreshed = [] if is_first(agent) else ["--refresh"]
    return [command, "-s", svcname, "json", "status", *refreshed]


def evaluated(agent: InstalledAgent, path: str, section: str, keyword: str) -> List[str]:
    """Return the command line that prints a keyword of a service or volume with its references resolved."""
    if agent.family is Family.TWO:
        return [
            str(agent.command),
            path_of(path),
            "get",
            "--kw",
            f"{section}.{keyword}".removeprefix("DEFAULT."),
            "--eval",
        ]
    return [str(agent.command), "-s", path, "get", "--param", f"{section}.{keyword}", "--eval"]


def ending(agent: InstalledAgent) -> str:
    """Return the suffix that this agent expects for services' files."""
    return ".conf" if agent.family is Family.TWO or is_later(agent) else ".env"


def is_later(agent: InstalledAgent) -> bool:
    """Tell whether this is agent 1.8, which has --force, references and cached statuses."""
    return agent.family is Family.ONE and (agent.library / "svcmgr.py").exists()


def is_first(agent: InstalledAgent) -> bool:
    """Tell whether this is agent 1.5, which has no docker."""
    is_one = agent.family is Family.ONE and not is_later(agent)
    return is_one and not (agent.library / "rcDocker.py").exists()


def error_in(line: str) -> str:
    found = _ERROR.match(line)
    return found.group(1).strip() if found else ""


class NoStatus(HbError):
    """The agent did not report the status of a service."""


def read_status(svcname: str, printed: str, complaints: str = "") -> Dict[str, Any]:
    """Parse the status document in the agent's output, skipping earlier lines; raises NoStatus."""
    begin = printed.find("{")
    try:
        told = json.loads(printed[begin:]) if begin >= 0 else None
    except ValueError:
        told = None
    if isinstance(told, dict) and "resources" not in told:
        told = told.get(path_of(svcname))
    if not isinstance(told, dict) or not isinstance(told.get("resources"), dict):
        raise NoStatus(f"{svcname}: the agent did not tell its status: {_last_line(complaints + printed)}")
    resources = {str(rid): _resource(one) for rid, one in told["resources"].items() if isinstance(one, dict)}
    groups = {name: word for name, word in told.items() if isinstance(word, str)}
    return {**groups, "frozen": bool(told.get("frozen")), "resources": resources}


def _resource(told: Mapping[str, Any]) -> Dict[str, Any]:
    log = told.get("log") or ""
    lines: Sequence[str] = log if isinstance(log, list) else str(log).splitlines()
    # Agent 1.5 and similar releases prefix a message with #, and have no levels.
    texts = [f"info: {line[2:]}" if line.startswith("# ") else str(line) for line in lines]
    return {
        "status": str(told.get("status", "undef")),
        "label": str(told.get("label", "")),
        "log": "".join(f"{text}\n" for text in texts),
        "optional": bool(told.get("optional")),
        "disable": bool(told.get("disable")),
        "monitor": False,  # the document's key `restarted` lists the monitored resources
    }


def _last_line(text: str) -> str:
    return next((line.strip() for line in reversed(text.splitlines()) if line.strip()), "no answer")

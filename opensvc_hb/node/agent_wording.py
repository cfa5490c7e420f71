"""How is a command in an alarm or an answer typed on a node with an installed agent?

All texts name the embedded agent's commands, as `svcmgr -s SVC ...`. The daemon rewrites them here, before
a status or an answer leaves it.
"""

from __future__ import annotations

import json
import re
from typing import Any, Mapping, Optional

from opensvc_hb.node.installed_agent import Family, InstalledAgent, object_path
from opensvc_hb.node.paths import Root

TO_REMOVE = "to remove it, first:"  # a phrase of the alarm about a missing or invalid service file
_SVCMGR_COMMAND = re.compile(r"svcmgr -s ([\w./@-]+) (?:(?:--cluster )?(start|stop|thaw)\b)?")


def reword(root: Root, agent: Optional[InstalledAgent], document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a status or an answer with the commands of this agent; None is the embedded one."""
    if agent is None:
        return document

    def rewrite_command(match: re.Match[str]) -> str:
        path = object_path(match[1])
        verb = match[2]
        if agent.family is Family.V2 and verb == "thaw":  # without --local it needs the agent's own daemon
            return f"om {path} thaw --local"
        if agent.family is Family.V2:  # agent 2.1 has no --cluster; the variable bypasses our hook
            return f"OPENSVC_HB_CALLER=1 om {path} {verb} --local" if verb else f"om {path} "
        is_svcmgr_in_path = agent.tree.parent.name != "opt"
        return match.group() if is_svcmgr_in_path else f"{agent.command.parent}/{match.group()}"

    text = _SVCMGR_COMMAND.sub(rewrite_command, json.dumps(document))
    text = text.replace(TO_REMOVE, "the agent needs that even for a stop; to remove it, do that, then:")
    reworded: Mapping[str, Any] = json.loads(text.replace("tail /var/log/opensvc/", f"tail {root.log}/"))
    return reworded

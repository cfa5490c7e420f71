"""Rewords a command in a finding or an answer for a node with an installed agent.

All code names the embedded agent's commands, as `svcmgr -s SVC ...`. The daemon adapts them here, before a
status, a report or an answer leaves it. Adapting a document again changes nothing.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from opensvc_hb.node.finding.checks import CHECK_VARIANTS
from opensvc_hb.node.finding.edge import replace_commands
from opensvc_hb.node.installed_agent import Family, InstalledAgent, object_path
from opensvc_hb.node.paths import Root

_LOG_FOLDER = "/var/log/opensvc/"


def reword(root: Root, agent: InstalledAgent | None, document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a status, a report or an answer with the commands of this agent; None is the embedded one."""
    return document if agent is None else _Wording(root, agent).of_document(document)


class _Wording(NamedTuple):
    """The commands of one installed agent."""

    root: Root
    agent: InstalledAgent

    def of_document(self, document: Mapping[str, Any]) -> dict[str, Any]:
        adapted: dict[str, Any] = {}
        for key, value in document.items():
            if key == "words" and isinstance(value, list):
                adapted[key] = self._of_words(value)
            elif key == "findings" and isinstance(value, list):
                adapted[key] = [self._of_finding(finding, document.get("node")) for finding in value]
            else:
                adapted[key] = self._of_value(value)
        return adapted

    def _of_finding(self, finding: Mapping[str, Any], own_node: str | None) -> Mapping[str, Any]:
        """A peer has adapted its report to its own agent, but not the results of its checks."""
        is_of_peer = finding.get("node", "") not in ("", own_node)
        if is_of_peer and finding.get("variant") not in CHECK_VARIANTS:
            return finding
        return self.of_document(finding)

    def _of_value(self, value: Any) -> Any:
        match value:
            case str():
                return replace_commands(value, self._of_words)
            case dict():
                return self.of_document(value)
            case list() | tuple():
                return [self._of_value(item) for item in value]
            case _:
                return value

    def _of_words(self, words: Sequence[str]) -> list[str]:
        if not words:
            return []
        first, *rest = words
        is_svcmgr = first == "svcmgr" and rest[:1] == ["-s"]
        if is_svcmgr and {"start", "--rid"} <= set(rest):  # our driver permits that where the service runs
            rest = [word for word in rest if word != "--cluster"]
        if first.startswith(_LOG_FOLDER):
            first = f"{self.root.log}/{first.removeprefix(_LOG_FOLDER)}"
        elif is_svcmgr and self.agent.family is Family.V2:
            _option, svcname, *arguments = rest
            # The thaw of a service does not end the freeze of its node.
            thaws_node = arguments[:1] == ["thaw"] and self.agent.is_node_frozen
            return _om_words("node" if thaws_node else object_path(svcname), self._of_words(arguments))
        elif is_svcmgr and self.agent.tree.parent.name == "opt":  # that folder is not in PATH
            first = f"{self.agent.command.parent}/svcmgr"
        return [first, *self._of_words(rest)]


def _om_words(path: str, arguments: Sequence[str]) -> list[str]:
    """Return a command of agent 2.1, which has no --cluster, and without --local needs its own daemon."""
    verb, *rest = (word for word in arguments if word != "--cluster")
    is_guarded = "--rid" in rest and "--cluster" not in arguments  # our driver asks where the service runs
    if verb in ("start", "stop") and not is_guarded:  # the variable bypasses our hook
        return ["OPENSVC_HB_CALLER=1", "om", path, verb, "--local", *rest]
    if verb in ("start", "stop", "thaw"):
        return ["om", path, verb, "--local", *rest]
    return ["om", path, verb, *rest]

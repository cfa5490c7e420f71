"""Finds the lines of the services' files that would change what runs, but are not obeyed on this node.

Reads files and runs nothing. Called by `hbmgr check`, and by the adapter of a node without a usable agent.
"""

import contextlib
from collections.abc import Iterator

from opensvc_hb.agent.adapters.installed_commands import config_suffix
from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.config.values import FALSE_WORDS
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.node.installed_agent import InstalledAgent
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import Configuration, Entry, read
from opensvc_hb.parsing.values import Kind, parse_value

# For each keyword, the values that ask for the default behaviour. Other keywords use `FALSE_WORDS`.
_DEFAULT_VALUES = {
    "topology": ("", "failover"),
    "cluster_type": ("", "failover"),
    "placement": ("", "nodes order"),
    "rollback": ("", "true", "yes", "on", "1", "y", "t"),
}
_PLACEMENT_NOTICE = "the heartbeat starts, stops and moves the service without regard to it"
_LIMITS_NOTICE = "no limit is set: write it into the application's systemd unit"
# For each ignored keyword, what happens instead. An installed OpenSVC agent does obey `_AGENT_KEYWORDS`.
_AGENT_KEYWORDS = {
    "rollback": "a failed start is always rolled back",
    "prkey": "disks are reserved with the node's key: write prkey into node.conf",
    "dns_update": "no name server is updated",
}
_CLUSTER_KEYWORDS = {
    **dict.fromkeys(("topology", "cluster_type", "scale"), "the service runs on one node at a time"),
    **dict.fromkeys(("slaves", "placement", "constraints"), _PLACEMENT_NOTICE),
}


def ignored_key_notices(root: Root, agent: InstalledAgent | None) -> Iterator[ConfigurationError]:
    """Yield these lines; an installed `agent` alone manages the services without [hb#N]."""
    for _, file, hb_section in _service_files(root):
        for section in file.sections if hb_section or agent is None else ():
            for entry in file.entries(section) if section != "env" else ():
                behaviour = _effect_of(entry, agent)
                value = parse_value(entry.value, Kind.WORD).text.lower()
                if behaviour and value not in _DEFAULT_VALUES.get(entry.keyword, FALSE_WORDS):
                    yield ConfigurationError(
                        file.path, entry.line, f"{section}.{entry.key}", f"not obeyed: {behaviour}"
                    )


def _effect_of(entry: Entry, agent: InstalledAgent | None) -> str:
    """Return what happens instead of what a keyword asks for; "" if it is obeyed."""
    keyword = entry.keyword
    is_cgroup_limit = keyword.startswith(("pg_", "container_cpu", "container_mem", "container_vmem"))
    notice_text = _LIMITS_NOTICE if is_cgroup_limit else _AGENT_KEYWORDS.get(keyword, "")
    if notice_text and agent is not None and _supports_keyword(agent, keyword):
        return ""
    return notice_text or _CLUSTER_KEYWORDS.get(keyword, "")


def _supports_keyword(agent: InstalledAgent, keyword: str) -> bool:
    """Tell whether an agent has a keyword; 1.5 to 1.7 differ, so their reader of files is searched."""
    if config_suffix(agent) == ".conf":
        return not keyword.startswith("container_")
    with contextlib.suppress(OSError):
        return keyword.encode() in (agent.library / "svcBuilder.py").read_bytes()
    return False


def failover_notices(root: Root, reason: str) -> Iterator[ConfigurationError]:
    """Yield the [hb#N] of each service that nobody moves, because no usable agent is there (`reason`)."""
    for svcname, config_file, hb_section in _service_files(root):
        if hb_section and find_script_service(root, svcname) is None:
            problem_text = (
                f"{svcname} has no failover: {reason}; what to do: docs/2-setup/agents.md, Version 3"
            )
            yield ConfigurationError(
                config_file.path, config_file.section_lines[hb_section], hb_section, problem_text
            )


def _service_files(root: Root) -> Iterator[tuple[str, Configuration, str]]:
    """Yield each service's name, its file, and its hb section or ""."""
    for svcname in list_services(root):
        with contextlib.suppress(HbError):  # the agent's adapter reports an unreadable file
            file = read(service_file(root, svcname), known=KEYS)
            yield svcname, file, next((name for name in file.sections if name.partition("#")[0] == "hb"), "")

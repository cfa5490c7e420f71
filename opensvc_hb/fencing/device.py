"""What does hb.conf say of a device that switches a node off? `[fence#NAME]`, one section each.

    [fence#1]
    node = n2
    agent = fence_ipmilan
    ip = 10.0.0.12
    username = admin
    password_script = /root/ipmi-password

All but five keywords are options of the agent. A node with two power supplies has two sections of the same
`level`: it is off when both are. A further level is tried where one fails.

Pure.
"""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass, replace
from typing import Callable, Dict, List, Optional, Sequence, Set, Tuple

from opensvc_hb.errors import ConfigurationError
from opensvc_hb.fence_words import AGENT, read_agent
from opensvc_hb.ini import Configuration, Entry
from opensvc_hb.refused_guards import both_would_win, no_proof
from opensvc_hb.values import Kind, meant, one_word

FAMILY = "fence"
WITHIN_S = 60.0
_OWN = ("node", "agent", "command", "level", "within")
_SECRET = re.compile(r"passw|secret|token|key|community|_kg$")
_ELSEWHERE = re.compile(r"_(script|file|path)$")  # options that only locate a secret
# Options about how a device is accessed, which do not identify it.
_HOW = re.compile(
    r"user|login|passw|secret|token|_(script|file|path|timeout|wait|delay)$|^(delay|retry_on|verbose.*)$"
)


@dataclass(frozen=True)
class Device:
    """One device, or one command of the site."""

    node: str  # the node that it powers off, lower case
    agent: str  # the name of the fence agent; "" for a command
    command: str  # a site's own program; exit status 0 means that the node is off
    options: Tuple[Tuple[str, str], ...]  # the agent's options, as written
    level: int  # devices of the lowest level are tried first
    within_s: float  # the time limit of a whole power-off
    path: str
    line: int
    section: str
    words: Tuple[str, ...] = ()  # the command's arguments
    wrong: str = ""  # why the device is unusable and is never called; "" if it is fine

    @property
    def name(self) -> str:
        return f"{self.section} ({self.agent or self.command})"

    @property
    def place(self) -> str:
        return f"{self.path}:{self.line}" if self.line else self.path

    @property
    def refusal(self) -> str:
        return f"{self.place}: {self.section}: {self.wrong}" if self.wrong else ""

    @property
    def secrets(self) -> Tuple[str, ...]:
        return tuple(o for o, _ in self.options if _SECRET.search(o) and not _ELSEWHERE.search(o))

    def words_for(self, action: str) -> str:
        return "".join(f"{name}={value}\n" for name, value in self.options) + f"action={action}\n"

    def censored(self, text: str, printed_by: Callable[[str], str] = lambda _script: "") -> str:
        """Mask passwords in an agent's output, including those that a password script prints."""
        secrets = []
        users = [value for option, value in self.options if option in ("username", "login")]
        for option, value in self.options:
            if _SECRET.search(option) and not _ELSEWHERE.search(option):
                secrets.append(value)
            elif _SECRET.search(option) and option.endswith("_script"):
                secrets.append(printed_by(value))
        for word, behind in zip(self.words, self.words[1:]):  # --password WORD
            secrets.extend([behind] if word.startswith("-") and _SECRET.search(word) else [])
        spellings = {spelt for secret in filter(None, secrets) for spelt in _spellings(secret, users)}
        for spelt in sorted(spellings, key=len, reverse=True):
            text = re.sub(re.escape(spelt), "***", text, flags=re.IGNORECASE)
        return text


def _spellings(secret: str, users: Sequence[str]) -> Set[str]:
    """Return the forms of a password in output: plain, URL-encoded, quoted, JSON, HTML, base64."""
    import base64  # imported late: only needed here
    import html
    import json
    from urllib.parse import quote, quote_plus

    encoded = {
        base64.b64encode(words.encode("utf-8", "surrogateescape")).decode()
        for words in (secret, *(f"{user}:{secret}" for user in users))
    }
    in_urls = {
        quote(secret, safe="", errors="replace"),
        quote(secret, errors="replace"),
        quote_plus(secret, errors="replace"),
    }
    in_programs = {shlex.quote(secret), html.escape(secret), json.dumps(secret)[1:-1], repr(secret)[1:-1]}
    return {secret, *encoded, *in_urls, *in_programs}


def is_device(section: str) -> bool:
    return section.partition("#")[0].lower() == FAMILY


def read_device(file: Configuration, section: str) -> Tuple[Optional[Device], List[ConfigurationError]]:
    errors: List[ConfigurationError] = []
    entries: Dict[str, Entry] = {entry.key: entry for entry in file.entries(section)}
    line = file.section_lines.get(section, 0)

    def wrong(keyword: str, what: str) -> None:
        entry = entries.get(keyword)
        place = line if entry is None else entry.line
        errors.append(ConfigurationError(str(file.path), place, f"{section}.{keyword}", what))

    own = dict.fromkeys(_OWN, "")
    command: List[str] = []
    for keyword, entry in entries.items():
        try:
            if keyword == "command":
                command = shlex.split(meant(entry.value, Kind.COMMAND).text)
                own[keyword] = command[0] if command else ""
            elif keyword in _OWN:
                own[keyword] = one_word(entry.value)
            elif "\n" in entry.value:  # an agent would take the next line for an option
                one_word(entry.value)
        except ValueError as error:
            wrong(keyword, str(error))
    if errors:
        return None, errors
    if not section.partition("#")[2]:
        errors.append(ConfigurationError(str(file.path), line, section, f"call it [{FAMILY}#1]"))
    if not own["node"]:
        wrong("node", "is missing: the node that this powers off")
    if bool(own["agent"]) == bool(own["command"]):
        wrong("agent", "one of agent (such as fence_ipmilan: see hbmgr fence list) and command is needed")
    if own["agent"] and not AGENT.fullmatch(own["agent"]):
        what = f"'{own['agent']}' is no fence agent: see hbmgr fence list"
        wrong("agent", both_would_win(own["agent"]) or what)
    if own["command"] and not own["command"].startswith("/"):
        wrong("command", f"'{own['command']}' is no absolute path")
    if both_would_win(own["command"]):
        wrong("command", both_would_win(own["command"]))
    level, within_s = 1, WITHIN_S
    if own["level"]:
        if own["level"].isdigit():
            level = int(own["level"])
        else:
            wrong("level", f"'{own['level']}' is no number (the lowest is tried first)")
    if own["within"]:
        try:
            within_s = float(own["within"])
        except ValueError:
            within_s = 0.0
        if not 1 <= within_s <= 3600:  # also for `nan`
            wrong("within", f"'{own['within']}' is no number of seconds (1 to 3600)")
    options = tuple((key, _told(key, entry.value)) for key, entry in entries.items() if key not in _OWN)
    if own["command"] and options:
        wrong(options[0][0], "a command has no options: they belong behind an agent")
    if errors:
        return None, errors
    node, place = own["node"].lower(), (str(file.path), line, section)
    words = (*command[1:], node)
    wrong_proof = no_proof(own["agent"], dict(options))
    return Device(
        node, own["agent"], own["command"], options, level, within_s, *place, words=words, wrong=wrong_proof
    ), []


def _told(option: str, written: str) -> str:
    """Return a value as the agent gets it: quotes and comments are stripped, except from passwords."""
    return meant(written, Kind.TEXT if _SECRET.search(option) else Kind.WORD).text


def device_of_service(node: str, words: Sequence[str], svcname: str, level: int = 1) -> Device:
    """Return the device that a [stonith#N] of a service's file describes for a node."""
    place = (level, WITHIN_S, svcname, 0, f"[stonith] of {svcname}")
    named = read_agent(words)
    if named is not None:
        wrong = no_proof(named.agent, dict(named.options))
        return Device(node, named.agent, "", named.options, *place, wrong=wrong)
    return Device(node, "", words[0], (), *place, words=tuple(words[1:]))


def of_one_node_each(devices: Sequence[Device]) -> Tuple[Device, ...]:
    """Mark a device as wrong if it is configured for several nodes: a node would power itself off."""
    nodes: Dict[Tuple[str, Tuple[Tuple[str, str], ...]], Dict[str, str]] = {}
    for device in devices:
        if device.agent:
            nodes.setdefault(identity(device), {}).setdefault(device.node, device.section)
    found = []
    for device in devices:
        others = {n: s for n, s in nodes.get(identity(device), {}).items() if n != device.node}
        if others and not device.wrong:
            node, section = next(iter(others.items()))
            what = f"this is the device of {node}, too ({section}): {device.node} has another plug or address"
            device = replace(device, wrong=what)  # noqa: PLW2901
        found.append(device)
    return tuple(found)


def can_be_asked(devices: Sequence[Device]) -> bool:
    """Tell whether each node has a level of devices that can report its power state; commands cannot."""
    levels: Dict[Tuple[str, int], bool] = {}
    for device in devices:
        place = device.node, device.level
        levels[place] = levels.get(place, True) and bool(device.agent)
    return all(any(levels[node, level] for node, level in levels if node == each) for each, _ in levels)


def identity(device: Device) -> Tuple[str, Tuple[Tuple[str, str], ...]]:
    """Return the agent and the options that identify a device."""
    return device.agent, tuple(
        sorted((k, v) for k, v in device.options if not (_HOW.search(k) or _SECRET.search(k)))
    )


def unknown_nodes(devices: Sequence[Device], nodes: Sequence[str]) -> List[ConfigurationError]:
    return [
        ConfigurationError(
            device.path,
            device.line,
            f"{device.section}.node",
            f"'{device.node}' is no node (have {', '.join(nodes)})",
        )
        for device in devices
        if device.node not in nodes
    ]

"""Reads the sections `[fence#NAME]` of hb.conf, one for each device that switches a node off.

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

import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from opensvc_hb.errors import ConfigurationError
from opensvc_hb.parsing.fence_arguments import FENCE_AGENT_NAME, parse_fence_agent
from opensvc_hb.parsing.ini import Configuration, Entry
from opensvc_hb.parsing.unsafe_methods import tie_breaker_refusal, unsafe_agent_reason
from opensvc_hb.parsing.values import Kind, one_word, parse_value

SECTION_PREFIX = "fence"
DEFAULT_OFF_TIMEOUT_S = 60.0
_HB_KEYS = ("node", "agent", "command", "level", "within")
_SECRET_NAME = re.compile(r"passw|secret|token|key|community|_kg$")
_SECRET_LOCATION = re.compile(r"_(script|file|path)$")  # options that hold only a secret's location
# Matches the options that say how to access a device (login, timeouts), and not which device it is.
_ACCESS_OPTION = re.compile(
    r"user|login|passw|secret|token|_(script|file|path|timeout|wait|delay)$|^(delay|retry_on|verbose.*)$"
)


@dataclass(frozen=True)
class Device:
    """One device, or one command of the site."""

    node: str  # the node that it powers off, lower case
    agent: str  # the name of the fence agent; "" for a command
    command: str  # a site's own program; exit status 0 means that the node is off
    options: tuple[tuple[str, str], ...]  # the agent's options, as written in hb.conf
    level: int  # devices of the lowest level are tried first
    within_s: float  # the time limit of a whole power-off
    path: str
    line: int
    section: str
    words: tuple[str, ...] = ()  # the command's arguments
    wrong: str = ""  # why the device is unusable and is never called; "" if it is fine

    @property
    def name(self) -> str:
        return f"{self.section} ({self.agent or self.command})"

    @property
    def location(self) -> str:
        return f"{self.path}:{self.line}" if self.line else self.path

    @property
    def refusal(self) -> str:
        return self.error_line(self.wrong) if self.wrong else ""

    def error_line(self, problem: str, keyword: str = "") -> str:
        """Return a problem with its place; the keyword is named only for a section of hb.conf."""
        return f"{self.location}: {self.section}{f'.{keyword}' if keyword and self.line else ''}: {problem}"

    @property
    def secret_options(self) -> tuple[str, ...]:
        names = [name for name, _ in self.options]
        return tuple(
            name for name in names if _SECRET_NAME.search(name) and not _SECRET_LOCATION.search(name)
        )

    def agent_input(self, action: str) -> str:
        return "".join(f"{name}={value}\n" for name, value in self.options) + f"action={action}\n"

    def mask(self, text: str, run_script: Callable[[str], str] = lambda _script: "") -> str:
        """Mask passwords in an agent's output, including those that a password script prints."""
        secrets = []
        users = [value for option, value in self.options if option in ("username", "login")]
        for option, value in self.options:
            if option in self.secret_options:
                secrets.append(value)
            elif _SECRET_NAME.search(option) and option.endswith("_script"):
                secrets.append(run_script(value))
        for word, next_word in zip(self.words, self.words[1:]):  # as in `--password SECRET`
            secrets.extend([next_word] if word.startswith("-") and _SECRET_NAME.search(word) else [])
        secret_forms: set[str] = set()
        for secret in filter(None, secrets):
            secret_forms.update(encodings(secret, users))
        for form in sorted(secret_forms, key=len, reverse=True):
            text = re.sub(re.escape(form), "***", text, flags=re.IGNORECASE)
        return text


def encodings(secret: str, users: Sequence[str]) -> set[str]:
    """Return the forms of a password in output: plain, URL-encoded, quoted, JSON, HTML, base64."""
    import base64  # imported late: only needed here
    import html
    import json
    from urllib.parse import quote, quote_plus

    base64_forms = {
        base64.b64encode(text.encode("utf-8", "surrogateescape")).decode()
        for text in (secret, *(f"{user}:{secret}" for user in users))
    }
    url_forms = {quote(secret, safe=safe_chars, errors="replace") for safe_chars in ("", "/")}
    url_forms.add(quote_plus(secret, errors="replace"))
    quoted_forms = {shlex.quote(secret), html.escape(secret), json.dumps(secret)[1:-1], repr(secret)[1:-1]}
    return {secret, *base64_forms, *url_forms, *quoted_forms}


def is_device_section(section: str) -> bool:
    return section.partition("#")[0].lower() == SECTION_PREFIX


def read_device(conf_file: Configuration, section: str) -> tuple[Device | None, list[ConfigurationError]]:
    errors: list[ConfigurationError] = []
    entries: dict[str, Entry] = {entry.key: entry for entry in conf_file.entries(section)}
    line = conf_file.section_lines.get(section, 0)

    def add_error(keyword: str, problem_text: str) -> None:
        entry = entries.get(keyword)
        position = line if entry is None else entry.line
        errors.append(ConfigurationError(str(conf_file.path), position, f"{section}.{keyword}", problem_text))

    values = dict.fromkeys(_HB_KEYS, "")
    command_argv: list[str] = []
    for keyword, entry in entries.items():
        try:
            if keyword == "command":
                command_argv = shlex.split(parse_value(entry.value, Kind.COMMAND).text)
                values[keyword] = command_argv[0] if command_argv else ""
            elif keyword in _HB_KEYS:
                values[keyword] = one_word(entry.value)
            elif "\n" in entry.value:  # the agent would read a second line as another option: raise
                one_word(entry.value)
        except ValueError as error:
            add_error(keyword, str(error))
    if errors:
        return None, errors
    if not section.partition("#")[2]:
        errors.append(ConfigurationError(str(conf_file.path), line, section, f"call it [{SECTION_PREFIX}#1]"))
    for keyword, problem_text in _keyword_problems(values):
        add_error(keyword, problem_text)
    options = tuple((key, _value(key, entry.value)) for key, entry in entries.items() if key not in _HB_KEYS)
    if values["command"] and options:
        add_error(options[0][0], "a command has no options: only a fence agent has options")
    if errors:
        return None, errors
    node = values["node"].lower()
    device = Device(
        node=node,
        agent=values["agent"],
        command=values["command"],
        options=options,
        level=int(values["level"] or 1),
        within_s=float(values["within"]) if values["within"] else DEFAULT_OFF_TIMEOUT_S,
        path=str(conf_file.path),
        line=line,
        section=section,
        words=(*command_argv[1:], node),
        wrong=unsafe_agent_reason(values["agent"], dict(options)),
    )
    return device, []


def _keyword_problems(values: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the keyword and the problem of each of our own keywords that is wrong or missing."""
    if not values["node"]:
        yield "node", "is missing: the node that this powers off"
    if bool(values["agent"]) == bool(values["command"]):
        yield "agent", "one of agent (such as fence_ipmilan: see hbmgr fence list) and command is needed"
    if values["agent"] and not FENCE_AGENT_NAME.fullmatch(values["agent"]):
        problem_text = f"'{values['agent']}' is no fence agent: see hbmgr fence list"
        yield "agent", tie_breaker_refusal(values["agent"]) or problem_text
    if values["command"] and not values["command"].startswith("/"):
        yield "command", f"'{values['command']}' is no absolute path"
    if tie_breaker_refusal(values["command"]):
        yield "command", tie_breaker_refusal(values["command"])
    if values["level"] and not values["level"].isdecimal():
        yield "level", f"'{values['level']}' is no number (the lowest is tried first)"
    if values["within"] and not _is_off_timeout(values["within"]):
        yield "within", f"'{values['within']}' is no number of seconds (1 to 3600)"


def _is_off_timeout(text: str) -> bool:
    try:
        return 1 <= float(text) <= 3600  # `nan` fails this test too
    except ValueError:
        return False


def _value(option: str, raw_value: str) -> str:
    """Return a value as the agent gets it: quotes and comments are stripped, except from passwords."""
    return parse_value(raw_value, Kind.TEXT if _SECRET_NAME.search(option) else Kind.WORD).text


def device_of_service(node: str, argv: Sequence[str], svcname: str, level: int = 1) -> Device:
    """Return the device that a [stonith#N] of a service's file describes for a node."""
    device_fields = (level, DEFAULT_OFF_TIMEOUT_S, svcname, 0, f"[stonith] of {svcname}")
    agent_call = parse_fence_agent(argv)
    if agent_call is not None:
        unsafe_reason = unsafe_agent_reason(agent_call.agent, dict(agent_call.options))
        return Device(node, agent_call.agent, "", agent_call.options, *device_fields, wrong=unsafe_reason)
    return Device(node, "", argv[0], (), *device_fields, words=tuple(argv[1:]))


def reject_shared_devices(devices: Sequence[Device]) -> tuple[Device, ...]:
    """Mark a device as wrong if it is configured for several nodes: a node would power itself off."""
    nodes_by_device: dict[tuple[str, tuple[tuple[str, str], ...]], dict[str, str]] = {}
    for device in devices:
        if device.agent:
            nodes_by_device.setdefault(identity(device), {}).setdefault(device.node, device.section)
    checked_devices = []
    for device in devices:
        sharing = nodes_by_device.get(identity(device), {})
        other_nodes = {node: section for node, section in sharing.items() if node != device.node}
        if other_nodes and not device.wrong:
            node, section = next(iter(other_nodes.items()))
            text = f"this is the device of {node}, too ({section}): {device.node} has another plug or address"
            device = replace(device, wrong=text)  # noqa: PLW2901
        checked_devices.append(device)
    return tuple(checked_devices)


def can_report_power(devices: Sequence[Device]) -> bool:
    """Tell whether each node has a level of devices that can report its power state; commands cannot."""
    levels: dict[tuple[str, int], bool] = {}
    for device in devices:
        node_level = device.node, device.level
        levels[node_level] = levels.get(node_level, True) and bool(device.agent)
    return all(any(levels[node, level] for node, level in levels if node == target) for target, _ in levels)


def power_off_limit_s(devices: Sequence[Device]) -> float:
    """Return the longest time that the power-off of one node may take, through all of its levels."""
    limits_s: dict[str, float] = {}
    for device in devices:
        limits_s[device.node] = limits_s.get(device.node, 0.0) + device.within_s
    return max(limits_s.values(), default=0.0)


def identity(device: Device) -> tuple[str, tuple[tuple[str, str], ...]]:
    """Return the agent and the options that identify a device."""
    options = [
        (name, value)
        for name, value in device.options
        if not (_ACCESS_OPTION.search(name) or _SECRET_NAME.search(name))
    ]
    return device.agent, tuple(sorted(options))


def unknown_node_errors(devices: Sequence[Device], nodes: Sequence[str]) -> list[ConfigurationError]:
    problem = f"is no node (have {', '.join(nodes)})"
    return [
        ConfigurationError(device.path, device.line, f"{device.section}.node", f"'{device.node}' {problem}")
        for device in devices
        if device.node not in nodes
    ]

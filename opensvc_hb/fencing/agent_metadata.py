"""Finds the installed fence agents and their options, and checks the configured values.

The programs `fence_*` of the package fence-agents speak to management cards, power strips and hypervisors,
and describe themselves in XML: a wrong option is found when it is written, not when a node has to be
switched off.

Source: "FenceAgentAPI" of the ClusterLabs fence-agents project.
"""

import os
import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.run_agent import IS_OFF, IS_ON, Result, run, script_output
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.parsing.unsafe_methods import tie_breaker_refusal

METADATA_LIMIT_S = 20.0
OFFLINE_TEST_TIMEOUT_S = 5.0
AGENT_DIRS = ("/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin")
RESERVED = frozenset({"action", "help", "version", "debug", "debug_file", "verbose", "verbose_level"})
INSTALL_HINT = install_command("fence-agents")
_NEEDED_ACTIONS = frozenset({"off", "status"})
# The agent options that limit the steps of a power-off. The last entry is for the final status query.
_TIMEOUT_OPTIONS = ("delay", "login_timeout", "shell_timeout", "power_timeout", "power_wait", "shell_timeout")
_VALIDATE_ACTION = "validate-all"  # the agent action that checks the options without contacting the device
_BOOLEAN_VALUES = frozenset({"0", "1", "true", "false", "yes", "no", "on", "off"})
_TRUE_WORDS = frozenset({"1", "true", "yes", "on"})

# The Debian package of each helper program, by the parameter that has the program's path.
_HELPER_PACKAGES = {
    "ipmitool_path": "ipmitool",
    "amttool_path": "amtterm",
    "powerman_path": "powerman",
    **dict.fromkeys(("snmpget_path", "snmpset_path", "snmpwalk_path"), "snmp"),
    "ssh_path": "openssh-client",
    "telnet_path": "telnet",
    "sudo_path": "sudo",
}


class AgentError(HbError):
    """A fence agent is missing, or returns no valid metadata."""


@dataclass(frozen=True)
class AgentParameter:
    """One option of an agent; `replaces` is its older name."""

    name: str
    text: str
    kind: str
    is_required: bool
    default: str = ""
    choices: tuple[str, ...] = ()
    replaces: str = ""
    is_old: bool = False


@dataclass(frozen=True)
class Description:
    """An agent's metadata; with `leaves_running` it only cuts off disks or networks, until told `on`."""

    name: str
    text: str
    parameters: Mapping[str, AgentParameter]
    actions: tuple[str, ...]
    leaves_running: bool = False


def installed_agents(folders: Sequence[str] = AGENT_DIRS) -> list[str]:
    paths: list[Path] = []
    for folder in folders:
        paths += Path(folder).glob("fence_*")
    return sorted({path.name for path in paths if os.access(path, os.X_OK)})


def agent_path(agent: str, folders: Sequence[str] = AGENT_DIRS) -> str:
    """Return the path of a fence agent; raises AgentError if it is not installed."""
    path = shutil.which(agent, path=":".join(folders))
    if path is None:
        import difflib  # imported late: only needed for errors

        matches = difflib.get_close_matches(agent, installed_agents(folders), 1, 0.7)
        remedy_text = f"did you mean {matches[0]}? All: hbmgr fence list" if matches else INSTALL_HINT
        raise AgentError(f"{agent} is not installed: {remedy_text}")
    return path


def describe(agent: str, run_agent: Callable[..., Result] = run) -> Description:
    agent_result = run_agent([agent_path(agent)], "action=metadata\n", METADATA_LIMIT_S)
    if agent_result.status != 0:
        raise AgentError(f"{agent} does not describe itself: {agent_result.why}")
    return parse_metadata(agent, agent_result.output)


def parse_metadata(agent: str, xml_text: str) -> Description:
    """Parse a fence agent's XML metadata; raises AgentError if it is invalid."""
    try:
        from lxml import etree
    except ImportError:
        remedy = f"{install_command('python3-lxml')}, or pip install lxml"
        raise AgentError(f"lxml, which reads fence agents' metadata, is not installed: {remedy}") from None
    parser = etree.XMLParser(resolve_entities=False, no_network=True)
    try:
        xml_root = etree.fromstring(xml_text.encode(), parser)
    except etree.XMLSyntaxError as error:
        raise AgentError(f"{agent} describes itself in words that are not understood: {error}") from None
    parameters: dict[str, AgentParameter] = {}
    for element in xml_root.iter("parameter"):
        value_tag = element.find("content")
        attributes = {} if value_tag is None else value_tag.attrib
        option_tags = () if value_tag is None else value_tag.iter("option")
        choices = tuple(str(option_tag.get("value")) for option_tag in option_tags)
        parameters[str(element.get("name"))] = AgentParameter(
            str(element.get("name")),
            " ".join((element.findtext("shortdesc") or "").split()),
            str(attributes.get("type", "string")),
            element.get("required") == "1",
            str(attributes.get("default", "")),
            choices,
            str(element.get("obsoletes", "")),
            element.get("deprecated") == "1",
        )
    actions = tuple(str(element.get("name")) for element in xml_root.iter("action"))
    leaves_running = any(element.get("automatic") == "1" for element in xml_root.iter("action"))
    return Description(agent, str(xml_root.get("shortdesc", "")), parameters, actions, leaves_running)


def option_errors(device: Device, description: Description) -> list[str]:
    """Check a device's section against its agent's metadata; return the errors, with remedies."""
    parameters = description.parameters
    settings = dict(device.options)
    errors = [_value_error(parameters[name], value) for name, value in settings.items() if name in parameters]
    for name in settings:
        if name in RESERVED:
            errors.append(f"{name} is not for hb.conf: leave it out")
        elif name not in parameters:
            errors.append(_unknown_option_error(name, device.agent, description))
    errors += _missing_option_errors(settings, description)
    if description.leaves_running:
        errors.append(
            f"{device.agent} cuts a node off and leaves it running, with its addresses and programs: use an "
            "agent that switches the power off (reservations of disks: docs/3-run/disks.md)"
        )
    missing = sorted(_NEEDED_ACTIONS - set(description.actions))
    if missing:
        errors.append(f"{device.agent} lacks {' and '.join(missing)}, so it cannot prove that a node is off")
    defaults = {name: parameter.default for name, parameter in parameters.items()}
    errors += missing_helper_errors({**defaults, **settings})
    return [device.error_line(error) for error in errors if error]


def _unknown_option_error(name: str, agent: str, description: Description) -> str:
    import difflib  # imported late: only needed for errors

    matches = difflib.get_close_matches(name, sorted(set(description.parameters) - RESERVED), 1)
    hint = f"did you mean {matches[0]}?" if matches else f"see hbmgr fence describe {agent}"
    return f"{name}: {agent} has no such option: {hint}"


def _missing_option_errors(settings: Mapping[str, str], description: Description) -> Iterator[str]:
    parameters = description.parameters.values()
    for parameter in parameters:
        if not parameter.is_required or parameter.is_old or parameter.name in RESERVED or parameter.default:
            continue
        newer_names = [other.name for other in parameters if other.replaces == parameter.name]
        aliases = {parameter.name, parameter.replaces, *newer_names}
        if aliases.isdisjoint(settings):
            yield f"{parameter.name} is missing: {parameter.text}"


def off_limit_s(device: Device, run_agent: Callable[..., Result] = run) -> float:
    """Return how long a power-off may take: the sum of the agent's timeouts, default or configured."""
    try:
        parameters = describe(device.agent, run_agent).parameters
    except AgentError:
        return 0.0
    options = {**{name: parameter.default for name, parameter in parameters.items()}, **dict(device.options)}
    timeouts = [options.get(option, "") for option in _TIMEOUT_OPTIONS]
    return sum(float(timeout) for timeout in timeouts if timeout.isdigit())


def agent_errors(device: Device, description: Description, runner: Callable[..., Result] = run) -> list[str]:
    """Let the agent validate a section, because its metadata lists only unconditional requirements."""
    if _VALIDATE_ACTION not in description.actions:
        return []
    agent_result = runner([agent_path(device.agent)], device.agent_input(_VALIDATE_ACTION), METADATA_LIMIT_S)
    if agent_result.status == 0:
        return []
    error_lines = re.findall(r"\bFailed: (.+)", agent_result.errors) or [agent_result.why]
    hint = f"see hbmgr fence describe {device.agent}"
    return [device.error_line(f"{device.mask(line.strip(), script_output)}: {hint}") for line in error_lines]


def off_errors(device: Device, run_agent: Callable[..., Result] = run) -> list[str]:
    """Report an agent that takes an unreachable node for "off"; the test runs it without a network."""
    argv = [agent_path(device.agent)]
    stdin = device.agent_input("status")
    if run_agent(["unshare", "--net", *argv], stdin, OFFLINE_TEST_TIMEOUT_S).status != IS_OFF:
        return []
    if run_agent(argv, stdin, device.within_s).status != IS_ON:
        return []  # the node may really be off: a local hypervisor answers without a network
    problem_text = f"{device.agent} reports a running node as off whenever it cannot reach it"
    return [device.error_line(f"{problem_text}: use an agent that switches the power off")]


def _value_error(parameter: AgentParameter, value: str) -> str:
    if value.startswith("/") and _file_error(parameter.name, value):
        return _file_error(parameter.name, value)
    if parameter.kind in ("integer", "second") and not re.fullmatch(r"-?\d+", value):
        return f"{parameter.name}: '{value}' is no number"
    if parameter.kind == "boolean" and value.lower() not in _BOOLEAN_VALUES:
        return f"{parameter.name}: '{value}' is not yes or no"
    if parameter.kind == "select" and parameter.choices and value not in parameter.choices:
        return f"{parameter.name}: '{value}' is not one of {', '.join(parameter.choices)}"
    return ""


def _file_error(name: str, value: str) -> str:
    """Return why a script or key file of an agent is unusable, because agents fail without saying why."""
    if name.endswith("_script"):
        path = value.split(maxsplit=1)[0]
        access_mode = os.X_OK
        hint = ": chmod 700"
    elif name == "identity_file":
        path = value
        access_mode = os.R_OK
        hint = ""
    else:
        return ""
    if not os.access(path, os.F_OK):
        return f"{name}: {path} does not exist"
    access_verb = "executed" if access_mode == os.X_OK else "read"
    return "" if os.access(path, access_mode) else f"{name}: {path} cannot be {access_verb}{hint}"


def config_errors(device: Device) -> list[str]:
    if device.wrong:
        return [device.refusal]
    if device.command:
        problem_text = tie_breaker_refusal(device.command)
        if not problem_text and shutil.which(device.command, path=SYSTEM_PATH) is None:
            problem_text = f"{device.command} cannot be run"
        return [device.error_line(problem_text, "command")] if problem_text else []
    try:
        description = describe(device.agent)
        return option_errors(device, description) or agent_errors(device, description) or off_errors(device)
    except AgentError as error:
        return [device.error_line(str(error), "agent")]


# -- programs of other packages that a fence agent calls -------------------------------------------
# `fence_ipmilan` calls ipmitool, for instance, which its package does not install. An agent has a parameter
# for the path of each such program, and a device may use only one of several. Source: the metadata of
# fence-agents 4.12.


def missing_helper_errors(options: Mapping[str, str]) -> list[str]:
    """Return one line with a remedy for each missing package whose programs the agent would call."""
    # `options` has each parameter's configured value, or else its default.
    enabled = {name for name in ("ssh", "secure", "use_sudo") if options.get(name, "").lower() in _TRUE_WORDS}
    uses_ssh = "ssh" in enabled or "secure" in enabled
    is_helper_used = {"ssh_path": uses_ssh, "telnet_path": not uses_ssh, "sudo_path": "use_sudo" in enabled}
    missing_programs: dict[str, str] = {}
    for parameter, package in _HELPER_PACKAGES.items():
        path = options.get(parameter, "")
        if path.startswith("/") and is_helper_used.get(parameter, True) and not os.access(path, os.X_OK):
            missing_programs.setdefault(package, f"it needs {path}: {install_command(package)}")
    return list(missing_programs.values())

"""Asks systemd what a unit runs, and how, because only systemd knows what the unit's files mean.

`systemctl show` has all settings, but it joins the words of a command with blanks. If a word may have a
blank, `busctl` gives the words. Without the D-Bus daemon they are then a guess, which may only warn.
Changes nothing. Runs in: the process of an action or a query. Source: org.freedesktop.systemd1(5).
"""

import json
import re
from collections.abc import Mapping
from typing import NamedTuple

from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.systemd_unit import QUERY_LIMIT_S, Run

START_KEYS = ("ExecStartPre", "ExecStart", "ExecStartPost")
STOP_KEYS = ("ExecStop", "ExecStopPost")
_MADE_FOLDER_KEYS = ("StateDirectory", "CacheDirectory", "LogsDirectory")
# Only a quote, an escape or a specifier can put a blank into a word.
_QUOTING_LINE = re.compile(r"""^\s*(ExecStart\w*|Environment)\s*=.*["'\\%]""", re.MULTILINE)
_SHOWN_COMMAND = re.compile(
    r"\{ path=(?P<path>.*?) ; argv\[\]=(?P<words>.*?) ; ignore_errors=(?P<optional>yes|no) ; "
    r"start_time=.*? ; status=(?P<status>\d+)\S* \}",
    re.DOTALL,
)
_SHOWN_FILE = re.compile(r"(.+) \(ignore_errors=(yes|no)\)")


class Command(NamedTuple):
    """One command of a unit."""

    key: str  # the setting, such as ExecStart
    argv: tuple[str, ...]  # the program and its arguments; specifiers are filled in, variables are not
    is_optional: bool  # True if systemd ignores a failure
    status: int = 0  # the exit status or the signal of its last run


class EnvironmentFile(NamedTuple):
    """A file with variables for a unit's commands."""

    path: str
    is_optional: bool


class UnitSettings(NamedTuple):
    """The settings of a unit that systemd has loaded."""

    commands: tuple[Command, ...]  # the commands of a start, in their order
    are_words_exact: bool  # False if an argument with a blank may have been split
    environment: tuple[str, ...]  # NAME=VALUE of `Environment=`; read only with the words of the commands
    environment_files: tuple[EnvironmentFile, ...]
    folder: str  # the working directory; "" for none, "~" for the user's home
    needs_folder: bool  # True if the working directory must exist before a start
    log_folders: tuple[str, ...]  # the directories that systemd creates for its logs
    user: str
    group: str
    has_dynamic_user: bool
    has_own_root: bool  # True if the unit's paths are not those of the node
    pam_name: str
    invocation: str  # an id that changes with each start
    start_began_us: int  # when the last start began, by the monotonic clock; 0 for an inactive unit
    start_ended_us: int  # when that start succeeded; 0 if it has not


def shown_commands(properties: Mapping[str, str], *keys: str) -> tuple[Command, ...]:
    """Return the commands of these settings from `systemctl show`, split at each blank."""
    commands = []
    for key in keys:
        for match in _SHOWN_COMMAND.finditer(properties.get(key, "")):
            arguments = match["words"].removeprefix(match["path"]).split(" ")[1:]
            argv = (match["path"], *arguments)
            commands.append(Command(key, argv, match["optional"] == "yes", int(match["status"])))
    return tuple(commands)


def shown_settings(properties: Mapping[str, str]) -> UnitSettings:
    """Decode the properties of a unit."""
    commands = shown_commands(properties, *START_KEYS)
    is_plain = _has_plain_words(properties)
    files = _SHOWN_FILE.findall(properties.get("EnvironmentFiles", ""))
    folder = properties.get("WorkingDirectory", "")  # begins with "!" if it is optional
    is_inactive = properties.get("ActiveState") == "inactive"
    began_us = 0 if is_inactive else int(properties.get("InactiveExitTimestampMonotonic") or 0)
    active_us = int(properties.get("ActiveEnterTimestampMonotonic") or 0)
    return UnitSettings(
        commands=commands,
        are_words_exact=is_plain or not commands,
        environment=tuple(properties.get("Environment", "").split()) if is_plain else (),
        environment_files=tuple(EnvironmentFile(path, optional == "yes") for path, optional in files),
        folder=folder.removeprefix("!"),
        needs_folder=folder.startswith("/") and not any(map(properties.get, _MADE_FOLDER_KEYS)),
        log_folders=tuple(f"/var/log/{name}" for name in properties.get("LogsDirectory", "").split()),
        user=properties.get("User", ""),
        group=properties.get("Group", ""),
        has_dynamic_user=properties.get("DynamicUser") == "yes",
        has_own_root=bool(properties.get("RootDirectory") or properties.get("RootImage")),
        pam_name=properties.get("PAMName", ""),
        invocation=properties.get("InvocationID", ""),
        start_began_us=began_us,
        start_ended_us=active_us if 0 < began_us <= active_us else 0,
    )


def _has_plain_words(properties: Mapping[str, str]) -> bool:
    """Tell whether the files that systemd has loaded show that no word has a blank."""
    if properties.get("NeedDaemonReload") != "no" or '"' in properties.get("Environment", ""):
        return False
    paths = [properties.get("FragmentPath", ""), *properties.get("DropInPaths", "").split()]
    return all(text and not _QUOTING_LINE.search(text) for text in map(text_of, paths))


def with_exact_words(unit: str, settings: UnitSettings, run: Run) -> UnitSettings:
    """Add the exact words and the variables of a service; without an answer the settings stay as they are."""
    if settings.are_words_exact or not unit.endswith(".service"):
        return settings
    object_name = re.sub("^[0-9]|[^A-Za-z0-9]", lambda match: f"_{ord(match[0]):02x}", unit)
    argv = (
        *("busctl", "--json=short", "get-property", "org.freedesktop.systemd1"),
        *(f"/org/freedesktop/systemd1/unit/{object_name}", "org.freedesktop.systemd1.Service"),
        *("Environment", *START_KEYS),
    )
    commands = []
    try:
        reply = run(argv, QUERY_LIMIT_S)
        if reply.status != 0:
            return settings
        environment, *command_lists = (json.loads(line)["data"] for line in reply.stdout.strip().split("\n"))
        for key, rows in zip(START_KEYS, command_lists):
            for path, words, is_optional, *_last_run in rows:
                commands.append(Command(key, (path, *words[1:]), is_optional))
    except (HbError, ValueError, LookupError, TypeError):
        return settings
    return settings._replace(commands=tuple(commands), environment=tuple(environment), are_words_exact=True)

"""The command line of svcmgr: options before or after the action, whose words may be separate or joined.

Data and a small parser, because the agents' syntax fits no standard parser: `print status` is
`print_status`, `-s a,b` may stand anywhere, `--service=a` too.
"""

import contextlib
import sys
from collections.abc import Callable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

from opensvc_hb.cli.command_end import os_error_text
from opensvc_hb.errors import ExitCode, HbError

# Every action, in the order in which help lists them.
ACTION_HELP: Mapping[str, str] = {
    "start": "start the service",
    "stop": "stop the service",
    "restart": "stop, then start the service",
    "boot": "start, or start the standby resources, as the node boots",
    "shutdown": "stop the service, standby resources included",
    "startstandby": "start the resources that are standby on this node",
    "startip": "start the ip resources",
    "stopip": "stop the ip resources",
    "startdisk": "start the disk resources",
    "stopdisk": "stop the disk resources",
    "startvg": "start the volume groups and the reservations of disks",
    "stopvg": "stop the volume groups and the reservations of disks",
    "startloop": "start the loop devices",
    "stoploop": "stop the loop devices",
    "prstart": "take the reservations of disks",
    "prstop": "give the reservations of disks back",
    "startfs": "start the disk and fs resources",
    "stopfs": "stop the fs and disk resources",
    "startshare": "start the share resources",
    "stopshare": "stop the share resources",
    "startcontainer": "start the container resources",
    "stopcontainer": "stop the container resources",
    "startapp": "start the app resources",
    "stopapp": "stop the app resources",
    "syncnodes": "send copies of the service's file and data to its other nodes, if it is time",
    "syncdrp": "send them to its disaster recovery nodes",
    "syncall": "send them to both",
    "presync": "judge the service's file before it is sent",
    "postsync": "judge the service's file as it has arrived from another node",
    "status": "exit with the code of the overall status",
    "print_status": "print the status of every resource as a tree",
    "json_status": "print the status as one line of JSON",
    "print_config": "print the service's file",
    "print_config_keywords": "print every keyword and what it does",
    "validate_config": "judge the service's file: one line per error",
    "print_node": "print this node's name, its root directory and its host mode",
    "freeze": "refuse actions until thaw",
    "thaw": "allow actions again",
    "frozen": "exit 1 if frozen, else 0",
    "get": "print the text of one keyword (--param SECTION.KEYWORD)",
    "set": "set keywords (--param SECTION.KEYWORD --value TEXT, as often as needed)",
    "unset": "remove keywords (--param SECTION.KEYWORD)",
    "enable": "let the service, or the resources of --rid, take part again",
    "disable": "leave the service, or the resources of --rid, out of every action",
    "delete": "remove the resources of --rid from the service's file",
    "create": "make the file of a new service (--config FILE, --param, --value)",
    "edit_config": "edit the service's file; it is replaced when the new text is right",
    "logs": "print the service's log",
    "switch": "stop the service here and start it on another node",
    "giveback": "have the heartbeat move the service to the first of its nodes that can take it",
    "resource_monitor": "have the daemon check the monitored resources now",
    "freezestop": "have the heartbeat stop the service here, and keep it stopped",
    "stonith": "switch another node off by [stonith#N], if the heartbeat does not hear it",
    "docker": "run docker's client on the service's containers; all that follows is for it",
}


# The names that newer OpenSVC agents use for some actions, mapped to ours.
ACTION_ALIASES: Mapping[str, str] = {"sync_nodes": "syncnodes", "sync_drp": "syncdrp", "sync_all": "syncall"}
PASSTHROUGH_ACTION = "docker"  # all arguments after this action belong to docker's client


class OptionSpec(NamedTuple):
    """One option: its spellings, the name of its value ("" for a switch), its text."""

    spellings: tuple[str, ...]
    value: str
    text: str

    @property
    def name(self) -> str:
        """The long spelling of the option, without dashes."""
        return self.spellings[-1].lstrip("-")


OPTIONS: tuple[OptionSpec, ...] = (
    OptionSpec(("-s", "--service"), "SVC[,SVC]", "services to act on"),
    OptionSpec(("-c", "--cluster"), "", "act although a heartbeat drives the service"),
    OptionSpec(("-f", "--force"), "", "override protections, stop standby resources too"),
    OptionSpec(("--rid",), "RID[,RID]", "only these resources; a family's name takes all of it"),
    OptionSpec(("--tags",), "TAG[,TAG]", "only resources that have one of these tags"),
    OptionSpec(("--to",), "NODE", "node to switch to"),
    OptionSpec(("--dry-run",), "", "say what would be done"),
    OptionSpec(("--disable-rollback",), "", "leave what was started when a start fails"),
    OptionSpec(("--waitlock",), "SECONDS", "how long to wait for another action (60)"),
    OptionSpec(("--param",), "SECTION.KEYWORD", "keyword to get, set or unset, with its scope: fs#1.dev@n2"),
    OptionSpec(("--value",), "TEXT", "what to set the keyword to; once for each --param"),
    OptionSpec(("--kw",), "SECTION.KEYWORD=TEXT", "both in one word, for set and create"),
    OptionSpec(("--eval",), "", "get: the value that holds on this node, scopes and all"),
    OptionSpec(("--config",), "FILE", "create: a file to begin with"),
    OptionSpec(("--lines",), "N", "logs: only the last lines"),
    OptionSpec(("--follow",), "", "logs: go on with what is written from now on"),
    OptionSpec(("--cron",), "", "syncnodes: say nothing of what is not sent now"),
    OptionSpec(("--format",), "json", "print JSON"),
    OptionSpec(("--refresh",), "", "accepted: a status is always evaluated"),
    OptionSpec(("-h", "--help"), "", "show this help and exit"),
    OptionSpec(("--version",), "", "show the version and exit"),
)
_SELECTING_OPTIONS = ("service", "rid", "tags")  # a second value would drop a service or a resource


class UsageError(Exception):
    """The command line cannot be understood; the text is the error line's end."""


class CommandLine(NamedTuple):
    """A command line as read: the action's words joined by underscores, options by name."""

    action: str
    options: Mapping[str, str] = MappingProxyType({})
    option_values: tuple[tuple[str, str], ...] = ()  # (name, value) of each option, repeats included
    passthrough: tuple[str, ...] = ()  # the arguments after `docker`, for docker's client

    def has(self, name: str) -> bool:
        """Tell whether a switch, or an option with a value, was given."""
        return name in self.options

    def values(self, name: str) -> tuple[str, ...]:
        """Return the values of an option that may be given more than once, in order."""
        return tuple(value for option, value in self.option_values if option == name)

    def items(self, name: str) -> tuple[str, ...]:
        """Return the comma separated items of an option; () when it was not given."""
        # Raises UsageError for an empty item: an unset shell variable must never mean "all".
        if name not in self.options:
            return ()
        try:
            return split_names(self.options[name])
        except ValueError as error:
            raise UsageError(f"--{name} {error}; without --{name} all are meant") from None


def split_names(text: str) -> tuple[str, ...]:
    """Split a list of names at its commas, and remove blanks around them."""
    # Raises ValueError if a name is empty.
    name_list = tuple(name.strip() for name in text.split(","))
    if "" in name_list:
        raise ValueError(f"'{text}': {'a name is' if len(name_list) > 1 else 'is'} empty")
    return tuple(dict.fromkeys(name_list))


def read_command_line(arguments: Sequence[str], option_specs: Sequence[OptionSpec] = OPTIONS) -> CommandLine:
    """Read arguments (without the command's own name)."""
    # Raises UsageError for an unknown option, or a missing or unexpected value.
    by_spelling = {}
    for option in option_specs:
        for spelling in option.spellings:
            by_spelling[spelling] = option
    options: dict[str, str] = {}
    option_values: list[tuple[str, str]] = []
    positionals: list[str] = []
    remaining_args = list(arguments)
    while remaining_args:
        argument = remaining_args.pop(0)
        if not positionals and argument == PASSTHROUGH_ACTION:
            return CommandLine(argument, options, tuple(option_values), tuple(remaining_args))
        if not argument.startswith("-") or argument == "-":
            positionals.append(argument)
            continue
        spelling, equals_sign, value = argument.partition("=")
        spec = by_spelling.get(spelling)
        if spec is None:
            raise UsageError(f"no such option: {spelling}")
        if not spec.value:
            if equals_sign:
                raise UsageError(f"{spelling} option does not take a value")
            options[spec.name] = ""
            continue
        if not equals_sign:
            if not remaining_args:
                raise UsageError(f"{spelling} option requires an argument")
            value = remaining_args.pop(0)
        first = options.get(spec.name, value)
        if first != value and spec.name in _SELECTING_OPTIONS:
            raise UsageError(f"{spelling} is given twice, as '{first}' and as '{value}': give one of them")
        options[spec.name] = value
        option_values.append((spec.name, value))
    action = "_".join(positionals)
    return CommandLine(ACTION_ALIASES.get(action, action), options, tuple(option_values))


def run_command(name: str, synopsis: str, run_main: Callable[[], int]) -> int:
    """Run a command line; an error becomes a line and an exit code."""
    try:
        return run_main()
    except UsageError as error:
        sys.stderr.write(f"Usage: {name} {synopsis}\n\n{name}: error: {error}\n")
        return int(ExitCode.USAGE)
    except HbError as error:
        sys.stderr.write(f"{error}\n")
    except BrokenPipeError:
        sys.stderr.close()
    except OSError as error:
        sys.stderr.write(f"{name}: {os_error_text(error)}\n")
    except KeyboardInterrupt:
        return 130
    return int(ExitCode.FAILED)


def print_help_or_version(cmdline: CommandLine, name: str, help_text: Callable[[], str]) -> bool:
    """Print the help or the version if it is asked for; tell whether it was."""
    if cmdline.has("help"):
        sys.stdout.write(help_text())
    elif cmdline.has("version"):
        from opensvc_hb import __version__

        sys.stdout.write(f"{name} version {__version__}\n")
    return cmdline.has("help") or cmdline.has("version")


def check_action(action: str) -> None:
    """Raise UsageError for an unknown action, with a suggestion of a similar one."""
    if action not in ACTION_HELP:
        import difflib

        close_matches = difflib.get_close_matches(action, ACTION_HELP, 1, 0.8)
        hint = f"; did you mean: {close_matches[0].replace('_', ' ')}" if close_matches else ""
        raise UsageError(f"unsupported action{hint}")


def check_command_line(cmdline: CommandLine) -> None:
    # Raises UsageError if there is no action, or an option's value is invalid.
    if not cmdline.action:
        raise UsageError("Missing action")
    if cmdline.options.get("format", "json") != "json":
        raise UsageError(f"invalid format: '{cmdline.options['format']}' (have json)")
    parse_seconds(cmdline.options.get("waitlock"), 0.0)
    for name in ("service", "rid", "tags"):
        cmdline.items(name)


def parse_seconds(text: str | None, default_s: float) -> float:
    # Raises UsageError if the text is not a number of seconds.
    if text is None:
        return default_s
    with contextlib.suppress(ValueError):
        if 0 <= float(text) < 1e6:
            return float(text)
    raise UsageError(f"invalid number of seconds: '{text}'")


def options_text(option_specs: Sequence[OptionSpec] = OPTIONS) -> str:
    option_labels = [
        ", ".join(option.spellings) + (f" {option.value}" if option.value else "") for option in option_specs
    ]
    pad_to = max(len(label) for label in option_labels)
    return "".join(f"  {label:<{pad_to}}  {spec.text}\n" for label, spec in zip(option_labels, option_specs))


def usage(name: str) -> str:
    pad_to = max(len(action) for action in ACTION_HELP)
    help_text = "".join(f"  {key.replace('_', ' '):<{pad_to}}  {text}\n" for key, text in ACTION_HELP.items())
    return (
        f"Usage: {name} [options] command\n\n"
        f"Options:\n{options_text()}\n"
        f"Commands (words apart, or joined by an underscore):\n{help_text}\n"
        "Exit status: the sum over the services of 0 (done) or 1 (failed, refused, no such service);\n"
        "2 for an error of usage; `status`: 0 up, 1 down, 2 warn, 3 n/a, 5 undef, 6 stdby up,\n"
        "7 stdby down.\n"
    )

"""Declares the options of hbmgr's commands, and reads the command line.

Options may come before or after the command. An unknown word gets a suggestion.
"""

import argparse
import textwrap
from collections.abc import Callable, Collection, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, NamedTuple

from opensvc_hb import __version__
from opensvc_hb.cli.hbmgr.command_list import MAIN_GROUPS, OTHER_GROUPS, Groups, all_entries
from opensvc_hb.errors import ExitCode, WrongInvocation
from opensvc_hb.node.paths import Root

HELP_EPILOGUE = """\
exit status:
  0 done  1 failed  2 wrong usage  3 daemon not running, or no such service
  4 state unknown  5 refused  6 configuration error  8 timed out  9 partly done
"""

STOP_VERBS_HELP = (
    "To stop a service for good, use off. freeze-stop stops it on this node, and another node takes it. "
    "After stop, it may start again at once. hold and force-stop stop nothing."
)

# Maps command names known from other cluster software to our equivalent commands.
SYNONYMS: Mapping[str, str] = {
    "freeze": "hold",
    "thaw": "unfreeze",
    "enable": "on",
    "disable": "off",
    "move": "switch",
    "failover": "switch",
    "takeover": "switch",
    "relocate": "switch",
    "log": "logs",
    "journal": "events",
    "history": "events",
    "ack": "dismiss",
    "acknowledge": "dismiss",
    "list": "status",
    "ls": "status",
    "show": "status",
    "top": "status",
    "validate": "check",
}

WIDTH = 80


def _no_options(parser: argparse.ArgumentParser) -> None:
    """Add nothing: the command has only --format."""


class Command(NamedTuple):
    """What a module declares, in its `COMMANDS`, about one of its commands."""

    run: Callable[[argparse.Namespace, Root], ExitCode]
    add_options: Callable[[argparse.ArgumentParser], None] = _no_options
    needs_cluster: bool = False  # on a node without a cluster, one line replaces an error for each file
    has_json_errors: bool = False  # with --format json, even a wrong command line prints a document
    may_stop_services: bool = False  # it runs in /, because its directory could keep a file system busy
    uses_formats: bool = False  # it computes our hashes itself, so it is refused where Python cannot


class HbmgrParser(argparse.ArgumentParser):
    """The parser of the whole command line, whose help is an overview."""

    def format_help(self) -> str:
        """Return the list of commands, grouped by purpose."""
        lines = [
            "usage: hbmgr COMMAND [SVC[,SVC...]] [OPTION...]",
            "       hbmgr help COMMAND",
            "       hbmgr -h | --help | --version",
            "",
            "Show and control the services of the cluster from this node.",
        ]
        lines += self._grouped(MAIN_GROUPS)
        lines += ["", "The other commands are needed less often.", *self._grouped(OTHER_GROUPS), ""]
        lines += textwrap.wrap(STOP_VERBS_HELP, WIDTH, break_on_hyphens=False)
        return "\n".join([*lines, "", HELP_EPILOGUE])

    def short_help(self) -> str:
        return "\n".join(
            [
                "usage: hbmgr COMMAND",
                *self._grouped(MAIN_GROUPS),
                "",
                "First steps, and all other commands: hbmgr help",
            ]
        )

    def _grouped(self, groups: Groups) -> list[str]:
        lines = []
        for title, entries in groups.items():
            lines += ["", f"{title}:"]
            for entry in entries:
                prefix = f"  {entry.name:<13} "
                indent = " " * len(prefix)
                lines += textwrap.wrap(entry.summary, WIDTH, initial_indent=prefix, subsequent_indent=indent)
        return lines


class _SingleValue(argparse.Action):
    """Stores an option's value, and refuses a second, different one; argparse would drop the first."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: object,
        option_string: str | None = None,
    ) -> None:
        first_values = vars(namespace).setdefault("first_values", {})
        first = first_values.setdefault(self.dest, values)
        if first != values:
            text = f"{option_string} is given twice, as '{first}' and as '{values}': give one of them"
            parser.exit(ExitCode.USAGE, f"{parser.prog}: {text}\n")
        setattr(namespace, self.dest, values)


def load_command(name: str) -> Command:
    """Import the module of a command, and return the command's declaration."""
    module = import_module(f"opensvc_hb.cli.hbmgr.{all_entries()[name].module}")
    command: Command = module.COMMANDS[name]
    return command


def make_parser(only: Collection[str] | None = None) -> HbmgrParser:
    """Return the parser of the command line. With `only`, it loads the options of no other command."""
    parser = HbmgrParser(prog="hbmgr")
    parser.add_argument("--version", action="version", version=f"hbmgr {__version__}")
    subparsers = parser.add_subparsers(
        dest="command", metavar="COMMAND", required=True, parser_class=argparse.ArgumentParser
    )
    entries = all_entries()
    chosen = [name for name in entries if only is None or name in only]
    for name in chosen or entries:  # only the error for an unknown command needs all names
        summary = entries[name].summary
        subparser = subparsers.add_parser(name, description=f"{summary[0].upper()}{summary[1:]}.")
        if chosen:
            subparser.add_argument("--format", choices=("text", "json"), default="text", help="default text")
            load_command(name).add_options(subparser)
    return parser


def add_flag(parser: argparse.ArgumentParser, option: str, help_text: str, *short_names: str) -> None:
    parser.add_argument(option, *short_names, action="store_true", help=help_text)


def add_value(
    parser: argparse.ArgumentParser, name: str, metavar: str, text: str | None = None, **more: Any
) -> None:
    parser.add_argument(name, metavar=metavar, help=text, **more)


def add_single(parser: argparse.ArgumentParser, option: str, metavar: str, help_text: str) -> None:
    """Add an option that names a disk, an application or the like, which a repetition must not drop."""
    add_value(parser, option, metavar, help_text, action=_SingleValue)


def add_file(parser: argparse.ArgumentParser, name: str, text: str | None = None, **more: Any) -> None:
    add_value(parser, name, "FILE", text, type=Path, **more)


def add_repeated(parser: argparse.ArgumentParser, option: str, metavar: str, help_text: str) -> None:
    add_value(parser, option, metavar, help_text, action="append", default=[])


def add_more_services(parser: argparse.ArgumentParser) -> None:
    """Accept `SVC SVC` like `SVC,SVC`."""
    parser.add_argument("more_services", nargs="*", default=[], help=argparse.SUPPRESS)


def add_reason(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--reason", default="", help="why, for the journal and the next colleague")


def as_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def as_count(text: str) -> int:
    number = int(text)
    if number < 0:
        raise ValueError(text)
    return number


as_count.__name__ = "count"  # argparse uses this name in its error: "invalid count value"


def as_seconds(text: str) -> float:
    from opensvc_hb.parsing.times import parse_duration

    duration_s = parse_duration(text)
    number = float(text) if duration_s is None else duration_s
    if not 0.1 <= number <= 3600:
        raise ValueError(text)
    return number


as_seconds.__name__ = "time (such as 5, 20s or 1min)"


_VALUE_OPTIONS = frozenset(
    {"--format", "--reason", "--last", "--since", "--interval", "--journal", "--prefix"}
)


def reorder_arguments(argv: Sequence[str], command_names: Collection[str]) -> list[str]:
    """Return the arguments in the order that the parser expects: first the command."""
    # Raises WrongInvocation, with a suggestion, if there is no such command.
    position = 0
    while (
        position < len(argv)
        and argv[position].startswith("-")
        and argv[position] not in ("-h", "--help", "--version")
    ):
        position += 2 if argv[position] in _VALUE_OPTIONS else 1
    if position >= len(argv) or argv[position].startswith("-"):
        return list(argv)
    command = argv[position]
    args_before = argv[:position]
    args_after = argv[position + 1 :]
    if command == "help":
        return [*(reorder_arguments(args_after[:1], command_names) if args_after else ()), "--help"]
    if command not in command_names:
        raise WrongInvocation(_suggest_command(command, args_after, command_names))
    return [command, *args_before, *args_after]


def _suggest_command(word: str, args_after: Sequence[str], commands: Collection[str]) -> str:
    import difflib

    # A service may have the name of a command, as `web` has.
    resembles_command = word in SYNONYMS or bool(difflib.get_close_matches(word, sorted(commands), 1, 0.8))
    if args_after and args_after[0] in commands and not resembles_command:
        return f"'{word}' is no command; did you mean: hbmgr {args_after[0]} {word}"
    near = [SYNONYMS[word]] if word in SYNONYMS else difflib.get_close_matches(word, sorted(commands), 3, 0.6)
    hint = f"; did you mean {' or '.join(near)}?" if near else ";"
    return f"'{word}' is no command{hint} All commands: hbmgr help"

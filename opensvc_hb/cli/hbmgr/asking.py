"""Sends an order of hbmgr to this node's daemon, and prints the answers."""

import argparse
import contextlib
import json
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, TextIO

from opensvc_hb.cli.command_end import for_caller
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, NO_CLUSTER_TEXT, query_daemon
from opensvc_hb.node.paths import Root

COMMAND_INDENT = "    "  # a line that begins so is there to be pasted, and is never wrapped
WIDTH = 80
MIN_WIDTH = 50

Watch = Callable[[], tuple[ExitCode, Sequence[str]]]  # returns the result, and the lines that explain it


class NoCluster(HbError):
    """This node is not part of a cluster yet."""

    exit_code = ExitCode.CONFIGURATION

    def __init__(self) -> None:
        super().__init__(NO_CLUSTER_TEXT)


def print_json(value: object) -> None:
    print(json.dumps(value, indent=4, sort_keys=True))


def send_order(
    options: argparse.Namespace,
    root: Root,
    message: Mapping[str, Any],
    progress: AbstractContextManager[None] | None = None,
    watch: Watch | None = None,
) -> ExitCode:
    """Send an order, show `progress` until its end, and print the result; `watch` may still fail it."""
    with progress or contextlib.nullcontext():
        daemon_reply = query_daemon(root, message, COMMAND_LIMIT_S)
    exit_code = ExitCode(int(daemon_reply.get("code", 0 if daemon_reply.get("ok") else 1)))
    reply_text = str(daemon_reply.get("text") or daemon_reply.get("error") or "")
    if exit_code is ExitCode.NOT_RUNNING:
        reply_text = missing_heartbeat_text(root, message.get("services") or ()) or reply_text
    if options.format != "json" and reply_text:
        print_text(reply_text, sys.stdout if exit_code is ExitCode.DONE else sys.stderr)
    failures: Sequence[str] = ()
    if watch is not None and exit_code is ExitCode.DONE:
        exit_code, failures = watch()
    if options.format == "json":
        text = "\n".join([reply_text, *failures])
        print_json({"ok": exit_code is ExitCode.DONE, "code": int(exit_code), "text": text})
    elif failures:
        print_text("\n".join(failures), sys.stderr)
    return exit_code


def missing_heartbeat_text(root: Root, names: Sequence[str]) -> str | None:
    """Explain a name that the daemon does not know only because its file lacks the section."""
    from opensvc_hb.agent.config.names import service_file
    from opensvc_hb.agent.config.sections import KEYS
    from opensvc_hb.parsing.ini import read

    for name in names:
        with contextlib.suppress(HbError):  # it has no file, or an invalid one
            path = service_file(root, name)
            has_section = any(section.startswith("hb#") for section in read(path, known=KEYS).sections)
            # A line in hb/services can take the section's place.
            if not has_section and not query_daemon(root, {"request": "instance", "service": name}).get("ok"):
                remedy = "add that section, with type = OpenHA"
                return f"{name}: {path} has no [hb#0], so the cluster does not manage it: {remedy}"
    return None


def print_text(text: str, stream: TextIO) -> None:
    """Print an answer; on a terminal, wrap its lines."""
    text = for_caller(text)
    print(wrap_text(text, line_width(stream)) if stream.isatty() else text, file=stream, flush=True)


def line_width(stream: TextIO) -> int:
    """Return the line width to use: the terminal's width, up to a limit."""
    if not stream.isatty():
        return WIDTH
    from opensvc_hb.agent.support.progress import width_getter

    return max(MIN_WIDTH, min(WIDTH, width_getter(stream.fileno())()))


def wrap_text(text: str, width: int = WIDTH) -> str:
    """Return lines wrapped for a terminal; the text after the first column stays aligned."""
    from opensvc_hb.cli.wrapping import wrap_sentence

    lines = []
    for line in text.split("\n"):
        if line.startswith(COMMAND_INDENT):
            lines.append(line)
            continue
        column_match = re.match(r"  \S.*?  +(?=\S)", line)
        lines += wrap_sentence(line, width, " " * (column_match.end() if column_match else 4))
    return "\n".join(lines)


def service_names(options: argparse.Namespace) -> list[str]:
    from opensvc_hb.cli.svcmgr_options import split_names

    try:
        return list(split_names(",".join([options.services, *getattr(options, "more_services", ())])))
    except ValueError as error:
        needs_service_name = "all" in options and options.command != "status"
        hint = "--all means all" if needs_service_name else "without a name all are shown"
        raise WrongInvocation(f"{options.command}: {error}; {hint}") from None


def print_result(options: argparse.Namespace, document: object, text: str) -> None:
    """Print a command's result as --format asks; `text` has its own line ends."""
    if options.format == "json":
        print_json(document)
    else:
        print(text, end="")

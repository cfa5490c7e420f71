"""How does hbmgr send requests to this node's daemon, and print the answers?"""

from __future__ import annotations

import argparse
import json
import re
import sys
from typing import Any, Mapping, TextIO

from opensvc_hb import __version__
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus

# The wait for the daemon's reply is practically unlimited: the actions that it runs have their own timeouts.
COMMAND_LIMIT_S = 7 * 86400.0
NO_CLUSTER_TEXT = "this node is in no cluster yet: hbmgr setup NODE"
COMMAND_INDENT = "    "  # a line that begins so is there to be pasted, and is never wrapped
WIDTH = 80
MIN_WIDTH = 50


class NoCluster(HbError):
    """This node is not part of a cluster yet."""

    exit_code = ExitCode.CONFIGURATION

    def __init__(self) -> None:
        super().__init__(NO_CLUSTER_TEXT)


class WrongInvocation(HbError):
    """The words of the command line do not fit together."""

    exit_code = ExitCode.USAGE


def query_daemon(root: Root, message: Mapping[str, object], timeout_s: float = 10.0) -> dict[str, Any]:
    """Send a request to the daemon and return the answer, even if the daemon refuses."""
    from opensvc_hb.client import DaemonDown, request

    try:
        return request(str(root.socket), dict(message), timeout_s, str(root.lock))
    except DaemonDown as error:
        if is_unconfigured(root):
            error.args = (NO_CLUSTER_TEXT,)
        raise


def is_unconfigured(root: Root) -> bool:
    """Tell whether this node has not been set up for a cluster yet."""
    return not any((root.hb / name).exists() for name in ("nodes", "monitor"))


def query(root: Root, message: Mapping[str, object], timeout_s: float = 10.0) -> dict[str, Any]:
    """Send a request to the daemon and return the answer; raise DaemonRefused if the daemon refuses."""
    daemon_reply = query_daemon(root, message, timeout_s)
    if not daemon_reply.get("ok"):
        raise DaemonRefused(daemon_reply)
    return daemon_reply


def query_status(root: Root, timeout_s: float = 10.0) -> NodeStatus:
    """Return the daemon's status document; raise an HbError if the daemon gives none."""
    status: NodeStatus = query(root, {"request": "status"}, timeout_s)["status"]
    return status


def has_package(root: Root) -> bool:
    """Tell whether the deb or the rpm is installed."""
    return any((root.top / lib / "systemd/system/opensvc-hb.service").exists() for lib in ("usr/lib", "lib"))


def stale_daemon_text(root: Root, status: NodeStatus) -> str:
    """Return a line with the remedy if the daemon runs another version than this command; else ""."""
    running_version = status.get("version", "an older version")
    if running_version == __version__:
        return ""
    remedy = "install all its packages, then: systemctl restart opensvc-hb"
    remedy = remedy if has_package(root) else "hbmgr install"
    return f"{__version__} is installed, but the daemon runs {running_version}: {remedy}"


def require_current_daemon(root: Root, status: NodeStatus) -> None:
    """Refuse a planned move while the daemon's files are replaced, because its stops may then fail."""
    stale_text = stale_daemon_text(root, status)
    if stale_text:
        raise DaemonRefused({"code": ExitCode.REFUSED, "error": f"nothing was stopped: {stale_text}"})


class DaemonRefused(HbError):
    """The daemon refused a request; the error has the daemon's text and exit code."""

    def __init__(self, answer: Mapping[str, Any]) -> None:
        super().__init__(str(answer.get("error") or answer.get("text") or "refused"))
        self.exit_code = ExitCode(int(answer.get("code", 1)))


def print_json(value: object) -> None:
    print(json.dumps(value, indent=4, sort_keys=True))


def send_order(options: argparse.Namespace, root: Root, message: Mapping[str, object]) -> ExitCode:
    """Send an order, wait for its end, and print the result."""
    daemon_reply = query_daemon(root, message, COMMAND_LIMIT_S)
    exit_code = ExitCode(int(daemon_reply.get("code", 0 if daemon_reply.get("ok") else 1)))
    reply_text = str(daemon_reply.get("text") or daemon_reply.get("error") or "")
    if options.format == "json":
        print_json({"ok": exit_code is ExitCode.DONE, "code": int(exit_code), "text": reply_text})
    elif reply_text:
        print_text(reply_text, sys.stdout if exit_code is ExitCode.DONE else sys.stderr)
    return exit_code


def print_text(text: str, stream: TextIO) -> None:
    """Print an answer; on a terminal, wrap its lines."""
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

"""How does hbmgr send requests to this node's daemon, and print the answers?"""

from __future__ import annotations

import argparse
import json
import re
import sys
from typing import Any, Dict, List, Mapping, TextIO

from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.paths import Root

# Commands wait for the end of the actions that they cause, which have limits of their own.
COMMAND_LIMIT_S = 7 * 86400.0


NO_CLUSTER = "this node is in no cluster yet: hbmgr setup NODE"
WIDTH, NARROWEST = 80, 50


class NoCluster(HbError):
    """This node is not part of a cluster yet."""

    exit_code = ExitCode.CONFIGURATION

    def __init__(self) -> None:
        super().__init__(NO_CLUSTER)


class WrongInvocation(HbError):
    """The words of the command line do not fit together."""

    exit_code = ExitCode.USAGE


def ask(place: Root, message: Mapping[str, object], timeout_s: float = 10.0) -> Dict[str, Any]:
    """Send a request to the daemon and return the answer, even if the daemon refuses."""
    from opensvc_hb.client import DaemonDown, request

    try:
        return request(str(place.socket), dict(message), timeout_s, str(place.lock))
    except DaemonDown as error:
        if is_new(place):
            error.args = (NO_CLUSTER,)
        raise


def is_new(place: Root) -> bool:
    """Tell whether this node has not been set up for a cluster yet."""
    return not any((place.hb / name).exists() for name in ("nodes", "monitor"))


def question(place: Root, message: Mapping[str, object], timeout_s: float = 10.0) -> Dict[str, Any]:
    """Send a request to the daemon and return the answer; raise Refused if the daemon refuses."""
    answer = ask(place, message, timeout_s)
    if not answer.get("ok"):
        raise Refused(answer)
    return answer


class Refused(HbError):
    """The daemon refused a request; the error has the daemon's text and exit code."""

    def __init__(self, answer: Mapping[str, Any]) -> None:
        super().__init__(str(answer.get("error") or answer.get("text") or "refused"))
        self.exit_code = ExitCode(int(answer.get("code", 1)))


def print_json(value: object) -> None:
    print(json.dumps(value, indent=4, sort_keys=True))


def order(options: argparse.Namespace, place: Root, message: Mapping[str, object]) -> ExitCode:
    """Send an order, wait for its end, and print the result."""
    answer = ask(place, message, COMMAND_LIMIT_S)
    code = ExitCode(int(answer.get("code", 0 if answer.get("ok") else 1)))
    text = str(answer.get("text") or answer.get("error") or "")
    if options.format == "json":
        print_json({"ok": code is ExitCode.DONE, "code": int(code), "text": text})
    elif text:
        tell(text, sys.stdout if code is ExitCode.DONE else sys.stderr)
    return code


def tell(text: str, stream: TextIO) -> None:
    """Print an answer; on a terminal, wrap its lines."""
    print(folded(text, width_of(stream)) if stream.isatty() else text, file=stream, flush=True)


def width_of(stream: TextIO) -> int:
    """Return the line width to use: the terminal's width, up to a limit."""
    if not stream.isatty():
        return WIDTH
    from opensvc_hb.agent.progress import columns_of

    return max(NARROWEST, min(WIDTH, columns_of(stream.fileno())()))


def folded(text: str, width: int = WIDTH) -> str:
    """Return lines wrapped for a terminal; the text after the first column stays aligned."""
    import textwrap

    columns = [re.match(r"  \S.*?  +(?=\S)", line) for line in text.split("\n")]
    return "\n".join(
        textwrap.fill(
            line,
            width,
            subsequent_indent=" " * (column.end() if column else 4),
            break_on_hyphens=False,
            break_long_words=False,
        )
        for line, column in zip(text.split("\n"), columns)
    )


def named(options: argparse.Namespace) -> List[str]:
    from opensvc_hb.cli.svcmgr_options import named_items

    try:
        return list(named_items(options.services))
    except ValueError as error:
        meaning = "--all means all" if "all" in options else "without a name all are shown"
        raise WrongInvocation(f"{options.command}: {error}; {meaning}") from None


def print_result(options: argparse.Namespace, document: object, text: str) -> None:
    """Print a command's result as --format asks; `text` has its own line ends."""
    if options.format == "json":
        print_json(document)
    else:
        print(text, end="")

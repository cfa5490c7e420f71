"""`openha`: OpenHA's wrapper, which calls the other commands.

    openha status | ps | kill | hb ... | service ...

`openha kill` ends the daemon and leaves the services running, as OpenHA's does; unlike there, the
other node is promised that the daemon comes back, and the services are ended when it does not.
`openha ez-ps` is what the alias ez_ps runs.

Runs in: the process of a command.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from dataclasses import dataclass
from typing import Callable, List, NoReturn, Optional, Sequence

from opensvc_hb.cli.openha.console import (
    CALLED_AS,
    Command,
    ask_daemon,
    run_command,
    this_console,
)
from opensvc_hb.cli.openha.hb import hb
from opensvc_hb.cli.openha.ps import (
    HEADER,
    binaries_directory,
    daemon_facts,
    daemon_pid,
    full_lines,
    links_of,
    user_lines,
)
from opensvc_hb.cli.openha.service import service
from opensvc_hb.paths import Root, root

WRONG = 1  # for a wrong command line, and if no daemon runs
END_LIMIT_S = 30.0
_POLL_S = 0.05
_RULE = "----------------"


def end_daemon(place: Root, limit_s: float = END_LIMIT_S, send: Callable[[int, int], None] = os.kill) -> bool:
    """End the daemon without stopping its services, and wait; tell whether a daemon was running."""
    # Raises PermissionError if the daemon is another user's.
    pid = daemon_pid(place)
    if pid is None:
        return False
    try:
        send(pid, signal.SIGTERM)
    except ProcessLookupError:
        return False
    deadline = time.monotonic() + limit_s
    while daemon_pid(place) == pid and time.monotonic() < deadline:
        time.sleep(_POLL_S)  # a lock cannot be waited for without taking it
    return True


@dataclass(frozen=True)
class OpenhaCommand(Command):
    """The `openha` wrapper and its dependencies."""

    path: str  # the path by which the command was called
    hb: Callable[[Sequence[str]], int]
    service: Callable[[Sequence[str]], int]
    end: Callable[[Root], bool] = end_daemon

    def run(self, words: Sequence[str]) -> int:
        if not words or words[0] in ("-h", "--help"):
            usages = ("hb|service [options]", "kill", "ps", "status")
            return self.complain(*(f"{self.path} {usage}" for usage in usages), code=WRONG)
        word, rest = words[0], words[1:]
        if word == "hb":
            return self.hb(rest)
        if word == "service":
            return self.service(rest)
        if word == "status":
            return self._status()
        if word in ("ps", "ez-ps"):
            return self._processes(with_header=word == "ps")
        if word == "kill":
            return self._kill()
        return self.complain("unknown subsystem", code=WRONG)

    def _status(self) -> int:
        self.console.show(f"Hearbeat status:\n{_RULE}\n")
        self.hb(["-s"])
        self.console.show(f"\nServices status:\n{_RULE}\n")
        self.service(["-s", "-c"])
        self.console.show("")
        return 0

    def _processes(self, with_header: bool) -> int:
        """Show the daemon's threads like `ps -ef` if `with_header`, otherwise like `ps auxww`."""
        if with_header:
            self.console.show(HEADER)
        pid = daemon_pid(self.place)
        daemon = daemon_facts(pid) if pid is not None else None
        if daemon is None:
            return 0 if with_header else WRONG
        lines_of = full_lines if with_header else user_lines
        for line in lines_of(daemon, links_of(self.ask), binaries_directory()):
            self.console.show(line)
        return 0

    def _kill(self) -> int:
        try:
            found = self.end(self.place)
        except PermissionError:
            return self.complain("no right to end the hb daemon: try as root", code=WRONG)
        return 0 if found else self.complain("the hb daemon of this node is not running", code=WRONG)


def openha(words: Sequence[str]) -> int:
    place = root()
    path = os.environ.pop(CALLED_AS, "") or sys.argv[0]  # `openha service` has the later layout's usage
    command = OpenhaCommand(place, this_console(), ask_daemon(place), path, hb, service)
    return command.run(words)


def main(argv: Optional[List[str]] = None) -> NoReturn:
    run_command("openha", openha, argv)

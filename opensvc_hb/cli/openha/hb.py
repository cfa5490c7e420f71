"""`hb`: OpenHA's command for the links, a thin client of the daemon.

    hb -s | -a -n NODE -t TYPE -i DEVICE -d ADDRESS [-p PORT] -T TIMEOUT | -r (the same, without -T)

Parses the words and prints; how a line comes into the monitor file is `openha_monitor`'s matter.
`-s` exits 0 always, as OpenHA's does.

Runs in: the process of a command.
"""

from __future__ import annotations

import getopt
import time
from dataclasses import dataclass
from functools import partial
from typing import Callable, NoReturn, Optional, Sequence

from opensvc_hb.cli.openha.console import (
    Command,
    daemon_client,
    run_command,
    std_console,
)
from opensvc_hb.cli.openha.monitor_file import (
    THIS_MACHINE,
    LinkArgs,
    LinkRefused,
    Machine,
    add_link,
    remove_link,
)
from opensvc_hb.cli.openha.tables import links_table
from opensvc_hb.cli.openha.usage import hb_usage
from opensvc_hb.cli.openha.view import links_view
from opensvc_hb.client import DaemonError
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import root

_FIELDS: dict[str, str] = {
    "-n": "node",
    "-t": "type",
    "-i": "device",
    "-d": "address",
    "-p": "port",
    "-T": "timeout",
}


@dataclass(frozen=True)
class HbCommand(Command):
    """The `hb` command and its dependencies."""

    usage: str
    wall_clock: Callable[[], float] = time.time  # seconds since 1970, for the times shown
    machine: Machine = THIS_MACHINE  # checks the links' interfaces and devices

    def run(self, argv: Sequence[str]) -> int:
        try:
            options, rest = getopt.gnu_getopt(list(argv), "sarn:t:i:d:p:T:")
        except getopt.GetoptError:
            return self._fail()
        modes = [name for name, _ in options if name in ("-s", "-a", "-r")]
        if len(modes) != 1:
            return self._fail("Incompatible options.")
        if rest:
            return self._fail(f"'{rest[0]}' belongs to no option.")
        link = LinkArgs(**{_FIELDS[name]: value for name, value in options if name in _FIELDS})
        if modes[0] == "-s":
            return self._show()
        if modes[0] == "-a":
            add = partial(add_link, self.root, link, self.machine)
            return self._edit(add, "heartbeat added.", "heartbeat add failed.")
        return self._edit(
            partial(remove_link, self.root, link), "heartbeat removed.", "heartbeat remove failed."
        )

    def _fail(self, *lines: str) -> int:
        return self.complain(*lines, self.usage)

    def _show(self) -> int:
        monitor = self.root.hb / "monitor"
        try:
            answer = self.status()
        except DaemonError as error:
            return self.complain(error, code=0)
        if not monitor.exists():
            return self.complain(f"unable to open {monitor}", code=0)
        if not answer.get("ok"):
            return self.complain(answer.get("error"), code=0)
        table = links_table(links_view(answer["status"]), self.wall_clock())
        if table:
            self.console.show(table)
        return 0

    def _edit(self, edit: Callable[[], None], success_text: str, failure_text: str) -> int:
        try:
            edit()
        except LinkRefused as refusal:
            return self._refuse(refusal, failure_text)
        except HbError as error:
            return self._fail(str(error), failure_text)
        self.reload_daemon()
        self.console.show(success_text)
        return 0

    def _refuse(self, refusal: LinkRefused, default_text: str) -> int:
        """Print why a link was refused, and which part of the link is invalid."""
        for line in refusal.stdout_lines:
            self.console.show(line)
        summary = f"{refusal.part} validation error." if refusal.part else default_text
        return self._fail(*refusal.lines, summary)


def hb(argv: Sequence[str]) -> int:
    node_root = root()
    return HbCommand(node_root, std_console(), daemon_client(node_root), hb_usage()).run(argv)


def main(argv: Optional[list[str]] = None) -> NoReturn:
    run_command("hb", hb, argv)

"""`hb`: OpenHA's command for the links, a thin client of the daemon.

    hb -s | -a -n NODE -t TYPE -i DEVICE -d ADDRESS [-p PORT] -T TIMEOUT | -r (the same, without -T)

Parses the words and prints; how a line comes into the monitor file is `monitor_file`'s matter.
`-s` exits 0 always, as OpenHA's does.
"""

import getopt
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NoReturn

from opensvc_hb.cli.openha import monitor_file
from opensvc_hb.cli.openha.console import Command, command_environment, run_command
from opensvc_hb.cli.openha.monitor_file import THIS_MACHINE, LinkArgs, LinkRefused, Machine
from opensvc_hb.cli.openha.tables import links_table
from opensvc_hb.cli.openha.usage import hb_usage
from opensvc_hb.client import DaemonError
from opensvc_hb.errors import HbError

_FIELD_BY_FLAG = {"-n": "node", "-t": "type", "-i": "device", "-d": "address", "-p": "port", "-T": "timeout"}


@dataclass(frozen=True)
class HbCommand(Command):
    """The `hb` command and its dependencies."""

    usage: str
    wall_clock: Callable[[], float] = time.time  # returns the current time, in seconds since 1970
    machine: Machine = THIS_MACHINE  # checks the links' interfaces and devices

    def run(self, argv: Sequence[str]) -> int:
        try:
            options, extra_args = getopt.gnu_getopt(list(argv), "sarn:t:i:d:p:T:")
        except getopt.GetoptError:
            return self._report_failure()
        mode_flags = [name for name, _ in options if name in ("-s", "-a", "-r")]
        if len(mode_flags) != 1:
            return self._report_failure("Incompatible options.")
        if extra_args:
            return self._report_failure(f"'{extra_args[0]}' belongs to no option.")
        link = LinkArgs(**{_FIELD_BY_FLAG[name]: value for name, value in options if name in _FIELD_BY_FLAG})
        if mode_flags[0] == "-s":
            return self._show_links()
        verb = "add" if mode_flags[0] == "-a" else "remove"
        past_tense = "added" if verb == "add" else "removed"
        failure_text = f"heartbeat {verb} failed."
        try:
            if verb == "add":
                monitor_file.add_link(self.root, link, self.machine)
            else:
                monitor_file.remove_link(self.root, link)
        except LinkRefused as refusal:
            for line in refusal.stdout_lines:
                self.console.show(line)
            error_summary = f"{refusal.part} validation error." if refusal.part else failure_text
            return self._report_failure(*refusal.lines, error_summary)
        except HbError as error:
            return self._report_failure(str(error), failure_text)
        self.reload_daemon()
        self.console.show(f"heartbeat {past_tense}.")
        return 0

    def _report_failure(self, *lines: str) -> int:
        return self.complain(*lines, self.usage)

    def _show_links(self) -> int:
        monitor_path = self.root.hb / "monitor"
        try:
            answer = self.status()
        except DaemonError as error:
            return self.complain(error, code=0)
        if not monitor_path.exists():
            return self.complain(f"unable to open {monitor_path}", code=0)
        if not answer.get("ok"):
            return self.complain(answer.get("error"), code=0)
        table_text = links_table(answer["status"]["links"], self.wall_clock())
        if table_text:
            self.console.show(table_text)
        return 0


def hb(argv: Sequence[str]) -> int:
    return HbCommand(*command_environment(), hb_usage()).run(argv)


def main() -> NoReturn:
    run_command("hb", hb)

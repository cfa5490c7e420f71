"""`hbmgr setup`: two nodes that have the package become a cluster, in one command, from either of them.

Both nodes check the files before either gets them. The other node gets them first: if it refuses, this one is
unchanged. `monitor` is written last and makes a node set up, so the next setup completes one that was killed,
and a replaced node gets the files of the remaining one. Files that both nodes have are shown and left alone.
"""

from __future__ import annotations

import argparse
import contextlib
import secrets
import sys
import time
from typing import Any, Dict, List, Mapping, Sequence, Tuple

from opensvc_hb.cli.hbmgr.asking import WrongInvocation, print_json, question, tell
from opensvc_hb.cli.hbmgr.setup import node_steps, questions
from opensvc_hb.cli.hbmgr.setup.node_steps import Ask, SetupRefused
from opensvc_hb.cli.hbmgr.setup.options import GUARD_OPTIONS, may_ask, wanted
from opensvc_hb.cli.hbmgr.setup.plan import SECRET, File, files_of, lines_of
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.links import keyring
from opensvc_hb.linux.processes import boottime
from opensvc_hb.paths import Root, node_name
from opensvc_hb.printable import visible

LOOK_S = 0.5
FIRST_BEATS_S = 10.0  # how much longer than the timeout the links may take to come up
_SAME = ("nodes", "monitor", "key")  # what two nodes of one cluster have alike


def run(options: argparse.Namespace, place: Root) -> ExitCode:
    if options.told:
        return node_steps.told(place, node_name())
    node_steps.must_be_root()
    asks = may_ask(options)
    if not options.node and not asks:
        raise WrongInvocation("setup: name the other node, as ssh reaches it")
    host = options.node or questions.asked("Name of the other node, as ssh reaches it", "", questions.word)
    setup = Setup(options, place, node_steps.here(place, node_name()), node_steps.there(host))
    setup.look(host, asks)
    code = setup.do(asks)
    if options.format == "json":
        print_json({"ok": code is ExitCode.DONE, "written": setup.written, "text": "\n".join(setup.said)})
    return code


class Setup:
    """One run of the command."""

    # `here`, `there`: how each node is asked.
    def __init__(self, options: argparse.Namespace, place: Root, here: Ask, there: Ask) -> None:
        self._options = options
        self._place = place
        self._asks = (here, there)
        self._looked: Tuple[Dict[str, Any], Dict[str, Any]] = ({}, {})
        self.names = ("", "")
        self.said: List[str] = []
        self.written: Dict[str, List[str]] = {}

    def look(self, host: str, with_disks: bool) -> None:
        """Collect the facts of both nodes."""
        here, there = (ask({"do": "look", "disks": with_disks}) for ask in self._asks)
        self._looked, self.names = (here, there), (here["node"], there["node"])
        if here["node"] == there["node"]:
            raise SetupRefused(
                f"{host} says that it is {there['node']}, as this node is: each needs a name of its own"
            )

    def do(self, asks: bool) -> ExitCode:
        """Find out what is missing on each node, and set it up."""
        files = [each["files"] for each in self._looked]
        is_set_up = ["monitor" in each for each in files]
        if any(is_set_up):
            self._compare(files, is_set_up)
            if all(is_set_up):
                return self._left_alone()
            source = self._looked[is_set_up.index(True)]
            new = [File(name, text, source["modes"][name]) for name, text in source["files"].items()]
            new.sort(key=lambda file: file.name == "monitor")
            disk = ""
        else:
            wish, new = wanted(self._options, *self._looked)
            key = files[0].get("key") or files[1].get("key") or keyring.render(keyring.generate())
            new = [*new, File("key", key, SECRET), *files_of(wish)]
            disk = wish.disk
        missing = [[file for file in new if file.name not in each] for each in files]
        if any(is_set_up):
            self._show(missing[is_set_up.index(False)], shown=("nodes", "monitor"))
        else:
            self._show(new)
        if self._options.dry_run:
            self._judge(missing)
            self._say("both nodes would take these files; nothing was written")
            return ExitCode.DONE
        if asks and not questions.is_wanted():
            self._say("nothing was written")
            return ExitCode.DONE
        if disk:
            self._prove_shared(disk)
        self._judge(missing)
        self._write(missing)
        return self._begin()

    # -- what is there already ----------------------------------------------------------------

    def _compare(self, files: Sequence[Mapping[str, str]], is_set_up: Sequence[bool]) -> None:
        """Refuse nodes that belong to different clusters."""
        own, other = self.names
        both = [name for name in _SAME if all(name in each for each in files)]
        odd = [name for name in both if lines_of(files[0][name]) != lines_of(files[1][name])]
        if odd:
            raise SetupRefused(
                f"{own} and {other} do not have the same {' and '.join(odd)} in {self._looked[0]['folder']}: "
                "nothing was changed; copy what is right to the other node, then hbmgr reload there"
            )
        nodes = {name.lower() for name in lines_of(files[is_set_up.index(True)].get("nodes", ""))}
        if not nodes >= set(self.names):
            where = self.names[is_set_up.index(True)]
            raise SetupRefused(
                f"{where} is set up already, with the nodes {', '.join(sorted(nodes))}: nothing was changed; "
                "to add one: docs/more-nodes.md"
            )

    def _left_alone(self) -> ExitCode:
        """Show the existing configuration of both nodes, and refuse to change it."""
        files = self._looked[0]["files"]
        self._show([File(name, files[name]) for name in _SAME if name in files])
        if any(getattr(self._options, name) for name in GUARD_OPTIONS):
            wish, _ = wanted(self._options, *self._looked)
            asked = lines_of(files_of(wish)[-1].text)
            known = lines_of(files["monitor"])
            if self._options.networks is None:  # those that are there now need not be those of then
                asked, known = (
                    {line for line in lines if " unicast " not in line} for lines in (asked, known)
                )
            if asked != known:
                raise SetupRefused(
                    "these nodes are set up already, and otherwise: nothing was changed; to change it, see "
                    "Planned work in docs/operations.md"
                )
        self._say(f"{' and '.join(self.names)} are set up already: nothing was changed")
        for name, looked in zip(self.names, self._looked):
            if not looked["runs"]:
                self._say(f"the daemon of {name} does not run: systemctl enable --now opensvc-hb there")
        return ExitCode.DONE

    # -- what is new --------------------------------------------------------------------------

    def _show(self, files: Sequence[File], shown: Sequence[str] = ("nodes", "monitor", "conf.d")) -> None:
        """Show the generated files; list other files only by name, as they may contain passwords."""
        folder = self._looked[0]["folder"]
        for file in files:
            is_made = file.name.partition("/")[0] in shown
            self._say(f"\n--- {folder}/{file.name}{'' if is_made else ' (not shown)'}")
            if is_made:
                self._say(file.text.rstrip("\n"))
        self._say("")

    def _prove_shared(self, disk: str) -> None:
        """Verify that the disk's name refers to the same empty disk on both nodes."""
        here, there = self._asks
        for name, ask in zip(self.names, self._asks):
            held = ask({"do": "holds", "disk": disk})["holds"]
            if held:
                what = "the heartbeat needs an empty disk, or part of one"
                if held.startswith("a slot"):
                    what = f"if that cluster is no more: dd if=/dev/zero of={disk} bs=1M count=1"
                raise SetupRefused(f"{name}: {disk}: {held}; {what}")
        mark = {"do": "try disk", "disk": disk, "word": secrets.token_hex(16), "writes": True}
        try:
            here(mark)
            is_one = there({**mark, "writes": False})["is_there"]
        finally:
            here({**mark, "word": ""})
        if not is_one:
            raise SetupRefused(
                f"{disk}: {' and '.join(self.names)} each have a disk of that name, not the same one"
            )

    def _judge(self, missing: Sequence[Sequence[File]]) -> None:
        """Validate the planned files on both nodes."""
        errors = [
            f"{name}: {error}"
            for name, ask, files in zip(self.names, self._asks, missing)
            for error in ask({"do": "judge", "files": files})["errors"]
        ]
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))

    def _write(self, missing: Sequence[Sequence[File]]) -> None:
        """Write the files on both nodes, or on none."""
        here, there = self._asks
        written = there({"do": "write", "files": missing[1]})["written"]
        try:
            self.written = {self.names[0]: here({"do": "write", "files": missing[0]})["written"]}
        except HbError:
            there({"do": "take back", "files": [file for file in missing[1] if file.name in written]})
            raise
        self.written[self.names[1]] = written

    def _begin(self) -> ExitCode:
        """Check both nodes, start their daemons, and wait until they hear each other."""
        is_right = True
        for name, ask in zip(self.names, self._asks):
            said = ask({"do": "check"})
            is_right = is_right and said["is_right"]
            self._say(f"{name}# hbmgr check\n{said['text']}")
        started = [ask({"do": "start"})["started"] for ask in reversed(self._asks)]
        if not all(started):
            self._say("written; now start the daemon on both nodes: hbmgr daemon")
            return ExitCode.DONE if is_right else ExitCode.FAILED
        silent = self._silent_links()
        for line in silent:
            self._say(line)
        if silent:
            return ExitCode.FAILED
        self._say(f"{' and '.join(self.names)} hear each other on every path. Next, a service: hbmgr add SVC")
        return ExitCode.DONE if is_right else ExitCode.FAILED

    def _silent_links(self) -> List[str]:
        """Return the links that did not come up, a line each."""
        end = boottime() + self._options.timeout + FIRST_BEATS_S
        down: List[str] = ["the daemon of this node does not answer: journalctl -u opensvc-hb"]
        while boottime() < end:
            with contextlib.suppress(HbError):
                links = question(self._place, {"request": "status"})["status"]["links"]
                down = [
                    f"{link['node']} is not heard by {link['id']}: is a firewall in between? See hbmgr links"
                    for link in links
                    if link["status"] != "UP"
                ]
                if not down:
                    return []
            time.sleep(LOOK_S)
        return down

    def _say(self, text: str) -> None:
        text = visible(text)
        self.said.append(text)
        if self._options.format != "json":
            tell(text, sys.stdout)

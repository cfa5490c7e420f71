"""`hbmgr add SVC` and `hbmgr remove SVC`: a service comes to all nodes of the cluster, or leaves them.

The file is shown first, and every node judges it before any gets it. If one node refuses to write it,
the others are as before.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any, Callable, Dict, List, Mapping, Tuple

from opensvc_hb.agent.service_file.change import split_parameter
from opensvc_hb.agent.service_file.text import set_value
from opensvc_hb.cli.hbmgr.add.plan import PROGRAMS, Wanted, file_text, interfaces_of, networks_of
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, WrongInvocation, order, print_json, question, tell
from opensvc_hb.cli.hbmgr.setup import node_steps, questions
from opensvc_hb.cli.hbmgr.setup.node_steps import Ask, SetupRefused
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.installed_agent import choose
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.paths import Root, node_name


def add(options: argparse.Namespace, place: Root) -> ExitCode:
    """Write a service's file on all nodes, and start it if that is wanted."""
    adding = _Adding(options, _nodes(place))
    adding.begin()
    code = adding.do()
    if code is ExitCode.DONE and adding.starts:
        code = order(options, place, {"request": "command", "verb": "on", "services": [options.service]})
        if code is ExitCode.DONE and choose(place).driving is None:  # an installed agent has its schedule
            _send_copies(options.service)
    if options.format == "json" and not adding.starts:
        print_json({"ok": code is ExitCode.DONE, "file": adding.text, "said": adding.said})
    return code


def _send_copies(service: str) -> None:
    """Run `syncnodes` for the service now, without waiting for the timer."""
    argv = (sys.executable, "-m", "opensvc_hb.cli.svcmgr", "-s", service, "syncnodes", "--force")
    if subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode:
        again = f"svcmgr -s {service} syncnodes --force"
        tell(f"{service}: its files were not copied to the other nodes; to see why: {again}", sys.stderr)


def remove(options: argparse.Namespace, place: Root) -> ExitCode:
    """Stop a service on all nodes, and remove its file there; its data stay."""
    asks = _nodes(place)
    message = {"request": "command", "verb": "off", "services": [options.service], "reason": "hbmgr remove"}
    answer = question(place, message, COMMAND_LIMIT_S)
    request = {"do": "service remove", "service": options.service}
    # this node is the last: until then the command can be repeated here
    removed = {node: asks[node](request) for node in reversed(list(asks))}
    lines = [f"{node}: removed {', '.join(each['removed']) or 'nothing'}" for node, each in removed.items()]
    if options.format == "json":
        print_json({"ok": True, "text": "\n".join(lines)})
    else:
        tell("\n".join([str(answer.get("text", "")), *lines]).strip(), sys.stdout)
    return ExitCode.DONE


def _nodes(place: Root) -> Dict[str, Ask]:
    """Return for each node the function that sends it a request, this node first."""
    node_steps.must_be_root()
    own = node_name()
    others = [node for node in read_nodes(place.hb / "nodes") if node != own]
    return {own: node_steps.here(place, own), **{node: node_steps.there(node) for node in others}}


class _Adding:
    """One run of `hbmgr add`.

    Args:
        asks: for each node the function that sends it a request, this node first.
    """

    def __init__(self, options: argparse.Namespace, asks: Mapping[str, Ask]) -> None:
        self._options = options
        self._asks = asks
        self._own = next(iter(asks))
        self._steps: List[Callable[[], object]] = []
        self._running: List[str] = []
        self.starts: bool = options.start
        self._may_ask = sys.stdin.isatty() and options.format != "json"
        self._definition = self._called = ""
        self.text = ""
        self.said: List[str] = []

    def begin(self) -> None:
        """Build the text of the service's file from the options and the operator's answers."""
        options = self._options
        for text in (value for value in vars(options).values() if isinstance(value, str)):
            if not text.isprintable():
                raise WrongInvocation(f"add: {text!r} is no name: it has more than one line")
        asks_person = self._may_ask and not self._program()[0] and not options.kw
        looked = self._look(asks_person)
        if asks_person:
            self._ask_person(looked)
            looked = self._look()
        if bool(options.disk) != bool(options.mount):
            raise WrongInvocation("add: --disk and --mount go together")
        self.text = file_text(self._wanted(looked))
        for keyword in options.kw:
            place, sign, value = keyword.partition("=")
            section, key = split_parameter(place)
            if not (sign and section and key):
                raise WrongInvocation(f"add --kw {keyword}: write SECTION.KEYWORD=TEXT")
            self.text = set_value(self.text, section, key, value, may_add_section=True)

    def _wanted(self, looked: Mapping[str, Mapping[str, Any]]) -> Wanted:
        """Return the service as the options and the nodes describe it."""
        options, (kind, program) = self._options, self._program()
        if not (kind or options.kw or options.disk or options.ip):
            kinds = ", ".join(f"--{kind}" for kind in PROGRAMS)
            raise WrongInvocation(f"add: say what is to run: one of {kinds}")
        # what runs already is described by the node that has it
        known: Dict[str, str] = next((seen["known"] for seen in looked.values() if seen["known"]), {})
        if kind == "container" and not known:
            raise SetupRefused(f"podman has no container {program} (podman ps --all)")
        self._definition = known.pop("definition", "")
        self._called = known.get("project", program)
        return Wanted(
            tuple(self._asks),
            looked[self._own]["environment"],
            *(kind, program, known),
            *(options.disk or "", self._file_system(looked), options.mount or ""),
            {address: self._interfaces(address, looked) for address in options.ip},
            looked[self._own].get("dialect", ""),
        )

    def _look(self, programs: bool = False) -> Dict[str, Dict[str, Any]]:
        kind, program = self._program()
        request = {"do": "service look", "service": self._options.service, "kind": kind, "program": program}
        request.update(disk=self._options.disk, programs=programs)
        looked = {node: ask(request) for node, ask in self._asks.items()}
        agents = {node: seen.get("dialect") or "embedded" for node, seen in looked.items()}
        if len(set(agents.values())) > 1:
            have = ", ".join(f"{agent} on {node}" for node, agent in agents.items())
            raise SetupRefused(f"the nodes' agents read different files ({have}): install the same on all")
        return looked

    def do(self) -> ExitCode:
        """Show the file and the steps, validate the file on all nodes, and write it."""
        name = self._options.service
        self._say(f"--- {name}, on {' and '.join(self._asks)}\n{self.text}")
        self._judge(name)
        if self._options.disk:
            self._look_for_data()
        self._end_others()
        if self._options.dry_run:
            self._say("nothing was written")
            return ExitCode.DONE
        if self._may_ask and not self.starts:
            self.starts = questions.is_wanted("Write this file on all nodes, and start the service?")
            if not self.starts:
                self._say("nothing was written")
                return ExitCode.DONE
        if self._steps and not self.starts:
            raise SetupRefused("these steps are done with --start only: nothing was written")
        try:
            for step in self._steps:
                step()
            self._write(name)
        except HbError as error:
            if not (self._steps and self._running):
                raise
            kind, program = self._program()
            what = f"{program} may be stopped on {' and '.join(self._running)}"
            raise SetupRefused(f"{error}\n{what}: {PROGRAMS[kind].start.format(program)}") from error
        if not self.starts:
            self._say(f"written; the service starts with: hbmgr on {name}")
        return ExitCode.DONE

    # -- what is wanted -----------------------------------------------------------------------

    def _program(self) -> Tuple[str, str]:
        found = [(kind, value) for kind in PROGRAMS for value in [getattr(self._options, kind)] if value]
        if len(found) > 1:
            raise WrongInvocation(f"add: one of {', '.join(f'--{kind}' for kind, _ in found)} is enough")
        kind, value = found[0] if found else ("", "")
        return kind, os.path.abspath(value) if kind in ("script", "compose") else value  # noqa: PTH100 - text

    def _ask_person(self, looked: Mapping[str, Mapping[str, Any]]) -> None:
        """Prompt for the settings that the options omit, and suggest values found on the nodes."""
        options, own = self._options, looked[self._own]
        running = [(kind, name) for kind, names in own["programs"].items() for name in names]
        print("\nWhat is to run on one node at a time?")
        texts = [f"{name}  ({PROGRAMS[kind].what} that runs here)" for kind, name in running]
        number = questions.one_of([*texts, "another systemd unit", "a start script"], "Number")
        if number <= len(running):
            kind, name = running[number - 1]
        else:
            kind = "unit" if number == len(running) + 1 else "script"
            name = questions.asked("Its name" if kind == "unit" else "Its path", "", questions.word)
        setattr(options, kind, name)
        if not options.disk:
            shared = {
                tuple(found): disk
                for disk, found in reversed(own["disks"].items())
                if all(seen["disks"].get(disk) == found for seen in looked.values())
            }
            print("\nWhere are its data? All nodes see these disks, and nobody uses them:" if shared else "")
            for (_, kind), disk in shared.items():
                print(f"  {disk}  {kind}")
            options.disk = _unless_none("Disk with its data")
        if options.disk and not options.mount:
            options.mount = questions.asked("Directory where the data belong", "", questions.word)
        if not options.ip:
            address = _unless_none(f"Address that moves with it, a free one of {networks_of(looked)}")
            options.ip = [address] if address else []

    def _file_system(self, looked: Mapping[str, Mapping[str, Any]]) -> str:
        """Return the type of the file system on the disk, which all nodes must see."""
        disk = self._options.disk
        if not disk:
            return ""
        wrong = [
            f"{node}: {disk} {seen['disk_problem']}" for node, seen in looked.items() if seen["disk_problem"]
        ]
        if wrong:
            raise SetupRefused("\n".join(wrong))
        found = looked[self._own]["file_system"]
        others = [node for node, seen in looked.items() if seen["file_system"] != found]
        if others:
            raise SetupRefused(f"{disk}: is another disk on {' and '.join(others)}: its file system differs")
        return str(found[1])

    def _interfaces(self, address: str, looked: Mapping[str, Mapping[str, Any]]) -> Dict[str, str]:
        try:
            return interfaces_of(address, looked)
        except ValueError as error:
            raise WrongInvocation(f"add --ip: {error}") from None

    # -- what is done -------------------------------------------------------------------------

    def _judge(self, name: str) -> None:
        judged = {}
        for node, ask in self._asks.items():
            request = {"service": name, "text": self.text, "definition": self._definition}
            judged[node] = ask({"do": "service judge", **request, "starts": node == self._own})
        self._running = [node for node, said in judged.items() if said["runs"]]
        if self._running and self._own not in self._running:
            where = " and ".join(self._running)
            raise SetupRefused(f"{self._called} runs on {where}, with its data: type this command there")
        for node, said in judged.items():
            for line in said["warnings"]:
                self._say(f"{node}: {line}")
        errors = [f"{node}: {line}" for node, said in judged.items() for line in said["errors"]]
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))

    def _end_others(self) -> None:
        """Plan to stop the application on the other nodes, where its package may have started it."""
        for node in self._running:
            if node != self._own:
                self._say(f"{self._called} is stopped on {node}, where it has data of its own.")
                self._steps.append(partial(self._asks[node], self._stop))

    @property
    def _stop(self) -> Dict[str, Any]:
        return {"do": "service stop", "service": self._options.service, "text": self.text}

    def _look_for_data(self) -> None:
        """Find out whether data must be copied to the disk first, and say so."""
        disk, mount = self._options.disk, self._options.mount
        data = {
            node: ask({"do": "service data", "disk": disk, "mount": mount})
            for node, ask in self._asks.items()
        }
        used = [
            f"{node} has {disk} mounted on {point}: umount {point}"
            for node, seen in data.items()
            for point in seen["mounted"]
            if point != mount or node != self._own
        ]
        used += [
            f"{node}: {disk} is in use: {seen['in_use_by']}"
            for node, seen in data.items()
            if seen["in_use_by"] and not seen["mounted"]
        ]
        if used:
            raise SetupRefused("\n".join([*used, "nothing was written"]))
        own, ask, program = data[self._own], self._asks[self._own], self._program()[1]
        if own["mounted"]:
            return
        if not ask({"do": "service disk is empty", "disk": disk})["is_empty"]:
            if own["has_files"] and self._running:
                raise SetupRefused(
                    f"{self._called} works with the files in {mount}, and {disk} has others: "
                    f"empty the disk (mkfs), or to use its files, first stop {self._called}"
                )
            return
        if program.startswith(f"{mount}/") and not Path(program).exists():
            raise SetupRefused(f"{program} is nowhere: {disk} is empty, and {mount} does not have it either")
        if own["has_files"]:
            first = f"{self._called} is stopped here, then " if self._running else ""
            self._say(
                f"{disk} is empty, and {mount} has data on {self._own}: {first}they are copied to the disk. "
                f"The old ones stay below the mount point, until you delete them."
            )
            self._steps += [partial(ask, self._stop)] if self._running else []
            self._steps.append(partial(ask, {"do": "service move data", "disk": disk, "mount": mount}))

    def _write(self, name: str) -> None:
        written: List[str] = []
        try:
            for node, ask in reversed(list(self._asks.items())):
                definition = "" if node == self._own else self._definition
                ask({"do": "service write", "service": name, "text": self.text, "definition": definition})
                written.append(node)
        except HbError:
            for node in written:
                self._asks[node]({"do": "service remove", "service": name})
            raise

    def _say(self, text: str) -> None:
        self.said.append(text)
        if self._options.format != "json":
            tell(text, sys.stdout)


def _unless_none(what: str) -> str:
    answer = questions.asked(f"{what}, or none", "none", questions.word)
    return "" if answer == "none" else answer

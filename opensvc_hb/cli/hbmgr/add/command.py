"""`hbmgr add SVC`: a service comes to all nodes of the cluster, with its data.

The order of the steps makes an interruption harmless. Until a directory is renamed, it has the application's
data, and its copy is made again. No node has the service's file during a copy, so none can start on a part of
it. The plan is kept on this node, because an application that was stopped no longer shows where it writes.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any, Container, Dict, List, Mapping, Sequence

from opensvc_hb.agent.daemon_link import compare_nodes
from opensvc_hb.agent.lock import service_lock
from opensvc_hb.cli.hbmgr.add import data_disk, dialogue
from opensvc_hb.cli.hbmgr.add.data import DISK, Data, amount, total_of
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk, Survey
from opensvc_hb.cli.hbmgr.add.directories import Content, must, note_of
from opensvc_hb.cli.hbmgr.add.node import is_at_rest, nodes_running
from opensvc_hb.cli.hbmgr.add.wanted import Request
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, WrongInvocation, question, tell
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step, Unfinished
from opensvc_hb.cli.hbmgr.setup.node_steps import Ask, SetupRefused, all_nodes
from opensvc_hb.cli.hbmgr.setup.questions import size_text
from opensvc_hb.errors import ExitCode
from opensvc_hb.files import replace_file
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.paths import Root


@dataclass
class Plan:
    """The decisions of `hbmgr add`, saved as JSON so that an interrupted command can continue."""

    text: str = ""  # the text of the service's file
    called: str = "the application"
    definition: str = ""  # a virtual machine's XML definition
    device: str = ""
    directories: List[str] = field(default_factory=list)  # those that go to the disk, the mount point first
    source: str = ""  # the node (or disk) whose data count, if the operator had to choose
    restarts: Dict[str, List[List[str]]] = field(default_factory=dict)  # by node: commands that undo the stop
    renamed: Dict[str, List[str]] = field(default_factory=dict)  # by node: the directories with old data
    suffix: str = ""  # the suffix of the renamed directories


def add(options: argparse.Namespace, place: Root) -> ExitCode:
    """Write a service's file on all nodes, move its data to its disk, and start it if that is wanted."""
    run = Procedure(options)

    def work() -> ExitCode:
        asks = all_nodes(place)
        named = [each.partition("=")[2].split() for each in options.kw if each.startswith("DEFAULT.nodes=")]
        if named and next(iter(asks)) in named[-1] and asks.keys() >= set(named[-1]):
            asks = {node: ask for node, ask in asks.items() if node in named[-1]}  # only these run it
        with service_lock(place, "hbmgr add", 0.0):
            return Adding(options, place, run, asks).do()

    return run.run(work)


class Adding:
    """One run of `hbmgr add`; `asks` sends requests to each node, and has this node first."""

    def __init__(
        self, options: argparse.Namespace, place: Root, run: Procedure, asks: Mapping[str, Ask]
    ) -> None:
        self._options = options
        self._place = place
        self._run = run
        self._asks = asks
        self._own = next(iter(asks))
        self._name: str = options.service
        self._request = Request(options, asks, run)
        self._plan = Plan()
        self._old: Dict[str, List[str]] = {}  # by node: the directories that were renamed
        self._mounted: List[str] = []  # the directories on which the operator has mounted the disk
        self._note = note_of(place, self._name, "plan")
        run.result.update(said=run.said, file="")

    def do(self) -> ExitCode:
        """Check all nodes, show the file and the steps that are missing, and carry them out."""
        data_disk.release(self._place)
        self._request.look()
        if self._options.data_from not in (None, DISK, *self._asks):
            raise WrongInvocation(f"add --data-from: write {', '.join(self._asks)} or {DISK}")
        files = {node: seen["file"] for node, seen in self._request.looked.items() if seen["file"]}
        kept = Plan(**json.loads(text_of(self._note) or "{}"))
        is_edited = files.get(self._own, kept.text) != kept.text
        is_resumed = bool(kept.text) and not is_edited and self._request.is_met_by(kept.text)
        if is_resumed:
            self._run.say(f"an earlier hbmgr add {self._name} was interrupted: this one continues it")
            self._plan = kept
        if files and is_resumed and kept.directories and is_at_rest(self._place, self._name):
            # Somebody may have started the application by hand since, on the directories that were copied.
            steps = [step._replace(is_final=True) for step in self._all_steps(is_resumed, list(files))]
        else:
            steps = self._missing_steps(files) if files else self._all_steps(is_resumed)
        self._run.result["file"] = self._plan.text
        asks_person = self._run.may_ask and not self._options.start and (not files or is_resumed)
        starts = self._options.start or asks_person or (is_resumed and bool(kept.restarts))
        # A node that gets the file late has the service frozen, even if it runs elsewhere.
        if starts and (not nodes_running(self._place, self._name) or steps):
            steps.append(Step(f"start {self._name}", self._start, is_final=True))
        if not steps:
            self._forget()
            self._run.say(f"{self._name} exists on all nodes: nothing to do")
            return ExitCode.DONE
        self._run.show(steps)
        if self._options.dry_run or (asks_person and not dialogue.agrees("Do this?")):
            self._run.say("nothing was written")
            return ExitCode.DONE
        if self._plan.restarts and not starts:
            raise SetupRefused("an application is stopped only with --start: nothing was written")
        self._carry_out(steps)
        self._report(starts)
        return ExitCode.DONE

    def _carry_out(self, steps: Sequence[Step]) -> None:
        self._note.parent.mkdir(parents=True, exist_ok=True)
        replace_file(self._note, json.dumps(asdict(self._plan)).encode(), 0o600)
        os.chdir("/")  # a directory that is renamed or mounted must not be in use
        try:
            self._run.carry_out(steps)
        except Unfinished:
            if not self._run.changed:
                self._forget()
            raise
        self._forget()

    def _forget(self) -> None:
        if not self._options.dry_run:
            self._ask(self._own, "forget")

    def _report(self, has_started: bool) -> None:
        plan, name = self._plan, self._name
        for node, folders in ((node, folders) for node, folders in self._old.items() if folders):
            old = " ".join(f"{folder}{plan.suffix}" for folder in folders)
            self._run.say(f"{node}: nothing uses the old files any more; delete them when you wish: {old}")
        if plan.directories and plan.directories[0] in self._old.get(self._own, ()):
            self._run.say(f"a shell that stood in {plan.directories[0]} is now among the old files: cd again")
        if not has_started:
            self._run.say(f"written; the service starts with: hbmgr on {name}")
        elif len(self._asks) > 1:
            self._run.say(f"Try a move before you need one: hbmgr drill {name}")

    # -- the steps ----------------------------------------------------------------------------

    def _missing_steps(self, files: Mapping[str, str]) -> List[Step]:
        """Return what is left to do for a service that a node has already."""
        node, text = next(iter(files.items()))
        if not self._request.is_met_by(text):
            what = f"change it with svcmgr -s {self._name} edit config, or first: hbmgr remove {self._name}"
            raise SetupRefused(f"{self._name} exists on {node}, with other settings: {what}")
        self._plan.text = text
        steps = [*(self._write(node) for node in self._asks if node not in files), *self._renames()]
        return [step._replace(is_final=True) for step in steps]

    def _all_steps(self, is_resumed: bool, written: Sequence[str] = ()) -> List[Step]:
        """Return the steps for a new service; an interrupted run has left its file on `written`."""
        request, plan = self._request, self._plan
        if is_resumed:
            request.disk = plan.device
            request.look()
            request.check_disk(may_format=True)
        else:
            request.complete()
            plan.text, (known, plan.definition) = request.text(), request.known
            plan.called = known.get("project") or request.program or plan.called
            plan.device = request.disk
            plan.directories = [request.mount] if request.disk else []
            plan.suffix = time.strftime(f".before-{self._name}-%Y%m%d-%H%M%S")
            self._judge(shows=False)
        disk, survey = self._survey()
        if not is_resumed:
            request.further = [each for each in survey.contents if each != request.mount]
            request.settle_places()
            plan.text, plan.directories = request.text(), [*plan.directories, *request.further]
        self._run.say(f"--- {self._name}, on {' and '.join(self._asks)}\n{plan.text}")
        running, former = self._judge(shows=True), request.looked[self._own]["former"]
        if former and not plan.device:
            self._run.say(f"warning: {plan.called} had its data on {former['disk']}, and gets no disk now")
        copy = (
            self._copy(disk, self._survey()[1] if request.further else survey, running) if plan.device else []
        )
        needs_stop = bool(copy or plan.renamed.get(self._own) or (plan.device and not disk.is_mounted))
        for node in (node for node in running if node != self._own or needs_stop):
            plan.restarts.setdefault(node, running[node])
        return [
            *(
                [Step(f"make an ext4 on {plan.device}", self._format, self._unformat)]
                if request.is_blank
                else []
            ),
            *map(self._stop, reversed([node for node in self._asks if node in plan.restarts])),
            *(
                Step(f"take the file back on {node}", partial(self._ask, node, "remove"))
                for node in reversed(written)
            ),
            *copy,
            *map(self._write, self._asks),
            *self._renames(),
        ]

    def _ask(self, node: str, what: str, **more: Any) -> Dict[str, Any]:
        request = {"do": f"service {what}", "service": self._name, "text": self._plan.text}
        return self._asks[node]({**request, "limit_s": COMMAND_LIMIT_S, **more})

    def _judge(self, shows: bool) -> Dict[str, List[List[str]]]:
        """Have each node judge the file; return the nodes that run the application, with what restarts it."""
        judged = {
            node: self._ask(node, "judge", definition=self._plan.definition, starts=node == self._own)
            for node in self._asks
        }
        running = {node: said["restarts"] for node, said in judged.items() if said["runs"]}
        if running and self._own not in (*running, *self._plan.restarts):
            where = " and ".join(running)
            raise SetupRefused(f"{self._plan.called} runs on {where}, with its data: type this command there")
        for node, said in judged.items() if shows else ():
            for line in said["warnings"]:
                self._run.say(f"{node}: {line}")
        errors = [f"{node}: {line}" for node, said in judged.items() for line in said["errors"]]
        errors += [] if errors or not shows else self._ask(self._own, "probe")["errors"]
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))
        return running

    def _survey(self) -> tuple[DataDisk, Survey]:
        """Look into the disk, unless a node uses it: a second mount would damage its file system."""
        plan = self._plan
        mount = next(iter(plan.directories), "")
        used: List[str] = []
        for node in self._asks if plan.device else ():
            seen = self._ask(node, "data", disk=self._request.disk, mount=mount)
            if node == self._own and os.path.realpath(mount) in seen["mounted"]:
                self._mounted = [mount, os.path.realpath(mount), *seen["further"]]
            points = [it for it in seen["mounted"] if node != self._own or it not in self._mounted]
            used += [f"{node} has {plan.device} mounted on {point}: umount {point}" for point in points]
            if seen["in_use_by"] and not seen["mounted"]:
                used.append(f"{node}: {plan.device} is in use: {seen['in_use_by']}")
        if used:
            raise SetupRefused("\n".join([*used, "nothing was written"]))
        disk = DataDisk(
            self._place, self._own, self._name, plan.device, mount, bool(self._mounted), plan.suffix
        )
        if not plan.device or self._request.is_blank:
            size_bytes = self._request.looked[self._own]["disk"].get("size_bytes", 0)
            return disk, Survey(dict.fromkeys(plan.directories, Content()), dialogue.usable_bytes(size_bytes))
        return disk, disk.survey(plan.directories)

    def _copy(self, disk: DataDisk, survey: Survey, running: Container[str]) -> List[Step]:
        """Settle whose data the service gets; return the step that copies them, if any."""
        plan, held = self._plan, {}
        for node in self._asks:
            found = self._ask(node, "contents", directories=plan.directories, disk=self._request.disk)
            held[node] = {each: Content(*found["contents"][each]) for each in plan.directories}
        data = Data(self._own, {**held, DISK: {each: survey.contents[each] for each in plan.directories}})
        plan.source = self._options.data_from or plan.source
        if data.is_in_doubt and not plan.source:
            self._run.say(
                "\n".join(["The service can have the data of one place only:", *data.lines(time.time())])
            )
            holders = list(dict.fromkeys((self._own, *data.holders())))
            if not self._run.may_ask:
                choices = " or ".join(f"--data-from {holder}" for holder in holders)
                raise SetupRefused(f"say whose data are the right ones: {choices}; the others are kept")
            plan.source = dialogue.source(holders, data.proposal)
        copied = data.to_copy(plan.source, plan.device)
        copied = {
            directory: content for directory, content in copied.items() if directory not in self._mounted
        }
        former = self._request.looked[self._own]["former"]
        if former and not data.holders():
            what = f"{plan.called} had its data on {former['disk']}, and {plan.device} is empty"
            raise SetupRefused(f"{what}: name that disk; or, to begin without data, delete {former['path']}")
        # An application that runs may write its first files until it is stopped.
        for node, contents in held.items():
            folders = [
                it for it in plan.directories if contents[it].files or (node in running and it in copied)
            ]
            plan.renamed.update({node: folders} if folders else {})
        program, mount = self._request.program, plan.directories[0]
        if mount in copied and program.startswith(f"{mount}/") and not os.path.exists(program):  # noqa: PTH110
            raise SetupRefused(
                f"{program} is nowhere: {plan.device} is empty, and {mount} does not have it either"
            )
        total = total_of(copied.values())
        if total.needs_bytes > survey.free_bytes:
            needs, takes = size_text(total.needs_bytes), size_text(max(0, survey.free_bytes))
            raise SetupRefused(
                f"the data need {needs}, and {plan.device} takes {takes}: choose a larger disk"
            )
        text = f"copy {', '.join(copied)} to {plan.device} ({amount(total)})"
        do = partial(disk.copy, list(copied), total.needs_bytes, self._run.say)
        return [Step(text, do, partial(disk.discard, list(copied)))] if copied else []

    def _format(self) -> None:
        """Make the file system. Equal names may be different disks: all nodes must see the new one."""
        must("mkfs.ext4", "-q", "-L", self._name[:16], self._plan.device)
        self._request.look()
        self._request.check_disk(may_format=True)

    def _unformat(self) -> None:
        must("blkdiscard", "--force", "--zeroout", "--length", "1M", self._plan.device)

    def _stop(self, node: str) -> Step:
        undo = partial(self._ask, node, "restart", commands=self._plan.restarts[node])
        return Step(f"stop {self._plan.called} on {node}", partial(self._ask, node, "stop"), undo)

    def _write(self, node: str) -> Step:
        definition = "" if node == self._own else self._plan.definition
        do = partial(self._ask, node, "write", definition=definition)
        return Step(f"write the service's file on {node}", do, partial(self._ask, node, "remove"))

    def _renames(self) -> List[Step]:
        suffix = self._plan.suffix

        def set_aside(node: str, folders: List[str]) -> None:
            self._old[node] = self._ask(node, "set aside", directories=folders, suffix=suffix)["renamed"]
            if not self._old[node] and node in nodes_running(self._place, self._name):
                self._run.say(f"  {self._name} runs there: its old files stay below the mount points")

        return [
            Step(
                f"on {node}, rename {', '.join(folders)} to *{suffix}",
                partial(set_aside, node, folders),
                partial(self._ask, node, "put back", directories=folders, suffix=suffix),
            )
            for node, folders in self._plan.renamed.items()
        ]

    def _start(self) -> None:
        message = {"request": "command", "verb": "on", "services": [self._name], "reason": "hbmgr add"}
        self._run.say(str(question(self._place, message, COMMAND_LIMIT_S).get("text", "")))
        if not self._request.looked[self._own]["dialect"]:  # an installed agent has its schedule
            _send_copies(self._name)
        found = compare_nodes(self._place)
        for name, _node, text in (*found.get("errors", ()), *found["warnings"]):
            if name == self._name:
                self._run.say(f"warning: {name}: {text}")


def _send_copies(service: str) -> None:
    """Run `syncnodes` for the service now, without waiting for the timer."""
    argv = (sys.executable, "-m", "opensvc_hb.cli.svcmgr", "-s", service, "syncnodes", "--force")
    if subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, check=False).returncode:
        again = f"svcmgr -s {service} syncnodes --force"
        tell(f"{service}: its files were not copied to the other nodes; to see why: {again}", sys.stderr)

"""`hbmgr setup`: two nodes become a cluster, or one node joins a cluster, in one command on either of them.

All nodes check the files before any node gets them. `monitor` is written last and makes a node set up, so the
next setup completes one that was killed, and a rebuilt node gets the files of the remaining one. The lines of
a new node reach the node that was named last, so that node shows whether a join is complete.
"""

from __future__ import annotations

import argparse
import contextlib
import secrets
import time
from functools import partial
from typing import Any, Callable, Dict, List, Mapping, Sequence, Tuple

from opensvc_hb.agent.service_file.names import cluster_nodes
from opensvc_hb.cli.hbmgr.asking import WrongInvocation, question
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.setup import node_steps, questions
from opensvc_hb.cli.hbmgr.setup.joining import DISKS, joined, rows_of
from opensvc_hb.cli.hbmgr.setup.node_steps import Ask, SetupRefused
from opensvc_hb.cli.hbmgr.setup.options import contradicting, fence_names, fence_of, may_ask, wanted
from opensvc_hb.cli.hbmgr.setup.plan import SECRET, Address, File, files_of, lines_of
from opensvc_hb.core.config import LinkType
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.links import keyring
from opensvc_hb.links.cluster_files import read_monitor
from opensvc_hb.linux.processes import boottime
from opensvc_hb.paths import Root, node_name
from opensvc_hb.status_types import NodeStatus

LOOK_S = 0.5
FIRST_BEATS_S = 10.0  # how much longer than the timeout the links may take to come up
_SAME = ("nodes", "monitor", "key")  # files that are equal on all nodes of a cluster

Lacking = Mapping[str, Sequence[File]]  # the files to write, by node


def run(options: argparse.Namespace, place: Root) -> ExitCode:
    if options.told:
        return node_steps.told(place, node_name())
    setup = Setup(options, place, node_steps.here(place, node_name()), node_steps.there)
    return setup.procedure.run(setup.run)


class Setup:
    """One run of the command."""

    def __init__(
        self, options: argparse.Namespace, place: Root, here: Ask, reach: Callable[[str], Ask]
    ) -> None:
        self._options = options
        self._place = place
        self._here = here
        self._reach = reach
        self._asks: Dict[str, Ask] = {}  # this node, the named one, and others if needed
        self._looked: Dict[str, Dict[str, Any]] = {}
        self._written: Dict[str, List[str]] = {}
        self._is_right = True
        self._advice = "Next, a service: hbmgr add SVC"
        self.procedure = Procedure(options)
        self.procedure.result["written"] = self._written
        self._say = self.procedure.say

    def run(self) -> ExitCode:
        node_steps.must_be_root()
        asks = may_ask(self._options)
        if not self._options.node and not asks:
            raise WrongInvocation("setup: name the other node, as ssh reaches it")
        name = "Name of the other node, as ssh reaches it"
        return self.do(self._options.node or questions.asked(name, "", questions.word), asks)

    def do(self, host: str, asks: bool) -> ExitCode:
        """Find out what is missing on each node, show it, and set it up."""
        own, other = (self._look(ask, asks) for ask in (self._here, self._reach(host)))
        if own == other:
            raise SetupRefused(f"{host} says that it is {own}, as this node is: each needs a name of its own")
        is_new = not any("monitor" in self._files(node) for node in (own, other))
        steps = self._founding(own, other) if is_new else self._completing(own, other)
        idle = [node for node in (other, own) if not self._looked[node]["runs"]]
        started = [node for node in idle if self._looked[node].get("can_start", True)]
        if steps or started:
            steps.append(Step(f"check {own} and {other}", partial(self._check, own, other)))
            steps += [
                Step(f"start the daemon on {node}", self._request(node, "start"), is_final=True)
                for node in started
            ]
            self.procedure.show(steps)
            if self._options.dry_run or (asks and not questions.is_wanted("Do that?")):
                self._say("all nodes would take these files; nothing was written")
                return ExitCode.DONE
            self.procedure.carry_out(steps)
        else:
            self._say(f"{own} and {other} are set up already: nothing was changed")
        if idle != started:
            self._say(
                f"now start the daemon on {' and '.join(sorted(set(idle) - set(started)))}: hbmgr daemon"
            )
        elif self._hear_each_other(own, other):
            self._say(f"{own} and {other} hear each other on every path. {self._advice}")
        else:
            return ExitCode.FAILED
        return ExitCode.DONE if self._is_right else ExitCode.FAILED

    def _look(self, ask: Ask, with_disks: bool = False) -> str:
        """Collect the facts of a node; return its name."""
        looked = ask({"do": "look", "disks": with_disks})
        self._asks[looked["node"]], self._looked[looked["node"]] = ask, looked
        return str(looked["node"])

    def _request(self, node: str, what: str, **more: object) -> Callable[[], Dict[str, Any]]:
        return partial(self._asks[node], {"do": what, **more})

    def _files(self, node: str) -> Dict[str, str]:
        return dict(self._looked[node]["files"])

    def _nodes(self, node: str) -> List[str]:
        """Return the nodes of a node's cluster; none if it is not set up."""
        files = self._files(node)
        return sorted(map(str.lower, lines_of(files.get("nodes", "")))) if "monitor" in files else []

    # -- what is missing ------------------------------------------------------------------------

    def _founding(self, own: str, other: str) -> List[Step]:
        """Return the steps for two nodes of which neither is set up."""
        wish, new = wanted(self._options, self._looked[own], self._looked[other])
        key = (
            self._files(own).get("key") or self._files(other).get("key") or keyring.render(keyring.generate())
        )
        new = [*new, File("key", key, SECRET), *files_of(wish)]
        if wish.disk:
            self._prove_shared(wish.disk, own, other)
        lacking = {node: self._lacking(node, new) for node in (other, own)}
        self._judge(lacking)
        self._show(new, ("nodes", "monitor", "conf.d"))
        return [self._writing(node, files) for node, files in lacking.items()]

    def _completing(self, own: str, other: str) -> List[Step]:
        """Return the steps that give a node the cluster's files, and the cluster that node's lines."""
        model, last = sorted((own, other), key=self._completeness, reverse=True)
        looked, members = self._looked[model], self._nodes(model)
        files = {name: File(name, text, looked["modes"][name]) for name, text in looked["files"].items()}
        if model not in members:
            raise SetupRefused(f"{model} is not in its own {looked['folder']}/nodes: nothing was changed")
        is_bare = last not in self._nodes(last)
        # `new` is the node that joins. If it has its files already, an earlier command was interrupted.
        new = "" if last in members else last
        if not is_bare and model not in self._looked[last].get("knows", members):
            new = model
        self._must_fit(last, model, files, is_behind=is_bare or new == model)
        odd = contradicting(self._options, self._looked[own], looked["files"])
        if odd:
            raise SetupRefused(
                f"{model} is set up already, and otherwise than {odd} says: nothing was changed; leave the "
                "option out, or see Planned work in docs/operations.md"
            )
        if new or is_bare:
            self._look_at_others(members, new)
        if new == last:
            self._judge({model: []})
            addresses = {
                node: [Address(*it) for it in one["addresses"]] for node, one in self._looked.items()
            }
            more = fence_of(self._options, self._looked[new], looked)
            files.update((it.name, it) for it in (*more, *joined(looked["files"], model, new, addresses)))
        lacking = {last: self._lacking(last, list(files.values()))} if is_bare else {}
        named = [files[name] for name in (*fence_names(new), "nodes", "monitor") if name in files]
        told = [node for node in reversed(self._looked) if new and node != new]
        for node in told:
            self._must_fit(node, model, files, is_behind=True)
        self._judge({**lacking, **dict.fromkeys(told, named)})
        steps = []
        if is_bare:
            self._prove_seen(model, last)
            steps += [*self._sending(last, sorted({*members, last})), self._writing(last, lacking[last])]
        for node in told:
            text = f"add {new} to the files of {node}, and reload them there"
            steps.append(Step(text, self._request(node, "admit", files=named), is_final=True))
            self._advice = f"To let {new} run a service, add it to nodes in its file: docs/more-nodes.md"
        self._show([files[name] for name in _SAME if name in files], ("nodes", "monitor"))
        return steps

    def _completeness(self, node: str) -> Tuple[bool, int, int]:
        """Return a value that is higher for the node whose files are to be copied."""
        nodes = self._nodes(node)
        return node in nodes, len(nodes), len(self._looked[node].get("knows", nodes[1:]))

    def _look_at_others(self, members: Sequence[str], new: str) -> None:
        """Collect the facts of the nodes that were not named; only a join needs all of them."""
        for node in [node for node in members if node not in self._looked]:
            try:
                self._look(self._reach(node))
            except SetupRefused as error:
                if new:
                    raise SetupRefused(
                        f"all nodes must learn of {new}, so nothing was changed: {error}"
                    ) from error
                self._say(f"no service's file is taken from {node}: {error}")

    def _must_fit(self, node: str, model: str, files: Mapping[str, File], is_behind: bool) -> None:
        """Refuse a node of another cluster."""
        odd = []
        for name, text in self._files(node).items():
            if name in _SAME and name in files:
                own, meant = lines_of(text), lines_of(files[name].text)
                odd += [] if own == meant or (own < meant and is_behind and name != "key") else [name]
        if odd:
            raise SetupRefused(
                f"{model} and {node} do not have the same {' and '.join(odd)} in "
                f"{self._looked[node]['folder']}: nothing was changed; copy what is right to the other node, "
                "then hbmgr reload there"
            )

    def _lacking(self, node: str, files: Sequence[File]) -> List[File]:
        """Return the files to write on a node that is not set up; settings of its own stay."""
        found, has = [], self._files(node)
        for file in sorted(files, key=lambda file: file.name == "monitor"):
            own, meant = lines_of(has.get(file.name, "")), lines_of(file.text)
            if file.name not in has or own < meant:  # the package's hb.conf sets nothing
                found.append(file)
            elif own != meant and file.name in _SAME:
                raise SetupRefused(
                    f"{node} has another {self._looked[node]['folder']}/{file.name}: move it away"
                )
            elif own != meant:
                self._say(f"{node} keeps its own {file.name}, which differs")
        return found

    def _writing(self, node: str, files: Sequence[File]) -> Step:
        has, modes = self._files(node), self._looked[node]["modes"]
        before = [File(file.name, has[file.name], modes[file.name]) for file in files if file.name in has]

        def write() -> None:
            self._written[node] = self._request(node, "write", files=files, before=before)()["written"]

        def undo() -> None:
            self._request(node, "take back", files=files, before=before)()
            self._written.pop(node, None)

        return Step(f"write {', '.join(file.name for file in files)} on {node}", write, undo)

    def _sending(self, node: str, members: Sequence[str]) -> List[Step]:
        """Return a step for each service that a node may run, and whose file it lacks."""
        listed = {
            name: ask({"do": "services", "for": node, "nodes": members}) for name, ask in self._asks.items()
        }
        sources = {one: name for name in reversed(listed) for one in listed[name]["meant"]}

        def send(service: str) -> None:
            archive = self._request(sources[service], "pack", service=service)()["archive"]
            self._request(node, "unpack", service=service, archive=archive)()

        steps = []
        for one in sorted(set(sources) - set(listed[node]["all"])):
            undo = self._request(node, "discard", service=one, but=listed[node]["entries"])
            steps.append(
                Step(f"send the files of {one} from {sources[one]} to {node}", partial(send, one), undo)
            )
            self._advice = "If hbmgr status shows a service as frozen: hbmgr on SVC"
        return steps

    def _show(self, files: Sequence[File], shown: Sequence[str]) -> None:
        """Show the generated files; list other files only by name, as they may contain passwords."""
        folder = next(iter(self._looked.values()))["folder"]
        for file in files:
            is_made = file.name.partition("/")[0] in shown
            self._say(f"\n--- {folder}/{file.name}{'' if is_made else ' (not shown)'}")
            if is_made:
                self._say(file.text.rstrip("\n"))
        self._say("")

    # -- checks ---------------------------------------------------------------------------------

    def _prove_shared(self, disk: str, own: str, other: str) -> None:
        """Verify that the disk's name refers to the same empty disk on both nodes."""
        found = [(node, self._request(node, "holds", disk=disk)()) for node in (own, other)]
        for node, said in sorted(found, key=lambda each: bool(each[1].get("is_unused"))):
            if said["holds"]:
                what = f"{node}: {disk}: {said['holds']}; the heartbeat needs an empty disk, or part of one"
                erase = f"; if that may be lost, on {node}: hbmgr clear-disk {disk}"
                raise SetupRefused(what + erase if said.get("is_unused") else what)
        if self._options.dry_run:
            return
        mark = {"do": "try disk", "disk": disk, "word": secrets.token_hex(16), "writes": True}
        try:
            self._here(mark)
            is_one = self._asks[other]({**mark, "writes": False})["is_there"]
        finally:
            self._here({**mark, "word": ""})
        if not is_one:
            raise SetupRefused(f"{disk}: {own} and {other} each have a disk of that name, not the same one")

    def _prove_seen(self, model: str, node: str) -> None:
        """Verify that a node sees the slots that `model` has written; its disk may only have their name."""
        for row in rows_of(self._files(model)["monitor"]):
            if row[0] == model and row[1] in DISKS and row[3].isdigit():
                request = {"do": "try disk", "disk": row[2], "word": "", "writes": False, "at": int(row[3])}
                if self._asks[node](request)["is_there"] and not self._asks[model](request)["is_there"]:
                    raise SetupRefused(
                        f"{row[2]}: {model} and {node} each have a disk of that name, not the same one"
                    )

    def _judge(self, lacking: Lacking) -> None:
        """Validate the planned files on each node."""
        errors = [
            f"{node}: {error}"
            for node, files in lacking.items()
            for error in self._request(node, "judge", files=files)()["errors"]
        ]
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))

    def _check(self, *nodes: str) -> None:
        for node in nodes:
            said = self._request(node, "check")()
            self._is_right = self._is_right and said["is_right"]
            self._say(f"{node}# hbmgr check\n{said['text']}")

    def _hear_each_other(self, own: str, other: str) -> bool:
        """Wait until the links of two nodes are up; report those that are not."""
        end = boottime() + self._options.timeout + FIRST_BEATS_S
        down: List[str] = ["the daemon of this node does not answer: journalctl -u opensvc-hb"]
        ends = {address[1] for node in (own, other) for address in self._looked[node]["addresses"]}
        links = [
            link
            for link in read_monitor(self._place.hb / "monitor", cluster_nodes(self._place))
            if link.node in (own, other) and (link.type is not LinkType.UNICAST or link.address in ends)
        ]
        while down and boottime() < end:
            with contextlib.suppress(HbError):
                status: NodeStatus = question(self._place, {"request": "status"})["status"]
                up = {link["id"] for link in status["links"] if link["status"] == "UP"}
                advice = "is a firewall in between? See hbmgr links"
                down = [f"{it.node} is not heard by {it.id}: {advice}" for it in links if it.id not in up]
            time.sleep(LOOK_S if down else 0.0)
        for line in down:
            self._say(line)
        return not down

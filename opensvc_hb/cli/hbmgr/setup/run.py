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
from typing import Any, Callable, Mapping, Sequence

from opensvc_hb.agent.config.names import cluster_nodes
from opensvc_hb.cli.hbmgr.arguments import (
    Command,
    add_file,
    add_flag,
    add_repeated,
    add_single,
    add_value,
    as_seconds,
)
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning import cluster_plan, node_steps, questions
from opensvc_hb.cli.hbmgr.provisioning.cluster_plan import (
    SECRET_MODE,
    Address,
    File,
    WantedCluster,
    significant_lines,
)
from opensvc_hb.cli.hbmgr.provisioning.joining import DISK_TYPES, joined_files, parse_rows
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused
from opensvc_hb.cli.hbmgr.setup.options import (
    can_prompt,
    cluster_spec,
    conflict,
    fence_files,
    fence_names,
    parse_addresses,
)
from opensvc_hb.cli.hbmgr.setup.timeout import propose_timeout
from opensvc_hb.cli.hbmgr.setup.watchdog import offer_watchdog, require_watchdog
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.links.cluster_files import read_monitor
from opensvc_hb.links.wire import keyring
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.daemon_queries import query_status
from opensvc_hb.node.paths import Root, node_name

LINK_POLL_S = 0.5
LINKS_UP_SLACK_S = 10.0  # new links get the heartbeat timeout plus this much to come up
_SHARED_FILES = ("nodes", "monitor", "key")  # files that are equal on all nodes of a cluster
_NOT_SHARED_TEXT = "each have a disk of that name, not the same one"

FilesByNode = Mapping[str, Sequence[File]]  # the files to write, by node


def run(options: argparse.Namespace, root: Root) -> ExitCode:
    if options.told:
        return node_steps.run_remote_step(root, node_name())
    setup = Setup(options, root, node_steps.local_client(root, node_name()), node_steps.ssh_client)
    return setup.procedure.run(setup.run)


class Setup:
    """One run of the command."""

    def __init__(
        self, options: argparse.Namespace, root: Root, local_client: Client, connect: Callable[[str], Client]
    ) -> None:
        self._options = options
        self._root = root
        self._local = local_client
        self._connect = connect
        self._clients: dict[str, Client] = {}  # a client for each node involved, by node name
        self._facts: dict[str, dict[str, Any]] = {}
        self._written: dict[str, list[str]] = {}
        self._checks_passed = True
        self._can_ask = False
        self._next_hint = "Next, a service: hbmgr add SVC"
        self.procedure = Procedure(options)
        self.procedure.result["written"] = self._written
        self._report = self.procedure.report

    def run(self) -> ExitCode:
        node_steps.must_be_root()
        can_ask = can_prompt(self._options)
        if not self._options.node and not can_ask:
            raise WrongInvocation("setup: name the other node, as ssh reaches it")
        question = "Name of the other node, as ssh reaches it"
        return self.set_up(self._options.node or questions.prompt(question, "", questions.word), can_ask)

    def set_up(self, host: str, interactive: bool) -> ExitCode:
        """Find out what is missing on each node, show it, and set it up."""
        self._can_ask = interactive
        peer_client = self._connect(host)
        own = self._discover(self._local, interactive)
        peer = self._discover(peer_client, interactive)
        if own == peer:
            raise SetupRefused(f"{host} says that it is {own}, as this node is: each needs a name of its own")
        is_new_cluster = not any("monitor" in self._node_files(node) for node in (own, peer))
        steps = self._new_cluster_steps(own, peer) if is_new_cluster else self._join_steps(own, peer)
        stopped_nodes = [node for node in (peer, own) if not self._facts[node]["runs"]]
        nodes_to_start = [node for node in stopped_nodes if self._facts[node].get("can_start", True)]
        if steps or nodes_to_start:
            steps.append(Step(f"check {own} and {peer}", partial(self._check_nodes, own, peer)))
            for node in nodes_to_start:
                steps.append(Step(f"start the daemon on {node}", self._request(node, "start"), is_final=True))
            self.procedure.show_plan(steps)
            if self._options.dry_run or (interactive and not questions.confirm("Do that?")):
                self._report("all nodes would take these files; nothing was written")
                return ExitCode.DONE
            self.procedure.run_steps(steps)
        else:
            self._report(f"{own} and {peer} are set up already: nothing was changed")
        if stopped_nodes != nodes_to_start:
            manual_nodes = " and ".join(sorted(set(stopped_nodes) - set(nodes_to_start)))
            self._report(f"now start the daemon on {manual_nodes}: hbmgr daemon")
        elif self._await_links(own, peer):
            self._report(f"{own} and {peer} hear each other on every link. {self._next_hint}")
        else:
            return ExitCode.FAILED
        return ExitCode.DONE if self._checks_passed else ExitCode.FAILED

    def _discover(self, client: Client, with_disks: bool = False) -> str:
        """Collect the facts of a node; return its name."""
        facts = client({"do": "look", "disks": with_disks})
        self._clients[facts["node"]] = client
        self._facts[facts["node"]] = facts
        return str(facts["node"])

    def _request(self, node: str, step: str, **arguments: object) -> Callable[[], dict[str, Any]]:
        return partial(self._clients[node], {"do": step, **arguments})

    def _node_files(self, node: str) -> dict[str, str]:
        return dict(self._facts[node]["files"])

    def _nodes(self, node: str) -> list[str]:
        """Return the nodes of a node's cluster; none if it is not set up."""
        files = self._node_files(node)
        return sorted(map(str.lower, significant_lines(files.get("nodes", "")))) if "monitor" in files else []

    # -- what is missing ------------------------------------------------------------------------

    def _new_cluster_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Return the steps for two nodes of which neither is set up."""
        cluster, new_files = cluster_spec(self._options, self._facts[own_node], self._facts[peer_node])
        cluster = self._with_timeout(self._with_watchdog(cluster))
        cluster_key = self._node_files(own_node).get("key") or self._node_files(peer_node).get("key")
        cluster_key = cluster_key or keyring.render(keyring.generate())
        new_files = [*new_files, File("key", cluster_key, SECRET_MODE), *cluster_plan.cluster_files(cluster)]
        if cluster.disk:
            self._verify_shared_disk(cluster.disk, own_node, peer_node)
        missing_files = {node: self._missing_files(node, new_files) for node in (peer_node, own_node)}
        warnings = self._validate_files(missing_files)
        self._show(new_files, ("nodes", "monitor", "conf.d"), warnings)
        return [self._write_step(node, files) for node, files in missing_files.items()]

    def _with_watchdog(self, cluster: WantedCluster) -> WantedCluster:
        found = {node: self._facts[node].get("watchdog") for node in (cluster.here, cluster.there)}
        if self._options.watchdog:
            return require_watchdog(cluster, found, self._options.timeout is not None)
        return offer_watchdog(cluster, found, self._report, questions.confirm if self._can_ask else None)

    def _with_timeout(self, cluster: WantedCluster) -> WantedCluster:
        if self._options.timeout is not None:
            return cluster
        nodes = sorted((cluster.here, cluster.there))
        virtual_nodes = [node for node in nodes if self._facts[node].get("is_virtual")]
        agent_nodes = [node for node in nodes if self._facts[node].get("has_agent")]
        confirm = questions.confirm if self._can_ask else None
        return propose_timeout(cluster, virtual_nodes, agent_nodes, self._report, confirm)

    def _join_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Return the steps that give a node the cluster's files, and the cluster that node's lines."""
        source, destination = sorted((own_node, peer_node), key=self._config_rank, reverse=True)
        facts = self._facts[source]
        members = self._nodes(source)
        files = {name: File(name, text, facts["modes"][name]) for name, text in facts["files"].items()}
        if source not in members:
            raise SetupRefused(f"{source} is not in its own {facts['folder']}/nodes: nothing was changed")
        is_unconfigured = destination not in self._nodes(destination)
        new = self._joining_node(source, destination)
        self._require_match(destination, source, files, may_lack=is_unconfigured or new == source)
        self._require_matching_options(own_node, source)
        if new or is_unconfigured:
            self._discover_other_nodes(members, new)
        if new == destination:
            self._validate_files({source: []})
            for file in self._files_with_new_node(source, new):
                files[file.name] = file
        absent = {}
        if is_unconfigured:
            absent[destination] = self._missing_files(destination, list(files.values()))
        changed_files = [files[name] for name in (*fence_names(new), "nodes", "monitor") if name in files]
        nodes_to_update = [node for node in reversed(self._facts) if new and node != new]
        for node in nodes_to_update:
            self._require_match(node, source, files, may_lack=True)
        warnings = self._validate_files({**absent, **dict.fromkeys(nodes_to_update, changed_files)})
        steps = []
        if is_unconfigured:
            self._verify_slots_visible(source, destination)
            steps += self._copy_steps(destination, sorted({*members, destination}))
            steps.append(self._write_step(destination, absent[destination]))
        for node in nodes_to_update:
            text = f"add {new} to the files of {node}, and reload them there"
            steps.append(Step(text, self._request(node, "admit", files=changed_files), is_final=True))
            self._next_hint = f"To let {new} run a service, add it to nodes in its file: docs/more-nodes.md"
        self._show([files[name] for name in _SHARED_FILES if name in files], ("nodes", "monitor"), warnings)
        return steps

    def _joining_node(self, source: str, destination: str) -> str:
        """Return the node that joins the cluster; "" if both are members."""
        members = self._nodes(source)
        is_configured = destination in self._nodes(destination)
        if is_configured and source not in self._facts[destination].get("knows", members):
            return source  # it has its files already, because an earlier setup was interrupted
        return "" if destination in members else destination

    def _require_matching_options(self, own_node: str, source: str) -> None:
        flag = conflict(self._options, self._facts[own_node], self._facts[source]["files"])
        if flag:
            raise SetupRefused(
                f"{source} is set up already, and its settings differ from {flag}: nothing was changed; "
                "leave the option out, or see docs/change-cluster.md"
            )

    def _files_with_new_node(self, source: str, new: str) -> list[File]:
        """Return the files that a new node adds to the cluster, or changes."""
        addresses = {node: self._addresses(node) for node in self._facts}
        fences = fence_files(self._options, self._facts[new], self._facts[source])
        return [*fences, *joined_files(self._facts[source]["files"], source, new, addresses)]

    def _addresses(self, node: str) -> list[Address]:
        return parse_addresses(self._facts[node])

    def _config_rank(self, node: str) -> tuple[bool, int, int]:
        """Return a value that is higher for the node whose files are to be copied."""
        nodes = self._nodes(node)
        return node in nodes, len(nodes), len(self._facts[node].get("knows", nodes[1:]))

    def _discover_other_nodes(self, member_nodes: Sequence[str], new_node: str) -> None:
        """Collect the facts of the nodes that were not named; only a join needs all of them."""
        for node in [node for node in member_nodes if node not in self._facts]:
            try:
                self._discover(self._connect(node))
            except SetupRefused as error:
                if new_node:
                    text = f"all nodes must learn of {new_node}, so nothing was changed: {error}"
                    raise SetupRefused(text) from error
                self._report(f"no service's file is taken from {node}: {error}")

    def _require_match(self, node: str, model_node: str, files: Mapping[str, File], may_lack: bool) -> None:
        """Refuse a node of another cluster."""
        mismatches = []
        for name, text in self._node_files(node).items():
            if name in _SHARED_FILES and name in files:
                own = significant_lines(text)
                wanted = significant_lines(files[name].text)
                mismatches += [] if own == wanted or (own < wanted and may_lack and name != "key") else [name]
        if mismatches:
            raise SetupRefused(
                f"{model_node} and {node} do not have the same {' and '.join(mismatches)} in "
                f"{self._facts[node]['folder']}: nothing was changed; copy what is right to the other node, "
                "then hbmgr reload there"
            )

    def _missing_files(self, node: str, files: Sequence[File]) -> list[File]:
        """Return the files to write on a node that is not set up; settings of its own stay."""
        missing_files = []
        on_node = self._node_files(node)
        for file in sorted(files, key=lambda file: file.name == "monitor"):
            actual = significant_lines(on_node.get(file.name, ""))
            expected = significant_lines(file.text)
            if file.name not in on_node or actual < expected:  # lines are missing, as in the packaged hb.conf
                missing_files.append(file)
            elif actual != expected and file.name in _SHARED_FILES:
                path = f"{self._facts[node]['folder']}/{file.name}"
                raise SetupRefused(f"{node} has another {path}: move it away")
            elif actual != expected:
                self._report(f"{node} keeps its own {file.name}, which differs")
        return missing_files

    def _write_step(self, node: str, files: Sequence[File]) -> Step:
        old = self._node_files(node)
        modes = self._facts[node]["modes"]
        old_files = [File(file.name, old[file.name], modes[file.name]) for file in files if file.name in old]

        def write_files() -> None:
            self._written[node] = self._request(node, "write", files=files, before=old_files)()["written"]

        def undo_step() -> None:
            self._request(node, "take back", files=files, before=old_files)()
            self._written.pop(node, None)

        return Step(f"write {', '.join(file.name for file in files)} on {node}", write_files, undo_step)

    def _copy_steps(self, node: str, member_nodes: Sequence[str]) -> list[Step]:
        """Return a step for each service that a node may run, and whose file it lacks."""
        listing_by_node = {
            name: client({"do": "services", "for": node, "nodes": member_nodes})
            for name, client in self._clients.items()
        }
        sources = {}  # for each service, the first node that has its file
        for name in reversed(listing_by_node):
            for svcname in listing_by_node[name]["meant"]:
                sources[svcname] = name

        def send_service(service: str) -> None:
            archive = self._request(sources[service], "pack", service=service)()["archive"]
            self._request(node, "unpack", service=service, archive=archive)()

        steps = []
        for svcname in sorted(set(sources) - set(listing_by_node[node]["all"])):
            undo_step = self._request(node, "discard", service=svcname, but=listing_by_node[node]["entries"])
            text = f"send the files of {svcname} from {sources[svcname]} to {node}"
            steps.append(Step(text, partial(send_service, svcname), undo_step))
            self._next_hint = "If hbmgr status shows a service as frozen: hbmgr on SVC"
        return steps

    def _show(self, files: Sequence[File], shown_names: Sequence[str], warnings: Sequence[str]) -> None:
        """Show the generated files; list other files only by name, as they may contain passwords."""
        folder = next(iter(self._facts.values()))["folder"]
        for file in files:
            is_generated = file.name.partition("/")[0] in shown_names
            self._report(f"\n--- {folder}/{file.name}{'' if is_generated else ' (not shown)'}")
            if is_generated:
                self._report(file.text.rstrip("\n"))
        self._report("")
        for warning in warnings:  # after the files, so that they stand next to the question
            self._report(warning)

    # -- checks ---------------------------------------------------------------------------------

    def _verify_shared_disk(self, disk: str, own_node: str, peer_node: str) -> None:
        """Verify that the disk's name refers to the same empty disk on both nodes."""
        replies = [(node, self._request(node, "holds", disk=disk)()) for node in (own_node, peer_node)]
        for node, reply in sorted(replies, key=lambda pair: bool(pair[1].get("is_unused"))):
            if reply["holds"]:
                text = f"{node}: {disk}: {reply['holds']}; the heartbeat needs an empty disk, or part of one"
                erase_hint = f"; if that may be lost, on {node}: hbmgr clear-disk {disk}"
                raise SetupRefused(text + erase_hint if reply.get("is_unused") else text)
        if self._options.dry_run:
            return
        probe_request = {"do": "try disk", "disk": disk, "word": secrets.token_hex(16), "writes": True}
        try:
            self._local(probe_request)
            peer_sees_disk = self._clients[peer_node]({**probe_request, "writes": False})["is_there"]
        finally:
            self._local({**probe_request, "word": ""})
        if not peer_sees_disk:
            raise SetupRefused(f"{disk}: {own_node} and {peer_node} {_NOT_SHARED_TEXT}")

    def _verify_slots_visible(self, model_node: str, node: str) -> None:
        """Verify that a node sees the slots of `model_node`; its disk may only have the same name."""
        for row in parse_rows(self._node_files(model_node)["monitor"]):
            if row[0] == model_node and row[1] in DISK_TYPES and row[3].isdigit():
                request = {"do": "try disk", "disk": row[2], "word": "", "writes": False, "at": int(row[3])}
                is_on_node = self._clients[node](request)["is_there"]
                if is_on_node and not self._clients[model_node](request)["is_there"]:
                    raise SetupRefused(f"{row[2]}: {model_node} and {node} {_NOT_SHARED_TEXT}")

    def _validate_files(self, missing_files: FilesByNode) -> list[str]:
        """Validate the planned files on each node; return the warnings."""
        errors = []
        warnings = []
        for node, files in missing_files.items():
            reply = self._request(node, "judge", files=files)()
            errors += [f"{node}: {error}" for error in reply["errors"]]
            warnings += [f"warning: {node}: {warning}" for warning in reply.get("warnings", ())]
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))
        return warnings

    def _check_nodes(self, *nodes: str) -> None:
        for node in nodes:
            reply = self._request(node, "check")()
            self._checks_passed = self._checks_passed and reply["is_right"]
            if reply["text"]:
                self._report(f"{node}# hbmgr check\n{reply['text'].rstrip()}")

    def _await_links(self, own_node: str, peer: str) -> bool:
        """Wait until the links of two nodes are up; report those that are not."""
        down_texts: list[str] = ["the daemon of this node does not answer: journalctl -u opensvc-hb"]
        addresses = {entry.address for entry in self._addresses(own_node) + self._addresses(peer)}
        links = [
            link
            for link in read_monitor(self._root.hb / "monitor", cluster_nodes(self._root))
            if link.node in (own_node, peer) and (not link.type.is_unicast or link.address in addresses)
        ]
        deadline = boottime() + max((link.timeout_s for link in links), default=0.0) + LINKS_UP_SLACK_S
        while down_texts and boottime() < deadline:
            with contextlib.suppress(HbError):
                status = query_status(self._root)
                up = {link["id"] for link in status["links"] if link["status"] == "UP"}
                advice = "is a firewall in between? See hbmgr links"
                down_links = [link for link in links if link.id not in up]
                down_texts = [f"{link.node} is not heard by {link.id}: {advice}" for link in down_links]
            time.sleep(LINK_POLL_S if down_texts else 0.0)
        for line in down_texts:
            self._report(line)
        return not down_texts


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "node", "NODE", "the other node, as ssh reaches it", nargs="?")
    add_single(parser, "--networks", "IF[,IF]", "interfaces here that carry beats (all that fit)")
    add_single(parser, "--disk", "DEVICE", "an empty disk that all nodes see")
    add_single(parser, "--etcd", "URL[,URL]", "an etcd on a third machine")
    add_value(parser, "--etcd-prefix", "KEY", "its keys begin so (%(default)s)", default="/web/")
    add_file(parser, "--etcd-ca", "certificate that its own is signed by")
    add_value(parser, "--etcd-user", "USER")
    add_file(parser, "--etcd-password-file")
    add_repeated(parser, "--card", "NODE=ADDRESS", "a node's management card (IPMI)")
    add_value(parser, "--card-user", "USER")
    add_file(parser, "--card-password-file")
    add_flag(parser, "--networks-alone", "no guard: cut off, each node runs the services")
    add_flag(parser, "--watchdog", "reset a node that hangs; raises the timeout if the device needs that")
    add_value(
        parser,
        "--timeout",
        "SECONDS",
        "of silence before a takeover (5); 10 for machines that are moved or snapshotted running, or "
        "services that take longer than a second to stop",
        type=as_seconds,
    )
    add_flag(parser, "--dry-run", "show what would be written; write nothing")
    add_flag(parser, "--told", argparse.SUPPRESS)


COMMANDS = {"setup": Command(run, _add_options, has_json_errors=True, uses_formats=True)}

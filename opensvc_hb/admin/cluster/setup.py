"""`hbmgr setup`: two nodes become a cluster, or one node joins a cluster, in one command on either of them.

All nodes check the files before any node gets them. `monitor` is written last and makes a node set up, so the
next setup completes one that was killed, and a rebuilt node gets the files of the remaining one. The lines of
a new node reach the node that was named last, so that node shows whether a join is complete.
"""

from __future__ import annotations

import contextlib
import secrets
import time
from dataclasses import dataclass
from typing import Callable, Mapping, NamedTuple, Optional, Sequence, Union, cast

from opensvc_hb.admin.cluster.files import (
    SECRET_MODE,
    File,
    SharedNet,
    WantedCluster,
    cluster_files,
    significant_lines,
)
from opensvc_hb.admin.cluster.joining import DISK_TYPES, joined_files, parse_rows
from opensvc_hb.admin.cluster.judging import judge_files, witness_test
from opensvc_hb.admin.cluster.logins import login_steps
from opensvc_hb.admin.cluster.requests import (
    AdmitNode,
    DescribeNode,
    ProbeDisk,
    ReadDisk,
    RunCheck,
    SetupFacts,
    StartDaemon,
    TakeFilesBack,
    WriteFiles,
)
from opensvc_hb.admin.cluster.routes import heartbeat_nets, routed_nets
from opensvc_hb.admin.cluster.running import checked_change, plan_change
from opensvc_hb.admin.cluster.service_files import DiscardService, ListServices, SendService
from opensvc_hb.admin.cluster.timeout import propose_timeout
from opensvc_hb.admin.cluster.wanted import (
    SetupOptions,
    SetupQuestions,
    cluster_spec,
    conflict,
    fence_files,
    fence_names,
    names_watchdog,
    split_interfaces,
)
from opensvc_hb.admin.cluster.watchdog import (
    describe_watchdogs,
    offer_watchdog,
    require_fitting_timeout,
    require_watchdog,
    softdog_steps,
    with_watchdog,
)
from opensvc_hb.admin.cluster.witness import etcd_urls, files_with_witness, plan_witness
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.login import Login, Place, user_of
from opensvc_hb.admin.plan import On, Plan, Step, approve, mark_finished, results_of, run_plan
from opensvc_hb.admin.session import Session
from opensvc_hb.admin.sync.fill import fill_step
from opensvc_hb.agent.config.names import cluster_nodes
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.links.cluster_files import read_monitor
from opensvc_hb.links.wire import keyring
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.daemon_queries import query_status

LINK_POLL_S = 0.5
LINKS_UP_SLACK_S = 10.0  # new links get this time to come up, after a new daemon's silence
_SILENT_TIMEOUTS = 2  # for this many timeouts, a new daemon may listen for another node with its name
_SHARED_FILES = ("nodes", "monitor", "key")  # files that are equal on all nodes of a cluster
_NOT_SHARED_TEXT = "each have a disk of that name, not the same one"


@dataclass(frozen=True)
class ChangeFiles:
    """The work of writing the cluster's files on a node, or of taking them back; the result lists them."""

    node: str
    request: Union[WriteFiles, TakeFilesBack]

    def __call__(self, session: Session) -> None:
        written = cast(dict[str, Sequence[str]], session.operator.result.setdefault("written", {}))
        if isinstance(self.request, WriteFiles):
            written[self.node] = list(session.nodes.send(self.node, self.request).written)
        else:
            session.nodes.send(self.node, self.request)
            written.pop(self.node, None)


class CheckResult(NamedTuple):
    """The result of `CheckNodes`."""

    is_right: bool


@dataclass(frozen=True)
class CheckNodes:
    """The work of running `hbmgr check` on some nodes."""

    nodes: Sequence[str]

    def __call__(self, session: Session) -> CheckResult:
        is_right = True
        for node in self.nodes:
            reply = session.nodes.send(node, RunCheck())
            is_right = is_right and reply.is_right
            if reply.text:
                session.report(f"{node}# hbmgr check\n{reply.text.rstrip()}")
        return CheckResult(is_right)


class Setup:
    """One run of the command. At first its session has only this node."""

    def __init__(
        self,
        session: Session,
        options: SetupOptions,
        questions: SetupQuestions,
        open_login: Callable[[str], Login] = Login,  # the way to a witness
    ) -> None:
        self._open_login = open_login
        self._monitor = ""  # the text of that file after the command
        self._session = session
        self._options = options
        is_interactive = session.operator.is_interactive
        self._questions = questions if is_interactive else None
        self._confirm = session.operator.confirm if is_interactive else None
        self._send = session.nodes.send
        self._report = session.report
        self._fills: list[Step] = []  # they follow the start of a new node's daemon
        self._facts: dict[str, SetupFacts] = {}
        self._are_links_up: Optional[bool] = None  # None until the command has waited for them
        self._next_hint = "Next, a service: hbmgr add SVC"

    def execute(self, host: str) -> ExitCode:
        """Find what each node lacks, show it, and set it up; ssh knows the other node as `host`."""
        session = self._session
        if user_of(host) is None and Place.parse(host).port is not None:
            raise WrongInvocation(
                f"setup: later commands use root's own ssh, which would not know the port of {host}: "
                "write Port into /root/.ssh/config on each node, or name a user with sudo as USER@HOST:PORT"
            )
        with_disks = session.operator.is_interactive and not self._options.has_guard
        own = self._discover(session.node, with_disks)
        peer = self._discover(host, with_disks)
        if own == peer:
            raise Refused(f"{host} says that it is {own}, as this node is: each needs a name of its own")
        is_new_cluster = not any("monitor" in self._facts[node].files for node in (own, peer))
        if is_new_cluster:
            steps = self._new_cluster_steps(own, peer)
        else:
            steps = self._settings_steps(own, peer)
            steps += self._join_steps(own, peer)
        user = user_of(host)
        if user is not None:
            steps = [*login_steps(session, user, self._facts, self._monitor), *steps]
        stopped_nodes = [node for node in (peer, own) if not self._facts[node].runs]
        nodes_to_start = [node for node in stopped_nodes if self._facts[node].can_start]
        results = []
        if steps or nodes_to_start:
            steps += self._last_steps(own, peer, nodes_to_start, is_new_cluster)
            if not approve(
                session, steps, "Do that?", "all nodes would take these files; nothing was written"
            ):
                return ExitCode.DONE
            witness = ["--witness", self._options.witness] if self._options.witness else []
            command = ["setup", host, *witness, *self._options.settings_words]
            results = run_plan(session, Plan(command, [peer], steps))
        else:
            mark_finished(session, "setup", peer)
            self._report(f"{own} and {peer} are set up already: nothing was changed")
        if stopped_nodes != nodes_to_start:
            manual_nodes = " and ".join(sorted(set(stopped_nodes) - set(nodes_to_start)))
            self._report(f"now start the daemon on {manual_nodes}: hbmgr daemon")
        elif self._hear_each_other(own, peer):
            self._report(f"{own} and {peer} hear each other on every link. {self._next_hint}")
        else:
            return ExitCode.FAILED
        if is_new_cluster:
            self._report("To get alarms by chat, phone or mail: hbmgr notify set")
        return (
            ExitCode.DONE
            if all(check.is_right for check in results_of(CheckResult, results))
            else ExitCode.FAILED
        )

    def _last_steps(
        self, own: str, peer: str, nodes_to_start: Sequence[str], is_new_cluster: bool
    ) -> list[Step]:
        """Return the starts and the check. If services exist, a check before the start finds no spare."""
        starts = [
            Step(f"start the daemon on {node}", On(node, StartDaemon()), is_final=True)
            for node in nodes_to_start
        ]
        text = f"check {own} and {peer}"
        if is_new_cluster:
            return [Step(text, CheckNodes((own, peer))), *starts]
        check = Step(text, lambda _session: self._name_remaining_work(own, peer))
        if not self._will_have_daemons(own, peer):
            return [*starts, check, *self._fills]  # a fill cannot be undone, so it comes last
        return [*starts, *self._fills, check]

    def _will_have_daemons(self, *nodes: str) -> bool:
        return all(self._facts[node].runs or self._facts[node].can_start for node in nodes)

    def _name_remaining_work(self, own: str, peer: str) -> None:
        """A new or replaced node may lack applications and replicas. That is no failure of this command."""
        if self._will_have_daemons(own, peer):
            self._hear_each_other(own, peer)
        if not CheckNodes((own, peer))(self._session).is_right:
            self._report("A takeover still needs what hbmgr check has named above.")

    def _discover(self, host: str, with_disks: bool = False) -> str:
        """Collect the facts of a node; return its name."""
        facts = self._send(host, DescribeNode(with_disks))
        if facts.node != self._session.node:
            self._session.nodes.add(facts.node, host)
        self._facts[facts.node] = facts
        return facts.node

    # -- what is missing ------------------------------------------------------------------------

    def _new_cluster_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Return the steps for two nodes of which neither is set up."""
        own = self._facts[own_node]
        peer = self._facts[peer_node]
        networks = heartbeat_nets(self._session, own, peer, split_interfaces(self._options.networks or ""))
        cluster, new_files = cluster_spec(self._options, own, peer, self._questions, networks)
        steps: list[Step] = []
        if cluster.witness:
            self._options = self._options._replace(witness=cluster.witness)
            witness = plan_witness(self._open_login(cluster.witness), (own, peer))
            cluster = cluster._replace(etcd=witness.etcd)
            new_files += witness.files
            steps += witness.steps
        cluster = self._with_watchdog(self._with_timeout(cluster))
        if cluster.uses_watchdog:
            steps += softdog_steps((own, peer))
        cluster_key = own.files.get("key") or peer.files.get("key") or keyring.render(keyring.generate())
        new_files = [*new_files, File("key", cluster_key, SECRET_MODE), *cluster_files(cluster)]
        if cluster.disk:
            self._verify_shared_disk(cluster.disk, own_node, peer_node)
        missing_files = {node: self._missing_files(node, new_files) for node in (peer_node, own_node)}
        warnings = judge_files(self._session, missing_files, queries_etcd=not cluster.witness)
        self._show(new_files, ("nodes", "monitor", "conf.d"), warnings)
        self._monitor = new_files[-1].text
        if cluster.witness:
            steps.append(witness_test(missing_files))
        return [*steps, *(_write_step(self._facts[node], files) for node, files in missing_files.items())]

    def _settings_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Return the steps for --timeout and --watchdog, if both nodes are members of one cluster."""
        own = self._facts[own_node]
        peer = self._facts[peer_node]
        if not self._options.settings_words or peer_node not in own.members or own.members != peer.members:
            return []
        if not plan_change(self._session, (own, peer), self._options).steps:
            return []  # these two nodes are changed last, so no other node has to be up
        for node in own.members:
            if node not in self._facts:
                self._discover(node)
        change = checked_change(self._session, list(self._facts.values()), self._options)
        for node, files in change.files.items():
            self._facts[node] = self._facts[node].with_files(files)
        self._next_hint = "To test the new settings: hbmgr guard test"
        return list(change.steps)

    def _witness_steps(self, host: str, source: str) -> list[Step]:
        """Return the steps that give a cluster a witness, or that restore a reinstalled one."""
        model = self._facts[source]
        judge_files(self._session, {source: []}, queries_etcd=False)
        for node in model.members:
            if node not in self._facts:
                self._discover(node)
        witness = plan_witness(self._open_login(host), [model, *self._facts.values()])
        files = files_with_witness(model, witness)
        shared = [*map(model.file, model.files), *files]
        changed = {}
        for node, facts in reversed(self._facts.items()):
            self._require_match(node, source, {file.name: file for file in shared}, may_lack=True)
            differing = tuple(file for file in files if not facts.has(file))
            if differing:
                changed[node] = differing
        if not changed:
            return list(witness.steps)
        self._show(files, ("monitor", "conf.d"), judge_files(self._session, changed, queries_etcd=False))
        steps = [*witness.steps, witness_test(changed)]
        for node, differing in changed.items():
            text = f"write {', '.join(file.name for file in differing)} on {node}, and reload them there"
            steps.append(Step(text, On(node, AdmitNode(differing)), is_final=True))
        self._next_hint = "To test the witness: hbmgr guard test"
        return steps

    def _with_watchdog(self, cluster: WantedCluster) -> WantedCluster:
        nodes = (self._facts[cluster.here], self._facts[cluster.there])
        if not self._options.watchdog:
            return offer_watchdog(cluster, nodes, self._report, self._confirm)
        require_watchdog(nodes, cluster.has_lease)
        require_fitting_timeout(nodes, self._options.timeout)
        self._report(describe_watchdogs(nodes))
        return with_watchdog(cluster, nodes)

    def _with_timeout(self, cluster: WantedCluster) -> WantedCluster:
        if self._options.timeout is not None:
            return cluster
        nodes = sorted((cluster.here, cluster.there))
        virtual_nodes = [node for node in nodes if self._facts[node].is_virtual]
        agent_nodes = [node for node in nodes if self._facts[node].has_agent]
        return propose_timeout(cluster, virtual_nodes, agent_nodes, self._report, self._confirm)

    def _join_steps(self, own_node: str, peer_node: str) -> list[Step]:
        """Return the steps that give a node the cluster's files, and the cluster that node's lines."""
        source, destination = sorted((own_node, peer_node), key=self._config_rank, reverse=True)
        facts = self._facts[source]
        members = facts.members
        files = {name: facts.file(name) for name in facts.files}
        if source not in members:
            raise Refused(f"{source} is not in its own {facts.folder}/nodes: nothing was changed")
        is_unconfigured = destination not in self._facts[destination].members
        new = self._joining_node(source, destination)
        witness = self._options.witness
        self._require_matching_options(own_node, source)
        self._monitor = facts.files["monitor"]
        if witness and new is None and not is_unconfigured:
            return self._witness_steps(witness, source)
        if witness and etcd_urls(facts.files) is None:
            raise Refused(
                f"{new or destination} must join first: run this command without --witness, then with it"
            )
        self._require_match(destination, source, files, may_lack=is_unconfigured or new == source)
        if new is not None or is_unconfigured:
            self._discover_other_nodes(members, new)
        if new == destination:
            judge_files(self._session, {source: []})
            for file in self._files_with_new_node(source, destination):
                files[file.name] = file
            self._monitor = files["monitor"].text
        absent = {}
        if is_unconfigured:
            absent[destination] = self._missing_files(destination, list(files.values()))
        admitted = {}  # the changed files, by node that has to learn of the new one
        if new is not None:
            changed = tuple(files[name] for name in (*fence_names(new), "nodes", "monitor") if name in files)
            admitted = {node: changed for node in reversed(self._facts) if node != new}
        for node in admitted:
            self._require_match(node, source, files, may_lack=True)
        warnings = judge_files(self._session, {**absent, **admitted})
        steps = []
        if is_unconfigured:
            self._verify_slots_visible(source, destination)
            if names_watchdog(facts.files):
                steps += softdog_steps([self._facts[destination]])
            steps += self._copy_steps(destination, sorted({*members, destination}))
            steps.append(_write_step(self._facts[destination], absent[destination]))
        for node, changed in admitted.items():
            text = f"add {new} to the files of {node}, and reload them there"
            steps.append(Step(text, On(node, AdmitNode(changed)), is_final=True))
            self._next_hint = (
                f"To let {new} run a service, add it to nodes in its file: docs/4-operate/cluster.md"
            )
        self._show([files[name] for name in _SHARED_FILES if name in files], ("nodes", "monitor"), warnings)
        return steps

    def _joining_node(self, source: str, destination: str) -> Optional[str]:
        """Return the node that joins the cluster; None if both are members."""
        facts = self._facts[destination]
        if destination in facts.members and facts.knows is not None and source not in facts.knows:
            return source  # it has its files already, because an earlier setup was interrupted
        return None if destination in self._facts[source].members else destination

    def _require_matching_options(self, own_node: str, source: str) -> None:
        flag = conflict(self._options, self._facts[own_node], self._facts[source].files)
        if flag is not None:
            raise Refused(
                f"{source} is set up already, and its settings differ from {flag}: nothing was changed; "
                "leave the option out, or see docs/4-operate/cluster.md"
            )

    def _files_with_new_node(self, source: str, new: str) -> list[File]:
        """Return the files that a new node adds to the cluster, or changes."""
        addresses = {node: facts.addresses for node, facts in self._facts.items()}
        fences = fence_files(self._options, self._facts[new], self._facts[source])

        def routes_from(node: str) -> Sequence[SharedNet]:
            return routed_nets(self._session, self._facts[node], self._facts[new])

        return [*fences, *joined_files(self._facts[source].files, source, new, addresses, routes_from)]

    def _config_rank(self, node: str) -> tuple[bool, int, int, bool]:
        """Return a value that is higher for the node whose files are to be copied."""
        facts = self._facts[node]
        known = facts.members[1:] if facts.knows is None else facts.knows
        return node in facts.members, len(facts.members), len(known), etcd_urls(facts.files) is not None

    def _discover_other_nodes(self, member_nodes: Sequence[str], new_node: Optional[str]) -> None:
        """Collect the facts of the nodes that were not named; only a join needs all of them."""
        for node in [node for node in member_nodes if node not in self._facts]:
            try:
                self._discover(node)
            except Refused as error:
                if new_node is not None:
                    raise Refused(
                        f"all nodes must learn of {new_node}, so nothing was changed: {error}"
                    ) from error
                self._report(f"no service's file is taken from {node}: {error}")

    def _require_match(self, node: str, model_node: str, files: Mapping[str, File], may_lack: bool) -> None:
        """Refuse a node of another cluster."""
        mismatches = []
        for name, text in self._facts[node].files.items():
            if name in _SHARED_FILES and name in files:
                own = significant_lines(text)
                wanted = significant_lines(files[name].text)
                if not (own == wanted or (own < wanted and may_lack and name != "key")):
                    mismatches.append(name)
        if mismatches:
            raise Refused(
                f"{model_node} and {node} do not have the same {' and '.join(mismatches)} in "
                f"{self._facts[node].folder}: nothing was changed; copy what is right to the other node, "
                "then hbmgr reload there"
            )

    def _missing_files(self, node: str, files: Sequence[File]) -> list[File]:
        """Return the files to write on a node that is not set up; settings of its own stay."""
        missing_files = []
        facts = self._facts[node]
        for file in sorted(files, key=lambda file: file.name == "monitor"):
            actual = significant_lines(facts.files.get(file.name, ""))
            expected = significant_lines(file.text)
            if file.name not in facts.files or actual < expected:  # the packaged hb.conf lacks lines, too
                missing_files.append(file)
            elif actual != expected and file.name in _SHARED_FILES:
                raise Refused(f"{node} has another {facts.folder}/{file.name}: move it away")
            elif actual != expected:
                self._report(f"{node} keeps its own {file.name}, which differs")
        return missing_files

    def _copy_steps(self, node: str, member_nodes: Sequence[str]) -> list[Step]:
        """Return a step for each service that a node may run, and whose file it lacks."""
        lists = self._session.nodes.send_to_all(ListServices(node, tuple(member_nodes)))
        sources = {}  # for each service, the first node that has its file
        for source in reversed(lists):
            for svcname in lists[source].meant:
                sources[svcname] = source
        steps = []
        for svcname in sorted(set(sources) - set(lists[node].all)):
            text = f"send the files of {svcname} from {sources[svcname]} to {node}"
            discard = On(node, DiscardService(svcname, but=lists[node].entries))
            steps.append(Step(text, SendService(svcname, sources[svcname], node), discard))
            self._next_hint = "If hbmgr status shows a service as frozen: hbmgr on SVC"
        if steps:
            self._fills.append(
                fill_step(
                    node, tuple(sorted(set(sources) - set(lists[node].all))), self._facts[node].can_start
                )
            )
        return steps

    def _show(self, files: Sequence[File], shown_names: Sequence[str], warnings: Sequence[str]) -> None:
        if self._session.is_dry_run:
            self._show_files(files, shown_names)
        for warning in warnings:  # after the files, so that they stand next to the plan
            self._report(warning)

    def _show_files(self, files: Sequence[File], shown_names: Sequence[str]) -> None:
        """Show the generated files; list other files only by name, as they may contain passwords."""
        folder = self._facts[self._session.node].folder
        for file in files:
            is_generated = file.name.partition("/")[0] in shown_names
            self._report(f"\n--- {folder}/{file.name}{'' if is_generated else ' (not shown)'}")
            if is_generated:
                self._report(file.text.rstrip("\n"))
        self._report("")

    # -- checks ---------------------------------------------------------------------------------

    def _verify_shared_disk(self, disk: str, own_node: str, peer_node: str) -> None:
        """Verify that the disk's name refers to the same empty disk on both nodes."""
        replies = [(node, self._send(node, ReadDisk(disk))) for node in (own_node, peer_node)]
        for node, reply in sorted(replies, key=lambda pair: pair[1].is_unused):
            if reply.holds:
                text = f"{node}: {disk}: {reply.holds}; the heartbeat needs an empty disk, or part of one"
                erase_hint = f"; if that may be lost, on {node}: hbmgr clear-disk {disk}"
                raise Refused(text + erase_hint if reply.is_unused else text)
        if self._session.is_dry_run:
            return
        word = secrets.token_hex(16)
        try:
            self._send(own_node, ProbeDisk(disk, word, writes=True))
            peer_sees_disk = self._send(peer_node, ProbeDisk(disk, word, writes=False)).is_there
        finally:
            self._send(own_node, ProbeDisk(disk, "", writes=True))
        if not peer_sees_disk:
            raise Refused(f"{disk}: {own_node} and {peer_node} {_NOT_SHARED_TEXT}")

    def _verify_slots_visible(self, model_node: str, node: str) -> None:
        """Verify that a node sees the slots of `model_node`; its disk may only have the same name."""
        for row in parse_rows(self._facts[model_node].files["monitor"]):
            if row[0] == model_node and row[1] in DISK_TYPES and row[3].isdigit():
                find_blank = ProbeDisk(row[2], "", writes=False, at=int(row[3]))
                if self._send(node, find_blank).is_there and not self._send(model_node, find_blank).is_there:
                    raise Refused(f"{row[2]}: {model_node} and {node} {_NOT_SHARED_TEXT}")

    def _hear_each_other(self, own_node: str, peer: str) -> bool:
        if self._are_links_up is None:
            self._are_links_up = self._await_links(own_node, peer)
        return self._are_links_up

    def _await_links(self, own_node: str, peer: str) -> bool:
        """Wait until the links of two nodes are up; report those that are not."""
        down_texts: list[str] = ["the daemon of this node does not answer: journalctl -u opensvc-hb"]
        addresses = {entry.address for entry in self._facts[own_node].addresses + self._facts[peer].addresses}
        links = [
            link
            for link in read_monitor(self._session.root.hb / "monitor", cluster_nodes(self._session.root))
            if link.node in (own_node, peer) and (not link.type.is_unicast or link.address in addresses)
        ]
        timeout_s = max((link.timeout_s for link in links), default=0.0)
        deadline = boottime() + _SILENT_TIMEOUTS * timeout_s + LINKS_UP_SLACK_S
        while down_texts and boottime() < deadline:
            with contextlib.suppress(HbError):
                status = query_status(self._session.root)
                up = {link["id"] for link in status["links"] if link["status"] == "UP"}
                advice = "is a firewall in between? See hbmgr links"
                down_links = [link for link in links if link.id not in up]
                down_texts = [f"{link.node} is not heard by {link.id}: {advice}" for link in down_links]
            time.sleep(LINK_POLL_S if down_texts else 0.0)
        for line in down_texts:
            self._report(line)
        return not down_texts


def _write_step(facts: SetupFacts, files: Sequence[File]) -> Step:
    before = tuple(facts.file(file.name) for file in files if file.name in facts.files)
    write = ChangeFiles(facts.node, WriteFiles(tuple(files), before))
    take_back = ChangeFiles(facts.node, TakeFilesBack(tuple(files), before))
    return Step(f"write {', '.join(file.name for file in files)} on {facts.node}", write, take_back)

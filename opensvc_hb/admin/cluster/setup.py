"""`hbmgr setup`: two nodes become a cluster, or one node joins a cluster, in one command on either of them.

All nodes check the files before any node gets them. `monitor` is written last and makes a node set up, so the
next setup completes one that was killed, and a rebuilt node gets the files of the remaining one.
"""

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import permutations

from opensvc_hb.admin.cluster.existing_cluster import ExistingCluster
from opensvc_hb.admin.cluster.files import (
    SECRET_MODE,
    File,
    WantedCluster,
    cluster_files,
    links_in,
)
from opensvc_hb.admin.cluster.judging import judge_files, verify_shared_disk, witness_test
from opensvc_hb.admin.cluster.link_wait import await_links
from opensvc_hb.admin.cluster.logins import login_steps, try_login
from opensvc_hb.admin.cluster.requests import (
    SetupFacts,
    run_check,
    start_daemon,
)
from opensvc_hb.admin.cluster.routes import heartbeat_nets, route_sources, route_test_steps
from opensvc_hb.admin.cluster.setup_draft import SetupDraft, write_step
from opensvc_hb.admin.cluster.timeout import propose_timeout
from opensvc_hb.admin.cluster.wanted import (
    SetupOptions,
    SetupQuestions,
    cluster_spec,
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
from opensvc_hb.admin.cluster.witness import plan_witness
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.firewall import Opening, Purpose
from opensvc_hb.admin.nodes.login import Login, Place, user_of
from opensvc_hb.admin.plan import On, Plan, Step, approve, mark_finished, run_plan
from opensvc_hb.admin.ports import opening_steps
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.adapters.installed_loader import agents_loader
from opensvc_hb.agent.config.values import has_heartbeat
from opensvc_hb.agent.support import remote
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.links.wire import keyring
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import printable


class Setup:
    """One run of the command. At first its session has only this node."""

    def __init__(
        self,
        session: Session,
        options: SetupOptions,
        questions: SetupQuestions,
        open_login: Callable[[str], Login] = Login,  # the way to a witness
    ) -> None:
        self._draft = SetupDraft(session, options, open_login)
        self._session = session
        self._facts = self._draft.facts
        self._questions = questions
        self._report = session.report
        self._has_failed_check = False
        self._are_links_up: bool | None = None  # None until the command has waited for them

    def execute(self, host: str) -> ExitCode:
        """Find what each node lacks, show it, and set it up; ssh knows the other node as `host`."""
        session = self._session
        if user_of(host) is None and Place.parse(host).port is not None:
            raise WrongInvocation(
                f"setup: later commands use root's own ssh, which would not know the port of {host}: "
                "write Port into /root/.ssh/config on each node, or name a user with sudo as USER@HOST:PORT"
            )
        with_disks = session.operator.is_interactive and not self._draft.options.has_guard
        own = self._draft.discover(session.node, with_disks)
        peer = self._draft.discover(host, with_disks)
        if own == peer:
            raise Refused(f"{host} says that it is {own}, as this node is: each needs a name of its own")
        is_new_cluster = not any("monitor" in self._facts[node].files for node in (own, peer))
        if is_new_cluster:
            steps = NewCluster(self._draft, self._questions).steps(own, peer)
        else:
            steps = ExistingCluster(self._draft).steps(own, peer)
        user = user_of(host)
        if user is not None:
            steps = [*login_steps(session, user, self._facts, self._draft.monitor), *steps]
        elif remote.login_file(peer) is None:
            self._warn_of_passing_names()
            self._warn_of_failing_logins(host)
        steps = [*node_port_steps(session, self._facts, self._draft.monitor), *steps]
        stopped_nodes = [node for node in (peer, own) if not self._facts[node].runs]
        nodes_to_start = [node for node in stopped_nodes if self._facts[node].can_start]
        if steps or nodes_to_start:
            steps += self._last_steps(own, peer, nodes_to_start, is_new_cluster)
            if not approve(
                session, steps, "Do that?", "all nodes would take these files; nothing was written"
            ):
                return ExitCode.DONE
            witness = ["--witness", self._draft.options.witness] if self._draft.options.witness else []
            command = ["setup", host, *witness, *self._draft.options.settings_words]
            run_plan(session, Plan(command, [peer], steps))
        else:
            mark_finished(session, "setup", peer)
            self._report(f"{own} and {peer} are set up already: nothing was changed")
        if stopped_nodes != nodes_to_start:
            manual_nodes = " and ".join(sorted(set(stopped_nodes) - set(nodes_to_start)))
            self._report(f"now start the daemon on {manual_nodes}: hbmgr daemon")
        elif self._hear_each_other(own, peer):
            self._report(f"{own} and {peer} hear each other on every link. {self._draft.next_hint}")
        else:
            return ExitCode.FAILED
        if is_new_cluster:
            self._report("To get alarms by chat, phone or mail: hbmgr notify set")
        return ExitCode.FAILED if is_new_cluster and self._has_failed_check else ExitCode.DONE

    def _warn_of_passing_names(self) -> None:
        """Root's ssh finds the other nodes by their names. A login with sudo has their addresses."""
        for node, facts in self._facts.items():
            names = [other for other in self._facts if other != node and other in facts.names_until_boot]
            if names:
                self._report(
                    f"warning: at the next boot of {node}, cloud-init removes {' and '.join(names)} from "
                    "/etc/hosts, and add and sync then fail: also write the line into the template that "
                    "the head of that file names"
                )

    def _warn_of_failing_logins(self, host: str) -> None:
        """This command needs only the way to `host`. Copies start on the node that runs their service."""
        for node, other in permutations(self._facts, 2):
            if (node, other) == (self._session.node, host):
                continue
            try:
                remedy = self._session.nodes.send(node, try_login(other))
            except Refused:
                remedy = f"see whether this works for root: ssh {other} true"
                self._report(f"warning: the login of {node} to {other} is untested: on {node}, {remedy}")
                continue
            if remedy is not None:
                problem = f"{node} cannot log in to {other}, so its copies and hbmgr sync would fail"
                self._report(f"warning: {problem}. For root on {node}: {printable(remedy)}")

    def _last_steps(
        self, own: str, peer: str, nodes_to_start: Sequence[str], is_new_cluster: bool
    ) -> list[Step]:
        """Return the starts and the check. If services exist, a check before the start finds no spare."""
        starts = [
            Step(f"start the daemon on {node}", On(node, start_daemon()), is_final=True)
            for node in nodes_to_start
        ]
        text = f"check {own} and {peer}"
        if is_new_cluster:
            return [Step(text, lambda _session: self._check_nodes(own, peer)), *starts]
        check = Step(text, lambda _session: self._name_remaining_work(own, peer))
        if not self._will_have_daemons(own, peer):
            return [*starts, check, *self._draft.fills]  # a fill cannot be undone, so it comes last
        return [*self._draft.stops, *starts, *self._draft.fills, check]

    def _will_have_daemons(self, *nodes: str) -> bool:
        return all(self._facts[node].runs or self._facts[node].can_start for node in nodes)

    def _name_remaining_work(self, own: str, peer: str) -> None:
        """A new or replaced node may lack applications and replicas. That is no failure of this command."""
        if self._will_have_daemons(own, peer):
            self._hear_each_other(own, peer)
        self._check_nodes(own, peer)
        if self._has_failed_check:
            self._report("A takeover still needs what hbmgr check has named above.")

    def _check_nodes(self, *nodes: str) -> None:
        for node in nodes:
            reply = self._session.nodes.send(node, run_check())
            if not reply.is_right:
                self._has_failed_check = True
            if reply.text:
                self._report(f"{node}# hbmgr check\n{reply.text.rstrip()}")

    def _hear_each_other(self, own_node: str, peer: str) -> bool:
        if self._are_links_up is None:
            self._are_links_up = await_links(self._session, self._facts[own_node], self._facts[peer])
        return self._are_links_up


def node_port_steps(session: Session, nodes: Mapping[str, SetupFacts], monitor: str) -> list[Step]:
    steps = []
    for node, facts in nodes.items():
        if facts.firewall is None:
            continue
        heartbeats = list(_heartbeat_openings(session, facts, nodes, monitor))
        # Each copy and each command logs in, so a few services would exceed the limit.
        limited_ports = sorted(set(facts.ssh_ports).intersection(facts.firewall.limited_ports))
        logins = [Opening(Purpose.SSH, port, each.source) for port in limited_ports for each in heartbeats]
        steps += opening_steps(node, facts.firewall, [*heartbeats, *logins])
    return steps


def _heartbeat_openings(
    session: Session, listener: SetupFacts, nodes: Mapping[str, SetupFacts], monitor: str
) -> Iterator[Opening]:
    for node, sender in nodes.items():
        sources = {} if node == listener.node else route_sources(session, sender, listener)
        for link in links_in(monitor):
            if link.node == node and link.type.is_unicast and link.address in sources:
                yield Opening(Purpose.HEARTBEATS, link.port, sources[link.address].address)


def _heartbeat_services(root: Root, node: str) -> Iterator[str]:
    loader = agents_loader(root, node)
    for svcname in loader.svcnames():
        with contextlib.suppress(HbError):  # the check of the nodes reports that file
            if has_heartbeat(loader.read_config(svcname)):
                yield svcname


class NewCluster:
    """The questions and proposals for a new cluster."""

    def __init__(self, draft: SetupDraft, questions: SetupQuestions) -> None:
        self._draft = draft
        self._session = draft.session
        self._facts = draft.facts
        self._report = draft.session.report
        operator = draft.session.operator
        self._questions = questions if operator.is_interactive else None
        self._confirm = operator.confirm if operator.is_interactive else None

    def steps(self, own_node: str, peer_node: str) -> list[Step]:
        waiting = ",".join(_heartbeat_services(self._session.root, own_node))
        if waiting:
            self._draft.next_hint = f"Next, the services: hbmgr on {waiting}"
        own = self._facts[own_node]
        peer = self._facts[peer_node]
        networks = heartbeat_nets(
            self._session, own, peer, split_interfaces(self._draft.options.networks or "")
        )
        cluster, new_files = cluster_spec(self._draft.options, own, peer, self._questions, networks)
        steps = route_test_steps(own, peer, cluster.networks)
        if cluster.witness:
            self._draft.options = self._draft.options._replace(witness=cluster.witness)
            witness = plan_witness(self._session, self._draft.open_login(cluster.witness), (own, peer))
            cluster = cluster._replace(etcd=witness.etcd)
            new_files += witness.files
            steps += witness.steps
        cluster = self._with_watchdog(self._with_timeout(cluster))
        if cluster.uses_watchdog:
            steps += softdog_steps((own, peer))
        cluster_key = own.files.get("key") or peer.files.get("key") or keyring.render(keyring.generate())
        new_files = [*new_files, File("key", cluster_key, SECRET_MODE), *cluster_files(cluster)]
        if cluster.disk:
            verify_shared_disk(self._session, cluster.disk, own_node, peer_node)
        missing_files = {node: self._draft.missing_files(node, new_files) for node in (peer_node, own_node)}
        warnings = judge_files(self._session, missing_files, queries_etcd=not cluster.witness)
        self._draft.show(new_files, ("nodes", "monitor", "conf.d"), warnings)
        self._draft.monitor = new_files[-1].text
        if cluster.witness:
            steps.append(witness_test(missing_files))
        return [*steps, *(write_step(self._facts[node], files) for node, files in missing_files.items())]

    def _with_watchdog(self, cluster: WantedCluster) -> WantedCluster:
        nodes = (self._facts[cluster.here], self._facts[cluster.there])
        if not self._draft.options.watchdog:
            return offer_watchdog(cluster, nodes, self._report, self._confirm)
        require_watchdog(nodes, cluster.has_lease)
        require_fitting_timeout(nodes, self._draft.options.timeout)
        self._report(describe_watchdogs(nodes))
        return with_watchdog(cluster, nodes)

    def _with_timeout(self, cluster: WantedCluster) -> WantedCluster:
        if self._draft.options.timeout is not None:
            return cluster
        nodes = sorted((cluster.here, cluster.there))
        virtual_nodes = [node for node in nodes if self._facts[node].is_virtual]
        return propose_timeout(cluster, virtual_nodes, self._report, self._confirm)

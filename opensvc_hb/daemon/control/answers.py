"""The requests of the control socket, and their answers.

Queries are answered from the state that the event loop published last. An operator's order goes into the
event loop's inbox, and is answered when the core replies.

Runs in: threads of the control socket, one at a time.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from opensvc_hb.core.commands.target_commands import is_new
from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.effects import Journal, Reply
from opensvc_hb.core.model.instance import Instance, Purpose
from opensvc_hb.core.model.journal_entry import DONE_AT_ONCE, FIRST_COPY, Facts
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.states import FAILED, UP, State, Verb
from opensvc_hb.core.queries.data_copies import epochs_by_node
from opensvc_hb.core.queries.groups import running_group
from opensvc_hb.core.queries.newest_data import has_newest_data
from opensvc_hb.core.queries.ranking import choose_round_trip
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.core.reporting.agent_json import monitored_document
from opensvc_hb.core.services.failed_start import has_other_node
from opensvc_hb.core.services.resource_monitor import FROZEN_BY_MONITOR
from opensvc_hb.core.storage.replica import DRBD_EXIT_STATUS, write_permit
from opensvc_hb.core.storage.reservations import may_reserve_in_place, must_lock_out, runs_here
from opensvc_hb.daemon.access.connection import PeerCredentials, error_answer
from opensvc_hb.daemon.access.page_orders import PAGE_REQUEST, Button, PageOrder
from opensvc_hb.daemon.access.rights import ROOT_ONLY, AccessRights
from opensvc_hb.daemon.advice.heartbeat_lines import down_link_names
from opensvc_hb.daemon.advice.instance_warnings import may_run_on, peers_with_resources
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.peers import openha_peer_alarms
from opensvc_hb.daemon.alarms.replicas import recovery_commands
from opensvc_hb.daemon.alarms.service_files import compare_peer_files
from opensvc_hb.daemon.configuration.composing import Loaded
from opensvc_hb.daemon.control.documents import instance_document, shown_state, status_document
from opensvc_hb.daemon.control.heartbeat_status import HeartbeatStatus, heartbeat_status
from opensvc_hb.daemon.control.outcomes import OpenOrder
from opensvc_hb.daemon.inbox import Inbox, JournalFlushDue, OperatorRequest
from opensvc_hb.daemon.journal.format import format_wall_time
from opensvc_hb.daemon.verdict.cluster import ClusterVerdict
from opensvc_hb.daemon.verdict.records import Evidence
from opensvc_hb.daemon.watchers.status_cache import CachedStatus
from opensvc_hb.errors import ExitCode
from opensvc_hb.links.manager import LinkCounters
from opensvc_hb.node.status_types import NodeStatus, Origin, runs_on
from opensvc_hb.parsing.printable import first_of, printable
from opensvc_hb.parsing.times import status_times

JOURNAL_REQUEST = "journal"  # a reader sends this first; the answer means that all entries are written

# The commands that could start a service here while it runs on a peer whose heartbeats we cannot decode.
_STARTING_VERBS = frozenset({Verb.UNFREEZE, Verb.START, Verb.ON})

NAMES_MAX = 10_000  # the maximum length of a list in a request
NAMES_SHOWN_MAX = 20
NAME_MAX = 100

ReplyTo = Callable[[Mapping[str, object]], None]


@dataclass(frozen=True)
class Sources:
    """Where answers come from; every call returns a frozen value at once."""

    state: Callable[[], NodeState | None]  # the state published last, None before the first
    counters: Callable[[], Mapping[str, LinkCounters]]
    problems: Callable[[], DaemonProblems]
    statuses: Callable[[], Mapping[str, CachedStatus]]
    clock: Callable[[], float]
    # Requests a reload of the configuration. Arguments: a callback for the result; True to force it even if
    # protection is lost; the names of removed services.
    reload: Callable[[Callable[[Loaded], None], bool, tuple[str, ...]], None]
    # tells whether a service's file has changed since the last reload
    config_outdated: Callable[[], bool] = lambda: False
    are_services_listed: Callable[[], bool] = lambda: True  # tells whether the agent has listed the services
    # returns when a service last ran on another node, in seconds since 1970; None: never
    ran_elsewhere_at: Callable[[str], float | None] = lambda _name: None
    origins: Callable[[], Mapping[str, Origin | None]] = dict  # returns where each local service came from
    probe_next: Callable[[str], None] = lambda _svcname: None  # requests a status check of a service
    compare: Callable[[ReplyTo], None] | None = None  # compares the nodes anew; None if nothing can
    evidence: Callable[[NodeState], Evidence] = lambda _state: Evidence()
    last_verdict: Callable[[], ClusterVerdict | None] = lambda: None  # the verdict that was made last
    acknowledge: Callable[[], None] = lambda: None  # ends the alarms about past events
    # writes a run time to this node's disk; the callback gets the error, or ""
    rejoin: Callable[[int, Callable[[str], None]], None] = lambda _run_time_s, on_done: on_done("")
    write_journal: Callable[[Journal], None] = lambda _entry: None
    # rewrites the commands suggested in an answer so that they suit this node's OpenSVC agent
    adapt_commands: Callable[[Mapping[str, Any]], Mapping[str, Any]] = lambda answer: answer


def full_status(sources: Sources, state: NodeState) -> NodeStatus:
    status_doc = status_document(
        state, sources.counters(), sources.problems(), sources.clock(), sources.evidence(state)
    )
    for name, service in status_doc["services"].items():
        if status_doc["node"] in runs_on(service):
            service["instances"][status_doc["node"]]["origin"] = sources.origins().get(name)
    if state.config.has_copies:
        _add_copy_ages(status_doc, state, sources.statuses())
    return status_doc


def _wanted_names(state: NodeState, request: Mapping[str, object]) -> list[str]:
    """Return the instances that a request lists under `services`; all without that key."""
    wanted = request.get("services")
    if not isinstance(wanted, list):
        return list(state.instances)
    names = (state.config.name_by_alias.get(str(name), "") for name in wanted)
    return [name for name in names if name in state.instances]


def _copy_facts(state: NodeState, name: str) -> dict[str, Any]:
    """Return what the status of a [sync#N] needs. A status asks for all instances at once."""
    service = state.config.services[name]
    if not service.copy_limit_s:
        return {}
    return {
        "nodes": {node: shown_state(state, state.instances[name], node).name for node in service.nodes},
        "slot_epochs": {
            node: peer.found_table[name].epoch
            for node, peer in state.peers.items()
            if name in peer.found_table
        },
    }


def _add_copy_ages(status_doc: NodeStatus, state: NodeState, statuses: Mapping[str, CachedStatus]) -> None:
    """The node with the newest data knows the copies of all spare nodes, and any other node only its own."""
    own_node = status_doc["node"]
    for name, service in status_doc["services"].items():
        status = statuses.get(service["service"])
        copied_at = {} if status is None else status.status.copied_at or {}
        is_source = own_node in runs_on(service) or (name in state.instances and has_newest_data(state, name))
        for node, moment in copied_at.items():
            if (node != own_node) if is_source else (node == own_node):
                age_s = None if moment is None else round(max(0.0, time.time() - moment), 1)
                service["copy_age_s"][node] = age_s


class _Refused(Exception):
    """The request is refused, and the client is told why."""

    def __init__(self, exit_code: ExitCode, reason: str) -> None:
        super().__init__(reason)
        self.code = exit_code


class RequestHandler:
    """The handler of the control server."""

    def __init__(self, inbox: Inbox, sources: Sources, rights: AccessRights = ROOT_ONLY) -> None:
        self._inbox = inbox
        self._sources = sources
        self._rights = rights
        self._ids = itertools.count(1)

    def use(self, access_rights: AccessRights) -> None:
        """Apply these access rights from now on, including to open connections."""
        self._rights = access_rights

    def handle(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        if client.uid == 0 and isinstance(request.get("who"), str):
            client = replace(client, acts_for=printable(str(request["who"]), NAME_MAX))
        try:
            self._answer(request, client, lambda answer: reply(self._sources.adapt_commands(answer)))
        except _Refused as refusal:
            reply(error_answer(refusal.code, str(refusal)))

    def _answer(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        if not self._rights.may_read(client):
            refusal = f"{client.name} may not ask any more: control_group (hb.conf)"
            raise _Refused(ExitCode.REFUSED, refusal)
        for name, value in request.items():
            if isinstance(value, list) and len(value) > NAMES_MAX:
                refusal = f"{printable(name, NAME_MAX)}: {len(value)} of them, at most {NAMES_MAX} are taken"
                raise _Refused(ExitCode.USAGE, refusal)
        req_type = str(request.get("request", ""))
        if req_type in _COMMANDS:
            if not self._rights.may_command(client):
                refusal = (
                    f"{client.name} may read the status, but orders are for root and control_admin_group "
                    "(hb.conf): put sudo before the command"
                )
                raise _Refused(ExitCode.REFUSED, refusal)
            _COMMANDS[req_type](self, request, client, reply)
        elif req_type == PAGE_REQUEST:
            self._page_order(request, client, reply)
        elif req_type in _QUERY_HANDLERS:
            reply(_QUERY_HANDLERS[req_type](self, self._state(), request))
        elif req_type == "compare":
            if self._sources.compare is None:
                raise _Refused(ExitCode.FAILED, "this daemon cannot compare the nodes")
            if request.get("wait") is False:
                self._sources.compare(lambda _findings: None)
                reply({"ok": True})
            else:
                self._sources.compare(reply)
        elif req_type == JOURNAL_REQUEST:
            self._inbox.put(JournalFlushDue(lambda: reply({"ok": True})))
        else:
            others = ("compare", JOURNAL_REQUEST, PAGE_REQUEST)
            known_requests = ", ".join(sorted([*_QUERY_HANDLERS, *_COMMANDS, *others]))
            raise _Refused(ExitCode.USAGE, f"unknown request '{printable(req_type)}' (have {known_requests})")

    def _state(self) -> NodeState:
        state = self._sources.state()
        if state is None:
            raise _Refused(ExitCode.TIMED_OUT, "the daemon is starting")
        return state

    # -- queries -------------------------------------------------------------------------

    def _status(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        return {"ok": True, "status": full_status(self._sources, state)}

    def _query_instances(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "instances", "services": [..]}`; without `services`, for all services."""
        return {"ok": True, "instances": self._instance_documents(state, _wanted_names(state, request))}

    def _heartbeats(self, state: NodeState, names: Iterable[str]) -> dict[str, HeartbeatStatus]:
        # Each start asks for its instance, so a new verdict for each request would slow a takeover down.
        verdict = self._sources.last_verdict()
        verdicts = verdict.services if verdict else {}
        links_down = down_link_names(state)
        edited = {it.service for it in (verdict.findings if verdict else ()) if it.subject == "unapplied"}
        heartbeats = {}
        for name in names:
            is_edited = state.config.services[name].svcname in edited or name in edited
            heartbeats[name] = heartbeat_status(state, name, verdicts.get(name), links_down, is_edited)
        return heartbeats

    def _instance_documents(self, state: NodeState, names: Iterable[str]) -> dict[str, dict[str, Any]]:
        return {
            name: {
                **instance_document(state, state.instances[name], heartbeat),
                "epochs": epochs_by_node(state, name),
                **_copy_facts(state, name),
            }
            for name, heartbeat in self._heartbeats(state, names).items()
        }

    def _query_instance(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        try:
            instance = _instance_named(state, request)
        except _Refused as refusal:  # a peer may run a service whose file this daemon has not accepted
            up_on = self._up_on(state, str(request.get("service")))
            return {**error_answer(refusal.code, str(refusal)), "up_on": up_on}
        service = state.config.services[instance.service]
        nodes = {node: shown_state(state, instance, node).name for node in service.nodes}
        allowed_nodes = list(may_run_on(state, instance))
        # Whether a stop that runs now is an operator's. Without an action of ours, somebody calls the agent.
        by_operator = instance.state in FAILED
        if instance.action is not None:
            by_operator = instance.action.purpose in (Purpose.OPERATOR, Purpose.TARGET)
        is_last_start = instance.state is State.STARTING and not has_other_node(state, instance.service)
        return {
            "ok": True,
            "nodes": nodes,
            "may_run_on": allowed_nodes,
            "up_on": self._up_on(state, instance.service),
            "by_operator": by_operator,
            "starts_on_last_node": is_last_start,
            **self._instance_documents(state, [instance.service])[instance.service],
        }

    def _up_on(self, state: NodeState, name: str) -> list[str]:
        """Return the peers that have resources of a service up. Only an alarm tells of a part of them."""
        nodes = set(peers_with_resources(state, name))
        verdict = self._sources.last_verdict()
        for finding in verdict.findings if verdict else ():
            if finding.id == "up-though-stopped" and finding.service == name:
                nodes.add(finding.node)
        return sorted(nodes - {state.config.node})

    def _query_round_trip(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "round-trip", "service": S, "from": NODE}`: where could a drill take it?"""
        source = printable(str(request.get("from")), NAME_MAX)
        group = running_group(state, _instance_named(state, request).service, source)
        choice = choose_round_trip(state, group, source)
        return {"ok": True, "node": choice.node, "why_not": choice.why_not, "group": list(group)}

    def _query_last_run(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "ran", "service": S}`; see `Sources.ran_elsewhere_at`."""
        name = state.config.name_by_alias.get(str(request.get("service", "")))
        return {"ok": True, "elsewhere_until": None if name is None else self._sources.ran_elsewhere_at(name)}

    def _query_run_times(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "run-times"}`: the run time on our disk, and the highest known of each node."""
        remembered_s = {node: peer.run_time_s for node, peer in state.peers.items()}
        remembered_s[state.config.node] = state.run_time.announced_s
        return {
            "ok": True,
            "own_s": state.run_time.own_s,
            "remembered_s": remembered_s,
            "is_restored": state.run_time.is_restored,
        }

    def _query_statuses(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer with the cached statuses as the agents' JSON, each with the present [hb#N]."""
        heartbeats = self._heartbeats(state, _wanted_names(state, request))
        services = {}
        for svcname, cached in self._sources.statuses().items():
            heartbeat = heartbeats.get(cached.report.service)
            if heartbeat is None and "services" in request:
                continue
            status = cached.status if heartbeat is None else heartbeat.put_into(cached.status)
            age_s = max(0.0, self._sources.clock() - cached.began_at)
            document = {**monitored_document(status), **status_times(time.time() - age_s)}
            services[svcname] = {"age_s": round(age_s, 3), "status": document}
        return {"ok": True, "services": services}

    def _query_replica(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "replica", "resource": R}`: may this DRBD disk be written without its peer?

        `exit_status` is the exit status for the `fence-peer` handler; None means "not known yet, ask again".
        Without a resource, `ways_out` lists the recovery commands for disks with a split brain.
        """
        resource = str(request.get("resource", ""))
        if not resource:
            return {"ok": True, "ways_out": recovery_commands(state)}
        for name, service in state.config.services.items():
            if resource in service.replicates and name in state.instances:
                write_verdict = write_permit(state, name, self._sources.clock())
                exit_status = DRBD_EXIT_STATUS.get(write_verdict)
                return {"ok": True, "service": name, "proof": write_verdict.value, "status": exit_status}
        refusal = f"{printable(resource, NAME_MAX)}: no service here has a disk of this name ([disk#N] res)"
        raise _Refused(ExitCode.NOT_RUNNING, refusal)

    def _query_reservation(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "reservation", "service": S}`: may its disks be reserved, or released?"""
        instance = _instance_named(state, request)
        may_reserve = may_reserve_in_place(state, instance, self._sources.clock())
        locks_out = must_lock_out(state, instance)
        return {
            "ok": True,
            "runs_here": runs_here(instance),
            "may_reserve": may_reserve,
            "locks_out": locks_out,
        }

    def _query_untried(self, state: NodeState, request: Mapping[str, object]) -> dict[str, Any]:
        """Answer `{"request": "untried", "services": [S...] or null}`: what must a first start do?"""
        wanted = request.get("services")
        first_nodes = {}
        new_services = []
        running = []
        unsent = []
        for name, instance in state.instances.items():
            service = state.config.services[name]
            if isinstance(wanted, list) and name not in wanted and service.svcname not in wanted:
                continue
            if service.awaits_trial and not instance.highest_epoch:
                first_nodes[service.svcname] = service.nodes[0]
            if is_new(instance, state.peers.values()):
                new_services.append(service.svcname)
            if nodes_in(state, name, UP):
                running.append(service.svcname)
            if not {"other", "none"}.isdisjoint(compare_peer_files(state, instance).values()):
                unsent.append(service.svcname)
        lists = {"new": new_services, "running": running, "unsent": unsent}
        return {"ok": True, "node": state.config.node, "first_nodes": first_nodes, **lists}

    # -- commands that change something --------------------------------------------------

    def _page_order(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle a button of `hbmgr web`. Only the request that this daemon writes for it is carried out."""
        if not self._rights.may_give_page_orders(client):
            refusal = f"{client.name} may only read; for a page that acts: hbmgr web enable --buttons"
            raise _Refused(ExitCode.REFUSED, refusal)
        order = PageOrder.of_fields(request)
        if order.button is Button.UNFREEZE:
            freeze = _instance_named(self._state(), request).freeze
            if freeze is not None and freeze.who != FROZEN_BY_MONITOR:
                raise _Refused(ExitCode.REFUSED, f"this freeze needs a shell: hbmgr unfreeze {order.service}")
        command = order.as_command()
        _COMMANDS[str(command["request"])](self, command, replace(client, acts_for=order.origin), reply)

    def _command(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "command", "verb": V, "services": [..] | null for all, ...}`.

        Optional keys: "force", "reason", "wait", "consent", and "to", the target node of a switch. Unless
        "wait" is false, the answer is sent when the command has finished.
        """
        state = self._state()
        try:
            verb = Verb(str(request.get("verb", "")))
        except ValueError:
            known_verbs = ", ".join(verb.value for verb in Verb)
            verb_text = printable(str(request.get("verb")))
            raise _Refused(ExitCode.USAGE, f"unknown verb '{verb_text}' (have {known_verbs})") from None
        raw_names = request.get("services")
        if raw_names is not None and not isinstance(raw_names, list):
            raise _Refused(ExitCode.USAGE, "services: a list of names, or null for all")
        alarm_input = AlarmInput(state, self._sources.clock(), counters=self._sources.counters())
        openha_alarms = [alarm.line for alarm in openha_peer_alarms(alarm_input)]
        if openha_alarms and verb in _STARTING_VERBS and not request.get("force"):
            raise _Refused(ExitCode.REFUSED, f"{verb.value}: {'; '.join(openha_alarms)}")
        names = sorted(state.instances) if raw_names is None else list(dict.fromkeys(map(str, raw_names)))

        def submit_for(config: Config) -> None:
            self._submit_command(verb, names, config, request, client, reply)

        unknown_names = set(names) - state.config.name_by_alias.keys()
        if unknown_names and self._sources.config_outdated():  # the service's file may have just been created
            self._sources.reload(lambda loaded_config: submit_for(loaded_config.config), False, ())
        else:
            submit_for(state.config)

    def _submit_command(
        self,
        verb: Verb,
        names: Sequence[str],
        config: Config,
        request: Mapping[str, object],
        client: PeerCredentials,
        reply: ReplyTo,
    ) -> None:
        """Pass a command for the named services to the core. May also run in the configuration thread."""
        hb_name_by_alias = config.name_by_alias
        unknown_names = [name for name in names if name not in hb_name_by_alias]
        if (unknown_names or not names) and not self._sources.are_services_listed():
            problem = "the agent has not listed this node's services, so nothing was done; see: hbmgr status"
            reply(error_answer(ExitCode.UNKNOWN, problem))
            return
        if unknown_names and len(names) > 1:
            known_names_text = abbreviate_names(sorted(config.services)) or "none"
            problem = f"no such service on this node (have {known_names_text}): nothing was done"
            reply(error_answer(ExitCode.NOT_RUNNING, f"{abbreviate_names(unknown_names)}: {problem}"))
            return
        reply_collector = _Collector(len(names), reply)
        if not names:
            reply_collector.close()
        requests = []
        wall = format_wall_time()  # the history knows an order by this time
        for name in names:
            event = ev.CommandGiven(
                command_id=next(self._ids),
                service=hb_name_by_alias.get(name) or printable(name, NAME_MAX),
                verb=verb,
                force=bool(request.get("force")),
                who=client.name,
                reason=printable(str(request.get("reason") or "")),
                wall=wall,
                waits=request.get("wait") is not False,
                to=printable(str(request.get("to") or "")).lower(),
                gives_consent=request.get("consent") is not False,
            )
            order = OpenOrder(
                self._sources.write_journal, f"{verb.value} by {client.name}", wall, event.service
            )
            on_reply = order.ending_before(reply_collector.add) if event.waits else reply_collector.add
            requests.append(OperatorRequest(event, on_reply))
        self._inbox.put(*requests)

    def _first_copy_ended(
        self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo
    ) -> None:
        """Handle `{"request": "first-copy-ended", "service": S}`. Only the history needs that moment."""
        instance = _instance_named(self._state(), request)
        text = "the first copy has ended; the service has served until now"
        self._sources.write_journal(Journal(instance.service, FIRST_COPY, "", text, ""))
        reply({"ok": True})

    def _restart_begins(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "restart-begins", "service": S, "reason": TEXT}`, for the history."""
        name = _instance_named(self._state(), request).service
        reason = printable(str(request.get("reason") or ""))
        self._sources.write_journal(Journal(name, "operator", "", f"restart by {client.name}", reason))
        reply({"ok": True})

    def _changed(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "changed", "service": S}`: an installed agent has acted on the service.

        The optional key "overruled" names an action that a person has forced after our driver's refusal.
        """
        state = self._state()
        if request.get("overruled"):
            action_text = printable(f"{request['overruled']} of {request.get('service')}", NAME_MAX)
            self._journal_command(f"the refusal to {action_text} was overruled", client)
        self._sources.probe_next(state.config.services[_instance_named(state, request).service].svcname)
        reply({"ok": True})

    def _on_reserved(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "reserved", "service": S, "reason": TEXT}`, which only writes the history."""
        name = _instance_named(self._state(), request).service
        self._inbox.put(ev.DisksReserved(name, printable(str(request.get("reason") or ""))))
        reply({"ok": True})

    def _confirm_dead(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        event = ev.PeerConfirmedDead(
            next(self._ids),
            printable(str(request.get("node", "")).lower()),
            client.name,
            printable(str(request.get("reason") or "")),
            force=request.get("force") is True,
        )
        self._inbox.put(OperatorRequest(event, _Collector(1, reply).add))

    def _handle_standby(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "standby" | "online"}`. Optional keys: "node", "force" and "reason"."""
        node = printable(str(request.get("node") or self._state().config.node).lower(), NAME_MAX)
        stage = Stage.FORCED if request.get("force") is True else Stage.ENTERING
        texts = client.name, format_wall_time(), printable(str(request.get("reason") or ""))
        order = StandbyOrder(node, 0, stage if request["request"] == "standby" else Stage.ONLINE, "", *texts)
        event = ev.StandbyGiven(next(self._ids), order)
        text = f"{request['request']} of {node} by {client.name}"
        open_order = OpenOrder(self._sources.write_journal, text, order.wall)
        self._inbox.put(OperatorRequest(event, open_order.ending_before(_Collector(1, reply).add)))

    def _handle_rejoin(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "rejoin"}`: the files and data of this restored node count again."""
        run_time = self._state().run_time
        if not run_time.is_restored:
            reply({"ok": True})
            return
        reply = self._journal_order("rejoin", client, reply)
        self._sources.rejoin(
            run_time.remembered_s,
            lambda error: reply(error_answer(ExitCode.FAILED, error) if error else {"ok": True}),
        )

    def _handle_leave(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        reply = self._journal_order("leave", client, reply)
        kind = ev.StopKind.TRY_LEAVE if request.get("may_stay") is True else ev.StopKind.LEAVE
        event = ev.DaemonStopping(kind, next(self._ids))
        self._inbox.put(OperatorRequest(event, _Collector(1, reply).add))

    def _handle_reload(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        force = request.get("force") is True
        reply = self._journal_order("reload --force" if force else "reload", client, reply)
        if request.get("acknowledge") is True:  # other commands reload too, and nobody has read the alarms
            self._sources.acknowledge()
        removed_names = request.get("removed")
        names = tuple(map(str, removed_names)) if isinstance(removed_names, list) else ()
        self._sources.reload(lambda loaded_config: reply(_reload_result(loaded_config)), force, names)

    def _dismiss(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "dismiss"}`: end this node's alarms about past events."""
        self._journal_command("dismiss", client)
        self._sources.acknowledge()
        reply({"ok": True})

    def _on_split_brain(self, request: Mapping[str, object], client: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "split-brain", "resource": R}`: DRBD has detected a split brain."""
        resource = printable(str(request.get("resource", "")), NAME_MAX)
        self._journal_command(
            f"report of a split brain, both replicas of {resource} were written to,", client
        )
        reply({"ok": True})

    def _journal_command(
        self, command_text: str, client: PeerCredentials, facts: Facts = DONE_AT_ONCE
    ) -> None:
        """Record who gave a command of which the core learns no user."""
        text = f"{command_text} by {client.name}"
        self._sources.write_journal(Journal("", "operator", "", text, "", facts=facts))

    def _journal_order(self, command_text: str, client: PeerCredentials, reply: ReplyTo) -> ReplyTo:
        """Record a command that may fail; return the function that records and sends its answer."""
        order = OpenOrder(self._sources.write_journal, f"{command_text} by {client.name}", format_wall_time())
        self._journal_command(command_text, client, Facts(order=order.wall))

        def on_answer(answer: Mapping[str, Any]) -> None:
            order.end(ExitCode(answer.get("code", ExitCode.DONE)), answer.get("error", ""))
            reply(answer)

        return on_answer


class _Collector:
    """Joins the replies of one request into one answer. `add` runs only in the event loop."""

    def __init__(self, expected_count: int, reply: ReplyTo) -> None:
        self._expected_count = expected_count
        self._reply = reply
        self._replies: list[Reply] = []

    def add(self, answer: Reply) -> None:
        """Record one service's reply; the last one sends the answer."""
        self._replies.append(answer)
        if len(self._replies) == self._expected_count:
            self.close()

    def close(self) -> None:
        """Send the combined answer: done, partly done, or the highest error code if all failed."""
        text = "\n".join(answer.text for answer in self._replies)
        exit_codes = {answer.code for answer in self._replies}
        errors = exit_codes - {ExitCode.DONE}
        exit_code = ExitCode.PARTLY if errors and errors != exit_codes else max(errors, default=ExitCode.DONE)
        self._reply({"ok": not errors, "code": int(exit_code), "text": text, "error": text if errors else ""})


def _reload_result(loaded: Loaded) -> Mapping[str, object]:
    """Return the result of a reload: what is in force, or the errors."""
    config = loaded.config
    count_text = "1 service" if len(config.services) == 1 else f"{len(config.services)} services"
    summary_text = f"{len(config.links)} links and {count_text} are in force"
    if loaded.needs_restart:
        summary_text += f"; after a restart of the daemon also: {', '.join(loaded.needs_restart)}"
    if not loaded.problems:
        return {"ok": True, "text": f"read again: {summary_text}"}
    outcome_text = "nothing was changed" if loaded.refused else f"the rest was read again: {summary_text}"
    exit_code = ExitCode.REFUSED if loaded.losses else ExitCode.CONFIGURATION
    lines = [finding.line for finding in loaded.problems]
    return {**error_answer(exit_code, "\n".join((*lines, outcome_text))), "applied": not loaded.refused}


_QUERY_HANDLERS: Mapping[str, Callable[[RequestHandler, NodeState, Mapping[str, object]], dict[str, Any]]] = {
    "status": RequestHandler._status,
    "instances": RequestHandler._query_instances,
    "round-trip": RequestHandler._query_round_trip,
    "instance": RequestHandler._query_instance,
    "statuses": RequestHandler._query_statuses,
    "replica": RequestHandler._query_replica,
    "reservation": RequestHandler._query_reservation,
    "untried": RequestHandler._query_untried,
    "run-times": RequestHandler._query_run_times,
    "ran": RequestHandler._query_last_run,
}

_COMMANDS: Mapping[str, Callable[[RequestHandler, Mapping[str, object], PeerCredentials, ReplyTo], None]] = {
    "command": RequestHandler._command,
    "first-copy-ended": RequestHandler._first_copy_ended,
    "restart-begins": RequestHandler._restart_begins,
    "changed": RequestHandler._changed,
    "reserved": RequestHandler._on_reserved,
    "confirm-dead": RequestHandler._confirm_dead,
    "leave": RequestHandler._handle_leave,
    "standby": RequestHandler._handle_standby,
    "online": RequestHandler._handle_standby,
    "rejoin": RequestHandler._handle_rejoin,
    "reload": RequestHandler._handle_reload,
    "dismiss": RequestHandler._dismiss,
    "split-brain": RequestHandler._on_split_brain,
}


def abbreviate_names(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the remaining ones."""
    return first_of([printable(name, NAME_MAX) for name in names], NAMES_SHOWN_MAX)


def _instance_named(state: NodeState, request: Mapping[str, object]) -> Instance:
    """Return this node's instance of the service that a request names."""
    requested_name = str(request.get("service"))
    name = state.config.name_by_alias.get(requested_name)
    if name is None or name not in state.instances:
        raise _Refused(ExitCode.NOT_RUNNING, f"{printable(requested_name)}: no such service here")
    return state.instances[name]

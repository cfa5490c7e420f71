"""The requests of the control socket, and their answers.

Queries are answered from the state that the event loop published last. An operator's order goes into the
event loop's inbox, and is answered when the core replies.

Runs in: threads of the control socket, one at a time.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import Any, Callable, Dict, Iterable, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.core import events as ev
from opensvc_hb.core.config import Service
from opensvc_hb.core.effects import Reply
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.core.replica import EXIT_STATUS, proof
from opensvc_hb.core.states import Avail, ProbeStatus, Verb
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, Notices
from opensvc_hb.daemon.alarms.peers import not_understood
from opensvc_hb.daemon.alarms.replicas import ways_out
from opensvc_hb.daemon.configuration.composing import Loaded
from opensvc_hb.daemon.control.connection import PeerCredentials, refusal
from opensvc_hb.daemon.control.report import (
    instance_document,
    shown_state,
    status_document,
)
from opensvc_hb.daemon.control.rights import ROOT_ALONE, Rights
from opensvc_hb.daemon.inbox import Asked, Inbox, JournalDue
from opensvc_hb.daemon.instance_warnings import may_run_on
from opensvc_hb.daemon.journal import wall_text
from opensvc_hb.daemon.statuses import FreshStatus
from opensvc_hb.errors import ExitCode
from opensvc_hb.links.base import LinkCounters
from opensvc_hb.linux.names import user_name
from opensvc_hb.printable import printable
from opensvc_hb.status_types import NodeStatus

JOURNAL = "journal"  # sent before reading the journal; answered when all entries are written

# Verbs that could start a service here while it runs on a peer whose protocol we cannot read.
_LETS_START = frozenset({Verb.UNFREEZE, Verb.START, Verb.ON})

NAMES_MAX = 10_000  # the longest list in a request
NAMES_SHOWN = 20
NAME_LETTERS = 100

ReplyTo = Callable[[Mapping[str, object]], None]


@dataclass(frozen=True)
class Sources:
    """Where answers come from; every call returns a frozen value at once."""

    state: Callable[[], Optional[NodeState]]  # the state published last, None before the first
    counters: Callable[[], Mapping[str, LinkCounters]]
    notices: Callable[[], Notices]
    fresh: Callable[[], Mapping[str, FreshStatus]]
    clock: Callable[[], float]
    # Requests a reload. Arguments: a callback for the result; True to accept the files even if protection is
    # lost; the services that were removed.
    reload: Callable[[Callable[[Loaded], None], bool, Tuple[str, ...]], None]
    # tells whether a service's file has changed since the last reload
    is_behind: Callable[[], bool] = lambda: False
    # returns when a service last ran on another node, in seconds since 1970; None: never
    ran_elsewhere: Callable[[str], Optional[float]] = lambda _name: None
    look_again: Callable[[str], None] = lambda _svcname: None  # requests a status check of a service
    compare: Callable[[ReplyTo], None] = lambda reply: reply({"ok": True})  # see `Comparisons.refresh`
    # rewrites the commands in an answer for this node's agent
    worded: Callable[[Mapping[str, Any]], Mapping[str, Any]] = lambda answer: answer


def whole_status(sources: Sources, state: NodeState) -> NodeStatus:
    return status_document(state, sources.counters(), sources.notices(), sources.clock())


class _Refused(Exception):
    """The request is refused, and the client is told why."""

    def __init__(self, code: ExitCode, why: str) -> None:
        super().__init__(why)
        self.code = code


class Answers:
    """The handler of the control server."""

    def __init__(self, inbox: Inbox, sources: Sources, rights: Rights = ROOT_ALONE) -> None:
        self._inbox = inbox
        self._sources = sources
        self._rights = rights
        self._numbers = itertools.count(1)

    def use(self, rights: Rights) -> None:
        """Apply these access rights from now on, including to open connections."""
        self._rights = rights

    def handle(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        try:
            self._answer(request, peer, lambda answer: reply(self._sources.worded(answer)))
        except _Refused as refused:
            reply(refusal(refused.code, str(refused)))

    def _answer(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        if not self._rights.may_look(peer):
            why = f"{user_name(peer.uid)} may not ask any more: control_group (hb.conf)"
            raise _Refused(ExitCode.REFUSED, why)
        for name, value in request.items():
            if isinstance(value, list) and len(value) > NAMES_MAX:
                why = f"{printable(name, NAME_LETTERS)}: {len(value)} of them, at most {NAMES_MAX} are taken"
                raise _Refused(ExitCode.USAGE, why)
        word = str(request.get("request", ""))
        if word in _ORDERS:
            if not self._rights.may_act(peer):
                who = user_name(peer.uid)
                why = f"{who} may look, not act: that is for root and control_admin_group (hb.conf)"
                raise _Refused(ExitCode.REFUSED, why)
            _ORDERS[word](self, request, peer, reply)
        elif word in _QUESTIONS:
            reply(_QUESTIONS[word](self, self._state(), request))
        elif word == "compare":
            self._sources.compare(reply)
        elif word == JOURNAL:
            self._inbox.put(JournalDue(lambda: reply({"ok": True})))
        else:
            known = ", ".join(sorted([*_QUESTIONS, *_ORDERS, "compare", JOURNAL]))
            raise _Refused(ExitCode.USAGE, f"unknown request '{printable(word)}' (have {known})")

    def _state(self) -> NodeState:
        state = self._sources.state()
        if state is None:
            raise _Refused(ExitCode.TIMED_OUT, "the daemon is starting")
        return state

    # -- queries -------------------------------------------------------------------------

    def _status(self, state: NodeState, request: Mapping[str, object]) -> Dict[str, Any]:
        return {"ok": True, "status": whole_status(self._sources, state)}

    def _instances(self, state: NodeState, request: Mapping[str, object]) -> Dict[str, Any]:
        """Answer `{"request": "instances", "services": [..]}`; without `services`, for all services."""
        asked = request.get("services")
        names: Iterable[str] = state.instances
        if isinstance(asked, list):
            known = _hb_names(state.config.services)
            names = [known[str(name)] for name in asked if str(name) in known]
        found = {name: state.instances[name] for name in names if name in state.instances}
        return {"ok": True, "instances": {n: instance_document(state, i) for n, i in found.items()}}

    def _instance(self, state: NodeState, request: Mapping[str, object]) -> Dict[str, Any]:
        instance = _instance_named(state, request)
        service = state.config.services[instance.service]
        nodes = {node: shown_state(state, instance, node).name for node in service.nodes}
        places = list(may_run_on(state, instance))
        return {"ok": True, "nodes": nodes, "may_run_on": places, **instance_document(state, instance)}

    def _ran(self, state: NodeState, request: Mapping[str, object]) -> Dict[str, Any]:
        """Answer `{"request": "ran", "service": S}`; see `Sources.ran_elsewhere`."""
        name = _hb_names(state.config.services).get(str(request.get("service", "")))
        return {"ok": True, "elsewhere_until": None if name is None else self._sources.ran_elsewhere(name)}

    def _statuses(self, state: NodeState, request: Mapping[str, object]) -> Dict[str, Any]:
        services = {
            name: {"age_s": round(fresh.age_s, 3), "status": fresh.document}
            for name, fresh in self._sources.fresh().items()
        }
        return {"ok": True, "services": services}

    def _replica(self, state: NodeState, request: Mapping[str, object]) -> Dict[str, Any]:
        """Answer `{"request": "replica", "resource": R}`: may this DRBD disk be written without its peer?

        `status` is the exit status for the `fence-peer` handler; None means "not known yet, ask again".
        Without a resource, `ways_out` lists the recovery commands for disks with a split brain.
        """
        resource = str(request.get("resource", ""))
        if not resource:
            return {"ok": True, "ways_out": ways_out(state)}
        for name, service in state.config.services.items():
            if resource in service.replicates and name in state.instances:
                found = proof(state, name, self._sources.clock())
                status = EXIT_STATUS.get(found)
                return {"ok": True, "service": name, "proof": found.value, "status": status}
        why = f"{printable(resource, NAME_LETTERS)}: no service here has a disk of this name ([disk#N] res)"
        raise _Refused(ExitCode.NOT_RUNNING, why)

    # -- orders --------------------------------------------------------------------------

    def _command(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "command", "verb": V, "services": [..] | null for all, ...}`.

        Optional keys: "force", "reason", "wait", and "to", the target node of a switch. Unless "wait" is
        false, the answer is sent when the command has finished.
        """
        state = self._state()
        try:
            verb = Verb(str(request.get("verb", "")))
        except ValueError:
            known = ", ".join(v.value for v in Verb)
            word = printable(str(request.get("verb")))
            raise _Refused(ExitCode.USAGE, f"unknown verb '{word}' (have {known})") from None
        asked = request.get("services")
        if asked is not None and not isinstance(asked, list):
            raise _Refused(ExitCode.USAGE, "services: a list of names, or null for all")
        sight = AlarmInput(state, self._sources.clock(), counters=self._sources.counters())
        unheard = [alarm.line for alarm in not_understood(sight)]
        if unheard and verb in _LETS_START and not request.get("force"):
            raise _Refused(ExitCode.REFUSED, f"{verb.value}: {'; '.join(unheard)}")
        services = state.config.services
        names = sorted(state.instances) if asked is None else list(dict.fromkeys(map(str, asked)))

        def give(services: Mapping[str, Service]) -> None:
            self._give(verb, names, services, request, peer, reply)

        strangers = set(names) - _hb_names(services).keys()
        if strangers and self._sources.is_behind():  # the service's file may have just been created
            self._sources.reload(lambda loaded: give(loaded.config.services), False, ())
        else:
            give(services)

    def _give(
        self,
        verb: Verb,
        names: Sequence[str],
        services: Mapping[str, Service],
        request: Mapping[str, object],
        peer: PeerCredentials,
        reply: ReplyTo,
    ) -> None:
        """Pass a command for the named services to the core. May also run in the configuration thread."""
        known_names = _hb_names(services)
        strangers = [name for name in names if name not in known_names]
        if strangers and len(names) > 1:
            have = some_of(sorted(services)) or "none"
            what = f"no such service on this node (have {have}): nothing was done"
            reply(refusal(ExitCode.NOT_RUNNING, f"{some_of(strangers)}: {what}"))
            return
        collector = _Collector(len(names), reply)
        if not names:
            collector.close()
        for name in names:
            event = ev.CommandGiven(
                command_id=next(self._numbers),
                service=known_names.get(name) or printable(name, NAME_LETTERS),
                verb=verb,
                force=bool(request.get("force")),
                who=user_name(peer.uid),
                reason=printable(str(request.get("reason") or "")),
                wall=wall_text(),
                waits=request.get("wait") is not False,
                to=printable(str(request.get("to") or "")).lower(),
            )
            self._inbox.put(Asked(event, collector.add))

    def _monitor(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "monitor", "service": S, "avail": A, "resources": [[rid, answer, detail]]}`."""
        # The client has already tried in vain to restart the resources that are down.
        name = _instance_named(self._state(), request).service
        told = request.get("resources")
        try:
            avail = Avail(str(request.get("avail")))
            reports = tuple(
                ev.ResourceReport(printable(str(rid)), ProbeStatus(answer), printable(str(detail)))
                for rid, answer, detail in (told if isinstance(told, list) else ())
            )
        except (ValueError, TypeError) as error:
            why = printable(f"not a report on monitored resources: {error}")
            raise _Refused(ExitCode.USAGE, why) from None
        self._note(f"resources of {name} reported", peer)
        self._inbox.put(ev.ResourcesReported(name, avail, reports, restarts_spent=True))
        reply({"ok": True})

    def _changed(self, request: Mapping[str, object], _peer: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "changed", "service": S}`: an installed agent has acted on the service."""
        state = self._state()
        self._sources.look_again(state.config.services[_instance_named(state, request).service].svcname)
        reply({"ok": True})

    def _confirm_dead(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        event = ev.PeerConfirmedDead(
            next(self._numbers),
            printable(str(request.get("node", "")).lower()),
            user_name(peer.uid),
            printable(str(request.get("reason") or "")),
            force=request.get("force") is True,
        )
        self._inbox.put(Asked(event, _Collector(1, reply).add))

    def _leave(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        self._note("leave", peer)
        kind = ev.StopKind.TRY_LEAVE if request.get("may_stay") is True else ev.StopKind.LEAVE
        self._inbox.put(Asked(ev.DaemonStopping(kind, next(self._numbers)), _Collector(1, reply).add))

    def _reload(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        force = request.get("force") is True
        self._note("reload --force" if force else "reload", peer)
        removed = request.get("removed")
        names = tuple(map(str, removed)) if isinstance(removed, list) else ()
        self._sources.reload(lambda loaded: reply(_read_again(loaded)), force, names)

    def _split_brain(self, request: Mapping[str, object], peer: PeerCredentials, reply: ReplyTo) -> None:
        """Handle `{"request": "split-brain", "resource": R}`: DRBD has detected a split brain."""
        resource = printable(str(request.get("resource", "")), NAME_LETTERS)
        self._note(f"word of a split brain, both copies of {resource} were written to,", peer)
        reply({"ok": True})

    def _note(self, order: str, peer: PeerCredentials) -> None:
        """Record in the journal who gave a command whose own event does not name the user."""
        self._inbox.put(ev.OrderGiven(order, user_name(peer.uid)))


class _Collector:
    """Joins the replies of one request into one answer. `add` runs only in the event loop."""

    def __init__(self, wanted: int, reply: ReplyTo) -> None:
        self._wanted = wanted
        self._reply = reply
        self._got: List[Reply] = []

    def add(self, answer: Reply) -> None:
        """Record one service's reply; the last one sends the answer."""
        self._got.append(answer)
        if len(self._got) == self._wanted:
            self.close()

    def close(self) -> None:
        """Send the combined answer: done, partly done, or the highest error code if all failed."""
        text = "\n".join(answer.text for answer in self._got)
        codes = {answer.code for answer in self._got}
        failed = codes - {ExitCode.DONE}
        code = ExitCode.PARTLY if failed and failed != codes else max(failed, default=ExitCode.DONE)
        self._reply({"ok": not failed, "code": int(code), "text": text, "error": text if failed else ""})


def _read_again(loaded: Loaded) -> Mapping[str, object]:
    """Return the result of a reload: what is in force, or the errors."""
    config = loaded.config
    services = "1 service" if len(config.services) == 1 else f"{len(config.services)} services"
    in_force = f"{len(config.links)} links and {services} are in force"
    if loaded.waiting:
        in_force += f"; after a restart of the daemon also: {', '.join(loaded.waiting)}"
    if not loaded.problems:
        return {"ok": True, "text": f"read again: {in_force}"}
    end = "nothing was changed" if loaded.refused else f"the rest was read again: {in_force}"
    return refusal(
        ExitCode.REFUSED if loaded.lost else ExitCode.CONFIGURATION, "\n".join((*loaded.problems, end))
    )


_QUESTIONS: Mapping[str, Callable[[Answers, NodeState, Mapping[str, object]], Dict[str, Any]]] = {
    "status": Answers._status,
    "instances": Answers._instances,
    "instance": Answers._instance,
    "statuses": Answers._statuses,
    "replica": Answers._replica,
    "ran": Answers._ran,
}

_ORDERS: Mapping[str, Callable[[Answers, Mapping[str, object], PeerCredentials, ReplyTo], None]] = {
    "command": Answers._command,
    "monitor": Answers._monitor,
    "changed": Answers._changed,
    "confirm-dead": Answers._confirm_dead,
    "leave": Answers._leave,
    "reload": Answers._reload,
    "split-brain": Answers._split_brain,
}


def some_of(names: Sequence[str]) -> str:
    """Return the first few names, and the number of the remaining ones."""
    shown = ", ".join(printable(name, NAME_LETTERS) for name in names[:NAMES_SHOWN])
    more = len(names) - NAMES_SHOWN
    return f"{shown} and {more} more" if more > 0 else shown


def _instance_named(state: NodeState, request: Mapping[str, object]) -> Instance:
    """Return this node's instance of the service that a request names."""
    asked = str(request.get("service"))
    name = _hb_names(state.config.services).get(asked)
    if name is None or name not in state.instances:
        raise _Refused(ExitCode.NOT_RUNNING, f"{printable(asked)}: no such service here")
    return state.instances[name]


def _hb_names(services: Mapping[str, Service]) -> Mapping[str, str]:
    """Map each svcname and hb name to the service's hb name; in a conflict the hb name wins."""
    return {
        **{service.svcname: name for name, service in services.items()},
        **{name: name for name in services},
    }

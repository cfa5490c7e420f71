"""Simulated actions of the agent, and the true state of the services on a machine.

Plays the runner and the agent of one machine: actions take time, fail, hang until their limit or a kill, and
wait for each other's lock on a service. It outlives the daemon, as the real runner's children do: an action's
effect stays, even if no daemon learns of it. It never decides anything.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from opensvc_hb.core.model.effects import RunAction
from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.guardian_schedule import Observation
from opensvc_hb.core.model.states import CHANGING_VERBS, ActionVerb, Avail, Status
from opensvc_hb.sim.cluster.timeline import Timeline

DEFAULT_ACTION_S = 0.5
PROBE_TAKES_S = 0.01
VERIFY_TAKES_S = 0.05
LOCK_POLL_S = 0.02
# The detail texts of actions that were killed or cancelled, whose result is therefore not probed.
KILLED_TEXT = "killed by the guardian"
CANCELLED_TEXT = "cancelled"

ActionKey = tuple[str, str, ActionVerb]  # node, service, verb


_STARTING_VERBS = (ActionVerb.START, ActionVerb.RESTART)
# For each verb, the statuses that make an action count as failed although it exited with success.
_FAILURE_AVAILS_BY_VERB = {ActionVerb.START: (Avail.MIXED,), ActionVerb.STOP: (Avail.MIXED, Avail.UNKNOWN)}


@dataclass
class ActionFaults:
    """How actions behave from now on, on all simulated nodes."""

    action_s: dict[ActionKey, float] = field(default_factory=dict)  # each action's duration, in true seconds
    failing: set[ActionKey] = field(default_factory=set)  # actions that fail
    hanging: set[ActionKey] = field(default_factory=set)  # actions that end only when they are killed
    # starts that leave resources up when they fail or are killed
    dirty: set[ActionKey] = field(default_factory=set)
    # (node, service) whose status the agent cannot determine
    blind: set[tuple[str, str]] = field(default_factory=set)
    # (node, service) whose processes a kill does not end
    unkillable: set[tuple[str, str]] = field(default_factory=set)
    # by (node, service): how long after a start its resources are ready, true seconds
    ready_delay_s: dict[tuple[str, str], float] = field(default_factory=dict)
    # (node, service) pairs whose stop or failed start leaves a resource active that no status shows
    leaking: set[tuple[str, str]] = field(default_factory=set)
    # by node, how its fencing device behaves: works, fails, hangs, lies
    power: dict[str, str] = field(default_factory=dict)
    # by (node, service), since when its check fails; kept when the faults end, as services must run anyway
    unfit: dict[tuple[str, str], float] = field(default_factory=dict)
    broken_checks: set[tuple[str, str]] = field(default_factory=set)  # those that cannot run; kept as well
    ready_s: float = 60.0  # the services' `ready_timeout`
    default_s: float = DEFAULT_ACTION_S  # the duration of a start or stop that is not in `action_s`

    def duration_s(self, key: ActionKey) -> float:
        return self.action_s.get(key, self.default_s if key[2] in CHANGING_VERBS else PROBE_TAKES_S)

    def result(self, key: ActionKey) -> tuple[ActionResult, str]:
        return (ActionResult.FAILED, "it fails here") if key in self.failing else (ActionResult.DONE, "")

    def clear(self) -> None:
        for fault_set in (self.failing, self.hanging, self.dirty, self.blind, self.unkillable, self.leaking):
            fault_set.clear()
        for fault_map in (self.action_s, self.ready_delay_s, self.power):
            fault_map.clear()


@dataclass
class Action:
    """One action on this machine; `run_id` is that of the daemon that ordered it, None for the guardian.

    `waits`: the start has succeeded, but its resources are not ready yet.
    """

    request: RunAction
    run_id: int | None
    is_running: bool = False
    waits: bool = False
    has_ended: bool = False


@dataclass(eq=False)
class Runner:
    """The actions of one machine, and its services' resources.

    Callbacks: `finished(action, event)` at the end of each action; `awaits(action, seconds)` when a start has
    succeeded and its resources have that long to get ready; `on_occupied(service)` when a resource of a
    service comes up here, or may; `on_service_down(service)` when an action has left nothing of the service.
    """

    node: str
    timeline: Timeline
    faults: ActionFaults
    finished: Callable[[Action, ActionFinished], None]
    awaits: Callable[[Action, float], None]
    on_occupied: Callable[[str], None]
    on_service_down: Callable[[str], None]
    true_duration: Callable[[float], float]

    def __post_init__(self) -> None:
        # the services whose resources are really up on this machine, whatever the daemon believes
        self.running: set[str] = set()
        self.has_cable = True  # whether clients reach this node
        self.mixed: set[str] = set()  # running services that are only partly up
        self.broken: set[str] = set()  # running services whose monitored resource is down
        self._broken_status: dict[str, Status] = {}
        self.partly_stopped: set[str] = set()  # broken services of which a person has stopped a container
        self.hidden: set[str] = set()  # services with leftover resources that no status shows
        self.killed: set[str] = set()  # killed services with resources such as mounts still active
        self.suspended: set[str] = set()  # running services whose replica or reserved disk takes no writes
        self.stranded: set[str] = set()  # killed services of which only the mount of such a disk is left
        self.unpromotable: set[str] = set()  # services whose replica is connected to one that is in use
        self._service_sets = (
            self.running,
            self.mixed,
            self.broken,
            self.partly_stopped,
            self.hidden,
            self.killed,
            self.suspended,
            self.stranded,
        )
        # services whose last action was a successful stop by the guardian
        self.stopped: set[str] = set()
        self.needs_stop: set[str] = set()  # services that were up, with no successful stop since
        # whether programs like systemd start the services' processes, so the guardian cannot see or kill them
        self.starts_indirectly = False
        # services whose last start or stop by a daemon failed by itself, without being cancelled or killed. A
        # later stop by the guardian does not clear this.
        self.failed: set[str] = set()
        # services whose stop the guardian had announced, but not yet begun, when the daemon started
        self.awaited_stops: set[str] = set()
        self.frozen: frozenset[str] = frozenset()  # services whose processes the guardian has frozen
        self.actions: list[Action] = []
        self._start_counts: dict[str, int] = {}
        self._is_suspended = False
        self._deferred_calls: list[Callable[[], None]] = []

    # -- running, cancelling and killing actions -------------------------------------------

    def run(self, request: RunAction, daemon_run_id: int | None) -> Action:
        """Begin an action, or queue it while another action holds the service's lock."""
        action = Action(request, daemon_run_id)
        self.actions.append(action)
        self.timeline.after(self.true_duration(request.limit_s), self._on_time_limit, action)
        self._begin(action)
        return action

    def cancel(self, daemon_run_id: int, action_id: int) -> None:
        for action in self.actions:
            if action.run_id == daemon_run_id and action.request.action_id == action_id:
                self.timeline.after(0.0, self._end, action, ActionResult.TIMED_OUT, CANCELLED_TEXT)

    def kill_service(self, service: str, frees_resources: bool) -> None:
        """Kill all processes of a service, including its start, stop and restart actions."""
        # With `frees_resources`, killing the processes releases all resources; otherwise a stop is needed
        # too.
        if (self.node, service) in self.faults.unkillable:
            return
        frees_resources = frees_resources and not self.starts_indirectly and service not in self.suspended
        if frees_resources:
            self._clear_service(service)
        for action in list(self.actions):
            if action.request.service == service and action.request.verb in CHANGING_VERBS:
                self._end(action, ActionResult.FAILED, KILLED_TEXT)
        if frees_resources:
            self._clear_service(service)  # clear again: the killed start may have left resources up
        elif service in self.running and not self.starts_indirectly:
            self.mixed.add(service)
            self.killed.add(service)

    def remove_addresses(self, service: str) -> None:
        """Release what can be released of a killed service whose replica is suspended."""
        if service in self.killed and service not in self.hidden:
            self.stranded.add(service)

    def follow_replica(self, service: str, is_suspended: bool, is_used_by_peer: bool) -> None:
        """Take the state of a service's replica, and end the actions that have waited for it."""
        (self.suspended.add if is_suspended else self.suspended.discard)(service)
        (self.unpromotable.add if is_used_by_peer else self.unpromotable.discard)(service)
        self._end_delayed_actions()

    def set_resources(self, service: str, avail: Avail) -> None:
        if avail is Avail.DOWN:
            self._clear_service(service)
            return
        self._mark_running(service)
        self.hidden.discard(service)
        (self.mixed.add if avail is Avail.MIXED else self.mixed.discard)(service)
        self.broken.discard(service)
        self.on_occupied(service)

    def set_resource(self, service: str, status: Status) -> None:
        self._broken_status[service] = status
        if status is Status.UP or service not in self.running:
            self.broken.discard(service)
        else:
            self.broken.add(service)

    def power_off(self) -> None:
        for action in self.actions:
            action.has_ended = True
        self.actions.clear()
        for service_set in (*self._service_sets, self.stopped, self.needs_stop, self.awaited_stops):
            service_set.clear()
        self._start_counts.clear()
        self._deferred_calls.clear()
        self._is_suspended = False
        self.frozen = frozenset()

    def sleep(self) -> None:
        self._is_suspended = True

    def wake(self) -> None:
        """Resume the machine's processes; actions that were due to end during the pause end now."""
        self._is_suspended = False
        self._end_delayed_actions()

    def freeze(self, services: frozenset[str]) -> None:
        """Freeze the processes of these services and of their actions, and thaw all others."""
        self.frozen = services
        self.timeline.after(0.0, self._end_delayed_actions)

    def _end_delayed_actions(self) -> None:
        deferred_calls = self._deferred_calls
        self._deferred_calls = []
        for end_action in deferred_calls:
            end_action()

    # -- queries about the services' true state --------------------------------------------

    def occupies(self, service: str) -> bool:
        """Tell whether a service has resources up on this machine, or a start or restart running."""
        # A stranded mount serves no client. `replicas` and `invariants/writes.py` judge its writes.
        is_up = service in self.running and service not in self.stranded
        return is_up or not self._running_verbs(service).isdisjoint(_STARTING_VERBS)

    def observe_service(self, service: str) -> Observation:
        """Return what the guardian sees of a service; it misses processes that other programs started."""
        running_verbs = self._running_verbs(service)
        has_leftovers = service in self.killed or service in self.hidden
        has_processes = service in self.running and not has_leftovers and not self.starts_indirectly
        return Observation(
            has_processes=has_processes or bool(running_verbs & set(_STARTING_VERBS)),
            has_holdings=has_leftovers,
            is_stopping=ActionVerb.STOP in running_verbs,
            was_stopped=service in self.stopped,
            is_tracked=not self.starts_indirectly,
            is_suspended=service in self.stranded and service in self.suspended,
        )

    def probe(self, service: str) -> Avail:
        """Return the status after an action, which also detects resources that `avail` does not show."""
        avail = self.avail(service)
        return Avail.MIXED if avail is Avail.DOWN and service in self.hidden else avail

    def avail(self, service: str) -> Avail:
        """Return the aggregate status that the service's resources report on this machine."""
        if (self.node, service) in self.faults.blind:
            return Avail.UNKNOWN
        if service in self.hidden:
            return Avail.DOWN
        if service in self.mixed or service in self.broken:
            return Avail.MIXED
        return Avail.UP if service in self.running else Avail.DOWN

    def rid_status(self, service: str) -> Status:
        """Return the status of the service's monitored resource on this machine."""
        if (self.node, service) in self.faults.blind:
            return Status.UNKNOWN
        partly_up_services = self.mixed | self.broken | self.hidden
        if service in self.running and service not in partly_up_services:
            return Status.UP
        down = Status.DOWN
        return self._broken_status.get(service, down) if service in self.broken else down

    def is_acting(self, service: str) -> bool:
        return not self._running_verbs(service).isdisjoint(CHANGING_VERBS)

    def is_stopping(self, service: str) -> bool:
        """Tell whether a service that ran here is being stopped; its stop may touch shared resources."""
        return service in self.needs_stop and ActionVerb.STOP in self._running_verbs(service)

    # -- the course of an action -----------------------------------------------------------

    def _running_verbs(self, service: str) -> set[ActionVerb]:
        return {act.request.verb for act in self.actions if act.is_running and act.request.service == service}

    def _has_pending_change(self, service: str) -> bool:
        """Tell whether a start, stop or restart of a service is running, awaited or waiting for the lock."""
        if service in self.awaited_stops:
            return True
        requests = (action.request for action in self.actions if not action.waits)
        return any(request.service == service and request.verb in CHANGING_VERBS for request in requests)

    def _begin(self, action: Action) -> None:
        if action.has_ended:
            return
        verb = action.request.verb
        service = action.request.service
        action_key = (self.node, service, verb)
        if verb not in CHANGING_VERBS:
            self.timeline.after(self.faults.duration_s(action_key), self._finish_probe, action)
            return
        if self.is_acting(service):
            self.timeline.after(LOCK_POLL_S, self._begin, action)
            return
        action.is_running = True
        if verb in _STARTING_VERBS:
            self.on_occupied(service)
        if action_key in self.faults.hanging:
            return
        duration_s = action.request.pause_s + self.faults.duration_s(action_key)
        self.timeline.after(duration_s, self._end, action, *self.faults.result(action_key))

    def _finish_probe(self, action: Action) -> None:
        """Finish an action that changes nothing; a verify first waits for the service's lock."""
        if action.request.verb is ActionVerb.VERIFY and self._has_pending_change(action.request.service):
            if not action.has_ended:
                self.timeline.after(VERIFY_TAKES_S, self._finish_probe, action)
            return
        action_key = (self.node, action.request.service, action.request.verb)
        self._end(action, *self.faults.result(action_key))

    def _on_time_limit(self, action: Action) -> None:
        if not action.waits:
            self._end(action, ActionResult.TIMED_OUT, "its time limit passed")

    def _end(self, action: Action, outcome: ActionResult, detail: str) -> None:
        """Apply an action's result to the simulated machine, and report the resulting status."""
        if action.has_ended:
            return
        is_frozen = action.is_running and action.request.service in self.frozen and detail != KILLED_TEXT
        if self._is_suspended or is_frozen or (outcome is ActionResult.DONE and self._awaits_replica(action)):
            self._deferred_calls.append(lambda: self._end(action, outcome, detail))
            return
        service = action.request.service
        verb = action.request.verb
        ran = action.is_running
        if ran:
            self._apply_outcome(service, verb, outcome)
            by_guardian = verb is ActionVerb.STOP and outcome is ActionResult.DONE and action.run_id is None
            if by_guardian:
                self.stopped.add(service)
            else:
                self.stopped.discard(service)
            action.is_running = False
            if verb is ActionVerb.START and outcome is ActionResult.DONE and self._schedule_readiness(action):
                return
        self._report(action, outcome, detail, ran)

    def _awaits_replica(self, action: Action) -> bool:
        blocked = self.suspended if action.request.verb is ActionVerb.STOP else self.unpromotable
        return action.is_running and action.request.service in blocked

    def _report(self, action: Action, outcome: ActionResult, detail: str, ran: bool) -> None:
        """Remove an action that has ended, and report it with the status of its service."""
        service = action.request.service
        verb = action.request.verb
        action.has_ended = True
        self.actions.remove(action)
        status = 0 if outcome is ActionResult.DONE else 1
        skips_probe = verb is ActionVerb.RESTART or outcome is ActionResult.TIMED_OUT or detail == KILLED_TEXT
        if ran and verb in CHANGING_VERBS and not skips_probe and service not in self.running:
            self.on_service_down(service)
        avail = Avail.UNKNOWN if skips_probe else self.probe(service)
        if service in self.hidden and not skips_probe:
            detail = "fs#1 holds /elsewhere"
        ran_to_end = (ran or action.waits) and detail not in (KILLED_TEXT, CANCELLED_TEXT)
        if ran_to_end and verb in CHANGING_VERBS and action.run_id is not None:
            has_failed = outcome is not ActionResult.DONE or avail in _FAILURE_AVAILS_BY_VERB.get(verb, ())
            if has_failed:
                self.failed.add(service)
            else:
                self.failed.discard(service)
        event = ActionFinished(service, action.request.action_id, verb, outcome, avail, status, detail)
        self.finished(action, event)

    def _schedule_readiness(self, action: Action) -> bool:
        """If a start's resources get ready late, schedule that; tell whether the start waits for them."""
        service = action.request.service
        ready_delay_s = self.faults.ready_delay_s.get((self.node, service), 0.0)
        if ready_delay_s <= 0.0:
            return False
        self.mixed.add(service)
        start_number = self._start_counts[service] = self._start_counts.get(service, 0) + 1
        self.timeline.after(ready_delay_s, self._become_ready, service, start_number)
        if action.run_id is None:
            return False  # no daemon waits for this start
        action.waits = True
        ready_s = self.faults.ready_s
        self.awaits(action, ready_s)
        self.timeline.after(min(ready_delay_s, ready_s), self._end, action, ActionResult.DONE, "")
        return True

    def _become_ready(self, service: str, start_number: int) -> None:
        if self._start_counts.get(service) == start_number:
            self.mixed.discard(service)

    def _apply_outcome(self, service: str, verb: ActionVerb, outcome: ActionResult) -> None:
        if verb is ActionVerb.START and outcome is ActionResult.DONE:
            self._mark_running(service)
            for service_set in (self.mixed, self.broken, self.hidden, self.killed):
                service_set.discard(service)
            self.on_occupied(service)
        elif verb is ActionVerb.RESTART and outcome is ActionResult.DONE:
            if service not in self.running:  # only one of several resources is up
                self._mark_running(service)
                self.mixed.add(service)
            self.broken.discard(service)
            self.on_occupied(service)
        elif verb is ActionVerb.START and (self.node, service, verb) in self.faults.dirty:
            self._mark_running(service)
            hides_leftover = (self.node, service) in self.faults.leaking
            (self.hidden if hides_leftover else self.mixed).add(service)
        elif verb is ActionVerb.STOP and outcome is ActionResult.DONE:
            self.needs_stop.discard(service)
            leaves_process = service in self.running and (self.node, service) in self.faults.leaking
            self._clear_service(service)
            if leaves_process:
                self._mark_running(service)
                self.hidden.add(service)

    def _mark_running(self, service: str) -> None:
        self.running.add(service)
        self.stranded.discard(service)
        self.needs_stop.add(service)

    def _clear_service(self, service: str) -> None:
        for service_set in self._service_sets:
            service_set.discard(service)
        self._start_counts.pop(service, None)

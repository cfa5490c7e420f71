"""A model of a node that runs the C program (OpenHA), for the simulated world.

It follows OpenHA's observed behaviour, and uses none of our rules: our core must get along with it. It sends
a beat a second on each network link. Every two seconds its monitor offers to start each service that the
other node has STOPPED, FROZEN_STOP or UNKNOWN; five seconds later it checks the other node again, and starts
or rolls back. Commands only write a state.

Disk links are left out: on them the C program is slower, not different. The real monitor also waits for the
slowest start of a round; here each service waits only for its own, which changes the timing but no decision.
"""

from __future__ import annotations

from typing import Callable, Dict, Set, Tuple

from opensvc_hb.core.effects import RunAction
from opensvc_hb.core.events import ActionFinished, ActionResult, LegacyBeat
from opensvc_hb.core.states import ActionVerb, Role, State, Verb
from opensvc_hb.sim.carriage import LINK_DELAY_S
from opensvc_hb.sim.stage import Stage

BEAT_S = 1.0
LOOK_S = 2.0
OFFER_S = 5.0
CONVERGE_S = 2.0  # from the start of its heartbeats to that of its monitor

_WANTED = frozenset({State.STOPPED, State.FROZEN_STOP, State.UNKNOWN})
_WIRE = {State.FROZEN_START: State.START_READY}  # OpenHA has one number for both


class OpenHaNode:
    """The C program on one machine. Its scripts are the machine's runner's."""

    # `shared`: the world's state. `node`: the machine's name.
    def __init__(self, stage: Stage, node: str) -> None:
        self._stage = stage
        self._node = node
        self._config = stage.hosts[node].config
        self._is_dead = False
        self._heard_at: Dict[str, float] = {}
        self._freezes: Dict[str, bool] = {}
        self._scripts: Set[int] = set()
        # Services that the monitor is starting, from the offer to the end of the script.
        self._at_start: Set[str] = set()
        self.states: Dict[str, State] = {}
        self.theirs: Dict[str, State] = {}
        for name in self._config.services:
            runs = name in stage.hosts[node].running
            self.states[name] = State.STARTED if runs else State.STOPPED
            self.theirs[name] = State.FROZEN_STOP
        self._beat()
        self._after(CONVERGE_S, self._look)

    def end(self) -> None:
        self._is_dead = True

    def hear(self, link_id: str, states: Dict[str, State]) -> None:
        if self._is_dead:
            return
        self._heard_at[link_id] = self._stage.now
        for name in self.states:
            if name in states:
                self.theirs[name] = _WIRE.get(states[name], states[name])

    def command(self, verb: Verb, name: str) -> bool:
        """Do what `service -A` does; tell whether the state allowed it."""
        state = self.states[name]
        if verb is Verb.UNFREEZE and state is State.FROZEN_STOP:
            self._become(name, State.STOPPED)
        elif verb is Verb.UNFREEZE and state is State.START_READY:
            self._become(name, State.STARTED)
        elif verb is Verb.FREEZE_START and state is State.STARTED:
            self._become(name, State.START_READY)
        elif verb is Verb.FREEZE_STOP and state in (State.STOPPED, State.START_FAILED, State.STOP_FAILED):
            self._become(name, State.FROZEN_STOP)
        elif verb in (Verb.FREEZE_STOP, Verb.STOP) and state is State.STARTED:
            self._freezes[name] = verb is Verb.FREEZE_STOP
            self._become(name, State.STOPPING)
            self._run(name, ActionVerb.STOP)
        elif verb is Verb.FORCE_STOP:
            self._become(name, State.STOPPED)
        else:
            return False
        return True

    def action_ended(self, event: ActionFinished) -> None:
        """Process the end of a script; ignore scripts that another program started."""
        if self._is_dead or event.action_id not in self._scripts:
            return
        name, done = event.service, event.outcome is ActionResult.DONE
        if event.verb is ActionVerb.START:
            self._at_start.discard(name)
            self._become(name, State.STARTED if done else State.START_FAILED)
        elif self._freezes.get(name, False) and done:
            self._become(name, State.FROZEN_STOP)
        else:
            self._become(name, State.STOPPED if done else State.STOP_FAILED)

    # -- inside --------------------------------------------------------------------------------

    def _after(self, seconds: float, do: Callable[..., None], *arguments: object) -> None:
        def if_alive() -> None:
            if not self._is_dead:
                do(*arguments)

        self._stage.timeline.after(seconds, if_alive)

    def _beat(self) -> None:
        stage = self._stage
        states: Tuple[Tuple[str, State], ...] = tuple(self.states.items())
        for link in self._config.links_from(self._node):
            if link.type.is_slot:
                continue
            event = LegacyBeat(link.id, self._node, states, int(stage.now), 4711)
            for listener, other in stage.hosts.items():
                if listener == self._node or (link.id, listener) in stage.cuts:
                    continue
                if other.core is not None:
                    stage.later(LINK_DELAY_S, listener, event)
                elif other.openha is not None:
                    stage.timeline.after(LINK_DELAY_S, other.openha.hear, link.id, dict(states))
        self._after(BEAT_S, self._beat)

    def _look(self) -> None:
        """Do one round of OpenHA's monitor: offer to start what the other node does not run."""
        now = self._stage.now
        links = [link for link in self._config.links if link.node != self._node and not link.type.is_slot]
        silent = all(now - self._heard_at.get(link.id, -1e9) >= link.timeout_s for link in links)
        for name, state in list(self.states.items()):
            if silent:
                self.theirs[name] = State.UNKNOWN
            is_free = name not in self._at_start
            if is_free and state in (State.STOPPED, State.UNKNOWN) and self.theirs[name] in _WANTED:
                self._at_start.add(name)
                self._become(name, State.START_READY)
                self._after(OFFER_S, self._decide, name, self.theirs[name])
        self._after(LOOK_S, self._look)

    def _decide(self, name: str, theirs_before: State) -> None:
        """Start the service five seconds after the offer, unless the other node's state forbids it."""
        theirs = self.theirs[name]
        if self._config.services[name].role(self._node) is Role.PRIMARY:
            goes_on = theirs not in (State.STARTED, State.STARTING)
        else:
            goes_on = theirs is theirs_before
        if not goes_on:
            self._at_start.discard(name)
            self._become(name, State.STOPPED)
            return
        self._become(name, State.STARTING)
        self._run(name, ActionVerb.START)

    def _run(self, name: str, verb: ActionVerb) -> None:
        service = self._config.services[name]
        number = self._stage.timeline.number()
        self._scripts.add(number)
        self._stage.hosts[self._node].runner.run(
            RunAction(name, service.svcname, number, verb, service.start_limit_s, None), None
        )

    def _become(self, name: str, state: State) -> None:
        self.states[name] = state
        self._stage.say(self._node, f"{name} [C] {state.name}")

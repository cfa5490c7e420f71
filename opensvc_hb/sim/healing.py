"""The second half of a trial: once the faults are over, does every service run that is allowed to?

Faults end, and all machines are powered on; in some trials one node first stays away for long. From then on
no operator acts. Within a time limit every service that should run is up on exactly one node, or on each node
an accepted row (`holds`) explains why it is not. Then operators do what these rows ask for, and nothing else:
now everything must run.

The world runs only until that is so, and a little longer, so a quick recovery costs few steps.
"""

from __future__ import annotations

from typing import Callable, Dict, List, Optional

from opensvc_hb.core.instance import Instance, Purpose
from opensvc_hb.core.node_state import Phase
from opensvc_hb.core.remedy import retry_word
from opensvc_hb.core.states import FROZEN, UNDER_WAY, UP, State
from opensvc_hb.core.target import TargetState
from opensvc_hb.core.target_sync import is_bound
from opensvc_hb.sim.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.holds import HOLDS, HOLDS_ALONE, Hold, row_of
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.invariants import InvariantWatch
from opensvc_hb.sim.scenes import Scene
from opensvc_hb.sim.world import World

TRIED_WITHIN_S = 60.0  # a service that one node could run is retried there within this time, unattended

NOT_UP = "not up once"
NOT_AS_WISHED = "not as wished"

LOOK_SHARE = 0.25  # the interval of the checks, as a share of T

# A daemon that is stalled for this share of T has lost its lease, but its node is not reset yet.
STUMBLES_SHARE = 0.66
SILENT_SHARE = 1.3  # after this share of T a silent node counts as silent, whatever the clocks

OBEYED_MAX = 3  # rounds of operator commands, after which nothing may wait for an operator

_FAILED = frozenset({State.START_FAILED, State.STOP_FAILED, State.FORCE_STOP})


class Healing:
    """The end of one trial."""

    # `do`: carries out a line of a schedule, and informs the checker.
    def __init__(self, scene: Scene, world: World, watch: InvariantWatch, do: Callable[[str], None]) -> None:
        self._scene = scene
        self._world = world
        self._watch = watch
        self._do = do
        self._gone = ""

    def perform(self, is_retimed: bool) -> None:
        """End the faults, and check that all services recover, if necessary with operators' help."""
        # `timeouts_changed`: the schedule changed timeouts, which are made equal again.
        self._do("calm")
        for node in self._scene.node_names if self._scene.has_twins else ():
            self._do(f"copy-off {node}")
        for node in self._scene.node_names if is_retimed else ():
            self._do(f"timeout {node} {self._scene.longest_timeout_s:.4f}")
        for node in self._scene.node_names:
            known = {name: service.nodes for name, service in self._world.hosts[node].config.services.items()}
            if known != {name: self._scene.all_services()[name].nodes for name in self._own(node)}:
                self._do(f"configure {node} services={self._scene.services}")
        if self._scene.gone:
            verb, _, self._gone = self._scene.gone.partition("@")
            self._do(f"{verb} {self._gone}")
            self._settle()
            self._obey()
            self._stumble()
            self._settle()
            self._do("calm")
            self._gone = ""
        self._settle()
        self._as_wished()
        self._obey()
        self._as_wished()
        self._watch.answers.all_are_told()

    # -- the bound ---------------------------------------------------------------------------

    def _bound_s(self) -> float:
        """Return the time within which the cluster must have settled, in true seconds."""
        # The sum of: a hung action and the stop after it, each at its limit; a leave or an expiring restart
        # promise, and a boot; the duplicate name check and the wait for the peer; the peer's timeout, lease
        # or fencing; a start.
        scene, t = self._scene, self._scene.longest_timeout_s
        actions_s = 2 * scene.limit_s + 2 * scene.start_s
        goes_s = scene.leave_within_s + scene.restart_within_s + scene.reboot_s
        waits_s = scene.wait_for_peer_s + scene.fence_delay_s + scene.fence_s + 2 * scene.evaluate_every_s
        return RATE_RATIO_MAX * (actions_s + goes_s + waits_s + 5 * t + TRIED_WITHIN_S) + 2.0

    def _settle(self, is_obeyed: bool = False) -> None:
        """Run the world until the cluster is healthy and stable; fail after the time limit."""
        step_s = LOOK_SHARE * self._scene.longest_timeout_s
        end = self._world.now + self._bound_s()
        quiet_since = None
        while True:
            self._switch_on()
            problem = self._problem(is_obeyed)
            if problem is None:
                quiet_since = self._world.now if quiet_since is None else quiet_since
                if self._world.now - quiet_since >= self._stays_s():
                    return
            else:
                quiet_since = None
                self._watch.must(self._world.now < end, problem, NOT_UP)
            self._world.run(step_s)

    def _stays_s(self) -> float:
        """Return how long the cluster must stay healthy; after a failure, until the next probe."""
        failed = any(
            i.state in _FAILED
            for host in self._nodes().values()
            if host.core
            for i in host.core.instances.values()
        )
        looks_s = self._scene.evaluate_every_s + self._scene.longest_timeout_s
        return looks_s if failed else LOOK_SHARE * self._scene.longest_timeout_s

    def _own(self, node: str) -> List[str]:
        """Return the services that may run on a node."""
        return [name for name, service in self._scene.all_services().items() if node in service.nodes]

    def _instances(self, name: str) -> Dict[str, Instance]:
        """Return a service's instances by node, for the nodes whose daemon is running."""
        return {
            node: host.core.instances[name]
            for node, host in self._nodes().items()
            if host.core is not None and name in host.core.instances
        }

    def _nodes(self) -> Dict[str, Host]:
        """Return the hosts by name, without clones and without the node that stays away."""
        return {node: self._world.hosts[node] for node in self._scene.node_names if node != self._gone}

    def _switch_on(self) -> None:
        """Start all machines and daemons, except on the node that stays away."""
        gone = self._world.hosts.get(self._gone)
        if gone is not None and gone.is_on and gone.core is None and self._scene.gone.startswith("leave"):
            self._do(f"kill {self._gone}")
        for node, host in self._nodes().items():
            if not host.is_on:
                if self._world.now >= self._world.turned_at + self._scene.reboot_s:
                    self._do(f"boot {node}")
            elif host.core is None or host.core.phase is Phase.GONE:
                self._do(f"daemon-start {node}")

    def _stumble(self) -> None:
        """Confirm the absent node dead; if one node remains, stall its daemon until its lease expires."""
        t = next(iter(self._nodes().values())).config.longest_timeout_s
        self._do(f"kill {self._gone}")
        self._world.run(SILENT_SHARE * t)
        for node in self._nodes():
            self._do(f"confirm-dead {self._gone} on {node}")
        if len(self._nodes()) > 1:
            return
        for name in self._scene.service_names:
            self._do(f"action {name} verify on {node} takes {SILENT_SHARE * t:.4f}s")
        self._do(f"daemon-pause {node}")
        self._world.run(STUMBLES_SHARE * t)
        self._do(f"daemon-resume {node}")

    # -- the checks --------------------------------------------------------------------------

    def _problem(self, is_obeyed: bool) -> Optional[str]:
        """Return the first reason why the cluster is not healthy yet; None if it is."""
        for node, host in self._nodes().items():
            if host.core is None or host.core.phase is not Phase.RUNNING:
                return f"the daemon of {node} does not run"
            for name in self._own(node):
                instance = host.core.instances.get(name)
                if instance is None:
                    return f"{node} does not know {name}"
                action = instance.action
                # probes repeat for as long as resources stay active
                acts = action is not None and action.purpose is not Purpose.LOOK
                if acts or instance.state in UNDER_WAY:
                    return f"{name} is {instance.state.name} on {node}, for ever"
        for name in self._scene.service_names:
            problem = self._down(name, is_obeyed)
            if problem is not None:
                return problem
        return None

    def _down(self, name: str, is_obeyed: bool) -> Optional[str]:
        """Return a problem unless the service is up on one node, or is down for an accepted reason."""
        where = self._world.where(name)
        states = {node: instance.state for node, instance in self._instances(name).items()}
        seen = f"{name} is { {node: state.name for node, state in states.items()} }, up on {where}"
        if not self._scene.judged:
            # With only networks both nodes ran the service after a cut; a failure then needs an operator (O6,
            # O7).
            where = [node for node in where if states.get(node) not in _FAILED]
        if len(where) > 1:
            return f"{seen}: twice after the faults"
        if where and where[0] not in states:
            # Without a daemon only maintenance keeps running: the guardian stops all else, which is then
            # taken over.
            host = self._world.hosts[where[0]]  # a reset restarts its daemon, though
            is_left = host.core is None and name in dict(host.guardian.lease()[2])
            return f"{seen}: it has not ended there" if is_left else None
        if where and states[where[0]] in UP:
            return None
        if is_obeyed:
            return f"{seen}, after operators did what the rows ask for"
        for node in states:
            problem = self._unheld(node, name)
            if problem is not None:
                return f"{seen}: {problem}"
        if not self._asked(name):
            return f"{seen}: each node waits for the other"
        return None

    def _unheld(self, node: str, name: str) -> Optional[str]:
        """Return a problem unless an accepted row rightly keeps the service down on this node."""
        host = self._world.hosts[node]
        rule = row_of(host, name, self._world.now)
        assert host.core is not None, "asked by `_problem`"
        assert rule is not None, "the same"
        hold = self._holds(host).get(rule.id)
        if hold is None:
            return f"on {node} {rule.id} ({rule.sentence}) keeps it down, and may not"
        if not hold.is_true(self._world, host, host.core.instances[name]):
            return f"on {node} {rule.id} ({rule.sentence}) keeps it down, and that is not so"
        said = f"{name} [alarm {rule.id}]"
        if rule.alarm and not any(
            line.node == node and line.text.startswith(said) for line in self._world.log
        ):
            return f"on {node} {rule.id} keeps it down, and the journal does not say so"
        return None

    def _holds(self, host: Host) -> Dict[str, Hold]:
        assert host.core is not None, "its daemon runs"
        is_alone = any(self._world.hosts[peer].core is None for peer in host.core.peers)
        if is_alone and self._scene.nodes > 2:
            return {**HOLDS, **HOLDS_ALONE}  # for some services it is the only node left
        return dict(HOLDS_ALONE if is_alone else HOLDS)

    # -- what waits for operators --------------------------------------------------------------

    def _obey(self) -> None:
        """Run the operator commands that the rows ask for, and check that all services then run."""
        # One row may hide another: a frozen service may also be partly down.
        for turn in range(1, OBEYED_MAX + 1):
            lines = [line for name in self._scene.service_names for line in self._asked(name)]
            for line in lines:
                if line.startswith("confirm-dead"):
                    self._do(f"kill {self._gone}")  # operators confirm only a node that is off
                self._do(line)
            if lines:
                self._settle(is_obeyed=turn == OBEYED_MAX)

    def _asked(self, name: str) -> List[str]:
        """Return the commands that the rows ask for, beginning with the node that runs the service."""
        lines = []
        nodes = self._nodes()
        for node in sorted(nodes, key=lambda node: name not in nodes[node].running):
            host = nodes[node]
            rule = row_of(host, name, self._world.now)
            assert host.core is not None, "it has settled"
            hold = None if rule is None else self._holds(host).get(rule.id)
            if rule is not None and rule.id == "O9" and host.core.instances[name].health.force_started:
                lines.append(f"stop {name} on {node}")  # force-started: stop, then start it
            elif hold is not None and hold.deed:
                peer = self._gone or next(iter(host.core.peers))
                retry = retry_word(host.core.instances[name])
                lines.append(hold.deed.format(service=name, node=node, peer=peer, retry=retry))
        return lines

    def _as_wished(self) -> None:
        """Check that all nodes agree on a service's target, and that it is reached unless frozen."""
        for name in self._scene.service_names:
            here = self._instances(name)
            wishes = {node: instance.wish for node, instance in here.items()}
            self._watch.must(len(set(wishes.values())) == 1, f"{name} is to be {wishes}", "no agreement")
            wish = next(iter(wishes.values()))
            if wish is None:
                continue
            for node, instance in here.items():
                told = f"{name} is to be {wish.words}, and is {instance.state.name} on {node}"
                is_tried = not instance.next_start.retry_requested
                self._watch.must(is_tried, f"{told}: not tried again", NOT_AS_WISHED)
                if wish.word is TargetState.ON:
                    self._watch.must(not is_bound(instance), told, NOT_AS_WISHED)
                elif instance.state not in FROZEN | _FAILED:
                    self._watch.must(False, told, NOT_AS_WISHED)
                elif wish.word is TargetState.OFF and is_bound(instance):
                    self._watch.must(instance.state is State.FROZEN_STOP, told, NOT_AS_WISHED)

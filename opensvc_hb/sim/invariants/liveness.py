"""The second half of a trial: once the faults are over, every service must run that is allowed to.

Faults end, and all machines are powered on; in some trials one node first stays away for long. From then on
no operator acts. Within a time limit every service that should run is up on exactly one node, or on each node
an accepted row (`allowed_holds`) explains why it is not. Then operators do what these rows ask for, and
nothing else: now everything must run.

The world runs only until that is so, and a little longer, so a quick recovery costs few steps.
"""

from collections.abc import Callable, Sequence

from opensvc_hb.core.model.instance import Instance, Purpose
from opensvc_hb.core.model.node_state import Phase
from opensvc_hb.core.model.standby import order_for
from opensvc_hb.core.model.states import FROZEN, TRANSITIONAL, UP, Avail, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.queries.relations import unmet
from opensvc_hb.core.queries.remedy import retry_verb
from opensvc_hb.core.services.target_sync import frozen_by_target
from opensvc_hb.core.takeover_forecast import Readiness, forecast_takeovers
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.world import World
from opensvc_hb.sim.invariants.allowed_holds import (
    HOLDS,
    OUTAGES_WITHOUT_PEER,
    Hold,
    current_rule,
    is_left_to_repair,
    needs_confirm_dead,
)
from opensvc_hb.sim.invariants.checker import Checker
from opensvc_hb.sim.invariants.excuses import Excuses
from opensvc_hb.sim.invariants.groups import group_problem
from opensvc_hb.sim.scenarios.cluster_spec import Spec

RETRY_WITHIN_S = 60.0  # a failed start must be retried automatically within this time

NOT_UP_INVARIANT = "not up once"
TARGET_INVARIANT = "not as wished"

POLL_SHARE = 0.25  # the interval of the health checks, as a fraction of the timeout

# A daemon stalled for this fraction of the timeout has lost its lease, but its node is not reset yet.
STALL_TIMEOUT_SHARE = 0.66
SILENT_SHARE = 1.3  # after this multiple of the timeout, a dead node has timed out by every clock

OPERATOR_ROUNDS = 3  # rounds of operator commands, after which nothing may wait for an operator

_FAILED = frozenset({State.START_FAILED, State.STOP_FAILED, State.FORCE_STOP})
READY_INVARIANT = "ready, but no takeover"
CABLE_INVARIANT = "pulled cable"

SHORTEST_WAIT_S = 1.0  # for the cheapest move
TIMEOUT_MIN_S = 2.0  # the longest wait for a link if the timeout is shorter
MARGIN_S = 2.0  # the time for the last probes and the hand-over


class LivenessPhase:
    """The end of one trial."""

    # `do` carries out one line of a fault script, and informs the checker.
    def __init__(self, spec: Spec, world: World, checker: Checker, do: Callable[[str], None]) -> None:
        self._spec = spec
        self._world = world
        self._checker = checker
        self._do = do
        self._absent_node = ""

    def perform(self, timeouts_changed: bool) -> None:
        """End the faults, and check that all services recover, if necessary with operators' help."""
        # If the fault script changed timeouts (`timeouts_changed`), they are set back on all nodes.
        self._do("calm")
        if self._spec.has_twins:
            for node in self._spec.node_names:
                self._do(f"copy-off {node}")
        if timeouts_changed:
            for node in self._spec.node_names:
                self._do(f"timeout {node} {self._spec.longest_timeout_s:.4f}")
        for node in self._spec.node_names:
            services = self._world.hosts[node].config.services
            svc_nodes = {name: service.nodes for name, service in services.items()}
            if svc_nodes != {name: self._spec.all_services()[name].nodes for name in self._services_of(node)}:
                self._do(f"configure {node} services={self._spec.services}")
        if self._spec.gone:
            absence_verb, _, self._absent_node = self._spec.gone.partition("@")
            self._do(f"{absence_verb} {self._absent_node}")
            self._await_healthy()
            self._run_operator_commands()
            self._stall_survivor()
            self._await_healthy()
            self._do("calm")
            self._absent_node = ""
        self._await_healthy()
        self._check_targets()
        self._run_operator_commands()
        self._check_targets()
        self._checker.replies.check_all_answered()
        if check_pulled_cable(self._checker, self._spec, self._do):
            self._await_healthy()
        check_power_cut(self._checker, self._spec.node_names, self._do, self._settle_limit_s())

    # -- waiting for the cluster to recover --------------------------------------------------

    def _settle_limit_s(self) -> float:
        """Return the time within which the cluster must have settled, in true seconds."""
        # The sum of: a hung action and the stop after it, each at its limit; a leave or an expiring restart
        # promise, and a boot; the duplicate name check and the wait for the peer; the peer's timeout, lease
        # or fencing; a start.
        spec = self._spec
        timeout_s = self._spec.longest_timeout_s
        action_time_s = 2 * spec.limit_s + 2 * spec.start_s
        absence_s = spec.leave_within_s + spec.restart_within_s + spec.reboot_s
        fencing_s = 4 * spec.fence_turn_s + spec.fence_s
        delays_s = spec.wait_for_peer_s + fencing_s + 2 * spec.evaluate_every_s
        return RATE_RATIO_MAX * (action_time_s + absence_s + delays_s + 5 * timeout_s + RETRY_WITHIN_S) + 2.0

    def _await_healthy(self, after_operators: bool = False) -> None:
        """Run the world until the cluster is healthy and stable; fail after the time limit."""
        poll_interval_s = POLL_SHARE * self._spec.longest_timeout_s
        deadline = self._world.now + self._settle_limit_s()
        healthy_since = None
        while True:
            self._start_all_nodes()
            # A slow write that began before the faults ended still delays beats and answers.
            is_writing = any(host.writing for host in self._nodes().values())
            problem = self._problem(after_operators) or ("a store is still writing" if is_writing else None)
            if problem is None:
                healthy_since = self._world.now if healthy_since is None else healthy_since
                if self._world.now - healthy_since >= self._required_healthy_s():
                    return
            else:
                healthy_since = None
                self._checker.must(self._world.now < deadline, problem, NOT_UP_INVARIANT)
            self._world.run(poll_interval_s)

    def _required_healthy_s(self) -> float:
        """Return how long the cluster must stay healthy; after a failure, until the next probe."""
        cores = [host.core for host in self._nodes().values() if host.core]
        has_failure = any(instance.state in _FAILED for core in cores for instance in core.instances.values())
        next_probe_s = self._spec.evaluate_every_s + self._spec.longest_timeout_s
        return next_probe_s if has_failure else POLL_SHARE * self._spec.longest_timeout_s

    def _services_of(self, node: str) -> list[str]:
        """Return the services that may run on a node."""
        return [name for name, service in self._spec.all_services().items() if node in service.nodes]

    def _instances_of(self, name: str) -> dict[str, Instance]:
        """Return a service's instances by node, for the nodes whose daemon is running."""
        cores = {node: host.core for node, host in self._nodes().items() if host.core is not None}
        return {node: core.instances[name] for node, core in cores.items() if name in core.instances}

    def _nodes(self) -> dict[str, Host]:
        """Return the hosts by name, without clones and without the node that stays away."""
        return {node: self._world.hosts[node] for node in self._spec.node_names if node != self._absent_node}

    def _start_all_nodes(self) -> None:
        """Start all machines and daemons, except on the node that stays away."""
        away = self._world.hosts.get(self._absent_node)
        if away is not None and away.is_on and away.core is None and self._spec.gone.startswith("leave"):
            self._do(f"kill {self._absent_node}")
        for node, host in self._nodes().items():
            if not host.is_on:
                if self._world.now >= self._world.switched_at + self._spec.reboot_s:
                    self._do(f"boot {node}")
            elif host.core is None or host.core.phase is Phase.EXITED:
                self._do(f"daemon-start {node}")

    def _stall_survivor(self) -> None:
        """Confirm the absent node dead; if one node remains, stall its daemon until its lease expires."""
        timeout_s = next(iter(self._nodes().values())).config.longest_timeout_s
        self._do(f"kill {self._absent_node}")
        self._world.run(SILENT_SHARE * timeout_s)
        for node in self._nodes():
            self._do(f"confirm-dead {self._absent_node} on {node}")
        if len(self._nodes()) > 1:
            return
        for name in self._spec.service_names:
            self._do(f"action {name} verify on {node} takes {SILENT_SHARE * timeout_s:.4f}s")
        self._do(f"daemon-pause {node}")
        self._world.run(STALL_TIMEOUT_SHARE * timeout_s)
        self._do(f"daemon-resume {node}")

    # -- checking whether the cluster is healthy ---------------------------------------------

    def _problem(self, after_operators: bool) -> str | None:
        """Return the first reason why the cluster is not healthy yet; None if it is."""
        for node, host in self._nodes().items():
            if host.core is None or host.core.phase is not Phase.RUNNING:
                return f"the daemon of {node} does not run"
            standby_views = {other.core.standby for other in self._nodes().values() if other.core is not None}
            if len(standby_views) > 1 or order_for(host.core.standby, node).is_entering:
                return f"the standby orders are not agreed and complete: {standby_views}"
            for name in self._services_of(node):
                instance = host.core.instances.get(name)
                if instance is None:
                    return f"{node} does not know {name}"
                problem = self._instance_problem(node, instance)
                if problem is not None:
                    return problem
        problems = (self._service_problem(name, after_operators) for name in self._spec.service_names)
        cores = {node: host.core for node, host in self._nodes().items() if host.core is not None}
        problem = next(filter(None, problems), None)
        if problem is None and (self._spec.check_s or self._spec.relations):
            return group_problem(self._spec, self._world, cores)
        return problem

    def _instance_problem(self, node: str, instance: Instance) -> str | None:
        """Return a problem if an instance has not come to rest, or rests where it must not."""
        name = instance.service
        # A probe does not count as an action here: probes repeat while resources stay active.
        is_acting = instance.action is not None and instance.action.purpose is not Purpose.PROBE
        if is_acting or instance.state in TRANSITIONAL:
            return f"{name} is {instance.state.name} on {node}, for ever"
        if instance.move is not None and instance.move.to:
            return f"the moves of {name} do not end: {instance.move.text}"
        is_check_failing = self._spec.check_s and (node, name) in self._world.faults.unfit
        if is_check_failing and instance.move is None and instance.holding_rule_id == "O1":
            return f"{name} stays on {node}, where its check fails, without a reason"
        return None

    def _service_problem(self, name: str, after_operators: bool) -> str | None:
        """Return a problem unless the service is up on one node, or is down for an accepted reason."""
        running_nodes = self._world.nodes_running(name)
        states = {node: instance.state for node, instance in self._instances_of(name).items()}
        summary = f"{name} is { {node: state.name for node, state in states.items()} }, up on {running_nodes}"
        if not self._spec.judged:
            # Without a lease, both nodes may have run the service during a cut. A failed instance then needs
            # an operator, so it does not count as a second one.
            running_nodes = [node for node in running_nodes if states.get(node) not in _FAILED]
        if len(running_nodes) > 1:
            return f"{summary}: twice after the faults"
        if running_nodes and running_nodes[0] not in states:
            # Without a daemon, only a service in maintenance may keep running. The guardian must stop any
            # other service, which a peer then takes over.
            host = self._world.hosts[running_nodes[0]]  # it may have a daemon again, after a reset
            is_guarded = host.core is None and name in dict(host.guardian.lease()[2])
            return f"{summary}: it has not ended there" if is_guarded else None
        if running_nodes and states[running_nodes[0]] in UP:
            return None
        if after_operators:
            return f"{summary}, after operators did what the rows ask for"
        for node in states:
            problem_text = self._outage_problem(node, name)
            if problem_text is not None:
                return f"{summary}: {problem_text}"
        return None if self._operator_commands(name) else f"{summary}: each node waits for the other"

    def _outage_problem(self, node: str, name: str) -> str | None:
        """Return a problem unless an accepted row rightly keeps the service down on this node."""
        host = self._world.hosts[node]
        rule = current_rule(host, name, self._world.now)
        assert host.core is not None, "asked by `_problem`"
        assert rule is not None, "the same"
        excuses = Excuses(self._checker.witness, host, name)
        if is_left_to_repair(excuses):
            return None
        allowed_outage = self._allowed_outages(host).get(rule.id)
        if allowed_outage is None:
            return f"on {node} {rule.id} ({rule.sentence}) keeps it down, and may not"
        if not allowed_outage.is_justified(excuses):
            return f"on {node} {rule.id} ({rule.sentence}) keeps it down, and that is not so"
        error_prefix = f"{name} [alarm {rule.id}]"
        node_log_lines = (line.text for line in self._world.log if line.node == node)
        if rule.alarm and not any(log_text.startswith(error_prefix) for log_text in node_log_lines):
            return f"on {node} {rule.id} keeps it down, and the journal does not say so"
        return None

    def _allowed_outages(self, host: Host) -> dict[str, Hold]:
        assert host.core is not None, "its daemon runs"
        has_dead_peer = any(self._world.hosts[peer].core is None for peer in host.core.peers)
        if has_dead_peer and self._spec.nodes > 2:
            return {**HOLDS, **OUTAGES_WITHOUT_PEER}  # for some services it is the only node left
        return dict(OUTAGES_WITHOUT_PEER if has_dead_peer else HOLDS)

    # -- playing the operator for services that need one ---------------------------------------

    def _run_operator_commands(self) -> None:
        """Run the operator commands that the rows ask for, and check that all services then run."""
        # Several rounds are needed, since one obstacle may hide another: a frozen service may also be broken.
        for round_no in range(1, OPERATOR_ROUNDS + 1):
            commands = [line for name in self._spec.service_names for line in self._operator_commands(name)]
            for line in commands:
                if line.startswith("confirm-dead"):
                    self._do(f"kill {self._absent_node}")  # operators confirm only a node that is off
                self._do(line)
            if commands:
                self._await_healthy(after_operators=round_no == OPERATOR_ROUNDS)

    def _operator_commands(self, name: str) -> list[str]:
        """Return the commands that the rows ask for, beginning with the node that runs the service."""
        lines = []
        live_hosts = self._nodes()
        for node in sorted(live_hosts, key=lambda node: name not in live_hosts[node].running):
            host = live_hosts[node]
            excuses = Excuses(self._checker.witness, host, name)
            rule = current_rule(host, name, self._world.now)
            assert host.core is not None, "it has settled"
            outage = None if rule is None else self._allowed_outages(host).get(rule.id)
            if rule is not None and rule.id == "O9" and host.core.instances[name].health.force_started:
                lines.append(f"stop {name} on {node}")  # it was only declared started: stop it to start it
            elif is_left_to_repair(excuses):
                lines.append(f"retry {name} on {node}")
            elif rule is not None and rule.id == "O15" and host.core.in_standby():
                lines.append(f"standby {node} on {node} online")
            elif rule is not None and rule.id == "U7" and needs_confirm_dead(excuses):
                lines.append(f"confirm-dead {self._absent_node} on {node}")
            elif rule is not None and rule.id == "U7" and unmet(host.core, name, node):
                lines.append(f"start {name} on {node} force")  # a relation forbids a plain start
            elif outage is not None and outage.operator_command:
                peer = self._absent_node or next(iter(host.core.peers))
                retry = retry_verb(host.core.instances[name])
                lines.append(outage.operator_command.format(service=name, node=node, peer=peer, retry=retry))
        return lines

    def _check_targets(self) -> None:
        """Check that all nodes agree on a service's target, and that it is reached unless frozen."""
        for name in self._spec.service_names:
            instances = self._instances_of(name)
            targets = {node: instance.target for node, instance in instances.items()}
            self._checker.must(len(set(targets.values())) == 1, f"{name} is to be {targets}", "no agreement")
            target_order = next(iter(targets.values()))
            if target_order is None:
                continue
            for node, instance in instances.items():
                error_text = f"{name} is to be {target_order.text}, and is {instance.state.name} on {node}"
                was_retried = not instance.next_start.retry_requested
                self._checker.must(was_retried, f"{error_text}: not tried again", TARGET_INVARIANT)
                if target_order.state is TargetState.ON:
                    self._checker.must(not frozen_by_target(instance), error_text, TARGET_INVARIANT)
                elif instance.state not in FROZEN | _FAILED:
                    self._checker.must(False, error_text, TARGET_INVARIANT)
                elif target_order.state is TargetState.OFF and frozen_by_target(instance):
                    self._checker.must(instance.state is State.FROZEN_STOP, error_text, TARGET_INVARIANT)


# -- the verdict -----------------------------------------------------------------------------------
# The promise of the verdict: if each service of a node is ready elsewhere, that node's death is survived. The
# check cuts a node's power, so it is the last part of a trial.


def check_power_cut(
    checker: Checker, nodes: Sequence[str], do: Callable[[str], None], limit_s: float
) -> None:
    """Cut the power of one node whose services are all protected, and check that they run again in time."""
    world = checker.world
    protected_nodes = [node for node in nodes if _is_protected(world, node, nodes)]
    if not protected_nodes:
        return
    victim = protected_nodes[world.steps_count % len(protected_nodes)]
    missing = _started_services(world, victim)
    do(f"kill {victim}")
    deadline = world.now + limit_s
    while missing:
        text = f"{', '.join(missing)} had a ready node, and runs nowhere since {victim} died"
        checker.must(world.now < deadline, text, READY_INVARIANT)
        world.run(world.hosts[victim].config.longest_timeout_s / 4)
        missing = [name for name in missing if not world.nodes_running(name)]


def _started_services(world: World, node: str) -> list[str]:
    core = world.hosts[node].core
    return [name for name, instance in core.instances.items() if instance.state in UP] if core else []


def _is_protected(world: World, victim: str, nodes: Sequence[str]) -> bool:
    """Tell whether a node runs services, and another node is ready for each."""
    unprotected = set(_started_services(world, victim))
    if not unprotected:
        return False
    can_power_off = {node: node not in world.faults.power for node in nodes}
    for node in nodes:
        core = world.hosts[node].core
        if node != victim and core is not None:
            answers = forecast_takeovers(core, world.local_time(node), can_power_off)
            unprotected -= {name for name, answer in answers.items() if answer.readiness is Readiness.READY}
    return not unprotected


# -- a pulled cable --------------------------------------------------------------------------------
# If the cable of a monitored service is pulled, the service moves to a fit node, but not too soon. The check
# pulls a cable in a cluster that has recovered from all faults.


def check_pulled_cable(checker: Checker, spec: Spec, do: Callable[[str], None]) -> bool:
    """Pull the cable of the first service's node until the service has moved; tell whether it could move."""
    world = checker.world
    name = spec.service_names[0]
    if spec.monitor in ("", "none") or spec.relations or spec.check_s:
        return False
    world.run(spec.evaluate_every_s)  # each node must have seen that an earlier fault is over
    owners = world.nodes_running(name)
    if len(owners) != 1 or not _can_move(checker, name, owners[0]):
        return False
    owner = world.hosts[owners[0]]
    timeout_s = owner.config.longest_timeout_s
    wait_s = RATE_RATIO_MAX * (max(timeout_s, TIMEOUT_MIN_S) + spec.evaluate_every_s)
    actions_s = 2 * spec.start_s  # `pre_monitor_action` and the stop
    deadline = world.now + wait_s + actions_s + MARGIN_S
    do(f"cable out on {owner.name}")
    world.run(SHORTEST_WAIT_S / RATE_RATIO_MAX)
    has_stayed = name in owner.running and not owner.runner.is_acting(name)
    checker.must(has_stayed, f"{name} leaves {owner.name} before its link was away for 1 s", CABLE_INVARIANT)
    is_reset = spec.monitor in ("reboot", "crash")  # the takeover then has its own deadline
    while name in owner.running if is_reset else not set(world.nodes_running(name)) - {owner.name}:
        checker.must(world.now < deadline, f"{name} has not left {owner.name} in time", CABLE_INVARIANT)
        world.run(timeout_s / 4)
    do(f"cable in on {owner.name}")
    return True


def _can_move(checker: Checker, name: str, node: str) -> bool:
    """Tell whether a service is healthy and managed on a node, and another node is its spare."""
    world = checker.world
    host = world.hosts[node]
    if host.runner.avail(name) is not Avail.UP or world.state(node, name) != State.STARTED.name:
        return False
    if Excuses(checker.witness, host, name).is_unwelcome_elsewhere() or name in host.frozen:
        return False
    return any(world.state(other, name) == State.STOPPED.name for other in host.config.services[name].nodes)

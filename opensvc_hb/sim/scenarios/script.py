"""The language of schedules and conversations: one line for each fault or command.

A schedule is made before the run, so a line may meet a node that is in no state for it: then it
does nothing, and says so. That keeps a schedule meaningful when lines are dropped from it.

    boot NODE                    power on
    kill NODE                    power off
    copy-on NODE / copy-off NODE a machine with the name and the store of NODE is switched on beside it
    daemon-start NODE            the node was not off
    daemon-stop NODE             cleanly: the services keep running
    daemon-kill NODE             without a word
    leave NODE                   a clean shutdown
    try-leave NODE               `hbmgr leave`, which may be refused
    crash NODE daemon|machine|pause K
                                 in the middle of its next step that matters, behind K effects; -1: before
                                 the last one
    pause NODE / resume NODE     every process of it, guardian included
    suspend NODE / resume NODE   the same, and its clock is stopped as well
    stall NODE / resume NODE     a pause of any length: the other nodes may take over meanwhile
    snapshot NODE / revert NODE  its memory and its store are put back to that moment; `resume` lets it go on
    daemon-pause NODE / daemon-resume NODE
    cut LINK FROM>TO             LINK is a type, a type with its number (net2), or `all`; FROM<>TO
                                 cuts both directions
    heal [LINK FROM>TO]          everything, when nothing is named
    weather loss=0.3 doubles=0.1 delay=0.5 bare=0.2
    disk NODE|all hangs|fails|readonly|works|slow S|loses K|tears K
    disk NODE other|same         its name leads this node to another disk, which is empty
    store NODE fails|works|takes S
    listeners NODE late S|prompt what arrives from networks is read so much later, unless asked for
    listeners NODE deaf|hear     another program has the ports of its networks
    echo NODE on OTHER           beats of NODE that OTHER's store knows are sent to it again
    copy NODE on OTHER SECONDS   OTHER hears a copy of the cluster, with another key, speak as NODE
    key NODE other|old|same      its cluster key is not that of the other node, or only lacks the newest
    guardian NODE dies|mute|answers
    power NODE works|fails|hangs|lies what switches this node off; powered: it has power even if it is dead
    VERB SVC on NODE [force]     freeze-stop, freeze-start, unfreeze, force-start, force-stop, start, stop,
                                 switch
    confirm-dead NODE on OTHER
    standby NODE on OTHER entering|forced|online
    action SVC start|stop|verify|restart on NODE takes 60s | fails | hangs | dirty | works
                                 a start: late 9s (ready so much later); a stop: keeps (something held)
    agent SVC on NODE blind | sees
    check SVC on NODE fails | passes | breaks (it cannot run)
    agent-freeze SVC on NODE     an operator freezes it in the agent of the node; agent-thaw undoes it
    processes SVC on NODE stuck | mortal
    resources SVC up|down|mixed on NODE
    resource SVC up|down|stopped|partly-stopped|upgrading|ended on NODE
                                 its first monitored resource, where it runs
    cable out|in on NODE         the cable of the first monitored resources; heartbeats take other paths
    lose-store NODE
    backup NODE / restore NODE   its store, run time and copied data are saved, and put back while it is off
    rejoin NODE                  an operator lets a restored node count again
    configure NODE services=svc1,svc2@NODE
                                 a service with a node is that node's alone; svc1@deb2+deb1 lists
                                 the nodes in this order
    timeout NODE SECONDS         every line of the monitor file, as that node reads it, gets this timeout
    services NODE unknown|known  its agent does not say which there are: a daemon that begins has none
    services NODE gone  their files are gone, and the daemon reads that; known: they are back
    stranger SVC takes S | goes  a host outside of the cluster takes its reserved disks S behind each start
    copies apart|together        the link of all replicated disks
    file SVC on NODE wrong|right its file there is not such that it can be started
    unsent SVC on NODE           its file there is changed and sent, but reaches no other node
    deliver NODE                 the files that this node has sent arrive
    calm                         every fault ends
"""

import hashlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.events import PeerConfirmedDead, StandbyGiven, StopKind
from opensvc_hb.core.model.node_state import is_stopping
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.states import ActionVerb, Avail, Status, Verb
from opensvc_hb.core.model.stored_state import Stored
from opensvc_hb.errors import HbError
from opensvc_hb.sim.cluster import disk_threads, reloads, transport
from opensvc_hb.sim.cluster.clones import CLONE_SUFFIX
from opensvc_hb.sim.cluster.confirmations import is_kept_off
from opensvc_hb.sim.cluster.disks import Disk
from opensvc_hb.sim.cluster.hosts import Backup, Crash, CrashKind, Host
from opensvc_hb.sim.cluster.network import NO_FAULTS, NetFaults, Network
from opensvc_hb.sim.cluster.snapshots import Snapshot, take_snapshot
from opensvc_hb.sim.cluster.world import World

VERBS: Mapping[str, Verb] = {verb.value: verb for verb in Verb}


def _has_daemon(host: Host) -> bool:
    return host.core is not None


def _is_awake(host: Host) -> bool:
    return host.is_on and not host.asleep


# For each script command on a node: the condition that the machine must meet, and the function to call.
_NODE_COMMANDS: Mapping[str, tuple[Callable[[Host], bool], Callable[[World, str], object]]] = {
    "kill": (lambda host: host.is_on, World.kill),
    "daemon-start": (lambda host: _is_awake(host) and host.core is None, partial(World.boot, booted=False)),
    "daemon-stop": (_has_daemon, partial(World.stop, kind=StopKind.RESTART)),
    "daemon-kill": (lambda host: host.core is not None or host.openha is not None, World.crash_daemon),
    "leave": (_has_daemon, partial(World.stop, kind=StopKind.LEAVE)),
    "try-leave": (_has_daemon, partial(World.stop, kind=StopKind.TRY_LEAVE)),
    "pause": (_is_awake, World.pause),
    "suspend": (_is_awake, partial(World.pause, stops_clock=True)),
    "stall": (_is_awake, World.stall),
    "resume": (lambda host: host.asleep, World.resume),
    "daemon-pause": (_has_daemon, World.pause_daemon),
    "daemon-resume": (_has_daemon, World.resume_daemon),
    "rejoin": (lambda host: host.core is not None and host.core.run_time.is_restored, World.rejoin),
}


class _DoesNotApply(Exception):
    """A line of the schedule does not apply to the node's present state."""


def _require(condition: object) -> None:
    if not condition:
        raise _DoesNotApply


@dataclass(frozen=True)
class ScriptLine:
    """A line of a schedule, and when it is due, true seconds."""

    at: float
    line: str


class ScriptRunner:
    """Applies the lines of a schedule to a world."""

    def __init__(
        self,
        world: World,
        network: Network | None = None,  # gets the faults of `faults` lines; None if there is no network
        # the services by name; a service that is not listed gets the default settings
        services: Mapping[str, Service] | None = None,
        # whether operators respect the lease's assumptions: they confirm a node dead only when it is off,
        # heed the answer's warning, and erase a store only while its machine is off and the store is not the
        # only record of a restart or of FROZEN_START
        is_honest: bool = False,
    ) -> None:
        self.world = world
        self.network = network
        self.is_honest = is_honest
        self._services = services or {}
        self.store_backups: dict[str, Backup] = {}
        self.snapshots: dict[str, Snapshot] = {}
        self._service_lists: dict[str, str] = {}
        self._timeout_by_node: dict[str, float] = {}
        self._disk_fault_nodes: set[str] = set()

    def do(self, line: str) -> bool:
        """Carry out a line of the schedule; tell whether it applied."""
        keyword, *line_args = line.split()
        handler: Callable[..., None] | None = getattr(self, "_do_" + keyword.replace("-", "_"), None)
        try:
            if keyword in VERBS:
                self._command(VERBS[keyword], line_args)
            elif keyword in _NODE_COMMANDS:
                is_possible, run_command = _NODE_COMMANDS[keyword]
                _require(is_possible(self._host(line_args[0])))
                run_command(self.world, line_args[0])
            elif handler is not None:
                handler(*line_args)
            else:
                raise HbError(f"'{line}': no such deed")
        except _DoesNotApply:
            return False
        return True

    def _host(self, node: str) -> Host:
        return self.world.hosts[node]

    # -- script commands for nodes and daemons -------------------------------------------------

    def _do_boot(self, node: str) -> None:
        _require(not self._host(node).is_on and not is_kept_off(self.world, node))
        self.world.boot(node)

    def _do_copy_on(self, node: str) -> None:
        clone_host = self.world.hosts.get(node + CLONE_SUFFIX)
        _require(clone_host is None or not clone_host.is_on)
        self.world.boot_clone(node)

    def _do_copy_off(self, node: str) -> None:
        clone_host = self.world.hosts.get(node + CLONE_SUFFIX)
        _require(clone_host is not None and clone_host.is_on)
        self.world.kill(node + CLONE_SUFFIX)

    def _do_crash(self, node: str, crash_kind: str, effect_count: str) -> None:
        _require(self._host(node).core)
        self._host(node).crash = Crash(int(effect_count), CrashKind(crash_kind))

    def _do_snapshot(self, node: str) -> None:
        snapshot = take_snapshot(self._host(node), self.world.now)
        if snapshot is None:
            raise _DoesNotApply
        self.snapshots[node] = snapshot

    def _do_revert(self, node: str) -> None:
        _require(node in self.snapshots)
        self.world.revert(node, self.snapshots[node])

    def _do_lose_store(self, node: str) -> None:
        _require(self._may_replace_store(node))
        assert self._host(node).core is None, f"the daemon of {node} runs"
        self._host(node).restore(Backup(Stored(), None, {}))
        self.world.log_line(node, "loses its store")

    def _do_backup(self, node: str) -> None:
        self.store_backups[node] = self._host(node).back_up()

    def _do_restore(self, node: str) -> None:
        _require(node in self.store_backups and self._may_replace_store(node))
        self._host(node).restore(self.store_backups[node])
        self.world.log_line(node, "gets its store of an earlier day")

    def _may_replace_store(self, node: str) -> bool:
        host = self._host(node)
        return host.core is None and not (self.is_honest and self._is_store_needed(host))

    def _is_store_needed(self, host: Host) -> bool:
        """Tell whether a store must be kept: its machine is on, or only it holds a promise to a peer."""
        for node, record in host.stored.peers.items():
            is_on_disk = disk_threads.has_maintenance_notice(self.world, node, record.maintenance)
            if record.pledge or (node in self._disk_fault_nodes and not is_on_disk):
                return True
        restarting_nodes = [node for node, record in host.stored.peers.items() if record.restarting_for_s > 0]
        bad_disk = [node for node in restarting_nodes if node in self._disk_fault_nodes]
        cores = [self._host(n).core for n in bad_disk if not disk_threads.has_restart_notice(self.world, n)]
        return host.is_on or any(core_state is None or is_stopping(core_state.phase) for core_state in cores)

    # -- script commands for links and disks ---------------------------------------------------

    def paths(self, link_kind: str, direction: str) -> Iterator[tuple[str, str]]:
        """Yield (link id, listener) for each path that a `cut` or `heal` line names."""
        left_node, dst = re.split("<?>", direction)
        node_pairs = [(left_node, dst), (dst, left_node)] if "<>" in direction else [(left_node, dst)]
        for sender, listener in node_pairs:
            link_numbers: dict[str, int] = {}
            for link in self._host(sender).config.links_from(sender):
                name = link.type.value
                link_numbers[name] = link_numbers.get(name, 0) + 1
                if link_kind in ("all", name, f"{name}{link_numbers[name]}"):
                    yield link.id, listener

    def _do_cut(self, link_kind: str, direction: str) -> None:
        self.world.cuts.update(self.paths(link_kind, direction))

    def _do_heal(self, kind: str = "", direction: str = "") -> None:
        self.world.cuts -= set(self.paths(kind, direction) if kind else self.world.cuts)

    def _do_weather(self, *assignments: str) -> None:
        if self.network is None:
            raise _DoesNotApply
        args = {name: float(value) for name, _, value in (word.partition("=") for word in assignments)}
        delay_s = args.get("delay", NO_FAULTS.delay_s)
        faults = NetFaults(args.get("loss", 0.0), args.get("doubles", 0.0), delay_s, args.get("bare", 0.0))
        self.network.faults = NO_FAULTS if faults == NO_FAULTS else faults

    def _do_disk(self, node: str, mode: str, number: str = "0") -> None:
        hosts = list(self.world.hosts.values()) if node == "all" else [self._host(node)]
        for host in hosts:
            if mode != "works":
                self._disk_fault_nodes.add(host.name)
            path = host.path
            if mode in ("hangs", "fails"):
                setattr(path, mode, True)
            elif mode == "readonly":
                path.is_read_only = True
            elif mode == "slow":
                path.slow_s = float(number)
            elif mode in ("loses", "tears"):
                setattr(path, mode, int(number))
            elif mode == "other":
                path.other = Disk()
            elif mode == "same":
                path.other = path.booted_with = None
            else:
                path.clear()
        self.world.reservations.follow_paths()

    def _do_store(self, node: str, mode: str, seconds: str = "0") -> None:
        store_faults = self._host(node).store
        store_faults.fails = mode == "fails"
        store_faults.takes_s = float(seconds) if mode == "takes" else 0.0

    def _do_listeners(self, node: str, mode: str, seconds: str = "0") -> None:
        if mode in ("deaf", "hear"):
            self.world.block_ports(node, mode == "deaf")
        else:
            self._host(node).reads_late_s = float(seconds) if mode == "late" else 0.0

    def _do_echo(self, node: str, _on: str, other_node: str) -> None:
        _require(self._host(other_node).core)
        transport.replay_beats(self.world, node, other_node)

    def _do_copy(self, node: str, _on: str, other_node: str, seconds: str) -> None:
        _require(self._host(other_node).core)
        transport.send_unreadable(self.world, node, other_node, float(seconds))

    def _do_key(self, node: str, key_kind: str) -> None:
        # Only one node at a time may have a wrong key, because two such nodes would understand each other.
        _require(key_kind == "same" or all(host.key == "same" for host in self.world.hosts.values()))
        self._host(node).key = key_kind

    def _do_guardian(self, node: str, mode: str) -> None:
        host = self._host(node)
        if mode == "dies":
            # The guardian may die only while a daemon runs, which restarts it and repeats the last order.
            _require(host.core is not None and not host.paused and host.is_on)
            host.guardian.restart()
        elif mode == "mute":
            host.guardian.is_unreachable = True
        else:
            host.guardian.make_reachable()

    def _do_power(self, node: str, mode: str) -> None:
        self.world.faults.power[node] = mode

    # -- script commands for operators and services --------------------------------------------

    def _command(self, verb: Verb, line_args: list[str]) -> None:
        name, _, node = line_args[:3]
        is_forced = line_args[-1] == "force"
        openha = self._host(node).openha
        if openha is not None:
            _require(openha.command(verb, name))
        else:
            _require(self._host(node).core)
            self.world.command(node, name, verb, is_forced, "as told")

    def _do_confirm_dead(self, dead: str, _on: str, node: str) -> None:
        _require(not (self.is_honest and self._host(dead).is_on))
        _require(self._host(node).core)
        command = PeerConfirmedDead(self.world.timeline.next_id(), dead, "operator", "seen dead")
        self.world.orders[command.command_id] = (node, self._host(node).run_id, f"confirm-dead {dead}")
        if self.is_honest and self._host(node).config.lease_links:
            self.world.confirmations[command.command_id] = (node, dead)
        self.world.post(node, command)

    def _do_standby(self, standby_node: str, _on: str, node: str, stage: str) -> None:
        _require(self._host(node).core)
        standby_order = StandbyOrder(standby_node, 0, Stage[stage.upper()], who="operator")
        command = StandbyGiven(self.world.timeline.next_id(), standby_order)
        self.world.orders[command.command_id] = (node, self._host(node).run_id, f"standby {standby_node}")
        self.world.post(node, command)

    def _do_action(self, name: str, verb: str, _on: str, node: str, mode: str, seconds: str = "") -> None:
        faults = self.world.faults
        action_key = (node, name, ActionVerb(verb))
        fault_sets = {"fails": faults.failing, "hangs": faults.hanging, "dirty": faults.dirty}
        if mode in fault_sets:
            fault_sets[mode].add(action_key)
        elif mode == "takes":
            faults.action_s[action_key] = float(seconds.rstrip("s"))
        elif mode == "late":
            faults.ready_delay_s[node, name] = float(seconds.rstrip("s"))
        elif mode == "keeps":
            faults.leaking.add((node, name))
        else:
            faults.ready_delay_s.pop((node, name), None)
            faults.leaking.discard((node, name))
            for fault_set in fault_sets.values():
                fault_set.discard(action_key)

    def _do_agent(self, name: str, _on: str, node: str, mode: str) -> None:
        unknown_status_set = self.world.faults.blind
        (unknown_status_set.add if mode == "blind" else unknown_status_set.discard)((node, name))

    def _do_check(self, name: str, _on: str, node: str, mode: str) -> None:
        check_failing_since = self.world.faults.unfit.pop((node, name), self.world.now)
        self.world.faults.unfit.update({(node, name): check_failing_since} if mode == "fails" else {})
        broken_checks = self.world.faults.broken_checks
        (broken_checks.add if mode == "breaks" else broken_checks.discard)((node, name))

    def _do_processes(self, name: str, _on: str, node: str, mode: str) -> None:
        unkillable = self.world.faults.unkillable
        (unkillable.add if mode == "stuck" else unkillable.discard)((node, name))

    def _do_resources(self, name: str, avail: str, _on: str, node: str) -> None:
        _require(not self.is_honest or name in self._host(node).running)
        self.world.resources(node, name, Avail(avail))

    def _do_agent_freeze(self, name: str, _on: str, node: str) -> None:
        self.world.freeze_in_agent(node, name, True)

    def _do_agent_thaw(self, name: str, _on: str, node: str) -> None:
        self.world.freeze_in_agent(node, name, False)

    def _do_resource(self, name: str, mode: str, _on: str, node: str) -> None:
        _require(name in self._host(node).running)
        runner = self._host(node).runner
        if mode == "partly-stopped":
            runner.partly_stopped.add(name)
            runner.set_resource(name, Status.DOWN)
        else:
            runner.partly_stopped.discard(name)
            runner.set_resource(name, Status[mode.upper()])

    def _do_cable(self, position: str, _on: str, node: str) -> None:
        self._host(node).runner.has_cable = {"in": True, "out": False}[position]

    def _do_configure(self, node: str, services: str) -> None:
        config = self._host(node).config
        configs = {}
        for service_spec in services.partition("=")[2].split(","):
            name, _, node_list = service_spec.partition("@")
            nodes = tuple(node_list.split("+")) if node_list else config.nodes
            service = self._services.get(name) or Service(name, name, nodes)
            if node_list and service.nodes != nodes:
                service = replace(service, nodes=nodes, file=node_list)  # give the file another digest
            configs[name] = service
        configs = {name: service for name, service in configs.items() if node in service.nodes}
        self._service_lists[node] = services
        reloads.change_config(self.world, node, replace(config, services=configs, digest=self._digest(node)))

    def _do_timeout(self, node: str, seconds: str) -> None:
        self._timeout_by_node[node] = float(seconds)
        config = self._host(node).config
        links = tuple(replace(link, timeout_s=float(seconds)) for link in config.links)
        reloads.change_config(self.world, node, replace(config, links=links, digest=self._digest(node)))

    def _digest(self, node: str) -> bytes:
        """Return a digest of a node's changed configuration, equal for equal configurations."""
        timeout_s = self._timeout_by_node.get(node)
        service_list = self._service_lists.get(node, "") if len(self._host(node).config.nodes) <= 2 else ""
        config_text = service_list + ("" if timeout_s is None else f" timeout={timeout_s!r}")
        return hashlib.blake2b(config_text.encode(), digest_size=8).digest()

    def _do_services(self, node: str, mode: str) -> None:
        if mode == "known":
            reloads.restore_services(self.world, node)
        elif mode == "gone":
            reloads.remove_service_files(self.world, node)
        else:
            self._host(node).agent_is_mute = True

    def _do_file(self, name: str, _on: str, node: str, mode: str) -> None:
        reloads.set_file_validity(self.world, node, name, mode == "right")

    def _do_unsent(self, name: str, _on: str, node: str) -> None:
        reloads.send_file_in_vain(self.world, node, name)

    def _do_deliver(self, node: str) -> None:
        reloads.deliver_files(self.world, node)

    def _do_copies(self, mode: str) -> None:
        self.world.replicas.is_cut = mode == "apart"

    def _do_stranger(self, name: str, mode: str, after_s: str = "0") -> None:
        reservations = self.world.reservations
        if mode == "takes":
            reservations.steal_delays_s[name] = float(after_s)
        else:
            reservations.remove_foreign_host(name)

    def _do_calm(self) -> None:
        world = self.world
        for name in {name for host in world.hosts.values() for name in host.config.services}:
            world.reservations.remove_foreign_host(name)
        world.replicas.is_cut = False
        world.cuts.clear()
        world.confirmations.clear()
        world.faults.clear()
        if self.network is not None:
            self.network.faults = NO_FAULTS
        for node, host in world.hosts.items():
            host.path.clear()
            host.path.other = host.path.booted_with = None
            host.runner.broken.clear()
            host.runner.has_cable = True
            host.store.fails = False
            host.store.takes_s = 0.0
            host.guardian.make_reachable()
            host.reads_late_s = 0.0
            host.key = "same"
            if host.is_deaf:
                world.block_ports(node, is_deaf=False)
            host.crash = None
            reloads.restore_services(world, node)
            reloads.deliver_files(world, node)
            for name in sorted(host.invalid_services):
                reloads.set_file_validity(world, node, name, is_valid=True)
            if host.asleep:
                world.resume(node)
            elif host.paused:
                world.resume_daemon(node)

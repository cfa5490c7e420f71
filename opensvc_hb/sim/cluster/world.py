"""A deterministic world: nodes with unchanged cores, links, disks, actions, operators, true time.

The world plays the daemon's shell. This module has the operations on it: machines are booted, killed, paused
and reverted, daemons die, paths are cut, operators give commands. Other modules do the rest: `executor`
(effects), `inboxes` (events), `transport` and `disk_threads` (beats), `agents` (probes). Nothing is random
unless `SimSettings` has a seed: then delays vary, in the same way for the same seed.
The caller decides what goes wrong.

Every event carries the time of its node's own clock; `now` is the world's true time.
"""

from functools import partial

from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.events import GuardianActed, RunTimeStored, StartWaits
from opensvc_hb.core.model.node_state import new_node
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.run_time import RUN_TIME_STEP_S
from opensvc_hb.core.model.start_permit import StartPermit
from opensvc_hb.core.model.states import Avail, State, Verb
from opensvc_hb.core.peers.restored_node import next_run_time_s
from opensvc_hb.sim.cluster import agents, crash_notices
from opensvc_hb.sim.cluster.actions import Action, Runner
from opensvc_hb.sim.cluster.agents import make_report
from opensvc_hb.sim.cluster.clocks import Clock
from opensvc_hb.sim.cluster.clones import CLONE_SUFFIX
from opensvc_hb.sim.cluster.confirmations import is_kept_off
from opensvc_hb.sim.cluster.copied_data import CopiedData
from opensvc_hb.sim.cluster.disk_threads import start_disk_threads, when_running
from opensvc_hb.sim.cluster.guardian import Guardian
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.inboxes import Inboxes
from opensvc_hb.sim.cluster.reloads import config_seen_by_daemon
from opensvc_hb.sim.cluster.replicas import Replicas
from opensvc_hb.sim.cluster.reservations import DiskReservations
from opensvc_hb.sim.cluster.shared_state import SimSettings, SimState
from opensvc_hb.sim.cluster.snapshots import Snapshot, restore_snapshot


# A node's run time is on the disk of its store, and shares that disk's faults.
class RunTimeKeeper:
    """The thread in one run of a daemon."""

    def __init__(self, sim: SimState, host: Host) -> None:
        self._sim = sim
        self._host = host
        self._run_id = host.run_id
        self._rejoin_s = 0  # the number that an operator wants written next; 0 for none
        self._is_writing = False

    def begin(self) -> None:
        wait_s = self._host.clock.true_duration(RUN_TIME_STEP_S)
        self._sim.timeline.after(wait_s, when_running, self._host, self._work, self._run_id)

    def rejoin(self, run_time_s: int) -> None:
        self._rejoin_s = run_time_s
        when_running(self._host, self._write_next, self._run_id)

    def _work(self) -> None:
        self.begin()
        self._write_next()

    def _write_next(self) -> None:
        assert self._host.core is not None, "the thread ends with its daemon"
        run_time_s = self._rejoin_s or next_run_time_s(self._host.core)
        if self._is_writing or run_time_s is None:
            return
        self._rejoin_s = 0
        self._is_writing = True
        # The number reaches the disk before the write returns, so a power cut can come between the two.
        half_s = self._host.store.takes_s / 2
        self._sim.timeline.after(half_s, self._reach_disk, run_time_s, half_s)

    def _reach_disk(self, run_time_s: int, rest_s: float) -> None:
        host = self._host
        if host.run_id != self._run_id or host.store.fails:
            self._is_writing = False
            return
        host.run_time_s = run_time_s
        self._sim.timeline.after(rest_s, when_running, host, lambda: self._report(run_time_s), self._run_id)

    def _report(self, run_time_s: int) -> None:
        self._is_writing = False
        self._sim.post(self._host.name, RunTimeStored(run_time_s))


class World(SimState):
    """The cluster in one process. All methods act at the world's present `now`."""

    def __init__(self, configs: tuple[Config, ...], settings: SimSettings | None = None) -> None:
        super().__init__(settings or SimSettings())
        self.reservations = DiskReservations(self)
        self.replicas = Replicas(self)
        self.copied_data = CopiedData(self)
        self.inboxes = Inboxes(self)
        self._keepers: dict[str, RunTimeKeeper] = {}  # by machine, that of its last daemon
        for config in configs:
            self.hosts[config.node] = new_host(self, self.reservations, config, config.node)

    def post(self, node: str, event: ev.Event) -> None:
        self.inboxes.give(node, event)

    def post_after(self, delay_s: float, node: str, event: ev.Event) -> None:
        self.inboxes.later(delay_s, node, event)

    # -- operations on machines, daemons and services --------------------------------------

    def boot(self, node: str, booted: bool = True) -> None:
        """Start the daemon of a node; `booted` means that the machine was off before."""
        host = self.hosts[node]
        if booted:
            self.switched_at = self.now
            self.reservations.on_boot(node)
            self.replicas.on_boot(node)
            host.runner.power_off()
            host.guardian.power_off()
            host.guardian = new_guardian(self, node, host.runner)
            host.clock = new_clock(self, node)
            host.is_on = True
            host.asleep = False
            host.has_stored = False
            host.announced_at = []
            host.crash_count = 0
            host.has_sent_beat = not self.settings.has_twins
            host.path.booted_with = host.path.other
        host.path.other = host.path.booted_with  # a restarted daemon finds the same disk as the previous one
        host.forget_daemon()
        host.woke_at = self.now
        host.has_exited = False
        config = config_seen_by_daemon(host)
        host.core = new_node(config)
        host.permit = StartPermit()
        self._start_threads(host)
        self.log_line(node, "boots" if booted else "daemon starts")
        is_first_run = not host.has_sent_beat
        old_lease = host.guardian.lease()
        is_boot = is_first_run or not host.has_stored
        started = ev.DaemonStarted(config, host.stored, is_boot, *old_lease, first_start=is_first_run)
        started = replace(started, run_time_s=host.run_time_s)
        self.inboxes.give(node, started, *host.guardian.greet_daemon())
        if host.is_deaf:
            self.block_ports(node)
        if host.frozen:
            self.inboxes.give(node, ev.AgentFlagsSeen(host.frozen))
        for slot_reader in list(host.readers.values()):
            slot_reader.begin()

    def _start_threads(self, host: Host) -> None:
        start_disk_threads(self, host)
        if self.settings.has_run_time:
            self._keepers[host.name] = RunTimeKeeper(self, host)
            self._keepers[host.name].begin()

    def rejoin(self, node: str) -> None:
        """Have an operator type `rejoin` for a node that knows that it was restored."""
        state = self.hosts[node].core
        assert state is not None, "its daemon takes the order"
        self.on_rejoin(node)
        self._keepers[node].rejoin(state.run_time.remembered_s)

    def boot_clone(self, node: str) -> None:
        """Power on a clone of a node, with a copy of the node's current store."""
        name = node + CLONE_SUFFIX
        if name not in self.hosts:
            self.hosts[name] = new_host(self, self.reservations, self.hosts[node].config, name)
        self.hosts[name].restore(self.hosts[node].back_up())
        self.boot(name)

    def kill(self, node: str) -> None:
        """Power a node off; writes that were in progress may still reach the disk."""
        host = self.hosts[node]
        self.kill_daemon(node)
        host.runner.power_off()
        host.guardian.power_off()
        host.is_on = False
        host.asleep = host.is_stalled = False
        host.paused_clock_s = None
        self.switched_at = self.now
        random_stream = f"stuck {node}"
        host.path.stuck = [hung_io for hung_io in host.path.stuck if self.random.draw(random_stream) >= 0.5]
        self.log_line(node, "is killed")

    def kill_daemon(self, node: str) -> None:
        """Kill the daemon, ours or the C program; its services keep running."""
        host = self.hosts[node]
        if host.openha is not None:
            host.openha.end()
            host.openha = None
        if host.writing is not None and not host.store.fails and self.random.draw(f"store {node}") < 0.5:
            host.stored = host.writing[1]  # a write in progress may still reach the disk
        crash_notices.on_daemon_death(self, host)
        host.core = None
        host.ended_at = self.now
        host.crash_count += not (host.has_promised and host.has_exited)
        host.forget_daemon()

    def crash_daemon(self, node: str) -> None:
        """Kill the daemon; a service manager starts the next one."""
        self.kill_daemon(node)
        if self.settings.respawn_s:
            self.timeline.after(self.settings.respawn_s, self._respawn, node, self.hosts[node].run_id)

    def _respawn(self, node: str, run_id: int) -> None:
        host = self.hosts[node]
        if host.run_id == run_id and host.asleep:
            self.timeline.after(self.settings.respawn_s, self._respawn, node, run_id)
        elif host.run_id == run_id:
            self.boot(node, booted=False)

    def pause(self, node: str, stops_clock: bool = False) -> None:
        """Pause all processes of a node, and its clock if `stops_clock`; its resources stay up."""
        host = self.hosts[node]
        if stops_clock:
            host.paused_clock_s = host.clock.reading_at(self.now)
        host.paused = host.asleep = True
        host.asleep_since = self.now
        host.runner.sleep()
        host.guardian.sleep()
        self.log_line(node, "is paused")

    def stall(self, node: str) -> None:
        """Pause a node, perhaps for longer than the lease allows."""
        self.pause(node)
        self.hosts[node].is_stalled = True

    def revert(self, node: str, snapshot: Snapshot) -> None:
        """Restore a machine from a snapshot; it is paused until it is resumed."""
        host = self.hosts[node]
        self.kill(node)
        host.guardian = new_guardian(self, node, host.runner)
        host.is_on = host.paused = host.asleep = host.has_sent_beat = True
        host.has_stored = True
        host.forget_daemon()
        restore_snapshot(host, snapshot)
        host.runner.sleep()
        host.guardian.sleep()
        self._start_threads(host)
        for slot_reader in list(host.readers.values()):
            slot_reader.begin()
        self.log_line(node, "is put back to its snapshot")

    def pause_daemon(self, node: str) -> None:
        """Pause only the daemon, not the guardian and the services."""
        self.hosts[node].paused = True
        self.log_line(node, "its daemon is paused")

    def resume(self, node: str) -> None:
        """Resume a paused node: its clock, its actions, its guardian and its daemon."""
        host = self.hosts[node]
        host.paused = False
        host.woke_at = self.now
        self.log_line(node, "goes on")
        if host.paused_clock_s is not None:
            host.clock = Clock(self.now, host.paused_clock_s, host.clock.rate)
            host.paused_clock_s = None
            self.on_resumed(node)
        if host.is_stalled:
            host.is_stalled = False
            self.on_stall_ended(node)
        if host.asleep:
            host.asleep = False
            self.on_awake()
            host.runner.wake()
            host.guardian.wake()
        if host.core is not None and not host.paused:
            self.inboxes.wake_daemon(node, host)

    def resume_daemon(self, node: str) -> None:
        """Let the daemon continue, unless the whole machine is paused."""
        host = self.hosts[node]
        if host.paused and not host.asleep:
            self.resume(node)

    def command(self, node: str, service: str, verb: Verb, force: bool = False, reason: str = "") -> int:
        """Give an operator's command for `SVC[,SVC...]`; return its last id, the key in `replies`."""
        state = self.hosts[node].core
        events = []
        for name in service.split(","):
            command_id = self.timeline.next_id()
            dest = ""
            if state is not None:
                self.orders[command_id] = (node, self.hosts[node].run_id, f"{verb.value} {name}")
                is_idle = name in state.instances and state.instances[name].state is State.STOPPED
                dest = node if verb is Verb.SWITCH and is_idle else ""  # move a stopped service to this node
            events.append(ev.CommandGiven(command_id, name, verb, force, "operator", reason, to=dest))
        self.inboxes.give(node, *events)
        return command_id

    def block_ports(self, node: str, is_deaf: bool = True) -> None:
        """Let another program occupy the ports of a node's listeners; free them if not `is_deaf`."""
        host = self.hosts[node]
        host.is_deaf = is_deaf
        for link in host.config.links:
            if link.node != node and not link.type.is_slot:
                failure_event = ev.LinkFailed(link.id, "Address already in use", is_deaf=True)
                self.inboxes.give(node, failure_event if is_deaf else ev.LinkWorks(link.id))

    def stop(self, node: str, kind: ev.StopKind) -> None:
        """Stop a daemon cleanly."""
        self.inboxes.give(node, ev.DaemonStopping(kind))

    def resources(self, node: str, service: str, avail: Avail) -> None:
        """Set the state of a service's resources, and report it to the daemon at once."""
        host = self.hosts[node]
        host.runner.set_resources(service, avail)
        resource_reports = make_report(host, service).resources
        self.inboxes.give(node, ev.ResourcesReported(service, avail, resource_reports))

    def freeze_in_agent(self, node: str, service: str, is_frozen: bool) -> None:
        """Have an operator freeze a service in the agent of a node, or thaw it there."""
        host = self.hosts[node]
        host.frozen = host.frozen | {service} if is_frozen else host.frozen - {service}
        self.inboxes.give(node, ev.AgentFlagsSeen(host.frozen))

    def run(self, seconds: float) -> None:
        self.timeline.run_until(self.now + seconds)

    # -- queries about the simulated cluster ----------------------------------------------

    def state(self, node: str, service: str) -> str:
        """Return the state of an instance as its node announces it; `-` without a daemon."""
        host = self.hosts[node]
        if host.openha is not None:
            return host.openha.states[service].name
        return "-" if host.core is None else host.core.instances[service].state.name

    def nodes_running(self, service: str) -> list[str]:
        """Return the nodes where part of a service is really up, or may be."""
        return [node for node, host in self.hosts.items() if host.runner.occupies(service)]

    # -- resets and power-offs ------------------------------------------------------------

    def reset(self, node: str) -> None:
        """Reset a machine on the order of its daemon or its guardian."""
        self.resets_count += 1
        if self.settings.resets:
            self.switch_off(node)

    def switch_off(self, node: str) -> None:
        self.kill(node)
        if self.settings.reboot_s is not None:
            self.timeline.after(self.settings.reboot_s, self._boot_again, node)

    def _boot_again(self, node: str) -> None:
        if not self.hosts[node].is_on and not is_kept_off(self, node):
            self.boot(node)


def new_host(sim: SimState, reservations: DiskReservations, config: Config, node: str) -> Host:
    """Return a machine that is off."""

    def on_svc_up(service: str) -> None:
        reservations.reserve(node, service)
        sim.on_occupied(node, service)

    def true_duration(local_seconds: float) -> float:
        return host.clock.true_duration(local_seconds)

    def on_await(action: Action, ready_limit_s: float) -> None:
        request = action.request
        event = StartWaits(request.service, request.action_id, "app#1", sim.local_time(node) + ready_limit_s)
        if action.run_id == sim.hosts[node].run_id:
            sim.post(node, event)

    on_finished = partial(agents.action_ended, sim, node)
    on_down = partial(reservations.release, node)
    runner = Runner(node, sim.timeline, sim.faults, on_finished, on_await, on_svc_up, on_down, true_duration)
    runner.starts_indirectly = sim.settings.has_others_begin
    host = Host(config, runner, new_guardian(sim, node, runner), node)
    host.has_sent_beat = not sim.settings.has_twins
    if sim.settings.evaluate_every_s is not None:
        sim.timeline.after(sim.settings.evaluate_every_s, agents.probe_all_services, sim, node)
    return host


def new_clock(sim_state: SimState, node: str) -> Clock:
    clock_rate = sim_state.settings.rates.get(node)
    if clock_rate is None:
        return Clock()
    return Clock(sim_state.now, sim_state.random.uniform(f"clock {node}", 1.0, 1000.0), clock_rate)


def _reset_by_guardian(sim: SimState, node: str) -> None:
    sim.on_guardian_reset(node)
    sim.reset(node)


def new_guardian(sim: SimState, node: str, runner: Runner) -> Guardian:
    def on_act(service: str, action_text: str) -> None:
        sim.log_line(node, action_text)
        sim.on_guardian(node, service)
        if service:
            agents.schedule_probe(sim, node, service, agents.PROBE_AFTER_S)

    def report(event: GuardianActed) -> bool:
        has_daemon = sim.hosts[node].core is not None
        if has_daemon:
            sim.post_after(0.0, node, event)
        return has_daemon

    def to_true_s(local_time: float) -> float:
        return sim.hosts[node].clock.true_time(local_time)

    clock = partial(sim.local_time, node)
    reset = partial(_reset_by_guardian, sim, node)
    conf = sim.settings
    return Guardian(
        sim.timeline,
        runner,
        clock,
        to_true_s,
        on_act,
        report,
        lambda: sim.hosts[node].core is not None,
        reset,
        conf.kill_s,
        conf.holds_more,
        conf.watchdog_s,
        conf.stop_launch_s,
        partial(sim.log_line, node),
    )

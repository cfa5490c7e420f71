"""A deterministic world: nodes with unchanged cores, links, disks, actions, operators, true time.

The world plays the daemon's shell. This module has the operations on it: machines are booted, killed, paused
and reverted, daemons die, paths are cut, operators give commands. Other modules do the rest: `performer`
(effects), `inboxes` (events), `carriage` and `disk_threads` (beats), `agents` (probes), `machines`
(construction). Nothing is random unless `WorldSettings` has a seed: then delays vary, in the same way for the
same seed. The caller decides what goes wrong.

Every event carries the time of its node's own clock; `now` is the world's true time.
"""

from __future__ import annotations

from typing import List, Optional, Tuple

from opensvc_hb.core import events as ev
from opensvc_hb.core.config import Config
from opensvc_hb.core.node_state import new_node
from opensvc_hb.core.start_permit import StartPermit
from opensvc_hb.core.states import Avail, State, Verb
from opensvc_hb.sim.agents import report
from opensvc_hb.sim.clocks import Clock
from opensvc_hb.sim.disk_threads import connect
from opensvc_hb.sim.inboxes import Inboxes
from opensvc_hb.sim.machines import new_clock, new_guardian, new_host
from opensvc_hb.sim.openha_node import OpenHaNode
from opensvc_hb.sim.reloads import as_read
from opensvc_hb.sim.replicas import Replicas
from opensvc_hb.sim.reservations import Reservations
from opensvc_hb.sim.snapshots import Snapshot, put_back
from opensvc_hb.sim.stage import Nature, Stage
from opensvc_hb.sim.twins import MARK


class World(Stage):
    """The cluster in one process. All methods act at the world's present `now`."""

    def __init__(self, configs: Tuple[Config, ...], nature: Optional[Nature] = None) -> None:
        super().__init__(nature or Nature())
        self.reservations = Reservations(self)
        self.replicas = Replicas(self)
        self.inboxes = Inboxes(self)
        for config in configs:
            self.hosts[config.node] = new_host(self, self.reservations, config, config.node)

    def give(self, node: str, event: ev.Event) -> None:
        self.inboxes.give(node, event)

    def later(self, delay_s: float, node: str, event: ev.Event) -> None:
        self.inboxes.later(delay_s, node, event)

    # -- operations ----------------------------------------------------------------------

    def boot(self, node: str, booted: bool = True) -> None:
        """Start the daemon of a node; `booted` means that the machine was off before."""
        host = self.hosts[node]
        if booted:
            self.turned_at = self.now
            self.reservations.booted(node)
            self.replicas.booted(node)
            host.runner.power_off()
            host.guardian.power_off()
            host.guardian = new_guardian(self, node, host.runner)
            host.clock = new_clock(self, node)
            host.is_on, host.asleep = True, False
            host.has_spoken = not self.nature.has_twins
            host.path.booted_with = host.path.other
        host.path.other = host.path.booted_with  # a restarted daemon finds the same disk as the previous one
        host.forget_daemon()
        host.woke_at = self.now
        config = as_read(host)
        host.core, host.leave = new_node(config), StartPermit()
        connect(self, host)
        self.say(node, "boots" if booted else "daemon starts")
        was_off = not host.has_spoken
        inherited = host.guardian.lease()
        started = ev.DaemonStarted(config, host.stored, booted or was_off, *inherited, was_off=was_off)
        self.inboxes.give(node, started)
        if host.is_deaf:
            self.deafen(node)
        if host.frozen:
            self.inboxes.give(node, ev.AgentFlagsSeen(host.frozen))
        for reader in list(host.readers.values()):
            reader.begin()

    def switch_on_copy(self, node: str) -> None:
        """Power on a clone of a node, with a copy of the node's current store."""
        name = node + MARK
        if name not in self.hosts:
            self.hosts[name] = new_host(self, self.reservations, self.hosts[node].config, name)
        self.hosts[name].stored = self.hosts[node].stored
        self.boot(name)

    def kill(self, node: str) -> None:
        """Power a node off; writes that were in progress may still reach the disk."""
        host = self.hosts[node]
        self.kill_daemon(node)
        host.runner.power_off()
        host.guardian.power_off()
        host.is_on, host.asleep = False, False
        host.stopped_at_s = None
        self.turned_at = self.now
        arrives = f"stuck {node}"
        host.path.stuck = [late for late in host.path.stuck if self.chance.draw(arrives) >= 0.5]
        self.say(node, "is killed")

    def boot_openha(self, node: str, booted: bool = True) -> None:
        """Start the C program on a node; `booted` means that the machine was off before."""
        host = self.hosts[node]
        if booted:
            host.runner.power_off()
            host.is_on, host.asleep = True, False
        host.openha = OpenHaNode(self, node)

    def kill_daemon(self, node: str) -> None:
        """Kill the daemon, ours or the C program; its services keep running."""
        host = self.hosts[node]
        if host.openha is not None:
            host.openha.end()
            host.openha = None
        if host.writing is not None and not host.store.fails and self.chance.draw(f"store {node}") < 0.5:
            host.stored = host.writing[1]  # a write in progress may still reach the disk
        host.core = None
        host.forget_daemon()

    def pause(self, node: str, with_clock: bool = False) -> None:
        """Pause all processes of a node, and its clock if `with_clock`; its resources stay up."""
        host = self.hosts[node]
        if with_clock:
            host.stopped_at_s = host.clock.reads(self.now)
        host.paused = host.asleep = True
        host.runner.sleep()
        host.guardian.sleep()
        self.say(node, "is paused")

    def put_back(self, node: str, snapshot: Snapshot) -> None:
        """Restore a machine from a snapshot; it is paused until it is resumed."""
        host = self.hosts[node]
        self.kill(node)
        host.guardian = new_guardian(self, node, host.runner)
        host.is_on = host.paused = host.asleep = host.has_spoken = True
        host.forget_daemon()
        put_back(host, snapshot)
        host.runner.sleep()
        host.guardian.sleep()
        connect(self, host)
        for reader in list(host.readers.values()):
            reader.begin()
        self.say(node, "is put back to its snapshot")

    def pause_daemon(self, node: str) -> None:
        """Pause only the daemon, not the guardian and the services."""
        self.hosts[node].paused = True
        self.say(node, "its daemon is paused")

    def resume(self, node: str) -> None:
        """Resume a paused node: its clock, its actions, its guardian and its daemon."""
        host = self.hosts[node]
        host.paused = False
        host.woke_at = self.now
        self.say(node, "goes on")
        if host.stopped_at_s is not None:
            host.clock = Clock(self.now, host.stopped_at_s, host.clock.rate)
            host.stopped_at_s = None
            self.on_resumed(node)
        if host.asleep:
            host.asleep = False
            host.runner.wake()
            host.guardian.wake()
        if host.core is not None and not host.paused:
            self.inboxes.wake(node, host)

    def resume_daemon(self, node: str) -> None:
        """Let the daemon continue, unless the whole machine is paused."""
        host = self.hosts[node]
        if host.paused and not host.asleep:
            self.resume(node)

    def command(self, node: str, service: str, verb: Verb, force: bool = False, reason: str = "") -> int:
        """Give an operator's command on a node; return its id, the key in `replies`."""
        number, core, to = self.timeline.number(), self.hosts[node].core, ""
        if core is not None:
            self.orders[number] = (node, self.hosts[node].life, f"{verb.value} {service}")
            is_idle = service in core.instances and core.instances[service].state is State.STOPPED
            to = node if verb is Verb.SWITCH and is_idle else ""  # as a `switch` without `--to` advises
        self.inboxes.give(node, ev.CommandGiven(number, service, verb, force, "operator", reason, to=to))
        return number

    def deafen(self, node: str, is_deaf: bool = True) -> None:
        """Let another program occupy the ports of a node's listeners; free them if not `is_deaf`."""
        host = self.hosts[node]
        host.is_deaf = is_deaf
        for link in host.config.links:
            if link.node != node and not link.type.is_slot:
                failed = ev.LinkFailed(link.id, "Address already in use", is_deaf=True)
                self.inboxes.give(node, failed if is_deaf else ev.LinkWorks(link.id))

    def stop(self, node: str, kind: ev.StopKind) -> None:
        """Stop a daemon cleanly."""
        self.inboxes.give(node, ev.DaemonStopping(kind))

    def resources(self, node: str, service: str, avail: Avail) -> None:
        """Set the state of a service's resources, and report it to the daemon at once."""
        host = self.hosts[node]
        host.runner.set_resources(service, avail)
        answers = report(host, service).resources
        self.inboxes.give(node, ev.ResourcesReported(service, avail, answers))

    def freeze_in_agent(self, node: str, service: str, frozen: bool) -> None:
        """Have an operator freeze a service in the agent of a node, or thaw it there."""
        host = self.hosts[node]
        host.frozen = host.frozen | {service} if frozen else host.frozen - {service}
        self.inboxes.give(node, ev.AgentFlagsSeen(host.frozen))

    def run(self, seconds: float) -> None:
        self.timeline.run_until(self.now + seconds)

    # -- queries -------------------------------------------------------------------------

    def state(self, node: str, service: str) -> str:
        """Return the state of an instance as its node announces it; `-` without a daemon."""
        host = self.hosts[node]
        if host.openha is not None:
            return host.openha.states[service].name
        return "-" if host.core is None else host.core.instances[service].state.name

    def where(self, service: str) -> List[str]:
        """Return the nodes where part of a service is really up, or may be."""
        return [node for node, host in self.hosts.items() if host.runner.occupies(service)]

    # -- power ----------------------------------------------------------------------------

    def reset(self, node: str) -> None:
        """Reset a machine on the order of its daemon or its guardian."""
        self.resets_count += 1
        if self.nature.resets:
            self.switch_off(node)

    def switch_off(self, node: str) -> None:
        self.kill(node)
        if self.nature.reboot_s is not None:
            self.timeline.after(self.nature.reboot_s, self._boot_again, node)

    def _boot_again(self, node: str) -> None:
        if not self.hosts[node].is_on:
            self.boot(node)

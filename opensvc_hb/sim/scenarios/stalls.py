"""Fault scenarios of machines that stall while their clocks go on, and the events of an ordinary week."""

from opensvc_hb.sim.scenarios.reloads import delay_lines
from opensvc_hb.sim.scenarios.suspend import SuspendScenarios


class NearTimeoutScenarios(SuspendScenarios):
    """All scenarios, including those about the end of a silence."""

    def almost_silent(self, node: str) -> list[str]:
        """A node is silent for almost the timeout, again and again."""
        path = f"all {node}>{self.other(node)}"
        script_lines = []
        delay_s = 0.0
        for _ in range(self.random.choice([1, 3, 8])):
            script_lines.append(f"+{delay_s:.4f} cut {path}")
            delay_s += self._rnd_s(0.85, 0.98)
            script_lines.append(f"+{delay_s:.4f} heal {path}")
            delay_s += self._rnd_s(0.11, 0.2)
        return script_lines

    def late_fault(self, node: str) -> list[str]:
        """n1 falls silent, and a fault or command hits n2 just before the takeover."""
        peer = self.other(node)
        name = self._service()
        silence_at_s = 1.5 * self.t + 2 * self.spec.start_s
        at = silence_at_s + self._rnd_s(0.8, 1.02)
        recover_at_s = self.random.choice([at + self._rnd_s(0.0, 0.1), at + self._rnd_s(0.1, 4.0)])
        path = f"all {node}<>{peer}"
        script = [f"+{silence_at_s:.4f} kill {node}", f"+{recover_at_s:.4f} boot {node}"]
        if self.random.random() < 0.5:
            script = [f"+{silence_at_s:.4f} cut {path}", f"+{recover_at_s:.4f} heal {path}"]
        setup = [*(f"unfreeze {name} on {host}" for host in (node, peer)), f"switch {name} on {peer}"]
        return [*setup, *script, *delay_lines(self._random_fault(peer), at), *self._recovery_lines(peer, at)]

    def nothing(self, node: str) -> list[str]:
        return []

    def _random_fault(self, node: str) -> list[str]:
        choose = self.random.choice
        name = choose(self.spec.service_names)
        duration_s = self._rnd_s(0.0, 1.0)
        script_lines = [
            f"{choose(['freeze-stop', 'force-start', 'start'])} {name} on {node}",
            f"daemon-kill {node}",
            f"daemon-stop {node}",
            f"leave {node}",
            f"crash {node} {choose(['daemon', 'machine', 'pause'])} {self.random.randrange(8)}",
            f"store {node} fails",
            f"store {node} takes {duration_s:.3f}",
            f"disk {node} {choose(['hangs', 'fails', 'readonly'])}",
            f"guardian {node} {choose(['dies', 'mute'])}",
            f"configure {node} services={self.spec.services}",
        ]
        extra_choices = [self.operator(node), [f"freeze-stop {name} on {node}", f"unfreeze {name} on {node}"]]
        return choose([*extra_choices, *([line] for line in script_lines)])

    def _recovery_lines(self, node: str, delay_s: float) -> list[str]:
        """Return lines that end, after `delay_s`, any fault that `_random_fault` may have caused."""
        recover_at_s = delay_s + self.random.choice([0.1, 0.5, 2.0]) * self.t
        script = [f"daemon-start {node}", f"boot {node}", f"daemon-resume {node}", f"store {node} works"]
        script += [f"disk {node} works", f"guardian {node} answers"]
        return [f"+{recover_at_s:.4f} {line}" for line in script]


class StallScenarios(NearTimeoutScenarios):
    """All scenarios so far, plus those about stalls and ordinary events."""

    def _stall(self, node: str, stall_s: float) -> list[str]:
        return [f"stall {node}", f"+{stall_s:.4f} resume {node}"]

    def stalled(self, node: str) -> list[str]:
        """A machine wakes before, during or long after the takeover."""
        stall_s = self.random.choice([self._rnd_s(0.4, 0.9), self._rnd_s(0.85, 1.1), self._rnd_s(1.1, 4.0)])
        return self._stall(node, stall_s)

    def all_stalled(self, _node: str) -> list[str]:
        """All machines stall together, and wake at once or one after the other."""
        stall_s = self._rnd_s(0.5, 3.0)
        skew_t = self.random.choice([0.0, 0.0, 0.1, 2.0])
        lines = []
        for node in self.spec.node_names:
            lines += self._stall(node, stall_s + self._rnd_s(0.0, skew_t))
        return lines

    def stalled_unheard(self, node: str) -> list[str]:
        """A machine wakes without its networks. The peer's disk may take no write after its claim."""
        if not self.spec.uses_lease:
            return []
        peer = self.other(node)
        stall_s = self._rnd_s(0.7, 1.6)
        heal_s = stall_s + self._rnd_s(0.5, 2.0)
        lines = [*self._stall(node, stall_s), *self._cut_networks(node, heal_s)]
        faults = [f"disk {peer} readonly", f"disk {peer} readonly", f"disk {node} hangs", f"stall {peer}"]
        lines.append(f"+{self._rnd_s(0.7, 1.0):.4f} {self.random.choice(faults)}")
        return [*lines, f"+{heal_s:.4f} disk all works", f"+{heal_s:.4f} resume {peer}"]

    def stalled_and_forgotten(self, node: str) -> list[str]:
        """A machine wakes when its peer has taken over, and has then restarted or been reinstalled."""
        peer = self.other(node)
        ended_at_s = self._rnd_s(1.0, 2.0)
        ending = self.random.choice([self.reinstalled, self.power_cut, self.daemon_killed])(peer)
        return [*self._stall(node, ended_at_s + self._rnd_s(0.5, 4.0)), *delay_lines(ending, ended_at_s)]

    # -- the events of an ordinary week, in seconds --------------------------------------------

    def daemon_crashes(self, node: str) -> list[str]:
        """The service manager starts the next daemon."""
        return [f"daemon-kill {node}"]

    def daemon_restarts(self, node: str) -> list[str]:
        """One daemon or all are restarted on idle or busy machines, or stay away."""
        away_s = self.spec.respawn_s * self.random.choice([1.0, 1.0, 3.0, 20.0])
        lines = []
        for each in self.random.choice([(node,), self.spec.node_names]):
            lines += [f"daemon-stop {each}", f"+{away_s:.4f} daemon-start {each}"]
        return lines

    def snapshot_of_all(self, _node: str) -> list[str]:
        stall_s = self.random.choice([6.0, 10.0])
        return [line for node in self.spec.node_names for line in self._stall(node, stall_s)]

    def spare_is_repaired(self, node: str) -> list[str]:
        """A node is shut down in standby, and the other node's heartbeat disk fails for some seconds."""
        peer = self.other(node)
        return [
            f"standby {node} on {node} entering",
            f"+6 leave {node}",
            f"+8 kill {node}",
            f"+10 disk {peer} fails",
            f"+14 disk {peer} works",
            f"+16 boot {node}",
            f"+25 standby {node} on {node} online",
        ]

    def switch_reboots(self, _node: str) -> list[str]:
        self.cuts_all = True
        return [line for node in self.spec.node_names for line in self._cut_networks(node, 30.0)]

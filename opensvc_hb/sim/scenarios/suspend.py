"""Fault scenarios of virtual machines that are cloned, or suspended with their clocks.

A suspend may last any time, and the machine cannot notice it. A resumed node learns of it from its peer.
"""

from opensvc_hb.sim.scenarios.reloads import delay_lines
from opensvc_hb.sim.scenarios.targets import TargetScenarios

# -- clones, powered on next to their originals ----------------------------------------------------
# At any moment: while the original is paused, boots, restarts its daemon, or is off; of one node or of both.


class CloneScenarios(TargetScenarios):
    """All scenarios so far, plus those about cloned machines."""

    def copied(self, node: str) -> list[str]:
        return [f"copy-on {node}", f"{self._offset_str(2.0, 8.0)} copy-off {node}"]

    def both_cloned(self, node: str) -> list[str]:
        clone_delay_s = self.random.choice([0.0, self._rnd_s(0.0, 2.0)])
        return [*self.copied(node), *delay_lines(self.copied(self.other(node)), clone_delay_s)]

    def copied_while_busy(self, node: str) -> list[str]:
        """A clone is powered on while its original is paused, restarting, booting or off."""
        scenario = self.random.choice([self.restart, self.daemon_killed, self.power_cut, self.daemon_paused])
        delay_s = self.random.choice([0.0, self._rnd_s(0.0, 0.9), self._rnd_s(0.0, 4.0)])
        return [*scenario(node), *delay_lines(self.copied(node), delay_s)]


class SuspendScenarios(CloneScenarios):
    """All scenarios so far, plus those about suspended machines."""

    def suspended(self, node: str) -> list[str]:
        """A node is suspended, and resumes before, during or long after the takeover."""
        sleep_s = self.random.choice([self._rnd_s(0.0, 0.9), self._rnd_s(0.9, 1.4), self._rnd_s(1.5, 6.0)])
        return [f"suspend {node}", f"+{sleep_s:.4f} resume {node}"]

    def suspended_unheard(self, node: str) -> list[str]:
        """A node is suspended while the networks are cut, so that the nodes have only their slots."""
        return [*self._cut_networks(node, self._rnd_s(3.0, 8.0)), *self.suspended(node)]

    def suspended_in_turn(self, node: str) -> list[str]:
        """n1 is suspended, and so is n2 after its takeover, before or after n1 resumes."""
        delay_s = self._rnd_s(1.2, 5.0)
        return [*self.suspended(node), *delay_lines(self.suspended(self.other(node)), delay_s)]

    def suspended_before_start(self, node: str) -> list[str]:
        """A node is suspended just when it asks for permission to start, or has received it."""
        name = self._service()
        request_lines = self.random.choice(
            [
                [f"switch {name} on {self.other(node)}"],
                [f"stop {name} on {host}" for host in self.spec.node_names],
            ]
        )
        pause_at_s = self.spec.start_s * self.random.choice([0.0, 1.0, 1.5]) + self.random.uniform(0.0, 0.01)
        return [*request_lines, *delay_lines(self.suspended(node), pause_at_s)]

    def reverted(self, node: str) -> list[str]:
        """A node is reverted to a memory snapshot, at once or after it was off or suspended."""
        snapshot_age_s = self.random.choice([0.1 * self.t, self._rnd_s(0.5, 3.0), self._rnd_s(3.0, 12.0)])
        suspend_duration_s = self.random.choice([0.0, self._rnd_s(0.0, 3.0)])
        off_line = self.random.choice([f"kill {node}", f"suspend {node}"])
        revert_at_s = snapshot_age_s + suspend_duration_s
        revert_lines = [f"+{revert_at_s:.4f} revert {node}", f"+{revert_at_s + 0.01:.4f} resume {node}"]
        return [f"snapshot {node}", f"+{snapshot_age_s:.4f} {off_line}", *revert_lines]

    def reverted_to_its_takeover(self, node: str) -> list[str]:
        """A node is reverted to the moment after its takeover, once the other node has taken over from it."""
        other = self.other(node)
        snapshot_at_s = self._rnd_s(1.5, 2.0)
        suspend_at_s = snapshot_at_s + self._rnd_s(2.0, 3.0)
        revert_at_s = suspend_at_s + self._rnd_s(1.5, 2.0)
        return [
            f"kill {other}",
            *delay_lines([f"snapshot {node}", f"boot {other}"], snapshot_at_s),
            *delay_lines([f"suspend {node}"], suspend_at_s),
            *delay_lines([f"revert {node}", f"resume {node}"], revert_at_s),
        ]

"""Scenarios about the targets that operators give to services.

Targets are set on one node or on both, at once or while the nodes cannot hear each other, while a node is
off, and while something fails.
"""

from __future__ import annotations

from typing import List

from opensvc_hb.sim.reload_plots import ReloadPlots, later

WORDS = ("on", "on", "off", "off", "hold", "retry")


class WishPlots(ReloadPlots):
    """All scenarios so far, plus those about targets."""

    def _word(self, name: str, *nodes: str) -> str:
        return f"{self.random.choice(WORDS)} {name} on {self.random.choice(nodes)}"

    def wish(self, node: str) -> List[str]:
        """An operator gives a service a target; now and then another operator does so soon after."""
        name = self._service()
        lines = [self._word(name, node)]
        if self.random.random() < 0.5:
            soon_s = self.random.choice([0.0, 0.001, self.random.uniform(0.0, 2.0) * self.scene.start_s])
            lines.append(f"+{soon_s:.4f} {self._word(name, node, self.other(node))}")
        return lines

    def wishes_apart(self, node: str) -> List[str]:
        """Operators give targets while the nodes cannot hear each other; then the links recover."""
        name = self._service()
        back_s = self._time(0.1, 4.0)
        path = f"all {node}<>{self.other(node)}"
        nodes = self.random.choice([[node], [node, self.other(node)], [node, self.other(node)], [node] * 2])
        said = [f"+{self.random.uniform(0.0, back_s):.4f} {self._word(name, each)}" for each in nodes]
        return [f"cut {path}", *said, f"+{back_s:.4f} heal {path}"]

    def wish_while_away(self, node: str) -> List[str]:
        """A node or its daemon is absent when a target is given, or dies right after it."""
        other = self.other(node)
        name = self._service()
        goes, comes = self.random.choice([("kill", "boot"), ("daemon-kill", "daemon-start")])
        back_s = self._time(0.1, 5.0)
        said = [self._word(name, other), f"+{self.random.uniform(0.0, back_s):.4f} {self._word(name, other)}"]
        if self.random.random() < 0.4:
            dies = [self._word(name, other), f"{goes} {other}", f"+{self.t:.4f} {comes} {other}"]
            said = later(dies, 0.5 * back_s)
        return [f"{goes} {node}", *said, f"+{back_s:.4f} {comes} {node}"]

    def switched_in_vain(self, node: str) -> List[str]:
        """A service is switched to a node where its start fails, possibly leaving resources active."""
        other = self.other(node)
        name = self._service()
        back_s = self._time(0.5, 4.0) + 2 * self.scene.start_s
        leaves = [f"action {name} start on {other} dirty"] if self.random.random() < 0.4 else []
        return [
            f"action {name} start on {other} fails",
            *leaves,
            f"switch {name} on {node}",
            f"+{back_s:.4f} action {name} start on {other} works",
            f"+{back_s:.4f} {self.random.choice(['retry', 'force-stop', 'on'])} {name} on {other}",
        ]

    def fails_everywhere(self, node: str) -> List[str]:
        """A service is stopped or switched while its start fails on both nodes; later one node recovers."""
        other = self.other(node)
        name = self._service()
        back_s = self._time(0.5, 8.0) + 2 * self.scene.start_s
        return [
            *(f"action {name} start on {each} fails" for each in (node, other)),
            f"{self.random.choice(['switch', 'stop'])} {name} on {node}",
            f"+{back_s:.4f} action {name} start on {self.random.choice(self.scene.node_names)} works",
        ]

    def wish_against_a_freeze(self, node: str) -> List[str]:
        """An operator freezes a running service; then its target is off or held, and it is unfrozen later."""
        name = self._service()
        said_s = self._time(0.0, 0.5)
        verb = self.random.choice(["off", "off", "hold"])
        word = f"{verb} {name} on {self.random.choice(self.scene.node_names)}"
        back_s = said_s + self._time(0.1, 3.0)
        return [
            f"freeze-start {name} on {node}",
            f"+{said_s:.4f} {word}",
            f"+{back_s:.4f} unfreeze {name} on {node}",
        ]

    def wish_while_untold(self, node: str) -> List[str]:
        """The agent cannot tell whether a service runs here when a target is given."""
        name = self._service()
        begins = [f"daemon-kill {node}", f"+{0.1 * self.t:.4f} daemon-start {node}"]
        return [
            f"agent {name} on {node} blind",
            *(begins if self.random.random() < 0.5 else []),
            f"+{self._time(0.0, 2.0):.4f} {self._word(name, *self.scene.node_names)}",
            f"+{self._time(2.0, 6.0):.4f} agent {name} on {node} sees",
        ]

    def given_back_without_a_lease(self, node: str) -> List[str]:
        """A held service gets the target `on` while its node reaches neither its peer nor the disk."""
        name = self._service()
        cut_s = self._time(0.1, 0.5) + self.scene.start_s
        on_s = cut_s + self._time(0.6, 1.5)
        return [
            f"hold {name} on {node}",
            *later(self.cut_off(node), cut_s),
            f"+{on_s:.4f} on {name} on {node}",
        ]

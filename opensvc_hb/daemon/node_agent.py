"""This node's OpenSVC agent: which one it is, how many actions it can run, and what it has frozen.

An agent, embedded or installed, keeps a file for each service that an operator froze, and one for the whole
node, and refuses to act on what is frozen. The core must know that before it offers to start anything: so
these files are looked at whenever something changes in their directories.

Runs in: main thread, watch thread and configuration thread.
"""

from __future__ import annotations

import logging
import threading
from pathlib import Path
from typing import Callable, Dict, Mapping, Optional, Tuple

from opensvc_hb.core.config import Service
from opensvc_hb.core.events import AgentFlagsSeen
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.daemon.configuration.watch import DirectoryWatch
from opensvc_hb.daemon.instance_warnings import warnings_of
from opensvc_hb.files import WriteError
from opensvc_hb.installed_agent import SLOW, choose, remember
from opensvc_hb.paths import Root

log = logging.getLogger("configuration")


class NodeAgent:
    """The agent that drives the services of this node while this daemon lives."""

    # `root`: this node's directory tree. `put_event`: gets the frozen services whenever they change.
    def __init__(self, root: Root, tell: Callable[[AgentFlagsSeen], None]) -> None:
        self._var = root.var
        self._agent = choose(root).driving
        self._tell = tell
        self._lock = threading.Lock()
        self._services: Mapping[str, Service] = {}
        self._told: Optional[AgentFlagsSeen] = None
        self._watched: Tuple[Path, ...] = ()
        self._watch: Optional[DirectoryWatch] = None
        self._shown: Dict[str, Tuple[object, ...]] = {}

    def actions_max(self, configured: Optional[int]) -> Optional[int]:
        """Return the limit on parallel actions, None for no limit; an installed agent lowers the limit."""
        if self._agent is None:
            return configured
        return min(configured or self._agent.actions_max, self._agent.actions_max)

    def directories(self) -> Tuple[Path, ...]:
        """Return directories that change when the agent is removed or installed."""
        return () if self._agent is None else (self._agent.command.parent,)

    def complaint(self, blind: str) -> str:
        """Return why an installed agent can start nothing here; "" if it can."""
        if self._agent is None or not blind or SLOW in blind:
            return ""
        return f"{self._agent.name} tells of no service: {blind}"

    def slowness(self, blind: str) -> str:
        """Return `status_error` if it reports that an installed agent is slow; otherwise ""."""
        return blind if self._agent is not None and SLOW in blind else ""

    def look_after(self, services: Mapping[str, Service]) -> None:
        """Report which of these services are frozen, by hb name, now and after each change."""
        self._services = services
        flags = (self._node_flag, *(self._flag(service.svcname) for service in services.values()))
        directories = tuple(dict.fromkeys(flag.parent for flag in flags if flag.parent.is_dir()))
        if directories != self._watched:
            self.close()
            self._watched, self._watch = directories, DirectoryWatch(directories, self._look)
            self._watch.start()
        self._look()

    def follow(self, state: NodeState, look_again: Callable[[str], None]) -> None:
        """Request a status check of each service whose cluster state has changed since the last call."""
        # Only for an agent that displays the result of the last probe; the others query the daemon
        # themselves.
        if self._agent is None or not self._agent.shows_pictures:
            return
        for name, instance in state.instances.items():
            if instance.action is None and name in state.config.services:
                shown = (instance.state, *warnings_of(state, instance))
                if self._shown.get(name) != shown:
                    self._shown[name] = shown
                    look_again(state.config.services[name].svcname)

    def close(self) -> None:
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _look(self) -> None:
        with self._lock:
            is_all = self._node_flag.exists() if self._agent is None else self._agent.is_node_frozen
            frozen = (s.name for s in self._services.values() if is_all or self._flag(s.svcname).exists())
            seen = AgentFlagsSeen(frozenset(frozen))
            if seen != self._told:
                self._told = seen
                self._tell(seen)

    @property
    def _node_flag(self) -> Path:
        return self._var / "FROZEN" if self._agent is None else self._agent.node_flag

    def _flag(self, svcname: str) -> Path:
        return self._var / f"FROZEN.{svcname}" if self._agent is None else self._agent.service_flag(svcname)


def note_driver(root: Root) -> None:
    """Log which agent runs this node's services, and record that in case the agent is removed."""
    choice = choose(root)
    log.info("agent: %s: %s", choice.driver.value, choice.why)
    try:
        remember(root, choice)
    except WriteError as error:
        log.warning("who drives the services here is not kept: %s", error)

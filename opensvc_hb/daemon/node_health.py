"""Could this node take a service over now? Checked all the time, because nobody would notice otherwise.

The states are stored regularly although nothing has changed, and the folders for programs' files are checked.
The core tells the other node of problems, and of the hardware addresses from which this node answers.

Runs in: a thread of its own, because a file system may hang.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from dataclasses import dataclass
from typing import Callable, Union

from opensvc_hb.core.events import CardsSeen, NodeAils
from opensvc_hb.daemon.inbox import StoreDue
from opensvc_hb.linux.writable import complaint
from opensvc_hb.paths import Root

log = logging.getLogger("daemon")

LOOK_S = 5.0
# The store is rewritten at every second poll, so a failing disk is noticed within ten seconds.
STORE_EVERY = 2


def room_problem(root: Root) -> str:
    """Return why programs cannot write their files on this node, "" when they can."""
    return complaint((root.var, root.log, root.outputs))


def process_problem() -> str:
    """Return why no process can be created, "" if one can. A thread is cheaper, and has the same limits."""
    try:
        threading.Thread(name="fork-probe", daemon=True).start()
    except RuntimeError:
        return "this node cannot create processes, so it cannot start, stop or monitor services"
    return ""


@dataclass(eq=False)
class NodeHealth:
    """The thread that checks this node's health."""

    look_at_room: Callable[[], str]  # returns why programs cannot write their files here, or ""
    # given that text, returns why a start may fail here, or ""
    judge: Callable[[str], str]
    tell: Callable[[Union[CardsSeen, NodeAils, StoreDue]], None]  # feeds the event loop
    # returns this node's MAC addresses, which are announced to the peers; raises OSError
    look_at_cards: Callable[[], bytes] = bytes

    def __post_init__(self) -> None:
        self.room = ""  # the result of the last `check_folders`
        self.processes = ""  # the last result of `process_problem`
        self._cards = b""
        self._told = self._seen = ""
        self._closing = threading.Event()

    def start(self) -> None:
        threading.Thread(target=self._run, name="node-health", daemon=True).start()

    def close(self) -> None:
        self._closing.set()

    def look(self) -> None:
        """Check the node once; a change is reported when the next check confirms it."""
        self.room, self.processes = self.look_at_room(), process_problem()
        why, before = self.judge(self.room), self._seen
        self._seen = why
        if bool(why) is bool(before) is not bool(self._told):
            self._told = why
            self.tell(NodeAils(why))
        with contextlib.suppress(OSError):
            cards = self.look_at_cards()
            if cards != self._cards:
                self._cards = cards
                self.tell(CardsSeen(cards))

    def _run(self) -> None:
        looks = 0
        while not self._closing.wait(LOOK_S if looks else 0.0):  # first check at once: the node may hang soon
            looks += 1
            if looks % STORE_EVERY == 0:
                self.tell(StoreDue())
            try:
                self.look()
            except Exception:  # the top of the thread: the next check may succeed
                log.exception("this node's health is not known")

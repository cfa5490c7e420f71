"""Which declared containers exist? Only their engines know, so a child asks them, and is never waited for.

Runs in: the guardian process.
"""

from __future__ import annotations

import contextlib
import json
import os
import selectors
from typing import Callable, List, Mapping, NamedTuple, Optional, Sequence

from opensvc_hb.guardian.stops import close_all, fork
from opensvc_hb.linux import priority as realtime
from opensvc_hb.linux.processes import SYSTEM_PATH
from opensvc_hb.ownership import Holding

PAUSE_S = 0.1  # between the beginnings of two queries


class Found(NamedTuple):
    """A container that exists."""

    id: str
    restarts: bool  # the container has a restart policy, so a kill does not end it


class ContainerQuery:
    """The newest answer of the engines. A declaration is missing in it if its engine did not answer."""

    def __init__(
        self,
        selector: selectors.BaseSelector,
        clock: Callable[[], float],
        find: Optional[Callable[[Holding], Sequence[Found]]] = None,  # runs in the child
    ) -> None:
        self.answer: Mapping[Holding, Sequence[Found]] = {}
        self.asked_at = 0.0  # when the query that gave `answer` began
        self._selector = selector
        self._clock = clock
        self._find = find or _find
        self._began_at = 0.0
        self._pid = 0

    def ask(self, declared: Sequence[Holding]) -> None:
        """Begin a query, unless one is running or has just begun."""
        if not declared or self._pid or self._clock() < self._began_at + PAUSE_S:
            return
        self._began_at, parts = self._clock(), bytearray()
        with contextlib.suppress(OSError):  # without an answer nothing counts as gone
            reader, writer = os.pipe2(os.O_CLOEXEC)
            try:
                self._pid = fork(lambda: self._write_answer(declared, writer))
            finally:
                os.close(writer)
                if not self._pid:
                    os.close(reader)
            self._selector.register(reader, selectors.EVENT_READ, lambda: self._read(reader, parts, declared))

    def _write_answer(self, declared: Sequence[Holding], writer: int) -> None:
        os.dup2(writer, 1)
        close_all()
        realtime.become_ordinary()
        found: List[Optional[Sequence[Found]]] = [None] * len(declared)
        for at, each in enumerate(declared):
            with contextlib.suppress(Exception):  # the top of the child: that container stays unknown
                found[at] = self._find(each)
        with open(1, "w", encoding="ascii", closefd=False) as output:
            json.dump(found, output)

    def _read(self, reader: int, parts: bytearray, declared: Sequence[Holding]) -> None:
        data = os.read(reader, 65536)
        parts += data
        if not data:
            self._selector.unregister(reader)
            os.close(reader)
            os.waitpid(self._pid, 0)  # does not block: the pipe closes only when the child exits
            self._pid = 0
            with contextlib.suppress(ValueError):  # the child was killed
                found = zip(declared, json.loads(parts))
                self.answer = {each: [Found(*it) for it in its] for each, its in found if its is not None}
                self.asked_at = self._began_at


def _find(declared: Holding) -> Sequence[Found]:
    import subprocess  # only the child needs these

    from opensvc_hb.linux.containers import Containers
    from opensvc_hb.linux.limited import CommandResult

    def run(argv: Sequence[str], limit_s: float) -> CommandResult:
        done = subprocess.run(argv, capture_output=True, text=True, timeout=limit_s, check=False)
        return CommandResult(tuple(argv), done.returncode, done.stdout, done.stderr)

    os.environ["PATH"] = SYSTEM_PATH
    found = Containers([declared], run).found()
    return [Found(each.id, each.engine == "docker" and each.restart_policy != "no") for each in found]

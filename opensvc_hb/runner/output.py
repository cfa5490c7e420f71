"""Forwards the output of actions to the daemon, line by line, and one `Finished` for each request.

A worker writes a separator where the output of its next order begins. A daemon that does not read delays no
action: lines beyond a bound are dropped. When the daemon is gone, the lines go to our stderr.

Runs in: the runner process.
"""

from __future__ import annotations

import contextlib
import os
import select
from typing import Callable, Dict, List, Mapping, Sequence

from opensvc_hb.core.events import ActionResult
from opensvc_hb.runner.job import Job, judge
from opensvc_hb.runner.orders import MARK
from opensvc_hb.runner.wire import Channel, Finished, Printed, Request, Warned
from opensvc_hb.runner.workers import Worker

_HELD_S = 3.0  # the longest delay of output while services wait to be started
_UNSENT_BYTES_MAX = 4 << 20  # beyond this backlog to the daemon, output is dropped and counted


class Output:
    """Forwards the output of the running jobs to the daemon."""

    def __init__(self, channel: Channel, jobs: Mapping[int, Job], clock: Callable[[], float]) -> None:
        self._channel = channel
        self._clock = clock
        self._jobs = jobs
        self._speaks_of: Dict[int, Job] = {}  # the job that each worker's output belongs to
        # Lines by label, so that the output of one service is sent in one message.
        self._held: Dict[str, List[str]] = {}
        self._held_since = 0.0
        self._dropped: Dict[str, int] = {}
        self._warned_of_scope = False

    def take(self, worker: Worker, lines: Sequence[bytes]) -> None:
        texts: List[str] = []
        for line in lines:
            said, mark, request_id = line.partition(MARK)
            if not request_id.isdigit():  # not our separator: a tool may write anything
                said, mark = line, b""
            if said or not mark:
                texts.append(said.decode("utf-8", errors="replace").rstrip("\r"))
            if mark:
                self._pass_on(worker, texts[:-1] if texts[-1:] == [""] else texts)
                texts = []
                if int(request_id) in self._jobs:
                    self._speaks_of[worker.pid] = self._jobs[int(request_id)]
        self._pass_on(worker, texts)

    def let_go(self, is_quiet: bool) -> None:
        """Send the buffered output if the runner `is_quiet`, or the output has waited long enough."""
        if self._held and (is_quiet or self._clock() >= self.goes_at()):
            for label in list(self._held):
                self.let_go_of(label)

    def let_go_of(self, label: str) -> None:
        """Send this label's buffered output now; write it to stderr if the daemon is gone."""
        texts = self._held.pop(label, None)
        if texts is None:
            return
        if self._channel.is_heard():
            self._channel.send(Printed(label, tuple(texts)))
        else:
            for text in texts:
                _say(f"{label}: {text}")

    def goes_at(self) -> float:
        """Return when the buffered output must be sent at the latest."""
        return self._held_since + _HELD_S if self._held else float("inf")

    def forget(self, worker: Worker) -> None:
        self._speaks_of.pop(worker.pid, None)

    def end(self, job: Job) -> None:
        self.let_go(is_quiet=False)
        dropped = self._dropped.pop(job.request.label, 0)
        if dropped:
            text = f"({dropped} lines of output were dropped: the daemon did not take them in time)"
            self._channel.send(Printed(job.request.label, (text,)))

    def unbegun(self, request: Request, outcome: ActionResult, detail: str = "") -> None:
        self._channel.send(Finished(request.request_id, outcome, detail=detail))

    def finished(self, job: Job) -> None:
        request = job.request
        self.let_go_of(request.label)
        if job.report.warning and not self._warned_of_scope:
            self._warned_of_scope = True
            self.warn(job.report.warning)
        finished = judge(job)
        self._channel.send(finished)
        is_worth_it = request.is_action and finished.outcome is not ActionResult.NOT_BEGUN
        if is_worth_it and not self._channel.is_heard():
            _say(f"{request.svcname}: {request.verb.value}: {finished.outcome.value} {finished.detail}")

    def warn(self, text: str) -> None:
        self._channel.send(Warned(text))

    def _pass_on(self, worker: Worker, texts: Sequence[str]) -> None:
        job = self._speaks_of.get(worker.pid)
        if job is None or not texts:
            return
        for text in texts:
            job.hear(text)
        label = job.request.label
        if self._channel.waiting_bytes > _UNSENT_BYTES_MAX and self._channel.is_heard():
            self._dropped[label] = self._dropped.get(label, 0) + len(texts)
        else:
            self._held_since = self._held_since if self._held else self._clock()
            self._held.setdefault(label, []).extend(texts)


def _say(text: str) -> None:
    """Write a line to stderr unless that would block: its reader may have ended with the daemon."""
    poll = select.poll()
    poll.register(2, select.POLLOUT)
    with contextlib.suppress(OSError):
        if poll.poll(0):
            os.write(2, text.encode(errors="replace")[: select.PIPE_BUF - 1] + b"\n")

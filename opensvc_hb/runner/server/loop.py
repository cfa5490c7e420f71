"""The loop of the action runner: one thread, which waits for the daemon and for workers, and never for one.

When the daemon is gone (end of the socket) nothing new begins; actions that run finish within their limits,
their output goes to our stderr, and the process ends.

Runs in: the runner process (`runner/process`), whose only thread it is.
"""

from __future__ import annotations

import selectors
import signal
from typing import Optional

from opensvc_hb.linux.clock import boottime
from opensvc_hb.runner.protocol.messages import Cancel, Channel, Ping, Pong, Ready, Request, Void
from opensvc_hb.runner.server.dispatcher import Dispatcher
from opensvc_hb.runner.worker.action import AgentAdapter
from opensvc_hb.runner.worker.settings import WorkerSettings


class RunnerLoop:
    """The loop of the runner process."""

    def __init__(
        self,
        channel: Channel,
        adapter: AgentAdapter,
        settings: WorkerSettings,
        max_parallel: Optional[int] = None,
    ) -> None:
        self._channel = channel
        self._selector = selectors.DefaultSelector()
        self._event_mask = 0
        self._dispatcher = Dispatcher(channel, self._selector, adapter, settings, max_parallel, boottime)
        self._draining = False

    def run(self) -> None:
        # A new worker inherits the mask, so a SIGTERM waits until the worker has reset its signal handlers.
        signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
        self._channel.send(Ready())
        while True:
            self._channel.flush()
            if self._draining and not self._channel.is_open():
                self._dispatcher.abandon()
            is_flushed = self._channel.broken or not self._channel.queued_bytes
            if self._draining and self._dispatcher.is_idle and is_flushed:
                self._dispatcher.close()
                return
            self._watch_channel()
            for key, mask in self._selector.select(self._dispatcher.wait_s()):
                key.data(mask)
            self._dispatcher.turn()

    def _watch_channel(self) -> None:
        events = 0 if self._draining else selectors.EVENT_READ
        if self._channel.queued_bytes and not self._channel.broken:
            events |= selectors.EVENT_WRITE
        if events == self._event_mask:
            return
        if self._event_mask:
            self._selector.unregister(self._channel)
        if events:
            self._selector.register(self._channel, events, self._on_channel)
        self._event_mask = events

    def _on_channel(self, mask: int) -> None:
        if not mask & selectors.EVENT_READ:
            return
        for message in self._channel.receive():
            if isinstance(message, Request):
                self._dispatcher.submit(message)
            elif isinstance(message, Void):
                self._dispatcher.revoke_starts(message.up_to)
            elif isinstance(message, Cancel):
                self._dispatcher.cancel(message.request_id)
            elif isinstance(message, Ping):
                self._channel.send(Pong(message.number))
        if self._channel.at_end:
            self._draining = True
            self._dispatcher.drain()

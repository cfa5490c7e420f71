"""The thread that sends the cluster's messages to the URL of `hbmgr notify set`.

The observer gives it each status from which the mail's summary is made. Its word to the peers is a document
that the heartbeats carry. The core learns nothing of this.
Runs in: its own thread; any thread may read `findings`, and call `offer`.
"""

from __future__ import annotations

import contextlib
import json
import logging
from typing import Any, Callable, Mapping, Optional

from opensvc_hb.daemon.incidents.announcer import Announcer, Attempt, Intent, Word
from opensvc_hb.daemon.incidents.course import Memory
from opensvc_hb.daemon.incidents.situation import assess
from opensvc_hb.daemon.journal.format import JOURNAL_NAME, wall_clock_s
from opensvc_hb.daemon.journal.histories import local_histories
from opensvc_hb.daemon.workers.worker import AGE_MAX_S, Worker
from opensvc_hb.errors import HbError
from opensvc_hb.links.wire.documents import MESSAGES_TOPIC, Documents
from opensvc_hb.linux import apprise
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.json_records import read_record, to_json_value
from opensvc_hb.linux.managers.package_manager import install_command
from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.node.finding.record import WARNING, Finding, command
from opensvc_hb.node.notify_url import read_url, url_path
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.node.stored_plans import is_plan_running, stored_plans

log = logging.getLogger("notify")

MEMORY_NAME = "hb.incident"
IDLE_POLL_S = 15.0
PENDING_POLL_S = 5.0
PAUSE_S = 1.0  # before each round, so that a stream of changes costs little
# So much of each journal's end is searched for outages.
JOURNAL_BYTES = 256 << 10
JOURNAL_BYTES_PER_SERVICE = 8 << 10


class Messenger(Worker):
    """Gives an `Announcer` the status, the journals and the peers' words, and runs Apprise for it."""

    def __init__(
        self,
        root: Root,
        request_status: Callable[[], None],
        environment: Mapping[str, str],
        yield_to_actions: Callable[[], None],
        clock: Callable[[], float] = boottime,
    ) -> None:
        super().__init__("messages", age_max_s=AGE_MAX_S + apprise.LIMIT_S)
        self.documents = Documents(self.wake, MESSAGES_TOPIC)
        self.findings: tuple[Finding, ...] = ()
        self.wants_status = False
        self._root = root
        self._request_status = request_status
        self._status: Optional[NodeStatus] = None
        self._environment = environment
        self._yield_to_actions = yield_to_actions
        self._clock = clock
        self._announcer: Optional[Announcer] = None
        self._stored: Optional[Memory] = None

    def offer(self, status: NodeStatus) -> None:
        if self.wants_status:
            self._status = status
            self.wake()

    def work(self) -> float:
        url = self._read_url()
        self.wants_status = url is not None
        if url is None:
            self._announcer = None
            self._status = None
            self.discard()
            return IDLE_POLL_S
        self.pause(PAUSE_S)
        self._yield_to_actions()
        status = self._status
        if status is None or status["phase"] != "running" or self.is_closing:
            self._request_status()
            return PENDING_POLL_S
        if self._announcer is None:
            self._announcer = Announcer(status["node"], self._read_memory(), self._clock())
        return self._announce(self._announcer, url, status)

    def discard(self) -> None:
        """Let no peer wait for this node."""
        if self.documents.own[0]:
            self.documents.publish({})

    def _read_url(self) -> Optional[str]:
        try:
            url = read_url(self._root)
        except HbError as error:
            fix = command("hbmgr", "notify", "set")
            self.findings = (Finding.of("notify-fails/url-file", WARNING, fix, subject="URL", reason=error),)
            return None
        if url is None:
            self.findings = ()
        return url

    def _announce(self, announcer: Announcer, url: str, status: NodeStatus) -> float:
        words = self._words_of_peers(status)
        in_work = set(self._in_work()).union(*(word.in_work for word in words.values()))
        tail_bytes = JOURNAL_BYTES + JOURNAL_BYTES_PER_SERVICE * len(status["services"])
        situation = assess(status, local_histories(self._root.log / JOURNAL_NAME, tail_bytes), in_work)
        attempt = announcer.step(situation, words, self._clock(), wall_clock_s())
        self._publish(announcer, status)
        if attempt is not None:
            announcer.finish(attempt, self._send(url, attempt), self._clock())
            self._publish(announcer, status)
        self.findings = self._delivery_findings(announcer)
        self._store(announcer.course.memory)
        if announcer.intent is Intent.READY:
            self._request_status()  # the message must describe the present
            return 0.0
        return PENDING_POLL_S if announcer.course.is_pending(situation, wall_clock_s()) else IDLE_POLL_S

    def _send(self, url: str, attempt: Attempt) -> Optional[str]:
        failure = apprise.send(url, attempt.message, self._environment)
        if failure is None:
            log.info("sent: %s", attempt.message.title)
        else:
            log.warning("not sent, and kept: %s: %s", attempt.message.title, failure)
        return failure

    def _delivery_findings(self, announcer: Announcer) -> tuple[Finding, ...]:
        if not apprise.is_installed(self._environment):
            fix = command(*install_command(apprise.PROGRAM).split())
            return (Finding.of("notify-fails/no-apprise", WARNING, fix, subject="URL"),)
        if announcer.failure is None:
            return ()
        fix = command("hbmgr", "notify", "test")
        return (Finding.of("notify-fails/url", WARNING, fix, subject="URL", reason=announcer.failure),)

    def _in_work(self) -> tuple[str, ...]:
        return tuple(plan.subject for plan in stored_plans(self._root) if is_plan_running(self._root, plan))

    def _words_of_peers(self, status: NodeStatus) -> dict[str, Word]:
        words = {}
        for node, (incarnation, word) in self.documents.received(_decode).items():
            peer = status["peers"].get(node)
            if peer and peer["liveness"] in ("alive", "one-way") and peer["incarnation"] == incarnation:
                words[node] = word
        return words

    def _publish(self, announcer: Announcer, status: NodeStatus) -> None:
        word = Word(announcer.course.memory.notice, announcer.intent, self._in_work())
        # This value changes when a peer or a link returns, so that the peer gets the word at once.
        listeners = [
            [(peer["incarnation"], peer["liveness"]) for peer in status["peers"].values()],
            [link["status"] for link in status["links"]],
        ]
        self.documents.publish({**json.loads(json.dumps(word, default=to_json_value)), "to": listeners})

    def _read_memory(self) -> Memory:
        """Return what the last daemon has stored. A new URL gets no outage from before its time."""
        set_at_s = url_path(self._root).stat().st_mtime
        path = self._root.var / MEMORY_NAME
        with contextlib.suppress(OSError, ValueError):
            if path.stat().st_mtime >= set_at_s:
                return read_record(Memory, json.loads(path.read_bytes()))
        return Memory(reported_until_s=set_at_s, closed_until_s=set_at_s)

    def _store(self, memory: Memory) -> None:
        if memory != self._stored:
            with contextlib.suppress(WriteError):  # a disk that cannot be written has its own alarm
                replace_file(self._root.var / MEMORY_NAME, json.dumps(memory, default=to_json_value).encode())
                self._stored = memory


def _decode(_node: str, document: Any) -> Word:
    return read_record(Word, document)

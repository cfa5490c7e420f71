"""The thread that sends the cluster's messages to the targets of `hbmgr notify set`.

The observer gives it each status from which the mail's summary is made. Its word to the peers is a document
that the heartbeats carry. The core learns nothing of this.
Runs in: its own thread; any thread may read `findings`, and call `offer`.
"""

import contextlib
import hashlib
import json
import logging
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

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
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.node.finding.record import WARNING, Finding, command
from opensvc_hb.node.json_records import read_record, to_json
from opensvc_hb.node.notify_url import read_url, targets_of, url_path
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile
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


@dataclass(frozen=True)
class _Words:
    """A node's document."""

    in_work: tuple[str, ...] = ()  # the services and nodes that a command on that node changes now
    targets: Mapping[str, Word] = field(default_factory=dict)  # by `_key`


class Messenger(Worker):
    """Gives each target's `Announcer` the status, the journals and the peers' words, and runs Apprise."""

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
        self._status: NodeStatus | None = None
        self._environment = environment
        self._yield_to_actions = yield_to_actions
        self._clock = clock
        self._announcers: dict[str, Announcer] = {}  # by URL
        self._stored = b""

    def offer(self, status: NodeStatus) -> None:
        if self.wants_status:
            self._status = status
            self.wake()

    def work(self) -> float:
        url = self._read_url()
        self.wants_status = url is not None
        if url is None:
            self._announcers = {}
            self._status = None
            self.discard()
            return IDLE_POLL_S
        self.pause(PAUSE_S)
        self._yield_to_actions()
        status = self._status
        if status is None or status["phase"] != "running" or self.is_closing:
            self._request_status()
            return PENDING_POLL_S
        self._announcers = {
            target: self._announcers.get(target)
            or Announcer(status["node"], self._read_memory(target), self._clock())
            for target in targets_of(url)
        }
        return self._announce(status)

    def discard(self) -> None:
        """Let no peer wait for this node."""
        if self.documents.own[0]:
            self.documents.publish({})

    def _read_url(self) -> str | None:
        try:
            url = read_url(self._root)
        except HbError as error:
            fix = command("hbmgr", "notify", "set")
            self.findings = (Finding.of("notify-fails/url-file", WARNING, fix, subject="URL", reason=error),)
            return None
        if url is None:
            self.findings = ()
        return url

    def _announce(self, status: NodeStatus) -> float:
        words = self._words_of_peers(status)
        in_work = set(self._in_work()).union(*(word.in_work for word in words.values()))
        tail_bytes = JOURNAL_BYTES + JOURNAL_BYTES_PER_SERVICE * len(status["services"])
        situation = assess(status, local_histories(self._root.log / JOURNAL_NAME, tail_bytes), in_work)
        # A target that is down can take a minute, so it comes last, and a round sends one message at most.
        for url, announcer in sorted(self._announcers.items(), key=lambda item: item[1].failure is not None):
            heard = {node: word.targets.get(_key(url), Word()) for node, word in words.items()}
            attempt = announcer.step(situation, heard, self._clock(), wall_clock_s())
            if attempt is not None:
                self._publish(status)
                announcer.finish(attempt, self._send(url, attempt), self._clock())
                break
        self._publish(status)
        self.findings = tuple(self._delivery_findings())
        self._store()
        if any(announcer.intent is Intent.READY for announcer in self._announcers.values()):
            self._request_status()  # the message must describe the present
            return 0.0
        is_pending = any(
            each.course.is_pending(situation, wall_clock_s()) for each in self._announcers.values()
        )
        return PENDING_POLL_S if is_pending else IDLE_POLL_S

    def _send(self, url: str, attempt: Attempt) -> apprise.Outcome:
        outcome = apprise.send(url, attempt.message, self._environment)
        subject = f"{attempt.message.title} (to {apprise.shown(url)})"
        if not outcome.is_sent:
            log.warning("not sent, and kept: %s: %s", subject, outcome.failure)
        elif outcome.failure:
            log.warning("sent, but not to all recipients: %s: %s", subject, outcome.failure)
        else:
            log.info("sent: %s", subject)
        return outcome

    def _delivery_findings(self) -> Iterator[Finding]:
        if not apprise.is_installed(self._environment):
            fix = command(*install_command(apprise.PROGRAM).split())
            yield Finding.of("notify-fails/no-apprise", WARNING, fix, subject="URL")
            return
        fix = command("hbmgr", "notify", "test")
        for number, announcer in enumerate(self._announcers.values(), 1):
            subject = "URL" if number == 1 else f"URL {number}"
            target = f"target {number}: " if len(self._announcers) > 1 else ""
            if announcer.failure is not None:
                reason = target + announcer.failure
                yield Finding.of("notify-fails/url", WARNING, fix, subject=subject, reason=reason)
            elif announcer.refusal:
                reason = target + announcer.refusal
                yield Finding.of("notify-fails/recipient", WARNING, fix, subject=subject, reason=reason)

    def _in_work(self) -> tuple[str, ...]:
        return tuple(plan.subject for plan in stored_plans(self._root) if is_plan_running(self._root, plan))

    def _words_of_peers(self, status: NodeStatus) -> dict[str, _Words]:
        words = {}
        for node, (incarnation, word) in self.documents.received(_decode).items():
            peer = status["peers"].get(node)
            if peer and peer["liveness"] in ("alive", "one-way") and peer["incarnation"] == incarnation:
                words[node] = word
        return words

    def _publish(self, status: NodeStatus) -> None:
        targets = {
            _key(url): Word(announcer.course.memory.notice, announcer.intent)
            for url, announcer in self._announcers.items()
        }
        word = _Words(self._in_work(), targets)
        # This value changes when a peer or a link returns, so that the peer gets the word at once.
        listeners = [
            [(peer["incarnation"], peer["liveness"]) for peer in status["peers"].values()],
            [link["status"] for link in status["links"]],
        ]
        self.documents.publish({**json.loads(to_json(word)), "to": listeners})

    def _read_memory(self, url: str) -> Memory:
        """Return what the last daemon has stored. A new target gets no outage from before its time."""
        set_at_s = url_path(self._root).stat().st_mtime
        file = StateFile(self._root.var / MEMORY_NAME, dict[str, Memory])
        memory = file.read({}).get(_key(url))
        if memory is not None and not self._stored and Path(file.path).stat().st_mtime >= set_at_s:
            return memory
        return Memory(reported_until_s=set_at_s, closed_until_s=set_at_s)

    def _store(self) -> None:
        memories = {_key(url): announcer.course.memory for url, announcer in self._announcers.items()}
        content = to_json(memories).encode()
        if content != self._stored:
            with contextlib.suppress(WriteError):  # a disk that cannot be written has its own alarm
                replace_file(self._root.var / MEMORY_NAME, content, 0o600)
                self._stored = content


def _key(url: str) -> str:
    """Name a target in a file and to the peers, without its secret."""
    return hashlib.sha256(url.encode()).hexdigest()[:8]


def _decode(_node: str, document: Any) -> _Words:
    return read_record(_Words, document)

"""The configuration is read again: when asked, when a file changes, and while something of it is missing.

After an invalid change the last good configuration stays, and the error is shown. The same holds for a change
that would remove protection, until an operator confirms it.

Runs in: the configuration thread; `query_services` in the main thread, too.
"""

import logging
import queue
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from operator import attrgetter
from pathlib import Path

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.events import ConfigurationChanged
from opensvc_hb.daemon.configuration.composing import Loaded, combine, protocol_errors
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.configuration.protection import lost_protections
from opensvc_hb.daemon.configuration.retained_services import FORGET_S
from opensvc_hb.daemon.configuration.settings import waiting_for_restart
from opensvc_hb.daemon.inbox import Inbox, Reconfigured
from opensvc_hb.daemon.watchers.fences import validate_devices
from opensvc_hb.daemon.watchers.inotify import directory_state
from opensvc_hb.daemon.watchers.node_health import fork_error
from opensvc_hb.daemon.workers.worker import QUERIES_AGE_MAX_S, Worker
from opensvc_hb.errors import ConfigurationErrors, HbError
from opensvc_hb.fencing.device import Device
from opensvc_hb.links.manager import Links
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.wakeup import TimedQueue
from opensvc_hb.node import run_history
from opensvc_hb.node.finding.file_errors import (
    file_error,
    first_of_each_file,
    raised_errors,
)
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import comparable_names
from opensvc_hb.node.paths import Root
from opensvc_hb.runner.client.api import ListingAnswer, QueryFailed, Runner

log = logging.getLogger("configuration")

AGENT_WAIT_S = 60.0
# If the agent did not list the services, the request is repeated after this time.
SERVICE_LIST_RETRY_S = 10.0
LINKS_CLOSE_WAIT_S = 2.0
# The settings whose change requires the heartbeat links to be created again.
_get_link_settings = attrgetter("links", "keyring", "settings.protocol", "settings.etcd")


def query_services(runner: Runner, at_once: bool = False) -> ListingAnswer:
    """Ask the agent which services register themselves, and wait for the answer."""
    answers: TimedQueue[ListingAnswer] = TimedQueue()
    runner.declare(answers.put, AGENT_WAIT_S, at_once)
    try:
        return answers.get(timeout=AGENT_WAIT_S + 5)
    except queue.Empty:
        return QueryFailed("", f"the agent did not say within {AGENT_WAIT_S:g} s which services there are")


def save_run_history(root: Root, config: Config, has_run: Callable[[str], bool]) -> None:
    """Save which services have run, and the files that they may be started from."""
    services = config.services
    run_records = {
        name: run_history.RunRecord(service.svcname, service.file, _file_suffix(root, service.svcname))
        for name, service in services.items()
        if not service.obstacle
    }
    run_history.update(root, run_records, services.keys() - run_records.keys(), has_run)


def _file_suffix(root: Root, svcname: str) -> str:
    """Return the suffix of a service's file; "" if there is no file, or both .env and .conf exist."""
    suffixes = [suffix for suffix in (".env", ".conf") if Path(root.service_stem(svcname) + suffix).exists()]
    return suffixes[0] if len(suffixes) == 1 else ""


class LostProtectionError(HbError):
    """The files are valid, but would remove protection, so an operator must confirm the change."""

    def __init__(self, lost_texts: Sequence[str]) -> None:
        remedy = "undo the edit, or take it anyway: hbmgr reload --force"
        super().__init__(f"/etc/opensvc/hb/: {'; '.join(lost_texts)}; {remedy}")


class RefusedFenceError(HbError):
    """A fence agent is missing, or rejects its settings in hb.conf; detected now, not at a takeover."""


def refusal_findings(root: Root, error: HbError) -> tuple[Finding, ...]:
    """Return the findings of an error for which the cluster's files are refused."""
    source = str(root.hb / "hb.conf") if isinstance(error, RefusedFenceError) else "/etc/opensvc/hb/"
    return tuple(first_of_each_file(raised_errors(error, source)))


@dataclass(eq=False)
class ConfigReloader(Worker):
    """Reads the configuration again on request (`reload`), and hands it to the event loop."""

    root: Root
    loaded: Loaded
    links: Links
    runner: Runner
    inbox: Inbox
    make_links: Callable[[Config, ClusterFiles], Links]
    start_links: Callable[[Links], None]
    on_changed: Callable[[Loaded], None]  # called with each new configuration, on the configuration thread
    clock: Callable[[], float]  # returns the time, in seconds
    forget_after_s: Callable[[str], float]  # by service name: how long after its file is gone it is forgotten
    has_run: Callable[[str], bool]  # tells whether a service has run, here or elsewhere
    # given a key's fingerprint, returns the live peers that report that they lack the key
    peers_lacking_key: Callable[[bytes], Sequence[str]]

    retry_max_s = SERVICE_LIST_RETRY_S
    close_wait_s = 5.0

    def __post_init__(self) -> None:
        self._startup_settings = self.loaded.files.settings
        self._has_reloaded = False
        # by svcname, the last difference that caused a reload; used only by the statuses thread
        self._last_mismatch: dict[str, tuple[tuple[str, ...], tuple[str, ...]]] = {}
        self._reloaded_at = boottime()
        self._retry: Callable[[], None] | None = None  # the repetition of a reload that has raised
        super().__init__("configuration", age_max_s=QUERIES_AGE_MAX_S)

    def reload(
        self,
        on_done: Callable[[Loaded], None] = lambda _loaded: None,
        is_final: bool = False,
        names_to_forget: tuple[str, ...] = (),
        only_services: bool = False,
    ) -> None:
        """Request a reload of the whole configuration; safe in a signal handler."""
        # A forced reload accepts the files even if protection is lost or services are forgotten.
        # `names_to_forget`: removed services whose files are not waited for. `only_services`: the cluster's
        # files are not read again.
        self.submit(partial(self._handle_reload, on_done, is_final, names_to_forget, only_services))

    def compare_holdings(self, svcname: str, holding_names: tuple[str, ...]) -> None:
        """Read the services again if a status has found other holdings than the guardian knows."""
        pair = (holding_names, comparable_names(self.loaded.holdings.get(svcname, ())))
        # Reload only once for the same difference: a second reload would not remove it either.
        if pair[0] != pair[1] and self._last_mismatch.get(svcname) != pair and not self.has_tasks:
            self._last_mismatch[svcname] = pair
            self.reload(only_services=True)
        elif pair[0] == pair[1]:
            self._last_mismatch.pop(svcname, None)

    def is_outdated(self) -> bool:
        """Tell whether a service's file has changed since it was last read."""
        return directory_state(self.root) != self.loaded.listing

    def reload_if_outdated(self) -> None:
        """Reload if the services' files changed while they were not being watched."""
        if self.is_outdated():
            self.reload()

    def close(self, limit_s: float | None = None) -> None:
        """Stop the thread after its current work, and close the links."""
        super().close(limit_s)
        self.links.close(LINKS_CLOSE_WAIT_S)

    def work(self) -> float | None:
        """Repeat a reload that has failed, or that has left something missing."""
        if self._retry is not None:
            self._retry()
            self._retry = None
        interval_s = self._next_reload_s()
        if interval_s is None:
            return None
        wait_s = self._reloaded_at + interval_s - boottime()
        if wait_s <= 0:
            self.reload()
        return wait_s

    def _handle_reload(
        self, on_done: Callable[[Loaded], None], is_forced: bool, forget: tuple[str, ...], only_services: bool
    ) -> None:
        try:
            self._reload_files(is_forced, forget, only_services)
        except Exception:  # the caller gets an answer, and the worker reports the error
            self._retry = partial(
                self._reload_files, is_forced=False, names_to_forget=forget, only_services=only_services
            )
            problem = file_error("reload", "failed, see the daemon's log")
            on_done(replace(self.loaded, problems=(problem,), refused=True))
            raise
        finally:
            self._reloaded_at = boottime()
        on_done(self.loaded)

    def _next_reload_s(self) -> float | None:
        """Return the seconds until the next automatic reload; None for never."""
        if not self.loaded.answered or self.loaded.files.settings.late:
            return SERVICE_LIST_RETRY_S
        needs_no_retry = self.loaded.complete or (self._has_reloaded and not self.loaded.gone_since)
        return None if needs_no_retry else FORGET_S

    def _reload_files(self, is_forced: bool, names_to_forget: tuple[str, ...], only_services: bool) -> None:
        file_gone_since = {**self.loaded.gone_since, **dict.fromkeys(names_to_forget, float("-inf"))}
        old = replace(self.loaded, gone_since=file_gone_since)
        self._has_reloaded = True
        try:
            # Only an existing link may lack its disk or interface; for a new link that is likely a typo.
            link_ids = {link.id for link in old.files.links}
            files = old.files
            if not only_services:
                files = read_cluster_files(
                    self.root, old.config.node, may_be_late=lambda link: link.id in link_ids
                )
            if not is_forced:
                self._validate_fences(files.settings.fences, old.files.settings.fences)
        except HbError as error:
            self._refuse_reload(error)
            return
        dir_listing = directory_state(self.root)
        save_run_history(self.root, old.config, self.has_run)  # the agent reads this file in the next step
        agent_answer = query_services(self.runner)
        node = old.config.node
        now = self.clock()
        loaded = combine(self.root, node, files, agent_answer, old, now, self.forget_after_s, is_forced)
        errors = protocol_errors(self.root, files, loaded.config)
        if errors:
            self._refuse_reload(ConfigurationErrors(errors))
            return
        keyless_peers = self.peers_lacking_key(files.keyring.sealing_key.fingerprint)
        losses = lost_protections(old.config, loaded.config, old.files.keyring, files.keyring, keyless_peers)
        if losses and not is_forced:
            self._refuse_reload(LostProtectionError(losses), losses)
            return
        needs_restart = waiting_for_restart(files.settings, self._startup_settings)
        loaded = replace(loaded, needs_restart=needs_restart, listing=dir_listing)
        if only_services and old.refused:
            loaded = replace(
                loaded, problems=old.problems, refusal=old.refusal, refused=True, losses=old.losses
            )
        links: Links | None = None
        if _get_link_settings(files) != _get_link_settings(old.files):
            if fork_error():  # the node would fall silent, because the new links could not start
                self._refuse_reload(HbError("changed links need new threads, which this node cannot create"))
                return
            # No heartbeat is sent until the new links exist, so wait only briefly for a hung disk's thread.
            min_timeout_s = min((link.timeout_s for link in old.files.links), default=LINKS_CLOSE_WAIT_S)
            self.links.erase_later(link_ids - {link.id for link in files.links})
            self.links.close(min(LINKS_CLOSE_WAIT_S, min_timeout_s / 5))
            self.links = links = self.make_links(loaded.config, files)
        self.links.order_services(loaded.config.services)
        self.loaded = loaded
        self.on_changed(loaded)
        save_run_history(self.root, loaded.config, self.has_run)
        has_changed = (loaded.config, loaded.complete) != (old.config, old.complete)
        if links is not None or has_changed or is_forced:
            event = ConfigurationChanged(loaded.config, loaded.complete, is_forced, links is not None)
            self.inbox.put(Reconfigured(event, links))
        if links is not None:
            self.start_links(links)  # only now: the core ignores events of links that it does not know

    def _validate_fences(self, fences: Sequence[Device], old_fences: Sequence[Device]) -> None:
        """Let the fence agents check each section of hb.conf that is new or changed."""
        # Raises RefusedFenceError if an agent rejects its settings.
        old_devices = {replace(device, line=0) for device in old_fences}
        errors = validate_devices([device for device in fences if replace(device, line=0) not in old_devices])
        if errors:
            raise RefusedFenceError("\n".join(errors))

    def _refuse_reload(self, error: HbError, lost_texts: tuple[str, ...] = ()) -> None:
        log.error("nothing was changed: %s", error)
        refusal = refusal_findings(self.root, error)
        replaced = (*self.loaded.refusal, *refusal)
        others = [finding for finding in self.loaded.problems if finding not in replaced]
        self.loaded = replace(
            self.loaded, problems=(*others, *refusal), refusal=refusal, refused=True, losses=lost_texts
        )
        self.on_changed(self.loaded)

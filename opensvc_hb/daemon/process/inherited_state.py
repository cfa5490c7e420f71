"""What a new daemon inherits: the stored states, whether the node has booted, the guardian and its deadline.

Runs in: main thread, before the event loop exists.
"""

import logging
import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from opensvc_hb.core.model.events import DaemonStarted, GuardianActed, Stored
from opensvc_hb.daemon.configuration.composing import Loaded
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.journal.format import JOURNAL_NAME
from opensvc_hb.daemon.journal.last_reset import last_reset
from opensvc_hb.daemon.process import boot_detection
from opensvc_hb.daemon.store.run_time import RUN_TIME_NAME, read_run_time
from opensvc_hb.daemon.store.spare import STORE_NAME, SpareStore
from opensvc_hb.guardian.client import Guardian
from opensvc_hb.guardian.log import UnreadReport, take_unread_reports
from opensvc_hb.guardian.supervisor import FoundGuardian, GuardianSupervisor
from opensvc_hb.guardian.wire import SERVICE_PLACEHOLDER, Know
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.child import HOME
from opensvc_hb.linux.process.scope import move_to_scope, under_systemd
from opensvc_hb.node.atomic_file import WriteError
from opensvc_hb.node.ownership import AT_ONCE_VARIABLE
from opensvc_hb.node.paths import Root
from opensvc_hb.runner.client.api import environment_for_actions

log = logging.getLogger("daemon")

BOOT_ID_FILE = "hb.boot"
GUARDIAN_LOG_NAME = "guardian.log"


@dataclass(frozen=True)
class Inherited:
    """The state that the previous daemon left."""

    store: SpareStore  # the persistent store of the service states
    stored: Stored  # the store's content at the start
    new_boot_id: str  # this boot's identity if no daemon has sent a heartbeat in it, else ""
    supervisor: GuardianSupervisor  # starts and watches the guardian process
    found_guardian: FoundGuardian | str  # the guardian, or why there is none
    reset: GuardianActed | None = None  # the guardian's reset that ended the last boot, if any
    unread_reports: Sequence[UnreadReport] = ()  # what guardians have done while no daemon read their reports
    run_time_s: int | None = None  # the run time on this node's disk

    @property
    def incarnations(self) -> Mapping[str, int]:
        """The highest incarnation accepted from each peer."""
        return {name: peer.incarnation for name, peer in self.stored.peers.items()}

    def startup_events(self, loaded: Loaded) -> tuple[DaemonStarted | GuardianActed, ...]:
        """Return the events that the event loop gets before all others."""
        found_guardian = self.found_guardian if isinstance(self.found_guardian, FoundGuardian) else None
        lease = (None, 0.0, ()) if found_guardian is None else found_guardian.lease
        new_boot = bool(self.new_boot_id)
        started = DaemonStarted(
            loaded.config,
            self.stored,
            new_boot,
            *lease,
            loaded.complete,
            first_start=new_boot,
            run_time_s=self.run_time_s,
        )
        action_reports = () if found_guardian is None else found_guardian.reports
        reset_events = () if self.reset is None else (self.reset,)
        guardian_events = [
            GuardianActed(report.services, f"at {wall}: {report.what}", report.alarm)
            for wall, report in self.unread_reports
            if report not in action_reports  # a guardian that still runs repeats its reports itself
        ]
        guardian_events += [
            GuardianActed(report.services, report.what, report.alarm) for report in action_reports
        ]
        return (started, *guardian_events, *reset_events)

    def make_guardian(self, loaded: Loaded) -> Guardian:
        supervisor = self.supervisor
        guardian = Guardian(guardian_config(loaded), supervisor.confirmations, supervisor.respawn, boottime)
        if isinstance(self.found_guardian, FoundGuardian):
            guardian.on_connected(self.found_guardian.connection)
        return guardian


def load_inherited_state(root: Root, loaded_config: Loaded, inbox: Inbox) -> Inherited:
    """Load the state that the previous daemon left, and start a guardian if none is running."""
    # A guardian of an older release is replaced only at this late point, so that it can still stop its
    # services if this daemon fails to start.
    boot_id = boot_detection.boot_identity()
    new_boot_id = boot_id if boot_detection.is_new_boot(root.run / BOOT_ID_FILE, boot_id) else ""
    # look for a reset in the logs before this boot's guardian writes to them
    log_paths = (root.log / JOURNAL_NAME, root.log / GUARDIAN_LOG_NAME)
    guardian_reset = last_reset(*log_paths, loaded_config.config.longest_timeout_s) if new_boot_id else None
    state_store = SpareStore(root.var / STORE_NAME, root.run / STORE_NAME, len(loaded_config.config.services))
    if state_store.damaged:
        log.error("%s", state_store.damaged)
    stored_state = state_store.read()
    enter_scope = _enter_guardian_scope if under_systemd() else None
    supervisor = GuardianSupervisor(root, environment_for_actions(os.environ), inbox.put, enter_scope)
    found_guardian = supervisor.connect_or_start(guardian_config(loaded_config))
    if isinstance(found_guardian, FoundGuardian):
        found_guardian = supervisor.await_idle(found_guardian)
    reports = take_unread_reports(root.log / GUARDIAN_LOG_NAME)
    run_time_s = read_run_time(root.var / RUN_TIME_NAME)
    return Inherited(
        state_store,
        stored_state,
        new_boot_id,
        supervisor,
        found_guardian,
        guardian_reset,
        reports,
        run_time_s,
    )


def _enter_guardian_scope(pid: int) -> str:
    """Move the guardian out of the daemon's control group; return "" or why that failed."""
    return move_to_scope(f"opensvc_guardian-{pid}.scope", "OpenSVC guardian", pid)


def guardian_config(loaded_config: Loaded) -> Know:
    settings = loaded_config.files.settings
    return Know(
        number=0,
        stop=(sys.executable, "-m", "opensvc_hb.cli.svcmgr", "-s", SERVICE_PLACEHOLDER, "--cluster", "stop"),
        # python -m searches the working directory first, so the stop command runs this same package.
        directory=HOME,
        environment={**environment_for_actions(os.environ), AT_ONCE_VARIABLE: "1"},
        reset=settings.reset.value,
        watchdog=settings.watchdog,
        held=loaded_config.holdings,
    )


def save_boot_id(root: Root, boot_id: str) -> None:
    """Record that a daemon has sent heartbeats since this boot; the write may be slow."""
    try:
        boot_detection.save_boot_id(root.run / BOOT_ID_FILE, boot_id)
    except WriteError as error:
        log.error("a restart of the daemon will look like a boot of the node: %s", error)

"""The daemon from start to exit: checks everything, creates the components, and runs the event loop.

Started in the foreground by `hbmgr daemon`. All checks happen here, before a thread runs or a file is
written; after that only the core decides when the daemon exits. The components are in `daemon/parts`.

Runs in: main thread, which becomes the event loop.
"""

from __future__ import annotations

import gc
import logging
import os
import sys
from dataclasses import replace

from opensvc_hb import service_history
from opensvc_hb.core.node_state import NodeState, new_node
from opensvc_hb.daemon import boot_detection, logging_setup
from opensvc_hb.daemon.configuration.composing import Loaded, combine, too_much
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.configuration.reloading import declare_now
from opensvc_hb.daemon.configuration.watch import look_of
from opensvc_hb.daemon.directories import make_folders, settle
from opensvc_hb.daemon.event_loop import Monitor
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.inherited_state import inherit
from opensvc_hb.daemon.node_agent import NodeAgent, note_driver
from opensvc_hb.daemon.notifications.journald import Journald
from opensvc_hb.daemon.parts import Parts
from opensvc_hb.daemon.sd_notify import Notifier
from opensvc_hb.daemon.signals import install_signals
from opensvc_hb.daemon.snapshots import has_run
from opensvc_hb.daemon.store.spare import STORE_NAME, look
from opensvc_hb.daemon.systemd_status import Outward
from opensvc_hb.daemon.thread_priority import become_realtime
from opensvc_hb.errors import ConfigurationErrors
from opensvc_hb.linux import priority as realtime
from opensvc_hb.linux.processes import boottime
from opensvc_hb.outputs import close_old_outputs
from opensvc_hb.paths import Root
from opensvc_hb.runner.client import Runner

log = logging.getLogger("daemon")

# A busy thread (say, answering for a thousand services) yields to a heartbeat thread this soon.
SWITCH_INTERVAL_S = 0.001


def run(root: Root, node: str, hurried: realtime.Grant) -> None:
    """Run the daemon for a root directory until it is told to stop."""
    # `thread_grant`: the result of `linux/priority.hurry_threads`. Raises HbError if another daemon runs, or
    # the configuration is wrong.
    logging_setup.set_up_logging(journald=Journald())
    notifier = Notifier.from_environment()
    lock = boot_detection.take_lock(root.lock, root.top)
    root = settle(root)
    files = read_cluster_files(root, node, may_be_late=lambda _link: True)
    for note in files.notes:
        log.info("%s", note)
    make_folders(root)
    close_old_outputs(root)
    note_driver(root)
    os.chdir("/")
    try:
        _live(root, node, files, notifier, hurried)
    finally:
        lock.release()


def _live(
    root: Root,
    node: str,
    files: ClusterFiles,
    notifier: Notifier,
    hurried: realtime.Grant,
) -> None:
    """Create the daemon's components, run the event loop, then shut the components down."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    asked = (realtime.lock_memory(), hurried)  # must precede all threads: see `lock_memory`
    inbox = Inbox()
    agent = NodeAgent(root, inbox.put)
    actions_max = agent.actions_max(files.settings.max_parallel)
    runner = Runner(inbox, logging.getLogger("runner"), os.environ, max_parallel=actions_max)
    runner.start()
    loaded = _first_configuration(root, node, files, runner)
    heritage = inherit(root, loaded, inbox)
    for event in heritage.first_events(loaded):
        inbox.put(event)
    parts = Parts(root, runner, agent, inbox, loaded, heritage)
    outward = Outward(notifier)
    install_signals(inbox, parts.configuration, outward)
    parts.start()
    parts.board.realtime = become_realtime(asked)
    gc.freeze()

    def publish(state: NodeState) -> None:
        parts.publish(state)
        outward.tell(state)

    state = new_node(loaded.config)
    reason = Monitor(state, inbox, parts.performer, boottime, publish, outward.feed, parts.guardian).run()
    realtime.become_ordinary()  # the shutdown must not delay other programs
    log.info("the daemon ends: %s", reason)
    notifier.stopping(reason)
    parts.close()


def _first_configuration(root: Root, node: str, files: ClusterFiles, runner: Runner) -> Loaded:
    """Ask the agent which services there are, and join them with the cluster's files."""
    seen = look_of(root)
    before = look(root.var / STORE_NAME, root.run / STORE_NAME).instances
    service_history.learn(root, {name for name, record in before.items() if has_run(record)})
    loaded = replace(combine(root, node, files, declare_now(runner, at_once=True)), seen=seen)
    broken = too_much(root, files, loaded.config)
    if broken:
        runner.close()
        raise ConfigurationErrors(broken)
    return loaded

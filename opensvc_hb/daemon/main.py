"""The daemon from start to exit: checks everything, creates the components, and runs the event loop.

Started in the foreground by `hbmgr daemon`. All checks happen here, before a thread runs or a file is
written; after that only the core decides when the daemon exits. The components are in `daemon/components`.

Runs in: main thread, which becomes the event loop.
"""

import gc
import logging
import os
import signal
import sys
from dataclasses import replace
from functools import partial

from opensvc_hb.core.model.events import DaemonStopping, StopKind
from opensvc_hb.core.model.node_state import NodeState, new_node
from opensvc_hb.daemon.components import Components
from opensvc_hb.daemon.configuration.composing import Loaded, combine, protocol_errors
from opensvc_hb.daemon.configuration.directories import make_folders, separate_from_agent
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.configuration.reloading import query_services
from opensvc_hb.daemon.event_loop import EventLoop
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.process import boot_detection, daemon_lock, logging_setup
from opensvc_hb.daemon.process.inherited_state import load_inherited_state
from opensvc_hb.daemon.process.sd_notify import Notifier
from opensvc_hb.daemon.process.thread_priority import become_realtime
from opensvc_hb.daemon.published_state import has_run
from opensvc_hb.daemon.store.spare import STORE_NAME, read_newest_state
from opensvc_hb.daemon.watchers.inotify import directory_state
from opensvc_hb.daemon.watchers.node_agent import NodeAgent, record_agent_choice
from opensvc_hb.errors import ConfigurationErrors
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers.halt import keep_releasing_stops
from opensvc_hb.linux.process import priority as realtime
from opensvc_hb.linux.process.kept_code import KEPT_CODE
from opensvc_hb.linux.tracking.main_processes import run_query
from opensvc_hb.node import run_history
from opensvc_hb.node.log_permissions import restrict_old_outputs
from opensvc_hb.node.paths import Root
from opensvc_hb.runner.client.api import Runner, environment_for_actions

log = logging.getLogger("daemon")

KEPT_FOLDERS = ("links",)  # a reload may need a link type that has not been imported


def run(root: Root, node: str, renice_result: realtime.Grant) -> None:
    """Run the daemon for a root directory until it is told to stop."""
    # `renice_result` is the result of `linux/process/priority.renice_threads`. Raises HbError if another
    # daemon runs, or the configuration is wrong.
    KEPT_CODE.keep(KEPT_FOLDERS)
    logging_setup.set_up_logging(logging.getLogger(), sys.stderr.fileno(), os.environ)
    notifier = Notifier(os.environ)
    lock_fd = daemon_lock.take_lock(root.lock, root.top)
    root = separate_from_agent(root)
    cluster_files = read_cluster_files(root, node, may_be_late=lambda _link: True)
    for note in cluster_files.notes:
        log.info("%s", note)
    make_folders(root)
    restrict_old_outputs(root)
    record_agent_choice(root)
    os.chdir("/")
    try:
        _run_components(root, node, cluster_files, notifier, renice_result)
    finally:
        os.close(lock_fd)


def _run_components(
    root: Root, node: str, files: ClusterFiles, notifier: Notifier, renice_result: realtime.Grant
) -> None:
    """Create the daemon's components, run the event loop, then shut the components down."""
    realtime_results = (realtime.lock_memory(), renice_result)  # lock the memory before any thread starts
    inbox = Inbox()
    agent = NodeAgent(root, inbox.put)
    actions_max = agent.actions_max(files.settings.max_parallel)
    runner = Runner(inbox, logging.getLogger("runner"), os.environ, max_parallel=actions_max)
    runner.start()
    loaded_config = _first_configuration(root, node, files, runner)
    inherited_state = load_inherited_state(root, loaded_config, inbox)
    for event in inherited_state.startup_events(loaded_config):
        inbox.put(event)
    daemon = Components(root, runner, agent, inbox, loaded_config, inherited_state)
    if notifier.has_manager:
        daemon.expect_restart()
    _install_signals(inbox, daemon, notifier)
    daemon.start()
    daemon.board.realtime = become_realtime(realtime_results)
    gc.freeze()

    def publish(state: NodeState) -> None:
        daemon.publish(state)
        notifier.report(state)

    state = new_node(loaded_config.config)
    reason = EventLoop(state, inbox, daemon.executor, boottime, publish, notifier.feed, daemon.guardian).run()
    realtime.drop_priority()  # the shutdown must not delay other programs
    log.info("the daemon ends: %s", reason)
    notifier.stopping(reason)
    daemon.close()


def _install_signals(inbox: Inbox, daemon: Components, notifier: Notifier) -> None:
    """Let signals end the daemon, reload the files, and change the log level; no handler waits."""

    def request_stop() -> None:
        """On a system shutdown stop the services first; otherwise stop only the daemon."""
        is_halting = boot_detection.shutdown_in_progress()
        inbox.put(DaemonStopping(StopKind.LEAVE if is_halting else StopKind.RESTART))
        if is_halting:
            keep_releasing_stops(partial(run_query, environment_for_actions(os.environ)))

    def on_stop(_signum: int, _frame: object) -> None:
        daemon.errands.run("stop", request_stop)

    def on_reload(_signum: int, _frame: object) -> None:
        if not notifier.is_ready:  # still starting: systemd must not be told READY=1 yet
            daemon.configuration.reload()
            return
        notifier.reloading()
        daemon.configuration.reload(lambda _loaded: notifier.ready())

    signal.signal(signal.SIGTERM, on_stop)
    signal.signal(signal.SIGINT, on_stop)
    signal.signal(signal.SIGHUP, on_reload)
    signal.signal(signal.SIGUSR1, lambda *_: logging_setup.change_log_level(logging.getLogger(), 1))
    signal.signal(signal.SIGUSR2, lambda *_: logging_setup.change_log_level(logging.getLogger(), -1))


def _first_configuration(root: Root, node: str, files: ClusterFiles, runner: Runner) -> Loaded:
    """Ask the agent which services there are, and join them with the cluster's files."""
    dir_listing = directory_state(root)
    stored_instances = read_newest_state(root.var / STORE_NAME, root.run / STORE_NAME).instances
    run_history.record_runs(root, {name for name, record in stored_instances.items() if has_run(record)})
    config = replace(combine(root, node, files, query_services(runner, at_once=True)), listing=dir_listing)
    errors = protocol_errors(root, files, config.config)
    if errors:
        runner.close()
        raise ConfigurationErrors(errors)
    return config

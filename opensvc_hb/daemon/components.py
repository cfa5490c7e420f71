"""The components of a running daemon, other than its event loop.

A new component is created in a method of its own, and given a changed configuration in `_on_config_changed`
if it depends on that. Its thread is listed in `_list_workers`, and its problems in `_collect_problems`.

Runs in: main thread; `_on_config_changed` in the configuration thread, `_collect_problems` in any thread.
"""

import logging
import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import cast

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.effects import Journal
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.states import PERMISSIVE, UP
from opensvc_hb.core.services.action_results import needs_processing
from opensvc_hb.daemon.access.rights import AccessRights, rights_of
from opensvc_hb.daemon.alarms import slow_actions
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.clients.exchange import ClientExchange
from opensvc_hb.daemon.clients.kernel import Kernel
from opensvc_hb.daemon.comparison import STATUS_INTERVALS_MAX, NodeComparer
from opensvc_hb.daemon.configuration.composing import Loaded
from opensvc_hb.daemon.configuration.disk_trials import DiskTrials
from opensvc_hb.daemon.configuration.file_check import ConfigFileChecker
from opensvc_hb.daemon.configuration.files import ClusterFiles
from opensvc_hb.daemon.configuration.reloading import ConfigReloader
from opensvc_hb.daemon.configuration.removed_nodes import former_links
from opensvc_hb.daemon.control.answers import RequestHandler, Sources, full_status
from opensvc_hb.daemon.control.server import ControlServer
from opensvc_hb.daemon.executor import EffectExecutor
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.incidents.messenger import Messenger
from opensvc_hb.daemon.journal.format import JOURNAL_NAME
from opensvc_hb.daemon.journal.reader import last_ran_elsewhere
from opensvc_hb.daemon.journal.writer import JournalThread, JournalWriter
from opensvc_hb.daemon.journal_exchange import JournalExchange
from opensvc_hb.daemon.notifications.entry_log import log_entry
from opensvc_hb.daemon.notifications.queue import NotificationQueue
from opensvc_hb.daemon.notifications.selection import Sight
from opensvc_hb.daemon.observer import Observer
from opensvc_hb.daemon.openha.beside import OpenHaDetector
from opensvc_hb.daemon.openha.state_files import StateFiles
from opensvc_hb.daemon.process import boot_detection
from opensvc_hb.daemon.process.crash_notices import CrashNotices
from opensvc_hb.daemon.process.inherited_state import Inherited, guardian_config, save_boot_id
from opensvc_hb.daemon.process.thread_priority import start_links
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.daemon.report_exchange import ReportExchange
from opensvc_hb.daemon.store.run_time import RUN_TIME_NAME, RunTimeKeeper
from opensvc_hb.daemon.store.thread import StoreThread
from opensvc_hb.daemon.verdict.cluster import ClusterVerdict, judge_cluster
from opensvc_hb.daemon.verdict.records import Evidence, Protection
from opensvc_hb.daemon.versions.catch_up import FileCatchUp, run_transfer
from opensvc_hb.daemon.versions.frequent_copies import FrequentCopies, start_sender
from opensvc_hb.daemon.versions.keeper import ProvenFileKeeper
from opensvc_hb.daemon.watchers.agent_screens import AgentScreens
from opensvc_hb.daemon.watchers.arrived_copies import arrival_watch
from opensvc_hb.daemon.watchers.drop_ins import drop_in_watch
from opensvc_hb.daemon.watchers.failures import FailureWatch
from opensvc_hb.daemon.watchers.fences import FenceManager, devices_of
from opensvc_hb.daemon.watchers.hangs import HangWatch
from opensvc_hb.daemon.watchers.inotify import DirectoryWatch
from opensvc_hb.daemon.watchers.interfaces import InterfaceWatch, plan_rechecks
from opensvc_hb.daemon.watchers.node_agent import NodeAgent
from opensvc_hb.daemon.watchers.node_health import NodeHealth, unwritable_dir_error
from opensvc_hb.daemon.watchers.reservation_watch import ReservationWatch
from opensvc_hb.daemon.watchers.silence_history import Silence, SilenceTracker, add_silence, silences_path
from opensvc_hb.daemon.watchers.stale_mounts import StaleMountWatch
from opensvc_hb.daemon.watchers.status_cache import StatusCache
from opensvc_hb.daemon.watchers.stray_holdings import StrayWatch
from opensvc_hb.daemon.watchers.systemd import SILENT_TEXT, SystemdWatch
from opensvc_hb.daemon.watchers.writes import WriteWatch
from opensvc_hb.daemon.workers.errands import Errands
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.fencing.tried import FenceLog
from opensvc_hb.guardian.client import GuardianUpdate
from opensvc_hb.guardian.reset import Machine, Resetter
from opensvc_hb.links.etcd.identity import EtcdIdentities
from opensvc_hb.links.host_check import write_veto_reason
from opensvc_hb.links.manager import CARRIERS, Links, disk_carriers, etcd_carriers
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import is_run_by_systemd, text_of
from opensvc_hb.linux.network.addresses import mac_addresses_of, read_network
from opensvc_hb.linux.storage.disk_process import DiskProcess
from opensvc_hb.linux.tracking.main_processes import MainProcesses, run_query
from opensvc_hb.linux.tracking.mount_flag import mounting_node
from opensvc_hb.linux.tracking.stale_mounts import StaleMounts
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node import unsent_files
from opensvc_hb.node.agent_wording import reword
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.log_permissions import truncate_output_files
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.runner.client.api import Runner, environment_for_actions


def _outline_of(state: NodeState) -> list[object]:
    """Return a value that changes with a service, a peer or a link, but not with each heartbeat."""
    outline: list[object] = [id(state.instances), id(state.config), state.phase, state.standby]
    outline.append(state.last_write is None)
    for peer in state.peers.values():
        outline += (peer.liveness, peer.incarnation, peer.table_digest, peer.table_current)
        outline += (link.up for link in peer.links.values())
    return outline


class Components:
    """All components, created in the order of their dependencies."""

    # `runner` and `agent` are already running. `loaded` is the first configuration. `inherited` is the state
    # that the previous daemon left.
    def __init__(
        self, root: Root, runner: Runner, agent: NodeAgent, inbox: Inbox, loaded: Loaded, inherited: Inherited
    ) -> None:
        settings = loaded.files.settings
        self._root = root
        self._runner = runner
        self._agent = agent
        self._inbox = inbox
        self._inherited_state = inherited
        self.board = PublishedState(loaded, inherited.incarnations)
        self._new_boot_id = inherited.new_boot_id
        self._etcd_identities = EtcdIdentities(root.var / "hb.etcd")
        self.errands = Errands()
        self._silence_tracker = SilenceTracker(silences_path(root), self._save_silence)
        action_env = environment_for_actions(os.environ)
        self._disk_process = DiskProcess(action_env)
        access_rights = rights_of(settings.control_group, settings.control_admin_group)
        self._has_crashed = boot_detection.set_running_mark(root)
        self._acknowledged_at: float | None = None
        self._last_outline: object = None  # only the event loop uses this field
        self._messenger = Messenger(root, self._observe_soon, action_env, self.board.yield_to_actions)
        self._create_recorders(loaded, access_rights)
        self._create_status_sources(loaded, action_env)
        self._create_judges()
        self._create_node_watchers()
        self._create_holding_watchers(loaded.config.node, action_env)
        self._create_actors(loaded, action_env)
        self._create_reloader(loaded)
        self._frequent_copies = FrequentCopies(self.board, partial(start_sender, action_env))
        self._arrival_watch = arrival_watch(
            root, loaded.config.node, lambda: self.board.state, self._status_cache.probe_next
        )
        self._version_workers = self._create_version_workers(action_env)
        self._create_control(loaded.config.node, access_rights)
        self._workers = self._list_workers()
        self._apply_services(loaded)

    def _create_recorders(self, loaded: Loaded, access_rights: AccessRights) -> None:
        """Create the components that store and report events."""
        node = loaded.config.node
        settings = loaded.files.settings
        journal_writer = JournalWriter(self._root.log / JOURNAL_NAME, node, readers=access_rights.groups)
        self._journal_exchange = JournalExchange(self.board, journal_writer)
        self._journal = JournalThread(journal_writer, on_write=self._journal_exchange.wake)
        self._store = StoreThread(self._inherited_state.store, self._inbox.put)
        self._run_time = RunTimeKeeper(
            self._root.var / RUN_TIME_NAME, lambda: self.board.state, self._inbox.put
        )
        self._state_files = StateFiles(settings.openha_tree)
        notifications = NotificationQueue(settings.notify, self._runner.notify, settings.notify_user)
        self._observer = Observer(self._root, node, self._sight, notifications, self._messenger)
        self._observer.use(settings)

    def _create_status_sources(self, loaded: Loaded, action_env: Mapping[str, str]) -> None:
        """Create the components that learn whether the services' resources are up."""
        settings = loaded.files.settings
        self._failures = FailureWatch(
            MainProcesses(self._root, partial(run_query, action_env)),
            lambda: self.board.loaded.holdings,
            lambda svcname: self._status_cache.probe_next(svcname, invalidate=False),
            on_crash=lambda *args: self._status_cache.note_crash(*args),  # noqa: PLW0108  # made below
        )
        self._status_cache = StatusCache(
            self._runner.status,
            self._on_resource_report,
            logging.getLogger("statuses"),
            settings.status_interval_s,
            watch_interval_s=settings.monitor_interval_s,
            on_action=self._failures.on_action,
            on_up=self._watch_processes,
            on_holdings=lambda *args: self.configuration.compare_holdings(*args),  # noqa: PLW0108  # made below
        )
        self._screens = AgentScreens(
            self._agent.with_kept_status,
            action_env,
            settings.status_interval_s,
            self._status_cache.probe_next,
        )

    def _create_judges(self) -> None:
        """Create the components that compare the nodes, and exchange their findings."""
        self._adapt_commands = partial(reword, self._root, choose_agent(self._root).active)
        self._judged_instances: object = None  # only the reports thread uses this field
        self._reports = ReportExchange(self.board, self._judge, self._adapt_commands, self._observe_soon)
        self._comparisons = NodeComparer(
            self.board,
            str(self._root.run / "hb.comparison"),
            self._runner.compare,
            self._recheck_faults,
            self._reports.wake,
            self._status_cache.renew,
            self._inbox.put,
        )

    def _create_node_watchers(self) -> None:
        self._awaited_programs = slow_actions.AwaitedPrograms(self._root)
        self._openha_detector = OpenHaDetector(self._root, clock=boottime)
        self._openha_detector.check()  # logs a running OpenHA
        check_folders = partial(unwritable_dir_error, self._root)
        shorten = partial(truncate_output_files, self._root)
        put = self._inbox.put
        self._health = NodeHealth(
            check_folders,
            self._start_problem,
            put,
            lambda: mac_addresses_of(read_network()),
            shorten,
            lacks_guardian=lambda: bool(self.guardian.problem),
        )
        self._interfaces = InterfaceWatch(
            lambda: self.board.loaded.holdings,
            self._on_interface_changed,
            lambda: {link.device for link in self.board.loaded.files.links},
            lambda: self.board.state,
        )

    def _create_holding_watchers(self, node: str, action_env: Mapping[str, str]) -> None:
        """Create the components that watch the services' mounts, addresses, units and ports."""
        self._strays = StrayWatch(
            lambda: self.board.state,
            lambda: self.board.loaded.holdings,
            str(self._root.run),
            action_env,
            self._on_stray_holdings,
            lambda svcname: mounting_node(self._root, svcname) == node,
        )
        self._stale_mounts = StaleMountWatch(
            lambda: self.board.state,
            StaleMounts(str(self._root.run)),
            partial(is_started, self._root),
            self._on_stray_holdings,
        )
        self._systemd = SystemdWatch(
            lambda: self.board.loaded.holdings, partial(run_query, action_env), self._on_systemd_changed
        )
        self._hangs = HangWatch(
            self._root,
            lambda: self.board.state,
            lambda: self.board.loaded.holdings,
            action_env,
            self._reports.wake,
            self._status_cache.probe_next,
            self._write_journal,
        )

    def _write_journal(self, entry: Journal) -> None:
        record = self._journal.stamp(entry)
        self._journal.put(record)
        log_entry(record)

    def _create_actors(self, loaded: Loaded, action_env: Mapping[str, str]) -> None:
        """Create the components that act, and the executor, which gives them the core's decisions."""
        settings = loaded.files.settings
        fence_log = FenceLog(self._root.var)
        self._fences = FenceManager(
            (),
            self._inbox.put,
            period_s=STATUS_INTERVALS_MAX * settings.status_interval_s,
            heard_at=self.board.heard_at,
            incarnation_of=self.board.incarnation_of,
            history=fence_log,
            run_errand=self.errands.run,
        )
        self._reservations = ReservationWatch(
            self._inbox.put, action_env, probe_next=self._status_cache.probe_next
        )
        self._disk_trials = DiskTrials(action_env)
        self._clients = ClientExchange(self.board, str(self._root.run), Kernel())
        self.guardian = self._inherited_state.make_guardian(loaded)  # the event loop's client
        self._links = self._make_links(loaded.config, loaded.files)
        self.executor = EffectExecutor(
            self._links,
            self._runner,
            self._store,
            self._journal,
            self._status_cache,
            self._inbox,
            boottime,
            self.guardian,
            self._reset_node,
            self._kill_stop_program,
            lambda record: self._observer.dispatch(record, self.board.svcname_of(record.service)),
            self._fences.request,
        )

    def expect_restart(self) -> None:
        """Have the guardian announce a crash as a restart, because a service manager starts a new daemon."""
        notices = CrashNotices(self.guardian.leave_notice, lambda: self._disk_process.pid)
        self.executor.before_beat = notices.before_beat
        self.executor.before_exit = notices.take_back

    def _create_reloader(self, loaded: Loaded) -> None:
        """Create the component that reloads the configuration, and those that watch the files for it."""
        self.configuration = ConfigReloader(
            self._root,
            loaded,
            self._links,
            self._runner,
            self._inbox,
            self._make_links,
            start_links,
            self._on_config_changed,
            boottime,
            self.board.retention_s,
            self.board.has_run,
            self.board.peers_lacking_key,
        )
        self._file_check = ConfigFileChecker(self.configuration)
        self._watch = DirectoryWatch(
            (self._root.etc, unsent_files.folder(self._root), *self._agent.directories()),
            self.configuration.reload,
            self.configuration.reload_if_outdated,
            self._root.namespace_folders,
        )
        self._drop_in_watch = drop_in_watch(
            self._root.top,
            lambda: self.configuration.loaded.holdings,
            lambda: self.configuration.reload(only_services=True),
        )

    def _create_version_workers(self, action_env: Mapping[str, str]) -> list[Worker]:
        if self._agent.is_installed:  # such an agent reads and sends the files itself
            return [self._frequent_copies]
        return [
            ProvenFileKeeper(self._root, self.board, partial(self.configuration.reload, only_services=True)),
            FileCatchUp(self._root, self.board, partial(run_transfer, action_env)),
            self._frequent_copies,
        ]

    def _create_control(self, node: str, access_rights: AccessRights) -> None:
        self._sources = Sources(
            state=lambda: self.board.state,
            counters=lambda: {counter.link_id: counter for counter in self.executor.links.counters()},
            problems=self._collect_problems,
            statuses=self._status_cache.latest,
            clock=boottime,
            reload=self.configuration.reload,
            config_outdated=self.configuration.is_outdated,
            are_services_listed=lambda: self.configuration.loaded.answered,
            ran_elsewhere_at=partial(last_ran_elsewhere, self._root.log / JOURNAL_NAME, node),
            origins=lambda: self._journal_exchange.origins.by_service,
            probe_next=self._status_cache.probe_next,
            compare=self._comparisons.refresh,
            evidence=self._evidence,
            last_verdict=lambda: self._reports.verdict,
            acknowledge=self._acknowledge,
            rejoin=self._run_time.rejoin,
            write_journal=self._write_journal,
            adapt_commands=self._adapt_commands,
        )
        self._request_handler = RequestHandler(self._inbox, self._sources, access_rights)
        self._control_server = ControlServer(self._root.socket, self._request_handler.handle, access_rights)

    def _list_workers(self) -> list[Worker]:
        """Return the workers in the order of their start, except the control socket and the recorders."""
        workers: list[Worker] = [
            self.errands,
            self._observer.metrics,
            self._observer.notified,
            self._observer,
            self._messenger,
            self._run_time,
            self._state_files,
            self._interfaces,
            self._failures,
            self._status_cache,
            self.configuration,
            self._file_check,
            self._watch,
            self._agent.flag_watch,
            self._drop_in_watch,
            self._arrival_watch,
            self._health,
            self._fences,
            self._reservations,
            self._disk_trials,
            self._strays,
            self._stale_mounts,
            self._hangs,
            self._awaited_programs,
            self._comparisons,
            self._reports,
            self._journal_exchange,
            self._clients,
            *self._version_workers,
        ]
        if self._agent.with_kept_status is not None:
            workers.append(self._screens)
        if is_run_by_systemd(self._root.top):
            workers.append(self._systemd)
        if self._root.top == Path("/"):  # a node in a directory, as in the demo, has no disks of its own
            workers.append(WriteWatch(self._root, lambda: self.configuration.loaded.holdings))
        return workers

    def start(self) -> None:
        """Start the components' threads, beginning with the links."""
        start_links(self._links)
        self._inherited_state.supervisor.start(self._inherited_state.found_guardian)
        for worker in (self._store, self._journal, *self._workers):
            worker.start()
        self._control_server.start(accept_now=False)

    def publish(self, state: NodeState) -> None:
        """Publish the event loop's new state to all its readers. Never waits."""
        is_first_state = self.board.state is None
        self.board.state = state
        if self.executor.has_many_actions:
            self.board.note_many_actions()
        if is_first_state:
            self._control_server.open()  # clients that waited in the socket's backlog are answered now
        self._state_files.offer(state)
        # Once a heartbeat was sent, record this boot, so that a restarted daemon need not listen first.
        # The store must be written first. Until then it has what the boot has voided, such as `confirm-dead`.
        if self._new_boot_id and state.sequence > 0 and self.executor.has_stored:
            self.errands.run("boot", partial(save_boot_id, self._root, self._new_boot_id))
            self._new_boot_id = ""
        self._screens.follow(state, self._protection_of)
        self._silence_tracker.follow(state)
        self._reservations.follow(state)
        self._disk_trials.follow(state)
        self._fences.follow(state)
        self._comparisons.follow(state)
        outline = _outline_of(state)
        if outline != self._last_outline:
            self._last_outline = outline
            for worker in (self._stale_mounts, self._reports, self._clients, *self._version_workers):
                worker.wake()

    def _protection_of(self, name: str) -> Protection | None:
        verdict = self._reports.verdict
        return verdict.services[name].protection if verdict and name in verdict.services else None

    def close(self) -> None:
        """Shut all components down; pending decisions are stored and reported first."""
        boot_detection.remove_running_mark(self._root)
        self._inherited_state.supervisor.close()
        self._control_server.close()
        for worker in reversed(self._workers):
            worker.close()
        self._runner.close()
        self._journal.close()
        self._store.close()
        self._disk_process.close()

    # -- a changed configuration ---------------------------------------------------------------

    def _on_config_changed(self, loaded: Loaded) -> None:
        self.board.set_configuration(loaded)
        if not loaded.refused:
            self._file_check.errors = ()
        self._file_check.recheck_findings()
        self._state_files.use(loaded.files.settings.openha_tree)
        self._observer.use(loaded.files.settings)
        rights = rights_of(loaded.files.settings.control_group, loaded.files.settings.control_admin_group)
        self._request_handler.use(rights)
        self._control_server.use(rights)
        self._journal.set_readers(rights.groups)
        self._clients.wake()
        for worker in self._version_workers:
            worker.wake()
        self._inbox.put(GuardianUpdate(guardian_config(loaded)))
        self._apply_services(loaded)

    def _apply_services(self, loaded: Loaded) -> None:
        services = loaded.config.services
        conf_files = [Path(path) for path, _size, _ctime in loaded.listing if path.endswith(".conf")]
        self._conf_services = frozenset(path.stem for path in conf_files if path.parent == self._root.etc)
        self._fences.use(devices_of(loaded.config.node, loaded.files.settings.fences, services.values()))
        self._agent.watch_frozen_flags(services)
        self._status_cache.set_services(services.values())

    def _make_links(self, config: Config, files: ClusterFiles) -> Links:
        veto = partial(write_veto_reason, links=config.links, node=config.node, protocol=config.protocol)
        incarnations = self.board.incarnations()
        keys = files.keyring
        carriers = {
            **CARRIERS,
            **disk_carriers(self._disk_process.file),
            **etcd_carriers(files.settings.etcd, self._etcd_identities, config),
        }
        self._former = former_links(self._root.var / "hb.links", config, keys.cluster_tag.hex())
        put = self._inbox.put
        # A link sends the documents in this order, so a long list of clients delays none of the others.
        exchanges = (self._messenger, self._comparisons, self._reports, self._journal_exchange, self._clients)
        documents = [exchange.documents for exchange in exchanges]
        return Links(config, keys, incarnations, put, boottime, carriers, None, veto, self._former, documents)

    # -- callbacks between the components --------------------------------------------------------

    def _on_resource_report(self, event: ResourcesReported) -> None:
        self._screens.on_report(event)
        state = self.board.state
        instance = state.instances.get(event.service) if state is not None else None
        if instance is not None and instance.state not in UP:
            event = replace(event, missing=self._start_obstacle(event))
        if state is None or needs_processing(state, event):
            self._inbox.put(event)
        if instance is not None and instance.state not in PERMISSIVE:
            self._failures.on_report(self.board.svcname_of(event.service), event)

    def _watch_processes(self, svcname: str) -> None:
        """Do not wait for the first check: on a busy node, it may take longer than a dying program lives."""
        state = self.board.state
        service = state.config.services.get(state.config.name_by_alias.get(svcname, "")) if state else None
        if service is not None and service.monitoring.resources:
            self._failures.on_status(svcname, is_up=True)

    def _start_obstacle(self, event: ResourcesReported) -> str | None:
        """A status makes only the quick checks, so other threads may know more."""
        svcname = self.board.svcname_of(event.service)
        if svcname in self._systemd.blocked:
            return SILENT_TEXT
        return self._comparisons.start_errors.get(svcname, "") if event.missing == "" else event.missing

    def _on_systemd_changed(self, svcname: str) -> None:
        self._status_cache.report_unknown(svcname)  # a status would first wait for systemd
        self._reports.wake()

    def _observe_soon(self) -> None:
        self._observer.check_soon()

    def _on_stray_holdings(self, name: str) -> None:
        self._status_cache.probe_next(self.board.svcname_of(name))
        self._stale_mounts.wake()  # no unmount must be advised for a stale mount
        self._reports.wake()

    def _guardian_problem(self) -> str:
        """Return why no guardian answers, with the error of its last start; "" if one answers."""
        problem = self.guardian.problem
        start_error = self._inherited_state.supervisor.start_error
        return f"its start fails: {start_error}" if problem and start_error else problem

    def _start_problem(self, folder_problem: str) -> str:
        """Return why a start may fail here, "" if nothing is wrong."""
        guardian_problem = self._guardian_problem()
        if guardian_problem:
            return f"the guardian does not answer: {guardian_problem}"
        problem = self._store.problem or folder_problem or self._store.memory_only
        return problem or self._health.processes or self._agent.failure_text(self._status_cache.common_error)

    def _on_interface_changed(self, svcnames: list[str]) -> None:
        for recheck in plan_rechecks(svcnames, self.board.state):
            self._status_cache.probe_next(recheck.svcname, invalidate=recheck.discards_running_check)
            self._comparisons.recheck_start_error(recheck.svcname)

    def _reset_node(self, reason: str, should_crash: bool) -> str:
        """Reset this node as `reset` in hb.conf says, but never by the watchdog, which the guardian owns."""
        resetter = Resetter(self._root.top != Path("/"), Machine())
        resetter.configure(self.board.loaded.files.settings.reset, "")
        return resetter.reset(reason, should_crash)

    def _kill_stop_program(self, svcname: str, fallback: Callable[[], None]) -> None:
        kill = partial(slow_actions.kill_awaited_program, self._root, svcname, "stop", fallback)
        self.errands.run("end a program", kill)

    def _save_silence(self, path: Path, silence: Silence) -> None:
        self.errands.run("silences", partial(add_silence, path, silence))

    def _sight(self) -> Sight | None:
        state = self.board.state
        if state is None:
            return None
        status = cast(NodeStatus, self._sources.adapt_commands(full_status(self._sources, state)))
        return Sight(status, self._comparisons.evidence(state))

    def _judge(self, state: NodeState) -> ClusterVerdict:
        inputs = AlarmInput(state, boottime(), self._collect_problems(), self._sources.counters())
        former = self._reports.verdict
        is_unchanged = state.instances is self._judged_instances
        earlier_answers = former.lasting_answers if former is not None and is_unchanged else None
        self._judged_instances = state.instances
        return judge_cluster(inputs, replace(self._evidence(state), earlier_answers=earlier_answers))

    def _evidence(self, state: NodeState) -> Evidence:
        return replace(
            self._comparisons.evidence(state),
            reports=self._reports.reports(state, boottime()),
            accepted=self.board.loaded.files.settings.accept_unprotected,
            health_warns_of=self.board.loaded.files.settings.health_warns_of,
        )

    def _recheck_faults(self) -> None:
        """Ask again about all that has an alarm here, because an operator may just have repaired it."""
        self._file_check.recheck_findings()
        if not all(status.is_healthy for status in self._fences.statuses.values()):
            self._fences.wake()
        if self._systemd.blocked:
            self._systemd.wake()
        verdict = self._reports.verdict
        if not verdict:
            return
        svcnames = {self.board.svcname_of(alarm.service) for alarm in verdict.own_alarms if alarm.service}
        if self._agent.is_installed:  # its status takes longer than the round, whose end answers the operator
            self._status_cache.renew(sorted(svcnames))
            return
        for svcname in svcnames:
            self._status_cache.probe_next(svcname, invalidate=False)

    def _acknowledge(self) -> None:
        self._acknowledged_at = boottime()
        self._reports.wake()

    def _collect_problems(self) -> DaemonProblems:
        journal_stats = self._journal.statistics()
        backlog_text = f"{journal_stats.unwritten} entries wait for space, {journal_stats.lost} were lost"
        workers = (self._store, self._journal, self._control_server, *self._workers)
        return DaemonProblems(
            store=self._store.problem,
            memory_only=self._store.memory_only,
            folders=self._health.folder_problem,
            agent=self._agent.failure_text(self._status_cache.common_error),
            slow_agent=self._agent.slow_status_text(self._status_cache.common_error),
            store_damage=self._store.damaged,
            services=(*self.board.loaded.problems, *self._file_check.errors),
            self_check=self._file_check.self_check.findings,
            former_links=self._former,
            processes=self._health.processes,
            journal=backlog_text if journal_stats.is_backlogged else "",
            realtime=self.board.realtime,
            keys=self.board.loaded.files.keyring.fingerprints,
            reset=self._inherited_state.reset.text if self._inherited_state.reset is not None else "",
            guardian=self._guardian_problem(),
            state_files=self._state_files.problem,
            openha=self._openha_detector.check(),
            compared_copies=self._frequent_copies.compared,
            pid=os.getpid(),
            awaited_programs=self._awaited_programs.find(self.board.state, boottime()),
            takeovers=self._observer.takeovers,
            notify=self._observer.statistics(),
            messages=self._messenger.findings,
            metrics=self._observer.metrics.problem,
            fences=self._fences.statuses,
            disks=self._reservations.problems,
            resources=self._status_cache.alarms(),
            strays=self._strays.found,
            stale_mounts=self._stale_mounts.found,
            without_systemd=self._systemd.blocked,
            unplugged=self._interfaces.unplugged,
            page_url=text_of(self._root.page_url),
            stalled_ports=self._hangs.stalls,
            has_crashed=self._has_crashed,
            acknowledged_at=self._acknowledged_at,
            failures=self._journal_exchange.origins.failures,
            peer_versions=self._journal_exchange.peer_versions,
            conf_services=self._conf_services,
            workers=[worker.health for worker in workers],
        )

"""A service's private docker daemon: started before its first container, ended after its last.

Its data are on a file system of the service: it is not started before that is mounted, and nothing of it is
left when that is unmounted. A killed daemon leaves running containers, sockets, mounts, and a pid file whose
pid may have been reused; a start and a stop remove all of these.
Two of a service's containers may be started at once: the daemon is started and ended under a lock, and is not
ended while a container is being started. Two services' daemons share nothing.
"""

import contextlib
import fcntl
import json
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, Finding, Resource, ResourceContext
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers import docker_api
from opensvc_hb.linux.containers.docker_api import EngineDownError, is_listening
from opensvc_hb.linux.containers.docker_engine import Engine, Snapshot
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.locks import locked
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.programs import (
    start_detached,
)
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.still_held import describe

from .._commands import os_errors_as
from .._path_mounts import fs_mounts
from . import _network as network
from ._daemon_paths import CONTAINERD, DaemonPaths, configuration, forget_container, recorded_containers
from ._processes import EngineProcess, EngineProcesses, Role, kill_all, relay_socket, terminate_in_order
from ._settings import NODE_BRIDGE, DaemonSettings, daemon_settings, pop_option
from ._storage import leftover_mounts, missing_file_system

# How long to wait while another service creates its bridge, which is quick.
NETWORK_LOCK_WAIT_S = 30.0
EXEC_GAP_S = 2.0  # how long a process may be missing from a scan: during exec it has no command line
TERM_GRACE_S = 15.0  # the wait between SIGTERM and SIGKILL, the same as in newer OpenSVC agents
KILL_LIMIT_S = 10.0
PING_LIMIT_S = 5.0
RETRY_PAUSE_S = 0.005
# The interval between scans of all processes. Faster scans would slow down the starting docker daemon.
SCAN_INTERVAL_S = 1.0
NODE_PID_FILE = Path("/run/docker.pid")
LOG_BYTES_MAX = 5 << 20  # the size at which the log is rotated, like the services' logs


@dataclass
class PrivateDaemon:
    """The docker daemon of one service."""

    context: ResourceContext
    paths: DaemonPaths
    program: str
    arguments: tuple[str, ...]  # the extra arguments of dockerd, from `docker_daemon_args`
    engine: Engine
    node_file: str  # the path of the system docker daemon's daemon.json

    @property
    def _net_names(self) -> network.NetworkNames:
        return network.net_names(self.context.svcname, self.context.runtime)

    @property
    def settings(self) -> DaemonSettings:
        """Return the daemon's settings except its paths; raises ActionError if they cannot be used."""
        # At a boot, the node's docker may be starting now: it writes its pid file long before its bridge.
        has_node_bridge = network.has_interface(NODE_BRIDGE) or NODE_PID_FILE.exists()
        try:
            return daemon_settings(
                self.arguments, self._net_names, self.node_file, self.paths.data_root, has_node_bridge
            )
        except (OSError, ValueError) as error:
            raise ActionError(f"docker daemon: {error}") from None

    def option(self, name: str) -> str:
        return pop_option(self.arguments, name)[0]

    def argv(self, arguments: Sequence[str]) -> tuple[str, ...]:
        paths = self.paths
        return (
            *(self.program, "-H", self.engine.url, "--data-root", paths.data_root),
            *("--pidfile", paths.pid_file, "--exec-root", paths.exec_root),
            *("--containerd", paths.containerd_socket, "--config-file", str(paths.settings)),
            *arguments,
        )

    @property
    def processes(self) -> EngineProcesses:
        paths = self.paths
        return EngineProcesses(paths.exec_root, paths.pid_file, recorded_containers(paths.records))

    def leftovers(self) -> tuple[EngineProcess, ...]:
        """Return the living processes of the daemon and its containers, without asking the daemon."""
        return self.processes.find()

    def has_died(self) -> bool:
        """Tell whether dockerd has ended by itself, and has left its containerd or a container behind."""
        with _locked(self.paths.start_lock, 0.0, fcntl.LOCK_SH) as is_locked:
            if not is_locked:  # an action starts or ends it
                return False
            roles = {process.role for process in self.leftovers()}
        return bool(roles) and Role.DAEMON not in roles

    def start_obstacle(self) -> Finding | None:
        extra_bytes = docker_api.socket_path_excess(self.paths.socket)
        if extra_bytes:
            return Finding(
                f"the path of the docker daemon's socket, {self.paths.socket}, is {extra_bytes} bytes longer "
                f"than the {docker_api.SOCKET_PATH_BYTES_MAX} of a socket: give the service a shorter name"
            )
        try:
            uses_packet_filter = self.settings.uses_packet_filter
        except ActionError as error:
            return Finding(str(error))
        if not program_path(self.program):
            remedy = install_command("docker.io")
            return Finding(f"docker executable not found: {remedy}, or set dockerd_exe")
        if not program_path(CONTAINERD):
            return Finding("containerd executable not found", install_command("containerd"))
        if uses_packet_filter and not program_path("iptables"):
            return Finding("iptables executable not found", install_command("iptables"))
        if uses_packet_filter and not os.access(network.PACKET_FILTER, os.X_OK):
            return Finding(f"{network.PACKET_FILTER} cannot be run", f"chmod 755 {network.PACKET_FILTER}")
        return None

    def storage_warnings(self) -> tuple[str, ...]:
        if is_below(self.paths.data_root, (mnt for _, mnt in fs_mounts(self.context.service_resources()))):
            return ()
        return (
            f"docker_data_dir {self.paths.data_root} is on no file system of this service: "
            "images and containers do not move with it",
        )

    def ensure_running(self, is_quiet: bool = False) -> bool:
        """Start the daemon unless it answers; tell whether it was started.

        With `is_quiet`, only problems are logged. Raises ActionError, also if a daemon runs but hangs.
        """
        if self._is_responding() and self.has_containerd():
            return False
        obstacle = self.start_obstacle()
        if obstacle is not None:
            raise ActionError(obstacle.text)
        missing_fs = missing_file_system(self.context.service_resources(), self.paths.data_root)
        if missing_fs:
            self.context.warning(missing_fs)
            raise EngineDownError("docker daemon is not running")
        with self._hold_lock(self.paths.start_lock):
            if self._is_responding():
                if not self.has_containerd():
                    self._spawn_containerd(is_quiet)  # the daemon reconnects by itself
                    self._wait_for("containerd", Role.CONTAINERD, self.has_containerd)
                return False  # another container's start has started the daemon
            self.clean_up("by a docker daemon that is gone")
            try:
                self._start(is_quiet)
            except ActionError:
                self.clean_up()
                raise
        return True

    def stop_if_idle(self, query_engine: Callable[[], Snapshot]) -> None:
        """End the daemon unless a container of the service runs in it, or is just being started."""
        with self._hold_lock(self.paths.start_lock), _locked(self.paths.use_lock, 0.0) as is_unused:
            if not is_unused:  # a container is being started, so keep the daemon
                return
            try:
                live_containers = [container for container in query_engine().containers if container.is_alive]
            except EngineDownError:
                return
            own_names = container_names(self.context)
            if any(container.name in own_names for container in live_containers):
                return
            if live_containers:
                foreign_names = ", ".join(container.name for container in live_containers)
                self.context.warning(f"containers of no resource of this service end, too: {foreign_names}")
            self.context.info("no more container handled by docker daemon. shut it down")
            terminate_in_order(self.processes, TERM_GRACE_S)
            if self.processes.of_roles(Role.DAEMON):
                self.context.warning(f"the docker daemon is killed: not ended within {TERM_GRACE_S:g} s")
            self.clean_up()

    def kill(self, reason: str) -> None:
        """Kill a daemon that no longer answers, together with its containers."""
        self.context.warning(f"{reason}: it is killed, and its containers with it")
        with self._hold_lock(self.paths.start_lock):
            self.clean_up()

    def clean_up_leftovers(self) -> bool:
        """Remove a dead daemon's processes and mounts; tell whether there were any."""
        has_leftovers = bool(self.leftovers() or self._leftover_mounts())
        if has_leftovers or network.has_remains(self.paths.wrapper_dir, self._net_names):
            with self._hold_lock(self.paths.start_lock):
                self.clean_up("by a docker daemon that is gone")
        return has_leftovers

    def clean_up(self, left_by: str = "") -> None:
        """Kill the daemon's processes, and remove its mounts, socket and pid file.

        Raises ActionError if a process survives, because it could still write to the daemon's data.
        """
        live_processes = self.leftovers()
        if live_processes and left_by:
            self.context.warning(f"left {left_by}, and killed now: {describe(live_processes)}")
        survivors = kill_all(self.processes, KILL_LIMIT_S) if live_processes else ()
        if survivors:
            raise ActionError(f"of the docker daemon these survive SIGKILL: {describe(survivors)}")
        for container_id in recorded_containers(self.paths.records):
            forget_container(self.paths.records, container_id)
        for mount_point in self._leftover_mounts():
            result = self.context.run(["umount", mount_point], self.context.limit_s("stop"))
            if result.status != 0:
                self.context.warning(result.error_text)
        network.remove_network(self.context, self.paths.wrapper_dir, self._net_names)
        for path in (self.paths.pid_file, self.paths.socket, self.paths.wrapper):
            with contextlib.suppress(OSError):  # on a read-only disk the stale files stay, harmlessly
                Path(path).unlink(missing_ok=True)
        # remove the state directory: it lists pids of dead processes, which may have been reused
        shutil.rmtree(self.paths.exec_root, ignore_errors=True)

    def _leftover_mounts(self) -> tuple[str, ...]:
        return leftover_mounts(self.context.service_resources(), self.paths.data_root, [self.paths.exec_root])

    def in_use(self) -> AbstractContextManager[None]:
        return self._hold_lock(self.paths.use_lock, fcntl.LOCK_SH)

    # -- start -----------------------------------------------------------------------------------

    def _start(self, is_quiet: bool) -> None:
        folder = Path(self.paths.socket).parent
        with os_errors_as(f"cannot create {folder}"):
            folder.mkdir(mode=0o755, parents=True, exist_ok=True)
        if not is_quiet:
            self.context.info("starting docker daemon")
        self._spawn_containerd(is_quiet)
        settings = self.settings
        environment = _with_system_path(os.environ)
        with os_errors_as(f"cannot write {self.paths.exec_root}"):
            self.paths.settings.write_text(json.dumps(settings.file, indent=1), encoding="utf-8")
            wrapper = network.copy_wrapper(self.paths.wrapper)
            environment |= network.filter_environment(
                self.paths.wrapper_dir, self._net_names, environment["PATH"], wrapper
            )
        if settings.uses_packet_filter and program_path("firewall-cmd"):
            environment["DBUS_SYSTEM_BUS_ADDRESS"] = self._start_firewalld_relay()
        if settings.bridge:
            with self._hold_lock(self.paths.network_lock, limit_s=NETWORK_LOCK_WAIT_S):
                network.make_bridge(self.context, self._net_names, settings.bridge, settings.address)
        self._spawn(self.argv(settings.arguments), is_quiet, environment)  # need not wait for containerd
        self._wait_for("containerd", Role.CONTAINERD, self.has_containerd)
        self._wait_for("the docker daemon", Role.DAEMON, self._is_ready)

    def _start_firewalld_relay(self) -> str:
        """Return the address that the daemon uses as its system bus; firewalld may also start later."""
        socket = relay_socket(self.paths.exec_root)
        relay = (sys.executable, "-I", "-S", str(network.FIREWALLD_RELAY))
        self._spawn((*relay, socket, network.SYSTEM_BUS, self._net_names.prefix), True, os.environ)
        self._wait_for("the relay to firewalld", Role.RELAY, lambda: is_listening(socket))
        return f"unix:path={socket}"

    def _spawn_containerd(self, is_quiet: bool) -> None:
        paths = self.paths
        with os_errors_as(f"cannot write {paths.exec_root}"):
            Path(paths.exec_root).mkdir(mode=0o711, parents=True, exist_ok=True)
            paths.containerd_settings.parent.mkdir(mode=0o711, exist_ok=True)
            paths.containerd_settings.write_text(configuration(paths), encoding="utf-8")
        argv = (CONTAINERD, "--config", str(paths.containerd_settings), "--log-level", "warn")
        self._spawn(argv, is_quiet, _with_system_path(os.environ))

    def _spawn(self, argv: Sequence[str], is_quiet: bool, environment: Mapping[str, str]) -> None:
        """Start a program that outlives the action, in a session of its own."""
        if not is_quiet:
            self.context.info(" ".join(argv))
        log_fd = self._open_log()
        try:
            # setsid exits at once, so the program is not our child and need not be reaped
            status = start_detached(
                ["setsid", "--fork", *argv], environment=environment, stdout=log_fd
            ).wait()
        except OSError as error:
            raise ActionError(f"{argv[0]} cannot be started: {error.strerror}") from error
        finally:
            os.close(log_fd)
        if status != 0:
            raise ActionError(f"{argv[0]} cannot be started: {self._exit_reason()}")

    def _is_responding(self) -> bool:
        """Tell whether the daemon answers; False if it is down, ActionError if it hangs."""
        try:
            self.engine.ping()
        except EngineDownError:
            return False
        return True

    def _is_ready(self) -> bool:
        with contextlib.suppress(ActionError):
            self.engine.ping(PING_LIMIT_S)
            return True
        return False

    def has_containerd(self) -> bool:
        return is_listening(self.paths.containerd_socket)

    def has_lost_relay(self) -> bool:
        """Tell whether the daemon was started with a relay to firewalld, which has ended since."""
        socket = relay_socket(self.paths.exec_root)
        return Path(socket).exists() and not is_listening(socket)

    def _wait_for(self, name: str, role: Role, is_ready: Callable[[], bool]) -> None:
        deadline = boottime() + self.context.limit_s("start")
        next_scan_at = boottime()
        unseen_since: float | None = None
        while not is_ready():
            if boottime() >= next_scan_at:
                has_process = any(process.role is role for process in self.leftovers())
                next_scan_at = boottime() + SCAN_INTERVAL_S
                if has_process:
                    unseen_since = None
                elif unseen_since is None:
                    unseen_since = boottime()
                elif boottime() - unseen_since > EXEC_GAP_S:
                    raise ActionError(f"{name} has ended: {self._exit_reason()}")
            if boottime() >= deadline:
                raise ActionError(f"{name} does not answer within start_timeout")
            time.sleep(RETRY_PAUSE_S)  # no event tells when the daemon listens

    def _open_log(self) -> int:
        """Open the log; if that fails, the daemon runs without one."""
        path = Path(self.paths.log)
        open_flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC | os.O_NOFOLLOW
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            log_fd = os.open(path, open_flags, 0o640)
            if os.fstat(log_fd).st_size > LOG_BYTES_MAX:
                os.close(log_fd)
                path.replace(f"{path}.1")
                log_fd = os.open(path, open_flags, 0o640)
        except OSError as error:
            self.context.warning(f"what the docker daemon writes is lost: {path}: {error.strerror}")
            return os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)
        return log_fd

    def _exit_reason(self) -> str:
        log_text = bytes_of(self.paths.log).decode(errors="replace")
        log_lines = [line.strip() for line in log_text.splitlines() if line.strip()]
        error_lines = [line for line in log_lines if _is_error_line(line)]
        reason = (error_lines or log_lines or ["no reason given"])[-1]
        if "graphdriver: driver not supported" in reason:
            reason += ": if docker_data_dir has containerd's image store, this node needs a newer docker"
        return f"{reason} ({self.paths.log})"

    # -- locks -----------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _hold_lock(self, path: str, kind: int = fcntl.LOCK_EX, limit_s: float = 0.0) -> Iterator[None]:
        wait_s = limit_s or max(self.context.limit_s("start"), self.context.limit_s("stop"))
        with _locked(path, wait_s, kind) as is_locked:
            if not is_locked:
                raise ActionError(f"another starts or ends a docker daemon: {path} is locked")
            yield


@contextlib.contextmanager
def _locked(path: str, limit_s: float, kind: int = fcntl.LOCK_EX) -> Iterator[bool]:
    with contextlib.ExitStack() as stack:
        with os_errors_as(f"cannot open the lock {path}"):
            is_locked = stack.enter_context(locked(path, limit_s, RETRY_PAUSE_S, kind))
        yield is_locked


def container_names(context: ResourceContext) -> Mapping[str, str]:
    return {
        container_name(resource): resource.rid
        for resource in context.service_resources()
        if resource.type_name == "container.docker"
    }


def container_name(resource: Resource) -> str:
    default_name = f"{resource.context.svcname}.{resource.rid.replace('#', '.')}"
    return str(resource.options.get("container_name") or default_name)


def program_path(program: str) -> str:
    return shutil.which(program, path=_with_system_path(os.environ)["PATH"]) or ""


def _with_system_path(base_env: Mapping[str, str]) -> dict[str, str]:
    path_dirs = dict.fromkeys((*base_env.get("PATH", "").split(":"), *SYSTEM_PATH.split(":")))
    return {**base_env, "PATH": ":".join(folder for folder in path_dirs if folder)}


def _is_error_line(line: str) -> bool:
    return not line.startswith("time=") or "level=fatal" in line or "level=error" in line

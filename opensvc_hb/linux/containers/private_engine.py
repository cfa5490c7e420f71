"""Finds the processes of a docker daemon with its own data directory, whoever has started it.

Only /proc is read, so the answer holds if the daemon or its disk has failed. Such a daemon may use the node's
containerd, and its containers then do not descend from it. But each has files of that directory mounted.
"""

import contextlib
import os
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET, processes_of
from opensvc_hb.linux.containers.direct_stop import end_containers
from opensvc_hb.linux.containers.docker_api import EngineTimeout
from opensvc_hb.linux.containers.docker_engine import Container, Engine
from opensvc_hb.linux.containers.engine_files import container_id_of
from opensvc_hb.linux.kernel_files import all_pids, command_line, text_of
from opensvc_hb.linux.managers.external_manager import LogLine, pid_list
from opensvc_hb.linux.process.table import Process, list_processes, with_descendants
from opensvc_hb.linux.process.terminate import end_after
from opensvc_hb.linux.storage.mounts import locate_path, parse_mountinfo, read_mounts, real_path

ANSWER_LIMIT_S = 2.0
DAEMON_GRACE_S = 3.0
_MOUNTED_BY_DOCKER = ("/etc/hostname", "/etc/hosts", "/etc/resolv.conf")


def option_value(argv: Sequence[str], *names: str) -> str | None:
    """Return the last value of an option of docker or dockerd."""
    value = None
    for word, next_word in zip(argv, (*argv[1:], None)):
        name, equals, attached = word.partition("=")
        if name in names:
            value = attached if equals else next_word
    return value


class RunningDaemon(NamedTuple):
    """A docker daemon of this node, by its command line."""

    process: Process
    data_dir: str  # "" if only its settings name it, as for the node's own daemon
    pid_file: str
    api: Engine


def running_daemons(processes: Iterable[Process]) -> Iterator[RunningDaemon]:
    for process in processes:
        # The paths of a daemon in a container are not the node's.
        if process.name == "dockerd" and process.alive and not container_id_of(process.pid):
            argv = command_line(process.pid)
            address = option_value(argv, "-H", "--host") or ""
            socket = address.removeprefix("unix://") if address.startswith("unix://") else SYSTEM_SOCKET
            pid_file = option_value(argv, "-p", "--pidfile") or ""
            yield RunningDaemon(process, _data_dir_in(argv), pid_file, Engine(socket, ANSWER_LIMIT_S))


class PrivateEngine:
    """The daemon with this pid file or this data directory, and its containers.

    Args:
        data_dir: counts only if it is an absolute path; a daemon that runs names its own.
        known_ids: containers that were seen in this engine. They are also found after the daemon's end.
    """

    def __init__(self, data_dir: str, pid_file: str = "", known_ids: Collection[str] = ()) -> None:
        self._pid_file = pid_file
        self._data_dir = _absolute(data_dir)
        self._known_ids = known_ids
        for daemon in self._daemons(list_processes().values()):
            self._data_dir = daemon.data_dir or self._data_dir

    def container_ids(self) -> set[str]:
        """Return the containers that have a process, and are known or have files of the directory mounted."""
        mounts = read_mounts()
        mount_points = frozenset(mount.mount_point for mount in mounts)
        folder = real_path(f"{self._data_dir}/containers", mount_points, on_root_only=True)
        place = locate_path(mounts, folder) if self._data_dir else None
        ids: set[str] = set()
        for pid in all_pids():
            container_id = container_id_of(pid)
            if not container_id or container_id in ids:
                continue
            if container_id in self._known_ids or (place and _mounts_files_of(pid, *place)):
                ids.add(container_id)
        return ids

    def container_processes(self) -> tuple[Process, ...]:
        return processes_of(self.container_ids())

    def daemon_processes(self) -> list[Process]:
        """Return dockerd with its helpers, such as the proxies of published ports."""
        processes = list_processes()
        pids = with_descendants([each.process.pid for each in self._daemons(processes.values())], processes)
        return [process for process in processes.values() if process.pid in pids and process.alive]

    def _daemons(self, processes: Iterable[Process]) -> Iterator[RunningDaemon]:
        for daemon in running_daemons(processes):
            has_pid_file = bool(self._pid_file) and daemon.pid_file == self._pid_file
            if has_pid_file or (bool(self._data_dir) and daemon.data_dir == self._data_dir):
                yield daemon

    def _apis(self) -> list[Engine]:
        """The node's own daemon has other containers."""
        apis = (daemon.api for daemon in self._daemons(list_processes().values()))
        return [api for api in apis if api.socket_path != SYSTEM_SOCKET]

    def is_silent_for(self, limit_s: float) -> bool:
        try:
            for api in self._apis():
                api.ping(limit_s)
        except ActionError as error:
            return isinstance(error, EngineTimeout)
        return False

    def end(self, deadline: float, log: LogLine) -> None:
        """End the containers by `deadline`, and then the daemon; raises ActionError if a process survives."""
        containers = self._running_containers()
        if containers:
            log("the containers of the service's docker daemon still run: ended by signals")
            end_containers(containers, deadline)
        end_after(self.daemon_processes, 0.0, DAEMON_GRACE_S, log)
        end_after(self.container_processes, 0.0, 0.0, log)  # the daemon may have obeyed a restart policy
        survivors = (*self.daemon_processes(), *self.container_processes())
        if survivors:
            raise ActionError(f"of the docker daemon these survive SIGKILL: {pid_list(survivors)}")

    def _running_containers(self) -> list[Container]:
        """Only the daemon knows their stop signals; without its answer they get the usual one."""
        ids = self.container_ids()
        described: dict[str, Container] = {}
        for api in self._apis():
            with contextlib.suppress(ActionError):
                described = {container.id: container for container in api.query().containers}
        return [described.get(each) or Container(each, "", "", "running") for each in ids]


def _absolute(path: str) -> str:
    return os.path.normpath(path) if path.startswith("/") else ""


def _data_dir_in(argv: Sequence[str]) -> str:
    return _absolute(option_value(argv, "--data-root", "-g") or "")


def _mounts_files_of(pid: int, device: str, folder: str) -> bool:
    return any(
        mount.mount_point in _MOUNTED_BY_DOCKER
        and mount.device == device
        and mount.root.startswith(f"{folder}/")
        for mount in parse_mountinfo(text_of(f"/proc/{pid}/mountinfo"))
    )

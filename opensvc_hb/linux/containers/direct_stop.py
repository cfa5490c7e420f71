"""Ends containers by signals if their docker daemon has failed, or a lease expires.

The daemon needs seconds to clear up after dozens of containers, and answers nobody meanwhile. Their mounts go
with their processes, so an unmount need not wait for it. The daemon's files tell whose containers they are.
Runs in: the process of a stop.
"""

import signal
from collections.abc import Collection, Mapping, Sequence

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.declared import PROJECT, processes_of, total_grace_s
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.containers.engine_files import container_id_of, containers_in_files
from opensvc_hb.linux.process.table import Process, signal_process
from opensvc_hb.linux.process.terminate import signal_until_gone, wait_for_exit

GRACE_S = 1.0  # one container that ignores its signal must not use up the time of all unmounts
KILL_LIMIT_S = 2.0


def end_projects(projects: Collection[str]) -> bool:
    """End the projects' containers; False means that the daemon has to stop them."""
    containers = containers_in_files()
    if containers is None:
        return False
    own = {each.id: each for each in containers if each.labels.get(PROJECT) in projects}
    would_restart = any(container.restart_policy != "no" for container in own.values())
    if would_restart or not own:
        return False
    return end_containers(list(own.values()), boottime() + GRACE_S)


def end_containers(containers: Sequence[Container], deadline: float) -> bool:
    """Send the stop signals, and kill after the grace period or at `deadline`; tell whether all ended."""
    own = {container.id: container for container in containers}
    processes = processes_of(own.keys())
    send_stop_signals(processes, own)
    wait_for_exit(processes, min(total_grace_s(containers), deadline - boottime()))
    return not signal_until_gone(lambda: processes_of(own.keys()), signal.SIGKILL, KILL_LIMIT_S)


def send_stop_signals(processes: Sequence[Process], containers: Mapping[str, Container]) -> None:
    """Signal the first process of each container, as docker does."""
    pids = {process.pid for process in processes}
    for process in processes:
        container = None if process.parent in pids else containers.get(container_id_of(process.pid) or "")
        if container is not None:
            signal_process(process, container.stop_signal_number)

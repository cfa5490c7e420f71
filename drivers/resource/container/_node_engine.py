"""Starts and ends the node's own docker as a whole.

systemd runs dockerd and containerd, and docker starts and stops the containers. But these live outside the
units, and outlive a dead dockerd; with `live-restore` they also outlive its stop. So an end is complete only
when none of their processes is left, as with a private daemon (`_daemon.py`).
"""

import contextlib
import math
import os
import re
import shutil
import signal
from collections.abc import Sequence
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, ResourceContext, boottime, read_mounts
from opensvc_hb.linux.containers import direct_stop, node_engine
from opensvc_hb.linux.containers.declared import DEFAULT_GRACE_S, processes_of
from opensvc_hb.linux.containers.docker_engine import ACT_LIMIT_S, Container, Engine
from opensvc_hb.linux.containers.docker_networks import Networks, Subnet
from opensvc_hb.linux.containers.interrupted import Interrupted
from opensvc_hb.linux.containers.node_engine import CONTAINERD_UNIT, DOCKER_UNIT, SOCKET_UNIT
from opensvc_hb.linux.containers.stored_containers import stored_container, stored_containers
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.libc import libc
from opensvc_hb.linux.locks import pid_in
from opensvc_hb.linux.managers import external_manager, unit_groups
from opensvc_hb.linux.managers.external_manager import ManagerError, ManagerReply, ReportedState
from opensvc_hb.linux.managers.systemd_unit import ORDER_LIMIT_S, Unit
from opensvc_hb.linux.network.addresses import read_network, subnet_of
from opensvc_hb.linux.process.table import Process, read_pid, signal_process
from opensvc_hb.linux.process.terminate import wait_for_exit
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.still_held import describe
from opensvc_hb.node.state_file import StateFile

from .._commands import run_ok
from ._daemon import KILL_LIMIT_S, NODE_PID_FILE
from ._layers import Layers
from ._needs import ENGINE_INTERFACE, missing_sources, without_empty_folders
from ._processes import EngineProcesses, Role, kill_all
from ._storage import leftover_mounts
from ._troubles import should_run

SYNC_LIMIT_S = 10.0
FOLLOW_LIMIT_S = 5.0  # so long may one round go on starting containers
# With the default timeout, a node has 1.5 s to end all. Dozens of containers need most of it to exit.
URGENT_GRACE_S = 0.3
START_ROUNDS = 3  # a container may need the network of another one, whose start has failed too
_RUN_FOLDERS = (*node_engine.STATE_FOLDERS, "/run/docker/netns", "/run/docker/containerd")
_NETWORK_BRIDGE = re.compile(r"br-([0-9a-f]{12})")  # the digits begin the network's ID
_UMOUNT_NOFOLLOW = 8
LIMIT_S = 10.0
_RULE = re.compile(
    r"(?m)^-A (PREROUTING -d \S+/(?:32|128) ! -i (\S+) (?:-p \w+ -m \w+ --dport \d+ )?-j DROP)$"
)


class NodeEngineProcesses(EngineProcesses):
    """The processes of the engine's units and containers, and a dockerd that was started by hand."""

    def __init__(self) -> None:
        super().__init__("", "")

    def _find_roles(self, pids: Sequence[int]) -> dict[int, Role]:
        containers = processes_of(node_engine.running_container_ids())
        roles = {process.pid: Role.IN_CONTAINER for process in containers}
        for process in unit_groups.processes_of(CONTAINERD_UNIT):
            roles[process.pid] = Role.CONTAINERD if process.name == "containerd" else Role.SHIM
        for process in (*unit_groups.processes_of(DOCKER_UNIT), *filter(None, [_dockerd()])):
            roles[process.pid] = Role.DAEMON if process.name == "dockerd" else Role.SHIM
        return {pid: roles[pid] for pid in pids if pid in roles}


def _dockerd() -> Process | None:
    process = read_pid(pid_in(NODE_PID_FILE))
    return process if process is not None and process.alive and process.name == "dockerd" else None


def _daemon_started_at() -> float:
    """Return the wall time before the latest dockerd touched any container; 0 without its file."""
    try:
        return Path(NODE_PID_FILE).stat().st_mtime
    except OSError:
        return 0.0


class NodeEngine(external_manager.ExternallyManaged):
    """The engine with all that it runs."""

    name = "docker"
    has_parts = True  # after a crash of dockerd, only docker decides which containers go on

    def __init__(self, context: ResourceContext, socket: str) -> None:
        self._context = context
        self.api = Engine(socket)
        self.folders = node_engine.engine_folders()
        self.layers = Layers(self.folders)
        self.docker = Unit(DOCKER_UNIT, context.run)
        self.deciding_unit = self.docker  # the unit whose state the last query has returned
        self._containerd = Unit(CONTAINERD_UNIT, context.run)
        self._processes = NodeEngineProcesses()
        # It names the dockerd that has started all containers, and is written whenever that one is seen.
        self._seen = StateFile(f"{context.runtime}/{context.svcname}.dockerd", str)

    # -- the state -------------------------------------------------------------------------------

    def query(self) -> ManagerReply:
        reply = self.docker.query()
        self.deciding_unit = self.docker
        if reply.state is not ReportedState.UP or reply.is_stopping or self.folders.containerd is None:
            return reply
        containerd = self._containerd.query()
        if containerd.state is ReportedState.UP:
            return reply
        self.deciding_unit = self._containerd
        return containerd._replace(reason=f"containerd: {containerd.reason or 'it is stopped'}")

    def is_coming_up(self) -> bool:
        return self.docker.is_coming_up()

    def processes(self) -> tuple[Process, ...]:
        return self._processes.of_roles(*Role)

    @property
    def has_daemon(self) -> bool:
        """Whether dockerd runs. Without it, a request on its socket would start it."""
        return _dockerd() is not None

    def active_units(self) -> list[str]:
        """Return the units that are up or about to be; raises ActionError."""
        argv = ["systemctl", "show", "--value", "--property=ActiveState", "--", *node_engine.UNITS]
        states = self._context.run(argv, ORDER_LIMIT_S).stdout.split()
        if len(states) != len(node_engine.UNITS):
            return list(node_engine.UNITS)
        return [unit for unit, state in zip(node_engine.UNITS, states) if state not in ("inactive", "failed")]

    # -- start -----------------------------------------------------------------------------------

    def order_start(self, limit_s: float) -> None:
        is_new_here = not self.processes()
        try:
            self._note_interrupted()
            if is_new_here:
                self.layers.examine()
        except OSError as error:  # a full disk must not prevent a start
            self._context.warning(f"{error.filename}: {error.strerror}")
        if is_new_here:
            self._clean_up()  # the guardian only kills and unmounts
            remove_stale_rules(self._context)
        with without_empty_folders(stored_containers(self.folders.data)):
            self._start_units(limit_s)
            data_root = self.api.data_root()
            if os.path.realpath(data_root) != self.folders.data:
                problem = f"docker uses {data_root}, and not {self.folders.data}"
                raise ManagerError(f"{problem}: set data-root only in {node_engine.DAEMON_JSON}")
            self._start_the_rest(math.inf)
        self._remove_rival_bridges()

    def confirm_daemon(self) -> bool:
        """Tell whether dockerd is still the one whose containers were started, and note the time if so."""
        is_known = self._seen.read("") == str(_daemon_started_at())
        if is_known:
            self._note_daemon()
        return is_known

    def follow_restart(self) -> None:
        """If systemd or a person has replaced dockerd, start what the new one has left."""
        if self.confirm_daemon():
            return
        reply = self.query()
        if reply.state is ReportedState.UP and not reply.is_stopping:
            self._start_the_rest(boottime() + FOLLOW_LIMIT_S)

    def _note_daemon(self) -> None:
        self._seen.try_write(str(_daemon_started_at()))

    def _note_interrupted(self) -> None:
        Interrupted(self.folders.data).note(stored_containers(self.folders.data), self._replaced_at())

    def _replaced_at(self) -> float:
        """Return the wall time from which on a new dockerd may have stopped the containers of a dead one."""
        seen = self._seen.read("")
        if seen in ("", str(_daemon_started_at())) or node_engine.has_live_restore():
            return math.inf
        self.docker.query()
        if self.has_daemon and (self.docker.restart_count or 0) <= 1:
            return _daemon_started_at()
        # A dockerd that has failed since may have done it.
        return math.inf if self.docker.was_stopped else Path(self._seen.path).stat().st_mtime

    def _start_units(self, limit_s: float) -> None:
        units = node_engine.installed_units()
        self._context.run(["systemctl", "reset-failed", "--", *units], ORDER_LIMIT_S)
        argv = ["systemctl", "start", "--", *units]
        result = self._context.run(argv, limit_s)
        if result.status < 0:  # only the client was killed; a repeated order joins the running job
            result = self._context.run(argv, limit_s)
        if result.status != 0:
            reason = self.docker.failure_reason(result) or f"exit status {result.status}"
            raise ManagerError(f"systemctl start docker: {reason}")

    def _start_the_rest(self, pause_at: float) -> None:
        """Start what docker has left: the interrupted containers, and each one whose start has failed.

        Docker starts all containers at once, and gives up one that joins the network of a slower one.
        From `pause_at` on, the rest is left to the next call.
        """
        with contextlib.suppress(OSError):
            self._note_interrupted()
            Interrupted(self.folders.data).forget_running(stored_containers(self.folders.data))
        interrupted = Interrupted(self.folders.data)
        pending = []
        for stored in stored_containers(self.folders.data):
            is_left = stored in interrupted or bool(stored.start_error)
            is_wanted = is_left and should_run(stored, interrupted) and not stored.container.is_alive
            if is_wanted and not missing_sources(stored):
                pending.append(stored.container)
        pending.sort(key=lambda container: container.started_at)
        for _ in range(START_ROUNDS):
            pending = [each for each in pending if boottime() >= pause_at or not self._try_start(each)]
        if not pending or boottime() < pause_at:
            self._note_daemon()

    def _try_start(self, container: Container) -> bool:
        self._context.info(f"docker start {container.name}")
        try:
            self.api.start(container.id, ACT_LIMIT_S)
        except ActionError:  # the status reports the container with docker's reason
            return False
        return True

    def _remove_rival_bridges(self) -> None:
        """Remove the bridge of a network that is gone, if a network has got its subnet on another node."""
        networks = Networks(self.api.socket_path).by_id()
        subnets = [subnet for network in networks.values() for subnet in network.subnets]
        for entry in read_network().addresses:
            bridge = _NETWORK_BRIDGE.fullmatch(entry.interface)
            if bridge is None or any(network_id.startswith(bridge[1]) for network_id in networks):
                continue
            is_idle = not names_in(f"/sys/class/net/{entry.interface}/brif")
            if is_idle and any(map(Subnet(str(subnet_of(entry))).overlaps, subnets)):
                self._context.info(f"ip link delete {entry.interface}: its network no longer exists")
                self._context.run(["ip", "link", "delete", entry.interface], ORDER_LIMIT_S)

    def sync_layers(self) -> None:
        """Write the images to the disk. After a failure the stamp stays, and a start examines more layers."""

        def sync_disk(path: Path) -> None:
            result = self._context.run(["sync", "--file-system", str(path)], SYNC_LIMIT_S)
            if result.status != 0:
                raise ActionError(result.error_text)

        with contextlib.suppress(ActionError, OSError):
            if self.layers.needs_sync:
                self.layers.sync(sync_disk)

    # -- stop ------------------------------------------------------------------------------------

    def stop(self, deadline: float) -> None:
        """Have docker stop its containers, end those that it leaves, and kill the rest at `deadline`."""
        had_daemon = self.has_daemon
        with contextlib.suppress(OSError):
            if had_daemon or self.processes():
                self._note_interrupted()
        with contextlib.suppress(ManagerError):  # what remains is killed below, or fails the stop
            external_manager.stop(self.docker, deadline, self._context.warning)
        self._end_containers(deadline)
        for unit in (Unit(SOCKET_UNIT, self._context.run), self._containerd):
            with contextlib.suppress(ActionError, ManagerError):
                unit.order_stop()
        containerd = self._processes.of_roles(Role.CONTAINERD)
        wait_for_exit(containerd, min(external_manager.GRACE_S, deadline - boottime()))
        self._kill_the_rest()
        if had_daemon:
            self.sync_layers()

    def stop_at_once(self) -> None:
        """End all without docker, which needs seconds for dozens of containers, and restarts each."""
        for process in self._processes.of_roles(Role.CONTAINERD, Role.DAEMON):
            signal_process(process, signal.SIGKILL)
        self._end_containers(boottime() + URGENT_GRACE_S)
        self._kill_the_rest()
        with contextlib.suppress(ActionError):  # without its permit, a unit starts nothing
            self._context.run(["systemctl", "stop", "--no-block", "--", *node_engine.UNITS], ORDER_LIMIT_S)

    def _end_containers(self, deadline: float) -> None:
        """Send each container that has outlived dockerd its stop signal, and wait for its grace period."""
        ids = node_engine.running_container_ids()
        processes = processes_of(ids)
        if not processes:
            return
        containers = {}
        for container_id in ids:
            stored = stored_container(self.folders.data, container_id)
            containers[container_id] = stored.container if stored else Container(container_id, "", "", "")
        self._context.info(f"{len(containers)} containers run without docker, and get their stop signals")
        direct_stop.send_stop_signals(processes, containers)
        graces_s = [container.stop_grace_s or DEFAULT_GRACE_S for container in containers.values()]
        left_s = deadline - boottime()
        wait_for_exit(processes, left_s if min(graces_s) < 0 else min(left_s, max(graces_s)))

    def _kill_the_rest(self) -> None:
        survivors = kill_all(self._processes, KILL_LIMIT_S)
        if survivors:
            raise ManagerError(f"of docker these survive SIGKILL: {describe(survivors)}")
        self._clean_up()

    def _clean_up(self) -> None:
        """Remove the mounts and the state of containers that have ended, as a boot would."""
        self._seen.remove()
        resources = self._context.service_resources()
        for mount_point in leftover_mounts(resources, self.folders.data, _RUN_FOLDERS):
            # A program for each of dozens of mounts would use up the time of an urgent stop.
            libc().umount2(os.fsencode(mount_point), _UMOUNT_NOFOLLOW)
        mount_points = [mount.mount_point for mount in read_mounts()]
        for folder in _RUN_FOLDERS:
            if not any(is_below(path, [folder]) for path in mount_points):
                shutil.rmtree(folder, ignore_errors=True)


# -- firewall rules that a killed docker has left --------------------------------------------------
# From version 28 on, docker drops each packet for a container's address unless it comes from that container's
# bridge. Only the container's stop removes this rule. Later, another bridge may get the same address.


def remove_stale_rules(context: ResourceContext) -> None:
    """Call this only while no container runs. Docker writes the rules again when it starts one."""
    for tool in ("iptables", "ip6tables"):
        with contextlib.suppress(ActionError):  # without the tool, docker has written no such rule
            listing = context.run([tool, "--wait", "-t", "raw", "-S", "PREROUTING"], LIMIT_S).stdout
            rules = [rule for rule, interface in _RULE.findall(listing) if _is_dockers(interface)]
            if rules:
                _delete(context, tool, rules)


def _is_dockers(interface: str) -> bool:
    """A network may choose the name of its bridge, which has no port while no container runs."""
    ports = Path("/sys/class/net", interface, "brif")
    return ENGINE_INTERFACE.fullmatch(interface) is not None or (ports.is_dir() and not names_in(ports))


def _delete(context: ResourceContext, tool: str, rules: list[str]) -> None:
    """One call for each of dozens of containers would delay a takeover."""
    context.info(f"{tool}: remove {len(rules)} rules of containers that were killed")
    path = f"{context.runtime}/{context.svcname}.stale-rules"
    try:
        StateFile(path, str).write("\n".join(["*raw", *(f"-D {rule}" for rule in rules), "COMMIT", ""]))
        run_ok(context, [f"{tool}-restore", "--noflush", path], LIMIT_S)
    except (ActionError, OSError) as error:
        context.warning(f"old rules may cut a container off ({error}): {tool} -t raw -S")

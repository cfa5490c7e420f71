"""Starts and repairs the containers of a compose project, and finds the missing ones.

The kept description (`linux/containers/stack`) answers while a service runs: a call of compose would add a
third of a second to each outage.
"""

import contextlib
import functools
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from opensvc_hb.agent.resource import ActionError, Holding, HoldingKind, ResourceContext
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.compose import Compose, paths_of
from opensvc_hb.linux.containers.compose_errors import public_output
from opensvc_hb.linux.containers.declared import Containers, is_one_off, service_of
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.containers.docker_networks import Networks
from opensvc_hb.linux.containers.stack import KeptStacks, Stack, StackMount
from opensvc_hb.linux.containers.stack_networks import provide_networks
from opensvc_hb.linux.containers.stack_survey import deployment_of, describe_stack
from opensvc_hb.linux.managers.external_manager import ManagerReply, ReportedState
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.state_file import StateFile

from .._commands import require_ok, run_logged
from ._lan_addresses import announce_containers


class Project(Containers):
    """The containers of a project."""

    def __init__(self, compose: Compose, context: ResourceContext) -> None:
        project = Holding(HoldingKind.PROJECT, compose.project)
        super().__init__([project], context.run, compose.socket, context.var)
        self.name = compose.project
        self.compose = compose
        self.config: Mapping[str, Any] | None = None  # compose's answer; None until read
        self.ready_limit_s = 0.0  # how long a start restarts the containers that exit
        self.is_patient = True  # False if a start need not wait for a container that nothing can help
        self.has_started = False  # True from the end of `order_start` to the end of the driver's start
        self._context = context
        self._kept_stacks = KeptStacks(context.var)

    # -- the description -------------------------------------------------------------------------

    @functools.cached_property
    def kept(self) -> Stack | None:
        return self._kept_stacks.get(self.name)

    def read_config(self) -> None:
        self.config = self.compose.config()

    def describe(self) -> Stack:
        if self.config is None:
            self.read_config()
        return describe_stack(self.compose, self.kept, self.config)

    def keep(self, stack: Stack) -> None:
        self.kept = stack
        self._kept_stacks.keep_if_possible(stack)

    def follow_deployment(self) -> None:
        """Remove the restart policies that a deployment brings back, and describe its containers."""
        containers = self.clear_restart_policies()
        is_described = self.kept and self.kept.deployment == deployment_of(containers, self.kept.services)
        if not is_described and any(container.is_alive for container in containers):
            with contextlib.suppress(ActionError):  # the driver's findings report files that compose refuses
                stack = self.describe()
                self.keep(stack)
                self._record_policies(stack, [each for each in containers if self._policies.of(each) == "no"])

    def _record_policies(self, stack: Stack, containers: Sequence[Container]) -> None:
        """Take the policies from the files: an updater copies a container with the `no` that it finds."""
        for container in containers:
            service = stack.service(service_of(container))
            if service is not None and service.restart != "no" and not is_one_off(container):
                self._policies.record(container, service.restart)

    # -- the state -------------------------------------------------------------------------------

    def query(self, since: float = 0.0) -> ManagerReply:
        """A container that exits at the very end of a start is left to the monitor."""
        reply = super().query(since)
        if reply.state is ReportedState.DOWN and self.has_started and self.can_resume:
            return ManagerReply(ReportedState.UP, reply.reason)
        return reply

    def _find_stopped_by_hand(
        self, containers: Sequence[Container], missing: Sequence[str]
    ) -> dict[str, str]:
        """To docker, our own stop looks the same."""
        return {} if self.stop_note.exists() else super()._find_stopped_by_hand(containers, missing)

    @property
    def stop_note(self) -> StateFile[str]:
        """The file that exists from a stop by the cluster to the next start."""
        return StateFile(f"{self._context.runtime}/{self.name}.stack-stopped", str)

    def _affects_state(self, container: Container) -> bool:
        is_listed = self.config is None or service_of(container) in self.config["services"]
        return is_listed and super()._affects_state(container)

    def _missing_among(self, containers: Sequence[Container]) -> list[str]:
        counts = Counter(map(service_of, containers))
        names = []
        for service in () if self.kept is None else self.kept.services:
            is_listed = self.config is None or service.name in self.config["services"]
            if is_listed and counts[service.name] < service.lasting_count:
                names.append(service.name)
        return names

    def is_failure_described(self) -> bool:
        """Tell whether the last query's failure is certain without the files, which may have changed."""
        if self.kept is None or self.missing:
            return False
        return all(self.kept.service(service_of(container)) for container in self.failed)

    # -- start -----------------------------------------------------------------------------------

    def order_start(self, limit_s: float) -> None:
        """Create the missing containers, then start all containers. No option here replaces a volume."""
        is_resumed = self.can_resume
        self.read_config()
        self._remove_orphans()
        self._bring_up(limit_s, ())
        self.restart_until_stable(0.0, self.ready_limit_s, self._context.info, is_resumed, self.is_patient)
        self.has_started = True

    def repair(self, limit_s: float, unhealthy_ids: Collection[str]) -> None:
        """Start only the containers that have failed or are missing; the others keep running."""
        log = self._context.info
        unhealthy = [each for each in self.existing() if each.id in unhealthy_ids] if unhealthy_ids else []
        for container in unhealthy:
            log(f"{container.name} is unhealthy: stopped and started again")
            self._docker.stop(container, declared.DEFAULT_GRACE_S, declared.DEFAULT_GRACE_S)
            self._start(container)
        if self.missing:
            self._bring_up(limit_s, ("--no-deps", *self.missing))
        self.restart_failed(self.ready_limit_s, log)
        self.announce()

    def _bring_up(self, limit_s: float, selection: Sequence[str]) -> None:
        """Create and start the containers; `selection` are the arguments of `up` that choose services."""
        stack = self.describe()
        others = [other for other in self._kept_stacks.all() if other.project != self.name]
        context = self._context
        provide_networks(stack, others, self.compose.socket, context.runtime, limit_s, context.info)
        self._replace_stranded(stack, limit_s)
        volumes = self._volumes_to_attach(stack)
        if volumes:
            self._create_with_volumes(volumes, limit_s, selection)
        self._up(limit_s, "--no-start", *selection)
        self._require_volumes(volumes)
        self._up(limit_s, "--detach", *selection)
        self._record_policies(stack, self.existing())
        self.keep(self.describe())
        self.announce()

    def _up(self, limit_s: float, *arguments: str, further_file: str = "") -> None:
        file_options = [f"--file={further_file}"] if further_file else []
        argv = self.compose.command(*file_options, "up", *arguments)
        result = run_logged(self._context, argv, limit_s, self._public_output)
        self.clear_restart_policies()
        require_ok(result._replace(argv=("compose",)))

    def _public_output(self, output: str) -> str:
        return public_output(output, self.config or {}, self.compose.variable_texts())

    def _remove_orphans(self) -> None:
        """Remove containers whose service has left the files: a renamed one needs their name or port.

        Their volumes are kept. So are the containers of other profiles, and those that another file made.
        """
        wanted_services = self.config["services"] if self.config else ()
        orphans = [container for container in self.existing() if service_of(container) not in wanted_services]
        all_services = self.compose.config(all_profiles=True)["services"] if orphans else {}
        project_files = {Path(path).resolve() for path in self.compose.files}
        for container in orphans:
            container_files = {Path(path).resolve() for path in paths_of(container) if Path(path).exists()}
            if service_of(container) not in all_services and container_files <= project_files:
                reason = f"{self.compose.file} no longer has its service"
                self._context.info(f"docker rm {container.name}: {reason}")
                if container.is_alive:
                    self._docker.stop(container, declared.DEFAULT_GRACE_S)
                self._docker.remove(container.id)

    def _replace_stranded(self, stack: Stack, limit_s: float) -> None:
        """Replace the stopped containers of a removed network: docker starts none in its successor."""
        network_ids = {"", *Networks(self.compose.socket).by_id()}
        names = set()
        for container in filter(self._affects_state, self.existing()):
            is_stranded = any(each.network_id not in network_ids for each in container.attachments)
            if is_stranded and not container.is_alive and stack.service(service_of(container)):
                names.add(service_of(container))
        if names:
            self._up(limit_s, "--no-start", "--force-recreate", "--no-deps", *sorted(names))

    # -- volumes without a name ------------------------------------------------------------------

    def _volumes_to_attach(self, stack: Stack) -> dict[str, list[StackMount]]:
        """Return, by service, the kept volumes without a name that its container would not have.

        A container keeps its own volume, unless the kept one is on a file system of the service.
        """
        mount_points = self._mount_points()
        deployed = {service_of(each) for each in self.existing() if not is_one_off(each)}
        volumes: dict[str, list[StackMount]] = {}
        for service in stack.services:
            former = self.kept.service(service.name) if self.kept and service.replicas == 1 else None
            present = {mount.target: mount for mount in service.unnamed_volumes}
            for mount in () if former is None else former.unnamed_volumes:
                if mount.target not in present:  # the files or the image no longer have it without a name
                    continue
                is_replaced = present[mount.target].volume != mount.volume
                if service.name not in deployed or (is_replaced and is_below(mount.path, mount_points)):
                    volumes.setdefault(service.name, []).append(mount)
        return volumes

    def _mount_points(self) -> set[str]:
        declared_points: set[str] = set()
        for resource in self._context.service_resources():
            holdings = resource.holds() if resource.group == "fs" else ()
            declared_points.update(held.name for held in holdings if held.kind is HoldingKind.MOUNT_POINT)
        return declared_points.intersection(mount.mount_point for mount in read_mounts())

    def _create_with_volumes(
        self, volumes: Mapping[str, Sequence[StackMount]], limit_s: float, selection: Sequence[str]
    ) -> None:
        """Create containers with a further file that names these volumes.

        The next `up` has only the user's files, so it replaces the containers. Compose then hands the volumes
        on, as it does at each later update.
        """
        services = {}
        external_volumes = {}
        for name, mounts in volumes.items():
            entries = []
            for mount in mounts:
                self._docker.create_volume(mount.volume)
                external_volumes[mount.volume] = {"external": True}
                target = mount.target.replace("$", "$$")
                entries.append({"type": "volume", "source": mount.volume, "target": target})
            services[name] = {"volumes": entries}
        file = StateFile(f"{self._context.runtime}/{self.name}.volumes.json", dict[str, object])
        file.write({"services": services, "volumes": external_volumes})
        try:
            self._up(limit_s, "--no-start", *selection, further_file=file.path)
        finally:
            file.remove()

    def _require_volumes(self, volumes: Mapping[str, Sequence[StackMount]]) -> None:
        for container in filter(self._affects_state, self.existing()) if volumes else ():
            for mount in volumes.get(service_of(container), ()):
                if container.anonymous_volumes.get(mount.target, mount.volume) != mount.volume:
                    problem = f"compose has given {container.name} a new volume at {mount.target}"
                    raise ActionError(f"{problem}, and its data are in {mount.path}: give that volume a name")

    # -- addresses -------------------------------------------------------------------------------

    def announce(self, is_reminder: bool = False) -> None:
        """Tell the LAN where the containers of a macvlan or an ipvlan are."""
        networks = () if self.kept is None else self.kept.networks
        parents = {each.name: each.settings.parent for each in networks if each.settings is not None}
        if any(parents.values()):
            try:
                announce_containers(self.existing(), parents, is_reminder)
            except OSError as error:
                self._context.warning(f"the addresses of {self.name} were not announced: {error.strerror}")

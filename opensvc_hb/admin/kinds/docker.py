"""The node's own docker as an application: the directories that move with it, and the obstacles.

Only the start after a `remove` changes something.
"""

import contextlib
import ipaddress
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from opensvc_hb.admin.change import ServiceChange
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host.engines import docker_containers, refuse_snap
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.host.programs import run_ok, stdout_of
from opensvc_hb.admin.host.services import WHOLE_DOCKER, services_by_mount_point
from opensvc_hb.admin.host.units import listening_units, ports_text, tied_units, unit_properties
from opensvc_hb.admin.kinds.base import ApplicationKind, Companion, Position
from opensvc_hb.admin.service_text import SIDE_KEYWORDS, values_of
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.holdings import file_holdings
from opensvc_hb.agent.service.parted_stacks import has_engine
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.containers import node_engine
from opensvc_hb.linux.containers.declared import PROJECT
from opensvc_hb.linux.containers.interrupted import Interrupted
from opensvc_hb.linux.containers.node_engine import DOCKER_UNIT, ENGINE, UNITS, engine_folders
from opensvc_hb.linux.containers.stored_containers import stored_containers
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.managers.packages import Packages
from opensvc_hb.linux.managers.systemd_unit import unit_text
from opensvc_hb.linux.managers.unit_drop_ins import kind_of_drop_in
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking import outside_needs, settings
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace, contains, is_below
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import first_of

_OTHER_WAY = "give the service single stacks with --compose"
_SHARED_PARENTS = ("/opt", "/srv")  # these move only if they have nothing but stacks
_DISK_BOUND_DRIVERS = ("btrfs", "zfs", "devicemapper")  # their images are no plain files
_NAMES_MAX = 6
_DROP_IN_LIMIT_S = 60.0  # the daemon removes the drop-ins after it has read the services' files


class DockerKind(ApplicationKind):
    """`hbmgr add --docker`."""

    option = "docker"
    option_help = "this node's docker as a whole, with all stacks"
    only_name = WHOLE_DOCKER
    listed_text = "docker as a whole: all stacks move together, and the other nodes run no docker"
    price = "All containers move together. The other nodes cannot run docker any more."
    family = "container"
    has_companions = True
    uses_docker = True
    brings_directories = True

    def running(self) -> list[str]:
        stacks = docker_containers(lambda labels: PROJECT in labels)
        return [WHOLE_DOCKER] if any(container.is_alive for container in stacks) else []

    def require_movable(self, name: str) -> None:
        refuse_snap()
        if DOCKER_UNIT not in node_engine.installed_units():
            raise StepFailed(f"it has no {DOCKER_UNIT}: install the same docker on each node")

    def keywords(self, name: str, position: Position) -> dict[str, str]:
        return {"type": WHOLE_DOCKER}

    def errors(self, service: NewService, starts: bool, definition: str) -> list[str]:
        errors = list(_rival_services(service))
        if not service.has_engine:
            return errors
        errors += _ties_to_node()
        running = [container.name for container in docker_containers() if container.is_alive]
        if running and not starts:
            problem = f"it runs containers of its own ({_listed(running)}), and would have no docker any more"
            errors.append(f"{problem}: move them to the node with the stacks, or stop them; or {_OTHER_WAY}")
        return errors

    def warnings(self, service: NewService) -> list[str]:
        if not service.has_engine:
            return []
        warnings = []
        containers = stored_containers(engine_folders().data)
        idle = [stored.name for stored in containers] or _volumes()
        if idle and not any(stored.container.is_alive for stored in containers):
            warnings.append(f"its docker has containers or volumes that nothing runs: {_listed(idle)}")
        temporary = [
            stored.name for stored in containers if stored.is_temporary and stored.container.is_alive
        ]
        if temporary:
            warnings.append(f"docker's stop ends {_listed(temporary)} for good, unless a unit runs it again")
        for number, unit in enumerate(tied_units([*UNITS, *service.units]), len(service.units) + 1):
            problem = f"{unit} stops with docker, and would stay down after a move or a boot"
            keywords = {"unit": unit, **SIDE_KEYWORDS}
            options = " ".join(f"--kw app#{number}.{key}={value}" for key, value in keywords.items())
            warnings.append(f"{problem}: let it move with {options}")
        return warnings

    def companions(self, service: NewService) -> list[Companion]:
        """A listening unit may be the node's own, so Enter takes only one that names a container's port."""
        if not service.has_engine:
            return []
        own_units = [*UNITS, *service.units]
        tied = tied_units(own_units)
        companions = [Companion(unit, "stops with docker") for unit in tied]
        for unit, listeners in listening_units([*own_units, *tied]).items():
            public = [each for each in listeners if not ipaddress.ip_address(each.address).is_loopback]
            if public:
                container = _container_behind(unit)
                reason = f"listens on {ports_text(public)}"
                if container is not None:
                    reason += f", and its settings name a port of {container}"
                companions.append(Companion(unit, reason, is_proposed=container is not None))
        return companions

    def runs(self, service: NewService) -> bool:
        """Even an idle socket counts: a request on it would start docker during the copy."""
        return service.has_engine and bool(_active_units())

    def required_places(self, service: NewService, finder: DataFinder) -> list[DataPlace]:
        if not service.has_engine:
            return []
        folders = engine_folders()
        usages = ("docker's images, containers and volumes", "containerd's images")
        places = [DataPlace(folder, usage) for folder, usage in zip(folders.all, usages)]
        stacks = outside_needs.ContainerPaths(stored_containers(folders.data), finder, run).stack_places()
        foreign = services_by_mount_point(service.loader.root, service.loader.node)
        taken = [*foreign, *(mount.mount_point for mount in read_mounts())]
        return [*places, *(_parent_or_itself(stack, stacks, finder, taken) for stack in stacks)]

    def blank_directories(self, service: NewService) -> list[str]:
        if not service.has_engine:
            return []
        folders = engine_folders()
        is_used = names_in(f"{folders.data}/containers") or _volumes()
        return [] if is_used else folders.all

    def own_mounts(self, service: NewService) -> list[str]:
        if not service.has_engine:
            return []
        folders = engine_folders()
        mount_points = [mount.mount_point for mount in read_mounts()]
        return [path for path in mount_points if _is_engines_mount(path, folders.data)]

    def restart_commands(self, service: NewService) -> list[Sequence[str]]:
        if not service.has_engine:
            return []
        containers = stored_containers(engine_folders().data)
        left = [
            stored.container for stored in containers if stored.container.is_alive and not stored.is_temporary
        ]
        left.sort(key=lambda container: container.started_at)
        commands: list[Sequence[str]] = [("systemctl", "start", unit) for unit in _active_units()]
        # A unit's stop may remove its containers, and its start makes new ones.
        start = ("sh", "-c", '! docker container inspect "$0" >/dev/null 2>&1 || docker start "$0"')
        return [*commands, *((*start, container.id) for container in left)]

    def notes(self, change: ServiceChange) -> list[str]:
        if WHOLE_DOCKER not in values_of(change.text):
            return []
        return [
            f"Use docker as before, where {change.service} runs. New stacks in these directories move too."
        ]

    def returning_directories(self, root: Root, service: str) -> list[str]:
        return engine_folders().all if has_engine(root, service) else []

    def start_alone(self, session: Session, units: Sequence[str]) -> None:
        """Also start the containers that ran."""
        if not wait_until(lambda: not any(map(kind_of_drop_in, (*UNITS, *units))), _DROP_IN_LIMIT_S):
            raise StepFailed("the daemon has not released docker's units: see hbmgr status")
        data_dir = engine_folders().data
        interrupted = Interrupted(data_dir)
        left = [stored for stored in stored_containers(data_dir) if stored in interrupted]
        run_ok("systemctl", "daemon-reload")
        run_ok("systemctl", "start", "--", *node_engine.installed_units())
        for stored in sorted(left, key=lambda each: each.container.started_at):
            if not stdout_of("docker", "start", stored.container.id):
                session.report(f"warning: {stored.name} has not started: docker start {stored.name}")
        for unit in units:
            run_ok("systemctl", "start", "--", unit)
        _advise_on_boot(session, units)


def _advise_on_boot(session: Session, units: Sequence[str]) -> None:
    """The cluster has started the units whether they were enabled or not."""
    disabled = " ".join(
        unit for unit in (DOCKER_UNIT, *units) if unit_properties("UnitFileState", unit).strip() == "disabled"
    )
    if disabled:
        session.report(f"warning: a boot of {session.node} does not start all: systemctl enable {disabled}")
    if units:
        session.report(f"The other nodes have no data. There: systemctl disable {' '.join(units)}")


def _active_units() -> list[str]:
    states = unit_properties("ActiveState", *UNITS).split()
    return [unit for unit, state in zip(UNITS, states) if state not in ("inactive", "failed")]


def _container_behind(unit: str) -> str | None:
    """Return a container whose published port a unit's settings name, as those of a proxy do."""
    paths = settings.find_settings(UnitGraph(run), Packages(run), [unit], []).by_root
    texts = [unit_text(unit), *(text for _, text in settings.settings_texts(paths))]
    named_ports = set(map(int, re.findall(r":(\d{2,5})\b", "\n".join(texts))))
    for container in docker_containers():
        if any(port.number in named_ports for port in container.ports):
            return container.name
    return None


def _volumes() -> list[str]:
    folder = Path(engine_folders().data, "volumes")
    return sorted(name for name in names_in(folder) if (folder / name).is_dir())


def _listed(names: Sequence[str]) -> str:
    return first_of(sorted(names), _NAMES_MAX)


def _has_containers(holdings: Sequence[Holding]) -> bool:
    return any(held.kind in CONTAINER_KINDS and not held.name.startswith("podman:") for held in holdings)


def _rival_services(service: NewService) -> Iterator[str]:
    """Docker as a whole and single containers of it exclude each other."""
    if not (service.has_engine or _has_containers(service.declared_holdings())):
        return
    for name, holdings in _holdings_by_service(service).items():
        if service.has_engine and name != service.name and _has_containers(holdings):
            yield f"the service {name} has containers of this docker: first hbmgr remove {name}"
        elif ENGINE in holdings and not service.has_engine:
            yield f"docker moves as a whole with {name}, and so does each container: start it with docker"


def _holdings_by_service(service: NewService) -> Mapping[str, Sequence[Holding]]:
    holdings = {}
    for name in list_services(service.loader.root) if service.agent is None else ():
        with contextlib.suppress(HbError):  # a service with an invalid file cannot start anyway
            holdings[name] = file_holdings(service.loader.service(name))
    return holdings


def _ties_to_node() -> Iterator[str]:
    """Yield what docker or containerd has that cannot work on another node."""
    data_dir = engine_folders().data
    for namespace in sorted(set(names_in(node_engine.CONTAINERD_TASKS)) - set(node_engine.NAMESPACES)):
        if names_in(f"{node_engine.CONTAINERD_TASKS}/{namespace}"):
            yield f"containerd also runs the containers of {namespace}, which would stop: {_OTHER_WAY}"
    if bytes_of(f"{data_dir}/swarm/docker-state.json"):
        yield f"docker is in a swarm, which knows it by this node's address: leave the swarm, or {_OTHER_WAY}"
    for driver in _DISK_BOUND_DRIVERS:
        if names_in(f"{data_dir}/image/{driver}/layerdb/sha256"):
            yield f"docker's storage driver {driver} cannot be copied: change to overlay2, or {_OTHER_WAY}"


def _is_engines_mount(path: str, data_dir: str) -> bool:
    """A mount on one of docker's own folders is a person's, and so is one on a volume without options."""
    if not contains(data_dir, [path]):
        return False
    folder, *rest = Path(path).relative_to(data_dir).parts
    if folder == "volumes":
        return rest[1:] == ["_data"] and b'"MountType"' in bytes_of(Path(path).with_name("opts.json"))
    return bool(rest)


def _parent_or_itself(
    stack: DataPlace, stacks: Sequence[DataPlace], finder: DataFinder, taken: Sequence[str]
) -> DataPlace:
    """Return the directory around a stack if it can move: a later stack beside it then needs no command."""
    parent = str(Path(stack.path).parent)
    for place in finder.of_folder(parent, "the stacks' files"):
        is_of_system = is_below(parent, ["/etc"]) and bool(Packages(run).owners([parent]))
        is_free = not is_of_system and not any(is_below(path, [parent]) for path in taken)
        if is_free and (not place.obstacle or _has_only_stacks(parent, stacks, finder)):
            return place._replace(obstacle="")
    return stack


def _has_only_stacks(parent: str, stacks: Sequence[DataPlace], finder: DataFinder) -> bool:
    if parent not in _SHARED_PARENTS or finder.has_covered(parent):
        return False
    others = {f"{parent}/{name}" for name in names_in(parent)} - {stack.path for stack in stacks}
    return all(Path(path).is_dir() and not any(files for _, _, files in os.walk(path)) for path in others)

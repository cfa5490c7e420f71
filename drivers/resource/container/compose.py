"""The containers of one compose project: `[container#N] type = compose`.

They run in the system's docker daemon. Only `docker compose` reads the files. Everything else finds the
containers by their labels, so a stop works while the files are not mounted.
The cluster decides when they start. With a restart policy, the docker daemon would start them after a power
cut without asking the other node: so the policy is removed from each container before its first start.
"""

import contextlib
import functools
import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Cause,
    Fact,
    Finding,
    FindingKind,
    Holding,
    HoldingKind,
    Keyword,
    Kind,
    Named,
    Names,
    Occasion,
    ResourceContext,
    Severity,
    Status,
    absolute_path,
    scoped,
)
from opensvc_hb.linux.containers.compose import LIMIT_S, Compose, ComposeFileError, normal_name, paths_of
from opensvc_hb.linux.containers.declared import PROJECT, SYSTEM_SOCKET, is_one_off, service_of
from opensvc_hb.linux.containers.deployments import running_deployment
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import QUERY_S, Engine, restart_warnings
from opensvc_hb.linux.containers.docker_networks import Networks
from opensvc_hb.linux.containers.node_engine import engine_folders
from opensvc_hb.linux.containers.stack import Stack
from opensvc_hb.linux.containers.stored_containers import stored_container
from opensvc_hb.linux.hangs.record import read_hangs
from opensvc_hb.linux.managers.external_manager import ManagerError
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.tracking.started_flag import started_at

from .._external_manager import ExternallyManagedResource
from .._findings import findings_of
from .._keywords import CHECK, TIMEOUT_KEYWORD, optional_word, regex_converter, required_path, word_list
from .._path_mounts import file_error, locate, unmounted_points
from ._checks import ENGINE_DOWN
from ._needs import files_elsewhere, hardware_facts
from ._project import Project

_ARG_KEYS = ("file", "directory", "overrides", "env_files", "profiles")  # the keywords that `Compose` takes
_NON_NAME_CHAR = re.compile(r"[^a-z0-9_-]+")
parse_project_name = regex_converter(
    r"([a-z0-9][a-z0-9_-]*)?", "is no name of a project: small letters, digits, '-' and '_'"
)


class ComposeProject(ExternallyManagedResource):
    """The containers of a compose file: up while all of them run that should.

    They are stopped and kept, with their volumes. The cluster restarts them, instead of the restart policies.
    """

    group = "container"
    type_name = "container.compose"
    types = ("compose",)
    sections = ("container",)
    is_stack = True
    query_limit_s = 5 * QUERY_S + LIMIT_S
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("compose",)),
        required_path(
            "file",
            "The compose file; it may be on a file system of the service.",
            absolute_path,
            names=Names.FILE,
        ),
        optional_word(
            "project",
            "The name of the project in docker compose ls; by default SVC-N. A stack that has run under "
            "another name needs this line.",
            parse_project_name,
            names=Names.NOTHING,
        ),
        word_list(
            "overrides",
            "Further compose files, or none. By default those that compose finds by itself: "
            "compose.override.yaml, or COMPOSE_FILE in .env.",
            kind=Kind.PATHS,
            names=Names.FILE,
        ),
        scoped(
            "directory",
            "The project's directory, for relative paths and PWD; by default that of file.",
            convert=absolute_path,
            default="",
            names=Names.DIRECTORY,
        ),
        word_list(
            "env_files",
            "Files with the variables of the compose files; by default .env.",
            kind=Kind.PATHS,
            names=Names.FILE,
        ),
        word_list("profiles", "The profiles that a start enables.", names=Names.NOTHING),
        CHECK,
        TIMEOUT_KEYWORD,
    )

    socket: ClassVar[str] = SYSTEM_SOCKET

    @functools.cached_property
    def managed(self) -> Project:
        default_name = _NON_NAME_CHAR.sub("-", f"{self.context.svcname}-{self.rid.partition('#')[2]}".lower())
        name = self.options["project"] or default_name.strip("-_")
        docker_exe = self.context.default("docker_exe") or "docker"
        settings = {keyword: self.options[keyword] for keyword in _ARG_KEYS}
        stacks = [each for each in self.context.service_resources() if isinstance(each, ComposeProject)]
        settings["is_one_of_many"] = len(stacks) > 1
        compose = Compose(self.context.run, project=name, docker=docker_exe, socket=self.socket, **settings)
        return Project(compose, self.context)

    def ask_before_start(self) -> Status | None:
        if self.managed.compose.is_one_of_many:
            _ = self.managed.compose.program  # found now, it serves all the processes of a parallel start
        self.managed.run_ends = self.run_ends()
        with contextlib.suppress(ActionError):  # if the compose files are unreadable, all containers count
            is_unread = self.managed.config is None and not self.is_resumed
            if is_unread and any(container.is_alive for container in self.managed.existing()):
                self.managed.read_config()
        return super().ask_before_start()

    def status(self) -> Status:
        """Return the status; a container that a deployment or an upgrade has stopped has not failed."""
        project = self.managed
        project.config = None
        project.run_ends = self.run_ends()
        self.cause = None
        status = super().status()
        if status is Status.DOWN and self.messages and self._read_files_for_failure():
            self.messages.clear()
            self.cause = None
            status = super().status()
        if self.cause is Cause.STOPPED:
            is_repairable = project.can_resume and not self._deployer()
            self.cause = Cause.PARTLY_STOPPED if is_repairable else Cause.STOPPED
            return status
        if self.was_just_started and project.awaits_restart:
            return Status.UP  # the monitor restarts that container
        if status is Status.DOWN and not self.is_elsewhere:
            self._explain_stop()
        return status

    def _read_files_for_failure(self) -> bool:
        """Read the files if a failed container may have left the project; tell whether they were read."""
        if not self.managed.has_failed or self.managed.is_failure_described():
            return False
        try:
            self.managed.read_config()
        except ActionError:  # if the compose files are unreadable, all containers count
            return False
        return True

    def _explain_stop(self) -> None:
        project = self.managed
        manager = self._deployer() or (busy_packager() if project.was_stopped else "")
        if manager:
            self.say_stopped(manager)
        elif (
            project.can_resume and not project.missing and not any(each.has_failed for each in project.failed)
        ):
            self.cause = Cause.ENDED  # as with docker alone, a clean exit may recur without a limit

    def _deployer(self) -> str:
        """Return the call of compose that is changing the project; "" if there is none."""
        verb = running_deployment(self.managed.compose)
        return "" if verb is None else f"docker compose {verb}"

    def may_start(self) -> str | None:
        """Refuse to give a stack that has run under another name new, empty volumes.

        The name cannot be taken over by itself: a standby node must know it without the files.
        """
        project = self.managed
        is_running = started_at(self.context.runtime, self.context.svcname) < math.inf
        is_move = self.context.cluster and not is_running  # `hbmgr on` has asked before the first one
        if self.options["project"] or is_move or project.kept is not None:
            return None
        try:
            engine = Engine(self.socket)
            if project.existing() or engine.volumes_labelled(PROJECT, project.name):
                return None
            rivals = self._projects_of_file()
            usual_name = self._usual_name()
            if usual_name != project.name and engine.volumes_labelled(PROJECT, usual_name):
                rivals.append(usual_name)
        except ActionError:  # the start reports that
            return None
        if not rivals:
            return None
        return (
            f"[{self.rid}]: the stack has run as the project {rivals[0]}, and {project.name} would get new, "
            f"empty volumes: write  project = {rivals[0]}  to keep its data, or  project = {project.name}"
        )

    def _usual_name(self) -> str:
        compose = self.managed.compose
        if self._has_its_files():
            return str(replace(compose, project="").config()["name"])
        return normal_name(compose.folder.name)

    def _projects_of_file(self) -> list[str]:
        """Return the other projects that have containers made from our file."""
        path = str(Path(self.options["file"]))
        containers = Engine(self.socket).select(lambda _name, labels: PROJECT in labels)
        of_this_file = [container for container in containers if path in paths_of(container)]
        return sorted({container.labels[PROJECT] for container in of_this_file} - {self.managed.name})

    def prepare(self) -> None:
        compose = self.managed.compose
        files: tuple[str, ...] = (compose.file,)
        with contextlib.suppress(ActionError):  # the next call of compose reports the error
            files = compose.files
        for path in (*files, *compose.env_files):
            problem_text = file_error(self.context, str(compose.folder / path))
            if problem_text:
                raise ManagerError(problem_text)

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        for named in super().named_by(keyword):
            if keyword.names is not Names.FILE:
                yield named
            elif (keyword.name, named.name) != ("overrides", "none"):
                yield named._replace(name=str(self.managed.compose.folder / named.name))

    def start(self) -> None:
        """Start the project; if its containers already run, adopt them for the service."""
        project = self.managed
        project.ready_limit_s = self.ready_limit_s
        if self.is_resumed:
            self._resume()
            return
        neighbours = [each for each in self.context.service_resources() if each.group in ("app", "container")]
        self.before_start = self.before_start or self.ask_before_start()
        project.run_ends = None  # this start is for all containers
        project.stopped_by_hand = {}
        project.is_patient = self.has_stated_ready_limit or len(neighbours) != 1
        try:
            super().start()
        finally:
            project.has_started = False
        project.stop_note.remove()
        project.follow_deployment()

    def _resume(self) -> None:
        """Restart the failed containers through the engine, which is seconds faster than compose."""
        deployer = self._deployer()
        if deployer:
            self.context.info(f"{deployer} is at work on {self.managed.name}: nothing is started")
            return
        try:
            self.managed.repair(self._timeout_s("start"), self.unhealthy_ids)
        except OSError as error:
            raise ActionError(f"{error.filename}: {error.strerror}") from error

    def can_resume(self) -> bool:
        project = self.managed
        status = self.status()
        if self.cause is Cause.STOPPED or (self.cause is Cause.UPGRADING and self._deployer()):
            return True
        if status is Status.UP:  # somebody has repaired it since the monitor's check, or it hangs
            return bool(self.unhealthy_ids) or not read_hangs(self.context.runtime, self.context.svcname)
        # If several services have all ended, only compose knows the order of their start.
        has_one_service = project.kept is not None and len(project.kept.services) == 1
        # If the stack's start has failed, its container is that of an earlier run, with that run's image.
        began_at = started_at(self.context.runtime, self.context.svcname)
        is_of_this_run = all(container.finished_at >= began_at for container in project.failed)
        return project.can_resume or (has_one_service and project.awaits_restart and is_of_this_run)

    def protect(self) -> None:
        self.managed.config = None
        self.managed.follow_deployment()

    def stop(self) -> None:
        self.managed.is_stopping = True
        try:
            super().stop()
        finally:
            self.managed.is_stopping = False

    def before_stop(self) -> None:
        self.managed.clear_restart_policies()
        self.managed.stop_note.try_write("")

    def announce(self) -> None:
        self.managed.announce()

    def remind(self) -> None:
        self.managed.announce(is_reminder=True)

    def stack(self) -> Stack | None:
        project = self.managed
        is_running = any(container.is_alive for container in project.existing())
        if (is_running or project.kept is None) and self._has_its_files():
            with contextlib.suppress(ComposeFileError):  # `findings` reports it
                return project.describe()
        return project.kept

    def facts(self) -> Sequence[Fact]:
        with contextlib.suppress(ActionError):  # the findings report an engine that does not answer
            if self._has_its_files():
                return list(outside_facts(self.managed, self.context))
        return ()

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.PROJECT, self.managed.name),)

    def _restart_warnings(self) -> tuple[str, ...]:
        """Report containers with a restart policy; the next start of the service removes it."""
        with contextlib.suppress(ActionError):
            warnings: list[str] = []
            for container in self.managed.existing():
                warnings += restart_warnings(container)
            return tuple(warnings)
        return ()

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion.wants_dangers:
            yield from findings_of(Severity.DANGER, self._restart_warnings())
        if not occasion.is_thorough:
            return
        try:
            yield from findings_of(Severity.ADVICE, self._rival_projects())
            yield from findings_of(Severity.ADVICE, self._long_grace_periods())
            yield from findings_of(Severity.ADVICE, self._missing_networks())
            if self._has_its_files():
                self.managed.read_config()
                yield from left_out_containers(self.managed)
        except EngineDownError:
            yield ENGINE_DOWN
        except ActionError as error:
            # The compose file may refer to a file that comes with the service's disk.
            needs_disk = any(
                f"{mount_point}/" in str(error) for mount_point in unmounted_points(self.context)
            )
            kind = FindingKind.COMPOSE_FILE if isinstance(error, ComposeFileError) else None
            yield Finding(str(error), severity=Severity.ADVICE if needs_disk else Severity.UNKNOWN, kind=kind)

    def _has_its_files(self) -> bool:
        """Tell whether the files that a start would use can be read now."""
        keywords = [keyword for keyword in self.keywords if keyword.names is Names.FILE]
        paths = []
        for keyword in keywords:
            for named in self.named_by(keyword):
                paths.append(named.name)
        return all(Path(path).exists() and not locate(self.context, path).unmounted for path in paths)

    def _rival_projects(self) -> Iterator[str]:
        if self.options["project"]:
            Engine(self.socket).ping()  # `findings` reports a daemon that is down
            return
        path = self.options["file"]
        for rival in self._projects_of_file():
            text = f"the project {rival} was also made from {path}, and the service has other volumes"
            yield f"{text}: write project = {rival} or project = {self.managed.name}"

    def _missing_networks(self) -> Iterator[str]:
        networks = () if self.managed.kept is None else self.managed.kept.networks
        external = [network.name for network in networks if network.is_external and network.settings]
        present = Networks(self.socket).by_name() if external else {}
        for name in external:
            if name not in present:
                yield f"this node does not have the external network {name}: a start here creates it"

    def _long_grace_periods(self) -> Iterator[str]:
        limit_s = self._timeout_s("stop")
        for container in self.managed.existing():
            if (container.stop_grace_s or 0) > limit_s:
                times = f"{container.stop_grace_s} s to stop, the service {limit_s:.0f} s"
                yield f"compose gives {container.name} {times}: raise stop_timeout in [DEFAULT]"


def outside_facts(project: Project, context: ResourceContext) -> Iterator[Fact]:
    """Yield the further files of compose that are not on the service's disk, devices, and own addresses."""
    running = [container for container in project.existing() if container.is_alive]
    if not running:
        return
    compose = project.compose
    for file in compose.files:
        for path in files_elsewhere(context, str(file), str(compose.folder)):
            yield Fact("file", path, fix=f"{Path(file).name} of {project.name} needs it", must_exist=True)
    data_dir = engine_folders().data
    stored = [stored_container(data_dir, container.id) for container in running]
    yield from hardware_facts(context, list(filter(None, stored)))


def left_out_containers(project: Project) -> Iterator[Finding]:
    """Yield each running container whose profile the section lacks; the project's files have been read."""
    started = project.config["services"] if project.config else {}
    running = [each for each in project.existing() if each.is_alive and not is_one_off(each)]
    left_out = [container for container in running if service_of(container) not in started]
    services = project.compose.config(all_profiles=True)["services"] if left_out else {}
    for container in left_out:
        for profile in services.get(service_of(container), {}).get("profiles", ())[:1]:
            profiles = " ".join([*project.compose.profiles, profile])
            problem = f"{container.name} runs, and a move would not start it"
            remedy = f"write  profiles = {profiles}  into this section"
            yield Finding(f"{problem}: {remedy}", "", Severity.WARNING, "profiles", is_advisory=True)

"""The containers of one compose project: `[container#N] type = compose`.

They run in the system's docker daemon. Only `docker compose` reads the files. Everything else finds the
containers by their labels, so a stop works while the files are not mounted.
The cluster decides when they start. With a restart policy, the docker daemon would start them after a power
cut without asking the other node: so the policy is removed from each container before its first start.
"""

from __future__ import annotations

import contextlib
import functools
import re
from pathlib import Path
from typing import Any, ClassVar, Iterator, Mapping, Optional

from opensvc_hb.agent.resource import (
    ActionError,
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
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.compose import LIMIT_S, Compose, ComposeFileError, paths_of
from opensvc_hb.linux.containers.declared import PROJECT, SYSTEM_SOCKET, Containers, service_of
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import QUERY_S, Container, Engine, restart_warnings
from opensvc_hb.linux.managers.external_manager import ManagerError
from opensvc_hb.linux.managers.package_manager import busy_packager

from .._commands import require_ok, run_logged
from .._external_manager import ExternallyManagedResource
from .._findings import findings_of
from .._keywords import CHECK, TIMEOUT_KEYWORD, optional_word, regex_converter, required_path, word_list
from .._path_mounts import file_error, locate, unmounted_points
from ._checks import ENGINE_DOWN

_ARG_KEYS = ("file", "directory", "overrides", "env_files", "profiles")  # the keywords that `Compose` takes
_NON_NAME_CHAR = re.compile(r"[^a-z0-9_-]+")
parse_project_name = regex_converter(
    r"([a-z0-9][a-z0-9_-]*)?", "is no name of a project: small letters, digits, '-' and '_'"
)


class Project(Containers):
    """The containers of a project."""

    def __init__(self, compose: Compose, context: ResourceContext) -> None:
        project = Holding(HoldingKind.PROJECT, compose.project)
        super().__init__([project], context.run, compose.socket, context.var)
        self.name = compose.project
        self.compose = compose
        self.services: Optional[Mapping[str, Any]] = None  # the services to start; None until read
        self.ready_limit_s = 0.0  # how long a start restarts the containers that exit
        self._context = context

    def _affects_state(self, container: Container) -> bool:
        is_listed = self.services is None or service_of(container) in self.services
        return is_listed and super()._affects_state(container)

    def read_services(self) -> None:
        self.services = self.compose.config()["services"]

    def order_start(self, limit_s: float) -> None:
        """Create the missing containers, then start all containers. No option here replaces a volume."""
        is_resumed = self.can_resume
        if self.existing():
            self.read_services()
            self._remove_orphans()
        for up_option in ("--no-start", "--detach"):
            result = run_logged(self._context, self.compose.command("up", up_option), limit_s)
            self.clear_restart_policies()
            require_ok(result._replace(argv=("compose",)))
        for container in self.existing():  # an older release has removed policies without a record
            policy = (self.services or {}).get(service_of(container), {}).get("restart")
            if policy:
                self._policies.record(container, policy)
        self.restart_until_stable(0.0, self.ready_limit_s, self._context.info, is_resumed)

    def _remove_orphans(self) -> None:
        """Remove containers whose service has left the files: a renamed one needs their name or port.

        Their volumes are kept. So are the containers of other profiles, and those that another file made.
        """
        wanted_services = self.services or ()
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


class ComposeProject(ExternallyManagedResource):
    """The containers of a compose file: up while one runs and none has failed.

    They are stopped and kept, with their volumes. The cluster restarts them, instead of the restart policies.
    """

    group = "container"
    type_name = "container.compose"
    types = ("compose",)
    sections = ("container",)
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
            "The name of the project in docker compose ls; by default SVC-N.",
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
        compose = Compose(self.context.run, project=name, docker=docker_exe, socket=self.socket, **settings)
        return Project(compose, self.context)

    def ask_before_start(self) -> Optional[Status]:
        with contextlib.suppress(ActionError):  # if the compose files are unreadable, all containers count
            is_unread = self.managed.services is None
            if is_unread and any(container.is_alive for container in self.managed.existing()):
                self.managed.read_services()
        return super().ask_before_start()

    def status(self) -> Status:
        """Return the status; containers that a package upgrade has stopped do not count as failed."""
        self.managed.services = None
        status = super().status()
        if status is Status.DOWN and self.managed.has_failed and self.messages:
            # Some container has failed. Read the compose files only now, to see whether the failed container
            # still belongs to the project.
            with contextlib.suppress(ActionError):
                self.managed.read_services()
                self.messages.clear()
                status = super().status()
        if self.was_just_started and self.managed.awaits_restart:
            return Status.UP  # the monitor restarts that container
        was_stopped = status is Status.DOWN and self.managed.was_stopped and not self.is_elsewhere
        package_manager = busy_packager() if was_stopped else ""
        if package_manager:
            self.say_stopped(package_manager)
        return status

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
        if self.is_resumed and self.managed.awaits_restart:
            # The engine restarts a container at once, while compose would take seconds.
            self.managed.restart_until_stable(0.0, self.ready_limit_s, self.context.info)
            return
        self.managed.ready_limit_s = self.ready_limit_s
        super().start()
        self.protect()

    def can_resume(self) -> bool:
        with contextlib.suppress(ActionError):  # if the compose files are unreadable, all containers count
            self.managed.read_services()
        self.managed.query()
        # If several services have all ended, only compose knows the order of their start.
        has_one_service = len(self.managed.services or ()) == 1
        return self.managed.can_resume or (has_one_service and self.managed.awaits_restart)

    def protect(self) -> None:
        """Remove the restart policies, which a new deployment brings back."""
        self.managed.clear_restart_policies()

    before_stop = protect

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
            if self._has_its_files():
                self.managed.read_services()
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
        path = Path(self.options["file"])
        containers = Engine(self.socket).select(lambda _name, labels: PROJECT in labels)
        if self.options["project"]:
            return
        of_this_file = [container for container in containers if str(path) in paths_of(container)]
        project_names = {container.labels[PROJECT] for container in of_this_file}
        for rival in sorted(project_names - {self.managed.name}):
            text = f"the project {rival} was also made from {path}, and the service has other volumes"
            yield f"{text}: write project = {rival} or project = {self.managed.name}"

    def _long_grace_periods(self) -> Iterator[str]:
        limit_s = self._timeout_s("stop")
        for container in self.managed.existing():
            if (container.stop_grace_s or 0) > limit_s:
                times = f"{container.stop_grace_s} s to stop, the service {limit_s:.0f} s"
                yield f"compose gives {container.name} {times}: raise stop_timeout in [DEFAULT]"

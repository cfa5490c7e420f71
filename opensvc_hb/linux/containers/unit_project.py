"""Finds the compose project of a unit's command. Compose is asked, and systemd runs it as for that unit.

Where compose would fall back to something else, the project is unknown: without a file in its directory it
takes that of a parent directory, which may be the node's own. The answer is kept until the unit starts again
or one of its files changes, because a query costs a fifth of a second.
Changes no container. Runs in: the process of an action or a query.
"""

import contextlib
import hashlib
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers import compose
from opensvc_hb.linux.containers.commands import ComposeCall
from opensvc_hb.linux.containers.compose_errors import refusal_cause
from opensvc_hb.linux.containers.docker_api import parsing_docker_reply
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.managers.transient_unit import run_in_unit
from opensvc_hb.linux.managers.unit_settings import UnitSettings
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.state_file import StateFile


class ProjectAnswer(NamedTuple):
    """The project of a command, or why it is unknown."""

    # `NAME`, or `NAME from PLACE` if other files may share the name. `? from PLACE` if that file or directory
    # is not here now: the labels of containers still show that they were made from it. Otherwise "".
    name: str = ""
    problem: str = ""

    @property
    def holding(self) -> Holding | None:
        return Holding(HoldingKind.PROJECT, self.name) if self.name else None


class _Cached(NamedTuple):
    """An earlier answer, with what it depends on."""

    version: str = ""  # a digest of the unit's settings and of the files' time stamps
    invocation: str = ""
    name: str = ""
    problem: str = ""


class ProjectQuery:
    """The question for one compose command of a unit."""

    def __init__(self, call: ComposeCall, settings: UnitSettings, run: Run, runtime_dir: str) -> None:
        self._call = call
        self._settings = settings
        self._run = run
        self._runtime_dir = Path(runtime_dir)
        home = os.path.expanduser(f"~{settings.user or 'root'}")  # noqa: PTH111  # pathlib raises for no user
        self._folder = Path(os.path.realpath(home if settings.folder == "~" else settings.folder or "/"))
        self._directory = self._path(call.directory)

    def _path(self, name: str) -> Path:
        return Path(os.path.normpath(self._folder / name))

    def answer(self, unit: str, runs_here: bool) -> ProjectAnswer:
        """Return the project; `runs_here` means that the unit has all the files that it is meant to have."""
        if "$" in "".join((*self._call.files, self._call.directory, self._call.project)):
            return ProjectAnswer(problem="the options of compose have a variable")
        cache = StateFile(f"{self._runtime_dir}/{unit}.{_digest(self._call)}.project", _Cached, mode=0o600)
        cached = cache.read(_Cached())
        invocation = self._settings.invocation
        settings = self._settings._replace(invocation="", start_began_us=0, start_ended_us=0)
        version = _digest((settings, self._file_stamps()))
        is_current = cached.version == version and invocation in ("", cached.invocation)
        if is_current and not (cached.problem and runs_here):
            return ProjectAnswer(cached.name, cached.problem)
        # The project of a running unit stays known if its files vanish or break.
        is_known = bool(invocation) and cached.invocation == invocation and not cached.problem
        answer = self._missing_file() if is_known or not runs_here else None
        if answer is None:
            try:
                answer = ProjectAnswer(self._query_name())
            except ActionError as error:
                answer = ProjectAnswer(problem=str(error))
        elif not is_known:
            return answer
        if answer.problem and is_known:
            answer = ProjectAnswer(cached.name)
        cache.try_write(_Cached(version, invocation, *answer))  # compose is then asked again
        return answer

    def _missing_file(self) -> ProjectAnswer | None:
        """Return the answer if a file is missing that may decide the project; its disk may be unmounted."""
        place = self._path(self._call.files[0]) if self._call.files else self._directory
        if not _exists(place) or not (self._call.files or names_in(str(place))):
            return ProjectAnswer(f"? from {place}", f"{place} is missing or empty")
        for path in self._variable_files():
            if not _exists(path):
                return ProjectAnswer(problem=f"{path} is missing")
        return None

    def _project_folder(self) -> Path:
        has_file_only = self._call.files and not self._call.directory
        return self._path(self._call.files[0]).parent if has_file_only else self._directory

    def _variable_files(self) -> list[Path]:
        """Return the files with variables that the unit or a link names."""
        names = [*self._call.env_files, *(file.path for file in self._settings.environment_files)]
        default_file = self._project_folder() / ".env"
        return [*map(self._path, names), *([default_file] if os.path.lexists(default_file) else [])]

    def _file_stamps(self) -> list[tuple[Path, int, int]]:
        default_files = (self._directory / name for name in (*compose.DEFAULT_FILES, *compose.OVERRIDES))
        stamps = []
        for path in (*map(self._path, self._call.files), *default_files, *self._variable_files()):
            with contextlib.suppress(OSError):
                status = path.stat()
                stamps.append((path, status.st_ino, status.st_ctime_ns))
        return stamps

    def _query_name(self) -> str:
        variables = compose.query_variables(self._compose, self._project_folder(), self._call.env_files)
        if variables.docker_host:
            raise ActionError("DOCKER_HOST names another engine")
        files = self._call.files or variables.files
        if not files and not _has_default_file(self._directory):
            raise ActionError(f"{self._directory} has no compose file")
        place = self._path(files[0]) if files else self._directory
        home = place.parent if files and not self._call.directory else self._directory
        if self._call.program[-1] != "compose" and self._compose(["version", "--short"]).startswith("1."):
            # Compose 1 never prints the name. If the unit sets COMPOSE_FILE, `.env` is next to that file.
            if home != self._project_folder():
                at_home = compose.query_variables(self._compose, home, self._call.env_files)
                variables = at_home if at_home.files == files else variables
            name = compose.normal_name(variables.project or home.name)
        else:
            config_text = self._compose([*self._call.options, "config", "--format=json"])
            with parsing_docker_reply():
                name = str(json.loads(config_text)["name"])
            if not self._call.files:
                self._refuse_parent(config_text)
        # A name that somebody has chosen stays the same if the project's folder changes with a release.
        is_chosen = name != compose.normal_name(home.name)
        return name if is_chosen and not files else f"{name} from {place}"

    def _refuse_parent(self, config_text: str) -> None:
        """Raise ActionError for a parent directory's project: compose 2.26 prefers it to that of `.env`."""
        parent = next(filter(_has_default_file, self._directory.parents), None)
        if parent is None or _has_default_file(self._directory):
            return
        try:
            parent_text = self._compose([*self._call.options, "config", "--format=json"], parent)
        except ActionError:
            return
        if parent_text == config_text:
            raise ActionError(f"compose gives the same project in {parent}")

    def _compose(self, arguments: Sequence[str], folder: Path | None = None) -> str:
        """Run the unit's compose with the unit's user, directory and variables; raises ActionError."""
        settings = self._settings
        properties = [
            "DefaultDependencies=no",  # so that it also runs during a boot or a shutdown
            "LogLevelMax=err",
            f"WorkingDirectory={folder or self._folder}",
            *([f"User={settings.user}"] if settings.user else []),
            *([f"Group={settings.group}"] if settings.group else []),
        ]
        for file in settings.environment_files:
            properties.append(f"EnvironmentFile={'-' if file.is_optional else ''}{file.path}")
        options = [f"--property={text}" for text in properties]
        options += [f"--setenv={text}" for text in settings.environment]
        command = (*self._call.program, *arguments)
        reply = run_in_unit(self._run, options, command, compose.LIMIT_S, self._runtime_dir)
        if reply.status != 0:
            raise ActionError(f"exit status {reply.status}: {refusal_cause(reply.stderr)}")
        return reply.stdout


def _has_default_file(folder: Path) -> bool:
    return any(_exists(folder / name) for name in compose.DEFAULT_FILES)


def _exists(path: Path) -> bool:
    return os.access(path, os.F_OK)  # unlike pathlib, this does not raise if the disk has failed


def _digest(value: object) -> str:
    return hashlib.sha256(repr(value).encode()).hexdigest()[:16]

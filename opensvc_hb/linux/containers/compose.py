"""Asks compose itself about a project, with the options that the project's user gives it.

Nothing here changes a container. Runs in: the process of an action or a query; `hbmgr add`.
Source: `docker compose --help`, the Compose Specification.
"""

import contextlib
import functools
import json
import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.compose_errors import refusal_cause
from opensvc_hb.linux.containers.declared import PROJECT, SYSTEM_SOCKET
from opensvc_hb.linux.containers.docker_api import parsing_docker_reply
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.containers.socket_activation import NO_ENGINE_OPTION
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.process.bounded_io import CommandResult

LIMIT_S = 30.0
NONE = "none"  # the value in `overrides` that means: use no override file
DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
OVERRIDES = [f"{stem}.override.{end}" for stem in ("compose", "docker-compose") for end in ("yml", "yaml")]
_STANDALONE = ("docker-compose",)
_VARIABLES_FILE = Path(__file__).with_name("variables.yaml")
_FILLED_LABEL = re.compile(r"""^ +(\w+): ['"]?<(.*?)>['"]?$""", re.MULTILINE | re.DOTALL)
# Patterns for the YAML that compose 1 prints: a service with its lines, and a service's profiles.
_SERVICE_BLOCK = re.compile(r"^  '?([\w.-]+)'?:\n((?:    .*\n|\n)*)", re.MULTILINE)
_PROFILES_BLOCK = re.compile(r"^    profiles:\n((?:    - .*\n)*)", re.MULTILINE)


class ComposeFileError(ActionError):
    """Compose refuses a project's files."""


class Variables(NamedTuple):
    """The variables by which compose chooses a project."""

    files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    project: str = ""
    docker_host: str = ""


def query_variables(
    call: Callable[[Sequence[str]], str], folder: Path, env_files: Sequence[str]
) -> Variables:
    """Have compose read its environment files; `call` runs it with arguments. Raises ActionError."""
    env_options = (f"--env-file={path}" for path in env_files)
    output = call([f"--file={_VARIABLES_FILE}", f"--project-directory={folder}", *env_options, "config"])
    labels = {name: re.sub(r"\n +", " ", folded) for name, folded in _FILLED_LABEL.findall(output)}
    with parsing_docker_reply():
        return Variables(
            files=tuple(filter(None, labels["files"].split(labels["separator"] or ":"))),
            profiles=tuple(filter(None, labels["profiles"].split(","))),
            project=labels["project"],
            docker_host=labels["host"],
        )


def normal_name(text: str) -> str:
    """Return a folder's name with only the characters that a project's name may have."""
    return re.sub(r"[^a-z0-9_-]", "", text.lower())


def paths_of(container: Container, label: str = "config_files") -> tuple[str, ...]:
    """Return the compose files that a container was made with, or its `environment_file`s."""
    folder, file_names = (container.labels.get(f"{PROJECT}.{key}", "") for key in ("working_dir", label))
    return tuple(str(Path(folder, name)) for name in file_names.split(",") if name)


@functools.lru_cache(maxsize=2)
def _plugin_command(run: Run, docker: str, is_one_of_many: bool) -> tuple[str, ...]:
    """Raise ActionError without the plugin. Only a success is kept: one call serves dozens of projects."""
    plugin_path = _plugin_path(run) if is_one_of_many and docker == "docker" else ""
    if plugin_path:
        return (plugin_path,)
    if run([docker, "compose", "version"], LIMIT_S).status != 0:
        raise ActionError(f"{docker} has no plugin compose")
    return (docker, "compose")


def _plugin_path(run: Run) -> str:
    """Ask the client where its plugin is; "" if it does not tell, or sees other files, as a snap does."""
    with contextlib.suppress(ActionError), parsing_docker_reply():
        reply = run(["docker", NO_ENGINE_OPTION, "info", "--format={{json .ClientInfo.Plugins}}"], LIMIT_S)
        for plugin in json.loads(reply.stdout):
            if plugin["Name"] == "compose" and not plugin.get("Err") and os.access(plugin["Path"], os.X_OK):
                return str(plugin["Path"])
    return ""


@dataclass(frozen=True)
class Compose:
    """Compose with the options of one project. A method that asks compose raises ActionError."""

    run: Run
    file: str
    project: str = ""  # "" lets compose choose the name
    directory: str = ""
    overrides: Sequence[str] = ()
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    docker: str = "docker"
    socket: str = SYSTEM_SOCKET
    # For many projects, the plugin is called without the client `docker`, which triples the cost of a call.
    is_one_of_many: bool = False

    @property
    def folder(self) -> Path:
        return Path(self.directory or Path(self.file).parent)

    @property
    def files(self) -> tuple[str, ...]:
        """The compose files; by default those that compose reads if it finds `file` by itself."""
        if self.overrides:
            return (self.file, *(str(self.folder / name) for name in self.overrides if name != NONE))
        env_compose_files = [str(self.folder / name) for name in self._variables().files]
        if env_compose_files[:1] == [self.file]:
            return tuple(env_compose_files)
        file = Path(self.file)
        override_files = map(file.with_name, OVERRIDES if file.name in DEFAULT_FILES else ())
        return (self.file, *[str(path) for path in override_files if path.exists()][:1])

    def _variables(self) -> Variables:
        """Return the project's variables; compose is asked only if a file mentions one of its own."""
        has_own_variable = any("COMPOSE_" in text for text in self.variable_texts())
        return self._queried_variables if has_own_variable else Variables()

    def variable_texts(self) -> list[str]:
        return [text_of(self.folder / env_file) for env_file in self.env_files or (".env",)]

    @functools.cached_property
    def _queried_variables(self) -> Variables:
        def call(arguments: Sequence[str]) -> str:
            return self._checked((*self._prefix, *arguments)).stdout

        return query_variables(call, self.folder, [str(self.folder / name) for name in self.env_files])

    @functools.cached_property
    def program(self) -> tuple[str, ...]:
        """The plugin `docker compose`, or else `docker-compose`, which needs no client."""
        with contextlib.suppress(ActionError):
            return _plugin_command(self.run, self.docker, self.is_one_of_many)
        return _STANDALONE

    @functools.cached_property
    def is_v1(self) -> bool:
        """Whether this is compose 1, which has neither JSON nor a dry run."""
        if self.program != _STANDALONE:
            return False
        return self.run([*self.program, "version", "--short"], LIMIT_S).stdout.startswith("1.")

    @property
    def _prefix(self) -> tuple[str, ...]:
        variables = (f"PWD={self.folder}", f"DOCKER_HOST=unix://{self.socket}")
        return ("env", f"--chdir={self.folder}", *variables, *self.program)

    def command(self, *args: str) -> tuple[str, ...]:
        return (
            *self._prefix,
            *([f"--project-name={self.project}"] if self.project else ()),
            *([f"--project-directory={self.directory}"] if self.directory else ()),
            *(f"--file={path}" for path in self.files),
            *(f"--env-file={self.folder / name}" for name in self.env_files),
            *(f"--profile={name}" for name in self.profiles),
            *args,
        )

    def query(self, *args: str) -> CommandResult:
        return self._checked(self.command(*args))

    def _checked(self, argv: Sequence[str]) -> CommandResult:
        reply = self.run(argv, LIMIT_S)
        if reply.status != 0:
            remedy = f"for its own text, run  docker compose config  in {self.folder}"
            remedy += " (on the disk of a stopped service: first hbmgr off and hbmgr mount)"
            raise ComposeFileError(f"compose cannot use {self.file}: {refusal_cause(reply.stderr)}; {remedy}")
        return reply

    def config(self, all_profiles: bool = False) -> Mapping[str, Any]:
        """Return the project with the services that a start runs, or with those of all profiles."""
        if not self.is_v1:
            compose_result = self.query(*["--profile=*"] * all_profiles, "config", "--format=json")
            with parsing_docker_reply():
                project_json = json.loads(compose_result.stdout.replace("$$", "$"))
                return {**project_json, "services": project_json.get("services") or {}}
        active_profiles = {*(self.profiles or self._variables().profiles)}
        yaml_text = re.split(r"\n(?=\S)", f"\n{self.query('config').stdout}".partition("\nservices:")[2])[0]
        services: dict[str, Any] = {}
        for name, block_text in _SERVICE_BLOCK.findall(f"{yaml_text}\n"):
            profiles = re.findall(r"- '?([\w.-]+)", "".join(_PROFILES_BLOCK.findall(block_text)))
            scale_match = re.search(r"^(?:    scale|      replicas): (\d+)", block_text, re.MULTILINE)
            if all_profiles or not profiles or active_profiles.intersection(profiles):
                services[name] = {"profiles": profiles, "scale": int(scale_match[1]) if scale_match else 1}
                services[name].update(re.findall(r"^    (restart): \W?([\w:-]+)", block_text, re.MULTILINE))
        name = self.project or self._variables().project or self.folder.name
        return {"name": normal_name(name), "services": services}

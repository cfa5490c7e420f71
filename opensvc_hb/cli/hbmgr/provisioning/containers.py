"""Which containers and compose projects does this node have, and which keywords give the same ones again?

Changes nothing. Called for `hbmgr add`, on one node; the functions raise HbError.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any, Iterable, Iterator, Mapping, Sequence

from opensvc_hb.agent.run_tool import run
from opensvc_hb.cli.hbmgr.provisioning.run_options import docker_keywords, podman_keywords
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.commands import container_command
from opensvc_hb.linux.containers.compose import LIMIT_S, NONE, Compose, paths_of
from opensvc_hb.linux.containers.declared import PROJECT, SYSTEM_SOCKET, is_one_off, service_of
from opensvc_hb.linux.containers.docker_api import Conversation, EngineDownError, parsing_docker_reply
from opensvc_hb.linux.containers.docker_engine import Container, Engine
from opensvc_hb.linux.kernel_files import command_line, text_of
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import list_processes
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace
from opensvc_hb.parsing.values import Kind, parse_value


class ContainersUnclear(HbError):
    """The containers of this node do not tell which keywords the service needs."""


def running_applications(kind: str) -> list[str]:
    """Return the first file of each running compose project, or the containers that nothing else manages."""
    alive = [c for c in _containers() if c.is_alive]
    if kind == "compose":
        return sorted({path for c in alive for path in paths_of(c)[:1]})
    in_units = set(_unit_containers())
    names = [c.name for c in alive if PROJECT not in c.labels and c.name not in in_units]
    with parsing_docker_reply():
        for c in json.loads(_podman("ps", "--format=json") or "[]"):
            is_managed = {"PODMAN_SYSTEMD_UNIT", PROJECT}.intersection(c.get("Labels") or ())
            names += [] if is_managed or c.get("IsInfra") else c["Names"][:1]
    return sorted(set(names))


def _unit_containers() -> Iterator[str]:
    """Yield the containers that a docker client in a unit of the system is attached to."""
    for pid in list_processes():
        argv = command_line(pid)
        command = container_command(argv, "", {}) if argv else None
        if command is not None and "/system.slice/" in text_of(f"/proc/{pid}/cgroup"):
            yield from (holding.name.removeprefix("docker:") for holding in command.started)


def container_keywords(kind: str, name: str) -> dict[str, str]:
    """Return the keywords that describe a compose file's project, or a container; {} if there is none."""
    with parsing_docker_reply():
        if kind == "compose":
            return _project_keywords(name)
        inspected = json.loads(_podman("container", "inspect", name) or "[]")
        in_docker = next((candidate for candidate in _containers() if candidate.name == name), None)
        if inspected and (in_docker is None or not in_docker.is_alive):
            return podman_keywords(inspected[0])
        if in_docker is None:
            return {}
        if inspected and inspected[0]["State"]["Running"]:
            raise ContainersUnclear(f"podman and docker each run a container {name}: rename one of them")
        if PROJECT in in_docker.labels:
            file = "".join(paths_of(in_docker)[:1]) or "FILE"
            raise ContainersUnclear(f"{name} belongs to a compose project: use --compose {file}")
        session = Conversation(SYSTEM_SOCKET, LIMIT_S)
        container = session.request("GET", f"/containers/{in_docker.id}/json")
        return docker_keywords(container, session.request("GET", f"/images/{in_docker.image_id}/json"))


def _project_keywords(file: str) -> dict[str, str]:
    made = _containers_from(file)
    made = [container for container in made if container.is_alive] or made
    names = sorted({container.labels[PROJECT] for container in made})
    if len(names) > 1:
        remedy = "run only the one that the service is to have, then repeat this command"
        raise ContainersUnclear(f"the projects {' and '.join(names)} were made from {file}: {remedy}")
    if not Path(file).exists():  # the file may be on the service's disk
        return {"project": names[0]} if names else {}
    compose = Compose(_run_as_daemon, file, socket=SYSTEM_SOCKET)
    if made:  # the youngest container tells how compose was last called
        first, *others = paths_of(made[0])
        folder, env_files = made[0].labels[f"{PROJECT}.working_dir"], paths_of(made[0], "environment_file")
        directory = "" if Path(folder) == Path(first).parent else folder
        compose = replace(compose, file=first, project=names[0], directory=directory, env_files=env_files)
        compose = replace(compose, overrides=others or [NONE] * (len(compose.files) > 1))
    config = compose.config()
    # Files that compose would find by itself are named, so that a node which lacks one is noticed.
    lists = {
        "overrides": compose.overrides or compose.files[1:],
        "env_files": compose.env_files or [".env"] * (compose.folder / ".env").exists(),
        "profiles": _profiles(compose, config, made),
    }
    settings = {"file": compose.file, "project": config["name"], "directory": compose.directory}
    for key, values in lists.items():
        settings[key] = " ".join(word.removeprefix(f"{compose.folder}/") for word in values)
    return {key: value for key, value in settings.items() if value}


def _profiles(compose: Compose, config: Mapping[str, Any], made: Sequence[Container]) -> list[str]:
    """Return the profiles of which each service has a container; none if the project needs none."""
    if {*map(service_of, made)} <= config["services"].keys():
        return []
    services = compose.config(all_profiles=True)["services"]
    project = [c for c in _containers() if c.labels.get(PROJECT) == compose.project]

    def profiles(names: Iterable[str]) -> set[str]:
        return {profile for name in names for profile in services.get(name, {}).get("profiles", ())}

    needed = sorted(profiles(map(service_of, made)) - profiles(services.keys() - map(service_of, project)))
    if needed and not made[0].is_alive:  # maybe a one-off job, such as a restore: no start may repeat it
        problem = f"{compose.project} is stopped, and has containers of the profile {needed[0]}"
        raise ContainersUnclear(f"{problem}: start the project as usual, then repeat this command")
    return needed


def differences(section: Mapping[str, str]) -> list[str]:
    """Return a line for each way in which a start of a compose section would not give what runs now."""
    file, name = section["file"], section.get("project", "")
    project = [c for c in _containers() if c.labels.get(PROJECT) == name]
    alive = [c for c in project if c.is_alive]
    if not alive:
        others = sorted({c.labels[PROJECT] for c in _containers_from(file) if c.is_alive})
        return [f"{file} runs as the project {other}: write project = {other}" for other in others]
    compose = _compose_for(section)
    config = compose.config()
    lines: list[str] = []
    for c in alive:
        if service_of(c) in config["services"]:
            lines += _mount_differences(config, c)
        else:
            lines.append(f"{c.name} runs, and would not be started: stop it, or name its profile or file")
    for service, spec in config["services"].items():
        count = spec.get("scale", (spec.get("deploy") or {}).get("replicas", 1))
        running = sum(service_of(c) == service and not c.has_failed for c in project)
        if running != count:
            remedy = f"run as many, or write scale: {running} into the compose file"
            lines.append(f"{service} has {running} running containers, and would have {count}: {remedy}")
    remedy = f"write your shell's variables into {compose.folder}/.env, or apply the change first"
    changed = _to_be_recreated(compose, [c for c in alive if service_of(c) in config["services"]])
    return lines + [f"{c} would be replaced, as its settings or image differ: {remedy}" for c in changed]


def data_places(section: Mapping[str, str]) -> Iterator[DataPlace]:
    """Yield where a compose section's containers would keep data, also those that do not exist now."""
    if not Path(section["file"]).exists():
        return
    config, finder = _compose_for(section).config(all_profiles=True), DataFinder(read_mounts(), ())
    with parsing_docker_reply():
        docker_root = Conversation(SYSTEM_SOCKET, LIMIT_S).request("GET", "/info")["DockerRootDir"]
        for mount in (vol for service in config["services"].values() for vol in service.get("volumes", ())):
            source = mount.get("source", "") if mount["type"] == "bind" else ""
            is_named = mount["type"] == "volume" and "source" in mount
            volume = config["volumes"][mount["source"]] if is_named else {}
            if volume and volume.get("driver", "local") == "local" and not volume.get("driver_opts"):
                source = f"{docker_root}/volumes/{volume['name']}/_data"
            if source and not mount.get("read_only"):
                yield from finder.of_mount([os.path.realpath(source)], mount["target"])


def _compose_for(section: Mapping[str, str]) -> Compose:
    keys = ("overrides", "env_files", "profiles")
    lists: dict[str, Any] = {key: parse_value(section.get(key, ""), Kind.PATHS).text.split() for key in keys}
    file, name, directory = (section.get(key, "") for key in ("file", "project", "directory"))
    return Compose(_run_as_daemon, file, name, directory, socket=SYSTEM_SOCKET, **lists)


def _mount_differences(config: Mapping[str, Any], container: Container) -> Iterator[str]:
    for mount in config["services"][service_of(container)].get("volumes", ()):
        expected, actual = mount.get("source"), container.mounts.get(os.path.normpath(mount["target"]), "")
        if expected and mount["type"] == "volume":
            expected = config["volumes"][expected]["name"]
        has_source = expected and mount["type"] in ("bind", "volume")
        if has_source and os.path.realpath(expected) != os.path.realpath(actual):
            yield f"{container.name} has {actual or 'nothing'} at {mount['target']}, and would get {expected}"


def _to_be_recreated(compose: Compose, alive: Sequence[Container]) -> list[str]:
    """Return the containers that compose would replace; since 2.18 its own digests do not tell that."""
    if not compose.is_v1 and "--dry-run" in compose.query("up", "--help").stdout:
        result = compose.query("--dry-run", "up", "--no-start", "--pull=never", "--no-build")
        recreated = re.findall(r"Container (\S+) +Recreate", result.stderr + result.stdout)
        return [c.name for c in alive if c.name in recreated]
    digests = compose.query("config", "--hash=*").stdout.split()
    return [c.name for c in alive if c.labels.get("com.docker.compose.config-hash") not in digests]


def _containers_from(file: str) -> list[Container]:
    return [c for c in _containers() if os.path.realpath(file) in map(os.path.realpath, paths_of(c))]


def _containers() -> list[Container]:
    """Return docker's containers, the youngest first; none if docker does not run."""
    try:
        return [c for c in Engine(SYSTEM_SOCKET).select(lambda *_: True) if not is_one_off(c)]
    except EngineDownError:
        return []


def _podman(*arguments: str) -> str:
    return run(["podman", *arguments], LIMIT_S).stdout if shutil.which("podman") else ""


def _run_as_daemon(argv: Sequence[str], limit_s: float) -> CommandResult:
    """Run a command without the variables of the operator's shell, which a start by the cluster lacks."""
    variables = [f"{name}={os.environ[name]}" for name in ("PATH", "HOME") if name in os.environ]
    return run(["env", "--ignore-environment", *variables, *argv], limit_s)

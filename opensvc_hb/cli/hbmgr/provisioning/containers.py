"""Which containers and compose projects does this node have, and which keywords give the same ones again?

Changes nothing. Called for `hbmgr add`, on one node; the functions raise HbError.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any, Callable, Iterable, Iterator, Mapping, Sequence, TypeVar

from opensvc_hb.agent.run_tool import run
from opensvc_hb.cli.hbmgr.provisioning.run_options import docker_keywords, podman_keywords
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.commands import container_command
from opensvc_hb.linux.containers.compose import LIMIT_S, NONE, Compose, paths_of
from opensvc_hb.linux.containers.declared import PROJECT, SYSTEM_SOCKET, is_one_off, service_of
from opensvc_hb.linux.containers.docker_api import Conversation, EngineDownError, parsing_docker_reply
from opensvc_hb.linux.containers.docker_engine import Container, Engine
from opensvc_hb.linux.containers.stack import Stack
from opensvc_hb.linux.containers.stack_survey import describe_stack
from opensvc_hb.linux.kernel_files import command_line, text_of
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import list_processes
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace, MountUser
from opensvc_hb.parsing.values import Kind, parse_value

Answer = TypeVar("Answer")


class ContainersUnclear(HbError):
    """The containers of this node do not tell which keywords the service needs."""


def running_applications(kind: str) -> list[str]:
    """Return the first file of each running compose project, or the containers that nothing else manages."""
    live_containers = [container for container in _docker_containers() if container.is_alive]
    if kind == "compose":
        return sorted({path for container in live_containers for path in paths_of(container)[:1]})
    unit_containers = set(_unit_containers())
    container_names = [
        container.name
        for container in live_containers
        if PROJECT not in container.labels and container.name not in unit_containers
    ]
    with parsing_docker_reply():
        for container in json.loads(_podman("ps", "--format=json") or "[]"):
            is_managed = {"PODMAN_SYSTEMD_UNIT", PROJECT}.intersection(container.get("Labels") or ())
            container_names += [] if is_managed or container.get("IsInfra") else container["Names"][:1]
    return sorted(set(container_names))


def _unit_containers() -> Iterator[str]:
    """Yield the containers that a docker client in a unit of the system is attached to."""
    for pid in list_processes():
        argv = command_line(pid)
        command = container_command(argv, {}) if argv else None
        if command is not None and "/system.slice/" in text_of(f"/proc/{pid}/cgroup"):
            yield from (holding.name.removeprefix("docker:") for holding in command.started)


def container_keywords(kind: str, name: str) -> dict[str, str]:
    """Return the keywords that describe a compose file's project, or a container; {} if there is none."""
    with parsing_docker_reply():
        if kind == "compose":
            return _project_keywords(name)
        inspect_output = json.loads(_podman("container", "inspect", name) or "[]")
        docker_container = next(
            (candidate for candidate in _docker_containers() if candidate.name == name), None
        )
        if inspect_output and (docker_container is None or not docker_container.is_alive):
            return podman_keywords(inspect_output[0])
        if docker_container is None:
            return {}
        if inspect_output and inspect_output[0]["State"]["Running"]:
            raise ContainersUnclear(f"podman and docker each run a container {name}: rename one of them")
        if PROJECT in docker_container.labels:
            compose_file = "".join(paths_of(docker_container)[:1]) or "FILE"
            raise ContainersUnclear(f"{name} belongs to a compose project: use --compose {compose_file}")
        docker_api = Conversation(SYSTEM_SOCKET, LIMIT_S)
        container = docker_api.request("GET", f"/containers/{docker_container.id}/json")
        image = docker_api.request("GET", f"/images/{docker_container.image_id}/json")
        return docker_keywords(container, image, docker_api.request("GET", "/info"))


def _project_keywords(compose_file: str) -> dict[str, str]:
    containers = _compose_containers(compose_file)
    containers = [container for container in containers if container.is_alive] or containers
    names = sorted({container.labels[PROJECT] for container in containers})
    if len(names) > 1:
        remedy = "run only the one that the service is to have, then repeat this command"
        raise ContainersUnclear(f"the projects {' and '.join(names)} were made from {compose_file}: {remedy}")
    if not Path(compose_file).exists():  # the compose file may be on a disk that is not mounted
        return {"project": names[0]} if names else {}
    compose = Compose(_run_as_daemon, compose_file, socket=SYSTEM_SOCKET)
    if containers:  # the newest container's labels show how compose was last called
        main_file, *other_files = paths_of(containers[0])
        folder = containers[0].labels[f"{PROJECT}.working_dir"]
        env_files = paths_of(containers[0], "environment_file")
        directory = "" if Path(folder) == Path(main_file).parent else folder
        compose = replace(compose, file=main_file, project=names[0], directory=directory, env_files=env_files)
        compose = replace(compose, overrides=other_files or [NONE] * (len(compose.files) > 1))
    config = compose.config()
    # Name even the files that compose finds by itself, so that a check notices if a node lacks one.
    list_settings = {
        "overrides": compose.overrides or compose.files[1:],
        "env_files": compose.env_files or [".env"] * (compose.folder / ".env").exists(),
        "profiles": _needed_profiles(compose, config, containers),
    }
    settings = {"file": compose.file, "project": config["name"], "directory": compose.directory}
    for key, values in list_settings.items():
        settings[key] = " ".join(path.removeprefix(f"{compose.folder}/") for path in values)
    return {key: value for key, value in settings.items() if value}


def _needed_profiles(
    compose: Compose, cfg: Mapping[str, Any], file_containers: Sequence[Container]
) -> list[str]:
    """Return the profiles of which each service has a container; none if the project needs none."""
    if {*map(service_of, file_containers)} <= cfg["services"].keys():
        return []
    svcs = compose.config(all_profiles=True)["services"]
    project = _docker_containers(lambda labels: labels.get(PROJECT) == compose.project)

    def profiles(names: Iterable[str]) -> set[str]:
        return {profile for name in names for profile in svcs.get(name, {}).get("profiles", ())}

    needed = sorted(
        profiles(map(service_of, file_containers)) - profiles(svcs.keys() - map(service_of, project))
    )
    if needed and not file_containers[0].is_alive:  # may be a one-off job, which a start must not repeat
        problem = f"{compose.project} is stopped, and has containers of the profile {needed[0]}"
        raise ContainersUnclear(f"{problem}: start the project as usual, then repeat this command")
    return needed


def for_each_stack(
    question: Callable[[Mapping[str, str]], Iterable[Answer]], sections: Sequence[Mapping[str, str]]
) -> list[Answer]:
    """Return all answers about these compose sections; compose is slow, so several calls run at a time."""
    answers: list[Answer] = []
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for of_section in pool.map(lambda section: list(question(section)), sections):
            answers += of_section
    return answers


def compose_differences(section: Mapping[str, str]) -> list[str]:
    """Return a line for each way in which a start of a compose section would not give what runs now."""
    file = section["file"]
    name = section.get("project", "")
    containers = _docker_containers(lambda labels: labels.get(PROJECT) == name)
    live_containers = [container for container in containers if container.is_alive]
    if not live_containers:
        other_projects = sorted(
            {container.labels[PROJECT] for container in _compose_containers(file) if container.is_alive}
        )
        return [f"{file} runs as the project {other}: write project = {other}" for other in other_projects]
    compose = _compose_for(section)
    cfg = compose.config()
    lines: list[str] = []
    for container in live_containers:
        if service_of(container) in cfg["services"]:
            lines += _mount_differences(cfg, container)
        else:
            lines.append(
                f"{container.name} runs, and would not be started: stop it, or name its profile or file"
            )
    for service, service_spec in cfg["services"].items():
        replicas = service_spec.get("scale", (service_spec.get("deploy") or {}).get("replicas", 1))
        alive_count = sum(
            service_of(container) == service and not container.has_failed for container in containers
        )
        if alive_count != replicas:
            remedy = f"run as many, or write scale: {alive_count} into the compose file"
            lines.append(
                f"{service} has {alive_count} running containers, and would have {replicas}: {remedy}"
            )
    remedy = f"write your shell's variables into {compose.folder}/.env, or apply the change first"
    outdated = _names_to_recreate(
        compose, [container for container in live_containers if service_of(container) in cfg["services"]]
    )
    return lines + [
        f"{container} would be replaced, as its settings or image differ: {remedy}" for container in outdated
    ]


def data_places(section: Mapping[str, str]) -> Iterator[DataPlace]:
    """Yield where a compose section's containers would keep data, also those that do not exist now."""
    if not Path(section["file"]).exists():
        return
    config = _compose_for(section).config(all_profiles=True)
    data_finder = DataFinder(read_mounts(), ())
    with parsing_docker_reply():
        docker_root = Conversation(SYSTEM_SOCKET, LIMIT_S).request("GET", "/info")["DockerRootDir"]
        for name, service in config["services"].items():
            user = MountUser(service.get("container_name") or f"{config['name']}-{name}-1")
            for mount in service.get("volumes", ()):
                path = _data_path(config, mount, docker_root)
                if path:
                    yield from data_finder.of_mount([os.path.realpath(path)], mount["target"], user)


def _data_path(config: Mapping[str, Any], mount: Mapping[str, Any], docker_root: str) -> str:
    """Return the node's directory of a named volume, or of a writable bind mount; "" for other mounts."""
    if mount["type"] == "bind" and not mount.get("read_only"):
        return str(mount["source"])
    if mount["type"] != "volume" or "source" not in mount:
        return ""
    volume = config["volumes"][mount["source"]]
    is_plain = volume.get("driver", "local") == "local" and not volume.get("driver_opts")
    return f"{docker_root}/volumes/{volume['name']}/_data" if is_plain else ""


def descriptions(section: Mapping[str, str]) -> Iterator[Stack]:
    """Yield the description of a compose section's project, unless its file is on an unmounted disk."""
    if Path(section["file"]).exists():
        yield describe_stack(_compose_for(section))


def _compose_for(section: Mapping[str, str]) -> Compose:
    keys = ("overrides", "env_files", "profiles")
    lists: dict[str, Any] = {key: parse_value(section.get(key, ""), Kind.PATHS).text.split() for key in keys}
    compose_file, name, directory = (section.get(key, "") for key in ("file", "project", "directory"))
    return Compose(_run_as_daemon, compose_file, name, directory, socket=SYSTEM_SOCKET, **lists)


def _mount_differences(config: Mapping[str, Any], container: Container) -> Iterator[str]:
    for mount in config["services"][service_of(container)].get("volumes", ()):
        wanted_src = mount.get("source")
        actual_src = container.mounts.get(os.path.normpath(mount["target"]), "")
        if wanted_src and mount["type"] == "volume":
            wanted_src = config["volumes"][wanted_src]["name"]
        has_source = wanted_src and mount["type"] in ("bind", "volume")
        if has_source and os.path.realpath(wanted_src) != os.path.realpath(actual_src):
            present = actual_src or "nothing"
            yield f"{container.name} has {present} at {mount['target']}, and would get {wanted_src}"


def _names_to_recreate(compose: Compose, live_containers: Sequence[Container]) -> list[str]:
    """Return the containers that compose would replace; since 2.18 its own digests do not tell that."""
    if not compose.is_v1 and "--dry-run" in compose.query("up", "--help").stdout:
        dry_run = compose.query("--dry-run", "up", "--no-start", "--pull=never", "--no-build")
        recreated_names = re.findall(r"Container (\S+) +Recreate", dry_run.stderr + dry_run.stdout)
        return [container.name for container in live_containers if container.name in recreated_names]
    config_hashes = compose.query("config", "--hash=*").stdout.split()
    return [
        container.name
        for container in live_containers
        if container.labels.get("com.docker.compose.config-hash") not in config_hashes
    ]


def _compose_containers(file: str) -> list[Container]:
    def is_made_from_file(labels: Mapping[str, str]) -> bool:
        paths = paths_of(Container("", "", "", "", labels=labels))
        return os.path.realpath(file) in map(os.path.realpath, paths)

    return _docker_containers(is_made_from_file)


def _docker_containers(has_labels: Callable[[Mapping[str, str]], bool] = lambda _: True) -> list[Container]:
    """Return docker's containers, the youngest first; none if docker does not run."""
    try:
        selected = Engine(SYSTEM_SOCKET).select(lambda _name, labels: has_labels(labels))
        return [container for container in selected if not is_one_off(container)]
    except EngineDownError:
        return []


def _podman(*arguments: str) -> str:
    return run(["podman", *arguments], LIMIT_S).stdout if shutil.which("podman") else ""


def _run_as_daemon(argv: Sequence[str], limit_s: float) -> CommandResult:
    """Run a command without the variables of the operator's shell, which a start by the cluster lacks."""
    env_settings = [f"{name}={os.environ[name]}" for name in ("PATH", "HOME") if name in os.environ]
    return run(["env", "--ignore-environment", *env_settings, *argv], limit_s)

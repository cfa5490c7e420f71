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
from typing import Any, Dict, Iterable, Iterator, List, Mapping, Sequence, Set

from opensvc_hb.agent.command import run
from opensvc_hb.cli.hbmgr.add.run_options import docker_keywords, podman_keywords
from opensvc_hb.errors import HbError
from opensvc_hb.linux.compose import LIMIT_S, NONE, Compose, paths_of
from opensvc_hb.linux.container_commands import container_command
from opensvc_hb.linux.containers import PROJECT, SYSTEM_SOCKET, is_one_off, service_of
from opensvc_hb.linux.docker_api import Conversation, EngineDownError, answers_of_docker
from opensvc_hb.linux.docker_engine import Container, Engine
from opensvc_hb.linux.kernel_files import command_line, text_of
from opensvc_hb.linux.limited import CommandResult
from opensvc_hb.linux.mounts import read_mounts
from opensvc_hb.linux.processes import list_processes
from opensvc_hb.linux.written_places import Place, Places
from opensvc_hb.values import Kind, meant


class ContainersUnclear(HbError):
    """The containers of this node do not tell which keywords the service needs."""


def running(kind: str) -> List[str]:
    """Return the first file of each running compose project, or the containers that nothing else manages."""
    alive = [each for each in _of_docker() if each.is_alive]
    if kind == "compose":
        return sorted({path for each in alive for path in paths_of(each)[:1]})
    of_units = set(_run_by_units())
    names = [each.name for each in alive if PROJECT not in each.labels and each.name not in of_units]
    with answers_of_docker():
        for each in json.loads(_podman("ps", "--format=json") or "[]"):
            is_managed = {"PODMAN_SYSTEMD_UNIT", PROJECT}.intersection(each.get("Labels") or ())
            names += [] if is_managed or each.get("IsInfra") else each["Names"][:1]
    return sorted(set(names))


def _run_by_units() -> Iterator[str]:
    """Yield the containers that a docker client in a unit of the system is attached to."""
    for pid in list_processes():
        argv = command_line(pid)
        found = container_command(argv, "", {}) if argv else None
        if found is not None and "/system.slice/" in text_of(f"/proc/{pid}/cgroup"):
            yield from (thing.name.removeprefix("docker:") for thing in found.started)


def keywords(kind: str, name: str) -> Dict[str, str]:
    """Return the keywords that describe a compose file's project, or a container; {} if there is none."""
    with answers_of_docker():
        if kind == "compose":
            return _of_project(name)
        found = json.loads(_podman("container", "inspect", name) or "[]")
        in_docker = next((each for each in _of_docker() if each.name == name), None)
        if found and (in_docker is None or not in_docker.is_alive):
            return podman_keywords(found[0])
        if in_docker is None:
            return {}
        if found and found[0]["State"]["Running"]:
            raise ContainersUnclear(f"podman and docker each run a container {name}: rename one of them")
        if PROJECT in in_docker.labels:
            file = "".join(paths_of(in_docker)[:1]) or "FILE"
            raise ContainersUnclear(f"{name} belongs to a compose project: use --compose {file}")
        talk = Conversation(SYSTEM_SOCKET, LIMIT_S)
        container = talk.ask("GET", f"/containers/{in_docker.id}/json")
        return docker_keywords(container, talk.ask("GET", f"/images/{in_docker.image_id}/json"))


def _of_project(file: str) -> Dict[str, str]:
    made = _made_from(file)
    made = [each for each in made if each.is_alive] or made
    names = sorted({each.labels[PROJECT] for each in made})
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
    found = {"file": compose.file, "project": config["name"], "directory": compose.directory}
    for key, words in lists.items():
        found[key] = " ".join(word.removeprefix(f"{compose.folder}/") for word in words)
    return {key: value for key, value in found.items() if value}


def _profiles(compose: Compose, config: Mapping[str, Any], made: Sequence[Container]) -> List[str]:
    """Return the profiles of which each service has a container; none if the project needs none."""
    if {*map(service_of, made)} <= config["services"].keys():
        return []
    services = compose.config(all_profiles=True)["services"]
    project = [each for each in _of_docker() if each.labels.get(PROJECT) == compose.project]

    def of(names: Iterable[str]) -> Set[str]:
        return {profile for name in names for profile in services.get(name, {}).get("profiles", ())}

    found = sorted(of(map(service_of, made)) - of(services.keys() - map(service_of, project)))
    if found and not made[0].is_alive:  # maybe a one-off job, such as a restore: no start may repeat it
        what = f"{compose.project} is stopped, and has containers of the profile {found[0]}"
        raise ContainersUnclear(f"{what}: start the project as usual, then repeat this command")
    return found


def differences(section: Mapping[str, str]) -> List[str]:
    """Return a line for each way in which a start of a compose section would not give what runs now."""
    file, name = section["file"], section.get("project", "")
    project = [each for each in _of_docker() if each.labels.get(PROJECT) == name]
    alive = [each for each in project if each.is_alive]
    if not alive:
        others = sorted({each.labels[PROJECT] for each in _made_from(file) if each.is_alive})
        return [f"{file} runs as the project {other}: write project = {other}" for other in others]
    compose = _compose_of(section)
    config = compose.config()
    found: List[str] = []
    for each in alive:
        if service_of(each) in config["services"]:
            found += _other_mounts(config, each)
        else:
            found.append(f"{each.name} runs, and would not be started: stop it, or name its profile or file")
    for service, wanted in config["services"].items():
        count = wanted.get("scale", (wanted.get("deploy") or {}).get("replicas", 1))
        has = sum(service_of(each) == service and not each.has_failed for each in project)
        if has != count:
            remedy = f"run as many, or write scale: {has} into the compose file"
            found.append(f"{service} has {has} running containers, and would have {count}: {remedy}")
    remedy = f"write your shell's variables into {compose.folder}/.env, or apply the change first"
    changed = _recreated(compose, [each for each in alive if service_of(each) in config["services"]])
    return found + [
        f"{each} would be replaced, as its settings or image differ: {remedy}" for each in changed
    ]


def places(section: Mapping[str, str]) -> Iterator[Place]:
    """Yield where a compose section's containers would keep data, also those that do not exist now."""
    if not Path(section["file"]).exists():
        return
    config, finder = _compose_of(section).config(all_profiles=True), Places(read_mounts(), ())
    with answers_of_docker():
        home = Conversation(SYSTEM_SOCKET, LIMIT_S).ask("GET", "/info")["DockerRootDir"]
        for mount in (it for service in config["services"].values() for it in service.get("volumes", ())):
            source = mount.get("source", "") if mount["type"] == "bind" else ""
            is_named = mount["type"] == "volume" and "source" in mount
            volume = config["volumes"][mount["source"]] if is_named else {}
            if volume and volume.get("driver", "local") == "local" and not volume.get("driver_opts"):
                source = f"{home}/volumes/{volume['name']}/_data"
            if source and not mount.get("read_only"):
                yield from finder.of_mount([os.path.realpath(source)], mount["target"])


def _compose_of(section: Mapping[str, str]) -> Compose:
    keys = ("overrides", "env_files", "profiles")
    lists: Dict[str, Any] = {key: meant(section.get(key, ""), Kind.PATHS).text.split() for key in keys}
    file, name, directory = (section.get(key, "") for key in ("file", "project", "directory"))
    return Compose(_run_as_daemon, file, name, directory, socket=SYSTEM_SOCKET, **lists)


def _other_mounts(config: Mapping[str, Any], container: Container) -> Iterator[str]:
    for mount in config["services"][service_of(container)].get("volumes", ()):
        wanted, now = mount.get("source"), container.mounts.get(os.path.normpath(mount["target"]), "")
        if wanted and mount["type"] == "volume":
            wanted = config["volumes"][wanted]["name"]
        if (
            wanted
            and mount["type"] in ("bind", "volume")
            and os.path.realpath(wanted) != os.path.realpath(now)
        ):
            yield f"{container.name} has {now or 'nothing'} at {mount['target']}, and would get {wanted}"


def _recreated(compose: Compose, alive: Sequence[Container]) -> List[str]:
    """Return the containers that compose would replace; since 2.18 its own digests do not tell that."""
    if not compose.is_first_version and "--dry-run" in compose.ask("up", "--help").stdout:
        done = compose.ask("--dry-run", "up", "--no-start", "--pull=never", "--no-build")
        named = re.findall(r"Container (\S+) +Recreate", done.stderr + done.stdout)
        return [each.name for each in alive if each.name in named]
    digests = compose.ask("config", "--hash=*").stdout.split()
    return [each.name for each in alive if each.labels.get("com.docker.compose.config-hash") not in digests]


def _made_from(file: str) -> List[Container]:
    return [each for each in _of_docker() if os.path.realpath(file) in map(os.path.realpath, paths_of(each))]


def _of_docker() -> List[Container]:
    """Return docker's containers, the youngest first; none if docker does not run."""
    try:
        return [each for each in Engine(SYSTEM_SOCKET).select(lambda *_: True) if not is_one_off(each)]
    except EngineDownError:
        return []


def _podman(*words: str) -> str:
    return run(["podman", *words], LIMIT_S).stdout if shutil.which("podman") else ""


def _run_as_daemon(argv: Sequence[str], limit_s: float) -> CommandResult:
    """Run a command without the variables of the operator's shell, which a start by the cluster lacks."""
    kept = [f"{name}={os.environ[name]}" for name in ("PATH", "HOME") if name in os.environ]
    return run(["env", "--ignore-environment", *kept, *argv], limit_s)

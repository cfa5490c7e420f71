"""Which keywords create an existing container again? Pure; the input is the engine's `inspect`.

Podman keeps the command line. Docker keeps only the settings, so a setting without a known option is refused.
Source: Docker Engine API, docker-run(1), podman-run(1).
"""

from __future__ import annotations

import re
import shlex
from typing import Any, Iterator, Mapping, Sequence

from opensvc_hb.errors import HbError

# Pairs of SETTING=OPTION: a key of `docker inspect`, and the `docker run` option that sets it.
_OPTION_TABLE = """
    Env=env Labels=label User=user WorkingDir=workdir Hostname=hostname Domainname=domainname
    StopSignal=stop-signal StopTimeout=stop-timeout Binds=volume NetworkMode=network CapAdd=cap-add
    CapDrop=cap-drop Dns=dns DnsOptions=dns-option DnsSearch=dns-search ExtraHosts=add-host GroupAdd=group-add
    IpcMode=ipc PidMode=pid UTSMode=uts UsernsMode=userns Privileged=privileged PublishAllPorts=publish-all
    ReadonlyRootfs=read-only SecurityOpt=security-opt Sysctls=sysctl ShmSize=shm-size Memory=memory Init=init
    MemorySwap=memory-swap MemoryReservation=memory-reservation CpuShares=cpu-shares CpusetCpus=cpuset-cpus
    PidsLimit=pids-limit OomScoreAdj=oom-score-adj Runtime=runtime VolumesFrom=volumes-from
"""
_OPTIONS = dict(pair.split("=") for pair in _OPTION_TABLE.split())
_DOCKER_DEFAULTS: Mapping[str, Sequence[object]] = {
    "NetworkMode": ["default", "bridge"],
    "IpcMode": ["private"],
    "Runtime": ["runc"],
    "ShmSize": [64 << 20],
}
# Settings that need no option: docker fills them in, the cluster decides them, or we handle them separately.
_SKIPPED_KEYS = re.compile(
    r"Attach.*|StdinOnce|Image|Cmd|Entrypoint|Tty|OpenStdin|ExposedPorts|ArgsEscaped|RestartPolicy|ConsoleSize"
    r"|CgroupnsMode|MaskedPaths|ReadonlyPaths|MacAddress|ContainerIDFile"
)


class UnknownRunOptions(HbError):
    """A container has settings that cannot be written as options."""

    def __init__(self, reason: str, image: str) -> None:
        super().__init__(f"{reason}. Write them yourself: --image {image} --kw container#1.run_args=...")


def docker_keywords(container: Mapping[str, Any], image: Mapping[str, Any]) -> dict[str, str]:
    config = container["Config"]
    image_config = image.get("Config") or {}
    name = container["Name"].lstrip("/")
    image_name = _image_name(config["Image"], image)
    terminal_options = {"Tty": "tty", "OpenStdin": "interactive"}
    args = [f"--{option}=false" for key, option in terminal_options.items() if not config[key]]
    command = [] if config["Cmd"] == image_config.get("Cmd") else config["Cmd"] or []
    if config["Entrypoint"] != image_config.get("Entrypoint"):
        program, *command = (config["Entrypoint"] or [""]) + (config["Cmd"] or [])
        args.append(f"--entrypoint={program}")
    args += _network_options(container)
    for key, value in _unusual_settings(container, image_config).items():
        try:
            args += _run_options_for(key, value, image_config.get(key) or ())
        except KeyError:
            raise UnknownRunOptions(f"not all options of {name} are known ({key})", image_name) from None
    if "\n" in "".join((*args, *command)):
        raise UnknownRunOptions(f"the options of {name} have a line break", image_name)
    keywords = {"image": image_name, "run_args": shlex.join(args), "command": shlex.join(command)}
    return {"type": "docker", "container_name": name, **{key: text for key, text in keywords.items() if text}}


def _image_name(given_name: str, image: Mapping[str, Any]) -> str:
    """Return the image's id if its tag now names another image: a start would replace the container."""
    tags = [*(image.get("RepoTags") or ()), *(image.get("RepoDigests") or ())]
    if any(f"/{_with_tag(given_name)}".endswith(f"/{tag}") for tag in tags):
        return given_name
    return str(image["Id"]).rpartition(":")[2][:12]


def _network_options(container: Mapping[str, Any]) -> Iterator[str]:
    own_names = {container["Name"].lstrip("/"), container["Id"][:12]}
    for network in container["NetworkSettings"]["Networks"].values():
        for alias in network.get("Aliases") or ():
            if alias not in own_names:
                yield f"--network-alias={alias}"
        for key, address in (network.get("IPAMConfig") or {}).items():
            if address:
                yield f"--ip6={address}" if "6" in key else f"--ip={address}"


def _unusual_settings(container: Mapping[str, Any], image_config: Mapping[str, Any]) -> dict[str, object]:
    """Return the settings that come neither from the image nor from docker."""
    networks = list(container["NetworkSettings"]["Networks"].values())
    settings = {**container["Config"], **container["HostConfig"], "SecondNetwork": networks[1:]}
    if re.fullmatch("host|container:.*", settings["NetworkMode"]):  # the host name is inherited
        settings["Hostname"] = ""
    unusual = {}
    for key, value in settings.items():
        usual_values = (image_config.get(key), container["Id"][:12], *_DOCKER_DEFAULTS.get(key, ()))
        if value and value not in usual_values and not _SKIPPED_KEYS.fullmatch(key):
            unusual[key] = value
    return unusual


def _publish_options(bindings_by_port: Mapping[str, Sequence[Mapping[str, str]]]) -> Iterator[str]:
    for port, bindings in bindings_by_port.items():
        for binding in bindings or ():
            address = f"[{binding['HostIp']}]" if ":" in binding["HostIp"] else binding["HostIp"]
            yield "--publish=" + f"{address}:{binding['HostPort']}:{port}".lstrip(":")


def _mount_option(mount: Mapping[str, object]) -> str:
    names = {"Type": "type", "Source": "source", "Target": "target", "ReadOnly": "readonly"}
    return "--mount=" + ",".join(f"{names[field]}={value}" for field, value in mount.items() if value)


def _run_options_for(key: str, value: Any, default: Any) -> Iterator[str]:
    """Yield the options for one setting of docker's; raises KeyError if there are none."""
    if key == "PortBindings":
        yield from _publish_options(value)
    elif key == "Mounts":
        yield from map(_mount_option, value)
    elif key == "Volumes":
        yield from (f"--volume={path}" for path in value if path not in default)
    elif key == "Tmpfs":
        yield from (f"--tmpfs={path}:{options}".rstrip(":") for path, options in value.items())
    elif key == "LogConfig":
        if value["Type"] != "json-file":
            yield f"--log-driver={value['Type']}"
        yield from (f"--log-opt={name}={val}" for name, val in (value["Config"] or {}).items())
    elif key == "Ulimits":
        yield from map("--ulimit={Name}={Soft}:{Hard}".format_map, value)
    elif key == "Devices":
        yield from map("--device={PathOnHost}:{PathInContainer}:{CgroupPermissions}".format_map, value)
    elif key == "NanoCpus":
        yield f"--cpus={value / 1e9:g}"
    else:
        yield from (f"--{_OPTIONS[key]}={entry}" for entry in _items(value) if entry not in _items(default))


def _items(value: Any) -> list[Any]:
    if isinstance(value, dict):
        return [f"{name}={item_value}" for name, item_value in value.items()]
    return value if isinstance(value, list) else [value]


def podman_keywords(container: Mapping[str, Any]) -> dict[str, str]:
    """Return the keywords of a podman container; its mounts tell what the relative paths meant."""
    image = container["ImageName"]
    args = list(container["Config"].get("CreateCommand") or ())
    sources = {mount["Destination"].rstrip("/"): mount["Source"] for mount in container.get("Mounts") or ()}
    for index, arg in enumerate(args):
        src_match = re.search(r"(?:^|^-v|^--volume=|\b(?:src|source)=)(\.[^:,]*)[:,]?", arg)
        dst_match = re.search(r"(?::|\b(?:target|dst|destination)=)(/[^:,]*)", arg)
        if src_match and dst_match and dst_match[1].rstrip("/") in sources:
            args[index] = (
                arg[: src_match.start(1)] + sources[dst_match[1].rstrip("/")] + arg[src_match.end(1) :]
            )
    keywords = parse_create_command(args, image)
    if re.search(r"--(env|label)-file[= ]'?[^/']", keywords.get("run_args", "")):
        raise UnknownRunOptions("its options name a file by a relative path", image)
    return keywords


def parse_create_command(command: Sequence[str], image: str) -> dict[str, str]:
    """Return the image, the options and the command in the command line that made a podman container."""
    args = list(command)
    for option in ("--name", "--restart"):
        if option in args:
            del args[args.index(option) : args.index(option) + 2]
    args = [arg for arg in args if not arg.startswith(("--name=", "--restart=", "--replace"))]
    image_indexes = [
        index for index, arg in enumerate(args) if f"/{_with_tag(image)}".endswith(f"/{_with_tag(arg)}")
    ]
    options_start = next((index for index, arg in enumerate(args) if arg in ("run", "create")), len(args)) + 1
    if len(image_indexes) != 1 or image_indexes[0] < options_start:
        raise UnknownRunOptions("podman does not tell the container's options", image)
    keywords = {"run_args": args[options_start : image_indexes[0]], "command": args[image_indexes[0] + 1 :]}
    return {"image": image, **{key: shlex.join(argv) for key, argv in keywords.items() if argv}}


def _with_tag(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"

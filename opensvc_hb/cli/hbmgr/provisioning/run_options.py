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
_DOCKER_DEFAULTS = {"NetworkMode": ["default", "bridge"], "IpcMode": ["private"], "Runtime": ["runc"]}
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
    image_cfg = image.get("Config") or {}
    name = container["Name"].lstrip("/")
    image_tags = [*(image.get("RepoTags") or ()), *(image.get("RepoDigests") or ())]
    # Use the image id if the tag now names another image; otherwise a start would replace the container.
    is_tagged = any(f"/{_with_tag(config['Image'])}".endswith(f"/{tag}") for tag in image_tags)
    image_name = config["Image"] if is_tagged else image["Id"].rpartition(":")[2][:12]
    terminal_options = {"Tty": "tty", "OpenStdin": "interactive"}
    args = [f"--{option}=false" for key, option in terminal_options.items() if not config[key]]
    command = [] if config["Cmd"] == image_cfg.get("Cmd") else config["Cmd"] or []
    if config["Entrypoint"] != image_cfg.get("Entrypoint"):
        program, *command = (config["Entrypoint"] or [""]) + (config["Cmd"] or [])
        args.append(f"--entrypoint={program}")
    networks = list(container["NetworkSettings"]["Networks"].values())
    aliases = {name, container["Id"][:12]}
    for network in networks:
        args += [f"--network-alias={alias}" for alias in network.get("Aliases") or () if alias not in aliases]
        ipam_config = network.get("IPAMConfig") or {}
        args += [f"--ip{'6' * ('6' in key)}={ip}" for key, ip in ipam_config.items() if ip]
    settings = {**config, **container["HostConfig"], "SecondNetwork": networks[1:]}
    if re.fullmatch("host|container:.*", settings["NetworkMode"]):  # the host name is inherited
        settings["Hostname"] = ""
    for key, value in settings.items():
        is_usual = value in (image_cfg.get(key), container["Id"][:12], 64 << 20 if key == "ShmSize" else None)
        if value and not (is_usual or value in _DOCKER_DEFAULTS.get(key, ()) or _SKIPPED_KEYS.fullmatch(key)):
            try:
                args += _run_options_for(key, value, image_cfg.get(key) or ())
            except KeyError:
                raise UnknownRunOptions(f"not all options of {name} are known ({key})", image_name) from None
    if "\n" in "".join((*args, *command)):
        raise UnknownRunOptions(f"the options of {name} have a line break", image_name)
    keywords = {"image": image_name, "run_args": shlex.join(args), "command": shlex.join(command)}
    return {"type": "docker", "container_name": name, **{key: text for key, text in keywords.items() if text}}


def _run_options_for(key: str, value: Any, default: Any) -> Iterator[str]:
    """Yield the options for one setting of docker's; raises KeyError if there are none."""
    if key == "PortBindings":
        for port, entry in ((port, entry) for port, bindings in value.items() for entry in bindings or ()):
            address = f"[{entry['HostIp']}]" if ":" in entry["HostIp"] else entry["HostIp"]
            yield f"--publish={address}:{entry['HostPort']}:{port}".replace("=:", "=").replace("=:", "=")
    elif key == "Mounts":
        opt_names = {"Type": "type", "Source": "source", "Target": "target", "ReadOnly": "readonly"}
        for mount in value:
            yield "--mount=" + ",".join(f"{opt_names[field]}={val}" for field, val in mount.items() if val)
    elif key == "Volumes":
        yield from (f"--volume={path}" for path in value if path not in default)
    elif key == "Tmpfs":
        yield from (f"--tmpfs={path}:{options}".rstrip(":") for path, options in value.items())
    elif key == "LogConfig":
        yield from [f"--log-driver={value['Type']}"] * (value["Type"] != "json-file")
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
    for i, arg in enumerate(args):
        src_match = re.search(r"(?:^|^-v|^--volume=|\b(?:src|source)=)(\.[^:,]*)[:,]?", arg)
        dst_match = re.search(r"(?::|\b(?:target|dst|destination)=)(/[^:,]*)", arg)
        if src_match and dst_match and dst_match[1].rstrip("/") in sources:
            args[i] = arg[: src_match.start(1)] + sources[dst_match[1].rstrip("/")] + arg[src_match.end(1) :]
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
    image_indexes = [i for i, arg in enumerate(args) if f"/{_with_tag(image)}".endswith(f"/{_with_tag(arg)}")]
    options_start = next((i for i, arg in enumerate(args) if arg in ("run", "create")), len(args)) + 1
    if len(image_indexes) != 1 or image_indexes[0] < options_start:
        raise UnknownRunOptions("podman does not tell the container's options", image)
    keywords = {"run_args": args[options_start : image_indexes[0]], "command": args[image_indexes[0] + 1 :]}
    return {"image": image, **{key: shlex.join(argv) for key, argv in keywords.items() if argv}}


def _with_tag(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"

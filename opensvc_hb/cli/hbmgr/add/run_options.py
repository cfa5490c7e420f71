"""Which keywords create an existing container again? Pure; the input is the engine's `inspect`.

Podman keeps the command line. Docker keeps only the settings, so a setting without a known option is refused.
Source: Docker Engine API, docker-run(1), podman-run(1).
"""

from __future__ import annotations

import re
import shlex
from typing import Any, Dict, Iterator, List, Mapping, Sequence

from opensvc_hb.errors import HbError

# Docker setting=option. The option is repeated for each item of a list or a table.
_PAIRS = """
    Env=env Labels=label User=user WorkingDir=workdir Hostname=hostname Domainname=domainname
    StopSignal=stop-signal StopTimeout=stop-timeout Binds=volume NetworkMode=network CapAdd=cap-add
    CapDrop=cap-drop Dns=dns DnsOptions=dns-option DnsSearch=dns-search ExtraHosts=add-host GroupAdd=group-add
    IpcMode=ipc PidMode=pid UTSMode=uts UsernsMode=userns Privileged=privileged PublishAllPorts=publish-all
    ReadonlyRootfs=read-only SecurityOpt=security-opt Sysctls=sysctl ShmSize=shm-size Memory=memory Init=init
    MemorySwap=memory-swap MemoryReservation=memory-reservation CpuShares=cpu-shares CpusetCpus=cpuset-cpus
    PidsLimit=pids-limit OomScoreAdj=oom-score-adj Runtime=runtime VolumesFrom=volumes-from
"""
_OPTIONS = dict(pair.split("=") for pair in _PAIRS.split())
_USUAL = {("NetworkMode", "default"), ("NetworkMode", "bridge"), ("IpcMode", "private"), ("Runtime", "runc")}
# Settings that the engine fills in, that the cluster decides, or that `docker_keywords` writes itself.
_SKIPPED = re.compile(
    r"Attach.*|StdinOnce|Image|Cmd|Entrypoint|Tty|OpenStdin|ExposedPorts|ArgsEscaped|RestartPolicy|ConsoleSize"
    r"|CgroupnsMode|MaskedPaths|ReadonlyPaths|MacAddress|ContainerIDFile"
)


class OptionsUnknown(HbError):
    """A container has settings that cannot be written as options."""

    def __init__(self, why: str, image: str) -> None:
        super().__init__(f"{why}. Write them yourself: --image {image} --kw container#1.run_args=...")


def docker_keywords(container: Mapping[str, Any], image: Mapping[str, Any]) -> Dict[str, str]:
    config, inherited, name = container["Config"], image.get("Config") or {}, container["Name"].lstrip("/")
    tags = [*(image.get("RepoTags") or ()), *(image.get("RepoDigests") or ())]
    # If the tag has moved to another image, a start would replace the container.
    is_tagged = any(f"/{_tagged(config['Image'])}".endswith(f"/{tag}") for tag in tags)
    named = config["Image"] if is_tagged else image["Id"].rpartition(":")[2][:12]
    words = [
        f"--{option}=false"
        for key, option in (("Tty", "tty"), ("OpenStdin", "interactive"))
        if not config[key]
    ]
    command = [] if config["Cmd"] == inherited.get("Cmd") else config["Cmd"] or []
    if config["Entrypoint"] != inherited.get("Entrypoint"):
        program, *command = (config["Entrypoint"] or [""]) + (config["Cmd"] or [])
        words.append(f"--entrypoint={program}")
    networks = list(container["NetworkSettings"]["Networks"].values())
    own = {name, container["Id"][:12]}
    for network in networks:
        words += [f"--network-alias={alias}" for alias in network.get("Aliases") or () if alias not in own]
        words += [
            f"--ip{'6' * ('6' in key)}={it}" for key, it in (network.get("IPAMConfig") or {}).items() if it
        ]
    settings = {**config, **container["HostConfig"], "SecondNetwork": networks[1:]}
    if re.fullmatch("host|container:.*", settings["NetworkMode"]):  # the name is not the container's own
        settings["Hostname"] = ""
    for key, value in settings.items():
        is_usual = value in (inherited.get(key), container["Id"][:12], 64 << 20 if key == "ShmSize" else None)
        if value and not (is_usual or (key, str(value)) in _USUAL or _SKIPPED.fullmatch(key)):
            try:
                words += _words(key, value, inherited.get(key) or ())
            except KeyError:
                raise OptionsUnknown(f"not all options of {name} are known ({key})", named) from None
    if "\n" in "".join((*words, *command)):
        raise OptionsUnknown(f"the options of {name} have a line break", named)
    found = {"image": named, "run_args": shlex.join(words), "command": shlex.join(command)}
    return {"type": "docker", "container_name": name, **{key: text for key, text in found.items() if text}}


def _words(key: str, value: Any, inherited: Any) -> Iterator[str]:
    """Yield the options for one setting of docker's; raises KeyError if there are none."""
    if key == "PortBindings":
        for port, each in ((port, each) for port, bindings in value.items() for each in bindings or ()):
            address = f"[{each['HostIp']}]" if ":" in each["HostIp"] else each["HostIp"]
            yield f"--publish={address}:{each['HostPort']}:{port}".replace("=:", "=").replace("=:", "=")
    elif key == "Mounts":
        names = {"Type": "type", "Source": "source", "Target": "target", "ReadOnly": "readonly"}
        for mount in value:
            yield "--mount=" + ",".join(f"{names[field]}={it}" for field, it in mount.items() if it)
    elif key == "Volumes":
        yield from (f"--volume={place}" for place in value if place not in inherited)
    elif key == "Tmpfs":
        yield from (f"--tmpfs={place}:{options}".rstrip(":") for place, options in value.items())
    elif key == "LogConfig":
        yield from [f"--log-driver={value['Type']}"] * (value["Type"] != "json-file")
        yield from (f"--log-opt={name}={it}" for name, it in (value["Config"] or {}).items())
    elif key == "Ulimits":
        yield from ("--ulimit={Name}={Soft}:{Hard}".format(**each) for each in value)
    elif key == "Devices":
        yield from (
            "--device={PathOnHost}:{PathInContainer}:{CgroupPermissions}".format(**it) for it in value
        )
    elif key == "NanoCpus":
        yield f"--cpus={value / 1e9:g}"
    else:
        yield from (f"--{_OPTIONS[key]}={each}" for each in _items(value) if each not in _items(inherited))


def _items(value: Any) -> List[Any]:
    if isinstance(value, dict):
        return [f"{name}={each}" for name, each in value.items()]
    return value if isinstance(value, list) else [value]


def podman_keywords(container: Mapping[str, Any]) -> Dict[str, str]:
    """Return the keywords of a podman container; its mounts tell what the relative paths meant."""
    image, words = container["ImageName"], list(container["Config"].get("CreateCommand") or ())
    sources = {mount["Destination"].rstrip("/"): mount["Source"] for mount in container.get("Mounts") or ()}
    for at, word in enumerate(words):
        relative = re.search(r"(?:^|^-v|^--volume=|\b(?:src|source)=)(\.[^:,]*)[:,]?", word)
        place = re.search(r"(?::|\b(?:target|dst|destination)=)(/[^:,]*)", word)
        if relative and place and place[1].rstrip("/") in sources:
            words[at] = word[: relative.start(1)] + sources[place[1].rstrip("/")] + word[relative.end(1) :]
    found = keywords_of(words, image)
    if re.search(r"--(env|label)-file[= ]'?[^/']", found.get("run_args", "")):
        raise OptionsUnknown("its options name a file by a relative path", image)
    return found


def keywords_of(command: Sequence[str], image: str) -> Dict[str, str]:
    """Return the image, the options and the command in the command line that made a podman container."""
    words = list(command)
    for option in ("--name", "--restart"):
        if option in words:
            del words[words.index(option) : words.index(option) + 2]
    words = [word for word in words if not word.startswith(("--name=", "--restart=", "--replace"))]
    places = [at for at, word in enumerate(words) if f"/{_tagged(image)}".endswith(f"/{_tagged(word)}")]
    first = next((at for at, word in enumerate(words) if word in ("run", "create")), len(words)) + 1
    if len(places) != 1 or places[0] < first:
        raise OptionsUnknown("podman does not tell the container's options", image)
    found = {"run_args": words[first : places[0]], "command": words[places[0] + 1 :]}
    return {"image": image, **{key: shlex.join(each) for key, each in found.items() if each}}


def _tagged(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"

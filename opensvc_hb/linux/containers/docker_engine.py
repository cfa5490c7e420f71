"""Lists what a docker daemon runs, and has it start or stop something.

Every request has a time limit; all requests of one `query` share one deadline. Source: Docker Engine API.
"""

import json
import re
import signal
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any
from urllib.parse import quote

from opensvc_hb.linux.containers.docker_api import Conversation, EngineTimeout, parsing_docker_reply
from opensvc_hb.linux.readings import shared

QUERY_S = 10.0  # time limit of a whole query, because a status must take a bounded time
# The time limit of each request but a start, added to a stop's grace period, so that no failover hangs.
ACT_LIMIT_S = 60.0
_SIGNAL_AGE_MAX_S = 600.0  # a container that outlives its stop signal for so long has ignored that signal
CLEAN_EXIT_CODES = (0, 128 + signal.SIGTERM)
SHORT_ID_DIGITS = 12
BACKUP_SUFFIX = ".before"  # a replaced container is kept under this name, with its data outside of volumes
_NAMESPACE_MODES = {"net": "NetworkMode", "ipc": "IpcMode", "pid": "PidMode"}
_DEFAULT_HEALTH_RETRIES = 3
_DIGEST_PREFIX = "sha256:"
_ANONYMOUS_VOLUME = re.compile("[0-9a-f]{64}")  # the name of an anonymous volume


@dataclass(frozen=True)
class PublishedPort:
    """A port of the node that leads to a container."""

    protocol: str
    number: int
    address: str  # "" for all addresses


@dataclass(frozen=True)
class Attachment:
    """A container's place in a network."""

    network: str
    network_id: str  # "" until the container has run there
    mac: str = ""  # the MAC address and the addresses are empty unless the container runs
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True)
class Container:
    """A container as its daemon knows it."""

    id: str  # the full container id, 64 hexadecimal digits
    name: str  # the container's name, without the leading slash
    image_id: str  # the id of its image, without the prefix `sha256:`
    state: str  # created, running, paused, restarting, removing, exited or dead
    restart_policy: str = "no"
    exit_code: int = 0
    # seconds that a stop waits before it kills: negative for no limit, None for the daemon's default
    stop_grace_s: int | None = None
    labels: Mapping[str, str] = field(default_factory=dict)  # labels from the user and from `docker`
    # the container's anonymous volumes: {path in the container: volume name}
    anonymous_volumes: Mapping[str, str] = field(default_factory=dict)
    writable: Mapping[str, str] = field(default_factory=dict)  # writable mounts: {container path: node path}
    command: tuple[str, ...] = ()  # the arguments after the image, or the image's own
    stop_signal: str = "SIGTERM"
    finished_at: float = 0.0  # when the container last exited, by the wall clock
    started_at: float = 0.0
    mounts: Mapping[str, str] = field(default_factory=dict)  # {container path: volume or node path}
    engine: str = "docker"  # "docker" or "podman"; both describe a container in the same format
    image: str = ""  # the name of the image, as it was given
    ports: tuple[PublishedPort, ...] = ()  # empty unless it runs
    volume_paths: Mapping[str, str] = field(default_factory=dict)  # all volumes: {container path: node path}
    attachments: tuple[Attachment, ...] = ()
    pid: int = 0  # its first process; 0 unless it runs
    health: str = ""  # starting, healthy or unhealthy; "" without a verdict of a check, or unless it runs
    health_took_s: float = 0.0  # the duration of the last probe
    hosts: Mapping[str, str] = field(default_factory=dict)  # by kind, the container whose namespace it shares

    @property
    def short_id(self) -> str:
        return self.id[:SHORT_ID_DIGITS]

    @property
    def is_alive(self) -> bool:
        return self.state in ("running", "paused", "restarting", "removing")

    @property
    def stop_signal_number(self) -> int:
        """The number of the stop signal, which an image may write as 2, INT, SIGINT or SIGRTMIN+3."""
        if self.stop_signal.isdigit():
            return int(self.stop_signal)
        match = re.fullmatch(r"(?:SIG)?(\w+)([+-]\d+)?", self.stop_signal.upper())
        if match is None:
            return int(signal.SIGTERM)
        return signal.Signals.__members__.get(f"SIG{match[1]}", signal.SIGTERM) + int(match[2] or 0)

    @property
    def has_failed(self) -> bool:
        return not self.is_alive and (self.exit_code != 0 or self.state in ("dead", "created"))

    @property
    def may_have_been_stopped(self) -> bool:
        """Whether the exit code fits a clean stop: 0 or SIGTERM. SIGKILL may be for lack of memory."""
        return self.exit_code in CLEAN_EXIT_CODES


@dataclass(frozen=True)
class EngineEvent:
    """Something that has happened to a container."""

    action: str
    attributes: Mapping[str, str]  # the container's name and labels; also `signal` or `exitCode`


@dataclass(frozen=True)
class Image:
    """An image."""

    id: str
    tags: tuple[str, ...] = ()


@dataclass(frozen=True)
class Snapshot:
    """The containers and images that a daemon was asked for, at one moment."""

    containers: tuple[Container, ...] = ()
    images: Mapping[str, Image] = field(default_factory=dict)

    def find_container(self, name: str) -> Container | None:
        return next((container for container in self.containers if container.name == name), None)

    def find_image(self, image_name: str) -> Image | None:
        return self.images.get(image_name)


@dataclass(frozen=True)
class FullRecords:
    """All that a daemon knows of a container, in its own format; it tells the options of `docker run`."""

    container: Mapping[str, Any]
    image: Mapping[str, Any]
    daemon: Mapping[str, Any]


class Engine:
    """One docker daemon. Every request may raise the errors of `docker_api`."""

    def __init__(self, socket_path: str, look_limit_s: float = QUERY_S) -> None:
        self.socket_path = socket_path
        self._query_limit_s = look_limit_s

    @property
    def url(self) -> str:
        return f"unix://{self.socket_path}"

    def ping(self, limit_s: float | None = None) -> None:
        self._connect(self._query_limit_s if limit_s is None else limit_s)

    def query(self, *images: str, names: Collection[str] | None = None) -> Snapshot:
        """Return these images, and the containers with these `names`; by default all containers.

        A list of all images may take many seconds. The daemon describes no container while that starts.
        """
        api = self._connect(self._query_limit_s)
        with parsing_docker_reply():
            if names is None:
                keys = [row["Id"] for row in api.request("GET", "/containers/json?all=1") or ()]
            else:
                keys = [quote(name) for name in sorted(names)]
            answers = filter(None, (api.request("GET", f"/containers/{key}/json") for key in keys))
            # The daemon takes an unknown name for the beginning of an ID.
            containers = tuple(it for it in map(parse_entry, answers) if names is None or it.name in names)
            by_name = {name: api.request("GET", f"/images/{quote(name, '/:@')}/json") for name in set(images)}
            found_images = {name: _parse_image(image) for name, image in by_name.items() if image}
            return Snapshot(containers, found_images)

    def select(
        self, is_wanted: Callable[[str, Mapping[str, str]], bool], query: str = "all=1"
    ) -> list[Container]:
        """Return the containers that `is_wanted` chooses by name and labels, the youngest first."""
        session = self._connect(self._query_limit_s)
        with parsing_docker_reply():
            inspect_json = [
                session.request("GET", f"/containers/{container_row['Id']}/json")
                for container_row in session.request("GET", f"/containers/json?{query}") or ()
                if _is_chosen(container_row, is_wanted)
            ]
            return [parse_entry(entry) for entry in inspect_json if entry is not None]

    def states(self) -> dict[str, str]:
        """Return the state of each container by its ID; one request answers for all."""
        rows = self._connect(self._query_limit_s).request("GET", "/containers/json?all=1") or ()
        with parsing_docker_reply():
            return {row["Id"]: row["State"] for row in rows}

    def in_network_of(self, host: Container) -> list[Container]:
        """Return the running containers that have joined a container's network namespace."""
        modes = (f"container:{host.id}", f"container:{host.name}")
        rows = self._connect(self._query_limit_s).request("GET", "/containers/json") or ()
        with parsing_docker_reply():
            ids = [row["Id"] for row in rows if (row.get("HostConfig") or {}).get("NetworkMode") in modes]
        return list(filter(None, map(self.inspect, ids)))

    def with_health(self, is_wanted: Callable[[str, Mapping[str, str]], bool]) -> list[Container]:
        """Like `select`, among the running containers that docker calls healthy or unhealthy."""
        rows = _checked_containers(self.socket_path, self._query_limit_s)
        with parsing_docker_reply():
            ids = [row["Id"] for row in rows if _is_chosen(row, is_wanted)]
        return list(filter(None, map(self.inspect, ids)))

    def unhealthy(self) -> list[Container]:
        listed = self.select(lambda _name, _labels: True, _health_query("unhealthy"))
        return [container for container in listed if container.health == "unhealthy"]

    def networks_in_use(self) -> set[str]:
        names: set[str] = set()
        with parsing_docker_reply():
            for row in self._connect(self._query_limit_s).request("GET", "/containers/json") or ():
                names.update((row.get("NetworkSettings") or {}).get("Networks") or ())
        return names

    def bridge_addresses(self) -> dict[str, str]:
        names = {}
        with parsing_docker_reply():
            for row in self._connect(self._query_limit_s).request("GET", "/containers/json") or ():
                endpoint = ((row.get("NetworkSettings") or {}).get("Networks") or {}).get("bridge") or {}
                if endpoint.get("IPAddress"):
                    names[endpoint["IPAddress"]] = row["Names"][0].lstrip("/")
        return names

    def inspect(self, container_id: str) -> Container | None:
        session = self._connect(self._query_limit_s)
        inspect_json = session.request("GET", f"/containers/{container_id}/json")
        with parsing_docker_reply():
            return None if inspect_json is None else parse_entry(inspect_json)

    def image_id(self, name: str) -> str | None:
        image = self.query(name, names=()).find_image(name)
        return None if image is None else image.id

    def full_records(self, container: Container) -> FullRecords:
        session = self._connect(self._query_limit_s)
        return FullRecords(
            session.request("GET", f"/containers/{container.id}/json"),
            session.request("GET", f"/images/{container.image_id}/json"),
            session.request("GET", "/info"),
        )

    def data_root(self) -> str:
        with parsing_docker_reply():
            return str(self._connect(self._query_limit_s).request("GET", "/info")["DockerRootDir"])

    def volume_path(self, name: str) -> str:
        """Return the directory of a volume; "" if the volume does not exist."""
        volume = self._connect(self._query_limit_s).request("GET", f"/volumes/{quote(name)}")
        with parsing_docker_reply():
            return "" if volume is None else str(volume["Mountpoint"])

    def volumes_labelled(self, key: str, value: str) -> list[str]:
        listing = self._connect(self._query_limit_s).request("GET", "/volumes") or {}
        with parsing_docker_reply():
            volumes = listing.get("Volumes") or ()
            return sorted(it["Name"] for it in volumes if (it.get("Labels") or {}).get(key) == value)

    def create_volume(self, name: str) -> None:
        """Create a volume; one that exists stays as it is."""
        self._connect(ACT_LIMIT_S).request("POST", "/volumes/create", {"Name": name})

    def start(self, container_id: str, limit_s: float) -> None:
        self._connect(limit_s).request("POST", f"/containers/{container_id}/start")

    def restart(self, container_id: str, grace_s: int) -> None:
        self._connect(ACT_LIMIT_S + grace_s).request(
            "POST", f"/containers/{container_id}/restart?t={grace_s}"
        )

    def keeps_running(self, container_id: str, duration_s: float) -> bool:
        try:
            self._connect(duration_s).request("POST", f"/containers/{container_id}/wait")
        except EngineTimeout:
            return True
        return False

    def stop(self, container: Container, default_grace_s: int, grace_max_s: int | None = None) -> None:
        """Stop a container within its grace period, by default `default_grace_s`; unpause it first."""
        grace_s = default_grace_s if container.stop_grace_s is None else container.stop_grace_s
        query = ""
        if grace_max_s is not None and not 0 <= grace_s <= grace_max_s:
            grace_s = grace_max_s
            query = f"?t={grace_s}"
        answer_limit_s = ACT_LIMIT_S if grace_max_s is None else self._query_limit_s
        session = self._connect(None if grace_s < 0 else answer_limit_s + grace_s)
        if container.state == "paused":
            session.request("POST", f"/containers/{container.id}/unpause")
        session.request("POST", f"/containers/{container.id}/stop{query}")

    def resume(self, container: Container) -> None:
        self._connect(ACT_LIMIT_S).request("POST", f"/containers/{container.id}/unpause")

    def kill(self, container_id: str) -> None:
        self._connect(ACT_LIMIT_S).request("POST", f"/containers/{container_id}/kill")

    def send_stop_signal(self, container: Container) -> None:
        """Send a container its stop signal without waiting; unpause it first if necessary."""
        session = self._connect(ACT_LIMIT_S)
        if container.state == "paused":
            session.request("POST", f"/containers/{container.id}/unpause")
        session.request("POST", f"/containers/{container.id}/kill?signal={quote(container.stop_signal)}")

    def has_sent_stop_signal(self, container: Container) -> bool:
        """Tell whether the daemon's events show that somebody has just sent a container its stop signal."""
        since = max(container.started_at, time.time() - _SIGNAL_AGE_MAX_S)
        events = self.events(since, {"container": [container.id], "event": ["kill"]})
        return any(event.attributes.get("signal") == str(container.stop_signal_number) for event in events)

    def events(self, since: float, filters: Mapping[str, Sequence[str]]) -> list[EngineEvent]:
        """Return the events since a wall time, the oldest first. The daemon keeps only its last 256."""
        query = f"since={since:.9f}&until={time.time():.9f}&filters={quote(json.dumps(filters))}"
        events = self._connect(self._query_limit_s).request_lines(f"/events?{query}")
        with parsing_docker_reply():
            return [EngineEvent(event["Action"], event["Actor"]["Attributes"]) for event in events]

    def clear_restart_policy(self, container: Container) -> None:
        """Remove a container's restart policy, so that the daemon never starts it without the cluster."""
        if container.restart_policy != "no":
            session = self._connect(ACT_LIMIT_S)
            session.request("POST", f"/containers/{container.id}/update", {"RestartPolicy": {"Name": "no"}})

    def rename(self, container_id: str, name: str) -> None:
        self._connect(ACT_LIMIT_S).request("POST", f"/containers/{container_id}/rename?name={quote(name)}")

    def remove(self, container_id: str) -> None:
        """Remove a container that does not run; its volumes stay."""
        self._connect(ACT_LIMIT_S).request("DELETE", f"/containers/{container_id}")

    def _connect(self, limit_s: float | None) -> Conversation:
        return Conversation(self.socket_path, limit_s)


@shared
def _checked_containers(socket_path: str, limit_s: float) -> Sequence[Mapping[str, Any]]:
    query = _health_query("healthy", "unhealthy")
    return Conversation(socket_path, limit_s).request("GET", f"/containers/json?{query}") or ()


def _is_chosen(row: Mapping[str, Any], is_wanted: Callable[[str, Mapping[str, str]], bool]) -> bool:
    return any(is_wanted(name[1:], row.get("Labels") or {}) for name in row["Names"] or ())


def is_anonymous(volume: str) -> bool:
    """Tell whether the engine has chosen a volume's name."""
    return _ANONYMOUS_VOLUME.fullmatch(volume) is not None


def restart_warnings(container: Container) -> tuple[str, ...]:
    """Return why the node's daemon would start a container at a boot, with the remedy."""
    if container.restart_policy == "no":
        return ()
    engine = container.engine
    name = container.name
    remedy = f"{engine} update --restart=no {name}"
    if engine == "podman":
        remedy += f", or before podman 5.1: podman rm --force {name}"
    return (f"{engine} itself starts {name} again (--restart={container.restart_policy}): {remedy}",)


def parse_entry(container: Mapping[str, Any]) -> Container:
    state_json = container.get("State") or {}
    config = container.get("Config") or {}
    host_config = container.get("HostConfig") or {}
    restart_policy = (host_config.get("RestartPolicy") or {}).get("Name") or "no"
    mounts = {}
    writable = {}
    anonymous_volumes = {}
    volume_paths = {}
    for mount in container.get("Mounts") or ():
        destination = mount["Destination"]
        volume_name = mount.get("Name") or ""
        mounts[destination] = volume_name or mount.get("Source", "")
        if mount.get("RW"):
            writable[destination] = mount["Source"]
        if mount.get("Type") == "volume":
            volume_paths[destination] = mount.get("Source", "")
            if is_anonymous(volume_name):
                anonymous_volumes[destination] = volume_name
    hosts = {}
    for kind, key in _NAMESPACE_MODES.items():
        mode, _, reference = str(host_config.get(key)).partition(":")
        if mode == "container":
            hosts[kind] = reference
    network_json = container.get("NetworkSettings") or {}
    is_running = state_json.get("Status") == "running"
    health_json = state_json.get("Health") or {}
    last_probe = (health_json.get("Log") or [{}])[-1]
    return Container(
        id=str(container["Id"]),
        name=str(container.get("Name") or "").lstrip("/"),
        image_id=str(container.get("Image") or "").removeprefix(_DIGEST_PREFIX),
        state=str(state_json.get("Status") or "exited"),
        restart_policy=str(restart_policy),
        exit_code=int(state_json.get("ExitCode") or 0),
        stop_grace_s=config.get("StopTimeout"),
        labels=config.get("Labels") or {},
        anonymous_volumes=anonymous_volumes,
        writable=writable,
        command=tuple(config.get("Cmd") or ()),
        image=str(config.get("Image") or ""),
        stop_signal=str(config.get("StopSignal") or "SIGTERM"),
        finished_at=_parse_time(str(state_json.get("FinishedAt") or "")),
        started_at=_parse_time(str(state_json.get("StartedAt") or "")),
        mounts=mounts,
        ports=_parse_ports(network_json) if state_json.get("Running") else (),
        volume_paths=volume_paths,
        pid=int(state_json.get("Pid") or 0),
        attachments=tuple(
            _parse_attachment(*entry) for entry in (network_json.get("Networks") or {}).items()
        ),
        health=_parse_health(health_json, config.get("Healthcheck") or {}) if is_running else "",
        health_took_s=_parse_time(last_probe.get("End", "")) - _parse_time(last_probe.get("Start", "")),
        hosts=hosts,
    )


def _parse_health(health: Mapping[str, Any], check: Mapping[str, Any]) -> str:
    """After a pause, as in `docker commit`, docker says "unhealthy" although no probe has failed."""
    status = str(health.get("Status") or "")
    has_failed = (health.get("FailingStreak") or 0) >= (check.get("Retries") or _DEFAULT_HEALTH_RETRIES)
    return "" if status == "unhealthy" and not has_failed else status


def _health_query(*statuses: str) -> str:
    return "filters=" + quote(json.dumps({"health": statuses, "status": ["running"]}))


def _parse_attachment(network: str, endpoint: Mapping[str, Any]) -> Attachment:
    addresses = filter(None, (endpoint.get("IPAddress"), endpoint.get("GlobalIPv6Address")))
    return Attachment(
        network, endpoint.get("NetworkID") or "", endpoint.get("MacAddress") or "", (*addresses,)
    )


def _parse_ports(network: Mapping[str, Any]) -> tuple[PublishedPort, ...]:
    ports = []
    for inner_port, bindings in (network.get("Ports") or {}).items():
        protocol = inner_port.partition("/")[2] or "tcp"
        for binding in bindings or ():
            if str(binding.get("HostPort")).isdigit():
                ports.append(PublishedPort(protocol, int(binding["HostPort"]), binding.get("HostIp") or ""))
    return tuple(ports)


def _parse_time(time_text: str) -> float:
    """Convert a time of RFC 3339 to seconds since 1970; 0 for none, which docker writes as the year 1."""
    is_time = re.fullmatch(r"2.{18}(\.\d+)?(Z|[+-].{5})", time_text)
    return datetime.fromisoformat(time_text).timestamp() if is_time else 0.0


def _parse_image(details: Mapping[str, Any]) -> Image:
    return Image(str(details["Id"]).removeprefix(_DIGEST_PREFIX), tuple(details.get("RepoTags") or ()))

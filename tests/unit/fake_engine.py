"""A docker daemon for tests: the few requests of the Engine API that the driver makes, on a socket.

It has containers with a state, and changes them on request; the shapes of its answers are those
of a daemon of version 20.10. Nothing runs in its containers.
"""

import contextlib
import json
import re
import shutil
import socket
import socketserver
import tempfile
import threading
from http.server import BaseHTTPRequestHandler
from ipaddress import ip_network
from pathlib import Path
from urllib.parse import parse_qs

API_VERSION = "1.41"


def image_id(number):
    """The id of a made-up image, 64 digits."""
    return f"{number:02x}" * 32


def volume_path(name):
    return f"/var/lib/docker/volumes/{name}/_data"


def volume_mount(name, target):
    """A volume, as the daemon lists it among a container's mounts."""
    return {"Type": "volume", "Name": name, "Source": volume_path(name), "Destination": target, "RW": True}


def compose_variables(**values):
    """What `compose config` prints for the file `variables.yaml`."""
    names = ("files", "host", "profiles", "project", "separator")
    labels = "".join(f"      {name}: <{values.get(name, '')}>\n" for name in names)
    return f"services:\n  variables:\n    image: none\n    labels:\n{labels}"


class FakeContainer:
    """A container: what it is, and what will become of it.

    Args:
        ends_at_once: a start of it has an exit code instead of a life.
        ends_soon: the same, but it is seen running before.
        survives_stop: a stop leaves it running, as no daemon should.
        stop_timeout, labels, mounts, command: as its daemon tells them.
    """

    def __init__(
        self,
        name,
        number,
        image=1,
        state="running",
        policy="no",
        ends_at_once=None,
        ends_soon=None,
        survives_stop=False,
        stop_timeout=None,
        labels=None,
        mounts=(),
        command=None,
    ):
        self.name = name
        self.id = f"{number:x}" * 12 + "0" * 52
        self.image_digits = image_id(image)
        self.state = state
        self.policy = policy
        self.ends_at_once = ends_at_once
        self.ends_soon = ends_soon
        self.survives_stop = survives_stop
        self.stop_timeout = stop_timeout
        self.labels = labels
        self.mounts = mounts
        self.command = command
        self.exit_code = 0
        self.started_at = self.finished_at = "0001-01-01T00:00:00Z"
        self.stop_signal = None
        self.signals = []
        self.health = None
        self.failing_streak = 3
        self.pid = 0
        self.network_mode = "bridge"
        self.networks = {}  # the endpoints, by the network's name
        self.earlier_signal = None  # the number of a signal that the daemon's events show

    def summary(self):
        networks = {"Networks": self.networks}
        names = {"Id": self.id, "Names": [f"/{self.name}"], "Labels": self.labels}
        return {**names, "NetworkSettings": networks, "HostConfig": {"NetworkMode": self.network_mode}}

    def inspected(self):
        return {
            "Id": self.id,
            "Name": f"/{self.name}",
            "Image": f"sha256:{self.image_digits}",
            "State": {
                "Status": self.state,
                "ExitCode": self.exit_code,
                "FinishedAt": self.finished_at,
                "StartedAt": self.started_at,
                "Health": self.health and {"Status": self.health, "FailingStreak": self.failing_streak},
                "Pid": self.pid,
            },
            "Config": {
                "StopTimeout": self.stop_timeout,
                "Labels": self.labels,
                "Cmd": self.command,
                "StopSignal": self.stop_signal,
            },
            "Mounts": list(self.mounts),
            "NetworkSettings": {"Networks": self.networks},
            "HostConfig": {
                "RestartPolicy": {"Name": self.policy, "MaximumRetryCount": 0},
                "NetworkMode": self.network_mode,
            },
        }


class FakeEngine:
    """The daemon; `requests` is what it was asked, `METHOD path`, but for pings.

    Args:
        path: of its socket.
    """

    def __init__(self, path: Path, containers=(), images=(("opensvc/busybox:date",),)) -> None:
        self.path = path
        self.containers = list(containers)
        self.images = list(images)
        self.image_ids = [image_id(place) for place in range(1, len(self.images) + 1)]
        self.networks = []
        self.volumes = set()
        self.requests = []
        self.events = []
        self.held_queries = 0
        """So many queries for containers are never answered, as while the daemon is busy with containers."""
        self._ended = threading.Event()
        path.parent.mkdir(parents=True, exist_ok=True)
        engine = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, *_):
                return

            def address_string(self):
                return "unix"

            def do_GET(self):
                engine.answer(self, "GET")

            def do_POST(self):
                engine.request_body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
                engine.answer(self, "POST")

            def do_DELETE(self):
                engine.answer(self, "DELETE")

        class Server(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
            daemon_threads = True

        self.server = Server(str(path), Handler)
        self.thread = threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True)
        self.thread.start()

    def close(self):
        self._ended.set()
        self.server.shutdown()
        self.server.server_close()
        self.thread.join()
        self.path.unlink(missing_ok=True)

    def named(self, name):
        return next(container for container in self.containers if container.name == name)

    def end(self, name, exit_code, is_ordered=False):
        """Let a container exit, with the events of `docker stop` or of any other end."""
        container = self.named(name)
        container.state = "exited"
        container.exit_code = exit_code
        attributes = {**(container.labels or {}), "name": name, "exitCode": str(exit_code)}
        for action in ("die", "stop") if is_ordered else ("die",):
            self.events.append({"Action": action, "Actor": {"Attributes": attributes}})

    def answer(self, handler, method):
        path = re.sub(r"^/v[0-9.]+", "", handler.path)
        if path != "/_ping":
            self.requests.append(f"{method} {path}")
        if method == "GET" and path.startswith("/containers/") and self.held_queries > 0:
            self.held_queries -= 1
            self._ended.wait()
            handler.close_connection = True
            return
        status, body = self.reply(method, path)
        data = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        if self._ended.is_set():
            handler.close_connection = True
            return
        handler.send_response(status)
        handler.send_header("Api-Version", API_VERSION)
        handler.send_header("Content-Type", "application/json")
        handler.send_header("Content-Length", str(len(data)))
        handler.end_headers()
        handler.wfile.write(data)

    def reply(self, method, path):
        """Return (status, document or None)."""
        path, _, query = path.partition("?")
        if path == "/_ping":
            return 200, "OK"
        if path == "/containers/json":
            listed = [it for it in self.containers if "all=1" in query or it.state == "running"]
            healths = json.loads(parse_qs(query).get("filters", ["{}"])[0]).get("health")
            return 200, [it.summary() for it in listed if healths is None or it.health in healths]
        if path == "/info":
            return 200, {"DockerRootDir": str(self.path.parent)}
        if path == "/events":
            filters = json.loads(parse_qs(query)["filters"][0])
            if "container" not in filters:
                return 200, "\n".join(map(json.dumps, self.events)).encode()
            (number,) = (each.earlier_signal for each in self.containers if [each.id] == filters["container"])
            return 200, number and {"Action": "kill", "Actor": {"Attributes": {"signal": str(number)}}}
        if path.startswith("/images/"):
            return self.image(path[len("/images/") : -len("/json")])
        if path.startswith("/networks"):
            return self.network_reply(method, path.rpartition("/")[2])
        if path.startswith("/volumes/"):
            return self.volume_reply(path.rpartition("/")[2])
        verbs = "json|start|restart|stop|kill|unpause|wait|rename|update"
        wanted = re.match(rf"/containers/([^/]+)(?:/({verbs}))?$", path)
        found = [c for c in self.containers if wanted and wanted.group(1) in (c.id, c.name)]
        if not found:
            return 404, {"message": f"No such container: {path}"}
        verb = wanted.group(2)
        if verb == "json":
            return 200, found[0].inspected()
        if verb == "wait":
            return self.wait(found[0])
        if verb == "rename":
            found[0].name = query.partition("=")[2]
        elif verb == "update":
            found[0].policy = json.loads(self.request_body)["RestartPolicy"]["Name"]
        elif verb == "kill" and query:
            found[0].signals += parse_qs(query)["signal"]
            self.act(found[0], verb)
        elif verb is None:
            self.containers.remove(found[0])
        else:
            self.act(found[0], verb)
        return 204, None

    def add_network(self, name, subnet, driver="bridge", **more):
        ranges = {"Driver": "default", "Config": [{"Subnet": subnet}]}
        self.networks.append({"Id": f"id-{name}", "Name": name, "Driver": driver, "IPAM": ranges, **more})

    def subnets(self):
        return {network["Name"]: network["IPAM"]["Config"][0]["Subnet"] for network in self.networks}

    def network_reply(self, method, name):
        if method == "GET":
            return 200, self.networks
        if method == "DELETE":
            if any(name in each.networks and each.state == "running" for each in self.containers):
                return 403, {"message": f"network {name} has active endpoints"}
            self.networks = [network for network in self.networks if network["Name"] != name]
            return 204, None
        network = json.loads(self.request_body)
        taken = [ip_network(subnet) for subnet in self.subnets().values()]
        pool = (ip_network(f"172.{number}.0.0/16") for number in range(18, 32))
        free = next(subnet for subnet in pool if not any(map(subnet.overlaps, taken)))
        network["IPAM"]["Config"] = network["IPAM"]["Config"] or [{"Subnet": str(free)}]
        if network["Name"] in self.subnets():
            return 409, {"message": f"network with name {network['Name']} already exists"}
        if any(map(ip_network(network["IPAM"]["Config"][0]["Subnet"]).overlaps, taken)):
            return 403, {"message": "Pool overlaps with other one on this address space"}
        self.networks.append({"Id": f"new-{network['Name']}", **network})
        return 201, {"Id": f"new-{network['Name']}"}

    def volume_reply(self, name):
        if name == "create":
            self.volumes.add(json.loads(self.request_body)["Name"])
            return 201, {}
        if name in self.volumes:
            return 200, {"Mountpoint": volume_path(name)}
        return 404, {"message": "no such volume"}

    def image(self, name):
        for digits, tags in zip(self.image_ids, self.images):
            if name in tags or f"{name}:latest" in tags or digits.startswith(name.removeprefix("sha256:")):
                return 200, {"Id": f"sha256:{digits}", "RepoTags": list(tags)}
        return 404, {"message": f"No such image: {name}"}

    def wait(self, container):
        """Answer when the container has ended."""
        if container.ends_soon is not None:
            container.state, container.exit_code = "exited", container.ends_soon
        if container.state == "running":
            self._ended.wait()
        return 200, {"StatusCode": container.exit_code}

    @staticmethod
    def act(container, verb):
        if verb in ("start", "restart", "unpause"):
            container.state = "running" if container.ends_at_once is None else "exited"
            container.exit_code = container.ends_at_once or 0
        elif verb == "kill" or not container.survives_stop:
            container.state = "exited"


class InstantTime:
    """A clock for `module` on which a sleep takes no time; `on_sleep` is called after each."""

    def __init__(self, monkeypatch, module):
        self.now = 0.0
        self.on_sleep = lambda: None
        monkeypatch.setattr(module, "time", self)
        monkeypatch.setattr(module, "boottime", lambda: self.now)

    def sleep(self, seconds):
        self.now += seconds
        self.on_sleep()


class SilentEngine:
    """Something that listens on the socket and answers nothing."""

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self.path = path
        self.server = socket.socket(socket.AF_UNIX)
        self.server.bind(str(path))
        self.server.listen()

    def close(self):
        """Stop listening; returns how many have asked."""
        asked = 0
        self.server.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                self.server.accept()[0].close()
                asked += 1
        self.server.close()
        self.path.unlink(missing_ok=True)
        return asked


@contextlib.contextmanager
def short_directory():
    """A directory whose path leaves room for a socket's, which pytest's own may not."""
    path = Path(tempfile.mkdtemp(prefix="de-", dir="/tmp"))
    try:
        yield path
    finally:
        shutil.rmtree(path)

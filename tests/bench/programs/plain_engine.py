"""Docker without cluster software: `plain_engine.py DATA ADDRESS VERB...`. Runs on a node of the lab.

The verbs are `wait` (for the end of standard input), `engine` (start the engine), `start` (the container
`web`), `status` (fail unless it runs) and `stop` (the container, then the engine). The program starts
containerd next to dockerd, and uses neither docker's client nor a long pause, so its times are docker's own.
"""

import http.client
import os
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

RUN = Path("/run/plain-engine")
SOCKET = f"{RUN}/docker.sock"
BRIDGE = "plain0"
RETRY_S = 0.005
CONTAINERD = """\
version = 2
root = "{data}/containerd/daemon"
state = "{run}/containerd"
disabled_plugins = ["io.containerd.grpc.v1.cri",
    "io.containerd.cri.v1.images", "io.containerd.cri.v1.runtime"]
[grpc]
address = "{run}/containerd.sock"
"""


def request(method, path):
    """Send a request to the engine; raises OSError if the engine does not listen."""
    connection = http.client.HTTPConnection("localhost")
    with socket.socket(socket.AF_UNIX) as connection.sock:
        connection.sock.connect(SOCKET)
        connection.request(method, path)
        response = connection.getresponse()
        if response.status >= 400:
            sys.exit(f"{method} {path}: {response.read().decode()}")


def start_engine(data, address):
    """Start containerd and dockerd; return when dockerd answers."""
    RUN.mkdir(exist_ok=True)
    (RUN / "containerd.toml").write_text(CONTAINERD.format(data=data, run=RUN))
    dockerd = ["dockerd", "-H", f"unix://{SOCKET}", "--data-root", data, "--exec-root", f"{RUN}/docker"]
    dockerd += ["--containerd", f"{RUN}/containerd.sock", "--bridge", BRIDGE, "--ip", address]
    for argv in (["containerd", "--config", f"{RUN}/containerd.toml"], [*dockerd, "-p", f"{RUN}/docker.pid"]):
        with (RUN / f"{argv[0]}.log").open("ab") as log:
            process = subprocess.Popen(argv, stdout=log, stderr=log, start_new_session=True)
        (RUN / f"{argv[0]}.pid").write_text(str(process.pid))
    while process.poll() is None:
        try:
            return request("GET", "/_ping")
        except OSError:
            time.sleep(RETRY_S)
    sys.exit((RUN / "dockerd.log").read_text())


def stop():
    """Stop the container, dockerd and containerd; return when all have ended."""
    request("POST", "/containers/web/stop")
    for name in ("dockerd", "containerd"):
        pidfd = os.pidfd_open(int((RUN / f"{name}.pid").read_text()))
        signal.pidfd_send_signal(pidfd, signal.SIGTERM)
        select.select([pidfd], [], [])


def main(data, address, *verbs):
    """Carry out the verbs in their order."""
    actions = {
        "wait": sys.stdin.read,
        "engine": lambda: start_engine(data, address),
        "start": lambda: request("POST", "/containers/web/start"),
        "status": lambda: request("GET", "/containers/web/top"),
        "stop": stop,
    }
    for verb in verbs:
        actions[verb]()


if __name__ == "__main__":
    main(*sys.argv[1:])

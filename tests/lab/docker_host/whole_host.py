"""Two nodes whose docker moves as a whole, the stacks in /opt/stacks, and what a client expects of them."""

import json
import re
import time
from collections.abc import Mapping
from datetime import datetime
from typing import NamedTuple

from tests.documented import excerpt
from tests.lab.docker_host.registry import HOST, Registry
from tests.lab.rack import Server
from tests.lab.server_site import Site
from tests.lab.stacks.stack_files import EDGE, server
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, SERVICE, StackHost
from tests.waiting import poll

STACKS_DIR = "/opt/stacks"
DISK = "/dev/disk/by-id/scsi-data"
SOCKET = "/var/run/docker.sock:/var/run/docker.sock"
SETTINGS = {"insecure-registries": [HOST], "default-address-pools": [{"base": "172.20.0.0/16", "size": 24}]}
FINDING_LIMIT_S = 60.0
STACK_COUNT = 30


def recipe_line(beginning: str) -> str:
    """Return the first command of the manual's recipe that begins in this way."""
    page = excerpt("3-run/docker.md#make-a-docker-host-highly-available")
    return re.search(rf"(?m)^    n1# ({re.escape(beginning)}.*)", page)[1]


def app(
    name: str, folders: str = "", behind: str = "", image: str = "app", **more: object
) -> dict[str, object]:
    settings = {"image": f"{HOST}/{image}", "pull_policy": "missing", "restart": "unless-stopped", **more}
    return server(name, folders, behind, **settings)


def web_stack(name: str, **more: object) -> dict[str, object]:
    """Return an application behind the proxy, with its files beside its compose file."""
    settings = {"networks": ["edge"], "volumes": ["./files:/files"], **more}
    return {"services": {name: app(name, "/files", **settings)}, "networks": EDGE}


def database_stack(name: str, image: str = "app") -> dict[str, object]:
    stack = web_stack(name, behind="db", image=image, networks=["default", "edge"])
    stack["services"]["db"] = app(f"{name}-db", "/var/lib/db", volumes=["db:/var/lib/db"])
    return {**stack, "volumes": {"db": {}}}


PROXY = {
    "services": {
        "proxy": app(
            "proxy",
            "/certificates",
            ports=["80:80"],
            networks=["edge"],
            volumes=["./certificates:/certificates", f"{SOCKET}:ro"],
        )
    },
    "networks": {"edge": {"name": "edge"}},
}


class StartTimes(NamedTuple):
    """The seconds until the last container runs."""

    takeover_s: float  # from its decision on
    plain_start_s: float  # of docker after a clean stop, on the same disk


class WholeHost(StackHost):
    """The site, and the node that should run docker."""

    def __init__(self, site: Site) -> None:
        super().__init__(site)
        self.registry = Registry(site.client)
        self.active, self.spare = site.nodes
        self.releases: dict[str, int] = {}  # the release that each host should answer with

    def set_up_with_proxy(self, setup_options: str = "") -> None:
        self.n1.run(f"hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb {setup_options}", LIMIT_S)
        self.set_daemon_json(self.n1)
        self.n1.run("systemctl restart docker", LIMIT_S)
        self.registry.publish("app", 1)
        self.up("proxy", PROXY, {})

    def deploy_many_stacks(self) -> None:
        """Each third stack has a database and a network of its own."""
        count = len(self.active.run("docker compose ls --quiet").split())
        for number in range(count, STACK_COUNT):
            name = f"app{number}"
            self.up(name, (web_stack if number % 3 else database_stack)(name), {name: [f"{name}:/files"]})
        self.store("of-many")

    def write(self, name: str, stack: object) -> None:
        """Replace a compose file by a new one, as an editor or git does."""
        folder = f"{STACKS_DIR}/{name}"
        self.active.run(
            f"mkdir -p {folder}; cd {folder}; echo '{json.dumps(stack)}' >new; sync new; mv new compose.yaml"
        )

    def compose(self, name: str, words: str = "up --detach") -> None:
        self.active.run(f"cd {STACKS_DIR}/{name}; docker compose --progress quiet {words}", LIMIT_S)

    def up(self, name: str, stack: object, folders: Mapping[str, list[str]]) -> None:
        self.write(name, stack)
        self.compose(name)
        self.expect_folders(folders)

    def down(self, name: str) -> None:
        self.compose(name, "down")
        self.folders.pop(name, None)
        self.releases.pop(name, None)

    def expect_folders(self, folders: Mapping[str, list[str]]) -> None:
        self.folders.update(folders)
        self.words.update({host: [] for host in folders})

    def set_daemon_json(self, node: Server, **more: object) -> None:
        node.system.write({"etc/docker/daemon.json": json.dumps({**SETTINGS, **more})})

    def missing_words(self) -> str:
        for host, release in self.releases.items():
            answer = self.ask(host)
            if not re.search(rf"(?m)^{host}:\S+ release={release}\b", answer):
                return f"{host} should have the release {release}, and answers: {answer}"
        return super().missing_words()

    def expect_data(self) -> None:
        self.expect_data_on(self.active)

    def wait_for_move(self) -> None:
        """Calls of `hbmgr` would slow the start down, so systemd is asked until docker is up."""
        self.active, self.spare = self.spare, self.active
        assert poll(
            lambda: self.active.status("systemctl is-active docker") == "active", LIMIT_S, pause_s=2.0
        )
        self.active.wait_state(SERVICE, "STARTED", LIMIT_S)

    def expect_move(self) -> None:
        self.wait_for_move()
        self.expect_data()

    def expect_nothing_on(self, node: Server) -> None:
        assert not node.status("pgrep --list-name 'dockerd|containerd|docker-proxy|httpd'")
        assert not re.search(rf"/var/lib/docker|{SERVICE}-disk", node.status("cat /proc/1/mountinfo"))
        assert not node.run("find /var/lib -maxdepth 2 -path '*/docker/*' -o -path '*/containerd/*'")

    def expect_finding(self, *texts: str) -> str:
        """Return the status, once it has all these texts."""

        def status() -> str:
            return " ".join(self.active.status("hbmgr status --all").split())

        began_at = time.monotonic()
        assert poll(lambda: all(text in status() for text in texts), FINDING_LIMIT_S, pause_s=2.0), status()
        print(f"found after {time.monotonic() - began_at:.0f} s: {status()}")
        self.active.run("! hbmgr health")
        return status()

    def take_over_after_power_cut(self) -> None:
        """Cut the power of the active node, wait for the other one, and boot the first again."""
        self.active.kill()
        self.wait_for_move()
        self.spare.power_on()
        self.expect_nothing_on(self.spare)

    def isolate(self) -> None:
        """The other node takes the address only when the isolated one runs nothing, and without its reset."""
        isolated = self.active
        earlier_resets = isolated.resets()
        isolated.set_isolated(True)
        assert poll(lambda: ADDRESS in self.spare.status("ip address"), LIMIT_S, pause_s=0.2)
        self.expect_nothing_on(isolated)
        print(isolated.status("tail -n 5 /var/log/opensvc/guardian.log /var/log/opensvc/stacks.log"))
        assert isolated.resets() == earlier_resets
        self.expect_move()
        isolated.set_isolated(False)
        self.expect_green()

    def switch(self) -> None:
        self.active.run(f"hbmgr switch {SERVICE}", LIMIT_S)
        self.expect_move()
        self.expect_nothing_on(self.spare)

    def time_isolation(self) -> StartTimes:
        self.isolate()
        return self._compare_with_plain_start()

    def time_power_cut(self) -> StartTimes:
        self.active.run(f"sync --file-system {STACKS_DIR}")
        self.active.kill()
        self.expect_move()
        self.spare.power_on()
        self.expect_nothing_on(self.spare)
        self.expect_green()
        return self._compare_with_plain_start()

    def _compare_with_plain_start(self) -> StartTimes:
        decision = rf"(\S+ \S+) \+00:00 {self.active.name} {SERVICE}: \w+ -> STARTING"
        decided_at = re.findall(decision, self.active.status("TZ=UTC hbmgr events", LIMIT_S))[-1]
        takeover_s = self._last_start() - datetime.fromisoformat(f"{decided_at}+00:00").timestamp()
        names = self.active.status("docker ps --format '{{.Names}}'", LIMIT_S).split()
        self.active.run(f"hbmgr hold {SERVICE}; systemctl stop docker.socket docker containerd", LIMIT_S)
        began_at = time.time()
        self.active.run(f"systemctl start docker; docker start {' '.join(names)} >/dev/null", LIMIT_S)
        plain_start_s = self._last_start() - began_at
        self.active.run(f"hbmgr on {SERVICE}", LIMIT_S)
        self.expect_data()
        self.expect_green()
        return StartTimes(takeover_s, plain_start_s)

    def _last_start(self) -> float:
        last_start = max(line.split()[1] for line in self.start_times(self.active))
        return datetime.fromisoformat(f"{last_start[:19]}+00:00").timestamp() + float(f"0{last_start[19:-1]}")

"""Two nodes with docker, of which n1 runs compose stacks, and a client that stores words in them."""

from collections.abc import Callable, Mapping

from tests.lab.rack import Server
from tests.lab.server_site import Site
from tests.lab.stacks.stack_files import PREPARE_IMAGES, PROGRAMS, stack_files
from tests.lab.watch import Parts
from tests.waiting import poll

PACKAGES = "iptables docker.io docker-cli docker-compose busybox-static"
SERVICE = "stacks"
ADDRESS = "192.0.2.10"
LIMIT_S = 600.0


def docker_site() -> Site:
    return Site("docker-host", PACKAGES)


def wait_until_none(problem: Callable[[], str]) -> None:
    assert poll(lambda: not problem(), LIMIT_S, pause_s=1.0), problem()


# Only a group that has vanished counts as empty.
CONTAINER_PIDS = """
cd /sys/fs/cgroup/system.slice || exit
for group in docker-*.scope; do cat "$group/cgroup.procs" 2>/dev/null || test ! -e "$group" || exit; done
"""


class StackHost:
    """The nodes of a site, and what its client has stored."""

    def __init__(self, site: Site) -> None:
        self.client = site.client
        self.n1, self.n2 = site.nodes
        self.watch = site.watch
        self.watch.lost_writes = self._lost_words
        self.address = site.address_on(1)  # where the client finds the stacks
        self.folders: dict[str, list[str]] = {}  # the folders in the answer of each host behind the proxy
        self.words: dict[str, list[str]] = {}  # the words that each host has acknowledged

    def set_up(self) -> None:
        self.n1.run("hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb", LIMIT_S)
        self.n1.system.write(PROGRAMS)
        self.n1.run(PREPARE_IMAGES, LIMIT_S)

    def deploy(self, node: Server, stacks: Mapping[str, object], folders: Mapping[str, list[str]]) -> None:
        node.system.write(stack_files(stacks))
        for name in stacks:
            node.run(f"cd /opt/{name}; docker compose --progress quiet up --detach", LIMIT_S)
        self.folders.update(folders)
        self.words.update({host: [] for host in folders})

    def find_stacks_in_service(self) -> None:
        """Note that the cluster has the stacks now."""
        self.address = ADDRESS
        self.watch.add(Parts(SERVICE, ADDRESS, units=("docker-*.scope",)))

    def ask(self, host: str, word: str = "", port: int = 80) -> str:
        url = f"http://{self.address}:{port}/cgi-bin/rows/{host}?{word}"
        return self.client.status(f"curl --silent --connect-timeout 2 --max-time 30 '{url}'")

    def missing_words(self) -> str:
        for host, folders in self.folders.items():
            answer = self.ask(host)
            rows = {line.split()[0]: line.split()[2:] for line in answer.splitlines() if line.strip()}
            for folder in ("proxy:/certificates", *folders):
                if folder not in rows or not set(self.words[host]) <= set(rows[folder]):
                    return f"{folder} has acknowledged {self.words[host]}, and {host} answers: {answer}"
        return ""

    def _lost_words(self) -> str:
        """The containers may still be starting."""
        return "" if poll(lambda: not self.missing_words(), LIMIT_S, pause_s=1.0) else self.missing_words()

    def store(self, word: str) -> None:
        for host in self.folders:
            self.ask(host, word)
            self.words[host].append(word)
        assert not self.missing_words()

    def expect_data_on(self, node: Server) -> None:
        node.wait_state(SERVICE, "STARTED", LIMIT_S)
        wait_until_none(self.missing_words)

    def container_pids(self, node: Server) -> list[str]:
        """Ask the kernel: docker lists a killed container until it has cleaned up, for a second or more."""
        return node.run(CONTAINER_PIDS).split()

    def expect_nothing_on(self, node: Server) -> None:
        assert self.container_pids(node) == []
        assert f"/srv/{SERVICE}-disk" not in node.status("cat /proc/1/mountinfo")
        wait_until_none(lambda: node.run("docker ps --quiet"))

    def expect_green(self) -> None:
        """No command has the nodes compared: they must find that out by themselves."""

        def complaint(node: Server) -> str:
            return f"{node.name}: {node.status('hbmgr status')}" if node.shell("hbmgr health").status else ""

        wait_until_none(lambda: complaint(self.n1) or complaint(self.n2))

    def expect_protected(self) -> None:
        """Have the nodes compare themselves now; then neither may have a finding."""
        print(self.n1.status("hbmgr check 2>&1", LIMIT_S))
        self.expect_green()

    def start_times(self, node: Server) -> set[str]:
        """Return a line for each running container, which changes if the container is restarted."""
        return set(
            node.run("docker inspect --format '{{.Name}} {{.State.StartedAt}}' $(docker ps -q)").splitlines()
        )

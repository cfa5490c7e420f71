"""What the events of a week can do with any site, and what the judge can see there.

`Week` is the site of containers. `KernelWeek` is one of the README's clusters, on kernels of their own.
"""

import contextlib
import enum
import itertools
import shlex
import subprocess
from abc import abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from tests.lab.watch import Watch, now_s
from tests.lab.week.reports import Message
from tests.nodes import ClusterNode, LabError, on_each
from tests.waiting import poll

LIMIT_S = 240.0
WAKING_LIMIT_S = 45.0  # for a node that wakes after its takeover, to be reset or to stop
GAP_MAX_S = 2.5  # between two answers of a server that serves steadily
ADD_SUDO_USER = """
id admin || useradd --create-home admin
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin; sync
"""


class Trait(enum.Flag):
    """What a site has. It plays each event for which it has all that is needed."""

    NONE = 0
    PLAIN_SERVER = enum.auto()  # with PostgreSQL, nginx and PHP, which the cluster has too
    KERNELS = enum.auto()
    DATA_DISK = enum.auto()  # shared or replicated, with PostgreSQL on it
    NAS = enum.auto()
    WITNESS = enum.auto()
    OWN_DATA = enum.auto()  # each node has a replica or a copy


class Answer(NamedTuple):
    number: int
    at: float


def type_on(nodes: Iterable[ClusterNode], script: str) -> None:
    on_each(nodes, lambda node: print(node.shell(script, LIMIT_S).check()))


def as_sudo_user(line: str) -> str:
    """Return the script by which the user of `ADD_SUDO_USER` types a line, without rights of root."""
    return f"runuser --login admin --command {shlex.quote(line)}"


class BaseWeek(contextlib.ExitStack):
    """A cluster of two nodes, a third machine, and clients."""

    traits: Trait
    services: tuple[str, ...]  # the first one stores what its client writes
    units: tuple[str, ...]  # the first one belongs to the first service
    timeout_s: float  # as `setup` has chosen it
    local_folder: str  # on the disk that has a node's logs and the cluster's state
    nodes: Sequence[ClusterNode]  # all three machines
    active: ClusterNode
    spare: ClusterNode
    watch: Watch
    _log: Path  # the output of week_clients.py
    _outage_ends: tuple[float, ...] = ()

    # -- what each site does in its own way -------------------------------------------------------

    @abstractmethod
    def address(self, service: str) -> str: ...

    @abstractmethod
    def stored_rows(self) -> set[int]: ...

    @abstractmethod
    def take_resets(self) -> list[str]:
        """Return a text for each reset since the last call."""

    @abstractmethod
    def power_on(self, node: ClusterNode) -> None:
        """Return when the node has booted."""

    @abstractmethod
    def shut_down(self, node: ClusterNode) -> None: ...

    @abstractmethod
    def pause(self, node: ClusterNode, seconds: float) -> None: ...

    @abstractmethod
    def pause_beyond_takeover(self) -> None:
        """Pause the active node for longer than the timeout; return when it has given its services up."""

    @abstractmethod
    def set_cable(self, node: ClusterNode, is_connected: bool) -> None: ...

    @abstractmethod
    def set_lease_storage(self, is_connected: bool) -> None:
        """Take the heartbeat disk or the witness from both nodes, or give it back."""

    @abstractmethod
    def set_data_disk(self, is_connected: bool) -> None:
        """Take the first service's disk from the active node, or give it back."""

    @abstractmethod
    def set_udp(self, is_connected: bool) -> None:
        """Have both nodes' firewalls drop all UDP, or pass it again."""

    def damage(self) -> list[str]:
        """Return what is wrong with the data disk. Only a site with kernels of its own examines it."""
        return []

    def unequal_blocks(self) -> list[int]:
        """Return the numbers of the blocks in which the two replicas differ, if the site has replicas."""
        return []

    def take_foreign_changes(self) -> list[str]:
        """Return the running service's files that no client and no typed command has changed."""
        return []

    def take_differences(self) -> list[str]:
        """Return where the same commands have had other results than on the plain server."""
        return []

    def with_answers(self, finding: str, line: str) -> str:
        """Return a command of the status, with the options that stand for a person's answers to it."""
        return line

    def typing(self) -> contextlib.AbstractContextManager:
        """Return the context in which a person types a command of the status."""
        return contextlib.nullcontext()

    def take_messages(self, is_news_expected: bool) -> list[Message] | None:
        """Return the cluster's messages since the last call; None if the site has no chat."""
        return None

    # -- the clients ------------------------------------------------------------------------------

    @property
    def clients(self) -> list[str]:
        return list(self.services)

    def answers(self, client: str) -> list[Answer]:
        rows = (line.split() for line in self._log.read_text().split("\n")[:-1])
        return [Answer(int(number), float(at)) for name, number, at in rows if name == client]

    def longest_wait_s(self, client: str, since: float) -> float:
        times = [since, *(answer.at for answer in self.answers(client) if answer.at > since), now_s()]
        return max(end - begin for begin, end in itertools.pairwise(times))

    def end_outage(self) -> None:
        """Note that no server at all could answer until now. The judge counts the clients' wait from here."""
        self._outage_ends += (now_s(),)

    def take_outage_ends(self) -> tuple[float, ...]:
        ends, self._outage_ends = self._outage_ends, ()
        return ends

    def wait_until_served(self, seconds: float = 0.0) -> None:
        """Return when all clients have been served for so long, beginning now or later.

        The default is longer than the timeout, so that a late stop by the lease is still seen.
        """
        seconds = seconds or self.timeout_s + 2.0
        began_at = now_s()

        def waiting() -> list[str]:
            since = max(began_at, now_s() - seconds)
            return [
                client
                for client in self.clients
                if self.longest_wait_s(client, since) > min(GAP_MAX_S, seconds)
            ]

        if not poll(lambda: now_s() > began_at + seconds and not waiting(), LIMIT_S, pause_s=0.5):
            raise LabError(f"these clients are not served: {waiting()}\n{self.report()}")

    def lost_rows(self) -> list[int]:
        answers = self.answers(self.services[0])  # first, because more come meanwhile
        return sorted({answer.number for answer in answers} - self.stored_rows())

    # -- the cluster ------------------------------------------------------------------------------

    @property
    def pair(self) -> tuple[ClusterNode, ClusterNode]:
        return self.active, self.spare

    @property
    def servers(self) -> tuple[ClusterNode, ...]:
        """The nodes that serve clients."""
        return (self.active,)

    def report(self) -> str:
        command = "hbmgr status; hbmgr events | tail -n 40"
        return "\n".join(f"{node.name}: {node.status(command)}" for node in self.pair)

    def show_status(self, node: ClusterNode, command: str = "sudo hbmgr status") -> str:
        """Print the screen that a user with sudo gets, and return it."""
        screen = node.status(as_sudo_user(command))
        print(f"SCREEN admin@{node.name}$ {command}\n{screen}")
        return screen

    def services_on(self, node: ClusterNode) -> set[str]:
        """Ask the kernel, because the node's daemon may be away."""
        addresses = node.status("ip -brief address")
        return {name for name in self.services if f" {self.address(name)}/" in addresses}

    def wait_until_moved(self, services: Iterable[str] = ()) -> None:
        self.spare.wait_for(
            lambda: self.services_on(self.spare) >= set(services or self.services), "a move", LIMIT_S
        )

    def wait_until_protected(self) -> None:
        """Return when both nodes say that each service could move, and neither is frozen."""

        def is_protected(node: ClusterNode) -> bool:
            services = (node.daemon_status() or {}).get("services", {})
            return services.keys() == set(self.services) and all(
                service["protection"] == "protected" and not service["instances"][node.name]["frozen"]
                for service in services.values()
            )

        if not poll(lambda: all(map(is_protected, self.pair)), LIMIT_S, pause_s=2.0):
            raise LabError(f"the cluster is not protected again by itself\n{self.report()}")

    def gather(self) -> None:
        """Have all services run on one node, which is then the active one."""
        if self.services[0] in self.services_on(self.spare):
            self.active, self.spare = self.spare, self.active
        for service in self.services_on(self.spare):
            type_on([self.active], f"hbmgr switch {service} --to {self.active.name}")
            self.wait_until_protected()
        self.wait_until_served(1.0)


@contextlib.contextmanager
def busy_processors(count: int) -> Iterator[None]:
    """Have so many processes compute meanwhile."""
    with contextlib.ExitStack() as processes:
        for _ in range(count):
            argv = ["sh", "-c", "while :; do :; done"]
            processes.callback(processes.enter_context(subprocess.Popen(argv, start_new_session=True)).kill)
        yield

"""The one judge of nodes with systemd: nothing runs twice, no write is lost, nothing healthy stops or moves.

    site.watch.add(Parts("web", "192.0.2.10", units=("nginx",)))
    with site.watch.expecting(Outcome.UNTOUCHED):
        n1.run("systemctl restart opensvc-hb")

One thread for each node asks that node's kernel five times a second, and never the product.
All times are of this host's clock.
"""

import contextlib
import enum
import itertools
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol, TypeVar

from tests.nodes import LabError
from tests.waiting import poll

PROGRAM = Path(__file__).parent / "programs/holdings.py"
PAUSE_S = 0.2
RETRY_S = 1.0  # while a node is off, or boots
ANSWER_LIMIT_S = 120.0

Held = Mapping[str, Sequence[str]]
"""For each part that a node has, a name for each of its programs. That name changes with a new start."""
Story = TypeVar("Story")


def now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Watched(Protocol):
    """A container with systemd, or a virtual machine."""

    name: str
    is_on: bool

    def command_for(self, argv: Sequence[str]) -> Sequence[str]:
        """Return the command that runs a program on the node; nothing while the node cannot be reached."""


class Outcome(enum.Enum):
    """What an event may do to the services."""

    UNTOUCHED = "the same processes go on"
    STAYS = "the services stay on their node"
    MAY_MOVE = "the services may move"
    MAY_RESET = "the services may move, and their former node may be reset"

    @property
    def may_move(self) -> bool:
        return self in (Outcome.MAY_MOVE, Outcome.MAY_RESET)


class Harm(enum.Enum):
    TWICE = "a service was on both nodes"
    LOST_WRITES = "confirmed writes are lost"
    MOVED = "a service has moved"
    STOPPED = "an application was stopped or restarted"


class Parts(NamedTuple):
    """What a service has on the node that runs it."""

    name: str
    address: str = ""
    disk: str = ""
    units: tuple[str, ...] = ()  # services without their ending, or scopes; each may be a pattern
    commands: tuple[str, ...] = ()  # regular expressions for the beginning of a command line
    counts_hidden_mounts: bool = False  # those in another namespace, or after a lazy unmount

    @property
    def names(self) -> set[str]:
        kinds = [kind for kind, place in (("address", self.address), ("mount", self.disk)) if place]
        return {f"{self.name}:{kind}" for kind in (*kinds, *self.units, *self.commands)}


class Look(NamedTuple):
    """What a node had at some moment between two times."""

    asked_at: float
    answered_at: float
    held: Held


class Span(NamedTuple):
    """A node has had a part of a service for at least this time."""

    node: str
    part: str
    began_at: float
    ended_at: float


class Snapshot(NamedTuple):
    """What each running node had just after a time."""

    at: float
    held: Mapping[str, Held]

    def nodes_with(self, service: str) -> set[str]:
        return {node for node, held in self.held.items() if service in map(service_of, held)}


class Seen(NamedTuple):
    """What has happened since a snapshot."""

    overlaps: Sequence[str] = ()
    lost_writes: Sequence[object] = ()
    moves: Sequence[str] = ()
    stops: Sequence[str] = ()

    def harms(self, outcome: Outcome) -> dict[Harm, object]:
        """Return what an event must not have done, with the evidence."""
        evidence = {
            Harm.TWICE: self.overlaps,
            Harm.LOST_WRITES: self.lost_writes,
            Harm.MOVED: not outcome.may_move and self.moves,
            Harm.STOPPED: outcome is Outcome.UNTOUCHED and self.stops,
        }
        return {harm: found for harm, found in evidence.items() if found}


def service_of(part: str) -> str:
    return part.partition(":")[0]


def spans_of(looks: Mapping[str, Sequence[Look]], since: float) -> Iterator[Span]:
    for node, own_looks in looks.items():
        for part in sorted({part for look in own_looks for part in look.held}):
            for is_held, group in itertools.groupby(own_looks, lambda look, part=part: part in look.held):
                run = list(group)
                span = Span(node, part, max(run[0].answered_at, since), run[-1].asked_at)
                if is_held and span.began_at < span.ended_at:
                    yield span


def overlaps(looks: Mapping[str, Sequence[Look]], since: float = 0.0) -> list[str]:
    """Return a text for each time at which two nodes had parts of one service, equal parts or not."""
    found = []
    for one, other in itertools.combinations(spans_of(looks, since), 2):
        shared_s = min(one.ended_at, other.ended_at) - max(one.began_at, other.began_at)
        if one.node != other.node and shared_s > 0 and service_of(one.part) == service_of(other.part):
            found.append(f"{one.part} on {one.node} and {other.part} on {other.node} for {shared_s:.2f} s")
    return found


class Watch(contextlib.ExitStack):
    """It follows each node through its boots, until it is closed.

    Args:
        networks: such as 192.0.2. Each of their addresses counts as a service, without being added.
        shared_disks: the paths of disks that also count so.
    """

    def __init__(
        self, nodes: Sequence[Watched], networks: Sequence[str] = (), shared_disks: Sequence[str] = ()
    ) -> None:
        super().__init__()
        self.pause_s = PAUSE_S
        self.lost_writes: Callable[[], Sequence[object]] = list
        """It returns the writes that the site's client got confirmed, and that the service lacks."""
        self._nodes = nodes
        self._networks = networks
        self._disks = tuple(Parts(disk, disk=disk) for disk in shared_disks)
        self._services: tuple[Parts, ...] = ()
        self._looks: dict[str, list[Look]] = {node.name: [Look(0.0, 0.0, {})] for node in nodes}
        self._judged_at = now_s()
        self._excused: set[str] = set()
        self._excused_mounts: set[str] = set()  # the nodes whose mounts do not count
        self._programs: dict[str, subprocess.Popen] = {}
        self._is_over = threading.Event()
        for node in nodes:
            thread = threading.Thread(target=self._follow, args=(node,), name=f"watch of {node.name}")
            thread.start()
            self.callback(self._end, node.name, thread)

    def add(self, *services: Parts) -> None:
        """Watch services from now on. Until a cluster has them, their programs may run on both nodes."""
        self._services += services

    def look(self, is_whole: bool = False) -> Snapshot:
        """Return a new answer of each running node; with `is_whole`, when the services have all their parts.

        A watch that is blind would find no fault, so this fails without such answers.
        """
        called_at = now_s()
        wanted = {name for parts in self._services for name in parts.names} if is_whole else set()
        fresh: dict[str, Held] = {}

        def unseen() -> set[str]:
            last = {node: looks[-1] for node, looks in self._looks.items()}
            fresh.clear()
            fresh.update({node: look.held for node, look in last.items() if look.asked_at > called_at})
            running = {node.name for node in self._nodes if node.is_on}
            return (running - fresh.keys()) | wanted.difference(*fresh.values())

        if not poll(lambda: not unseen(), ANSWER_LIMIT_S, min(self.pause_s, PAUSE_S) / 2):
            raise LabError(f"the watch does not see {sorted(unseen())}")
        return Snapshot(called_at, fresh)

    def take_overlaps(self) -> list[str]:
        """Return a text for each time since the last call at which a service was on both nodes."""
        since, self._judged_at = self._judged_at, self.look().at
        return overlaps(self._all_looks(), since)

    def since(self, before: Snapshot, is_whole: bool = False) -> Seen:
        """A move also counts if the service has come back, and a stop if its program runs again."""
        after = self.look(is_whole)
        places = {(span.node, service_of(span.part)) for span in spans_of(self._all_looks(), before.at)}
        places |= {(node, service_of(part)) for node, held in after.held.items() for part in held}
        moves = []
        for node, service in sorted(places):
            former_nodes = before.nodes_with(service)
            if former_nodes and node not in former_nodes:
                moves.append(f"{service} to {node}")
        stops = []
        for node, held in before.held.items():
            still_held = after.held.get(node, {})
            stops += [f"{part} on {node}" for part in held if set(held[part]) - set(still_held.get(part, ()))]
        return Seen(self.take_overlaps(), self.lost_writes(), moves, stops)

    @contextlib.contextmanager
    def expecting(self, outcome: Outcome) -> Iterator[None]:
        """Fail if the block does more to the services than its outcome allows."""
        before = self.look()
        yield
        harms = self.since(before).harms(outcome)
        if harms:
            raise LabError("\n".join(f"{harm.value}: {evidence}" for harm, evidence in harms.items()))

    def play(self, story: Story, steps: Mapping[Callable[[Story], None], Outcome]) -> None:
        """Take the steps of a story in their order, and judge each one."""
        for step, outcome in steps.items():
            print(f"==== {time.strftime('%T')} {step.__name__}")
            with self.expecting(outcome):
                step(story)

    def conclude(self) -> None:
        """Fail for an overlap that nobody has taken, and for a part that no node has ever had."""
        found = self.take_overlaps()
        if found:
            raise LabError(f"{Harm.TWICE.value}: {found}")
        seen = {part for looks in self._all_looks().values() for look in looks for part in look.held}
        unseen = {name for parts in self._services for name in parts.names} - seen
        if unseen:
            raise LabError(f"the watch has never seen {sorted(unseen)}")

    @contextlib.contextmanager
    def excusing(self, node: str) -> Iterator[None]:
        """Count nothing on a node meanwhile: a machine that stands still cannot give anything up."""
        self._excused.add(node)
        try:
            yield
        finally:
            self._forget(node)
            self._excused.remove(node)

    @contextlib.contextmanager
    def excusing_mounts(self, node: str) -> Iterator[None]:
        """A node that is cut off from its disk cannot unmount it. The judge then looks at the data."""
        self._excused_mounts.add(node)
        try:
            yield
        finally:
            self._excused_mounts.remove(node)

    def _all_looks(self) -> dict[str, list[Look]]:
        return {node: list(looks) for node, looks in self._looks.items()}

    def _forget(self, node: str) -> None:
        """End the node's spans. This is no answer of the node, so it has no time of a question."""
        self._looks[node].append(Look(0.0, now_s(), {}))

    def _note(self, node: str, look: Look) -> None:
        """Of equal answers in a row, only the first and the last are kept."""
        looks = self._looks[node]
        if [earlier.held for earlier in looks[-2:]] == [look.held] * 2:
            looks[-1] = look
        else:
            looks.append(look)

    def _follow(self, node: Watched) -> None:
        while not self._is_over.is_set():
            argv = node.command_for(["python3", "-IS", "-c", PROGRAM.read_text()])
            if argv:
                self._ask_until_it_ends(node.name, argv)
                self._forget(node.name)
            self._is_over.wait(RETRY_S)

    def _ask_until_it_ends(self, node: str, argv: Sequence[str]) -> None:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        with contextlib.suppress(BrokenPipeError), subprocess.Popen(argv, text=True, **pipes) as program:
            self._programs[node] = program
            while not self._is_over.wait(self.pause_s):
                asked_at = now_s()
                was_excused = node in self._excused
                services = [parts._asdict() for parts in (*self._disks, *self._services)]
                print(json.dumps([services, self._networks]), file=program.stdin, flush=True)
                answer = program.stdout.readline()
                if not answer.endswith("\n"):
                    return
                held = json.loads(answer)
                if node in self._excused_mounts:
                    held = {part: held[part] for part in held if not part.endswith(":mount")}
                if not was_excused and node not in self._excused:
                    self._note(node, Look(asked_at, now_s(), held))

    def _end(self, node: str, thread: threading.Thread) -> None:
        self._is_over.set()
        thread.join(RETRY_S)
        while thread.is_alive():  # the node stands still
            if node in self._programs:
                self._programs[node].kill()
            thread.join(RETRY_S)

"""Two equal clusters of a release, of which one is upgraded to today's tree. Both get each command."""

from __future__ import annotations

import json
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from opensvc_hb.node.status_types import states_of
from tests import released
from tests.built_packages import put_debs
from tests.lab.installation.readers_lab import ReadersLab
from tests.lab.lab import LATE_S
from tests.lab.rack import Server
from tests.lab.releases.release_corrections import wrong_result_of
from tests.lab.releases.release_facts import Difference, Facts, changes, exit_code, json_types, json_values
from tests.lab.server_site import OUR_PACKAGES, Site
from tests.waiting import poll

Reader = Callable[[int, str], Facts]
RETRY_S = 1.0
NOTIFIED = "var/log/notified"  # below a node's root: a line for each event, with its JSON and its variables


class Cluster(ReadersLab):
    """Two nodes with a release's source tree `source`, whose upgrade installs the tree `upgrade_source`."""

    def __init__(self, workdir: Path, source: Path, upgrade_source: Path) -> None:
        self.source = source
        self.upgrade_source = upgrade_source
        super().__init__(workdir)

    def _build(self) -> None:
        for node in self.nodes:
            node.runs_from(released.install(self.source, self.workdir / f"{node.name}-installed"))
        super()._build()

    def upgrade(self, name: str) -> None:
        node = self.node(name)
        released.install(self.upgrade_source, self.workdir / f"{name}-installed")
        node.hbmgr("config", "check")  # compiles most of the new files, as a package would have done
        assert node.stop_daemon() == 0
        node.start_daemon()

    def notified(self, name: str) -> Facts:
        """Return what the command of `notify` has got; of alarms, only those that still stand."""
        node = self.node(name)
        standing = {(alarm["id"], alarm["service"]) for alarm in node.status()["alarms"]}
        facts = defaultdict(set)
        for line in (node.root / NOTIFIED).read_text().split("\n")[:-1]:
            text, variables = line.split("\t")
            event = json.loads(text)
            is_standing = event["event"] == "alarm" and (event["alarm"], event["service"]) in standing
            # On a busy machine, one cluster alone may have a short alarm, and a summary that it is over.
            if event["event"] == "summary" and not event["text"].startswith("over: "):
                kind = "summary"
            elif not event["alarm"] or is_standing:
                kind = "/".join(
                    event[key] for key in ("event", "to", "alarm", "service", "svcname", "severity")
                )
            else:
                continue
            facts[f"{kind} variables"].update(variables.split())
            for place, types in json_types(0, text).items():
                facts[f"{kind} {place}"] |= types
        return facts


class ServerCluster(Site):
    """The same with systemd and the Debian packages. It has its machines after `boot`."""

    def __init__(self, workdir: Path, source: Path, upgrade_source: Path) -> None:
        super().__init__()
        self.workdir = workdir
        self.source = source
        self.upgrade_source = upgrade_source

    def build_packages(self, folder: Path) -> None:
        put_debs(folder, self.source)

    def node(self, name: str) -> Server:
        return self.nodes[self.node_names.index(name)]

    def upgrade(self, name: str) -> None:
        node = self.node(name)
        put_debs(node.system.root / "today", self.upgrade_source)
        node.run(f"dpkg --install {OUR_PACKAGES}", node.wait_limit_s)


AnyCluster = Cluster | ServerCluster


class ClusterPair:
    """Collects the differences between the cluster that keeps its release and the upgraded one."""

    def __init__(self, release: str, kept: AnyCluster, upgraded: AnyCluster) -> None:
        self.release = release
        self.kept = kept
        self.upgraded = upgraded
        self.state = ""  # the name under which differences are listed
        self.comparison_count = 0
        self.differences: list[Difference] = []

    def both(self, action):
        """Call `action(cluster)` for both clusters at once; return the release's result, then today's."""
        with ThreadPoolExecutor() as pool:
            return list(pool.map(action, (self.kept, self.upgraded)))

    def prepare(self, node: str, command: str) -> None:
        """Run a command that must succeed, and whose output does not matter."""
        self.both(lambda cluster: cluster.node(node).shell(command).check())

    def wait(self, node: str, condition, what: str) -> None:
        """Wait until `condition(status)` holds for a node of each cluster."""

        def holds(cluster: AnyCluster) -> bool:
            status = cluster.node(node).daemon_status()
            return status is not None and condition(status)

        self.both(lambda cluster: cluster.node(node).wait_for(lambda: holds(cluster), what))

    def wait_for_states(self, service: str, n1: str, n2: str, nodes: Sequence[str] = ("n1", "n2")) -> None:
        def has_states(status) -> bool:
            return states_of(status["services"].get(service, {})) == {"n1": n1, "n2": n2}

        for node in nodes:
            self.wait(node, has_states, f"{node} sees {service} {n1} on n1, and {n2} on n2")

    def play(self, states: Sequence[Callable[[ClusterPair], None]]) -> list[str]:
        """Go through the states; return the differences that are no listed correction."""
        for play in states:
            self.state = play.__name__.replace("_", " ")
            print(f"--- {self.state}")
            play(self)
        print(f"{self.comparison_count} comparisons, {len(self.differences)} differences")
        return self.unlisted(self.differences)

    def type(self, node: str, *commands: str) -> None:
        """Type each command once, and compare the exit codes, and the JSON if the command asks for it."""
        for command in commands:
            reader = json_values if command.endswith("json") else exit_code
            self._compare(node, command, _reading(node, command, reader), deadline=0.0)

    def ask(self, node: str, queries: Mapping[str, Reader]) -> None:
        """Compare commands that change nothing. One cluster may lag, so a difference counts if it lasts."""
        deadline = time.monotonic() + LATE_S
        for command, reader in queries.items():
            self._compare(node, command, _reading(node, command, reader), deadline)

    def compare_notifications(self, node: str) -> None:
        self._compare(node, "notify", lambda cluster: cluster.notified(node), time.monotonic() + LATE_S)

    def unlisted(self, differences: Sequence[Difference]) -> list[str]:
        return [str(each) for each in differences if wrong_result_of(self.release, each) is None]

    def _compare(self, node: str, command: str, read: Callable[[AnyCluster], Facts], deadline: float) -> None:
        lasting = {difference.change for difference in self.differences}
        found: list[Difference] = []

        def agree() -> bool:
            nonlocal found
            found = [Difference(self.state, node, command, change) for change in changes(*self.both(read))]
            return not self.unlisted([difference for difference in found if difference.change not in lasting])

        poll(agree, deadline - time.monotonic(), RETRY_S)
        self.comparison_count += 1
        self.differences += found
        for difference in found:
            print(f"{difference}: {wrong_result_of(self.release, difference) or 'NOT LISTED'}")


def _reading(node: str, command: str, reader: Reader) -> Callable[[AnyCluster], Facts]:
    def read(cluster: AnyCluster) -> Facts:
        result = cluster.node(node).shell(command)
        with (cluster.workdir / "commands.log").open("a") as log:
            log.write(f"{node}# {command}\n{result.out}{result.err}exit {result.status}\n\n")
        return reader(result.status, result.out.replace(str(cluster.workdir), ""))

    return read

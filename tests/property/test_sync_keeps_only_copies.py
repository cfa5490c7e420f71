"""Without a consent, no content that only one node has written ever leaves its path.

A seed mixes edits on both nodes, takeovers, moves, comparisons and syncs. The times of the files and images
are random, as after a restore or with a wrong clock.
"""

import os
import random
import shutil

import pytest

from opensvc_hb.admin.sync import changes, requests
from opensvc_hb.admin.sync.steps import SendImage
from opensvc_hb.agent.adapters.comparison import facts, probes
from opensvc_hb.agent.resource import CommandResult, Fact
from opensvc_hb.errors import ExitCode
from tests.unit.admin.sync_cluster import NODES, Cluster

FILES = ("conf/a", "conf/b", "conf/part/c", "conf/part/d")
IMAGE = "shop:1"
ROUNDS = 20
ROUNDS_MAX = 60  # a history goes on until it has had both a change and a refusal


class History:
    """Two nodes, and who has had each content. No program is started for a copy or for an image."""

    def __init__(self, top, monkeypatch, seed):
        self.random = random.Random(seed)
        self.cluster = Cluster(top, monkeypatch)
        self.images = dict.fromkeys(NODES, "first")
        self.build_years = {"first": 2020}
        self.holders = {}  # the nodes that have had a content, by its path and the content
        self.write_count = 0
        self.sent_count = 0
        self.kept_count = 0
        for module in (probes, changes):
            monkeypatch.setattr(module, "run", self._engine)
        monkeypatch.setattr(facts, "log_facts", lambda _uids: [Fact("podman image", IMAGE)])
        monkeypatch.setattr(requests, "_send_files", self._copy_files)
        monkeypatch.setattr(SendImage, "_copy", lambda work, _session: self._copy_image(work.delivery))
        for node in NODES:
            self.cluster.write(node, FILES[0], "first")
        self.random.choice((self.cluster.compare, self.cluster.sync))()
        self.note_holders()

    def _engine(self, argv, _limit_s):
        image = self.images[os.environ["NODE"]]
        answers = {
            "--format={{.Id}}": image,
            "--format={{json .Created}}": f'"{self.build_years[image]}-01-01T00:00:00Z"',
        }
        return CommandResult(argv, 0, answers.get(argv[3], ""), "")

    def _copy_files(self, path_by_digest, _node, destination):
        for digest, path in path_by_digest.items():
            shutil.copyfile(path, destination.partition(":")[2] + digest)

    def _copy_image(self, delivery):
        self.images[delivery.node] = self.images[delivery.source]
        return ""

    def contents(self, node):
        return {**self.cluster.files(node), IMAGE: self.images[node]}

    def note_holders(self):
        for node in NODES:
            for item in self.contents(node).items():
                self.holders.setdefault(item, set()).add(node)

    def edit(self):
        node = self.random.choice(NODES)
        name = self.random.choice((*FILES, IMAGE))
        self.write_count += 1
        content = f"v{self.write_count}"
        if name == IMAGE:
            self.images[node] = content
            self.build_years[content] = self.random.randrange(2010, 2030)
        else:
            written_s = self.random.randrange(4 * 10**9)
            os.utime(self.cluster.write(node, name, content), (written_s, written_s))

    def delete(self):
        node = self.random.choice(NODES)
        for name in self.random.sample(FILES, self.random.choice((1, 1, len(FILES)))):
            (self.cluster.top / node / name).unlink(missing_ok=True)

    def spare_node(self):
        (node,) = set(NODES) - {self.cluster.running["web"]}
        return node

    def take_over(self):
        self.cluster.running["web"] = self.spare_node()

    def move(self):
        self.cluster.compare()
        self.take_over()
        self.cluster.compare()

    def sync_line(self):
        return self.random.choice(("web", "web", f"web --fetch-from {self.spare_node()}"))

    def sync_without_consent(self):
        before = {node: self.contents(node) for node in NODES}
        answers = self.random.choice((None, "\n" * 9))  # no terminal, or Enter at each question
        code = self.cluster.sync(self.sync_line(), self.random.choice(NODES), answers)
        for node in NODES:
            after = self.contents(node)
            self.sent_count += after != before[node]
            for name, content in before[node].items():
                if self.holders[name, content] == {node}:
                    assert after.get(name) == content, self.cluster.printed
        self.kept_count += code is ExitCode.REFUSED

    def sync_with_consent(self):
        self.cluster.sync(f"{self.sync_line()} --yes")


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 20))]
)
def test_no_content_of_only_one_node_leaves_its_path_without_a_consent(tmp_path, monkeypatch, seed):
    history = History(tmp_path, monkeypatch, seed)
    others = (
        history.delete,
        history.take_over,
        history.move,
        history.cluster.compare,
        history.sync_with_consent,
    )
    for number in range(1, ROUNDS_MAX + 1):
        for event in history.random.sample((history.edit, history.edit, *others), 2):
            event()
            history.note_holders()
        history.sync_without_consent()
        history.note_holders()
        if number >= ROUNDS and history.sent_count > 0 and history.kept_count > 0:
            break
    assert history.sent_count > 0
    assert history.kept_count > 0

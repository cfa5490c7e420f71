"""With a witness, a healthy node keeps its services."""

from __future__ import annotations

import signal

import pytest
from conftest import LABS

from tests.lab.lease_scene import guardian_log, now, ready
from tests.lab.vote_lab import VoteLab

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

TIMEOUT_S = 4.0


@pytest.fixture
def lab(workdir, needs_root, request):
    """Two supervised daemons that hear each other through etcd, too; web runs on n1."""
    with VoteLab(workdir) as made:
        request.node.stash[LABS] = made
        for node in made.nodes:
            node.machine.environment = {
                **node.machine.environment,
                "NOTIFY_SOCKET": str(node.root / "notify"),
            }
        ready(made, TIMEOUT_S)
        made.wait(lambda: all(map(hears_all, made.nodes)), "every link brings beats")
        yield made


def hears_all(node):
    return all(link["status"] == "UP" for link in node.status()["links"])


def outlive_the_timeout(lab):
    ends_at = now() + 1.5 * TIMEOUT_S
    lab.wait(lambda: any(span.last > ends_at for span in lab.living("web")), "web outlives the timeout")


def test_crash_of_the_daemon_is_a_restart(lab):
    n1, n2 = lab.nodes
    n1.stop_daemon(signal.SIGKILL)
    outlive_the_timeout(lab)
    assert "the peers wait 60 s" in guardian_log(n1)
    assert n2.status()["peers"]["n1"]["liveness"] == "restarting"
    n1.start_daemon()
    lab.wait(lambda: hears_all(n2), "n2 hears the new daemon")
    lab.wait_state("n1", "web", "STARTED")
    assert len(lab.spans("web")) == 1

"""A copy takes another network of the heartbeats if ssh does not reach the usual address."""

from types import SimpleNamespace

import pytest

from opensvc_hb.agent.support import remote
from opensvc_hb.agent.sync.routes import working_routes
from opensvc_hb.node.paths import Root


@pytest.fixture
def loader(tmp_path):
    """Its ssh reaches n2 only at the second address."""
    root = Root(tmp_path)
    root.hb.mkdir(parents=True)
    (root.hb / "monitor").write_text("n1 unicast eth0 192.0.2.2 5010 5\nn1 unicast eth1 10.0.2.2 5010 5\n")
    calls = []

    def run(argv, _limit_s):
        calls.append(argv)
        status = 0 if "HostName=10.0.2.2" in argv else remote.SSH_FAILED
        return SimpleNamespace(status=status, stdout="hostname 192.0.2.2\nport 2222\n")

    return SimpleNamespace(root=root, node="n1", run=run, calls=calls)


def test_detour_demands_the_usual_host_key_and_ends_with_its_copy(loader):
    usual = remote.ssh_words("n2")
    with working_routes(loader, ["n2"]):
        options = {"HostName=10.0.2.2", "HostKeyAlias=[192.0.2.2]:2222", "StrictHostKeyChecking=yes"}
        assert options <= set(remote.ssh_words("n2"))
        assert options.isdisjoint(remote.ssh_words("n3"))
    assert remote.ssh_words("n2") == usual


def test_inner_block_keeps_the_choice_without_a_second_probe(loader):
    with working_routes(loader, ["n2"]):
        loader.calls.clear()
        with working_routes(loader, ["n2"]):
            assert loader.calls == []
        assert "HostName=10.0.2.2" in remote.ssh_words("n2")

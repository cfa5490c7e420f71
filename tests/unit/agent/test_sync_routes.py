"""A copy uses one connection. It takes another network if ssh does not reach the usual address."""

import os
import tempfile
from pathlib import Path

import pytest

from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import remote
from opensvc_hb.agent.sync import routes
from opensvc_hb.agent.sync.frequent import send_due
from opensvc_hb.agent.sync.routes import working_routes
from opensvc_hb.linux.network.addresses import Interface, NetState
from opensvc_hb.node.paths import Root
from tests.copied_pair import CopiedPair
from tests.unit.agent_site import write_script

SSH = """#!/bin/sh
echo $$ >>"$0.pids"
case "$*" in
*" -G "*) printf 'hostname 192.0.2.2\\nport 2222\\n' ;;
*HostName=10.0.2.2*) for command; do :; done; eval "$command" ;;
*) exit 255 ;;
esac
"""


@pytest.fixture
def top():
    """A socket cannot lie in a deep `tmp_path`."""
    with tempfile.TemporaryDirectory() as folder:
        yield Path(folder)


@pytest.fixture
def loader(top, monkeypatch):
    """Its ssh reaches n2 only at the second address."""
    root = Root(top)
    root.hb.mkdir(parents=True)
    (root.hb / "monitor").write_text("n1 unicast eth0 192.0.2.2 5010 5\nn1 unicast eth1 10.0.2.2 5010 5\n")
    write_script(top / "ssh", SSH)
    monkeypatch.setenv("PATH", f"{top}:{os.environ['PATH']}")
    return Loader(root, "n1")


def ssh_pids(top):
    return (top / "ssh.pids").read_text().split()


def test_detour_demands_the_usual_host_key_and_ends_with_its_copy(loader):
    usual = remote.ssh_words("n2")
    with working_routes(loader, ["n2"]):
        options = {"HostName=10.0.2.2", "HostKeyAlias=[192.0.2.2]:2222", "StrictHostKeyChecking=yes"}
        assert options <= set(remote.ssh_words("n2"))
        assert options.isdisjoint(remote.ssh_words("n3"))
    assert remote.ssh_words("n2") == usual


def test_network_without_a_link_is_not_tried_first(loader, top, monkeypatch):
    unplugged = Interface(index=2, name="eth0", is_up=False, is_loopback=False, has_arp=True, mac=b"")
    monkeypatch.setattr(routes, "read_network", lambda: NetState((unplugged,), ()))
    with working_routes(loader, ["n2"]):
        assert "HostName=10.0.2.2" in remote.ssh_words("n2")
        assert len(ssh_pids(top)) == 2, "one reads the settings, and one connects"


def test_inner_block_keeps_the_choice_without_a_second_probe(loader, top):
    with working_routes(loader, ["n2"]):
        pids = ssh_pids(top)
        with working_routes(loader, ["n2"]):
            assert ssh_pids(top) == pids
        assert "HostName=10.0.2.2" in remote.ssh_words("n2")


def test_connection_ends_with_its_copy(loader, top):
    """Its process would count as the service's, and no stop would be proven."""
    with working_routes(loader, ["n2"]):
        process = Path("/proc", ssh_pids(top)[-1])
        assert process.exists()
    assert not process.exists()
    assert list(loader.root.run.iterdir()) == []


def test_detour_works_without_a_place_for_the_socket(loader):
    loader.root.run.parent.mkdir(parents=True, exist_ok=True)
    loader.root.run.touch()
    with working_routes(loader, ["n2"]):
        assert "HostName=10.0.2.2" in remote.ssh_words("n2")
        assert "ControlPath" not in " ".join(remote.ssh_words("n2"))


@pytest.mark.slow
def test_copies_of_each_minute_share_one_connection(top, monkeypatch):
    pair = CopiedPair(top, monkeypatch)
    (top / "deb1/up").touch()
    monkeypatch.setattr(routes, "LOGIN_EVERY_S", 10**9)
    (top / "deb1/run/opensvc").mkdir(parents=True, exist_ok=True)
    for content in ("first", "changed"):
        pair.write("deb1", {"file": content})
        loader = pair.loader("deb1")
        assert send_due(loader, loader.service("svc"), ["deb2"], is_urgent=True)
        assert pair.files("deb2") == {"file": content}
    assert sum(line.startswith("deb2: ") for line in (top / "ssh.log").read_text().splitlines()) == 1

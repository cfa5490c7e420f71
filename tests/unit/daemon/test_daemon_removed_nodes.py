"""A removed node that boots with its old files hears the cluster, and is reported."""

import queue
import socket
from dataclasses import replace

import pytest

from opensvc_hb.core.model.config import Link, LinkType
from opensvc_hb.core.model.events import BeatReceived
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.peers import removed_node_alarms
from opensvc_hb.daemon.configuration.removed_nodes import former_links
from opensvc_hb.links.manager import Links
from opensvc_hb.links.wire import keyring
from opensvc_hb.linux.clock import boottime
from tests.core_builders import NOW, make_config, make_node
from tests.waiting import wait_for


def cluster(*numbers, port=5000):
    """Return the configuration of the first node; each node has a unicast link to each other one."""
    links = tuple(
        Link(f"n{sender}", LinkType.UNICAST, "lo", f"127.0.0.{receiver}", port + sender, 8.0)
        for sender in numbers
        for receiver in numbers
        if sender != receiver
    )
    nodes = tuple(f"n{number}" for number in numbers)
    return replace(make_config(), node=nodes[0], nodes=nodes, links=links, services={})


def ends(links):
    return {(link.node, link.address[-1]) for link in links}


def test_links_of_removed_node_are_remembered_until_it_is_added_again(tmp_path):
    path = tmp_path / "hb.links"
    assert former_links(path, cluster(1, 2, 3), "a") == ()
    for _ in range(2):
        assert ends(former_links(path, cluster(1, 2), "a")) == {("n3", "1"), ("n3", "2"), ("n1", "3")}
    assert former_links(path, cluster(1, 2, 3), "a") == ()
    assert former_links(path, cluster(1, 2), "b") == ()


def test_new_node_may_reuse_ports_and_address_of_removed_node(tmp_path):
    """Two listeners cannot share a port."""
    path, old = tmp_path / "hb.links", cluster(1, 2, 3)
    former_links(path, old, "a")
    links = tuple(replace(link, node=link.node.replace("n3", "n4")) for link in old.links)
    assert former_links(path, replace(old, nodes=("n1", "n2", "n4"), links=links), "a") == ()


@pytest.mark.parametrize("text", ["", "[]", '{"a": [["n3", "cable"]]}', '{"a": [1]}'])
def test_damaged_file_of_removed_links_does_not_block_daemon_start(tmp_path, text):
    path = tmp_path / "hb.links"
    path.write_text(text)
    assert former_links(path, cluster(1, 2, 3), "a") == ()
    assert former_links(path, cluster(1, 2), "a")


def test_removed_node_still_gets_our_heartbeats_and_its_own_are_reported_but_ignored(tmp_path):
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1] - 3
    former_links(tmp_path / "hb.links", cluster(1, 3, port=port), "a")
    former = former_links(tmp_path / "hb.links", cluster(1), "a")
    keys, here, there = keyring.generate(), queue.Queue(), queue.Queue()
    ours = Links(cluster(1), keys, {}, here.put, boottime, former=former)
    removed = Links(cluster(3, 1, port=port), keys, {}, there.put, boottime)
    sequences = iter(range(1, 1 << 30))

    def reported(now):
        counters = {each.link_id: each for each in ours.counters()}
        state = replace(make_node(make_config()), config=cluster(1))
        sight = AlarmInput(state, now, DaemonProblems(former_links=former), counters)
        return [alarm.subject for alarm in removed_node_alarms(sight)]

    def have_met():
        ours.send(Beat("n1", 1, next(sequences), bytes(8), None), False)
        removed.send(Beat("n3", 1, next(sequences), bytes(8), None), False)
        return reported(boottime()) and any(isinstance(event, BeatReceived) for event in list(there.queue))

    try:
        ours.start()
        removed.start()
        assert reported(NOW) == []
        wait_for(have_met, "both nodes to hear each other")
    finally:
        ours.close(2.0)
        removed.close(2.0)
    assert (reported(boottime()), reported(boottime() + 8.0)) == (["n3"], [])
    assert here.empty()

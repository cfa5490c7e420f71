"""A node was away while an order was given or a file was sent; played in the simulator's world."""

import pytest

from tests.conversation import Play

pytestmark = pytest.mark.slow


def cluster(scene="links=net:5,dio:5", nodes=2):
    play = Play()
    play.perform(f"scene {scene} nodes={nodes} rates={','.join(['1.0'] * nodes)}")
    boots = [f"boot {node}" for node in play.world.hosts]
    assert runs_after(play, *boots, "run 8s", "on svc1 on deb1", "run 3s") == ["deb1"]
    return play


def runs_after(play, *lines):
    play.perform("\n".join(lines))
    return play.world.nodes_running("svc1")


def boots_alone_after(play, order):
    runs_after(play, "kill deb2", "run 8s", order, "run 3s", "kill deb1", "run 1s", "boot deb2")
    return runs_after(play, "run 20s", "confirm-dead deb1 on deb2", "run 10s")


@pytest.mark.parametrize(
    ("link", "order", "counter_order"),
    [
        ("dio", "off svc1 on deb1", "on svc1 on deb2"),
        ("etcd", "off svc1 on deb1", "on svc1 on deb2"),
        ("dio", "hold svc1 on deb1", "on svc1 on deb2"),
        ("dio", "standby deb2 on deb1 entering", "standby deb2 on deb2 online"),
    ],
)
def test_node_that_boots_alone_obeys_missed_order_until_a_newer_one_is_given(link, order, counter_order):
    play = cluster(f"links=net:5,{link}:5")
    assert boots_alone_after(play, order) == []
    assert runs_after(play, counter_order, "run 5s") == ["deb2"]
    assert runs_after(play, "daemon-kill deb2", "daemon-start deb2", "run 8s") == ["deb2"]
    assert runs_after(play, "boot deb1", "run 15s") == ["deb2"]


def test_node_that_boots_alone_starts_service_that_was_turned_on_meanwhile():
    play = cluster()
    runs_after(play, "off svc1 on deb1", "run 3s")
    assert boots_alone_after(play, "on svc1 on deb1") == ["deb2"]


@pytest.mark.parametrize(
    "move", ["switch svc1 on deb1", "switch svc1 on deb2", "standby deb1 on deb1 entering", "try-leave deb1"]
)
def test_planned_move_is_refused_until_the_file_has_arrived(move):
    play = cluster()
    assert runs_after(play, "unsent svc1 on deb1", "run 1s", move, "run 5s") == ["deb1"]
    assert any("its new file has not reached deb2 yet" in line.text for line in play.world.log)
    assert runs_after(play, "deliver deb1", "run 1s", move, "run 5s") == ["deb2"]


@pytest.mark.parametrize("cause", ["kill deb1", "check svc1 on deb1 fails", "switch svc1 on deb1 force"])
def test_missing_file_prevents_no_takeover_recovery_or_forced_move(cause):
    play = cluster("links=net:5,dio:5 check_s=1")
    assert runs_after(play, "unsent svc1 on deb1", "run 1s", cause, "run 20s") == ["deb2"]


def test_planned_move_passes_over_the_node_that_lacks_the_file():
    play = cluster(nodes=3)
    runs_after(play, "unsent svc1 on deb1", "unsent svc1 on deb3", "run 1s")  # both have the new version
    assert runs_after(play, "switch svc1 on deb1", "run 5s") == ["deb3"]


def test_new_daemon_finds_the_version_of_the_dead_sender_in_its_slot():
    play = cluster()
    runs_after(play, "unsent svc1 on deb1", "run 5s", "kill deb1", "run 10s")
    runs_after(play, "daemon-kill deb2", "daemon-start deb2", "run 2s")
    assert play.world.hosts["deb2"].core.peers["deb1"].last_entry("svc1").file_digest == "new"

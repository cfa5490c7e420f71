"""A timeout that fits the machines: what is noted of their silences, and what is made of it."""

import pytest

from opensvc_hb.cli.hbmgr.check.sources import timeout_notes
from opensvc_hb.core.model.node_state import Liveness, SlotWrite
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.watchers.silence_history import (
    HISTORY_HOURS,
    Silence,
    SilenceTracker,
    add_silence,
    read_silences,
    silences_path,
)
from opensvc_hb.node.paths import Root
from tests.core_builders import NOW, TIMEOUT_S, make_config, make_entry, make_instance, make_node, make_peer


def heard(state, at, **peer):
    """The same node, which has heard the other one at that moment."""
    known = state.peers["deb2"]
    links = {name: replace(link, heard_at=at) for name, link in known.links.items()}
    return replace(state, peers={"deb2": replace(known, links=links, **peer)})


def test_longest_heartbeat_gap_of_each_hour_is_recorded(tmp_path):
    now, written = [7200.0], []
    silences = SilenceTracker(tmp_path / "s", lambda _path, worst: written.append(worst), lambda: now[0])
    config = make_config()
    state = make_node(config, [make_instance(State.STOPPED)], make_peer(config, [make_entry(State.STARTED)]))
    pause_s = config.beat_interval_s
    silences.follow(heard(state, NOW))
    silences.follow(heard(state, NOW + pause_s + 0.4))
    silences.follow(heard(state, NOW + pause_s + 0.5))
    silences.follow(heard(state, NOW + 5.0, incarnation=9))
    silences.follow(heard(state, NOW + 6.0, liveness=Liveness.UNKNOWN))
    silences.follow(heard(state, NOW + 20.0, incarnation=9))
    silences.follow(heard(state, NOW + 4000.0, incarnation=9))
    assert written == []
    now[0] += 3600.0
    silences.follow(heard(state, NOW + 4000.0, incarnation=9))
    assert written == [Silence(2, pytest.approx(0.4), "deb2")]


def test_lease_renewal_time_on_disk_is_included_in_recommended_timeout(tmp_path):
    now, written = [7200.0], []
    silences = SilenceTracker(tmp_path / "s", lambda _path, worst: written.append(worst), lambda: now[0])
    state = replace(make_node(make_config(), []), last_write=SlotWrite(4, NOW, NOW + 1.6))
    for _ in range(2):
        silences.follow(state)
        now[0] += 3600.0
    assert written == [Silence(2, pytest.approx(1.6), "/disk")]
    root = Root(tmp_path)
    silences_path(root).parent.mkdir(parents=True)
    silences_path(root).write_text("7 1.7 n2\n" * 24 + "9 1.6 /disk\n")
    links = tuple(replace(link, timeout_s=5.0) for link in state.config.links)
    (line,) = [note.line for note in timeout_notes(root, replace(state.config, links=links))]
    assert "the shared disk took 1.6 s" in line
    assert "With 7 s in monitor" in line


def test_heartbeat_gap_history_is_kept_for_one_month(tmp_path):
    path = tmp_path / "s"
    path.write_text("".join(f"{hour} 0.1 n2\n" for hour in range(HISTORY_HOURS)) + "half a li")
    add_silence(path, Silence(HISTORY_HOURS, 0.25, "n2"))
    found = read_silences(path)
    assert (len(found), found[0].hour, found[-1]) == (HISTORY_HOURS, 1, Silence(HISTORY_HOURS, 0.25, "n2"))


def test_failure_to_write_heartbeat_gap_history_is_ignored(tmp_path):
    add_silence(tmp_path / "no-such-folder" / "s", Silence(1, 0.25, "n2"))
    assert read_silences(tmp_path / "no-such-folder" / "s") == []


@pytest.mark.parametrize(
    ("timeout_s", "hours", "worst_s", "message"),
    [
        (10.0, 23, 0.1, ""),
        (10.0, 24, 0.1, "a timeout of 5 s would be enough"),
        (10.0, 200, 0.1, "a timeout of 2 s would be enough"),
        (10.0, 200, 1.5, "a timeout of 5 s would be enough"),
        (10.0, 200, 2.5, ""),
        (TIMEOUT_S, 24, 0.1, ""),
        (5.0, 24, 2.0, "a timeout of 5 s is short for these machines: n2 was silent for 2.0 s"),
    ],
)
def test_recommended_timeout_is_derived_from_observed_heartbeat_gaps(
    tmp_path, timeout_s, hours, worst_s, message
):
    root = Root(tmp_path)
    silences_path(root).parent.mkdir(parents=True)
    silences_path(root).write_text(
        "".join(f"{100 + hour} 0.01 n2\n" for hour in range(hours - 1)) + f"99 {worst_s} n2\n"
    )
    config = make_config()
    links = tuple(replace(link, timeout_s=timeout_s) for link in config.links)
    config = replace(config, links=links)
    notes = timeout_notes(root, replace(config, fenced=frozenset(config.peers)))
    assert [note.line.startswith(message) for note in notes] == [True] * bool(message)
    too_short = [note for note in notes if note.variant == "timeout-short"]
    assert timeout_notes(root, config) == too_short, "it might run twice"

"""The control socket's replies about all instances, or the requested ones."""

from dataclasses import replace
from functools import partial
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.journal_entry import Facts, JournalRecord
from opensvc_hb.core.model.states import State
from opensvc_hb.core.reporting.journal_merge import parse_wall_s
from opensvc_hb.daemon.access.connection import PeerCredentials
from opensvc_hb.daemon.control.answers import RequestHandler, Sources
from opensvc_hb.daemon.journal.format import encode_record
from opensvc_hb.daemon.journal.reader import last_ran_elsewhere
from opensvc_hb.errors import ExitCode
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.threads.base import LinkCounters
from tests.core_builders import NOW, make_config, make_instance, make_node


def replies_to(request, state, inbox=None, counters=dict, reload=None, **more_sources):
    sources = Sources(lambda: state, counters, None, None, lambda: NOW, reload, **more_sources)
    replies = []
    RequestHandler(inbox, sources).handle(request, PeerCredentials(1, 0, 0), replies.append)
    return replies


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ({}, {"svc1", "svc2"}),
        ({"services": None}, {"svc1", "svc2"}),
        ({"services": ["svc2"]}, {"svc2"}),
        ({"services": ["agent1", "svc2", "gone"]}, {"svc1", "svc2"}),
        ({"services": []}, set()),
    ],
)
def test_query_finds_services_by_cluster_name_or_agent_name_and_skips_unknown_names(asked, expected):
    config = make_config(services=("svc1", "svc2"))
    services = {**config.services, "svc1": replace(config.services["svc1"], svcname="agent1")}
    config = replace(config, services=services)
    state = make_node(config, [make_instance(State.STARTED, name) for name in services])
    [reply] = replies_to({"request": "instances", **asked}, state)
    assert (reply["ok"], reply["instances"].keys()) == (True, expected)


def test_query_for_all_instances_tells_the_copies_which_node_is_silent():
    config = make_config(services=("svc1",))
    config = replace(config, services={"svc1": replace(config.services["svc1"], copy_limit_s=600.0)})
    state = make_node(config, [make_instance(State.STARTED, "svc1")])
    [reply] = replies_to({"request": "instances"}, state)
    assert reply["instances"]["svc1"]["nodes"] == {"deb1": "STARTED", "deb2": "UNKNOWN"}


def test_status_reply_includes_when_service_last_ran_on_peer(tmp_path):
    """A timer that is started here makes up for what was due since then, and for nothing else."""
    changes = [("n1", "STARTED", "01"), ("n1", "STOPPING", "04"), ("n1", "STOPPED", "06")]
    with (tmp_path / "hb.journal").open("wb") as file:
        for node, state, minute in changes:
            facts = Facts(node, before="", after=state)
            wall = f"2014-06-12T03:{minute}:00.000Z"
            entry = JournalRecord(60.0 * int(minute), wall, "n2", "svc1", "peer state", "", "", "", (), facts)
            file.write(encode_record(entry))
    state = make_node(make_config(), [make_instance(State.STOPPED)])

    until = partial(last_ran_elsewhere, tmp_path / "hb.journal", "n2")
    for service, expected in (("svc1", parse_wall_s("2014-06-12T03:04:00Z")), ("gone", None)):
        [reply] = replies_to({"request": "ran", "service": service}, state, ran_elsewhere_at=until)
        assert reply["elsewhere_until"] == expected


@pytest.mark.parametrize(
    ("age_s", "force", "is_refused"), [(0.5, False, True), (0.5, True, False), (60.0, False, False)]
)
def test_unfreeze_is_refused_while_peer_speaks_only_openha_protocol(age_s, force, is_refused):
    """Each node would count the other one as dead, and start the services that run there."""
    config = make_config()
    state = make_node(config, [make_instance(State.FROZEN_STOP)])
    theirs = next(link for link in config.links if link.node == "deb2")
    counters = {theirs.id: LinkCounters(theirs.id, LinkRole.LISTENER, openha_at=NOW - age_s)}
    inbox = SimpleQueue()
    request = {"request": "command", "verb": "unfreeze", "services": ["svc1"], "force": force}
    replies = replies_to(request, state, inbox, lambda: counters)
    assert inbox.empty() is is_refused
    if is_refused:
        assert replies[0]["code"] == ExitCode.REFUSED
        assert "deb2 runs OpenHA" in replies[0]["error"]
        assert "set protocol = both in hb.conf" in replies[0]["error"]


@pytest.mark.parametrize("is_behind", [True, False])
def test_new_service_file_is_loaded_before_rejecting_unknown_service_name(is_behind):
    before, after = make_config(services=("svc1",)), make_config(services=("svc1", "new"))
    state = make_node(before, [make_instance(State.STOPPED)])
    batches, reloads = [], []
    inbox = SimpleNamespace(put=lambda *orders: batches.append([order.event.service for order in orders]))

    def reload(done, is_final, removed):
        reloads.append(is_final)
        done(SimpleNamespace(config=after))

    request = {"request": "command", "verb": "on", "services": ["svc1", "new"]}
    replies = replies_to(request, state, inbox, reload=reload, config_outdated=lambda: is_behind)
    if is_behind:
        assert batches == [["svc1", "new"]], "one turn gets the whole command"
        assert (reloads, replies) == ([False], [])
    else:
        assert reloads == []
        assert replies[0]["code"] == ExitCode.NOT_RUNNING


@pytest.mark.parametrize("names", [["web"], None])
def test_command_does_not_deny_a_service_while_the_agent_has_not_listed_the_services(names):
    """Which services there are is unknown, so neither "no such service" nor "done for all" is true."""
    request = {"request": "command", "verb": "unfreeze", "services": names}
    replies = replies_to(request, make_node(make_config(services=()), []), are_services_listed=lambda: False)
    assert (replies[0]["ok"], replies[0]["code"]) == (False, ExitCode.UNKNOWN)
    assert "the agent has not listed this node's services" in replies[0]["error"]


def test_command_does_not_deny_a_new_service_if_its_reload_gets_no_list():
    state, listed = make_node(make_config(), [make_instance(State.STOPPED)]), [True]

    def reload(done, _is_final, _removed):
        listed[0] = False
        done(SimpleNamespace(config=state.config))

    request = {"request": "command", "verb": "on", "services": ["new"]}
    replies = replies_to(
        request, state, reload=reload, config_outdated=lambda: True, are_services_listed=lambda: listed[0]
    )
    assert [answer["code"] for answer in replies] == [ExitCode.UNKNOWN]


def test_comparison_is_refused_if_nothing_compares():
    replies = replies_to({"request": "compare"}, None)
    assert [(reply["ok"], reply["code"]) for reply in replies] == [(False, ExitCode.FAILED)]

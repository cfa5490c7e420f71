"""A briefly invalid file does not disturb a service, and a reload removes no protection unless forced."""

from __future__ import annotations

from dataclasses import replace

import pytest
from core_builders import make_config

from opensvc_hb.core.config import Policies, Service, TakeoverPolicy
from opensvc_hb.daemon.configuration.keeping import FORGET_S, Files, keep
from opensvc_hb.daemon.configuration.protection import losses
from opensvc_hb.links.keyring import generate, rotate

WEB = Service("web", "web", ("n1", "n2"))
BEFORE = {"web": WEB}


def files(error="", exists=True, disabled=()):
    return Files(lambda _svcname: error, lambda _svcname: exists, frozenset(disabled))


def test_what_the_files_declare_is_in_force():
    """New services, other time limits, another order of the nodes."""
    other = replace(WEB, nodes=("n2", "n1", "n3"), start_limit_s=5.0)
    found = keep(BEFORE, [other, replace(WEB, name="db", svcname="db")], files(), 0.0)
    assert [service.name for service in found.services] == ["web", "db"]
    assert found.services[0] == other
    assert (found.problems, found.gone) == ((), {})


@pytest.mark.parametrize(
    ("known", "why"),
    [
        (files("web.env:3: 'x' is neither"), "web: fix its file (web.env:3: 'x' is neither)"),
        (files(), "web: its file does not give it to the heartbeat any more: fix its nodes, or [hb#N]"),
        (files(exists=False), "web: its file is gone: put it back"),
    ],
)
def test_a_service_stays_as_it_was_while_its_file_does_not_say_so(known, why):
    """Nothing new is started meanwhile, and one line tells why."""
    found = keep(BEFORE, [], known, 5.0, forget_s=lambda _name: FORGET_S)
    assert found.services == (replace(WEB, obstacle=why),)
    (line,) = found.problems
    assert line.startswith(f"{why}; until then it stays as it was")
    assert line.endswith(": hbmgr reload --force")
    (running,) = keep(BEFORE, [], known, 5.0).problems
    assert running.endswith(": hbmgr off web"), "it is not forgotten while it runs"
    again = keep({"web": found.services[0]}, [WEB], known, 9.0, found.gone)
    assert (again.services, again.problems, again.gone) == ((WEB,), (), {})


def test_a_service_is_forgotten_when_it_is_stopped_and_its_file_gone_for_a_while():
    """One that runs never is; one whose file disables it at once."""
    found = keep(BEFORE, [], files(exists=False), 5.0)
    later = 5.0 + FORGET_S
    assert keep(BEFORE, [], files(exists=False), later - 1.0, found.gone, lambda _name: FORGET_S).services
    assert keep(BEFORE, [], files(exists=False), later, found.gone).services
    assert not keep(BEFORE, [], files(exists=False), later, found.gone, lambda _name: FORGET_S).services
    assert not keep(BEFORE, [], files(exists=False), 5.0, forget_s=lambda _name: 0.0).services, "it is off"
    assert not keep(BEFORE, [], files(disabled=["web"]), 5.0, forget_s=lambda _name: FORGET_S).services


def test_a_file_that_is_cut_takes_no_node_and_no_name_away():
    """Where one node is missing in the list, it would start beside the other."""
    cut = replace(WEB, name="w", nodes=("n1",), stop_limit_s=7.0)
    found = keep(BEFORE, [cut], files(), 0.0)
    assert found.services == (replace(WEB, stop_limit_s=7.0),)
    # an alarm ends with what can be typed as it stands
    assert [line.rpartition(": ")[2] for line in found.problems] == ["hbmgr reload --force"] * 2


def test_a_node_that_the_cluster_does_not_have_takes_no_service_away():
    """A typing error in the list of nodes; the right ones stay in force."""
    known = replace(files(), nodes=("n1", "n2"))
    found = keep(BEFORE, [replace(WEB, nodes=("n1", "m2"))], known, 0.0)
    assert found.services == (WEB,)
    assert found.problems == ("web: DEFAULT.nodes: m2 not in /etc/opensvc/hb/nodes: it stays on n1, n2",)


def test_of_two_files_with_one_name_the_one_that_was_there_first_stays():
    """Whichever comes first in the alphabet."""
    copy = replace(WEB, svcname="backup-web", obstacle="both")
    (found,) = keep(BEFORE, [copy], files(), 0.0).services
    assert found.svcname == "web"


KEYS = generate()


def test_protection_that_would_be_lost_is_named():
    """The lease, a path, a node, a question to the operator, the key."""
    before = make_config(links=("net", "dio"), policies=Policies(takeover=TakeoverPolicy.ASK))
    assert losses(before, before, KEYS, KEYS) == ()
    found = losses(before, make_config(links=("net",)), KEYS, generate())
    assert [line.rpartition("(")[2] for line in found] == [
        "no disk or etcd line of deb1, deb2 in monitor)",
        "hb.conf)",
        "monitor)",
        "monitor)",
        "key)",
    ]


def test_a_node_that_nothing_would_switch_off_any_more_is_named():
    """A copy of hb.conf without its last sections reads well."""
    after = make_config()
    before = replace(after, fenced=frozenset({"deb2"}))
    (lost,) = losses(before, after, KEYS, KEYS)
    assert "switch deb2 off" in lost
    assert losses(after, before, KEYS, KEYS) == ()


def test_more_protection_and_each_step_of_a_new_key_are_taken_at_once():
    """Only what is taken away needs a word."""
    before = make_config(links=("net",))
    after = make_config(links=("net", "dio"), policies=Policies(takeover=TakeoverPolicy.ASK))
    old = KEYS
    for _ in range(3):
        new = rotate(old)
        assert losses(before, after, old, new) == ()
        old = new

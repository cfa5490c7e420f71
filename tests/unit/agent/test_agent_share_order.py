"""The address of a service with a shared directory is there only while the directory is exported."""

import pytest

from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of
from tests.unit.agent_site import BASE

pytestmark = pytest.mark.slow

SHARING = BASE + "".join(
    f"[{rid}]\ntype = fake\nfile = FILE:{rid.replace('#', '')}\n"
    for rid in ("ip#1", "ip#2", "disk#1", "fs#1", "share#1", "share#2", "container#1")
)
ORDER = ("disk#1", "fs#1", "share#1", "share#2", "ip#1", "ip#2", "container#1")
STARTS = [f"start {rid}" for rid in ORDER]
STOPS = [f"stop {rid}" for rid in reversed(ORDER)]


@pytest.mark.parametrize(
    ("action", "expected"),
    [("start", STARTS), ("stop", STOPS), ("shutdown", STOPS), ("restart", STOPS + STARTS)],
)
def test_ip_address_starts_after_nfs_shares_and_stops_before_them(site, action, expected):
    site.service("svc", SHARING)
    assert site.act(action) == 0
    assert site.journal == expected


def test_boot_action_starts_ip_address_after_nfs_shares(site):
    site.service("svc", SHARING.replace("nodes", "autostart_node = n1\nnodes", 1))
    assert site.act("boot") == 0
    assert site.journal == STARTS
    site.service("svc", SHARING.replace("type = fake", "type = fake\nalways_on = nodes"))
    assert site.act("shutdown") == 0
    assert site.journal == STOPS
    assert site.act("boot") == 0
    assert site.journal == STARTS


@pytest.mark.parametrize(
    ("fails", "expected"),
    [
        ("container1", [*STARTS[:-1], *STOPS[1:]]),
        ("ip2", [*STARTS[:-2], *STOPS[2:]]),
        ("share2", [*STARTS[:3], *STOPS[4:]]),
    ],
)
def test_rollback_removes_ip_address_before_nfs_shares(site, fails, expected):
    site.service("svc", SHARING.replace(f"FILE:{fails}\n", f"FILE:{fails}\nfails = start\n"))
    assert site.act("start") == 1
    assert site.journal == expected


def test_ip_address_already_in_use_prevents_start_before_any_change(site):
    site.service("svc", SHARING.replace("FILE:ip1\n", "FILE:ip1\nfails = veto\n"))
    assert site.act("start") == 1
    assert site.journal == []
    assert site.log[-1] == "ERROR SVC start aborted due to resource ip#1 conflict"


def test_selecting_resources_by_id_keeps_order_of_nfs_shares_and_ip_addresses(site):
    site.service("svc", SHARING)
    chosen = ("ip#1", "share#1", "container")
    assert site.act("start", rids=chosen) == 0
    assert site.act("stop", rids=chosen) == 0
    journal = site.journal
    assert journal[:3] == ["start share#1", "start ip#1", "start container#1"]
    assert journal[3:] == ["stop container#1", "stop ip#1", "stop share#1"]


@pytest.mark.parametrize("family", ["ip", "share"])
def test_actions_like_startip_touch_only_their_resource_group(site, family):
    site.service("svc", SHARING)
    assert site.act(f"start{family}") == 0
    assert site.act(f"stop{family}") == 0
    verbs = ("start {}#1", "start {}#2", "stop {}#2", "stop {}#1")
    assert site.journal == [verb.format(family) for verb in verbs]


def test_monitored_resources_are_restarted_in_the_order_of_the_start(site):
    """An address that was restarted before its share would answer without it."""
    site.service("svc", SHARING.replace("nodes", "monitor = true\nnodes", 1))
    watched = monitoring_of(site.loader.service("svc")).resources
    assert [f"start {resource.rid}" for resource in watched] == STARTS

"""Standing advice on a configuration that is valid but has drawbacks."""

import pytest

from opensvc_hb.core.model.config import Policies, TakeoverPolicy
from opensvc_hb.daemon.advice.failure_forecast import forecast
from opensvc_hb.daemon.advice.settings import (
    boot_wait_notes,
    permanent_warnings,
    safety_notes,
    service_count_notes,
)
from tests.core_builders import make_config


def many(count, timeout_s, nodes=("deb1", "deb2")):
    """The configuration of a cluster with so many services."""
    names = [f"svc{number}" for number in range(count)]
    return make_config(timeout_s=timeout_s, services=names, nodes=nodes)


def test_check_suggests_longer_timeout_when_it_is_too_short_for_number_of_services():
    [note] = service_count_notes(many(1001, 0.3))
    assert note.line.startswith("1001 services are many for a timeout of 0.3 s: ")
    assert note.line.endswith("; set 5.1 s or more in /etc/opensvc/hb/monitor")
    assert service_count_notes(many(1001, 5.1)) == []
    assert note in permanent_warnings(many(1001, 0.3))


@pytest.mark.parametrize(
    ("count", "timeout_s"), [(200, 1.0), (60, 0.3), (220, 1.1), (460, 2.3), (1000, 10.0)]
)
def test_no_timeout_advice_is_given_when_timeout_is_long_enough_for_number_of_services(count, timeout_s):
    assert service_count_notes(many(count, timeout_s)) == []


def test_single_node_gets_no_timeout_advice():
    assert service_count_notes(many(1000, 0.3, nodes=("deb1",))) == []


def test_advice_warns_if_boot_wait_is_shorter_than_peer_restart_grace_period():
    short = Policies(wait_for_peer_s=30.0, restart_within_s=60.0)
    [note] = boot_wait_notes(make_config(policies=short))
    assert note.line.startswith("wait_for_peer = 30 is shorter than restart_within = 60: ")
    assert note.line.endswith("; set it to 60 or more in hb.conf")
    asks = Policies(wait_for_peer_s=30.0, restart_within_s=60.0, takeover=TakeoverPolicy.ASK)
    assert boot_wait_notes(make_config(policies=short, links=("net", "dio"))) == []
    assert boot_wait_notes(make_config(policies=asks)) == []
    assert boot_wait_notes(make_config(policies=Policies())) == []


def test_check_advice_covers_all_nodes_in_cluster_of_more_than_two():
    three = make_config(links=("net", "dio"), nodes=("deb1", "deb2", "deb3"))
    assert "a node that not all others hear" in safety_notes(three)[0].line
    assert "hbmgr confirm-dead" in safety_notes(three)[0].line
    assert any("all lose power" in line for line in forecast(three).table())

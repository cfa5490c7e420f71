"""The ip driver, with a network of its own; and the packets it sends."""

import ipaddress
import socket
import types
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.agent.resource import UNREACHED, ActionError, Status
from opensvc_hb.linux.network.addresses import IpRecord
from opensvc_hb.linux.readings import one_round
from tests.unit.driver_loader import checked, module, obstacle_of
from tests.unit.drivers.fake_network import MAC, STRANGER, FakeNetwork, at, ip

ADDRESS = ipaddress.ip_address("37.59.71.26")


def test_start_probes_for_conflict_then_adds_and_announces_address(tmp_path):
    network = FakeNetwork()
    made, recorder = ip(tmp_path, network)
    made.start()
    assert network.did == [
        "probe 37.59.71.26 eth0",
        "add 37.59.71.26/24 eth0",
        "announce 37.59.71.26 eth0",
        "announce later",
    ]
    assert recorder.texts("INFO") == [
        "ip addr add 37.59.71.26/24 dev eth0 label eth0:1",
        "announced 37.59.71.26 at 02:00:00:00:00:01 on eth0",
    ]
    assert made.activated is True
    assert made.status() is Status.UP


def test_second_start_or_stop_changes_nothing(tmp_path):
    network = FakeNetwork()
    made, recorder = ip(tmp_path, network)
    made.start()
    made.start()
    assert made.activated is False
    made.stop()
    made.stop()
    assert network.did[4:] == ["delete 37.59.71.26/24 eth0"]
    assert recorder.texts()[2:] == [
        "37.59.71.26 is already up on eth0",
        "ip addr del 37.59.71.26/24 dev eth0",
        "37.59.71.26 is already down on eth0",
    ]


def test_all_addresses_of_service_are_probed_at_once(tmp_path):
    network, resources = FakeNetwork(), []
    for number in (26, 27, 28):
        context_changes = {"service_resources": lambda: resources}
        made, _recorder = ip(
            tmp_path,
            network,
            rid=f"ip#{number}",
            context_changes=context_changes,
            ipname=f"37.59.71.{number}",
        )
        resources.append(made)
    assert [made.may_start() for made in resources] == [None, None, None]
    assert network.did == [
        "probe 37.59.71.26 eth0 beside 37.59.71.27 beside 37.59.71.28",
        "probe 37.59.71.27 eth0",
        "probe 37.59.71.28 eth0",
    ]


def test_expired_ip_conflict_probes_of_remaining_addresses_are_repeated_together(tmp_path, monkeypatch):
    """An answer is valid for 10 s: however many there are, each costs no question of its own."""
    host = module("ip.host")
    clock = [0.0]
    monkeypatch.setattr(host, "boottime", lambda: clock[0])
    network = FakeNetwork()
    everyone = []
    context_changes = {"service_resources": lambda: everyone}
    for number in range(1, 31):
        made, _ = ip(
            tmp_path,
            network,
            rid=f"ip#{number}",
            context_changes=context_changes,
            ipname=f"37.59.71.{100 + number}",
        )
        everyone.append(made)
    for made in everyone:
        assert made.may_start() is None
    for made in everyone:
        made.start()
        clock[0] += 0.9
    asked = [step.count(" beside ") for step in network.did if step.startswith("probe")]
    assert len(network.addresses) == 31
    assert [count for count in asked if count] == [29, 17, 5], "at the veto, and whenever 10 s are over"


def cut(network, name="eth0"):
    """Pull the cable of an interface."""
    network.interfaces = tuple(
        replace(each, has_carrier=False) if each.name == name else each for each in network.interfaces
    )


def test_address_on_interface_without_link_is_reported_as_unreachable(tmp_path):
    network = FakeNetwork()
    made, _ = ip(tmp_path, network)
    cut(network)
    assert obstacle_of(made) == "interface eth0 has no link: look at its cable and its switch port"
    made.start()
    assert (made.status(), made.held()) == (Status.UP, ("address 37.59.71.26 on eth0",))
    made.is_sought = False
    assert made.status() is Status.DOWN
    assert made.messages == [f"{UNREACHED}{obstacle_of(made)}"]
    made.stop()
    assert made.held() == ()


def test_advice_after_ifdown_is_ifup(tmp_path):
    """With only its link set up, the interface has no subnet, and clients do not reach the service."""
    (tmp_path / "ifstate.eth0").write_text("\n")
    (tmp_path / "ifstate.eth1").write_text("eth1\n")
    commands = [module("ip._concerns").command_to_set_up(name, tmp_path) for name in ("eth0", "eth1", "eth2")]
    assert commands == ["ifup eth0", "ip link set eth1 up", "ip link set eth2 up"]


def test_gratuitous_arp_is_sent_at_each_status_check(tmp_path):
    network = FakeNetwork()
    everyone = []
    for number in range(1, 4):
        context_changes = {"service_resources": lambda: everyone}
        made, _ = ip(
            tmp_path,
            network,
            rid=f"ip#{number}",
            context_changes=context_changes,
            ipname=f"37.59.71.{100 + number}",
        )
        everyone.append(made)
        made.start()
    everyone[1].stop()
    network.did.clear()
    for made in everyone:
        made.remind()
    assert network.did == ["remind 37.59.71.101 37.59.71.103"]


def test_address_in_use_by_another_host_is_never_taken(tmp_path):
    network = FakeNetwork(elsewhere=("37.59.71.26",))
    made, recorder = ip(tmp_path, network)
    why = f"37.59.71.26 is already up on another host: {STRANGER}"
    assert made.may_start() == why
    with pytest.raises(ActionError, match=f"^{why}$"):
        made.start()
    assert network.did == ["probe 37.59.71.26 eth0", "probe 37.59.71.250 eth0"] * 2
    assert recorder.texts() == [
        "checking 37.59.71.26 availability",
        f"37.59.71.26 is answered for by {STRANGER}",
        f"37.59.71.26 is answered for by {STRANGER}",
    ]


def cards_of_deb2(*, gone):
    """What the daemon says of the other node."""
    return {"ask_daemon": lambda _request: {"cards": {STRANGER: {"node": "deb2", "gone": gone}}}}


def test_arp_reply_from_node_proven_dead_is_not_an_address_conflict(tmp_path):
    """The kernel of a hung node may answer ARP requests for hours."""
    network = FakeNetwork(elsewhere=("37.59.71.26",))
    made, recorder = ip(tmp_path, network, context_changes=cards_of_deb2(gone=True))
    assert made.may_start() is None
    made.start()
    assert network.did[:3] == ["probe 37.59.71.26 eth0"] * 2 + ["add 37.59.71.26/24 eth0"]
    assert "that is deb2, which is gone: " in " ".join(recorder.texts())


def test_late_announcement_of_the_former_node_is_no_conflict(tmp_path):
    class Announcing(FakeNetwork):
        def other_host(self, *arguments, **keywords):
            answer = super().other_host(*arguments, **keywords)
            self.elsewhere = ()
            return answer

    made, _recorder = ip(
        tmp_path, Announcing(elsewhere=("37.59.71.26",)), context_changes=cards_of_deb2(gone=False)
    )
    assert made.may_start() is None


def test_address_is_not_taken_from_node_not_proven_dead(tmp_path):
    network = FakeNetwork(elsewhere=("37.59.71.26",))
    made, _recorder = ip(tmp_path, network, context_changes=cards_of_deb2(gone=False))
    assert made.may_start() == f"37.59.71.26 is already up on another host: deb2 ({STRANGER})"


def test_conflict_message_says_when_conflicting_host_is_not_a_cluster_node(tmp_path):
    context_changes = {
        "ask_daemon": lambda _request: {"cards": {"02:00:00:00:00:02": {"node": "deb2", "gone": True}}}
    }
    made, _recorder = ip(tmp_path, FakeNetwork(elsewhere=("37.59.71.26",)), context_changes=context_changes)
    assert made.may_start().endswith(f": {STRANGER}, which is none of this cluster's nodes")


def test_proxy_arp_router_is_identified_in_conflict_message(tmp_path):
    network = FakeNetwork(elsewhere=("37.59.71.26", "37.59.71.250", "37.59.71.232"))
    made, _recorder = ip(tmp_path, network)
    assert "a router with proxy ARP" in made.may_start()


def test_service_address_does_not_replace_source_address_of_node(tmp_path):
    """A narrower netmask would bring a route of its own, with the service's address as its source."""
    network = FakeNetwork()
    made, recorder = ip(tmp_path, network, netmask="25")
    made.start()
    assert network.did[1] == "add 37.59.71.26/25 eth0 without route"
    assert recorder.texts()[0].endswith("label eth0:1 noprefixroute")


def test_start_reuses_address_conflict_probe_that_just_passed(tmp_path):
    network = FakeNetwork()
    made, _ = ip(tmp_path, network)
    assert made.may_start() is None
    made.start()
    assert [word for word in network.did if word.startswith("probe")] == ["probe 37.59.71.26 eth0"]


def test_address_already_on_this_node_does_not_block_start(tmp_path):
    network = FakeNetwork(addresses=(at("eth0", "37.59.71.26", label="eth0:3"),))
    made, recorder = ip(tmp_path, network)
    assert made.may_start() is None
    assert network.did == []
    assert recorder.texts() == ["checking 37.59.71.26 availability"]


def test_address_counts_as_up_only_on_configured_interface(tmp_path):
    network = FakeNetwork(addresses=(at("eth0", "37.59.71.10"), at("lo", "37.59.71.26", 32)))
    made, _ = ip(tmp_path, network)
    assert (made.status(), made.messages) == (Status.DOWN, ["37.59.71.26 on lo, not on eth0"])
    assert (made.may_start(), made.held()) == (None, ())
    made.start()
    made.messages.clear()
    assert (made.status(), made.messages) == (Status.UP, ["37.59.71.26 on lo, too"])
    assert made.held() == ("address 37.59.71.26 on eth0",)
    made.stop()
    assert (made.status(), made.held()) == (Status.DOWN, ())
    assert [held.interface for held in network.read().entries_of(ADDRESS)] == ["lo"]


def test_stop_removes_address_from_old_interface_after_config_change(tmp_path):
    network = FakeNetwork()
    ip(tmp_path, network)[0].start()
    changed, _ = ip(tmp_path, network, ipdev="enx020000000001")
    assert (changed.status(), changed.held()) == (Status.DOWN, ("address 37.59.71.26 on eth0",))
    changed.stop()
    assert network.read().entries_of(ADDRESS) == ()
    ip(tmp_path, network)[0].start()
    changed.start()
    assert [held.interface for held in network.read().entries_of(ADDRESS)] == ["enx020000000001"]


OWN = "37.59.71.10"


@pytest.mark.parametrize(
    ("known", "hosts", "why"),
    [
        ({}, "", "eth0 had it before this service was ever started here"),
        ({"expires": True}, "", "it was given to the node for a time, as by DHCP"),
        ({"secondary": True}, f"{OWN} deb1.example.com deb1\n", "hosts has it for deb1"),
    ],
)
def test_own_address_of_node_is_refused_as_service_address(tmp_path, known, hosts, why):
    (tmp_path / "hosts").write_text(hosts)
    network = FakeNetwork(addresses=(at("eth0", OWN, **known),))
    made, recorder = ip(tmp_path, network, ipname=OWN)
    assert why in made.may_start()
    with pytest.raises(ActionError, match=r"^37\.59\.71\.10 on eth0 is this node's own address \("):
        made.start()
    assert made.status() is Status.DOWN
    assert why in made.messages[0]
    assert (made.holds(), made.held()) == ((), ())
    made.stop()
    assert why in recorder.texts("WARNING")[0]
    assert network.did == []
    elsewhere, _ = ip(tmp_path, network, ipname=OWN, ipdev="enx020000000001")
    assert why in elsewhere.may_start()


@pytest.mark.parametrize(
    ("known", "started"),
    [({"label": "eth0:1"}, False), ({"secondary": True}, False), ({}, True)],
    ids=["an agent's", "beside the node's own", "an earlier release's, alone on its interface"],
)
def test_address_added_outside_our_start_is_treated_as_service_address(tmp_path, known, started):
    network = FakeNetwork(addresses=(at("eth0", "37.59.71.26", **known),))
    if started:
        (tmp_path / "run/opensvc").mkdir(parents=True)
        (tmp_path / "run/opensvc/svc1.started").touch()
    made, _ = ip(tmp_path, network)
    assert (made.status(), made.may_start()) == (Status.UP, None)
    made.start()
    assert made.activated is False
    made.stop()
    assert network.did == ["delete 37.59.71.26/24 eth0"]


def test_stop_keeps_own_address_of_node_even_if_edited_service_file_now_names_it(tmp_path):
    network = FakeNetwork(addresses=(at("eth0", OWN),))
    (tmp_path / "run/opensvc").mkdir(parents=True)
    (tmp_path / "run/opensvc/svc1.started").touch()
    ip(tmp_path, network)[0].start()
    changed, _ = ip(tmp_path, network, ipname=OWN)
    changed.stop()
    assert [str(held) for held in network.addresses] == [f"{OWN} on eth0"]


def test_address_left_by_crash_is_still_recognised_as_service_address(tmp_path):
    network = FakeNetwork(addresses=())
    first, _ = ip(tmp_path, network, netmask="24")
    first.start()
    network.addresses = [at("eth0", "37.59.71.26")]
    later, _ = ip(tmp_path, network, netmask="24")
    assert (later.status(), later.held()) == (Status.UP, ("address 37.59.71.26 on eth0",))


def test_address_gets_first_free_interface_label_like_opensvc(tmp_path):
    network = FakeNetwork(addresses=(at("eth0", "37.59.71.10"), at("eth0", "37.59.71.9", label="eth0:1")))
    ip(tmp_path, network)[0].start()
    ip(tmp_path, network, rid="ip#2", ipname="37.59.71.27", ipdev="enx020000000001")[0].start()
    ip(tmp_path, network, rid="ip#3", ipname="fd00::50")[0].start()
    assert [held.label for held in network.addresses[2:]] == ["eth0:2", "enx020000000001", "eth0"]


def test_simultaneous_arp_probe_by_other_host_counts_as_address_conflict(tmp_path):
    made, _ = ip(tmp_path, FakeNetwork(wanted=("37.59.71.26",)))
    wanted = "37.59.71.26 is wanted by 02:00:00:00:00:99 at the same time"
    assert made.may_start() == f"{wanted}: a switch that probes, if it never takes it"
    made, _ = ip(tmp_path, FakeNetwork(wanted=("37.59.71.26",)), context_changes=cards_of_deb2(gone=False))
    assert made.may_start() == f"{wanted}: deb2"


def test_conflict_probe_is_repeated_if_arp_traffic_for_address_was_seen_since(tmp_path):
    network = FakeNetwork()
    made, _ = ip(tmp_path, network)
    assert made.may_start() is None
    network.was_disturbed, network.elsewhere = True, ("37.59.71.26",)
    with pytest.raises(ActionError, match="already up on another host"):
        made.start()


@pytest.mark.parametrize(
    ("device", "reason"),
    [
        ("eth9", r"^interface eth9 not found\. Cannot stack over it\.$"),
        ("eth1", r"^interface eth1 is not set up\. Cannot stack over it\.$"),
    ],
)
def test_missing_or_down_interface_fails_start(tmp_path, device, reason):
    made, _ = ip(tmp_path, FakeNetwork(), ipdev=device)
    assert made.may_start() is None
    with pytest.raises(ActionError, match=reason):
        made.start()


@pytest.mark.parametrize(
    ("written", "addresses", "bits"),
    [
        ({"netmask": "255.255.255.128"}, (at("eth0", "37.59.71.10", 24),), 25),
        ({"netmask": "26"}, (at("eth0", "37.59.71.10", 24),), 26),
        ({"netmask": "ffffff00"}, (), 24),
        ({}, (at("eth0", "37.59.71.10", 23), at("eth0", "10.0.0.1", 8)), 23),
        ({}, (at("eth0", "10.0.0.1", 8), at("eth0", "37.59.71.10", 23)), 23),
        ({}, (at("eth0", "10.0.0.1", 8), at("eth0", "172.16.0.1", 12)), 8),
        ({}, (at("lo", "127.0.0.1", 8), at("eth0", "fd00::1", 64)), 32),
    ],
)
def test_netmask_comes_from_keyword_or_else_from_interface_subnet(tmp_path, written, addresses, bits):
    network = FakeNetwork(addresses=addresses)
    made, _ = ip(tmp_path, network, **written)
    made.start()
    assert network.did[1].startswith(f"add 37.59.71.26/{bits} eth0")


def test_netmask_too_long_for_address_family_is_refused(tmp_path):
    made, _ = ip(tmp_path, FakeNetwork(), netmask="64")
    with pytest.raises(ActionError, match="netmask 64 is too long"):
        made.start()


@pytest.mark.parametrize("text", ["", "255.0.255.0", "0.0.0.255", "129", "/24", "mask"])
def test_invalid_netmasks_are_refused(tmp_path, text):
    with pytest.raises(ValueError, match="not a netmask"):
        ip(tmp_path, FakeNetwork(), netmask=text)


@pytest.mark.parametrize("text", ["", "-a", "two words", "10.9.0.300", "10.9.0", "http://web"])
def test_invalid_host_names_are_refused(tmp_path, text):
    with pytest.raises(ValueError, match="neither a host name nor an address"):
        ip(tmp_path, FakeNetwork(), ipname=text)


def test_address_with_prefix_length_is_refused_with_hint(tmp_path):
    with pytest.raises(ValueError, match=r"write ipname = 10\.9\.0\.8 and netmask = 24$"):
        ip(tmp_path, FakeNetwork(), ipname="10.9.0.8/24")


@pytest.mark.parametrize("text", ["", "10.9.0.8", "a/b", "an-interface-too-long"])
def test_invalid_interfaces_are_refused(tmp_path, text):
    with pytest.raises(ValueError, match="no interface, as `ip link` shows them"):
        ip(tmp_path, FakeNetwork(), ipdev=text)


FOUND = "37.59.71.26     STREAM app.opensvc.com\n37.59.71.26     DGRAM  \n37.59.71.26     RAW    \n"


def test_host_name_is_resolved_once_per_action(tmp_path):
    made, _ = ip(
        tmp_path,
        FakeNetwork(),
        [("getent ahostsv4 app.opensvc.com", (0, FOUND, ""))],
        ipname="app.opensvc.com",
    )
    assert made.status() is Status.DOWN
    made.start()
    assert made.status() is Status.UP
    assert made.label == "app.opensvc.com@eth0"


def test_name_with_only_ipv6_address_resolves_to_it(tmp_path):
    transcript = [
        ("getent ahostsv4 six", (2, "", "")),
        ("getent ahostsv6 six", (0, "::ffff:10.0.0.1 STREAM six\nfd00::50  STREAM six\n", "")),
    ]
    network = FakeNetwork()
    made, _ = ip(tmp_path, network, transcript, ipname="six")
    made.start()
    assert "add fd00::50/128 eth0" in network.did


@pytest.mark.parametrize("answer", [(2, "", ""), ActionError("'getent ...' did not end within 5 s, killed")])
def test_unresolvable_name_warns_and_fails_start(tmp_path, answer):
    lines = [("getent ahostsv4 nosuch", answer)]
    if not isinstance(answer, ActionError):
        lines.append(("getent ahostsv6 nosuch", answer))
    made, recorder = ip(tmp_path, FakeNetwork(), lines, ipname="nosuch")
    assert made.status() is Status.WARN
    assert made.messages == ["could not resolve nosuch to an ip address"]
    assert made.may_start() is None
    with pytest.raises(ActionError, match=r"^could not resolve nosuch to an ip address$"):
        made.start()
    assert recorder.lines == []
    made.stop()
    assert made.held() == ()


NAME = "app.opensvc.com"


def test_stop_releases_address_without_resolving_name(tmp_path):
    network = FakeNetwork()
    ip(tmp_path, network, [(f"getent ahostsv4 {NAME}", (0, FOUND, ""))], ipname=NAME)[0].start()
    later, _ = ip(tmp_path, network, ipname=NAME)
    assert (later.status(), later.held()) == (Status.UP, ("address 37.59.71.26 on eth0",))
    later.start()
    later.stop()
    later.stop()
    assert later.held() == ()
    assert network.did[-1] == "delete 37.59.71.26/24 eth0"


def test_start_uses_last_known_address_when_dns_is_down(tmp_path):
    network = FakeNetwork()
    first, _ = ip(tmp_path, network, [(f"getent ahostsv4 {NAME}", (0, FOUND, ""))], ipname=NAME)
    first.start()
    first.stop()
    hangs = [(f"getent ahostsv4 {NAME}", ActionError("killed"))]
    later, recorder = ip(tmp_path, network, hangs, ipname=NAME)
    assert later.status() is Status.DOWN
    later.start()
    assert later.status() is Status.UP
    assert recorder.texts("WARNING") == [
        f"could not resolve {NAME} to an ip address. It gets 37.59.71.26, as at its last start."
    ]


def test_address_is_not_assumed_released_if_its_name_is_unresolvable_and_was_never_saved(tmp_path):
    (tmp_path / "run/opensvc").mkdir(parents=True)
    (tmp_path / "run/opensvc/svc1.started").touch()
    hangs = [(f"getent ahostsv4 {NAME}", ActionError("killed"))]
    made, _ = ip(tmp_path, FakeNetwork(), hangs, ipname=NAME)
    for action in (made.stop, made.held):
        with pytest.raises(ActionError, match="it may still be on eth0"):
            action()


def test_failure_to_save_resolved_address_does_not_prevent_start(tmp_path):
    (tmp_path / "run").write_text("a file where a directory should be")
    network = FakeNetwork()
    made, recorder = ip(tmp_path, network)
    made.start()
    assert "a stop must find 37.59.71.26 on eth0 without this note" in recorder.texts("WARNING")[0]
    made.stop()
    assert network.read().entries_of(ADDRESS) == ()


def test_stop_keeps_other_addresses_of_same_subnet(tmp_path):
    network = FakeNetwork(
        addresses=(at("eth0", "37.59.71.26", label="eth0:1"), at("eth0", "37.59.71.27", secondary=True)),
    )
    made, _ = ip(tmp_path, network)
    made.stop()
    assert network.did == ["promote eth0", "delete 37.59.71.26/24 eth0"]


def test_address_is_announced_only_when_present_on_this_node(tmp_path):
    network = FakeNetwork()
    made, _ = ip(tmp_path, network)
    made.announce()
    assert network.did == []
    made.start()
    del network.did[:]
    made.announce()
    assert network.did == ["announce 37.59.71.26 eth0", "announce later"]


def test_failed_arp_announcement_is_only_a_warning(tmp_path):
    class Mute(FakeNetwork):
        def announce(self, interface, address):
            raise OSError(100, "Network is down")

    made, recorder = ip(tmp_path, Mute())
    made.start()
    assert recorder.texts("WARNING") == ["37.59.71.26 is not announced on eth0: Network is down"]


@pytest.fixture(autouse=True)
def interfaces_of_the_fake(monkeypatch):
    """The agent asks the kernel whether `ipdev` exists."""
    names = [(interface.index, interface.name) for interface in FakeNetwork().interfaces]
    monkeypatch.setattr(socket, "if_nameindex", lambda: names)


CONCERNS = [
    ({"ipdev": "eth9"}, "interface eth9 not found: set ipdev to one that this node has (lo, eth0, "),
    (
        {"ipdev": "eth1", "netmask": "24"},
        "interface eth1 is not set up, which it must also be after a boot: ip link set eth1 up",
    ),
    ({"ipdev": "enx020000000001"}, "no netmask: enx020000000001 has no address to take it from"),
    ({"netmask": "64"}, "netmask 64 is too long for 37.59.71.26"),
    ({"ipname": OWN}, f"{OWN} on eth0 is this node's own address"),
]


@pytest.mark.parametrize(("written", "words"), CONCERNS)
def test_ip_problems_that_would_fail_takeover_are_reported_with_remedy(tmp_path, written, words):
    made, _ = ip(tmp_path, FakeNetwork(), **written)
    (concern,) = checked(made)
    assert concern.startswith(words)


def test_host_name_that_could_not_be_resolved_at_takeover_is_reported(tmp_path):
    nowhere = [(f"getent {database} nosuch", (2, "", "")) for database in ("ahostsv4", "ahostsv6")]
    made, _ = ip(tmp_path, FakeNetwork(), nowhere, ipname="nosuch")
    hosts = tmp_path / "hosts"
    assert checked(made) == (f"could not resolve nosuch to an ip address: write it into {hosts}",)


@pytest.mark.parametrize(
    ("nodes", "states", "is_reported"),
    [
        (("deb1",), (), True),
        (("deb1", "deb2"), ("STOPPED", "FROZEN_STOP"), True),
        (("deb1", "deb2"), ("STOPPED", "STARTED"), False),
        (("deb1", "deb2"), (), False),
    ],
)
def test_host_using_address_of_stopped_service_is_reported(tmp_path, nodes, states, is_reported):
    instances = {node: {"state": state} for node, state in zip(nodes, states)}
    status = {"ok": True, "status": {"services": {"svc1": {"service": "svc1", "instances": instances}}}}
    context_changes = {"nodes": nodes, "ask_daemon": lambda request: status if states else {"ok": False}}
    made, _ = ip(tmp_path, FakeNetwork(elsewhere=("37.59.71.26",)), context_changes=context_changes)
    assert len(checked(made)) == is_reported
    if is_reported:
        assert checked(made)[0].startswith("37.59.71.26 is answered for by 02:00:00:00:00:99")


@pytest.mark.parametrize("is_taken", [False, True])
def test_check_of_many_services_probes_in_full_only_an_address_that_answers(tmp_path, is_taken):
    network = FakeNetwork(elsewhere=("37.59.71.26",) if is_taken else ())
    made, _ = ip(tmp_path, network, context_changes={"nodes": ("deb1",)})
    with one_round():
        assert len(checked(made)) == is_taken
    assert network.did == ["ask 37.59.71.26", *is_taken * ["probe 37.59.71.26 eth0"]]


@pytest.mark.parametrize("at_s", [0.0, 1000.0])
def test_address_is_announced_again_at_growing_intervals(at_s):
    due = module("ip._announce").due_addresses
    taken = IpRecord("web", ADDRESS, "eth0", sent_at=at_s)
    gone = IpRecord("db", ADDRESS, "eth0", is_active=False, sent_at=at_s)
    sent, since, now = [], at_s, at_s
    while True:
        these, next_at = due([taken, gone], since, now)
        sent += [(now - at_s, *these)] if these else []
        if next_at is None:
            break
        since, now = now, next_at
    assert sent == [(after_s, taken) for after_s in (2.0, 7.0, 15.0, 30.0, 50.0)]


def test_address_on_loopback_is_not_announced(tmp_path):
    network = FakeNetwork(addresses=(at("lo", "127.0.0.1", 8),))
    made, recorder = ip(tmp_path, network, ipdev="lo")
    made.start()
    assert "announce" not in " ".join(network.did)
    assert recorder.texts() == ["ip addr add 37.59.71.26/32 dev lo label lo:1"]


def test_scripts_get_ip_address_environment_variables(tmp_path):
    made, _ = ip(
        tmp_path,
        FakeNetwork(),
        [("getent ahostsv4 app.opensvc.com", (0, FOUND, ""))],
        ipname="app.opensvc.com",
    )
    assert made.script_environment() == {
        "OPENSVC_IPDEV": "eth0",
        "OPENSVC_IPNAME": "app.opensvc.com",
        "OPENSVC_MASK": "None",
        "OPENSVC_IPADDR": "37.59.71.26",
        "OPENSVC_IP1": "app.opensvc.com eth0 37.59.71.26 None",
    }


def test_arp_probe_uses_zero_sender_address():
    frames = module("ip._frames")
    probe = frames.arp_probe(MAC, ADDRESS)
    assert (
        probe.hex()
        == (
            "ffffffffffff" + "020000000001" + "0806"  # to everybody
            "0001" + "0800" + "06" + "04" + "0001"  # a request
            "020000000001" + "00000000"  # from nobody's address
            "000000000000" + "253b471a"  # for ours
        )
    )
    assert str(frames.parse_arp(probe).sender) == "0.0.0.0"


def test_gratuitous_arp_is_sent_as_request_and_reply():
    frames = module("ip._frames")
    announced = frames.arp_announcements(MAC, ADDRESS)
    assert [frame[20:22].hex() for frame in announced] == ["0001", "0002"]
    seen = [frames.parse_arp(frame) for frame in announced]
    assert {(arp.sender, arp.target, arp.sender_mac) for arp in seen} == {(ADDRESS, ADDRESS, MAC)}


@given(st.binary(max_size=80))
def test_arp_parser_accepts_any_bytes_without_crash(data):
    module("ip._frames").parse_arp(data)


SIX = ipaddress.ip_address("fd00:9::1:50")


def test_neighbour_solicitation_goes_to_solicited_node_group():
    frames = module("ip._frames")
    assert frames.solicited_group(SIX) == "ff02::1:ff01:50"
    question = frames.neighbour_solicitation(MAC, SIX)
    assert question.hex() == "8700000000000000" + SIX.packed.hex() + "0101" + MAC.hex()


def test_competing_ipv6_probe_is_detected():
    frames = module("ip._frames")
    frame = frames.dad_solicitation(MAC, SIX, b"nonce1")
    assert frame[:6].hex() == "3333ff010050"
    header, message = frame[14:54], frame[54:]
    assert (header[8:24], header[24:40]) == (bytes(16), ipaddress.ip_address("ff02::1:ff01:50").packed)
    summed = header[8:40] + len(message).to_bytes(4, "big") + (58).to_bytes(4, "big") + message
    total = sum(int.from_bytes(summed[i : i + 2], "big") for i in range(0, len(summed), 2))
    assert (total & 0xFFFF) + (total >> 16) == 0xFFFF
    assert frames.is_dad_probe(message, SIX, b"nonce2")
    assert not frames.is_dad_probe(message, SIX, b"nonce1")
    assert not frames.is_dad_probe(message, ipaddress.ip_address("fd00:9::51"), b"nonce2")


def test_neighbour_advertisement_identifies_holder_of_address():
    frames = module("ip._frames")
    frame = frames.neighbour_advertisement(MAC, SIX)
    assert frames.advertised_mac(frame, SIX) == MAC
    assert frames.advertised_mac(frame, ipaddress.ip_address("fd00:9::51")) is None
    assert frames.advertised_mac(frames.neighbour_solicitation(MAC, SIX), SIX) is None
    assert all(frames.advertised_mac(frame[:length], SIX) is None for length in range(len(frame)))


@given(st.binary(max_size=80))
def test_neighbour_advertisement_parser_accepts_any_bytes_without_crash(data):
    assert module("ip._frames").advertised_mac(data, SIX) is None


@given(st.binary(max_size=80), st.sampled_from((4, 6)))
def test_random_bytes_are_not_taken_for_ping_reply(data, version):
    assert not module("ip._frames").is_echo_reply(version, data, bytes(range(200, 216)))


def test_icmp_echo_request_has_correct_checksum():
    request = module("ip._frames").echo_request(4, b"0123456789abcde")
    padded = request + bytes(len(request) % 2)
    total = sum(int.from_bytes(padded[i : i + 2], "big") for i in range(0, len(padded), 2))
    assert (total & 0xFFFF) + (total >> 16) == 0xFFFF


def test_address_lost_with_its_link_reports_link_as_cause(tmp_path):
    """The monitor then knows that the link is the cause. A node that never had the address says nothing."""
    network = FakeNetwork()
    made, _ = ip(tmp_path, network)
    made.is_sought, own = False, network.addresses[:]
    cut(network)
    assert (made.status(), made.messages) == (Status.DOWN, [])
    made.start()
    network.addresses = own
    assert (made.status(), made.messages) == (Status.DOWN, [f"{UNREACHED}{obstacle_of(made)}"])


class AnsweringSocket:
    """An ARP socket on which a stopping peer answers each probe after the next of `delays_s`."""

    PEER_MAC = bytes.fromhex("020000000002")

    def __init__(self, delays_s):
        self.interface = types.SimpleNamespace(mac=bytes.fromhex("020000000001"))
        self.now, self._delays_s, self._messages, self._delay_s = 100.0, iter(delays_s), [], None

    def messages_for(self, _address):
        return self._messages

    def drain(self):
        pass

    def send_probe(self, _address, _with_ping):
        self._delay_s = next(self._delays_s, None)

    def receive(self, timeout_s):
        delay_s, self._delay_s = self._delay_s, None
        self.now += timeout_s if delay_s is None else delay_s
        if delay_s is not None:
            self._messages.append(module("ip._arp_socket").HostMessage(self.PEER_MAC, is_owner=True))
        return delay_s is not None


@pytest.mark.parametrize(
    ("delays_s", "wait_s"),
    [((0.0001, 0.0002), 0.005), ((0.0001, 0.002, 0.0001), 0.02), ((0.0001, 0.1), 0.03), ((), 0.03)],
)
def test_wait_for_a_released_address_follows_the_slowest_answer_of_the_stopping_peer(
    monkeypatch, delays_s, wait_s
):
    probes, arp_socket = module("ip._probe"), AnsweringSocket(delays_s)
    monkeypatch.setattr(probes, "boottime", lambda: arp_socket.now)
    address, leaving_macs = ipaddress.ip_address("10.9.0.50"), frozenset({arp_socket.PEER_MAC})
    probe = probes.Probe(arp_socket, address, frozenset(), with_ping=True, leaving_macs=leaving_macs)
    assert probe.run() is None
    assert probe.reprobe_s == pytest.approx(wait_s)


@pytest.mark.parametrize(
    ("ipname", "ipdev", "proof"),
    [
        ("37.59.71.26", "eth0", ["37.59.71.26@eth0"]),
        pytest.param("37.59.71.27", "eth0", [], id="another host has it"),
        pytest.param("37.59.71.10", "eth0", [], id="this node has it"),
        pytest.param("37.59.71.26", "eth1", [], id="the interface is down"),
        pytest.param("37.59.71.26", "lo", [], id="no probe is possible"),
    ],
)
def test_installed_agent_learns_only_of_addresses_that_a_probe_found_free(tmp_path, ipname, ipdev, proof):
    made, _ = ip(tmp_path, FakeNetwork(elsewhere=["37.59.71.27"]), ipname=ipname, ipdev=ipdev)
    assert (made.prove_free() or "").split() == proof

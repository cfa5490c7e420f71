"""Which sockets of a service leave its clients without an answer?"""

import pytest

from opensvc_hb.agent.service import ports
from opensvc_hb.linux.network.listeners import TCP, UDP, Listener
from opensvc_hb.node.comparison_records import NodeDocument, decode_document, encode_document
from opensvc_hb.node.finding.record import WARNING, Finding
from opensvc_hb.node.ownership import Holding, HoldingKind

ADDRESS = "192.0.2.53"
ON_NODE = Listener(TCP, 6379, "192.0.2.1")
RESOLVER = Listener(UDP, 53, "0.0.0.0")
SENDER = Listener(UDP, 40000, "0.0.0.0")


def variants(own, others=(), published=(), accepted=()):
    listeners = {f"socket:[{number}]": listener for number, listener in enumerate([*own, *others])}
    look = ports.ServicePorts(
        None, "web", [Holding(HoldingKind.ADDRESS, f"{ADDRESS} on eth0")], listeners, None
    )
    look._sockets = dict(list(listeners.items())[: len(own)])
    look._published = list(published)
    return [finding.variant for finding in look.unreached(accepted, "DEFAULT")]


@pytest.mark.parametrize(
    ("own", "expected"),
    [
        ([], []),
        ([SENDER], []),
        ([ON_NODE], ["elsewhere"]),
        ([ON_NODE, SENDER], ["elsewhere"]),
        ([Listener(TCP, 5432, "127.0.0.1")], ["elsewhere"]),
        ([ON_NODE, Listener(TCP, 50000, "::")], []),
        ([RESOLVER], ["udp-source"]),
        ([Listener(UDP, 67, "0.0.0.0"), Listener(UDP, 53, ADDRESS)], []),
    ],
)
def test_own_sockets_decide_without_nftables(monkeypatch, own, expected):
    monkeypatch.setattr(ports.udp_replies, "are_corrected", lambda _address: False)
    assert variants(own) == expected


def test_corrected_replies_a_proxy_a_published_or_an_accepted_port_raise_no_alarm(monkeypatch):
    monkeypatch.setattr(ports.udp_replies, "are_corrected", lambda _address: True)
    assert variants([RESOLVER]) == []
    assert variants([ON_NODE], others=[Listener(TCP, 443, ADDRESS)]) == []
    assert variants([ON_NODE], published=[Listener(TCP, 80, "::")]) == []
    assert variants([ON_NODE], accepted=["6379"]) == []
    assert variants([ON_NODE], others=[Listener(TCP, 22, "::")]) == ["elsewhere"]


def test_alarm_reaches_the_peers_with_its_words():
    facts = {"subject": ADDRESS, "ports": "53/udp", "section": "DEFAULT"}
    finding = Finding.of("port-unreached/udp-source", WARNING, **facts)
    sent = encode_document(NodeDocument("1", key=1, checked={"web": [finding]}))
    (received,) = decode_document(sent).checked["web"]
    assert (received.id, received.cause) == (finding.id, finding.cause)
    assert sent["checked"]["web"][0]["facts"]["reason"] == finding.cause, "as release 0.9.0 reads it"

"""Proposes heartbeat addresses for two nodes without a common network, from their routes.

A route proves no delivery, and a provider's firewall may drop UDP. So the other node sends a datagram as a
heartbeat would go, and this node answers it in the same way. If a node's own firewall may be the obstacle,
that test is a step of the plan, after the port has been opened.
Runs in: the command's main thread, and one thread that answers.
"""

import contextlib
import secrets
import select
import socket
import threading
from collections.abc import Iterator, Mapping, Sequence

from opensvc_hb.admin.cluster.files import PORT, SharedNet, shared_nets
from opensvc_hb.admin.cluster.requests import SetupFacts
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.network import Address, address_family, find_routes
from opensvc_hb.admin.nodes.request import setup_request
from opensvc_hb.admin.plan import Step, as_work
from opensvc_hb.admin.session import Session
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.node.paths import Root

_ANSWER_LIMIT_S = 3.0
_REPEAT_S = 0.1
_DATAGRAM_BYTES = 256


def heartbeat_nets(
    session: Session, own: SetupFacts, peer: SetupFacts, named: Sequence[str]
) -> list[SharedNet]:
    """Return the common networks. Routes count if there is none, or if the operator names their interface."""
    networks = shared_nets(own.addresses, peer.addresses)
    further = set(named).difference(network.here.interface for network in networks)
    if networks and not further:
        return networks
    routed = [net for net in routed_nets(session, own, peer) if not named or net.here.interface in further]
    failing = [net for net in routed if not _carries_heartbeats(session, peer.node, net)]
    if _has_active_firewall(own, peer) and (named or failing == routed):
        return [*networks, *routed]
    for network in failing:
        session.report(_failure_text(network))
    return [*networks, *(net for net in routed if net not in failing)]


def route_test_steps(own: SetupFacts, peer: SetupFacts, networks: Sequence[SharedNet]) -> list[Step]:
    """Return the tests that `heartbeat_nets` may have left for later."""
    common = shared_nets(own.addresses, peer.addresses)
    return [
        Step(
            f"try a heartbeat between {net.here.address} and {net.there.address}",
            as_work(_try_route, peer.node, net),
        )
        for net in networks
        if net not in common and _has_active_firewall(own, peer)
    ]


def _try_route(session: Session, peer: str, network: SharedNet) -> None:
    if not _carries_heartbeats(session, peer, network):
        raise Refused(f"{_failure_text(network)}, or name other interfaces with --networks")


def _has_active_firewall(*nodes: SetupFacts) -> bool:
    return any(node.firewall is not None and node.firewall.is_active for node in nodes)


def routed_nets(session: Session, own: SetupFacts, peer: SetupFacts) -> list[SharedNet]:
    """Return the pairs of addresses whose routes lead to each other, each interface once."""
    own_sources = route_sources(session, own, peer)
    peer_sources = route_sources(session, peer, own)
    networks: list[SharedNet] = []
    for there in sorted(peer.addresses, key=lambda entry: ":" in entry.address):
        here = own_sources.get(there.address)
        if here is None or peer_sources.get(here.address) != there:
            continue
        if not any(
            here.interface == net.here.interface or there.interface == net.there.interface for net in networks
        ):
            networks.append(SharedNet(here, there))
    return networks


def route_sources(session: Session, sender: SetupFacts, receiver: SetupFacts) -> Mapping[str, Address]:
    """Return the address from which `sender` would send to each address of `receiver`."""
    # An address that both nodes have belongs to a local bridge, such as docker's.
    own = {entry.address for entry in sender.addresses}
    targets = tuple(entry.address for entry in receiver.addresses if entry.address not in own)
    return session.nodes.send(sender.node, find_routes(targets))


@setup_request("try heartbeat", reply_key="is_answered")
def try_heartbeat(root: Root, node: str, own: Address, destination: str, word: str) -> bool:
    """Send a word to the node that runs the command, and wait until it comes back."""
    with _listener(own) as listener:

        def has_returned() -> bool:
            _send(word.encode(), destination)
            is_readable = select.select([listener], [], [], _REPEAT_S)[0]
            return bool(is_readable) and listener.recv(_DATAGRAM_BYTES) == word.encode()

        return wait_until(has_returned, _ANSWER_LIMIT_S, poll_s=_REPEAT_S)


def _carries_heartbeats(session: Session, peer: str, network: SharedNet) -> bool:
    word = secrets.token_hex(16)
    with _answering(network, word.encode()):
        return session.nodes.send(peer, try_heartbeat(network.there, network.here.address, word))


def _failure_text(network: SharedNet) -> str:
    ends = f"{network.here.address} and {network.there.address}"
    return f"No heartbeat passes between {ends}: open UDP port {PORT} in both directions"


@contextlib.contextmanager
def _answering(network: SharedNet, word: bytes) -> Iterator[None]:
    def answer() -> None:
        while end not in select.select([listener, end], [], [])[0]:
            if listener.recv(_DATAGRAM_BYTES) == word:
                _send(word, network.there.address)

    end, closed_at_end = socket.socketpair()
    with end, closed_at_end, _listener(network.here) as listener:
        thread = threading.Thread(target=answer, name="heartbeat-test")
        thread.start()
        try:
            yield
        finally:
            closed_at_end.close()
            thread.join()


@contextlib.contextmanager
def _listener(own: Address) -> Iterator[socket.socket]:
    with socket.socket(address_family(own.address), socket.SOCK_DGRAM) as listener:
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, own.interface.encode())
            listener.bind((own.address, PORT))
        except OSError as error:
            raise Refused(
                f"UDP port {PORT} of {own.address} is needed for heartbeats: {error.strerror}"
            ) from None
        yield listener


def _send(word: bytes, address: str) -> None:
    """A socket of its own, as each link has: a firewall would let the reply to a known port pass."""
    with contextlib.suppress(OSError), socket.socket(address_family(address), socket.SOCK_DGRAM) as sender:
        sender.sendto(word, (address, PORT))

"""Finds the networks that a stack needs before its start, and what keeps this node from making them.

Compose does not create an external network, and a prune removes it. And docker gives a network without a
subnet the next free range, which another stack may need. So each start first makes these networks for all
stacks that the node has a description of. Only a network that compose made for one of those stacks is ever
removed, and docker refuses that while a container runs in it.
Runs in: the process of an action or a query. The functions raise ActionError.
"""

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.declared import PROJECT
from opensvc_hb.linux.containers.docker_api import EngineRefusedError
from opensvc_hb.linux.containers.docker_networks import LAN_DRIVERS, Network, Networks
from opensvc_hb.linux.containers.stack import Stack, StackNetwork
from opensvc_hb.linux.locks import locked
from opensvc_hb.linux.managers.external_manager import LogLine

_LOCK_POLL_S = 0.02


class SubnetConflict(NamedTuple):
    """A network on this node that a stack cannot start next to."""

    needed: Network  # as the running node has it
    obstacle: Network  # this node's network; it has the name of `needed` if only its subnets are wrong


def provide_networks(
    stack: Stack, others: Sequence[Stack], socket: str, runtime_dir: str, limit_s: float, log: LogLine
) -> None:
    """Make the networks of `stack`, and reserve the subnets of the `others`."""
    with locked(f"{runtime_dir}/hb.docker-networks.lock", limit_s, _LOCK_POLL_S) as is_locked:
        if not is_locked:
            raise ActionError(f"another start has been making docker's networks for {limit_s:g} s")
        _Provider(stack, others, Networks(socket), log).provide()


def subnet_conflicts(
    stack: Stack, others: Sequence[Stack], present: Mapping[str, Network], in_use: Collection[str]
) -> Iterator[SubnetConflict]:
    """Yield the conflicts that a start cannot end. Containers run in the networks `in_use`."""
    removable = _made_by_compose([stack, *others], present).difference(in_use)
    for network in stack.networks:
        if not network.is_fixed or network.settings is None:
            continue
        for obstacle in _obstacles(network.settings, present):
            if obstacle.name not in removable:
                yield SubnetConflict(network.settings, obstacle)


def _obstacles(needed: Network, present: Mapping[str, Network]) -> list[Network]:
    namesake = present.get(needed.name)
    if namesake is not None and namesake.prefixes == needed.prefixes:
        return []
    return [network for network in present.values() if network is namesake or needed.overlap_with(network)]


def _made_by_compose(stacks: Sequence[Stack], present: Mapping[str, Network]) -> set[str]:
    """Return the networks that the next start of one of these stacks would make again."""
    names = set()
    for stack in stacks:
        for network in stack.networks:
            labels = present[network.name].labels if network.name in present else {}
            if not network.is_external and labels.get(PROJECT) == stack.project:
                names.add(network.name)
    return names


class _Provider:
    """The networks before one start."""

    def __init__(self, stack: Stack, others: Sequence[Stack], networks: Networks, log: LogLine) -> None:
        self._stack = stack
        self._others = others
        self._networks = networks
        self._log = log
        self._present = networks.by_name()
        self._removable = _made_by_compose([stack, *others], self._present)
        self._foreign: list[StackNetwork] = []
        for other in others:
            self._foreign += [network for network in other.networks if not stack.network(network.name)]

    def provide(self) -> None:
        for network in self._stack.networks:
            if network.is_fixed:
                self._provide_fixed(network)
        # From here on, no network is removed that a stack needs with its present subnet.
        self._removable -= {each.name for each in (*self._stack.networks, *self._foreign) if each.is_fixed}
        for network in self._foreign:
            if network.is_fixed:
                self._reserve(network)
        for network in self._stack.networks:
            if network.is_external and not network.is_fixed:
                self._provide_external(network)
        for network in self._foreign:
            if network.is_external:
                self._reserve(network)

    def _provide_fixed(self, network: StackNetwork) -> None:
        settings = network.settings
        if settings is None:  # the files have changed since a node has had this network
            self._remove(network.name, "the compose files give it another subnet")
            return
        self._clear_subnets(settings)
        # The files may name another interface on each node, so compose makes its own macvlan.
        if network.name not in self._present and (network.is_external or settings.driver not in LAN_DRIVERS):
            self._create(settings)

    def _provide_external(self, network: StackNetwork) -> None:
        """If the running node's subnet is taken here, any other one serves, except on a LAN."""
        settings = network.settings
        if settings is None or network.name in self._present:
            return
        self._clear_subnets(settings)
        is_taken = bool(_obstacles(settings, self._present)) and settings.driver not in LAN_DRIVERS
        self._create(replace(settings, subnets=()) if is_taken else settings)

    def _reserve(self, network: StackNetwork) -> None:
        """Make another stack's network. Docker gives out no subnet of a LAN that the node is on."""
        settings = network.settings
        if settings is None or settings.driver in LAN_DRIVERS or network.name in self._present:
            return
        self._clear_subnets(settings)
        if not _obstacles(settings, self._present):
            with contextlib.suppress(ActionError):  # the start of that stack reports the error
                self._create(settings)

    def _clear_subnets(self, needed: Network) -> None:
        for obstacle in _obstacles(needed, self._present):
            self._remove(obstacle.name, f"{needed.name} needs {' and '.join(sorted(needed.prefixes))}")

    def _remove(self, name: str, reason: str) -> None:
        if name in self._removable and name in self._present:
            with contextlib.suppress(EngineRefusedError):  # a container runs in it
                self._networks.remove(name)
                del self._present[name]
                self._log(f"docker network rm {name}: {reason}")

    def _create(self, network: Network) -> None:
        try:
            self._networks.create(network)
        except EngineRefusedError as error:
            self._present = self._networks.by_name()
            if network.name in self._present:  # compose has just made it for the stack that owns it
                return
            holders = " and ".join(obstacle.name for obstacle in _obstacles(network, self._present))
            reason = f"the network {holders} has its subnet" if holders else str(error)
            raise ActionError(f"the network {network.name} cannot be made: {reason}") from error
        self._present = self._networks.by_name()
        subnets = " and ".join(sorted(self._present.get(network.name, network).prefixes))
        self._log(f"docker network create {network.name}, with {subnets}")

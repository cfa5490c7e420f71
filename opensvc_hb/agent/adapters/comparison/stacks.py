"""Lists what the nodes compare of a compose project.

Its description (`linux/containers/stack`) travels as one fact. A missing network is no difference, because a
start makes it.
"""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.run_tool import run
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.linux.containers.docker_networks import Network, Networks
from opensvc_hb.linux.containers.node_engine import engine_folders
from opensvc_hb.linux.containers.stack import KeptStacks, Stack, decode_stack, encode_stack
from opensvc_hb.linux.containers.stack_networks import SubnetConflict, subnet_conflicts
from opensvc_hb.linux.containers.stored_containers import stored_containers
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import DataFinder, is_below
from opensvc_hb.linux.tracking.outside_needs import ContainerPaths, comparable_parts
from opensvc_hb.node.comparison_records import DescribedFact, Description

_STACK_ORIGIN = "stack"
_INTERFACES = Path("/sys/class/net")


class Obstacle(NamedTuple):
    """Something that a stack needs, and that a start on this node would not make."""

    theirs: DescribedFact
    own_value: str


def stack_fact(stack: Stack) -> DescribedFact:
    return DescribedFact(_STACK_ORIGIN, "stack", stack.project, encode_stack(stack))


def described_stacks(description: Description) -> list[Stack]:
    stacks = (decode_stack(fact.value) for fact in description.facts if fact.origin == _STACK_ORIGIN)
    return [stack for stack in stacks if stack is not None]


def read_only_paths(stacks: Sequence[Stack], has_engine: bool, skipped: Sequence[str]) -> list[str]:
    """Return the paths on the node's own disks that the containers read, and that do not move."""
    if not (stacks or has_engine):
        return []
    finder = DataFinder(read_mounts(), skipped)
    if has_engine:
        return ContainerPaths(stored_containers(engine_folders().data), finder, run).compared()
    paths: set[str] = set()
    for stack in stacks:
        for mount in stack.mounts():
            if mount.is_read_only and not mount.volume:
                paths.update(comparable_parts(mount.path, finder))
    return sorted(paths)


def stack_obstacles(
    stacks: Sequence[Stack], kept_stacks: KeptStacks, mount_points: Sequence[str]
) -> Iterator[Obstacle]:
    """Yield the obstacles on this node; raises ActionError. A daemon that is down has its own finding."""
    if not stacks:
        return
    engine = Engine(SYSTEM_SOCKET)
    try:
        present = Networks(SYSTEM_SOCKET).by_name()
        in_use = engine.networks_in_use()
    except EngineDownError:
        return
    others = kept_stacks.all()
    for stack in stacks:
        yield from map(_subnet_obstacle, subnet_conflicts(stack, others, present, in_use))
        yield from _lan_obstacles(stack, present)
        for mount in stack.mounts():
            is_made_at_start = not mount.is_external or is_below(mount.path, mount_points)
            if not is_made_at_start and not engine.volume_path(mount.volume):
                advice = "compose does not create an external volume; create it, or move its data to the disk"
                theirs = DescribedFact("", "docker volume", mount.volume, "present", advice, must_exist=True)
                yield Obstacle(theirs, "")


def _subnet_obstacle(conflict: SubnetConflict) -> Obstacle:
    needed, obstacle = conflict
    own_subnets = _subnets_text(obstacle) or "unset"
    own_value = own_subnets if obstacle.name == needed.name else f"taken by {obstacle.name}, {own_subnets}"
    advice = f"docker network rm {obstacle.name}"
    theirs = DescribedFact("", "subnet of", needed.name, _subnets_text(needed), advice, must_match=True)
    return Obstacle(theirs, own_value)


def _subnets_text(network: Network) -> str:
    return " and ".join(sorted(network.prefixes))


def _lan_obstacles(stack: Stack, present: Mapping[str, Network]) -> Iterator[Obstacle]:
    """Yield the missing parents of macvlans. This node's compose files may name another interface."""
    for network in stack.networks:
        if network.settings is None or network.name in present:
            continue
        interface = network.settings.parent.partition(".")[0]  # docker makes a VLAN's interface by itself
        if interface and not (_INTERFACES / interface).exists():
            advice = f"the network {network.name} needs it; give the interface this name"
            yield Obstacle(
                DescribedFact("", "interface", interface, "present", advice, network.is_external), ""
            )

"""Do all nodes see the same disk, by which name, and how does only one at a time activate it? Pure."""

from __future__ import annotations

from typing import Callable, Mapping, NamedTuple, Optional, Sequence

from opensvc_hb.cli.hbmgr.procedure import Step
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Commands, DiskFacts, GroupFacts

RunOnNodes = Callable[[Mapping[str, Commands]], None]


def difference(own: DiskFacts, other: DiskFacts) -> str:
    """Return why two nodes' disks are known not to be the same; "" if they may be."""
    if (own.group is None) != (other.group is None):
        return "only one of them is a volume or an array, or that node has an older release"
    # Virtual machines often show one disk under different IDs. A volume and a LUN of a SAN have only one.
    has_sure_ids = own.group is not None or (own.is_multipath and other.is_multipath)
    if has_sure_ids and own.lasting_id != other.lasting_id:
        return f"its ID there is {other.lasting_id}, not {own.lasting_id}"
    if other.is_inactive or _content(own) == _content(other):
        return ""
    return "its file system differs"


def _content(disk: DiskFacts) -> tuple[object, ...]:
    return disk.size_bytes, disk.type, disk.label, disk.uuid


def common_disks(disks_by_node: Sequence[Mapping[str, DiskFacts]]) -> dict[str, DiskFacts]:
    """Return the first node's disks that all nodes have, each by its best name that means it on all."""
    own, *others = map(_by_each_name, disks_by_node)
    common = {}
    for first_name, disk in disks_by_node[0].items():
        for name in disk.names or (first_name,):
            if all(name in other and not difference(own[name], other[name]) for other in others):
                common[name] = disk
                break
    return common


def _by_each_name(disks: Mapping[str, DiskFacts]) -> dict[str, DiskFacts]:
    by_name = {}
    for first_name, disk in disks.items():
        by_name.update(dict.fromkeys((first_name, *disk.names), disk))
    return by_name


def disk_errors(
    service: str, name: str, disks: Mapping[str, DiskFacts], stated_values: Sequence[str]
) -> list[str]:
    """Return why a service cannot have a disk; `disks` has this node first."""
    are_luns = all(disk.is_multipath and disk.group is None for disk in disks.values())
    if are_luns and len({disk.lasting_id for disk in disks.values()}) > 1:
        # The problems of a LUN that the operator did not mean would mislead.
        return _difference_errors(name, disks)
    if any(disk.problem for disk in disks.values()):
        return _problem_errors(service, name, disks)
    own_node, own = next(iter(disks.items()))
    if own.is_inactive and own.group is not None:
        return [f"{own_node}: {name} is not active: first run vgchange -a y {own.group.name}"]
    errors = []
    for node, disk in disks.items():
        has_section = disk.group is not None and disk.group.is_array and "md" in stated_values
        if disk.group is not None and disk.group.obstacle and len(disks) > 1 and not has_section:
            errors.append(f"{node}: {name} {disk.group.obstacle}")
    return errors or _difference_errors(name, disks)


def _problem_errors(service: str, name: str, disks: Mapping[str, DiskFacts]) -> list[str]:
    errors = [f"{node}: {name} {disk.problem}" for node, disk in disks.items() if disk.problem]
    errors.append(f"on a terminal, hbmgr add {service} --dry-run lists the free shared disks")
    if all(disk.is_erasable for disk in disks.values()):
        errors.append("to erase a disk whose data nobody needs, see docs/disks.md")
    return errors


def _difference_errors(name: str, disks: Mapping[str, DiskFacts]) -> list[str]:
    own = next(iter(disks.values()))
    reasons = {node: difference(own, disk) for node, disk in disks.items()}
    differing = [node for node, reason in reasons.items() if reason]
    if not differing:
        return []
    remedy = f"; name it {own.names[0]}" if own.is_multipath and own.names and own.names[0] != name else ""
    return [f"{name}: is another disk on {' and '.join(differing)}: {reasons[differing[0]]}{remedy}"]


class GroupSteps(NamedTuple):
    """The steps after which only the service activates the volume group of its disk."""

    groups: Mapping[str, Optional[GroupFacts]]  # by node, this one first
    run_on_nodes: RunOnNodes

    def before_copy(self) -> list[Step]:
        """Return the steps that take the group from the boots and from the other nodes."""
        groups = self._moving_groups()
        if not groups:
            return []
        own_node, *other_nodes = groups
        name = groups[own_node].name
        steps = []
        if any(group.activates_at_boot for group in groups.values()):
            text = f"let no boot activate the volume group {name}"
            steps.append(self._change(text, own_node, "--setautoactivation", name))
        steps += [self._deactivation(node, name) for node in other_nodes if groups[node].is_active]
        return steps

    def after_copy(self, is_mounted: bool) -> list[Step]:
        """Return the step that leaves the group to the service's start, unless the disk stays mounted."""
        groups = self._moving_groups()
        if not groups or is_mounted:
            return []
        own_node = next(iter(groups))
        return [self._deactivation(own_node, groups[own_node].name)]

    def _moving_groups(self) -> dict[str, GroupFacts]:
        groups = {node: group for node, group in self.groups.items() if group is not None and group.name}
        return groups if len(groups) > 1 else {}

    def _deactivation(self, node: str, name: str) -> Step:
        return self._change(f"deactivate the volume group {name} on {node}", node, "--activate", name)

    def _change(self, text: str, node: str, option: str, name: str) -> Step:
        def set_to(value: str) -> Callable[[], None]:
            return lambda: self.run_on_nodes({node: (("vgchange", option, value, name),)})

        return Step(text, set_to("n"), set_to("y"))

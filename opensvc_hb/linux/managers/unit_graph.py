"""Asks systemd which units a service's unit pulls in, and which of them are the node's own.

A unit that the boot starts anyway is the node's own. So are container engines, the daemons of storage
clients, systemd's own units, and mounts. Every other unit that a service's unit pulls in belongs to that
service, unless a service names it.
Changes nothing. Runs in: the process of an action or a query.
Source: systemd.unit(5), systemd.special(7).
"""

import itertools
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.managers import unit_settings
from opensvc_hb.linux.managers.systemd_unit import (
    ORDER_LIMIT_S,
    Run,
    parse_properties,
    show_argv,
    unit_blocks,
)
from opensvc_hb.linux.managers.unit_drop_ins import kind_of_drop_in
from opensvc_hb.node.ownership import UNIT_SUFFIXES, HoldingKind

SAMPLE_INSTANCE = "opensvc"  # stands for the instances of a template, which systemd cannot show itself
_DEP_KEYS = ("Requires", "Wants", "BindsTo", "Upholds", "Triggers")
_RDEP_KEYS = ("RequiredBy", "WantedBy", "BoundBy", "UpheldBy", "TriggeredBy")
# The properties that list the units to which systemd passes a stop on, each with its setting in those units.
STOP_SETTINGS = {
    "RequiredBy": "Requires",
    "RequisiteOf": "Requisite",
    "BoundBy": "BindsTo",
    "ConsistsOf": "PartOf",
    "PropagatesStopTo": "StopPropagatedFrom",
}
# Units that always belong to the node, never to a service. Listing the targets here only saves a query.
_NODE_UNITS = re.compile(
    r"(docker|snap\.docker\..*|containerd|podman|crio|libvirtd.*|virt[a-z]+d(-.*)?|dbus(-broker)?|polkit"
    r"|rpcbind|rpc-statd(-notify)?|rpc-gssd|auth-rpcgss-module|iscsid|multipathd"
    r"|systemd-(?!nspawn).*|(modprobe|user|user-runtime-dir)@.*)\.\w+|(sysinit|basic|network|network-online)\.target"
)


class UnitGraph:
    """systemd's dependencies at one time. Each method raises ActionError if systemd does not answer."""

    def __init__(self, run: Run, named: Collection[str] = (), limit_s: float = ORDER_LIMIT_S) -> None:
        self.limit_s = limit_s  # the time limit of each query
        self._run_command = run
        self._named_units = named  # units named in service files; they may not have our drop-in yet
        self._unit_props: dict[str, Mapping[str, str]] = {}
        self._settings: dict[str, unit_settings.UnitSettings] = {}

    def fetch(self, units: Iterable[str]) -> None:
        """Query these units in one call."""
        unseen_units = [unit for unit in dict.fromkeys(units) if unit not in self._unit_props]
        if unseen_units:
            show_result = self._run_command(show_argv(*map(_instance, unseen_units)), self.limit_s)
            blocks = unit_blocks(show_result.stdout)
            if show_result.status != 0 or len(blocks) != len(unseen_units):
                raise ActionError(f"systemd does not answer: {' '.join(show_result.stderr.split())}")
            self._unit_props.update(zip(unseen_units, map(parse_properties, blocks)))

    def learn(self, unit: str, properties: Mapping[str, str]) -> None:
        """Keep the answer to another query, unless the unit is known already."""
        self._unit_props.setdefault(unit, properties)

    def state_of(self, unit: str) -> Mapping[str, str] | None:
        """Return a unit's properties if they are new enough for its status."""
        return None

    def properties_of(self, unit: str) -> Mapping[str, str]:
        self.fetch([unit])
        return self._unit_props[unit]

    def values_of(self, unit: str, *property_names: str) -> list[str]:
        """Return the words of a unit's properties; systemd quotes a name that has a backslash."""
        property_words: list[str] = []
        for key in property_names:
            property_words += self.properties_of(unit).get(key, "").split()
        return [word[1:-1].replace("\\\\", "\\") if word.startswith('"') else word for word in property_words]

    def programs_of(self, unit: str, *keys: str) -> list[str]:
        """Return the programs of these settings. Unlike their arguments, they need no further query."""
        return [command.argv[0] for command in unit_settings.shown_commands(self.properties_of(unit), *keys)]

    def settings_of(self, unit: str) -> unit_settings.UnitSettings:
        if unit not in self._settings:
            shown = unit_settings.shown_settings(self.properties_of(unit))
            self._settings[unit] = unit_settings.with_exact_words(_instance(unit), shown, self._run_command)
        return self._settings[unit]

    def pulled_in(
        self, units: Sequence[str], node_units: Collection[str], former: Sequence[str] = ()
    ) -> list[str]:
        """Return the units that belong to a service because its `units` pull them in, the nearest first.

        `former` were pulled in when it was started.
        """

        def is_svc_unit(unit: str) -> bool:
            if not self._may_be_ours(unit, node_units) or unit in units:
                return False
            return not self.node_dependents(unit, units, node_units)

        return list(dict.fromkeys((*self._walk(units, _DEP_KEYS, is_svc_unit), *filter(is_svc_unit, former))))

    def boot_units(self, own_units: Sequence[str], node_units: Collection[str]) -> list[str]:
        """Return the units that `own_units` pull in, and that only the boot makes the node's."""
        dependencies: list[str] = []
        for unit in own_units:
            dependencies += self.values_of(unit, *_DEP_KEYS)
        next_units = dict.fromkeys(dependencies)
        return [unit for unit in next_units if unit not in own_units and self._may_be_ours(unit, node_units)]

    def is_enabled(self, unit: str) -> bool:
        """Tell whether one of systemd's targets pulls in a unit, or the timer or socket that triggers it."""
        for name in (unit, *self.values_of(unit, "TriggeredBy")):
            if any(map(self._is_special_target, self.values_of(name, *_RDEP_KEYS))):
                return True
        return False

    def node_dependents(
        self, unit: str, own_units: Collection[str], node_units: Collection[str]
    ) -> list[str]:
        """Return the units that pull in `unit`, and that the node starts by itself."""

        def is_undeclared(name: str) -> bool:
            # A service's unit may be enabled, but the boot does not start it.
            return name not in own_units and not self._is_declared(name)

        def is_started_by_node(name: str) -> bool:
            dependents = itertools.chain([name], self._walk([name], _RDEP_KEYS, is_undeclared))
            return any(self._is_node_unit(dependent, node_units) for dependent in dependents)

        names = dict.fromkeys(self.values_of(unit, *_RDEP_KEYS))
        return [name for name in names if is_undeclared(name) and is_started_by_node(name)]

    def _may_be_ours(self, unit: str, node_units: Collection[str]) -> bool:
        is_not_ours = self._is_node_unit(unit, node_units) or self._is_declared(unit)
        return not is_not_ours and self.values_of(unit, "LoadState") == ["loaded"]

    def _is_node_unit(self, unit: str, node_units: Collection[str]) -> bool:
        return unit in node_units or has_node_unit_name(unit) or self._is_special_target(unit)

    def is_needed(self, unit: str, own_units: Collection[str], is_permitted: Callable[[str], bool]) -> bool:
        """Tell whether a service that runs here pulls in a unit; the units in `own_units` do not count."""

        def is_running(dependent: str) -> bool:
            if self._is_declared(dependent):
                return is_permitted(dependent) or self.values_of(dependent, "ActiveState") == ["active"]
            return is_permitted(dependent) and kind_of_drop_in(dependent) is None  # runs outside the cluster

        return any(map(is_running, self._walk([unit], _RDEP_KEYS, lambda name: name not in own_units)))

    def _walk(self, units: Sequence[str], keys: Sequence[str], admit: Callable[[str], bool]) -> Iterator[str]:
        """Yield the units that can be reached by these dependencies, level by level."""
        seen_units = set(units)
        frontier = list(units)
        while frontier:
            self.fetch(frontier)
            neighbours: list[str] = []
            for unit in frontier:
                neighbours += self.values_of(unit, *keys)
            linked_units = dict.fromkeys(neighbours)
            unseen_units = [name for name in linked_units if name not in seen_units]
            seen_units.update(unseen_units)
            self.fetch(name for name in unseen_units if not has_node_unit_name(name))
            frontier = [name for name in unseen_units if admit(name)]
            yield from frontier

    def _is_declared(self, unit: str) -> bool:
        return unit in self._named_units or kind_of_drop_in(unit) is HoldingKind.UNIT

    def _is_special_target(self, unit: str) -> bool:
        """Tell whether a unit is one of systemd's own targets, or the target of the boot."""
        words = " ".join(self.values_of(unit, "Documentation", "Names")) if unit.endswith(".target") else ""
        return "systemd.special" in words or "default.target" in words.split()


def _instance(unit: str) -> str:
    return unit.replace("@.", f"@{SAMPLE_INSTANCE}.")


def has_node_unit_name(unit: str) -> bool:
    return not unit.endswith((*UNIT_SUFFIXES, ".target")) or _NODE_UNITS.fullmatch(unit) is not None

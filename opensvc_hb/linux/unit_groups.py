"""Which processes does a unit of systemd's have, and which service has the unit?

A unit that systemd calls inactive may have processes left. So the processes of its control group are asked
for, and never systemd, which may be gone.

A service that has a unit started leaves a note, by which the guardian knows whose processes these are. Only
while it is in force the unit may start (`linux/unit_drop_ins`). A stop first withdraws the note, and removes
it when nothing runs any more. Runs in: the guardian process, and any process that drives a unit.
"""

from __future__ import annotations

import contextlib
import os
import re
from typing import Dict, FrozenSet, Iterable, List, Mapping, NamedTuple, Optional, Tuple

from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.processes import Process, look_at
from opensvc_hb.ownership import Holding, HoldingKind

FOLDER = "units"  # in the runtime directory: for each unit that a service has a file of its name
_WITHDRAWN = "."
TREE = "/sys/fs/cgroup"  # where control groups are; with version 1 systemd has its own below that
_MEMBERS = "cgroup.procs"
# How the group of a unit ends; what is below it is no unit of the system's.
_ONES_OWN = (".service", ".scope", ".socket", ".mount", ".swap")
# A user's own systemd. A unit of its is named with it: any user may give one the name of the system's.
_MANAGER = re.compile(r"user@\d+\.service")
_BELOW = " of "


class Owner(NamedTuple):
    """The service and resource that started a unit."""

    svcname: str
    rid: str


# -- notes ---------------------------------------------------------------------------------------


def note_path(runtime: str, unit: str) -> str:
    return f"{runtime}/{FOLDER}/{unit}"


def permit(runtime: str, unit: str, owner: Owner) -> None:
    """Permit a unit to start, and record its owner; raises OSError."""
    path = note_path(runtime, unit)
    os.makedirs(os.path.dirname(path), exist_ok=True)  # noqa: PTH103, PTH120  # text, as everywhere here
    with open(path, "w", encoding="utf-8") as file:  # noqa: PTH123
        file.write(f"{owner.svcname} {owner.rid}\n")
    _remove(_withdrawn(runtime, unit))


def adopt(runtime: str, svcname: str, units: Iterable[str]) -> None:
    """Record running units as a service's; otherwise a restart of such a unit would only stop it."""
    owned = owners(runtime)
    for unit in units:
        if unit not in owned and processes_of(unit):
            with contextlib.suppress(OSError):  # a full /run: the next start notes it
                permit(runtime, unit, Owner(svcname, ""))


def is_permitted(runtime: str, unit: str) -> bool:
    return os.access(note_path(runtime, unit), os.F_OK)


def withdraw(runtime: str, unit: str) -> None:
    """Withdraw a unit's permission to start, but keep the record of its owner."""
    with contextlib.suppress(OSError):  # it has none
        os.rename(note_path(runtime, unit), _withdrawn(runtime, unit))  # noqa: PTH104


def forget(runtime: str, unit: str) -> None:
    """Remove a stopped unit's permission and the record of its owner."""
    _remove(note_path(runtime, unit))
    _remove(_withdrawn(runtime, unit))


def owners(runtime: str) -> Dict[str, Owner]:
    """Return the owner of each recorded unit, including units that are being stopped."""
    found: Dict[str, Owner] = {}
    for name in names_in(f"{runtime}/{FOLDER}") if runtime else ():
        with contextlib.suppress(OSError, ValueError):  # it is removed just now
            with open(f"{runtime}/{FOLDER}/{name}", encoding="utf-8") as file:  # noqa: PTH123
                svcname, _, rid = file.read().strip().partition(" ")
            found[name[len(_WITHDRAWN) :] if name.startswith(_WITHDRAWN) else name] = Owner(svcname, rid)
    return found


def _withdrawn(runtime: str, unit: str) -> str:
    return f"{runtime}/{FOLDER}/{_WITHDRAWN}{unit}"


def _remove(path: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        os.unlink(path)  # noqa: PTH108


def units_of(holdings: Iterable[Holding]) -> Tuple[str, ...]:
    return tuple(holding.name for holding in holdings if holding.kind is HoldingKind.UNIT)


# -- processes -----------------------------------------------------------------------------------


def unit_of_group(group: str) -> str:
    """Return the unit that a control group's path belongs to, "" for none; a leading `_` is dropped."""
    user = ""
    for part in group.split("/"):
        if _MANAGER.fullmatch(part):
            user = part
        elif part.endswith(_ONES_OWN):
            name = part[1:] if part.startswith("_") else part
            return f"{name}{_BELOW}{user}" if user else name
    return ""


def split(unit: str) -> Tuple[str, int]:
    """Return a unit's name and the uid whose systemd runs it; 0 for the system's."""
    name, _, manager = unit.partition(_BELOW)
    return name, int(manager[len("user@") : -len(".service")]) if manager else 0


def template_of(unit: str) -> str:
    """Return the template's name for an instance; any other name is returned unchanged."""
    stem, at, rest = unit.partition("@")
    return f"{stem}@{rest[rest.rindex('.') :]}" if at and "." in rest else unit


def owner_of(group: str, owned: Mapping[str, Owner]) -> Optional[Owner]:
    """Return the owner of a control group's unit; the owner of a template owns all its instances."""
    unit = unit_of_group(group)
    return owned.get(unit) or owned.get(template_of(unit))


def processes_of(unit: str, tree: str = TREE) -> Tuple[Process, ...]:
    """Return the living processes in a unit's control group and its subgroups."""
    return processes_below(
        *(found for place in (tree, f"{tree}/systemd") for found in _groups_of(unit, place))
    )


def processes_below(*folders: str) -> Tuple[Process, ...]:
    pids = {pid for folder in folders for pid in _pids_below(folder)}
    found = (look_at(pid) for pid in sorted(pids))
    return tuple(process for process in found if process is not None and process.lives)


def units_with_processes(units: Iterable[str], tree: str = TREE) -> Optional[FrozenSet[str]]:
    """Return those of the units that have processes; None if control groups cannot be read."""
    if not names_in(tree):
        return None
    return frozenset(unit for unit in units if processes_of(unit, tree))


def _groups_of(unit: str, tree: str) -> List[str]:
    """Return the control groups of a unit, searching the root and its slices at any depth."""
    name, _, manager = unit.partition(_BELOW)
    waiting, found = [(tree, "")], []
    while waiting:
        folder, of = waiting.pop()
        for each in names_in(folder):
            if each.endswith(".slice") or (manager and each == manager):
                waiting.append((f"{folder}/{each}", each if each == manager else of))
            elif of == manager and (each in (name, f"_{name}") or template_of(each) == name):
                found.append(f"{folder}/{each}")
    return found


def _pids_below(folder: str) -> List[int]:
    pids: List[int] = []
    for place, _, _ in os.walk(folder):
        try:
            with open(f"{place}/{_MEMBERS}", encoding="ascii") as file:  # noqa: PTH123
                pids.extend(int(line) for line in file)
        except OSError:
            pass  # it has gone, or the group above tells its members
    return [pid for pid in pids if pid]

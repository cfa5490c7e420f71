"""Finds the processes of a unit of systemd's, and tells whether it may start on this node.

A unit that systemd calls inactive may have processes left. So the processes of its control group are asked
for, and never systemd, which may be gone.

A unit with our drop-in starts only while it has a permit, which is a file (`linux/managers/unit_drop_ins`).
Runs in: the guardian process, and any process that drives a unit.
"""

import os
from collections.abc import Iterable, Mapping

from opensvc_hb.linux.kernel_files import names_in, raise_unless_gone, strict_names_in, strict_text_of
from opensvc_hb.linux.process.table import Process, read_pid
from opensvc_hb.linux.readings import shared
from opensvc_hb.node.ownership import UNIT_KINDS, Holding
from opensvc_hb.node.state_file import StateFile

CGROUP_ROOT = "/sys/fs/cgroup"  # the cgroup mount point; in cgroup v1, systemd's tree is a subdirectory
_PROCS_FILE = "cgroup.procs"
# A cgroup with one of these suffixes is a systemd unit; cgroups nested inside it are not system units.
_UNIT_SUFFIXES = (".service", ".scope", ".socket", ".mount", ".swap")


# -- permits -------------------------------------------------------------------------------------


def permit_path(runtime_dir: str, unit: str) -> str:
    return f"{runtime_dir}/units/{unit}"


def permit(runtime_dir: str, unit: str, svcname: str) -> None:
    """Permit a unit to start; raises OSError."""
    if not is_permitted(runtime_dir, unit):
        StateFile(permit_path(runtime_dir, unit), str).write(f"{svcname}\n")


def is_permitted(runtime_dir: str, unit: str) -> bool:
    return os.access(permit_path(runtime_dir, unit), os.F_OK)


def withdraw(runtime_dir: str, units: Iterable[str]) -> None:
    for unit in units:
        StateFile(permit_path(runtime_dir, unit), str).try_remove()  # the stop notices a unit that restarts


def units_of(holdings: Iterable[Holding]) -> tuple[str, ...]:
    return tuple(holding.name for holding in holdings if holding.kind in UNIT_KINDS)


# -- processes -----------------------------------------------------------------------------------


def unit_of_group(cgroup: str) -> str:
    """Return the system's unit that a control group's path belongs to; a leading `_` is dropped."""
    return next((name.removeprefix("_") for name in cgroup.split("/") if name.endswith(_UNIT_SUFFIXES)), "")


def template_of(unit: str) -> str:
    """Return the template's name for an instance; any other name is returned unchanged."""
    stem, at_sign, instance = unit.partition("@")
    return f"{stem}@{instance[instance.rindex('.') :]}" if at_sign and "." in instance else unit


def owner_of(cgroup: str, owner_by_unit: Mapping[str, str]) -> str:
    """Return the service of a control group's unit; the owner of a template owns all its instances."""
    unit = unit_of_group(cgroup)
    return owner_by_unit.get(unit) or owner_by_unit.get(template_of(unit), "")


def processes_of(unit: str, tree: str = CGROUP_ROOT) -> tuple[Process, ...]:
    """Return the living processes in a unit's control group and its subgroups; raises OSError."""
    pids: set[int] = set()
    for hierarchy in (tree, f"{tree}/systemd"):
        for folder in _cgroups_by_unit(hierarchy).get(unit, ()):
            pids.update(_pids_in_cgroup(folder))
    processes = (read_pid(pid) for pid in sorted(pids))
    return tuple(process for process in processes if process is not None and process.alive)


def units_with_processes(units: Iterable[str], tree: str = CGROUP_ROOT) -> frozenset[str] | None:
    """Return those of the units that have processes; None without control groups. Raises OSError."""
    if not names_in(tree):
        return None
    return frozenset(unit for unit in units if processes_of(unit, tree))


@shared
def _cgroups_by_unit(cgroup_root: str) -> Mapping[str, list[str]]:
    """Return the control groups of each unit and template, searching the root and its slices at any depth."""
    pending_dirs = [cgroup_root]
    cgroup_dirs: dict[str, list[str]] = {}
    for folder in pending_dirs:  # the list grows during the loop
        for name in strict_names_in(folder):
            if name.endswith(".slice"):
                pending_dirs.append(f"{folder}/{name}")
            elif name.endswith(_UNIT_SUFFIXES):
                for unit in {name.removeprefix("_"), template_of(name)}:
                    cgroup_dirs.setdefault(unit, []).append(f"{folder}/{name}")
    return cgroup_dirs


def _pids_in_cgroup(folder: str) -> list[int]:
    # A cgroup may yield no pids: it may have vanished, or its parent may list its members.
    pids: list[str] = []
    for path, _, _ in os.walk(folder, onerror=raise_unless_gone):
        pids += strict_text_of(f"{path}/{_PROCS_FILE}").split()
    return [pid for pid in map(int, pids) if pid]

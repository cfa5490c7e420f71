"""Keeps a service's unit from being started outside the cluster, by a drop-in file.

The drop-ins are in /etc, because the boot comes before our daemon. With one, a unit starts only while a
service has permitted it (`unit_groups`). At shutdown systemd leaves its stop to us.
A unit keeps its own `Restart=`, behind the same permit. The exceptions are units of a section whose restarts
only the cluster may make (`agent/monitoring/resource_monitor`).
A blocked start reports success: otherwise the upgrade of the unit's package would fail and stay half done.
Drop-ins take effect after a daemon-reload, during which systemd does not answer. So that is done once for all
units when the services' files are read, and by a start only if it was missed. Runs in: the runner's worker
that reads the services' files; the process of a start.
"""

import contextlib
import os
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import bytes_of, text_of
from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.managers.external_manager import ManagerError
from opensvc_hb.linux.managers.systemd_unit import HANDOVER_UNIT, RELOAD_LIMIT_S, Run
from opensvc_hb.linux.managers.unit_quoting import condition_path, quoted_word
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.ownership import Holding, HoldingKind, timer_slack_of

UNIT_FOLDER = Path("/etc/systemd/system")
DROP_IN_NAME = "zz-opensvc-hb.conf"  # named to sort last, even after `override.conf`, so its settings win
RUNTIME_UNIT_FOLDER = Path("/run/systemd/system")
_NO_STOP_NAME = "zzz-opensvc-hb-no-stop.conf"
_HEADER = "# Made by opensvc-hb for the service "
_ROLE_TEXTS = {HoldingKind.UNIT: "has this unit", HoldingKind.PULLED_UNIT: "pulls this unit in"}
_DROP_IN_TEMPLATE = """\
{head}{svcname}, which {role}: the cluster alone starts it.
# By hand: hbmgr on {svcname}; without its daemon: the OpenSVC agent's own start, see docs/2-setup/agents.md
# These lines go when the service's file names the unit no more{unless}.
[Unit]
Before={behind}
ConditionPathExists={permit}
"""
# systemd 254 and later do not test the conditions of [Unit] at an automatic restart.
_GUARDED_RESTART = "ExecCondition=+test -e {permit}"
_NO_RESTART = "Restart=no"
# The timer slack tags a unit's descendants (`linux/tracking/escaped`).
_SERVICE_SECTIONS = {
    HoldingKind.UNIT: "\n[Service]\n{restart}\nManagedOOMPreference=omit\nTimerSlackNSec={slack}\n",
    HoldingKind.PULLED_UNIT: "\n[Service]\n{restart}\nTimerSlackNSec={slack}\n",
}
# `hbmgr remove` installs this drop-in; it stays until a service uses the unit again.
_MOUNTS_DROP_IN = """\
# Made by hbmgr remove: the data of this unit are on a shared disk. Without that disk the unit would start
# on an empty or outdated directory. Delete this file if you have put the data on the node's own disk.
[Unit]
"""
_COPY_DROP_IN = """\
# Made by hbmgr remove: this node has only a copy of the data of this unit, and nothing renews that copy.
# Delete this file if this node's data are to count.
[Unit]
ConditionPathExists=!{path}
"""
# systemd forgets how a unit has ended, unless the unit has failed, or an active one names it.
_MEMORY_DROP_IN = """\
# Made by opensvc-hb, so that systemd remembers how the units of the services have ended.
[Unit]
After={units}
"""
_BLOCK_HEADER = "# Made by opensvc-hb for a disk of the service "
_BLOCK_TEMPLATE = """\
{head}{svcname}, which only the cluster checks and mounts.
# A mount on a second node would destroy the data. For maintenance: hbmgr mount {svcname}
[Unit]
{condition}
"""


class DiskBlock(NamedTuple):
    """What keeps a unit from mounting or checking a service's disk (`linux/tracking/mount_blocks`)."""

    unit: str
    svcname: str
    condition: str


def kind_of_drop_in(unit: str, place: Path | None = None) -> HoldingKind | None:
    """Tell by its drop-in whether a service names a unit or only pulls it in; None without a drop-in."""
    first_line = text_of((place or UNIT_FOLDER) / f"{unit}.d" / DROP_IN_NAME).partition("\n")[0]
    return next((kind for kind, role in _ROLE_TEXTS.items() if f"which {role}:" in first_line), None)


def _no_stop_path(unit: str) -> Path:
    return RUNTIME_UNIT_FOLDER / f"{unit}.d" / _NO_STOP_NAME


class DropIns:
    """The drop-in files that we add to units."""

    def __init__(self, runtime: str, run: Run, place: Path | None = None) -> None:
        self._runtime_dir = runtime
        self._run = run
        self._unit_dir = place or UNIT_FOLDER

    def path_of(self, unit: str) -> Path:
        return self._unit_dir / f"{unit}.d" / DROP_IN_NAME

    def mounts_path(self, unit: str) -> Path:
        return self.path_of(unit).with_name("opensvc-hb-data.conf")

    def require_mounts(self, units: Sequence[str], mount_points: Sequence[str]) -> None:
        """Let the units of a service that is being removed start only while its data are mounted."""
        rules = []
        for mount_point in mount_points:
            rules.append(f"RequiresMountsFor={quoted_word(mount_point)}\n")
            rules.append(f"ConditionPathIsMountPoint={condition_path(mount_point)}\n")
        self._leave_drop_ins(dict.fromkeys(units, _MOUNTS_DROP_IN + "".join(rules)))

    def block_old_copy(self, units: Sequence[str]) -> None:
        """Keep the units of a service that is being removed from starting on a spare node's copy."""
        paths = {unit: condition_path(str(self.mounts_path(unit))) for unit in units}
        self._leave_drop_ins({unit: _COPY_DROP_IN.format(path=path) for unit, path in paths.items()})

    def _leave_drop_ins(self, text_by_unit: Mapping[str, str]) -> None:
        for unit, text in text_by_unit.items():
            path = self.mounts_path(unit)
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(path, os.fsencode(text), 0o644)
        self.reload()

    def installed(self) -> dict[str, str]:
        """Map each application's unit that has our drop-in to its service; "" if the drop-in names none."""
        service_of = {}
        for unit, header in self._headers().items():
            if not header.startswith(_BLOCK_HEADER) and unit != HANDOVER_UNIT:
                service_of[unit] = header[len(_HEADER) :] if header.startswith(_HEADER) else ""
        return service_of

    def _headers(self) -> dict[str, str]:
        """Return the beginning of each unit's drop-in, which ends with the name of the service."""
        headers = {}
        for path in self._unit_dir.glob(f"*.d/{DROP_IN_NAME}"):
            with contextlib.suppress(OSError):
                header = path.read_text(encoding="utf-8", errors="replace").partition(",")[0]
                headers[path.parent.stem] = header
        return headers

    def sync(
        self,
        svc_by_holding: Mapping[Holding, str],
        are_units_known: Callable[[str], bool],
        self_restarting: Collection[str] = (),  # the named units that keep their `Restart=`
        blocks: Sequence[DiskBlock] = (),
    ) -> None:
        """Write drop-ins for the units in `svc_by_holding`, and remove all others; raises HbError, OSError.

        `svc_by_holding` has the service of each unit. `are_units_known` tells whether it has all units of a
        service; if not, that service's drop-ins stay. So does the drop-in of a named unit that a start has
        permitted to run.
        """
        was_changed = [self._sync_blocks(blocks, are_units_known)]
        for holding, svcname in svc_by_holding.items():
            keeps_restart = holding.name in self_restarting
            if not keeps_restart and not are_units_known(svcname):  # a slow manager must cause no reloads
                keeps_restart = "ExecCondition=" in text_of(self.path_of(holding.name))
            was_changed.append(self._write_drop_in(holding, svcname, keeps_restart))
        unit_names = {unit.name for unit in svc_by_holding}
        for unit, svcname in self.installed().items():
            is_declared_unit = kind_of_drop_in(unit, self._unit_dir) is HoldingKind.UNIT
            may_be_running = is_declared_unit and unit_groups.is_permitted(self._runtime_dir, unit)
            if unit not in unit_names and not may_be_running and are_units_known(svcname):
                self._remove(unit)
                was_changed.append(True)
        if self._write_memory() or any(was_changed):
            self.reload()

    def _write_memory(self) -> bool:
        """Let the unit of the handover name all units with our drop-in; tell whether that has changed."""
        units = sorted(unit for unit in self.installed() if "@." not in unit)
        if units:
            return self._put(HANDOVER_UNIT, _MEMORY_DROP_IN.format(units=" ".join(units)).encode())
        was_there = self.path_of(HANDOVER_UNIT).exists()
        self._remove(HANDOVER_UNIT)
        return was_there

    def _sync_blocks(self, blocks: Sequence[DiskBlock], are_units_known: Callable[[str], bool]) -> bool:
        """Write these blocks, and remove all others; tell whether a file has changed."""
        by_unit = {block.unit: block for block in blocks}
        was_changed = []
        for unit, block in by_unit.items():
            text = _BLOCK_TEMPLATE.format(
                head=_BLOCK_HEADER, svcname=block.svcname, condition=block.condition
            )
            was_changed.append(self._put(unit, os.fsencode(text)))
        for unit, header in self._headers().items():
            is_unwanted = header.startswith(_BLOCK_HEADER) and unit not in by_unit
            if is_unwanted and are_units_known(header.removeprefix(_BLOCK_HEADER)):
                self._remove(unit)
                was_changed.append(True)
        return any(was_changed)

    def _remove(self, unit: str) -> None:
        remove_file(self.path_of(unit))
        with contextlib.suppress(OSError):  # the folder may have other drop-ins
            self.path_of(unit).parent.rmdir()

    def ensure(self, holdings: Sequence[Holding], svcname: str, properties: Mapping[str, str]) -> None:
        """Before a start, write missing drop-ins and reload; `properties` are the first unit's."""
        units = [holding for holding in holdings if holding.kind in _ROLE_TEXTS]
        stale_units = [held for held in units if kind_of_drop_in(held.name, self._unit_dir) is not held.kind]
        is_drop_in_loaded = str(self.path_of(units[0].name)) in properties.get("DropInPaths", "").split()
        was_changed = [self._write_drop_in(unit, svcname) for unit in stale_units]
        for path in filter(Path.exists, (_no_stop_path(unit.name) for unit in units)):
            path.unlink()  # a probe was killed in `without_stop_commands`
            was_changed.append(True)
        if was_changed or not is_drop_in_loaded:
            self._write_memory()
            self.reload()

    @contextlib.contextmanager
    def without_stop_commands(self, unit: str) -> Iterator[None]:
        """Let a stop of this unit run no command; raises ManagerError."""
        path = _no_stop_path(unit)
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text("[Service]\nExecStop=\nExecStopPost=\n")
        except OSError as error:
            raise ManagerError(f"{path}: {error.strerror}") from error
        try:
            self.reload()
            yield
        finally:
            path.unlink(missing_ok=True)
            self.reload()

    def _write_drop_in(self, holding: Holding, svcname: str, keeps_restart: bool = False) -> bool:
        """Write the unit's drop-in; tell whether it has changed."""
        unit = holding.name
        is_declared_unit = holding.kind is HoldingKind.UNIT
        template = _DROP_IN_TEMPLATE + (_SERVICE_SECTIONS[holding.kind] if unit.endswith(".service") else "")
        permit = unit_groups.permit_path(self._runtime_dir, unit).replace("%", "%%")
        restart_line = _NO_RESTART if is_declared_unit and not keeps_restart else _GUARDED_RESTART
        drop_in_bytes = template.format(
            restart=restart_line.format(permit=permit),
            head=_HEADER,
            svcname=svcname,
            role=_ROLE_TEXTS[holding.kind],
            unless="" if is_declared_unit else ", or lists it in node_units",
            slack=timer_slack_of(unit),
            behind=HANDOVER_UNIT,
            permit=permit,
        ).encode()
        return self._put(unit, drop_in_bytes)

    def _put(self, unit: str, drop_in_bytes: bytes) -> bool:
        path = self.path_of(unit)
        if bytes_of(path) == drop_in_bytes:
            return False
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, drop_in_bytes, 0o644)
        self.mounts_path(unit).unlink(missing_ok=True)
        return True

    def reload(self) -> None:
        reload_result = self._run(["systemctl", "daemon-reload"], RELOAD_LIMIT_S)
        if reload_result.status != 0:
            raise ManagerError(f"systemctl daemon-reload: {' '.join(reload_result.stderr.split())}")

"""How is a service's unit kept from being started outside the cluster? By a drop-in file.

The drop-ins are in /etc, because the boot comes before our daemon. With one, a unit starts only while a
service has permitted it (`unit_groups`). systemd does not restart the unit, because the cluster counts
restarts, and at shutdown leaves its stop to us.
A blocked start reports success: otherwise the upgrade of the unit's package would fail and stay half done.
Drop-ins take effect after a daemon-reload, during which systemd does not answer. So that is done once for all
units when the services' files are read, and by a start only if it was missed. Runs in: the runner's worker
that reads the services' files; the process of a start.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Callable, Dict, Mapping, Sequence

from opensvc_hb.files import replace_file
from opensvc_hb.linux import unit_groups
from opensvc_hb.linux.external_manager import NotDoneError
from opensvc_hb.linux.systemd_unit import HANDOVER, ORDER_LIMIT_S, Run

PLACE = Path("/etc/systemd/system")
NAME = "zz-opensvc-hb.conf"  # sorts after all others, even `override.conf`: the last one counts
_HEAD = "# Made by opensvc-hb for the service "
_TEXT = """\
{head}{svcname}, which has this unit: the cluster alone starts it.
# By hand: hbmgr on {svcname}; where its daemon does not run: svcmgr -s {svcname} --cluster start
# These lines go when the service's file names the unit no more.
[Unit]
Before={behind}
ConditionPathExists={note}
"""
_OF_SERVICE = """
[Service]
Restart=no
ManagedOOMPreference=omit
"""


class DropIns:
    """The drop-in files that we add to units."""

    def __init__(self, runtime: str, run: Run, place: Path = PLACE) -> None:
        self._runtime = runtime
        self._run = run
        self._place = place

    def path_of(self, unit: str) -> Path:
        return self._place / f"{unit}.d" / NAME

    def here(self) -> Dict[str, str]:
        """Map each unit that has our drop-in to its service; "" if the drop-in names none."""
        found = {}
        for path in self._place.glob(f"*.d/{NAME}"):
            with contextlib.suppress(OSError):
                head = path.read_text(encoding="utf-8", errors="replace").partition(",")[0]
                found[path.parent.name[:-2]] = head[len(_HEAD) :] if head.startswith(_HEAD) else ""
        return found

    def keep(self, wanted: Mapping[str, str], is_known: Callable[[str], bool]) -> None:
        """Write drop-ins for the units in `wanted`, and remove all others; raises HbError, OSError.

        Args:
            is_known: tells whether `wanted` has all units of a service. If its file cannot be read, its
                units stay as they are; so does a unit that runs by its start.
        """
        has_changed = [self._write(unit, svcname) for unit, svcname in sorted(wanted.items())]
        owned = unit_groups.owners(self._runtime)
        for unit, svcname in self.here().items():
            if unit not in wanted and unit not in owned and is_known(svcname):
                self.path_of(unit).unlink()
                with contextlib.suppress(OSError):  # others have lines there, too
                    self.path_of(unit).parent.rmdir()
                has_changed.append(True)
        if any(has_changed):
            self._reload()

    def ensure(self, units: Sequence[str], svcname: str, found: Mapping[str, str]) -> None:
        """Before a start, write the units' drop-ins and reload if needed; `found` describes the first."""
        has_changed = [self._write(unit, svcname) for unit in units]
        is_read = str(self.path_of(units[0])) in found.get("DropInPaths", "").split()
        if any(has_changed) or not is_read or found.get("NeedDaemonReload") == "yes":
            self._reload()

    def _write(self, unit: str, svcname: str) -> bool:
        """Write the unit's drop-in; tell whether it has changed."""
        note = unit_groups.note_path(self._runtime, unit)
        text = _TEXT.format(head=_HEAD, svcname=svcname, behind=HANDOVER, note=note.replace("%", "%%"))
        data = (text + (_OF_SERVICE if unit.endswith(".service") else "")).encode()
        path = self.path_of(unit)
        with contextlib.suppress(OSError):
            if path.read_bytes() == data:
                return False
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, data, 0o644)
        return True

    def _reload(self) -> None:
        ended = self._run(["systemctl", "daemon-reload"], 6 * ORDER_LIMIT_S)
        if ended.status != 0:
            raise NotDoneError(f"systemctl daemon-reload: {' '.join(ended.stderr.split())}")

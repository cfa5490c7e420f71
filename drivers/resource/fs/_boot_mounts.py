"""What does the system mount by itself, at boot or on first access?

By a line of /etc/fstab, or a unit of type mount or automount: each node that boots would mount a service's
disk so, whichever of them has the service.

Source: fstab(5), systemd.mount(5), systemd.automount(5), systemd-fstab-generator(8).
"""

from __future__ import annotations

from pathlib import Path
from typing import Iterator, NamedTuple

from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.storage.mounts import unescaped

ENABLED_UNIT_DIRS = ("etc/systemd/system", "run/systemd/system")
# The unit directories, in order of precedence. The units that are generated from fstab are elsewhere.
UNIT_FOLDERS = (*ENABLED_UNIT_DIRS, "usr/local/lib/systemd/system", "usr/lib/systemd/system")
AUTOMOUNT_OPT = "x-systemd.automount"


class BootMount(NamedTuple):
    """What the system mounts without being asked by the service, at a line such as `/etc/fstab:12`."""

    location: str
    source: str
    mount_point: str
    remedy: str


def system_mounts(root_dir: Path) -> Iterator[BootMount]:
    yield from _fstab_mounts(root_dir / "etc/fstab")
    yield from _unit_mounts(root_dir)


def _fstab_mounts(path: Path) -> Iterator[BootMount]:
    """Yield the fstab entries that the system mounts: those without `noauto`, and automounts."""
    for lineno, line in enumerate(text_of(path).splitlines(), 1):
        fields = line.split()
        if len(fields) < 3 or fields[0].startswith("#") or fields[2] == "swap":
            continue
        options = fields[3].split(",") if len(fields) > 3 else []
        is_automount = AUTOMOUNT_OPT in options
        if "noauto" in options and not is_automount:
            continue
        remedy = f"take {AUTOMOUNT_OPT} out of its options" if is_automount else "add noauto to its options"
        yield BootMount(
            f"{path}:{lineno}", unescaped(fields[0]), unescaped(fields[1]), f"{remedy}, or delete the line"
        )


def _unit_mounts(root_dir: Path) -> Iterator[BootMount]:
    """Yield mount units that start at boot, directly or by their automount."""
    enabled_units: dict[str, list[str]] = {}
    for folder in ENABLED_UNIT_DIRS:
        for dependency_type in ("wants", "requires"):
            for link in sorted((root_dir / folder).glob(f"*.{dependency_type}/*.*mount")):
                enabled_units.setdefault(link.stem, []).append(link.name)
    for unit_stem, unit_names in enabled_units.items():
        unit_paths = (root_dir / folder / f"{unit_stem}.mount" for folder in UNIT_FOLDERS)
        path = next((unit for unit in unit_paths if unit.exists()), None)
        if path is None:
            continue
        source = _unit_setting(path, "What")
        target = _unit_setting(path, "Where")
        if source[0] and target[0]:
            remedy = f"systemctl disable {' '.join(dict.fromkeys(unit_names))}"
            yield BootMount(f"{path}:{source[1]}", source[0], target[0], remedy)


def _unit_setting(path: Path, name: str) -> tuple[str, int]:
    value_and_line = ("", 0)
    for line_number, line in enumerate(text_of(path).splitlines(), 1):
        key, separator, value = line.partition("=")
        if separator and key.strip() == name:
            value_and_line = (value.strip(), line_number)
    return value_and_line

"""Asks LVM whether a volume group exists and is active, and for its tags and disks.

Answers come from LVM's JSON reports, with settings of our own, since lvm.conf changes their format. If LVM
gives no report, `disks.active_volumes` still shows the active volumes.

Source: lvmreport(7), lvm.conf(5).
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from opensvc_hb.errors import ActionError, TimedOutError
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import age_s, list_processes
from opensvc_hb.linux.storage.disks import multipath_devices, no_path_text

# A report reads the labels of all disks; a hung disk must not delay a status for long.
REPORT_TIMEOUT_S = 10.0
ABSENT_STATUS = 5  # LVM's exit status for a missing volume group, and for other errors too
MISSING_DISK = "[unknown]"  # a report's name for a missing physical volume

LIST_SEPARATOR = ","
# Fixed values for all settings of lvm.conf that would change the format of a JSON report.
REPORT_SETTINGS = (
    "report { aligned=0 binary_values_as_numeric=0 buffered=1 columns_as_rows=0 compact_output=0 "
    f'compact_output_cols="" list_item_separator="{LIST_SEPARATOR}" prefixes=0 quoted=1 separator=" " '
    'two_word_unknown_device=0 } log { command_names=0 prefix="" report_command_log=0 verbose=0 }'
)
SCAN_ALL_CONF = "devices { use_devicesfile=0 }"
# LVM's systemd generator, relative to a systemd folder. If it exists, LVM activates groups at boot even with
# event activation off.
LVM_GENERATOR = "system-generators/lvm2-activation-generator"

ReportRow = Mapping[str, str]
Run = Callable[..., CommandResult]


@dataclass(frozen=True)
class LogicalVolume:
    """One logical volume: its name, its path `/dev/GROUP/NAME`, and whether it is active on this node."""

    name: str
    path: str
    is_active: bool
    is_open: bool = False  # True if it is mounted, or otherwise in use on this node


@dataclass(frozen=True)
class VolumeGroup:
    """A volume group as LVM reports it."""

    name: str
    tags: tuple[str, ...]  # the group's tags, without a leading `@`
    missing_count: int  # the number of missing physical volumes
    is_exported: bool
    autoactivates: bool  # True if the group is activated at boot, or when its disks appear
    has_auto_flag: bool  # True if this LVM version has the autoactivation property (since 2.03.12)
    volumes: tuple[LogicalVolume, ...]
    uuid: str = ""

    @property
    def active(self) -> tuple[LogicalVolume, ...]:
        return tuple(volume for volume in self.volumes if volume.is_active)

    @property
    def is_up(self) -> bool:
        """Whether a volume of the group is active; a group without volumes counts as up."""
        return not self.is_exported and (not self.volumes or bool(self.active))


def parse_report(text: str, report_type: str) -> tuple[ReportRow, ...]:
    """Return the rows of one kind (`vg`, `lv`, `pv`) of a JSON report; raises ValueError."""
    try:
        report_json: Any = json.loads(text)
        rows = []
        for section in report_json["report"]:
            rows += section.get(report_type, ())
        return tuple({str(name): str(value) for name, value in row.items()} for row in rows)
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        raise ValueError("not a report of LVM in JSON") from None


def volume_group(run: Run, name: str) -> VolumeGroup | None:
    """Ask LVM for a volume group; raises ActionError if LVM fails or finds two of this name."""
    # Ask for all fields: naming a field that this LVM version does not know would be an error.
    vg_rows = _run_report(run, "vgs", ["-o", "vg_all", name], "vg")
    if not vg_rows:
        return None
    if len(vg_rows) > 1:
        raise ActionError(f"{len(vg_rows)} volume groups have the name {name}: rename all but one (vgrename)")
    if vg_rows[0].get("vg_exported"):
        return parse_group(vg_rows[0], ())  # LVM lists no volumes of an exported group
    rows = _run_report(run, "lvs", ["-o", "lv_name,lv_path,lv_active,lv_attr", name], "lv")
    return parse_group(vg_rows[0], rows)


def parse_group(group_row: ReportRow, volumes: Sequence[ReportRow]) -> VolumeGroup:
    missing_pvs = group_row.get("vg_missing_pv_count", "0")
    return VolumeGroup(
        name=group_row.get("vg_name", ""),
        tags=tuple(tag for tag in group_row.get("vg_tags", "").split(LIST_SEPARATOR) if tag),
        missing_count=int(missing_pvs) if missing_pvs.isdecimal() else 0,
        is_exported=bool(group_row.get("vg_exported")),
        # old LVM versions lack this property, and activate every group
        autoactivates=group_row.get("vg_autoactivation", "enabled") == "enabled",
        has_auto_flag="vg_autoactivation" in group_row,
        volumes=tuple(map(_parse_volume, volumes)),
        uuid=group_row.get("vg_uuid", ""),
    )


def _parse_volume(row: ReportRow) -> LogicalVolume:
    is_open = row.get("lv_attr", "")[5:6] == "o"
    return LogicalVolume(row.get("lv_name", ""), row.get("lv_path", ""), _is_active(row), is_open)


def disks_of_group(run: Run, name: str, extra_settings: str = "") -> tuple[str, ...]:
    """Return the disks of a group, active or not, that this node sees; raises ActionError."""
    rows = _run_report(run, "pvs", ["-o", "pv_name", "-S", f"vg_name={name}"], "pv", extra_settings)
    return tuple(sorted({row.get("pv_name", "") for row in rows} - {"", MISSING_DISK}))


def hidden_disks(run: Run, name: str) -> tuple[str, ...]:
    """Return the disks of a group that LVM ignores because they are not in its devices file."""
    try:
        visible_pvs = disks_of_group(run, name)
        return tuple(disk for disk in disks_of_group(run, name, SCAN_ALL_CONF) if disk not in visible_pvs)
    except ActionError:
        return ()  # the result is only a hint, and the caller's own query has reported the error


@dataclass(frozen=True)
class FreeSpace:
    """What is left for new volumes in a group."""

    name: str
    uuid: str
    free_bytes: int


def free_space(run: Run) -> list[FreeSpace]:
    """Return the complete groups that this node may change by itself; raises ActionError."""
    arguments = ["--units", "b", "--nosuffix", "-o", "vg_name,vg_uuid,vg_attr,vg_free"]
    return [
        FreeSpace(row["vg_name"], row["vg_uuid"], int(row["vg_free"]))
        for row in _run_report(run, "vgs", arguments, "vg")
        # writable, resizeable, and not exported, partial, clustered or shared
        if re.match("wz--.-", row.get("vg_attr", "")) and row.get("vg_free", "").isdecimal()
    ]


def scanned_disks(run: Run) -> tuple[str, ...]:
    return tuple(row.get("pv_name", "") for row in _run_report(run, "pvs", ["-a", "-o", "pv_name"], "pv"))


def lvm_settings(run: Run) -> dict[str, str]:
    """Return LVM's settings by name: `event_activation` is "1", a list is `["a", "b"]`."""
    argv = ["lvmconfig", "--config", REPORT_SETTINGS, "--type", "full", "activation", "global"]
    result = run(argv, REPORT_TIMEOUT_S)
    if result.status != 0:
        raise ActionError(_failure_reason(result))
    return parse_settings(result.stdout)


def parse_settings(text: str) -> dict[str, str]:
    key_values = (line.strip().partition("=") for line in text.splitlines())
    return {name: value for name, separator, value in key_values if separator}


def boot_warning(group: VolumeGroup, settings: Mapping[str, str], node: str, has_generator: bool) -> str:
    """Return a warning if the system would activate a group itself, at boot or when its disks appear.

    Lists in lvm.conf hold `group`, `group/volume`, `@tag`, and `@*` for this host's tags. Activation by this
    node's own tag is harmless, because a takeover replaces the tag.
    """
    uses_events = settings.get("event_activation", "1") != "0"
    if not group.autoactivates or not (uses_events or has_generator):
        return ""
    foreign_tags = {tag for tag in group.tags if tag != node}
    for name in ("volume_list", "auto_activation_volume_list"):
        names = list_setting(settings, name)
        if names is None:
            continue
        is_listed = any(entry.partition("/")[0] == group.name for entry in names)
        if not is_listed and not any(entry.startswith("@") and entry[1:] in foreign_tags for entry in names):
            return ""
    flag_advice = f"run vgchange --setautoactivation n {group.name}, or " if group.has_auto_flag else ""
    return (
        f"the system would activate {group.name} by itself: {flag_advice}leave it out of "
        "auto_activation_volume_list in lvm.conf"
    )


def volume_list_warning(group: VolumeGroup, settings: Mapping[str, str], node: str) -> str:
    """Return a warning if `volume_list` forbids activating the group here; `@*` means this node's tag."""
    list_entries = list_setting(settings, "volume_list")
    if list_entries is None or {f"@{node}", "@*"}.intersection(list_entries):
        return ""
    if any(entry.partition("/")[0] == group.name for entry in list_entries):
        return ""
    return f'volume_list in lvm.conf lets no volume of {group.name} be activated here: add "@{node}" to it'


def list_setting(settings: Mapping[str, str], name: str) -> tuple[str, ...] | None:
    """Return the items of a list setting; None if it is not set."""
    setting_text = settings.get(name)
    return None if setting_text is None else tuple(re.findall(r'"((?:[^"\\]|\\.)*)"', setting_text))


def _run_report(
    run: Run, tool: str, args: Sequence[str], kind: str, extra_settings: str = ""
) -> tuple[ReportRow, ...]:
    _require_no_hung_report()
    settings = f"{REPORT_SETTINGS} {extra_settings}".rstrip()
    argv = [tool, "--config", settings, "--reportformat", "json", *args]
    result = run(argv, REPORT_TIMEOUT_S)
    try:
        rows = parse_report(result.stdout, kind)
    except ValueError as error:
        raise ActionError(_failure_reason(result) if result.status else f"{tool}: {error}") from None
    if result.status != 0 and not (result.status == ABSENT_STATUS and _reports_not_found(result, rows)):
        raise ActionError(_failure_reason(result))
    return rows


def _require_no_hung_report() -> None:
    """No signal ends a report while any disk queues, so further reports would fill the memory."""
    pathless_maps = [disk for disk in multipath_devices() if not disk.usable_paths()]
    if not pathless_maps:
        return
    for process in list_processes().values():
        if process.name in ("vgs", "lvs", "pvs") and process.alive and age_s(process) > REPORT_TIMEOUT_S:
            raise TimedOutError(f"{process.name} still waits, and {no_path_text(pathless_maps)}")


def _reports_not_found(result: CommandResult, rows: Sequence[ReportRow]) -> bool:
    return not rows and re.search(r'Volume group ".*" not found', result.stderr) is not None


def _failure_reason(result: CommandResult) -> str:
    stderr_lines = (line.strip() for line in result.stderr.splitlines())
    lines: list[str] = [line for line in dict.fromkeys(stderr_lines) if line]
    errors = [line for line in lines if not line.startswith("WARNING:")] or lines
    error_text = " ".join(errors) or f"exit status {result.status}"
    # a group with a system ID is tied to one host, and cannot move
    remedy = " Run vgchange --systemid '' on the host that owns it." if " system ID " in error_text else ""
    return f"{result.argv[0]}: {error_text}{remedy}"


def _is_active(row: ReportRow) -> bool:
    """Tell whether a volume is active, by `lv_active` or, if that is "unknown", by its attributes."""
    lv_active = row.get("lv_active", "")
    lv_attribute = row.get("lv_attr", "")
    return lv_active.startswith("active") or (len(lv_attribute) > 4 and lv_attribute[4] not in "-hX")

"""A volume group that moves with the service: `[vg#N]`, or `[disk#N] type = lvm`.

Which node may activate it is written in the group itself, as a tag: the node's name. A start writes its tag,
reads it back to see that it is the only one, and only then activates. So of two nodes that start by hand at
the same time one at most goes on. A tag is no lock on a disk: what makes a paused node harmless is the
reservation (`scsireserv`).

Every tag of the group means a node, as with the agents and `volume_list = ["@*"]` in lvm.conf.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Cause,
    Finding,
    FindingKind,
    Holding,
    HoldingKind,
    Names,
    Occasion,
    Resource,
    Severity,
    Status,
    TimedOutError,
    ToolMissingError,
    scoped,
)
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.linux.storage import lvm
from opensvc_hb.linux.storage.disks import (
    Disk,
    active_volumes,
    mounted_disk,
    multipath_devices,
    no_path_text,
    volume_name,
)
from opensvc_hb.linux.tracking.busy import stop_obstacles

from .._commands import run_logged, run_ok, run_retrying
from .._findings import findings_of
from .._keywords import regex_converter, required_word
from .._reservation_check import disks_of_arrays, require_reservation
from ..fs._unmounting import Unmounter

# The rules for a volume group's name are those of lvm(8).
parse_vg_name = regex_converter(r"(?!-|\.\.?\Z)[A-Za-z0-9+_.-]{1,127}", "is not the name of a volume group")


class DiskVg(Resource):
    """A volume group: up when at least one of its volumes is active."""

    group = "disk"
    type_name = "disk.vg"
    tells_activation = True
    types = ("lvm", "vg")
    sections = ("vg", "disk")
    keywords = (
        scoped("type", "Chooses this driver in a [disk#N] section: lvm.", candidates=types),
        required_word(
            "vgname",
            "The volume group; all its logical volumes are activated.",
            parse_vg_name,
            aliases=("name",),
            names=Names.OTHER,
        ),
    )

    sys_path: ClassVar[Path] = Path("/sys")
    retry_s: ClassVar[float] = 1.0  # the pause between attempts to deactivate the group
    proc_path: ClassVar[Path] = Path("/proc")
    tools_path: ClassVar[str] = SYSTEM_PATH
    systemd_paths: ClassVar[tuple[Path, ...]] = (Path("/usr/lib/systemd"), Path("/lib/systemd"))

    _unreachable_text: str | None = None  # why the last status has not found the whole group; "" if it has

    @property
    def name(self) -> str:
        return str(self.options["vgname"])

    @property
    def tag(self) -> str:
        """This node's tag, as LVM keeps it: without the sign `@`."""
        return self.context.node

    @property
    def label(self) -> str:
        return self.name

    def status(self) -> Status:
        """Return the group's status; a warning if it is active under another node's tag."""
        self._unreachable_text = ""
        pathless_maps = self._pathless_maps()
        if pathless_maps:  # LVM would hang
            self.cause = Cause.DISK_WAITS
            self._unreachable_text = no_path_text(pathless_maps)
            return self.report(Status.DOWN, self._unreachable_text)
        try:
            volume_group = lvm.volume_group(self.context.run, self.name)
            settings = lvm.lvm_settings(self.context.run) if volume_group is not None else {}
        except ActionError as error:
            self._unreachable_text = f"LVM cannot read the disks: {error}"
            if not isinstance(error, TimedOutError) or self._mapper_names():
                return self.report(Status.WARN, str(error))
            return self.report(Status.DOWN, self._unreachable_text)
        if volume_group is None:
            self._unreachable_text = self._not_found_text()
            return self.report(Status.DOWN, self._unreachable_text)
        status = Status.UP if volume_group.is_up else Status.DOWN
        if volume_group.missing_count:
            self._unreachable_text = self._lost_pvs(volume_group)
            self.say(self._unreachable_text)
            status = Status.WARN if volume_group.active else status
        if volume_group.active and self._foreign_tags(volume_group):
            self.say(self._foreign_active_text(volume_group))
            status = Status.WARN
        boot_warning = lvm.boot_warning(volume_group, settings, self.tag, self._has_lvm_generator())
        if boot_warning:
            self.say(boot_warning)
        return status

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion is Occasion.STANDBY:
            yield from findings_of(Severity.ERROR, [self._standby_obstacle()], "vgname")
        if not occasion.is_thorough:
            return
        try:
            volume_group = lvm.volume_group(self.context.run, self.name)
            settings = {} if volume_group is None else lvm.lvm_settings(self.context.run)
        except ActionError as error:
            fix = install_command("lvm2") if isinstance(error, ToolMissingError) else ""
            yield Finding(str(error), fix, keyword="vgname")
            return
        if volume_group is None:
            if not self._gets_disks_at_start():
                yield Finding(self._not_found_text(), keyword="vgname")
            return
        blocking_problems = (
            self._lost_pvs(volume_group) if volume_group.missing_count else "",
            self._exported_text() if volume_group.is_exported else "",
            lvm.volume_list_warning(volume_group, settings, self.tag),
        )
        yield from findings_of(Severity.ERROR, blocking_problems, "vgname")
        if volume_group.active and self._foreign_tags(volume_group):
            fix = f"vgchange -a n {self.name}"
            yield Finding(self._foreign_active_text(volume_group), fix, Severity.WARNING, "vgname")
        boot_warning = lvm.boot_warning(volume_group, settings, self.tag, self._has_lvm_generator())
        if boot_warning:
            yield Finding(boot_warning, severity=Severity.ADVICE, kind=FindingKind.SETTLED_BY_ADD)
        yield from findings_of(Severity.ADVICE, self._unknown_tag_texts(volume_group))

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.VOLUME_GROUP, self.name),)

    def held(self) -> tuple[str, ...]:
        """Return the group's active volumes from sysfs, which works even if LVM hangs."""
        active_devices = self._mapper_names()
        return tuple(f"logical volume {name}" for name in dict.fromkeys(map(volume_name, active_devices)))

    def reservable_disks(self) -> tuple[str, ...]:
        pathless_maps = self._pathless_maps()
        if pathless_maps:
            raise TimedOutError(no_path_text(pathless_maps))
        return lvm.disks_of_group(self.context.run, self.name) or disks_of_arrays(self)

    def start(self) -> None:
        self.activated = False
        require_reservation(self)
        volume_group = self._require_group()
        if volume_group.is_up and volume_group.tags == (self.tag,):
            self.context.info(f"{self.name} is already up")
            return
        self._check_group(volume_group)
        if volume_group.active or self._mapper_names():
            self._drop_old_layout(volume_group)
        self._set_node_tag(volume_group)
        try:
            self._activate()
        except ActionError:
            self._roll_back()
            raise
        self.activated = not volume_group.active or bool(self._foreign_tags(volume_group))

    def stop(self) -> None:
        self._unmount_snapshots()
        # Without a path, LVM would also read the node's other disks, which may still queue.
        volume_group = None if self._pathless_maps() else lvm.volume_group(self.context.run, self.name)
        if volume_group is None and self._mapper_names():
            self._remove_from_kernel(f"{self.name} cannot be found on any disk, and is active")
            return
        is_active = volume_group is not None and bool(volume_group.active or self._mapper_names())
        if volume_group is None or not (is_active or self.tag in volume_group.tags):
            self.context.info(f"{self.name} is already down")
            return
        if is_active:
            self._remove_partitions(volume_group)
            self._deactivate()
            volume_group = self._require_group()
        if volume_group.active:
            lv_names = ", ".join(volume.name for volume in volume_group.active)
            raise ActionError(f"{self.name} is still active: {lv_names}")
        if self.tag in volume_group.tags:
            self._remove_tag()

    def forget_layout(self) -> None:
        """Prepare the start by an installed agent, which takes an active group as it is."""
        volume_group = lvm.volume_group(self.context.run, self.name)
        if volume_group is None or (volume_group.is_up and volume_group.tags == (self.tag,)):
            return
        if volume_group.active or self._mapper_names():
            self._drop_old_layout(volume_group)

    def _drop_old_layout(self, volume_group: lvm.VolumeGroup) -> None:
        """Another node may have moved or resized the volumes since they were activated here.

        A group without a tag is no exception, because that node's stop has removed its tag.
        """
        is_open = any(volume.is_open for volume in volume_group.volumes)
        if is_open and not self._foreign_tags(volume_group):
            run_ok(self.context, ["vgchange", "--refresh", self.name], self.context.limit_s("start"))
            return
        self.context.warning(f"{self.name} is active here, though it is not this node's: deactivated first")
        self._deactivate()

    def _unmount_snapshots(self) -> None:
        """A backup must not keep the service on a sick node. A planned move was refused before this point."""
        volumes = active_volumes(self.name, self.sys_path)
        snapshots = [volume for volume in volumes if volume.is_snapshot]
        if not snapshots:
            return
        unmounter = Unmounter(self.context, self.proc_path, is_urgent=self.stop_by is None)
        mounts = unmounter.mounts()
        snapshot_mounts = []
        for mount in mounts:
            volume = mounted_disk(mount, self.sys_path)
            if volume is None or volume not in volumes:
                continue
            if not volume.is_snapshot:
                return  # the group stays busy anyway, so no backup is ended for nothing
            snapshot_mounts.append(mount)
        for mount in snapshot_mounts:
            self.context.warning(f"the snapshot {mount.source} is mounted on {mount.mount_point}")
        unmounter.unmount(mounts, snapshot_mounts, {})
        # dmeventd detaches the mount of a snapshot that has failed, and leaves its users running.
        for snapshot in snapshots:
            if snapshot.has_open_file_system(self.sys_path):
                unmounter.kill_users(snapshot.number, snapshot.path)

    def _pathless_maps(self) -> list[Disk]:
        maps: list[Disk] = []
        for volume in active_volumes(self.name, self.sys_path):
            maps += volume.pathless_maps()
        return list(dict.fromkeys(maps))

    def _gets_disks_at_start(self) -> bool:
        """Tell whether another resource, such as a replicated disk, may bring the group's disks."""
        disks = [sibling for sibling in self.context.service_resources() if sibling.group == "disk"]
        return any(sibling.type_name not in (self.type_name, "disk.scsireserv") for sibling in disks)

    def _standby_obstacle(self) -> str:
        if self._gets_disks_at_start():
            return ""
        # The status may not have run, or only for another object of this resource.
        if self._unreachable_text is None and multipath_devices(self.sys_path):
            self.status()
        return self._unreachable_text or ""

    def _mapper_names(self) -> list[str]:
        return [volume.mapper_name for volume in active_volumes(self.name, self.sys_path)]

    def _require_group(self) -> lvm.VolumeGroup:
        volume_group = lvm.volume_group(self.context.run, self.name)
        if volume_group is None:
            raise ActionError(self._not_found_text())
        return volume_group

    def _foreign_tags(self, volume_group: lvm.VolumeGroup) -> tuple[str, ...]:
        return tuple(tag for tag in volume_group.tags if tag != self.tag)

    def _unknown_tag_texts(self, volume_group: lvm.VolumeGroup) -> tuple[str, ...]:
        """Report tags that name no node: a takeover replaces them, but a manual start refuses."""
        own_tags = {name.lower() for name in (self.tag, *self.context.nodes, *self.context.drpnodes)}
        return tuple(
            f"{self.name} has the tag {tag}, which is no node of the service, and hinders a start by hand: "
            f"run vgchange --deltag @{tag} {self.name}"
            for tag in volume_group.tags
            if tag.lower() not in own_tags
        )

    def _exported_text(self) -> str:
        return f"{self.name} is exported: run vgimport {self.name}"

    def _foreign_active_text(self, volume_group: lvm.VolumeGroup) -> str:
        return f"active here, though it has the tag of {', '.join(self._foreign_tags(volume_group))}"

    def _not_found_text(self) -> str:
        return f"volume group {self.name} not found{self._hidden_disks_hint()}"

    def _lost_pvs(self, volume_group: lvm.VolumeGroup) -> str:
        missing_count = volume_group.missing_count
        count_text = "1 physical volume" if missing_count == 1 else f"{missing_count} physical volumes"
        return f"{count_text} of {self.name} missing{self._hidden_disks_hint()}"

    def _hidden_disks_hint(self) -> str:
        """Return the remedy if LVM's devices file omits disks of the group, otherwise ""."""
        commands = [f"lvmdevices --adddev {disk}" for disk in lvm.hidden_disks(self.context.run, self.name)]
        return f": its disks are not in LVM's devices file: run {'; '.join(commands)}" if commands else ""

    def _has_lvm_generator(self) -> bool:
        return any((path / lvm.LVM_GENERATOR).exists() for path in self.systemd_paths)

    def _check_group(self, vg: lvm.VolumeGroup) -> None:
        """Refuse an incomplete or exported group; another node's tag needs `--cluster` or `--force`."""
        if vg.missing_count:
            raise ActionError(
                f"{self._lost_pvs(vg)}: bring the disk back, or see vgreduce --removemissing. Not activated"
            )
        if vg.is_exported:
            raise ActionError(self._exported_text())
        foreign_tags = self._foreign_tags(vg)
        if foreign_tags and not (self.context.cluster or self.context.force):
            raise ActionError(
                f"{self.name} has the tag of {', '.join(foreign_tags)}: it may be active there. "
                "use --force to override this safety net"
            )

    def _set_node_tag(self, volume_group: lvm.VolumeGroup) -> None:
        """Replace all tags of the group by ours in a single command, and verify the result."""
        foreign_tags = self._foreign_tags(volume_group)
        if foreign_tags:
            self.context.warning(f"{self.name} had the tag of {', '.join(foreign_tags)}: replaced")
        if volume_group.tags != (self.tag,):
            deltag_args: list[str] = []
            for tag in foreign_tags:
                deltag_args += ("--deltag", f"@{tag}")
            argv = ["vgchange", *deltag_args, "--addtag", f"@{self.tag}", self.name]
            run_ok(self.context, argv, self.context.limit_s("start"))
        self._require_our_tag(self._require_group())

    def _require_our_tag(self, volume_group: lvm.VolumeGroup) -> None:
        if volume_group.tags == (self.tag,):
            return
        if self.tag in volume_group.tags:
            self._remove_tag()
        owner_text = ", ".join(self._foreign_tags(volume_group)) or "nobody"
        raise ActionError(
            f"{self.name} now has the tag of {owner_text}: another node is taking it. Not activated"
        )

    def _activate(self) -> None:
        """Activate the group, and check the tag again: this node may have been stalled."""
        run_ok(self.context, ["vgchange", "-a", "y", self.name], self.context.limit_s("start"))
        volume_group = self._require_group()
        self._require_our_tag(volume_group)
        if not volume_group.is_up:
            raise ActionError(f"{self.name}: no volume is active, though vgchange succeeded: see lvm.conf")
        inactive_lvs = [volume.name for volume in volume_group.volumes if not volume.is_active]
        if inactive_lvs:
            self.context.warning(f"{self.name}: not active: {', '.join(inactive_lvs)}")

    def _roll_back(self) -> None:
        try:
            self._deactivate()
            if self.tag in self._require_group().tags:
                self._remove_tag()
        except ActionError as error:
            self.context.error(str(error))

    def _deactivate(self) -> None:
        argv = ["vgchange", "-a", "n", self.name]
        result = run_retrying(self.context, argv, self.context.limit_s("stop"), self.retry_s)
        if result.status != 0:
            raise ActionError(
                f"{self.name} cannot be deactivated: {self._obstacles_text() or result.error_text}"
            )
        if self._mapper_names():  # another node has removed these volumes
            self._remove_from_kernel(f"{self.name} has active volumes that LVM no longer knows")

    def _remove_from_kernel(self, problem_text: str) -> None:
        """Remove the active volumes with dmsetup, because LVM cannot."""
        self.context.warning(f"{problem_text}: its volumes are removed from the kernel")
        volumes = active_volumes(self.name, self.sys_path)
        # The hidden parts of a snapshot or a mirror are busy until the volumes above them are gone.
        for volume in sorted(volumes, key=lambda volume: len(list(volume.layers())), reverse=True):
            argv = ["dmsetup", "remove", "--retry", volume.mapper_name]
            result = run_logged(self.context, argv, self.context.limit_s("stop"))
            if volume.mapper_name in self._mapper_names():
                tool_text = result.stderr.partition("\n")[0]  # dmsetup repeats it for each attempt
                raise ActionError(f"{problem_text}: {self._obstacles_text() or tool_text}")

    def _obstacles_text(self) -> str:
        """Return what keeps the group busy from outside the service, with its remedy; else ""."""
        holdings = list(self.holds())
        for sibling in self.context.service_resources():
            if sibling.group == "fs":
                holdings += sibling.holds()
        return "; ".join(stop_obstacles(holdings, 1.0, self.proc_path.parent))

    def _remove_tag(self) -> None:
        """Remove our tag; if that fails, only a start by hand on another node is refused."""
        argv = ["vgchange", "--deltag", f"@{self.tag}", self.name]
        result = run_logged(self.context, argv, self.context.limit_s("stop"))
        if result.status != 0:
            self.context.warning(f"{self.name} keeps the tag of {self.tag}")

    def _remove_partitions(self, volume_group: lvm.VolumeGroup) -> None:
        """Remove the partition devices inside the volumes, because they keep the volumes open."""
        if shutil.which("kpartx", path=self.tools_path) is None:
            return
        for volume in volume_group.active:
            run_logged(self.context, ["kpartx", "-d", volume.path], self.context.limit_s("stop"))

"""A disk that DRBD replicates to the other node: `[disk#N] type = drbd`, or `[drbd#N]`.

The replication link stays up on both nodes all the time. A start makes this node the primary, the only one
that may write; a stop only demotes it. DRBD's own record of which copy is usable is never overruled:
`--force` loses the other copy's changes, and is left to an operator who knows that.
"""

import contextlib
import os
import re
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Finding,
    Holding,
    HoldingKind,
    Kind,
    Names,
    Occasion,
    PersonNeededError,
    Resource,
    Severity,
    Status,
    scoped,
)
from opensvc_hb.linux import selinux
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.managers.systemd_unit import parse_units
from opensvc_hb.linux.process.secret_words import without_quotations
from opensvc_hb.linux.storage.drbd import (
    QUERY_TIMEOUT_S,
    UP_TO_DATE,
    DrbdStatus,
    parse,
    split_brain_flag,
    status_argv,
)
from opensvc_hb.linux.storage.drbd_doubt import COMMAND_TIMEOUT_S, Doubt, ReplicaHistory
from opensvc_hb.linux.storage.drbd_verification import DAY_S, last_verified
from opensvc_hb.linux.storage.lvm import scanned_disks
from opensvc_hb.linux.tracking.still_held import drbd_primaries

from .._commands import run_logged
from .._findings import is_installed
from .._keywords import integer_from, regex_converter, required_word

# How long a start waits for the peer: after a boot, DRBD may count a copy as outdated until both connect.
CONNECT_WAIT_S = 5.0
PROMOTE_TIMEOUT_S = 30.0
SHORT_RESYNC_S = 3.0  # after a clean stop of both nodes, a start lets a resync of this length end
BRING_UP_RETRY_S = 30.0  # the interval between tries to bring DRBD up; at boot the disk may appear late
DEMOTE_ATTEMPTS = 5
EXIT_NO_GOOD_DATA = 17  # the exit status of `drbdadm primary` without an up-to-date copy; a retry is useless
_PROVISION_KEYS = ("disk", "addr", "port", "network", "max_peers")
parse_resource_name = regex_converter(r"[A-Za-z0-9_][A-Za-z0-9_.-]*", "is not the name of a DRBD resource")
FENCE_HANDLER = "hbmgr replica"
_DEFAULTS: Mapping[str, str] = {
    "protocol": "C",
    "fencing": "dont-care",
    "fence-peer": "",
    "split-brain": "",
    "after-sb-0pri": "disconnect",
    "after-sb-1pri": "disconnect",
    "after-sb-2pri": "disconnect",
    "allow-two-primaries": "no",
    "auto-promote": "",
    "ping-int": "10",
}
_HOST_SECTION = re.compile(r"^\s*on\s+\"?([^\s\"{]+)\"?\s*{", re.MULTILINE)


class DiskDrbd(Resource):
    """A DRBD resource: up where it is primary. `always_on` has no effect, because each node has a copy."""

    group = "disk"
    type_name = "disk.drbd"
    types = ("drbd",)
    sections = ("drbd", "disk")
    replicates = True
    keywords = (
        scoped("type", "Chooses this driver in a [disk#N] section: drbd.", candidates=types),
        required_word(
            "res",
            "The resource's name in DRBD's configuration, /etc/drbd.d/NAME.res.",
            parse_resource_name,
            names=Names.OTHER,
        ),
        scoped(
            "verify_days",
            "Days between two online verifications of the replicas; a difference is repaired from the active "
            "node. With 0 there is none.",
            default=30,
            convert=integer_from(0, "a number of days"),
            kind=Kind.NUMBER,
        ),
        scoped(
            "scsireserv",
            "Not used: each node has its own disk.",
            aliases=("scsi_reserve",),
            names=Names.NOTHING,
        ),
        *(
            scoped(name, "Not used here; the agents create the resource with it.", names=Names.NOTHING)
            for name in _PROVISION_KEYS
        ),
    )

    # The pause between attempts to become primary; twice as long between attempts to become secondary.
    retry_s: ClassVar[float] = 0.5
    top: ClassVar[str] = "/"  # the root of /sys, /dev and /var
    _retry_at: float = 0.0  # the earliest time for the next try to bring the DRBD resource up

    @property
    def name(self) -> str:
        return str(self.options["res"])

    @property
    def label(self) -> str:
        return f"drbd {self.name}"

    @property
    def verify_days(self) -> int:
        return int(self.options["verify_days"])

    @property
    def history(self) -> ReplicaHistory:
        return ReplicaHistory(self.name, self.context.var, self.context.runtime, self.context.run, self.top)

    def look(self) -> DrbdStatus | None:
        """Return the resource's state in the kernel; raises ActionError if DRBD is missing or hangs."""
        drbd_status = parse(self.context.run(status_argv(self.name), QUERY_TIMEOUT_S).stdout)
        if drbd_status is not None and drbd_status.has_disk:
            doubt = self.history.doubt(drbd_status)
            drbd_status = drbd_status._replace(
                is_doubted=doubt is not Doubt.NONE, is_unproven=doubt is Doubt.UNPROVEN
            )
        if drbd_status is None or drbd_status.is_connected:
            return drbd_status
        return drbd_status._replace(is_split=split_brain_flag(self.context.runtime, self.name).exists())

    def status(self) -> Status:
        try:
            drbd_status = self.look()
        except ActionError as error:
            return self.report(Status.WARN, str(error))
        if drbd_status is None:
            return self.report(Status.DOWN, self.absent)
        problem_text = drbd_status.lacks() or drbd_status.resync_text
        if not problem_text and not drbd_status.is_connected:
            problem_text = "not replicated: the other node is not connected"
            if drbd_status.is_primary and drbd_status.is_cut:
                problem_text += ", and writes wait until it is known to be gone"
        if not problem_text and any(volume.peer_state != UP_TO_DATE for volume in drbd_status.volumes):
            problem_text = "not replicated: the other node has no good replica"
        if problem_text:
            self.say(problem_text)
        if not drbd_status.is_primary:
            return Status.DOWN
        return Status.WARN if problem_text else Status.UP

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.REPLICATED_DISK, self.name),)

    def held(self) -> tuple[str, ...]:
        """Return the disk's name while it is primary; this works even while writes are suspended."""
        primary_devices = drbd_primaries(f"{self.top}sys", f"{self.top}dev")
        may_be_primary = self._may_be_primary() if primary_devices is None else self.name in primary_devices
        return (f"replicated disk {self.name}",) if may_be_primary else ()

    def _may_be_primary(self) -> bool:
        """Ask DRBD, because the kernel's files do not tell the role."""
        try:
            result = self.context.run(["drbdsetup", "events2", "--now", "all"], QUERY_TIMEOUT_S)
        except ActionError:
            return True
        lines = [line for line in result.stdout.splitlines() if f"name:{self.name}" in line.split()]
        drbd_status = parse("\n".join(lines))
        is_secondary = drbd_status is not None and drbd_status.role == "Secondary"
        return result.status != 0 or (bool(lines) and not is_secondary)

    def files_to_push(self) -> tuple[str, ...]:
        return (f"/etc/drbd.d/{self.name}.res",)

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if not occasion.is_thorough:
            return
        if not is_installed("drbdadm"):
            yield Finding("drbdadm is not installed", install_command("drbd-utils"), keyword="type")
            return
        result = self.context.run(["drbdadm", "dump", self.name], QUERY_TIMEOUT_S)
        if result.status != 0:
            yield Finding(without_quotations(result.error_text) or "drbdadm dump fails", keyword="res")
            return
        for text, is_fatal in self._config_problems(result.stdout):
            yield Finding(text, "", Severity.ERROR if is_fatal else Severity.ADVICE, "res")
        yield from self._verification_findings()
        yield from self._selinux_findings()
        unread = self.history.unreadable.read("")
        if unread:
            cause = (
                f"the output of drbdmeta get-gi is not understood ({unread[:120]}). So each boot "
                "costs a full resync, and a restored replica may overwrite the other one: upgrade "
                "opensvc-hb, or go back to the former drbd-utils"
            )
            yield Finding(cause, "", Severity.WARNING, "res", is_advisory=True)
        # The daemon's watcher reports this too, and sees its end at once.
        if occasion is Occasion.CHECK and self.look() is None:
            remedy = f"at each boot: systemctl enable drbd@{self.name}.target"
            yield Finding(f"{self.absent}; {remedy}", keyword="res")

    def _selinux_findings(self) -> Iterator[Finding]:
        """Other rules may allow as much as our module, so its absence is only a doubt."""
        if not selinux.is_enforcing(Path(self.top)):
            return
        risk = "so DRBD's handler may fail, and a takeover with it"
        modules = self.context.run(selinux.LIST_MODULES, QUERY_TIMEOUT_S)
        if modules.status != 0:
            cause = f"SELinux may lack our module ({modules.error_text}), {risk}"
            yield Finding(cause, "hbmgr guard test", Severity.UNKNOWN, "res")
        elif selinux.MODULE_NAME not in modules.stdout.split():
            yield Finding(f"SELinux lacks our module, {risk}", selinux.LOAD_MODULE, Severity.UNKNOWN, "res")

    def _verification_findings(self) -> Iterator[Finding]:
        last = last_verified(self.history)
        if last is not None and last.repaired_kib and last.age_s < DAY_S:
            cause = (
                f"{last.repaired_kib} KiB differed between the replicas, and were copied from the running "
                "node. If that happens again, a disk is faulty. To verify again"
            )
            fix = f"hbmgr replica verify {self.context.svcname}"
            yield Finding(cause, fix, Severity.WARNING, "res", is_advisory=True)

    def _config_problems(self, config_dump: str) -> Iterator[tuple[str, bool]]:
        units_output = self.context.run(units_argv(self.name), QUERY_TIMEOUT_S).stdout
        yield from config_problems(self.name, config_dump, self.context.nodes)
        yield from unit_problems(self.name, units_output)
        yield from self._lvm_problems()

    def _lvm_problems(self) -> Iterator[tuple[str, bool]]:
        """Yield an error if LVM scans the backing disk, where it would bypass DRBD."""
        if not any(sibling.type_name == "disk.vg" for sibling in self.context.service_resources()):
            return
        backing_disks = self.context.run(["drbdadm", "sh-ll-dev", self.name], QUERY_TIMEOUT_S).stdout.split()
        lvm_scanned = {os.path.realpath(disk) for disk in scanned_disks(self.context.run)}
        for disk in backing_disks:
            if os.path.realpath(disk) in lvm_scanned:
                problem_text = f"LVM finds the volume group on {disk}, too, and would write past DRBD"
                yield f'{problem_text}: in lvm.conf, devices {{ global_filter = [ "r|^{disk}$|" ] }}', True

    def start(self) -> None:
        """Connect to the peer, then become primary as soon as DRBD allows it."""
        run_logged(self.context, ["drbdadm", "adjust", self.name], self.context.limit_s("start"))
        self._wait_until_usable()
        deadline = time.monotonic() + PROMOTE_TIMEOUT_S
        while True:
            argv = ["drbdadm", "primary", self.name]
            result = run_logged(self.context, argv, self.context.limit_s("start"))
            if result.status == 0:
                with contextlib.suppress(ActionError):  # a start does not fail for that
                    self.history.end_generation(SHORT_RESYNC_S)
                return
            if result.status == EXIT_NO_GOOD_DATA:
                reason = self._start_obstacle() or without_quotations(result.error_text)
                raise PersonNeededError(f"{self.name} does not become primary: {reason}")
            if time.monotonic() >= deadline:
                reason = without_quotations(result.error_text) or f"status {result.status}"
                raise ActionError(f"{self.name} does not become primary: {reason}")
            time.sleep(self.retry_s)  # retry: DRBD refuses a promotion during another state change

    def stop(self) -> None:
        """Make this node secondary; the copies stay connected."""
        if not self.held():
            self.context.info(f"{self.name} is already secondary")
            return
        for attempts_left in reversed(range(DEMOTE_ATTEMPTS)):
            argv = ["drbdadm", "secondary", self.name]
            result = run_logged(self.context, argv, self.context.limit_s("stop"))
            if not self.held():
                return
            if attempts_left:
                time.sleep(2 * self.retry_s)  # there is no event when the last user closes the device
        raise ActionError(f"{self.name} stays primary: {without_quotations(result.error_text)}")

    def take_up(self) -> None:
        """Bring the resource up if the boot did not; once it has been up, leave it to the operator."""
        flag_path = Path(self.context.runtime) / f"{self.name}.drbd"
        if flag_path.exists() or time.monotonic() < self._retry_at:
            return
        if self.look() is not None:
            flag_path.touch()
            return
        self._retry_at = time.monotonic() + BRING_UP_RETRY_S
        with contextlib.suppress(ActionError):  # the next query reports the problem, and its remedy
            self.context.run(["systemctl", "start", f"drbd@{self.name}.target"], COMMAND_TIMEOUT_S)

    def give_up(self) -> None:
        """Mark this node's copy as outdated; DRBD refuses that for a primary or connected one."""
        self.context.run(["drbdadm", "outdate", self.name], COMMAND_TIMEOUT_S)

    def _wait_until_usable(self) -> None:
        deadline = time.monotonic() + CONNECT_WAIT_S
        is_doubted = False
        while time.monotonic() < deadline:
            drbd_status = self.look()
            if drbd_status is None:
                raise ActionError(self.absent)
            is_up_to_date = all(volume.disk == UP_TO_DATE for volume in drbd_status.volumes)
            is_doubted = drbd_status.is_connected and drbd_status.awaits_comparison
            if not is_doubted and (drbd_status.is_connected or is_up_to_date):
                return
            time.sleep(self.retry_s)
        if is_doubted:  # DRBD would promote it
            raise PersonNeededError(f"{self.name} does not become primary: {self._start_obstacle()}")

    def _start_obstacle(self) -> str:
        drbd_status = self.look()
        return self.absent if drbd_status is None else drbd_status.lacks()

    @property
    def absent(self) -> str:
        return f"no replication, the kernel does not have it: hbmgr replica attach {self.name}"


# -- settings that lose data, or that let a boot use the resource ----------------------------------
# The answers come from `drbdadm dump` and from systemd. A setting that the dump omits has DRBD's default, and
# some defaults lose data: drbd.conf(5).


def parse_dump(config_dump: str) -> Mapping[str, str]:
    """Parse `drbdadm dump` for the settings that matter; a setting without a value is `yes`."""
    settings = dict(_DEFAULTS)
    for name in _DEFAULTS:
        match = re.search(rf"^\s*{re.escape(name)}(?:\s+\"?([^;\"]*)\"?)?\s*;", config_dump, re.MULTILINE)
        if match is not None:
            settings[name] = (match.group(1) or "yes").strip()
    return settings


def units_argv(name: str) -> Sequence[str]:
    units = ("drbd.service", f"drbd@{name}.target", f"drbd-promote@{name}.service")
    return ["systemctl", "show", "--property=Id,UnitFileState,WantedBy,RequiredBy", "--", *units]


def unit_problems(name: str, output: str) -> Iterator[tuple[str, bool]]:
    """Yield problems with DRBD's units at boot or shutdown, each with whether it prevents a start."""
    units = parse_units(output)
    drbd_service = "drbd.service"
    target = f"drbd@{name}.target"
    promote_unit = f"drbd-promote@{name}.service"
    enabled_units = [unit for unit in units if units[unit].get("UnitFileState", "").startswith("enabled")]
    if drbd_service in enabled_units:
        risk = "a boot waits for the other node, and a halt stops the service's disk"
        remedy = f"systemctl disable {drbd_service}; systemctl enable {target}"
        yield f"{drbd_service} is enabled: {risk}: {remedy}", False
    elif units.get(target, {}).get("UnitFileState") and target not in enabled_units:
        yield (
            f"after a boot the replicas are disconnected until the daemon runs: systemctl enable {target}",
            False,
        )
    properties = units.get(promote_unit, {})
    wanted_by = f"{properties.get('WantedBy', '')} {properties.get('RequiredBy', '')}".split()
    if wanted_by:
        risk = "a boot makes this node the primary, even if another node has the service"
        yield f"{wanted_by[0]} starts {promote_unit}: {risk}: systemctl disable {promote_unit}", True


def config_problems(name: str, config_dump: str, nodes: Collection[str]) -> Iterator[tuple[str, bool]]:
    """Yield the bad settings in `drbdadm dump`, each with whether it prevents a start."""
    conf = parse_dump(config_dump)
    path = f"/etc/drbd.d/{name}.res"
    if conf["protocol"] != "C":
        yield f"{path}: protocol {conf['protocol']} loses what was written last: net {{ protocol C; }}", True
    if conf["fencing"] != "resource-and-stonith":
        problem_text = f"fencing {conf['fencing']} lets both nodes write when they lose each other"
        yield f"{path}: {problem_text}: fencing resource-and-stonith; in disk, with DRBD 9 in net", True
    if FENCE_HANDLER not in conf["fence-peer"]:
        problem_text = "nobody tells DRBD whether the other node is gone, so that writes wait for ever"
        yield f'{path}: {problem_text}: handlers {{ fence-peer "/usr/bin/hbmgr replica fence-peer"; }}', True
    for key in ("after-sb-0pri", "after-sb-1pri", "after-sb-2pri"):
        if conf[key] != "disconnect":
            yield f"{path}: {key} {conf[key]} may discard one node's data: leave it out", True
    if conf["allow-two-primaries"] != "no":
        yield f"{path}: allow-two-primaries lets both nodes write: leave it out", True
    hosts = _HOST_SECTION.findall(config_dump)
    unknown_hosts = [host for host in hosts if host.lower() not in nodes]
    if unknown_hosts:
        yield f"{path}: {' and '.join(unknown_hosts)} is no node of the service ({', '.join(nodes)})", False
    if name == "all":
        yield f"{path}: drbdadm takes the name all for every resource: rename the resource", False
    if FENCE_HANDLER not in conf["split-brain"]:
        remedy = 'handlers { split-brain "/usr/bin/hbmgr replica split-brain"; }'
        yield f"{path}: a split brain would be reported only as a lost connection: {remedy}", False
    if conf["auto-promote"] == "yes":
        problem_text = "opening the device is enough to get it (auto-promote)"
        yield f"{path}: {problem_text}: options {{ auto-promote no; }}", False
    if conf["ping-int"].isdecimal() and int(conf["ping-int"]) > 1:
        problem_text = "writes wait for ten seconds when the other node dies; to make that one second, write"
        yield f"{path}: {problem_text} net {{ ping-int 1; timeout 9; }}", False

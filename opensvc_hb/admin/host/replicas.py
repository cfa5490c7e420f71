"""Makes, uses and gives up one node's replica of a new DRBD resource.

Only `make_replica` writes to a device that is not ours yet, and it proves first that the device is blank.
Before that write it leaves a claim. The claim says that the replica holds nothing but an unfinished copy, and
it ends when the node gets the service's file. Without a claim, no request here erases a replica or declares
it up to date.
"""

import re
import shutil
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import blank_devices
from opensvc_hb.admin.host.blank_devices import Backing
from opensvc_hb.admin.host.disks import device_of
from opensvc_hb.admin.host.firewall import FirewallFacts, Opening, Purpose, own_firewall
from opensvc_hb.admin.host.programs import QUERY_LIMIT_S, run_ok, stdout_of
from opensvc_hb.admin.host.services import configured_values, service_files
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.agent.run_tool import run
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.managers.remedies import DRBD_MODULE, install_command
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.linux.storage.drbd import (
    DISK_UNKNOWN,
    DISKLESS,
    QUERY_TIMEOUT_S,
    UP_TO_DATE,
    DrbdStatus,
    parse,
    status_argv,
)
from opensvc_hb.linux.storage.drbd_doubt import ReplicaHistory
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.node.stored_plans import plans_folder
from opensvc_hb.parsing.printable import escape_document
from opensvc_hb.parsing.text_file import split_columns

CONNECT_LIMIT_S = 60.0
_STATE_CHANGE_LIMIT_S = 30.0
_NEW_DISK = "Inconsistent"  # the state of a replica that has never had data
_MODULE = Path("/sys/module/drbd")


@dataclass(frozen=True)
class ReplicaEnd:
    """One node's part of a replicated disk."""

    backing: Backing
    host_name: str  # as `uname -n` prints it, by which DRBD knows the node
    address: str
    firewall: FirewallFacts | None = None


@dataclass(frozen=True)
class Replica:
    """The decisions about a new replicated disk."""

    resource: str
    minor: int
    port: int
    ends: Mapping[str, ReplicaEnd]  # by node; the node with the data is first
    handler: str  # the path of hbmgr
    has_auto_promote: bool = False  # True for DRBD 9
    timeout_s: float = 5.0  # the cluster's timeout, from which DRBD's times are derived

    @property
    def device(self) -> str:
        return f"/dev/drbd{self.minor}"

    @property
    def size_bytes(self) -> int:
        return min(end.backing.size_bytes for end in self.ends.values())


@dataclass(frozen=True)
class Claim:
    """A replica that `hbmgr add` has begun on this node."""

    resource: str
    backing: Backing
    text: str = field(repr=False)  # the resource's file; its secret is new in each run of the command


def resource_path(root: Root, resource: str) -> Path:
    return root.top / "etc/drbd.d" / f"{resource}.res"


def status_of(resource: str) -> DrbdStatus | None:
    """Return None if the kernel lacks the resource; raises ActionError."""
    return parse(run(status_argv(resource), QUERY_TIMEOUT_S).stdout)


def _claim_file(root: Root, service: str) -> StateFile[Claim]:
    return StateFile(plans_folder(root) / f"{service}.replica", Claim, mode=0o600, durable=True)


def end_claim(root: Root, service: str) -> None:
    """From now on the service may write to the replica."""
    _claim_file(root, service).remove()


def _claim_of(root: Root, service: str) -> Claim | None:
    """A claim is void if the node has the service, or if somebody has replaced the resource's file."""
    claim = _claim_file(root, service).read(None)
    if claim is None or service_files(root, service):
        return None
    path = resource_path(root, claim.resource)
    return claim if not path.exists() or text_of(path) == claim.text.rstrip("\n") else None


def is_being_made(root: Root, resource: str) -> bool:
    """Tell whether `hbmgr add` has begun this resource, and no service can have used it yet."""
    claims = (_claim_of(root, path.stem) for path in plans_folder(root).glob("*.replica"))
    return any(claim is not None and claim.resource == resource for claim in claims)


@dataclass(frozen=True)
class ReplicaFacts:
    """The reply to `survey_replicas`."""

    obstacle: str | None = None  # why DRBD cannot be used on the node, with the remedy
    host_name: str = ""
    handler: str = ""
    has_auto_promote: bool = False
    offers: tuple[Backing, ...] = ()  # the blank devices and the groups, or the one that was named
    used_minors: tuple[int, ...] = ()
    used_ports: tuple[int, ...] = ()
    has_resource: bool = False
    has_claim: bool = False  # True if an interrupted command has left an unfinished replica
    text: str = field(default="", repr=False)  # the resource's file
    disk_state: str | None = None  # None if the kernel lacks the resource
    needs_bytes: int = 0  # the size that the device of another replica must have
    detached_device: str | None = None  # the resource's device, if it is detached and still has a replica
    taken_offers: tuple[Backing, ...] = ()  # the offered groups that have a volume of that name already
    firewall: FirewallFacts | None = None  # None unless the room was asked for


def _screened(document: Mapping[str, object]) -> Mapping[str, object]:
    """The resource's file must stay exact, and is never shown."""
    return {**escape_document(document), "text": document.get("text", "")}


@request("replica survey", screen=_screened)
def survey_replicas(
    root: Root,
    node: str,
    service: str,
    resource: str,
    named: str | None = None,  # the device or the volume group that the operator has named
    lists_room: bool = True,
) -> ReplicaFacts:
    """Tell what a node has for a replicated disk. Changes nothing."""
    obstacle = _obstacle()
    if obstacle is not None:
        return ReplicaFacts(obstacle)
    dump = _configuration()
    status = status_of(resource) if _MODULE.exists() else None
    path = resource_path(root, resource)
    is_defined = re.search(rf'(?m)^resource\s+"?{re.escape(resource)}"?\s', dump) is not None
    minors = re.findall(r"(?:/dev/drbd|\bminor\s+)(\d+)", dump)
    minors += [name[4:] for name in names_in("/sys/block") if re.fullmatch(r"drbd\d+", name)]
    version = text_of(_MODULE / "version") or stdout_of("modinfo", "--field", "version", "drbd")
    offers = _offers(resource, named, root, node, dump) if lists_room else []
    is_detached = is_defined and (status is None or not status.has_disk)
    return ReplicaFacts(
        host_name=socket.gethostname(),
        handler=_hbmgr_path(),
        has_auto_promote=version.startswith("9"),
        offers=tuple(offers),
        used_minors=tuple(map(int, minors)),
        used_ports=_ports_in(dump),
        has_resource=is_defined or path.exists() or status is not None,
        has_claim=_claim_of(root, service) is not None,
        text=path.read_text() if path.exists() else "",
        disk_state=status.volumes[0].disk if status is not None and status.volumes else None,
        needs_bytes=_needs_bytes(resource, status),
        detached_device=_device_with_replica(resource) if is_detached and lists_room else None,
        taken_offers=tuple(offer for offer in offers if offer.group is not None and _has_volume(offer)),
        firewall=own_firewall(root) if lists_room else None,
    )


def _offers(resource: str, named: str | None, root: Root, node: str, dump: str) -> list[Backing]:
    claimed = _claimed_devices(root, node, dump, resource)
    if named is not None and named.startswith("/"):
        _require_lasting(named)
        _require_blank(named, claimed)
        return [blank_devices.backing_of(named)]
    groups = blank_devices.free_groups(resource, set(configured_values(root, node, "vgname", "name")))
    if named is None:
        return [*blank_devices.blank_devices(claimed), *groups]
    if named not in (backing.group for backing in groups):
        problem = f"{named} is no local volume group with free space"
        raise StepFailed(f"{problem}, or it lies on a loop device: see vgs and pvs")
    return [backing for backing in groups if backing.group == named]


@dataclass(frozen=True)
class ReplicaPorts:
    """The reply to `list_replica_ports`."""

    firewall: FirewallFacts | None = None
    unused: tuple[Opening, ...] = ()  # what `add` has opened for resources that are gone


@request("replica ports")
def list_replica_ports(root: Root, node: str) -> ReplicaPorts:
    """Tell which of the ports that `add` has opened no resource needs any more."""
    firewall = own_firewall(root)
    opened = [each for each in firewall.own if each.purpose is Purpose.DRBD] if firewall else []
    has_tools = shutil.which("drbdadm", path=SYSTEM_PATH) is not None
    used_ports = _ports_in(_configuration()) if opened and has_tools else ()
    return ReplicaPorts(firewall, tuple(each for each in opened if each.port not in used_ports))


def _ports_in(dump: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"address\s[^;]*:(\d+)\s*;", dump)))


def _hbmgr_path() -> str:
    return shutil.which("hbmgr", path=SYSTEM_PATH) or ""


def _obstacle() -> str | None:
    if shutil.which("drbdadm", path=SYSTEM_PATH) is None:
        return f"DRBD's tools are missing: {install_command('drbd-utils')}"
    if not _MODULE.exists() and not stdout_of("modinfo", "--field", "filename", "drbd"):
        remedy = f"{install_command(DRBD_MODULE)}; if that installs a kernel, boot it"
        return f"the kernel lacks the module drbd: {remedy}"
    if not stdout_of("systemctl", "cat", "drbd@.target"):
        return "DRBD's tools lack the unit drbd@.target: install a newer drbd-utils"
    return None


def _configuration() -> str:
    """Return all resources; the devices of a file that cannot be read would look unused."""
    result = run(["drbdadm", "dump", "all"], QUERY_LIMIT_S)
    if result.status != 0 and "no resources defined" not in result.stderr + result.stdout:
        raise StepFailed("DRBD cannot read its configuration: see drbdadm dump all")
    return result.stdout


def _claimed_devices(root: Root, node: str, dump: str, own_resource: str) -> set[str]:
    """Return the devices that a service, the heartbeat or another resource names; they may still be blank."""
    names = list(configured_values(root, node, "dev"))
    names += [row[2] for _, row in split_columns(text_of(root.hb / "monitor")) if len(row) > 2]
    for name, body in re.findall(r'(?ms)^resource\s+"?([^\s"]+)"?\s*\{(.*?)^\}', dump):
        if name != own_resource:
            names += re.findall(r'disk\s+"?(/[^\s";]+)', body)
    return set(map(device_of, names))


def _require_lasting(path: str) -> None:
    """A replica in a file can also lose blocks in a power cut, and still count as UpToDate."""
    layer = blank_devices.transient_layer(path)
    if layer is not None:
        problem = f"{path} cannot take a replica, because {layer} is gone after a boot"
        raise StepFailed(f"{problem}: attach a second disk to this node, and name that disk")


def _require_blank(path: str, claimed: set[str]) -> None:
    problem = blank_devices.why_not_blank(path, claimed)
    if problem is not None:
        raise StepFailed(f"{path} {problem}: a replica needs a blank device; see docs/3-run/drbd.md")


def _has_metadata(device: str) -> bool:
    return "drbd" in stdout_of("wipefs", "--no-act", "--noheadings", "--output", "TYPE", device).split()


def _device_with_replica(resource: str) -> str | None:
    return next(filter(_has_metadata, stdout_of("drbdadm", "sh-ll-dev", resource).split()), None)


def _needs_bytes(resource: str, status: DrbdStatus | None) -> int:
    """DRBD keeps a bit for each 4 KiB, and a log, at the device's end."""
    if status is None:
        return 0
    sizes = []
    for query in ("sh-dev", "sh-ll-dev"):
        facts = device_facts(stdout_of("drbdadm", query, resource).strip())
        sizes.append(0 if isinstance(facts, str) else facts.size_bytes)
    replicated, backing = sizes
    return min(backing, replicated + replicated // 32768 + blank_devices.MIB) if replicated else backing


@request("replica make")
def make_replica(
    root: Root,
    node: str,
    service: str,
    claim: Claim,
    is_replacement: bool = False,  # True if the service exists; DRBD then fills it from the other replica
) -> None:
    """Turn a blank device, or a new volume, into a replica without data, and have it connect."""
    resource = claim.resource
    backing = claim.backing
    path = resource_path(root, resource)
    run_ok("modprobe", "drbd")
    status = status_of(resource)
    if is_replacement and status is not None and status.has_disk:
        raise StepFailed(f"this node has a replica of {resource} already")
    if not is_replacement and (status is not None or path.exists()):
        raise StepFailed(f"DRBD has a resource {resource} already")
    if backing.group is None:
        _require_blank(backing.path, _claimed_devices(root, node, _configuration(), resource))
    elif _has_volume(backing):
        remedy = "if the nodes share its group, use --disk; if it is blank, name it with --replicate"
        raise StepFailed(f"{backing.path} exists already: {remedy}")
    if not is_replacement:
        _claim_file(root, service).write(claim)
    if backing.group is not None:
        size = ("--size", f"{backing.size_bytes // blank_devices.MIB}m")
        run_ok("lvcreate", "--yes", *size, "--name", resource, "--addtag", _tag(claim), backing.group)
        # Its extents may have belonged to a volume that was removed.
        blank_devices.erase_ends(backing.path)
    replace_file(path, claim.text.encode(), 0o600)
    run_ok("drbdadm", "create-md", resource)  # without --force, DRBD also refuses data that it knows
    ReplicaHistory(resource, str(root.var), str(root.run), run).forget()
    run_ok("systemctl", "enable", "--now", f"drbd@{resource}.target")
    run_ok("drbdadm", "adjust", resource)


def _tag(claim: Claim) -> str:
    return f"opensvc-hb.{claim.resource}"


def _has_volume(backing: Backing, selection: str = "") -> bool:
    """Raises StepFailed if LVM gives no answer."""
    criteria = f"lv_path={backing.path}{selection}"
    result = run(["lvs", "--noheadings", "--options", "lv_name", "--select", criteria], QUERY_LIMIT_S)
    if result.status != 0:
        raise StepFailed("LVM does not list its volumes: see lvs")
    return bool(result.stdout.strip())


@request("replica discard")
def discard_replica(root: Root, node: str, service: str) -> None:
    """Undo `make_replica`. Without a claim, nothing is done."""
    claim = _claim_of(root, service)
    if claim is None:
        return
    path = resource_path(root, claim.resource)
    if path.exists():  # it is written before the device is
        run_ok("systemctl", "disable", "--now", f"drbd@{claim.resource}.target")
        if _MODULE.exists() and status_of(claim.resource) is not None:
            run_ok("drbdadm", "down", claim.resource)
        if claim.backing.group is None:
            _erase(claim)
        remove_file(path)
    if claim.backing.group is not None and _has_volume(claim.backing, f" && lv_tags={{{_tag(claim)}}}"):
        run_ok("lvremove", "--yes", claim.backing.path)
    end_claim(root, service)


def _erase(claim: Claim) -> None:
    """After a boot, the name may stand for another device: only one with DRBD's metadata is erased."""
    device = claim.backing.path
    if _has_metadata(device) and blank_devices.backing_of(device) == claim.backing:
        blank_devices.erase_ends(device)


@request("replica claim")
def renew_claim(root: Root, node: str, service: str, claim: Claim) -> None:
    """Restore the claim of this run, after the service's file was written and taken back without a start."""
    if text_of(resource_path(root, claim.resource)) == claim.text.strip():
        _claim_file(root, service).write(claim)


@request("replica begin")
def begin_first_copy(root: Root, node: str, service: str, port: int) -> None:
    """Declare two new replicas equal, and make this one primary.

    A new file system reads only what it has written, so the blank room is not copied.
    """
    claim = _claim_of(root, service)
    if claim is None:
        raise StepFailed("this command has made no replica here")

    def states() -> set[str]:
        status = status_of(claim.resource)
        if status is None or not status.is_connected or status.volumes[0].peer_state == DISK_UNKNOWN:
            return set()
        return {status.volumes[0].disk, status.volumes[0].peer_state}

    if not wait_until(lambda: bool(states()), CONNECT_LIMIT_S, 0.5):
        raise StepFailed(f"the replicas do not connect: open TCP port {port} between the nodes")
    if states() != {_NEW_DISK}:
        raise StepFailed(
            f"a replica of {claim.resource} is not new, so none is overwritten: see drbdadm status"
        )
    try:
        run_ok("drbdadm", "new-current-uuid", "--clear-bitmap", f"{claim.resource}/0")
    except StepFailed:  # drbdadm gives up after 5 s, while the kernel goes on clearing a large bitmap
        if not wait_until(lambda: states() == {UP_TO_DATE}, CONNECT_LIMIT_S, 0.5):
            raise
    set_role(service, claim.resource, "primary").answer(root, node)


@request("replica role")
def set_role(root: Root, node: str, service: str, resource: str, role: str) -> None:
    """Make a node's replica primary or secondary, without force."""
    argv = ("drbdadm", role, resource)
    # DRBD refuses while udev has the device open, or during another change of its state.
    if not wait_until(lambda: run(argv, QUERY_LIMIT_S).status == 0, _STATE_CHANGE_LIMIT_S, 0.5):
        run_ok(*argv)


@request("replica file")
def write_resource(root: Root, node: str, service: str, resource: str, text: str) -> None:
    """Replace the file of a resource in which only the other node's device has changed."""
    replace_file(resource_path(root, resource), text.encode(), 0o600)


@dataclass(frozen=True)
class CopyProgress:
    """The reply to `read_progress`."""

    is_complete: bool
    is_connected: bool
    share: float  # the part that both nodes have, from 0 to 1
    disk_state: str | None = None  # that of the node's own replica; None if the kernel lacks the resource


@request("replica progress")
def read_progress(root: Root, node: str, service: str, resource: str) -> CopyProgress:
    """Tell how far the replicas are equal."""
    status = status_of(resource)
    if status is None or not status.volumes:
        return CopyProgress(is_complete=False, is_connected=False, share=0.0)
    volume = status.volumes[0]
    share = 0.0 if volume.unsynced is None else 1.0 - volume.unsynced
    is_connected = status.is_connected and DISKLESS not in (volume.disk, volume.peer_state)
    return CopyProgress(volume.disk == volume.peer_state == UP_TO_DATE, is_connected, share, volume.disk)

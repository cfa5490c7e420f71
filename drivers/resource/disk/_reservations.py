"""SCSI-3 persistent reservations of one disk: read on every path, taken, taken over, given back.

The kind is "write exclusive, registrants only": who is not registered cannot write. The holder's key tells
who may run the service. Two nodes are registered only until a new owner has preempted the old one, which it
does before it uses the disk.

What is registered is an initiator port at a target port. An iSCSI login after a boot may come from another
one: the disk then shows this node's key, and most refuse its writes. So each path is asked to register under
the key that it has already: that changes nothing, and a port without one is refused.

Each registration asks the array to keep all of them through a power loss (APTPL). The last request counts for
the whole disk, so even the registration that changes nothing must ask.

Commands are `sg_persist`, and `mpathpersist`, which speaks to all paths. Source: SPC-4; their manual pages.
"""

from __future__ import annotations

import functools
import hashlib
import re
from dataclasses import dataclass, replace
from typing import Mapping, Optional

from opensvc_hb.agent.resource import ActionError, CommandResult, ResourceContext

from .._commands import run_logged
from ._scsi_disks import ScsiDisk

COMMAND_TIMEOUT_S = 10.0
# The exit status of sg_persist if the disk first reports an event, such as a preempted registration.
UNIT_ATTENTION = 6
EXIT_CONFLICT = 24  # the exit status for a reservation conflict: this port is not registered with this key
# How often a command is tried, if the disk answers Unit Attention or its two replies disagree.
MAX_TRIES = 5
OUR_TYPE_OPTION = "--prout-type=5"
OUR_TYPE_TEXT = "write exclusive, registrants only"
KEEP_OPTION = "--param-aptpl"
_REGISTER_ACTIONS = frozenset(["--register", "--register-ignore"])
_KEY_PREFIX = b"oh"


def key_of_node(node: str) -> int:
    """Derive the default reservation key from a node's name, so that its peers can compute it."""
    return int.from_bytes(_KEY_PREFIX + hashlib.sha256(node.lower().encode()).digest()[:6], "big")


def key_text(prkey: int) -> str:
    return f"0x{prkey:x}"


@dataclass(frozen=True)
class PathView:
    """What one path says of its disk."""

    path: str
    keys: tuple[int, ...] = ()  # the registered keys: one for each registered path of each node
    holder: Optional[int] = None  # the key that holds the reservation; None if there is none
    is_our_type: bool = False  # whether the reservation is of the type that we use
    is_registered: bool = False  # whether this node is registered through this path's current port
    problem: str = ""  # why the path does not answer; "" if it does


@dataclass(frozen=True)
class DiskView:
    """What all paths of a disk report; keys and holder are taken from the first path that answers."""

    disk: ScsiDisk
    paths: tuple[PathView, ...]

    @property
    def live_paths(self) -> tuple[PathView, ...]:
        return tuple(path for path in self.paths if not path.problem)

    @property
    def unregistered_paths(self) -> tuple[PathView, ...]:
        """The paths that answer, and on which this node is not registered."""
        return tuple(path for path in self.live_paths if not path.is_registered)

    @property
    def is_registered(self) -> bool:
        return bool(self.live_paths) and not self.unregistered_paths

    @property
    def has_registration(self) -> bool:
        return any(path.is_registered for path in self.paths)

    @property
    def keys(self) -> tuple[int, ...]:
        return self.live_paths[0].keys if self.live_paths else ()

    @property
    def holder(self) -> Optional[int]:
        return self.live_paths[0].holder if self.live_paths else None

    def is_held_by(self, prkey: int) -> bool:
        """Tell whether at least one path answers, and all that do show this key as the holder's."""
        paths = self.live_paths
        return bool(paths) and all(path.holder == prkey and path.is_our_type for path in paths)

    def is_exclusive(self, prkey: int) -> bool:
        """Tell whether this node can write on every path, and no other node can."""
        return self.is_held_by(prkey) and self.is_registered and not self.other_keys(prkey)

    def has_lapsed(self, prkey: int) -> bool:
        """Tell whether the disk lacks this node's reservation or a registration, and is nobody else's."""
        if not self.live_paths or self.other_keys(prkey):
            return False
        return self.holder is None or (self.is_held_by(prkey) and not self.is_registered)

    def other_keys(self, key: int) -> tuple[int, ...]:
        """Return every other key that is registered or holds the disk, the holder first."""
        holder_keys = [self.holder] if self.holder is not None else []
        return tuple(dict.fromkeys(other_key for other_key in (*holder_keys, *self.keys) if other_key != key))


def parse_keys(text: str) -> tuple[int, ...]:
    """Return the keys in the output of `sg_persist --in --read-keys`."""
    matches = (re.fullmatch(r"\s*0x([0-9a-fA-F]{1,16})\s*", line) for line in text.splitlines())
    return tuple(int(key_match.group(1), 16) for key_match in matches if key_match)


def parse_generation(text: str) -> Optional[str]:
    """Return the generation in sg_persist's output; it changes with every registration."""
    generation_match = re.search(r"\bPR generation\s*=\s*(\w+)", text)
    return generation_match.group(1) if generation_match else None


def parse_reservation(text: str) -> tuple[Optional[int], bool]:
    """Return the holder's key in sg_persist's output, or None, and whether the reservation type is ours."""
    key_match = re.search(r"\bKey\s*=\s*0x([0-9a-fA-F]{1,16})\b", text)
    if key_match is None:
        return None, False
    return int(key_match.group(1), 16), OUR_TYPE_TEXT in " ".join(text.lower().split())


def supports_our_type(text: str) -> bool:
    """Tell whether sg_persist's capabilities allow our reservation type; True if they list no types."""
    lines = [" ".join(line.lower().split()) for line in text.splitlines()]
    return f"{OUR_TYPE_TEXT}: 0" not in lines or "type mask valid(tmv): 0" in lines


@dataclass(frozen=True)
class Reservations:
    """The commands on disks, in the name of this node."""

    context: ResourceContext
    key: int
    names: Mapping[int, str]  # node names by key, for messages
    abort: bool  # use preempt-abort, which also drops the other node's pending commands

    def owner(self, prkey: int) -> str:
        return f"{self.names.get(prkey, 'an unknown node')} (key {key_text(prkey)})"

    def view(self, disk: ScsiDisk) -> DiskView:
        return DiskView(disk, tuple(map(self._path_view, disk.paths)))

    def obstacle(self, disk: ScsiDisk) -> str:
        """Return why a disk cannot be reserved, or ""; one answering path is enough."""
        disk_view = self.view(disk)
        if not disk_view.live_paths:
            return "; ".join(path.problem for path in disk_view.paths) or f"{disk.device} has no path"
        argv = ["sg_persist", "--no-inquiry", "--readonly", "--in", "--report-capabilities"]
        result = self._run_retry([*argv, disk_view.live_paths[0].path])
        if result.status == 0 and not supports_our_type(result.stdout):
            return f"{disk.device} does not know reservations of the kind {OUR_TYPE_TEXT}"
        return ""  # an older disk may not report its capabilities

    def acquire(self, disk: ScsiDisk, view: DiskView, must_register: bool) -> None:
        """Register, then reserve or preempt; raises ActionError unless only this node can then write.

        With `must_register` False an existing registration is required: if another node has removed ours, a
        new one would let stale writes through. After a failure, the caller releases the disk.
        """
        if must_register:
            self.register(disk)
        if view.holder is None:
            self.reserve(disk)
        elif view.holder == self.key and not (view.is_registered and view.is_held_by(self.key)):
            self._preempt_former_ports(disk)
        for other_key in view.other_keys(self.key):
            self.context.warning(f"{disk.device} is taken from {self.owner(other_key)}")
            self._take_from(disk, other_key)
        view = self.view(disk)
        if view.holder is None and view.is_registered:  # a kept reservation was released meanwhile
            self.reserve(disk)
            view = self.view(disk)
        self.require_exclusive(view)

    def _take_from(self, disk: ScsiDisk, other_key: int) -> None:
        try:
            self.preempt(disk, other_key, self.abort)
        except ActionError:
            view = self.view(disk)
            if other_key in view.keys or not view.is_registered:  # else that node has just removed its key
                raise

    def restore(self, disk: ScsiDisk, view: DiskView) -> None:
        """Reserve a disk that is in use here, and nobody else's. No other node's key is preempted."""
        try:
            self.register(disk)
            if view.holder is None:
                self.reserve(disk)
            elif not disk.is_multipath:  # the other paths would refuse writes for a moment
                self._preempt_former_ports(disk)
            self.require_exclusive(self.view(disk))
        except ActionError:
            if self.view(disk).other_keys(self.key):  # our registration would let stale writes through
                self.try_release(disk)
            raise

    def reserve(self, disk: ScsiDisk) -> None:
        self._persist_out(disk, "--reserve", f"--param-rk={key_text(self.key)}", OUR_TYPE_OPTION)

    def release(self, disk: ScsiDisk, view_before: DiskView) -> None:
        """Release the reservation, and unregister this node's current ports."""
        if not view_before.has_registration:
            return
        key_hex = key_text(self.key)
        try:
            if view_before.is_held_by(self.key):
                self._persist_out(disk, "--release", f"--param-rk={key_hex}", OUR_TYPE_OPTION)
            self._persist_out(disk, "--register", f"--param-rk={key_hex}", "--param-sark=0")
        except ActionError:
            view_after = self.view(disk)
            if view_after.has_registration or not view_after.live_paths:
                raise
            self.context.info(f"{disk.device}: another node removed the registration meanwhile")

    def clear_former_ports(self, disk: ScsiDisk) -> None:
        """Remove the registrations of this node's former ports; the disk must not be in use here."""
        self.context.info(f"{disk.device}: removing what a former connection of this node left")
        self.register(disk)
        try:
            self._preempt_former_ports(disk)
        except ActionError:
            self.try_release(disk)
            raise
        self.release(disk, self.view(disk))

    def register(self, disk: ScsiDisk) -> None:
        self._persist_out(disk, "--register-ignore", f"--param-sark={key_text(self.key)}")

    def _preempt_former_ports(self, disk: ScsiDisk) -> None:
        """Preempt our own key to drop former ports; with multipath, register the other paths again."""
        self.preempt(disk, self.key, with_abort=False)
        if disk.is_multipath:
            self.register(disk)

    def require_exclusive(self, disk_view: DiskView) -> None:
        if disk_view.is_exclusive(self.key):
            return
        other_owners = ", ".join(self.owner(other_key) for other_key in disk_view.other_keys(self.key))
        reasons = [f"also for {other_owners}"] if other_owners else []
        reasons += [f"{path.path} is not registered" for path in disk_view.unregistered_paths]
        reasons += [path.problem for path in disk_view.paths if path.problem]
        raise ActionError(
            f"{disk_view.disk.device} is not reserved for this node alone: "
            f"{'; '.join(reasons) or 'it shows no reservation of this node'}"
        )

    def preempt(self, disk: ScsiDisk, other_key: int, with_abort: bool) -> None:
        action = "--preempt-abort" if with_abort else "--preempt"
        key_options = f"--param-rk={key_text(self.key)}", f"--param-sark={key_text(other_key)}"
        self._persist_out(disk, action, *key_options, OUR_TYPE_OPTION)

    def try_release(self, disk: ScsiDisk) -> None:
        try:
            self.release(disk, self.view(disk))
        except ActionError as error:
            self.context.error(str(error))

    def _persist_out(self, disk: ScsiDisk, action: str, *parameters: str) -> None:
        """Run a PERSISTENT RESERVE OUT command; repeat it after a Unit Attention."""
        tool_argv = ["mpathpersist"] if disk.is_multipath else ["sg_persist", "--no-inquiry"]
        argv = [*tool_argv, "--out", action, *parameters, disk.device]
        run_command = self._run_registration if action in _REGISTER_ACTIONS else self._run_retry
        result = run_command(argv, is_logged=True)
        if result.status != 0:
            hint = "; try no_preempt_abort = true" if action == "--preempt-abort" else ""
            raise ActionError(f"{' '.join(argv)} failed: {_failure_reason(result)}{hint}")

    def _path_view(self, path: str) -> PathView:
        try:
            return self._with_registration(self._read_path(path))
        except ActionError as error:
            return PathView(path, problem=str(error))

    def _read_path(self, path: str) -> PathView:
        for _ in range(MAX_TRIES):
            outputs: list[str] = []
            for option in ("--read-keys", "--read-reservation"):
                # Open read-only: closing a device that was opened for writing makes udev probe it again.
                result = self._run_retry(["sg_persist", "--no-inquiry", "--readonly", "--in", option, path])
                if result.status == UNIT_ATTENTION:
                    raise ActionError(f"{path} keeps answering Unit Attention")
                if result.status != 0:
                    raise ActionError(f"{path} does not answer: {_failure_reason(result)}")
                outputs.append(result.stdout)
            if parse_generation(outputs[0]) == parse_generation(outputs[1]):
                return PathView(path, parse_keys(outputs[0]), *parse_reservation(outputs[1]))
        raise ActionError(f"{path}: its registrations change all the time")

    def _with_registration(self, path_view: PathView) -> PathView:
        """Find out whether this path's port is registered, by registering it with the same key."""
        if self.key not in path_view.keys:
            return path_view
        key_hex = key_text(self.key)
        argv = ["sg_persist", "--no-inquiry", "--readonly", "--out", "--register"]
        argv += [f"--param-rk={key_hex}", f"--param-sark={key_hex}", path_view.path]
        result = self._run_registration(argv)
        if result.status not in (0, EXIT_CONFLICT):
            raise ActionError(f"{path_view.path} does not answer: {_failure_reason(result)}")
        return replace(path_view, is_registered=result.status == 0)

    def _run_registration(self, argv: list[str], is_logged: bool = False) -> CommandResult:
        """Run a registration with APTPL, and without it if the array refuses that."""
        *words, device = argv
        result = self._run_retry([*words, KEEP_OPTION, device], is_logged)
        if result.status in (0, EXIT_CONFLICT, UNIT_ATTENTION):
            return result
        return self._run_retry(argv, is_logged)

    def _run_retry(self, argv: list[str], is_logged: bool = False) -> CommandResult:
        run_command = functools.partial(run_logged, self.context) if is_logged else self.context.run
        for _ in range(MAX_TRIES):
            result = run_command(argv, COMMAND_TIMEOUT_S)
            if result.status != UNIT_ATTENTION:
                break
        return result


def _failure_reason(result: CommandResult) -> str:
    output_text = " ".join((result.stderr.strip() or result.stdout.strip()).split())
    return f"{output_text} (exit status {result.status})" if output_text else f"exit status {result.status}"

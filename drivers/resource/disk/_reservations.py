"""SCSI-3 persistent reservations of one disk: read on every path, taken, taken over, given back.

The kind is "write exclusive, registrants only": who is not registered cannot write. The holder's key tells
who may run the service. Two nodes are registered only until a new owner has preempted the old one, which it
does before it uses the disk.

What is registered is an initiator port at a target port. An iSCSI login after a boot may come from another
one: the disk then shows this node's key, and most refuse its writes. So each path is asked to register under
the key that it has already: that changes nothing, and a port without one is refused.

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
# Exit status: the disk has an event to report first, such as a preempted registration.
UNIT_ATTENTION = 6
CONFLICT = 24  # exit status: refused to a port that is not registered, or not under this key
# The limit of retries after a Unit Attention, which a healthy disk reports once, or when its two answers
# disagree.
ATTENTION_COUNT = 5
OUR_TYPE_OPTION = "--prout-type=5"
OUR_TYPE_TEXT = "write exclusive, registrants only"
_KEY_PREFIX = b"oh"


def key_of_node(node: str) -> int:
    """Derive the default reservation key from a node's name, so that its peers can compute it."""
    return int.from_bytes(_KEY_PREFIX + hashlib.sha256(node.lower().encode()).digest()[:6], "big")


def key_text(key: int) -> str:
    return f"0x{key:x}"


@dataclass(frozen=True)
class PathView:
    """What one path says of its disk."""

    path: str
    keys: tuple[int, ...] = ()  # one for each registered path of each node
    holder: Optional[int] = None  # the key of the reservation; None when there is none
    is_our_type: bool = False  # whether the reservation is of the type that we use
    is_registered: bool = False  # whether this node is registered through this path's current port
    problem: str = ""  # why the path does not answer; "" if it does


@dataclass(frozen=True)
class DiskView:
    """What all paths of a disk report; keys and holder are taken from the first path that answers."""

    disk: ScsiDisk
    paths: tuple[PathView, ...]

    @property
    def answering(self) -> tuple[PathView, ...]:
        return tuple(path for path in self.paths if not path.problem)

    @property
    def unregistered(self) -> tuple[PathView, ...]:
        """The paths that answer, and on which this node is not registered."""
        return tuple(path for path in self.answering if not path.is_registered)

    @property
    def is_registered(self) -> bool:
        return bool(self.answering) and not self.unregistered

    @property
    def has_registration(self) -> bool:
        return any(path.is_registered for path in self.paths)

    @property
    def keys(self) -> tuple[int, ...]:
        return self.answering[0].keys if self.answering else ()

    @property
    def holder(self) -> Optional[int]:
        return self.answering[0].holder if self.answering else None

    def is_held_by(self, key: int) -> bool:
        """Tell whether at least one path answers, and all that do show this key as the holder's."""
        paths = self.answering
        return bool(paths) and all(path.holder == key and path.is_our_type for path in paths)

    def is_exclusive(self, key: int) -> bool:
        """Tell whether this node can write on every path, and no other node can."""
        return self.is_held_by(key) and self.is_registered and not self.other_keys(key)

    def other_keys(self, key: int) -> tuple[int, ...]:
        """Return every other key that is registered or holds the disk, the holder first."""
        known = [self.holder] if self.holder is not None else []
        return tuple(dict.fromkeys(other for other in (*known, *self.keys) if other != key))


def parse_keys(text: str) -> tuple[int, ...]:
    """Return the keys in the output of `sg_persist --in --read-keys`."""
    matches = (re.fullmatch(r"\s*0x([0-9a-fA-F]{1,16})\s*", line) for line in text.splitlines())
    return tuple(int(match.group(1), 16) for match in matches if match)


def parse_generation(text: str) -> Optional[str]:
    """Return the generation in sg_persist's output; it changes with every registration."""
    match = re.search(r"\bPR generation\s*=\s*(\w+)", text)
    return match.group(1) if match else None


def parse_reservation(text: str) -> tuple[Optional[int], bool]:
    """Return the holder's key in sg_persist's output, or None, and whether the reservation type is ours."""
    match = re.search(r"\bKey\s*=\s*0x([0-9a-fA-F]{1,16})\b", text)
    if match is None:
        return None, False
    return int(match.group(1), 16), OUR_TYPE_TEXT in " ".join(text.lower().split())


def knows_our_type(text: str) -> bool:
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

    def owner(self, key: int) -> str:
        return f"{self.names.get(key, 'an unknown node')} (key {key_text(key)})"

    def view(self, disk: ScsiDisk) -> DiskView:
        return DiskView(disk, tuple(map(self._view_of, disk.paths)))

    def obstacle(self, disk: ScsiDisk) -> str:
        """Return why a disk cannot be reserved, or ""; one answering path is enough."""
        view = self.view(disk)
        if not view.answering:
            return "; ".join(path.problem for path in view.paths) or f"{disk.device} has no path"
        argv = ["sg_persist", "--no-inquiry", "--readonly", "--in", "--report-capabilities"]
        result = self._run_retry([*argv, view.answering[0].path])
        if result.status == 0 and not knows_our_type(result.stdout):
            return f"{disk.device} does not know reservations of the kind {OUR_TYPE_TEXT}"
        return ""  # an older disk may not report its capabilities

    def acquire(self, disk: ScsiDisk, before: DiskView, register: bool) -> None:
        """Register, then reserve or preempt; raises ActionError unless only this node can then write.

        With `register` False an existing registration is required: if another node has removed ours, a new
        one would let stale writes through.
        """
        if register:
            self._register(disk)
        try:
            if before.holder is None:
                self._change(disk, "--reserve", f"--param-rk={key_text(self.key)}", OUR_TYPE_OPTION)
            elif before.holder == self.key and not (before.is_registered and before.is_held_by(self.key)):
                self._preempt_former_ports(disk)
            for other in before.other_keys(self.key):
                self.context.warning(f"{disk.device} is taken from {self.owner(other)}")
                self._preempt(disk, other, self.abort)
            self._require_exclusive(self.view(disk))
        except ActionError:
            self.try_release(disk)
            raise

    def release(self, disk: ScsiDisk, before: DiskView) -> None:
        """Release the reservation, and unregister this node's current ports."""
        if not before.has_registration:
            return
        key = key_text(self.key)
        try:
            if before.is_held_by(self.key):
                self._change(disk, "--release", f"--param-rk={key}", OUR_TYPE_OPTION)
            self._change(disk, "--register", f"--param-rk={key}", "--param-sark=0")
        except ActionError:
            after = self.view(disk)
            if after.has_registration or not after.answering:
                raise
            self.context.info(f"{disk.device}: another node removed the registration meanwhile")

    def clear_former_ports(self, disk: ScsiDisk) -> None:
        """Remove the registrations of this node's former ports; the disk must not be in use here."""
        self.context.info(f"{disk.device}: removing what a former connection of this node left")
        self._register(disk)
        try:
            self._preempt_former_ports(disk)
        except ActionError:
            self.try_release(disk)
            raise
        self.release(disk, self.view(disk))

    def _register(self, disk: ScsiDisk) -> None:
        self._change(disk, "--register-ignore", f"--param-sark={key_text(self.key)}")

    def _preempt_former_ports(self, disk: ScsiDisk) -> None:
        """Preempt our own key to drop former ports; with multipath, register the other paths again."""
        self._preempt(disk, self.key, abort=False)
        if disk.is_multipath:
            self._register(disk)

    def _require_exclusive(self, view: DiskView) -> None:
        if view.is_exclusive(self.key):
            return
        others = ", ".join(self.owner(other) for other in view.other_keys(self.key))
        reasons = [f"also for {others}"] if others else []
        reasons += [f"{path.path} is not registered" for path in view.unregistered]
        reasons += [path.problem for path in view.paths if path.problem]
        raise ActionError(
            f"{view.disk.device} is not reserved for this node alone: "
            f"{'; '.join(reasons) or 'it shows no reservation of this node'}"
        )

    def _preempt(self, disk: ScsiDisk, other: int, abort: bool) -> None:
        action = "--preempt-abort" if abort else "--preempt"
        keys = f"--param-rk={key_text(self.key)}", f"--param-sark={key_text(other)}"
        self._change(disk, action, *keys, OUR_TYPE_OPTION)

    def try_release(self, disk: ScsiDisk) -> None:
        try:
            self.release(disk, self.view(disk))
        except ActionError as error:
            self.context.error(str(error))

    def _change(self, disk: ScsiDisk, action: str, *parameters: str) -> None:
        """Run a PERSISTENT RESERVE OUT command; repeat it after a Unit Attention."""
        tool = ["mpathpersist"] if disk.is_multipath else ["sg_persist", "--no-inquiry"]
        argv = [*tool, "--out", action, *parameters, disk.device]
        result = self._run_retry(argv, logged=True)
        if result.status != 0:
            hint = "; try no_preempt_abort = true" if action == "--preempt-abort" else ""
            raise ActionError(f"{' '.join(argv)} failed: {_reason(result)}{hint}")

    def _view_of(self, path: str) -> PathView:
        try:
            return self._with_registration(self._read_path(path))
        except ActionError as error:
            return PathView(path, problem=str(error))

    def _read_path(self, path: str) -> PathView:
        for _ in range(ATTENTION_COUNT):
            texts: list[str] = []
            for option in ("--read-keys", "--read-reservation"):
                # read only: a device closed after writing makes udev probe it again
                result = self._run_retry(["sg_persist", "--no-inquiry", "--readonly", "--in", option, path])
                if result.status == UNIT_ATTENTION:
                    raise ActionError(f"{path} keeps answering Unit Attention")
                if result.status != 0:
                    raise ActionError(f"{path} does not answer: {_reason(result)}")
                texts.append(result.stdout)
            if parse_generation(texts[0]) == parse_generation(texts[1]):
                return PathView(path, parse_keys(texts[0]), *parse_reservation(texts[1]))
        raise ActionError(f"{path}: its registrations change all the time")

    def _with_registration(self, view: PathView) -> PathView:
        """Find out whether this path's port is registered, by registering it with the same key."""
        if self.key not in view.keys:
            return view
        key = key_text(self.key)
        argv = ["sg_persist", "--no-inquiry", "--readonly", "--out", "--register"]
        argv += [f"--param-rk={key}", f"--param-sark={key}", view.path]
        result = self._run_retry(argv)
        if result.status not in (0, CONFLICT):
            raise ActionError(f"{view.path} does not answer: {_reason(result)}")
        return replace(view, is_registered=result.status == 0)

    def _run_retry(self, argv: list[str], logged: bool = False) -> CommandResult:
        run = functools.partial(run_logged, self.context) if logged else self.context.run
        for _ in range(ATTENTION_COUNT):
            result = run(argv, COMMAND_TIMEOUT_S)
            if result.status != UNIT_ATTENTION:
                break
        return result


def _reason(result: CommandResult) -> str:
    text = " ".join((result.stderr.strip() or result.stdout.strip()).split())
    return f"{text} (exit status {result.status})" if text else f"exit status {result.status}"

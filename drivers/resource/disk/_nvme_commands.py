"""The commands for the reservations of an NVMe namespace, without any tool.

The kernel's IOC_PR_* requests register, reserve, preempt and release. Two NVMe commands are sent directly:
the kernels of today's distributions cannot read a reservation, and cannot unregister. Their request for that
sets the key to 0, with which the host could still write.

The kernel chooses the path, and asks the disk to keep each registration through a power loss.

Source: the kernel's Documentation/block/pr.rst and linux/nvme_ioctl.h; NVMe Base Specification 2.0.
"""

import ctypes
import fcntl
import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from opensvc_hb.agent.resource import ActionError, ResourceContext

from ._disk_views import PathView, key_text
from ._reservable_disks import ReservableDisk
from ._sg_io import ReservationState, open_device

IOC_PR_REGISTER = 0x401870C8
IOC_PR_RESERVE = 0x401070C9
IOC_PR_RELEASE = 0x401070CA
IOC_PR_PREEMPT = 0x401870CB
IOC_PR_PREEMPT_ABORT = 0x401870CC
NVME_IOCTL_ID = 0x4E40
NVME_IOCTL_IO_CMD = 0xC0484E43
OUR_TYPE = 3  # write exclusive, registrants only; the kernel and NVMe have the same number for it
REGISTER_OPCODE = 0x0D
REPORT_OPCODE = 0x0E
UNREGISTER_ACTION = 1
REPORT_BYTES = 4096
STATUS_MASK = 0x7FF  # the other bits say whether to retry
INVALID_OPCODE = 0x01
CONFLICT = 0x83
PR_STS_RESERVATION_CONFLICT = 0x18  # what an IOC_PR_* request returns instead, since Linux 6.2

TWO_KEYS = struct.Struct("=QQII")  # struct pr_registration and struct pr_preempt
ONE_KEY = struct.Struct("=QII")  # struct pr_reservation
# Of struct nvme_passthru_cmd: the opcode, the namespace, the data's address and length, the words 10 and 11.
COMMAND = struct.Struct("=B3xI16xQ4xIII24x")
REPORT_HEAD = struct.Struct("<IBH2xB")  # generation, type, number of registrants, kept through a power loss


class ReportFormat(NamedTuple):
    """The layout of a report, which depends on the length of the host IDs."""

    is_extended: bool
    head_bytes: int
    registrant: struct.Struct  # whether it is the holder, and its key


REPORT_FORMATS = (
    ReportFormat(True, 64, struct.Struct("<2xB5xQ48x")),
    ReportFormat(False, 24, struct.Struct("<2xB13xQ")),
)


class Report(NamedTuple):
    """What a namespace says of its reservation."""

    state: ReservationState
    is_our_type: bool
    outlasts_power_cut: bool


def request(device: str, number: int, argument: bytes) -> int:
    """Make a request of the kernel; return the disk's status, 0 for success. Raises OSError."""
    with open_device(device) as file:
        status: int = fcntl.ioctl(file.fileno(), number, bytearray(argument), True)
    return (status & STATUS_MASK) or status  # the kernel's codes for a failed path have only higher bits


def _send(device: str, opcode: int, words: tuple[int, int], data: ctypes.Array[ctypes.c_char]) -> int:
    # The command has the kernel's own time limit, because a timeout resets the controller.
    with open_device(device) as file:
        namespace = fcntl.ioctl(file.fileno(), NVME_IOCTL_ID)
    command = COMMAND.pack(opcode, namespace, ctypes.addressof(data), len(data), *words)
    return request(device, NVME_IOCTL_IO_CMD, command)


def read_report(device: str) -> Report:
    """Raises OSError."""
    reply = ctypes.create_string_buffer(REPORT_BYTES)
    for layout in REPORT_FORMATS:
        status = _send(device, REPORT_OPCODE, (REPORT_BYTES // 4 - 1, layout.is_extended), reply)
        if status == 0:
            return parse_report(reply.raw, layout)
    raise OSError("it takes none" if status == INVALID_OPCODE else f"NVMe status {status:#x}")


def parse_report(reply: bytes, layout: ReportFormat) -> Report:
    generation, type_number, count, is_kept = REPORT_HEAD.unpack_from(reply)
    end = layout.head_bytes + count * layout.registrant.size
    if end > len(reply):
        raise OSError(f"it has {count} registrations, which are too many to read")
    registrants = list(layout.registrant.iter_unpack(reply[layout.head_bytes : end]))
    holder: int | None = next((key for flags, key in registrants if type_number and flags & 1), None)
    state = ReservationState(generation, tuple(key for _, key in registrants), holder)
    return Report(state, type_number == OUR_TYPE, is_kept == 1)


@dataclass(frozen=True)
class NvmeCommands:
    """Each method is one command in the name of this node, and raises ActionError."""

    context: ResourceContext
    key: int

    def read(self, path: str) -> PathView:
        report = self._report(path)
        return PathView(path, report.state.keys, report.state.holder, report.is_our_type)

    def is_registered(self, path: str) -> bool:
        """Replace this host's key by itself; a host without it is refused."""
        try:
            status = request(path, IOC_PR_REGISTER, TWO_KEYS.pack(self.key, self.key, 0, 0))
        except OSError as error:
            raise ActionError(f"{path} does not answer: {error.strerror}") from error
        if status not in (0, CONFLICT, PR_STS_RESERVATION_CONFLICT):
            raise ActionError(f"{path} does not answer: status {status:#x}")
        return status == 0

    def lacks_our_type(self, _path: str) -> bool:
        return False  # the trial finds that out

    def outlasts_power_cut(self, path: str) -> bool:
        return self._report(path).outlasts_power_cut

    def register(self, disk: ReservableDisk) -> None:
        """No other key of this host ID is replaced: it may belong to a clone, which could still write."""
        hint = "; each node needs its own /etc/nvme/hostid"
        self._request(disk, "register", IOC_PR_REGISTER, TWO_KEYS.pack(0, self.key, 0, 0), hint)

    def unregister(self, disk: ReservableDisk) -> None:
        keys = ctypes.create_string_buffer(struct.pack("<QQ", self.key, 0), 16)
        self._change(
            disk, "unregister", lambda: _send(disk.device, REGISTER_OPCODE, (UNREGISTER_ACTION, 0), keys)
        )

    def reserve(self, disk: ReservableDisk) -> None:
        self._request(disk, "reserve", IOC_PR_RESERVE, ONE_KEY.pack(self.key, OUR_TYPE, 0))

    def release(self, disk: ReservableDisk) -> None:
        self._request(disk, "release", IOC_PR_RELEASE, ONE_KEY.pack(self.key, OUR_TYPE, 0))

    def preempt(self, disk: ReservableDisk, other_key: int, with_abort: bool) -> None:
        number = IOC_PR_PREEMPT_ABORT if with_abort else IOC_PR_PREEMPT
        verb = f"preempt {'and abort ' if with_abort else ''}{key_text(other_key)}"
        self._request(disk, verb, number, TWO_KEYS.pack(self.key, other_key, OUR_TYPE, 0))

    def _report(self, path: str) -> Report:
        try:
            return read_report(path)
        except OSError as error:
            raise ActionError(
                f"{path} does not report its reservations: {error.strerror or error}"
            ) from error

    def _request(self, disk: ReservableDisk, verb: str, number: int, argument: bytes, hint: str = "") -> None:
        self._change(disk, verb, lambda: request(disk.device, number, argument), hint)

    def _change(
        self, disk: ReservableDisk, verb: str, send: Callable[[], int], conflict_hint: str = ""
    ) -> None:
        text = f"{disk.device}: {verb} with the key {key_text(self.key)}"
        self.context.info(text)
        try:
            status = send()
        except OSError as error:
            raise ActionError(f"{text} failed: {error.strerror}") from error
        if status in (CONFLICT, PR_STS_RESERVATION_CONFLICT):
            raise ActionError(f"{text} failed: reservation conflict{conflict_hint}")
        if status != 0:
            raise ActionError(f"{text} failed: status {status:#x}")

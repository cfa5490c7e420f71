"""A disk's reservation, read directly through the kernel: SCSI's PERSISTENT RESERVE IN by SG_IO.

For callers that poll every second and cannot start a program each time.
Source: SPC-4, 6.15 (PERSISTENT RESERVE IN); sg_io_hdr in the kernel's include/scsi/sg.h.
"""

import ctypes
import fcntl
import io
import os
import struct
from collections.abc import Callable
from dataclasses import dataclass

SG_IO = 0x2285
SG_DXFER_FROM_DEV = -3
RESERVE_IN_OPCODE = 0x5E
READ_KEYS = 0
READ_RESERVATION = 1
REPLY_BYTES = 8192
SENSE_BYTES = 64
STATUS_GOOD = 0x00
CHECK_CONDITION = 0x02
UNIT_ATTENTION = 6
MAX_TRIES = 5  # a command is retried after a Unit Attention, or if two replies differ in generation
SG_IO_TIMEOUT_S = 5.0

ReserveIn = Callable[[str, int], bytes]  # (device, service action) -> the SCSI reply; raises OSError


class SgIo(ctypes.Structure):
    """The kernel's struct sg_io_hdr."""

    _fields_ = (
        ("interface_id", ctypes.c_int),
        ("direction", ctypes.c_int),
        ("command_bytes", ctypes.c_ubyte),
        ("sense_bytes", ctypes.c_ubyte),
        ("iovec_count", ctypes.c_ushort),
        ("answer_bytes", ctypes.c_uint),
        ("answer", ctypes.c_void_p),
        ("command", ctypes.c_void_p),
        ("sense", ctypes.c_void_p),
        ("limit_ms", ctypes.c_uint),
        ("flags", ctypes.c_uint),
        ("pack_id", ctypes.c_int),
        ("usr_ptr", ctypes.c_void_p),
        ("status", ctypes.c_ubyte),
        ("masked_status", ctypes.c_ubyte),
        ("msg_status", ctypes.c_ubyte),
        ("sense_written", ctypes.c_ubyte),
        ("host_status", ctypes.c_ushort),
        ("driver_status", ctypes.c_ushort),
        ("left_over", ctypes.c_int),
        ("took_ms", ctypes.c_uint),
        ("info", ctypes.c_uint),
    )


@dataclass(frozen=True)
class ReservationState:
    """What a disk shows: `generation` counts the changes since it was switched on."""

    generation: int
    keys: tuple[int, ...]
    holder: int | None


def open_device(device: str) -> io.FileIO:
    return io.FileIO(os.open(device, os.O_RDONLY | os.O_NONBLOCK))


def reserve_in(device: str, service_action: int) -> bytes:
    reply_buffer = ctypes.create_string_buffer(REPLY_BYTES)
    sense_data = ctypes.create_string_buffer(SENSE_BYTES)
    cdb = struct.pack(">BB5xHB", RESERVE_IN_OPCODE, service_action, REPLY_BYTES, 0)
    command = ctypes.create_string_buffer(cdb, len(cdb))
    with open_device(device) as file:
        for _ in range(MAX_TRIES):
            sg_io_header = SgIo(
                interface_id=ord("S"),
                direction=SG_DXFER_FROM_DEV,
                command_bytes=len(cdb),
                sense_bytes=SENSE_BYTES,
                answer_bytes=REPLY_BYTES,
                answer=ctypes.addressof(reply_buffer),
                command=ctypes.addressof(command),
                sense=ctypes.addressof(sense_data),
                limit_ms=int(SG_IO_TIMEOUT_S * 1000),
            )
            fcntl.ioctl(file.fileno(), SG_IO, sg_io_header)
            if sg_io_header.status == STATUS_GOOD and not sg_io_header.host_status:
                return reply_buffer.raw
            if sg_io_header.status != CHECK_CONDITION or _sense_key(sense_data.raw) != UNIT_ATTENTION:
                break
    raise OSError(f"status {sg_io_header.status:#x}, host {sg_io_header.host_status:#x}")


def _sense_key(sense_data: bytes) -> int:
    return (sense_data[1] if sense_data[0] & 0x7F >= 0x72 else sense_data[2]) & 0x0F


def read_reservation(device: str, send_command: ReserveIn = reserve_in) -> ReservationState:
    """Read a disk's keys and holder, both of the same generation; raises OSError."""
    for _ in range(MAX_TRIES):
        keys_reply = send_command(device, READ_KEYS)
        holder_reply = send_command(device, READ_RESERVATION)
        generation, keys_bytes = struct.unpack_from(">II", keys_reply)
        second_generation, reservation_bytes = struct.unpack_from(">II", holder_reply)
        if second_generation != generation:
            continue
        key_count = min(keys_bytes, len(keys_reply) - 8) // 8
        keys = struct.unpack_from(f">{key_count}Q", keys_reply, 8)
        holder_key = struct.unpack_from(">Q", holder_reply, 8)[0] if reservation_bytes >= 8 else None
        return ReservationState(generation, keys, holder_key)
    raise OSError("its registrations change all the time")

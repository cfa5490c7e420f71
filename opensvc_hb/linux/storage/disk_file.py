"""Blocks of a device or image file, read and written one piece at a time.

A process that touches a hung disk waits in the kernel, and not even SIGKILL ends it: its locks and ports stay
taken. So the daemon leaves disk I/O to a separate process, which is this module run as a program, with a
thread for each file; `disk_process` is its client. It imports nothing of this package: 3 MiB, not 7.
Each message (SOCK_SEQPACKET) is a request (operation, offset, size, data) or an answer (errno, data). Runs
in: the thread of one link, or of the process.
"""

import _socket  # the wrapper `socket` would take a third of this process's memory
import _thread
import errno
import mmap
import os
import struct
import sys

OPEN, READ, WRITE, SYNC, DROP_CACHE = range(5)
REQUEST = struct.Struct("=BQQ")
REPLY = struct.Struct("=i")
MESSAGE_BYTES_MAX = (128 << 10) + REQUEST.size

_REALTIME_PRIORITY = 10  # the same as the daemon's heartbeat threads (`priority`)
# MCL_CURRENT | MCL_FUTURE | MCL_ONFAULT. Memory is locked because swapping would delay heartbeats.
_MLOCK_FLAGS = 1 | 2 | 4


class DiskFile:
    """One device or image file. Every method may raise OSError, and may hang."""

    _disk_fd = -1
    _buffer: mmap.mmap | None = None

    def open(self, path: str, flags: int) -> None:
        self.close()
        self._disk_fd = os.open(path, flags | os.O_CLOEXEC)

    def close(self) -> None:
        disk_fd = self._disk_fd
        self._disk_fd = -1
        if disk_fd >= 0:
            os.close(disk_fd)

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Read up to `size_bytes` bytes; if a device reports success without data, the result is zeros."""
        with memoryview(self._aligned_buffer(size_bytes)) as buffer_view:
            buffer_view[:] = bytes(size_bytes)
            return bytes(buffer_view[: os.preadv(self._disk_fd, [buffer_view], offset)])

    def write(self, offset: int, block_bytes: bytes) -> int:
        """Write once; return how many bytes were written."""
        with memoryview(self._aligned_buffer(len(block_bytes))) as buffer_view:
            buffer_view[:] = block_bytes
            return os.pwritev(self._disk_fd, [buffer_view], offset)

    def sync(self) -> None:
        """Wait until the written data are on the disk."""
        os.fdatasync(self._disk_fd)

    def drop_cache(self, offset: int, size_bytes: int) -> None:
        os.posix_fadvise(self._disk_fd, offset, size_bytes, os.POSIX_FADV_DONTNEED)

    def _aligned_buffer(self, size_bytes: int) -> mmap.mmap:
        """Return a page-aligned buffer, as direct I/O requires."""
        if self._buffer is None or len(self._buffer) != size_bytes:
            self._buffer = mmap.mmap(-1, size_bytes)
        return self._buffer


def main() -> None:
    """Serve the files requested on the socket whose descriptor is argv[1], until it is closed."""
    if os.geteuid() == 0:  # without root, RLIMIT_MEMLOCK could make later allocations fail
        import ctypes

        ctypes.CDLL(None).mlockall(_MLOCK_FLAGS)
    control_socket = _socket.socket(fileno=int(sys.argv[1]))
    while True:
        marker_byte, ancillary, _flags, _address = control_socket.recvmsg(1, _socket.CMSG_SPACE(4))
        if not marker_byte:
            os._exit(0)  # do not wait for hung threads
        for _level, _type, fd_bytes in ancillary:
            _thread.start_new_thread(_serve_requests, (int.from_bytes(fd_bytes[:4], sys.byteorder),))


def _serve_requests(socket_fd: int) -> None:
    try:  # noqa: SIM105  # contextlib.suppress is not worth an import
        os.sched_setscheduler(0, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(_REALTIME_PRIORITY))
    except OSError:
        pass  # the daemon itself reports that real-time priority is not permitted
    connection = _socket.socket(fileno=socket_fd)
    disk_file = DiskFile()
    request_buffer = memoryview(bytearray(MESSAGE_BYTES_MAX))
    try:
        while True:
            size_bytes = connection.recv_into(request_buffer)
            if not size_bytes:
                break
            connection.send(_handle_request(disk_file, request_buffer[:size_bytes]))
    except OSError:
        pass  # the client has closed its socket
    connection.close()
    disk_file.close()


def _handle_request(disk_file: DiskFile, request: memoryview) -> bytes:
    opcode, offset, size_bytes = REQUEST.unpack_from(request)
    request_body = bytes(request[REQUEST.size :])
    reply_body = b""
    try:
        if opcode == OPEN:
            disk_file.open(os.fsdecode(request_body), offset)
        elif opcode == READ:
            reply_body = disk_file.read(offset, size_bytes)
        elif opcode == WRITE:
            reply_body = REPLY.pack(disk_file.write(offset, request_body))
        elif opcode == SYNC:
            disk_file.sync()
        else:
            disk_file.drop_cache(offset, size_bytes)
    except OSError as error:
        return REPLY.pack(error.errno or errno.EIO)
    return REPLY.pack(0) + reply_body


if __name__ == "__main__":
    main()

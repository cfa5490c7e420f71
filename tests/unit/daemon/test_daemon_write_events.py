"""The watch of short writes leaves a file system alone once a security policy has forbidden it."""

import contextlib
import ctypes
import errno
import os

import pytest

from opensvc_hb.linux.storage import write_events


class RefusingKernel:
    def __init__(self, error):
        self.error = error
        self.tries = 0

    def fanotify_init(self, *_flags):
        return os.open(os.devnull, os.O_RDONLY)

    def fanotify_mark(self, *_arguments):
        self.tries += 1
        ctypes.set_errno(self.error)
        return -1


@pytest.mark.parametrize(("error", "forbidden", "tries"), [(errno.EACCES, ["/"], 1), (errno.ENOENT, [], 2)])
def test_only_a_forbidden_file_system_is_not_tried_again(monkeypatch, error, forbidden, tries):
    kernel = RefusingKernel(error)
    monkeypatch.setattr(write_events, "libc", lambda: kernel)
    with contextlib.closing(write_events.WriteEvents()) as events:
        assert events.watch(["/"]) == forbidden
        assert events.watch(["/"]) == []
    assert kernel.tries == tries

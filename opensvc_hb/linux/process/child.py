"""Starts a program of ours as a child process."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Callable, Mapping, Sequence

import opensvc_hb
from opensvc_hb.linux.process.programs import (
    DEVNULL,
    start_detached,
)

# Our programs start in this directory: `python -m` searches it first, so they import this same package.
HOME = str(Path(opensvc_hb.__file__).parent.parent)

# The signature of `start_program`; tests pass a substitute.
Launch = Callable[[Sequence[str], Sequence[int], Mapping[str, str]], "subprocess.Popen[bytes]"]


def start_program(
    arguments: Sequence[str],
    fds: Sequence[int],
    environment: Mapping[str, str],
    stream: int = DEVNULL,
) -> subprocess.Popen[bytes]:
    """Start a program in a new session; it inherits the descriptors `fds`."""
    return start_detached(
        arguments,
        environment=environment,
        folder=HOME,
        stdin=stream,
        stdout=stream,
        stderr=None,
        inherited_fds=fds,
    )

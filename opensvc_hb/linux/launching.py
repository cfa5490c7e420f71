"""How is a site's program started? In the directory /, inheriting only what it is explicitly given.

It stays in our session, process group and control group, and has our limits and default signal handling. Runs
in: any thread.
"""

from __future__ import annotations

import os
import signal
from typing import Dict, Mapping, Optional, Sequence

from opensvc_hb.linux.lasting_mark import hand_down


def own_environment(*added: Mapping[str, str]) -> Dict[str, str]:
    variables = dict(os.environ)
    for more in added:
        variables.update(more)
    return variables


def launch(argv: Sequence[str], output: Optional[int], environment: Mapping[str, str]) -> int:
    """Start a program without input, with output to the descriptor `output` or none; return its pid."""
    if (output is None or output > 2) and os.readlink("/proc/self/cwd") == "/":  # noqa: PTH115  # text
        # takes half of the time: that counts where a thousand services start
        numbers = [int(name) for name in os.listdir("/proc/self/fd")]  # noqa: PTH208  # names only
        actions = (
            (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDWR, 0),
            *((os.POSIX_SPAWN_DUP2, output or 0, number) for number in (1, 2)),
            *((os.POSIX_SPAWN_CLOSE, number) for number in numbers if number > 2),
        )
        ignored = (signal.SIGPIPE, signal.SIGXFSZ)  # by Python
        pid = os.posix_spawn(argv[0], list(argv), environment, file_actions=actions, setsigdef=ignored)
    else:
        import subprocess  # a status starts no program

        written = subprocess.DEVNULL if output is None else output
        process = subprocess.Popen(
            list(argv), stdin=subprocess.DEVNULL, stdout=written, stderr=written, cwd="/", env=environment
        )
        process.returncode = 0  # `exit_code` waits for it
        pid = process.pid
    hand_down(pid)
    return pid


def exit_code(pid: int) -> int:
    """Wait for a child; return its exit status, or the negative number of the signal that ended it."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

"""Runs a command once on a terminal, as a person does. Run by path on a node.

`command_timer.py COMMAND...` prints the seconds until the command's first output, the seconds until its end,
and its exit status. What the command has printed goes to standard error.
"""

import contextlib
import os
import sys
import time


def main():
    """Time the command."""
    argv = sys.argv[1:]
    screen, terminal = os.openpty()
    streams = [(os.POSIX_SPAWN_DUP2, terminal, descriptor) for descriptor in (0, 1, 2)]
    environment = {**os.environ, "TERM": "xterm", "PAGER": "cat"}
    began = time.perf_counter()
    pid = os.posix_spawnp(argv[0], argv, environment, file_actions=streams)
    os.close(terminal)
    output_times = []
    with contextlib.suppress(OSError):  # the command has closed its terminal
        while output := os.read(screen, 1 << 16):
            output_times.append(time.perf_counter())
            sys.stderr.buffer.write(output)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    ended = time.perf_counter()
    print(min([*output_times, ended]) - began, ended - began, status)


if __name__ == "__main__":
    main()

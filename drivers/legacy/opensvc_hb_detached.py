"""Runs a command of several steps in a process that outlives the shell in which it was typed.

A stop kills all that uses the service's mounts, and the loss of its address ends an ssh session.
Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import os
import sys
import tempfile
import traceback


def run(steps):
    """Call `steps` in a child with its own session; show its output when it has ended, and return its status."""
    os.chdir("/")
    os.environ["OSVC_CWD"] = "/"  # each process of agent 2.1 changes to this directory
    flush()
    output = tempfile.TemporaryFile(dir="/tmp")  # TMPDIR may be in a mount of the service
    errors = tempfile.TemporaryFile(dir="/tmp")
    child = os.fork()
    if child == 0:
        run_as_child(steps, output, errors)
    status = os.waitpid(child, 0)[1]
    for descriptor, file in ((1, output), (2, errors)):
        with file:
            file.seek(0)
            os.write(descriptor, file.read())
    return os.WEXITSTATUS(status) if os.WIFEXITED(status) else 1


def run_as_child(steps, output, errors):
    status = 1
    try:
        os.setsid()
        release_files(output, errors)
        status = steps() or 0
    except Exception:  # the top of a process
        traceback.print_exc()
    finally:
        flush()
        os._exit(status)


def release_files(output, errors):
    """Replace the terminal and the files that the shell has passed on; the agent keeps its logs and locks."""
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(nothing, 0)
    os.dup2(output.fileno(), 1)
    os.dup2(errors.fileno(), 2)
    for number in os.listdir("/proc/self/fd"):
        path = os.path.realpath("/proc/self/fd/" + number)
        if (os.path.isfile(path) or os.path.isdir(path)) and "/opensvc/" not in path:
            os.dup2(nothing, int(number))


def flush():
    sys.stdout.flush()
    sys.stderr.flush()

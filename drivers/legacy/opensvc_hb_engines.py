"""Lets OpenSVC agent 2.1 start the services' own docker engines one after the other, and wait for each.

The first engine after a boot creates the bridge docker0 and docker's packet filter. A second one that tries
the same at that moment exits, and its service's start fails. Agent 1.8 has such a lock itself.
"""

import fcntl
import os
import time

from opensvc_hb_daemon import SOCKET

LOCK = os.path.dirname(SOCKET) + "/docker-engines.lock"
TURN_S = 30.0
"""How long a start waits for another engine. One that hangs must not keep other services down."""
READY_S = 60.0
"""How long a start waits for an engine that runs, after the agent's own five questions."""
PAUSE_S = 0.2


def wait_until(is_done, limit_s):
    deadline = time.monotonic() + limit_s
    while not is_done() and time.monotonic() < deadline:
        time.sleep(PAUSE_S)


def try_lock(file):
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        return False
    return True


def patch(engine_class):
    """Patch the agent's class for a service's docker; raises AttributeError if it is not the known one."""
    start = engine_class.docker_start
    is_running = engine_class.docker_running
    answers = engine_class._docker_working
    forget_answers = engine_class.clear_daemon_caches

    def docker_start(engine, *args, **kwargs):
        if not engine.docker_daemon_private or is_running(engine):
            return start(engine, *args, **kwargs)
        try:
            lock = open(LOCK, "a")
        except OSError:  # the start usually succeeds without the lock
            return start(engine, *args, **kwargs)
        with lock:
            wait_until(lambda: try_lock(lock), TURN_S)
            result = start(engine, *args, **kwargs)
            wait_until(lambda: not is_running(engine) or answers(engine), READY_S)
        forget_answers(engine)
        return result

    engine_class.docker_start = docker_start

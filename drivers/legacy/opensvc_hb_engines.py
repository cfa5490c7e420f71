"""Lets OpenSVC agent 2.1 wait for a service's own docker engine, which it asks only five times."""

import time

READY_S = 60.0
"""How long a start waits for an engine that runs, after the agent's own five questions."""
PAUSE_S = 0.2


def patch(engine_class):
    """Patch the agent's class for a service's docker; raises AttributeError if it is not the known one."""
    start = engine_class.docker_start
    is_running = engine_class.docker_running
    answers = engine_class._docker_working
    forget_answers = engine_class.clear_daemon_caches

    def docker_start(engine, *args, **kwargs):
        if not engine.docker_daemon_private or is_running(engine):
            return start(engine, *args, **kwargs)
        result = start(engine, *args, **kwargs)
        deadline = time.monotonic() + READY_S
        while is_running(engine) and not answers(engine) and time.monotonic() < deadline:
            time.sleep(PAUSE_S)
        forget_answers(engine)
        return result

    engine_class.docker_start = docker_start

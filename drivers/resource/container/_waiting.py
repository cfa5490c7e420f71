"""Has a container come up, or gone down? The docker daemon is polled until it has."""

from __future__ import annotations

import time

from opensvc_hb.agent.resource import ActionError, ResourceContext
from opensvc_hb.linux.docker_api import EngineSilentError
from opensvc_hb.linux.docker_engine import Container, Engine
from opensvc_hb.linux.processes import boottime

STEP_S = 0.2


def wait_until_up(engine: Engine, container: Container, context: ResourceContext) -> None:
    """Wait until the container runs; raises ActionError if it has ended or the time is over."""
    deadline = boottime() + context.limit_s("start")
    while True:
        try:
            now = engine.inspect(container.id)
        except EngineSilentError:
            if boottime() >= deadline:
                raise
            continue
        if now is None:
            raise ActionError(f"container {container.short_id} has vanished after its start")
        if now.state == "running":
            return
        if now.state in ("exited", "dead"):
            raise ActionError(
                f"container {container.short_id} has ended at once with exit code {now.exit_code}: "
                f"see svcmgr -s {context.svcname} docker logs {container.name}"
            )
        if boottime() >= deadline:
            raise ActionError(f"container {container.short_id} is {now.state} after start_timeout")
        time.sleep(STEP_S)


def is_down_within(engine: Engine, container: Container, limit_s: float) -> bool:
    deadline = boottime() + limit_s
    while True:
        now = engine.inspect(container.id)
        if now is None or not now.is_alive:
            return True
        if boottime() >= deadline:
            return False
        time.sleep(STEP_S)

"""Polls the docker daemon until a container has come up, or gone down."""

from __future__ import annotations

import time

from opensvc_hb.agent.resource import ActionError, ResourceContext
from opensvc_hb.linux.clock import boottime, wait_until
from opensvc_hb.linux.containers.docker_api import EngineTimeout
from opensvc_hb.linux.containers.docker_engine import Container, Engine

STATE_POLL_S = 0.2


def wait_until_up(engine: Engine, container: Container, context: ResourceContext) -> None:
    """Wait until the container runs; raises ActionError if it has ended or the time is over."""
    deadline = boottime() + context.limit_s("start")
    while True:
        try:
            inspected = engine.inspect(container.id)
        except EngineTimeout:
            if boottime() >= deadline:
                raise
            continue
        if inspected is None:
            raise ActionError(f"container {container.short_id} has vanished after its start")
        if inspected.state == "running":
            return
        if inspected.state in ("exited", "dead"):
            raise ActionError(
                f"container {container.short_id} has ended at once with exit code {inspected.exit_code}: "
                f"see svcmgr -s {context.svcname} docker logs {container.name}"
            )
        if boottime() >= deadline:
            raise ActionError(f"container {container.short_id} is {inspected.state} after start_timeout")
        time.sleep(STATE_POLL_S)


def is_down_within(engine: Engine, container: Container, limit_s: float) -> bool:
    def is_down() -> bool:
        inspected = engine.inspect(container.id)
        return inspected is None or not inspected.is_alive

    return wait_until(is_down, limit_s, STATE_POLL_S)

"""Finds the containers of the node's engine that should run, and do not. Only docker restarts them.

A container that a person has stopped is no trouble. One without a restart policy should run only if it ran
when the engine left its last node (`linux/containers/interrupted`).
"""

from collections.abc import Iterator, Mapping, Sequence

from opensvc_hb.linux.containers.declared import running_for_s
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.linux.containers.interrupted import Interrupted
from opensvc_hb.linux.containers.restart_policies import STABLE_S, restarts_after
from opensvc_hb.linux.containers.stored_containers import StoredContainer, stored_containers
from opensvc_hb.linux.process.secret_words import without_secrets
from opensvc_hb.node.state_file import StateFile

from ._needs import missing_sources, missing_text

CONFIRM_S = 0.5  # a trouble counts if it lasts so long; a deployment passes through many odd states
LOOP_RESTARTS = 3  # after so many restarts, a container counts as failing until it has run for a while
_ERROR_CHARS_MAX = 200


def should_run(stored: StoredContainer, interrupted: Interrupted) -> bool:
    container = stored.container
    is_meant_to_rest = stored.is_stopped_by_hand or container.state == "created"
    has_policy = restarts_after(container.restart_policy, container.exit_code)
    return stored in interrupted or (has_policy and not is_meant_to_rest)


def container_troubles(engine: Engine, data_dir: str) -> dict[str, str]:
    """Return what is wrong with each container, with its remedy, by its ID; raises ActionError."""
    containers = stored_containers(data_dir)
    states = engine.states()
    interrupted = Interrupted(data_dir)
    troubles = {}
    for stored in containers:
        state = states.get(stored.container.id)
        if state in ("running", "paused"):
            trouble = _of_running(stored, containers, states)
        else:
            trouble = _of_idle(stored, state, interrupted)
        if trouble is not None:
            troubles[stored.container.id] = trouble
    for container in engine.unhealthy():
        health = f"docker inspect --format '{{{{json .State.Health}}}}' {container.name}"
        troubles.setdefault(container.id, f"the container {container.name} is unhealthy: {health}")
    return troubles


def lasting_troubles(troubles: Mapping[str, str], record_path: str, now: float) -> list[str]:
    """Return the troubles that an earlier status has also found, and record all for the next one."""
    record = StateFile(record_path, dict[str, float])
    recorded: dict[str, float] = record.read({})
    found_at = {container_id: recorded.get(container_id, now) for container_id in troubles}
    if found_at != recorded:
        try:
            record.write(found_at)
        except OSError:  # no later status could confirm them
            return list(troubles.values())
    return [line for container_id, line in troubles.items() if now - found_at[container_id] >= CONFIRM_S]


def _of_running(
    stored: StoredContainer, containers: Sequence[StoredContainer], states: Mapping[str, str]
) -> str | None:
    name = stored.name
    if stored.restart_count >= LOOP_RESTARTS and running_for_s(stored.container) < STABLE_S:
        return _loop_text(stored)
    if stored.network_host is None or not stored.is_deployed:
        return None
    host = next(_hosts_of(stored, containers), None)
    if host is None:
        problem = f"the container {name} shares the network of a container that no longer exists"
        return f"{problem}: create it again, as by docker compose up -d --force-recreate"
    if states.get(host.container.id) == "running" and host.container.started_at > stored.container.started_at:
        return f"the container {name} has no network since {host.name} was restarted: docker restart {name}"
    return None


def _hosts_of(stored: StoredContainer, containers: Sequence[StoredContainer]) -> Iterator[StoredContainer]:
    for other in containers:
        if other.name == stored.network_host or other.container.id.startswith(str(stored.network_host)):
            yield other


def _of_idle(stored: StoredContainer, state: str | None, interrupted: Interrupted) -> str | None:
    """`state` is None for a container that the engine does not list."""
    name = stored.name
    if not stored.is_readable:
        return f"the files of the container {name} are damaged: see journalctl -u docker, and create it again"
    if state == "restarting":
        return _loop_text(stored)
    has_failed_start = bool(stored.start_error) and stored.is_deployed
    if state == "removing" or not (has_failed_start or should_run(stored, interrupted)):
        return None
    if state is None:
        return (
            f"docker has not loaded the container {name}: see journalctl -u docker, and compare daemon.json"
        )
    missing = missing_sources(stored)
    if missing:
        return missing_text(stored, missing)
    if has_failed_start:
        error = " ".join(without_secrets(stored.start_error).split())[-_ERROR_CHARS_MAX:]
        return f"the container {name} could not start ({error}); after the repair: docker start {name}"
    if stored in interrupted:
        return f"the container {name} ran until docker ended, and is still down: docker start {name}"
    return f"the container {name} has exited with {stored.container.exit_code}: docker logs {name}"


def _loop_text(stored: StoredContainer) -> str:
    return f"the container {stored.name} keeps exiting: docker logs {stored.name}"

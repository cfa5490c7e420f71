"""Asks podman what `docker_engine.Engine` asks docker about a single container."""

import json

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.clients import PodmanClient
from opensvc_hb.linux.containers.docker_api import parsing_docker_reply
from opensvc_hb.linux.containers.docker_engine import ACT_LIMIT_S, QUERY_S, Container, parse_entry
from opensvc_hb.linux.managers.systemd_unit import Run


class PodmanEngine:
    """Each method raises ActionError if podman fails."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def inspect(self, reference: str) -> Container | None:
        result = self._run(("podman", "container", "inspect", reference), QUERY_S)
        if result.status != 0 and "no such container" in result.stderr.lower():
            return None
        if result.status != 0:
            raise ActionError(f"podman does not tell of {reference}: {result.error_text}")
        with parsing_docker_reply():
            return parse_entry(json.loads(result.stdout)[0])

    def image_id(self, name: str) -> str | None:
        return PodmanClient(self._run, QUERY_S).image_id(name)

    def rename(self, container_id: str, name: str) -> None:
        self._act("rename", container_id, name)

    def remove(self, container_id: str) -> None:
        """Podman removes no container without its guests."""
        self._act("rm", "--depend", container_id)

    def _act(self, *arguments: str) -> None:
        result = self._run(("podman", *arguments), ACT_LIMIT_S)
        if result.status != 0:
            raise ActionError(f"podman {arguments[0]}: {result.error_text}")

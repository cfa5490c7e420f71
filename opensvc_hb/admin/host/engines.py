"""Which containers does the node's own docker have? The kinds container and compose both need that."""

from __future__ import annotations

from typing import Callable, Mapping

from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET, is_one_off
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import Container, Engine


class ContainersUnclear(HbError):
    """The containers of this node do not tell which keywords the service needs."""


def node_engine() -> Engine:
    return Engine(SYSTEM_SOCKET)


def docker_containers(has_labels: Callable[[Mapping[str, str]], bool] = lambda _: True) -> list[Container]:
    """Return docker's containers, the youngest first; none if docker does not run."""
    try:
        selected = node_engine().select(lambda _name, labels: has_labels(labels))
        return [container for container in selected if not is_one_off(container)]
    except EngineDownError:
        return []

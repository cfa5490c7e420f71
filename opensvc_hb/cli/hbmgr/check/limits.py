"""Which limits of docs/limits.md does a configuration exceed, although a daemon can run with it?

`hbmgr config check` refuses such a configuration. A daemon still starts with it, so that an upgrade stops no
cluster. Called by that command.
"""

from __future__ import annotations

import contextlib
from typing import Iterator

from opensvc_hb.core.model.config import Config, Protocol
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.node.paths import Root
from opensvc_hb.node.service_limits import OPENHA_NODES_MAX, replica_nodes_problem
from opensvc_hb.parsing import text_file


def long_file_errors(root: Root) -> Iterator[ConfigurationError]:
    """Yield an error for each file that has too many lines, and whose reader accepts that."""
    tables = [root.hb / name for name in ("nodes", "monitor", "services", "key")]
    for path in (*tables, root.etc / "node.conf"):
        with contextlib.suppress(FileNotFoundError, ConfigurationError):  # the file's reader reports these
            error = text_file.line_count_error(text_file.read(path).text, str(path))
            if error is not None:
                yield error


def replica_node_errors(config: Config) -> Iterator[str]:
    """Yield a line for each service that has too many nodes for DRBD."""
    for name in config.replicated:
        service = config.services[name]
        problem = replica_nodes_problem(service.nodes)
        if problem is not None:
            yield f"{service.svcname}: DEFAULT.nodes: {problem}"


def openha_node_errors(config: Config) -> Iterator[str]:
    """Yield a line for each service that has too many nodes for OpenHA, if a node may run OpenHA."""
    if config.protocol is Protocol.NATIVE:
        return
    for service in config.services.values():
        if len(service.nodes) > OPENHA_NODES_MAX:
            problem = f"has {len(service.nodes)} nodes, but OpenHA knows {OPENHA_NODES_MAX} for a service"
            remedy = "remove the others, or set protocol = native once no node runs OpenHA"
            yield f"{service.svcname}: DEFAULT.nodes: {problem}: {remedy}"

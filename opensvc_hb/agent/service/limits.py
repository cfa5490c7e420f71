"""Checks the file of a heartbeat service against docs/5-reference/limits.md.

This is asked by `validate config`, and before a file is written. A start or a stop never asks. Pure.
"""

from collections.abc import Iterator

from opensvc_hb.agent.service.model import Service
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.node.service_limits import long_name_problem, replica_nodes_problem
from opensvc_hb.parsing.ini import DEFAULT


def limit_errors(service: Service) -> Iterator[ConfigurationError]:
    """Yield an error for too long a name in the heartbeat, and for too many nodes with DRBD."""
    heartbeat = next((member for member in service.enabled if member.group == "hb"), None)
    if heartbeat is None:
        return
    name = str(heartbeat.resource.options.get("name") or service.name)
    name_problem = long_name_problem(name, service.config.cluster_nodes or service.nodes)
    if name_problem is not None:
        yield service.config.locate(heartbeat.rid, "name").error(name_problem)
    nodes_problem = replica_nodes_problem(service.nodes)
    if service.replicas and nodes_problem is not None:
        yield service.config.locate(DEFAULT, "nodes").error(nodes_problem)

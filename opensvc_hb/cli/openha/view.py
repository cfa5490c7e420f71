"""What OpenHA's commands see of the cluster: services in file order, and states by OpenHA's names.

A service that the daemon does not manage here (it runs on other nodes, or was just added) is shown as
FROZEN_STOP, as OpenHA shows a new one.
"""

from dataclasses import dataclass, replace

from opensvc_hb.core.model.states import FROZEN_BY_AGENT, State
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import ServiceLine, linked_service, read_services, services_path
from opensvc_hb.node.status_types import NodeStatus

_BOTH_FROZEN = (State.FROZEN_STOP, State.FROZEN_STOP)


@dataclass(frozen=True)
class ServiceView:
    """One service, as OpenHA sees it: two nodes and a state on each."""

    name: str
    svcname: str
    # the service's two nodes; `secondary` is "" if the service has only one
    primary: str
    secondary: str
    states: tuple[State, State]  # the state on the primary and the secondary; may be FROZEN_START
    is_ours: bool = False  # True if the daemon manages the service on this node
    is_script: bool = False  # True if plain scripts run the service, not an OpenSVC agent
    # the scripts from the service's line in the services file; "" if it has no line
    script: str = ""
    check_script: str = ""
    detail: str = ""  # the result text of the last action on this node
    is_frozen_by_agent: bool = False  # True if only the agent's thaw ends its freeze on this node

    def own_state(self, node: str) -> State:
        return self.states[0] if node == self.primary else self.states[1]

    def peer_state(self, node: str) -> State:
        return self.states[1] if node == self.primary else self.states[0]


def service_lines(root: Root) -> tuple[ServiceLine, ...]:
    """Return the services file of a root; raises ConfigurationErrors."""
    return read_services(services_path(root))


def services_view(status: NodeStatus, root: Root) -> tuple[ServiceView, ...]:
    """Return all services: those of the services file first, in its order."""
    managed_services = status["services"]
    lines = service_lines(root)
    views: list[ServiceView] = []
    for line in lines:
        unmanaged_view = ServiceView(line.name, line.name, line.primary, line.secondary, _BOTH_FROZEN)
        view = _view_from_status(line.name, status) if line.name in managed_services else unmanaged_view
        # an agent's service file
        confs = (root.etc / f"{view.svcname}{suffix}" for suffix in (".env", ".conf"))
        is_script = linked_service(line.script) is None and not any(file.exists() for file in confs)
        views.append(replace(view, is_script=is_script, script=line.script, check_script=line.check_script))
    listed = {line.name for line in lines}
    return (*views, *(_view_from_status(name, status) for name in managed_services if name not in listed))


def _view_from_status(name: str, status: NodeStatus) -> ServiceView:
    service = status["services"][name]
    nodes = [*service["nodes"], ""]
    instances = service["instances"]

    def state_on(node: str) -> State:
        return State[instances[node]["state"]] if node in instances else State.UNKNOWN

    own_instance = instances.get(status["node"], {})
    freeze = own_instance.get("frozen")
    return ServiceView(
        name=name,
        svcname=service["service"],
        primary=nodes[0],
        secondary=nodes[1],
        states=(state_on(nodes[0]), state_on(nodes[1])),
        is_ours=status["node"] in nodes[:2],
        detail=str(own_instance.get("detail") or ""),
        is_frozen_by_agent=freeze is not None and freeze["who"] == FROZEN_BY_AGENT,
    )

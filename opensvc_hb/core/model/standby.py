"""Defines the orders of standby. Every node stores and announces the newest order for each node."""

import enum
from typing import NamedTuple


class Stage(enum.IntEnum):
    """The progress of an order. Of two orders with the same number, the higher stage wins."""

    ONLINE = 0
    ENTERING = 1  # the node starts nothing, and moves its services away
    FORCED = 2  # as ENTERING, and the node stops the services that cannot move
    STANDBY = 3  # only an operator ends this stage
    REFUSED = 4  # the standby was called off, so the node is online


class StandbyOrder(NamedTuple):
    """An operator's `standby` or `online`. Of two orders for one node, the greater tuple wins."""

    node: str
    number: int = 0  # logical clock: higher than any order for this node that the issuing node knew
    stage: Stage = Stage.ONLINE
    given_on: str = ""
    who: str = ""
    wall: str = ""
    reason: str = ""  # the operator's reason; for REFUSED, why the standby was called off

    @property
    def is_standby(self) -> bool:
        return self.stage not in (Stage.ONLINE, Stage.REFUSED)

    @property
    def is_entering(self) -> bool:
        return self.stage in (Stage.ENTERING, Stage.FORCED)

    @property
    def text(self) -> str:
        """The order as text: `standby of n2 by root on n1: new kernel`."""
        order_name = "end of the standby" if self.stage is Stage.ONLINE else "standby"
        suffix = (
            f"{' was called off' if self.stage is Stage.REFUSED else ''}{self.reason and ': '}{self.reason}"
        )
        return f"{order_name} of {self.node} by {self.who} on {self.given_on}{suffix}"


StandbyOrders = tuple[StandbyOrder, ...]  # at most one for each node, sorted


def order_for(orders: StandbyOrders, node: str) -> StandbyOrder:
    return next((order for order in orders if order.node == node), None) or StandbyOrder(node)

"""The records that summarise all instances of a node. `summarise` fills them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Mapping, Optional

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.messages import Entry, Table
from opensvc_hb.core.model.standby import StandbyOrders
from opensvc_hb.core.model.stored_state import StoredInstance


@dataclass(frozen=True)
class InstanceSummary:
    """What one instance adds to the summary."""

    instance: Instance
    # entry, line: the instance's entry in the table, and its line in the table's digest; None and b"" until
    # the agent has probed it
    entry: Optional[Entry]
    line: bytes
    record: StoredInstance  # the instance's record for the store
    groups: Mapping[str, Any]  # the instance's item in each group of `Summary` that it belongs to


@dataclass(frozen=True)
class Summary:
    """See `summarise`. Names are hb names."""

    # instances, config, confirmed, lease_expired, disputed: the inputs from which the summary was computed
    instances: Mapping[str, Instance]
    config: Config
    confirmed: bool
    lease_expired: bool
    disputed: frozenset[str]
    peer_may_ignore_targets: bool  # see the function of this name
    standby: StandbyOrders
    parts: Mapping[str, InstanceSummary]  # by name, in order
    table: Table
    digest: bytes  # the table's digest
    # the instances that need this node's lease, by name: hb name and svcname
    guarded: tuple[tuple[str, str], ...] = ()
    ending: tuple[str, ...] = ()  # instances that need the lease and are stopping
    being_probed: tuple[str, ...] = ()  # instances with a running action of `PROBING_ACTIONS`
    queued_stops: tuple[str, ...] = ()  # instances whose stop waits for their children
    offering: tuple[str, ...] = ()  # instances with an open offer
    handing: tuple[str, ...] = ()  # instances that are being switched to another node
    moving: tuple[str, ...] = ()  # instances with a `Move`
    moved: tuple[str, ...] = ()  # those that the monitor of this node has moved lately
    requesting: tuple[str, ...] = ()  # instances with an open request to a peer for a switch
    paused: tuple[str, ...] = ()  # instances whose start is postponed, or whose disks were just taken
    pausing: tuple[str, ...] = ()  # instances that wait before the next restart of a resource
    # instances with checks, and started ones with monitored resources: hb name and svcname
    watched: tuple[tuple[str, str], ...] = ()
    idle: tuple[str, ...] = ()  # instances that a decision may start
    awaiting_exemption: tuple[str, ...] = ()  # FROZEN_START instances not acknowledged by all peers
    # FROZEN_START instances whose target is on: they wait for this node's lease
    awaiting_unfreeze: tuple[str, ...] = ()
    awaiting_retry: tuple[str, ...] = ()  # instances whose failed start will be retried
    with_uninformed_peers: tuple[str, ...] = ()  # a peer may run these, unaware that we have them too

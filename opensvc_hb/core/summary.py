"""The records that summarise all instances of a node. `summarise` fills them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, FrozenSet, Mapping, Optional, Tuple

from opensvc_hb.core.config import Config
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.messages import Entry, Table
from opensvc_hb.core.stored_state import StoredInstance


@dataclass(frozen=True)
class Part:
    """What one instance adds to the summary."""

    instance: Instance
    # entry, line: its entry in the table, and its line in the table's digest; None before the agent was
    # asked about it
    entry: Optional[Entry]
    line: bytes
    record: StoredInstance  # what the store keeps of it
    groups: Mapping[str, Any]  # the groups of the summary that it is in, and what it adds to each


@dataclass(frozen=True)
class Summary:
    """See `summarise`. Names are hb names."""

    # instances, config, confirmed, is_broken, disputed: what it was made of
    instances: Mapping[str, Instance]
    config: Config
    confirmed: bool
    is_broken: bool
    disputed: FrozenSet[str]
    guards_wishes: bool  # as of `guards_wishes`
    parts: Mapping[str, Part]  # by name, in order
    table: Table
    digest: bytes  # of the table
    # the instances that need this node's lease, by name: hb name and svcname
    guarded: Tuple[Tuple[str, str], ...] = ()
    ending: Tuple[str, ...] = ()  # those that are being ended
    asked: Tuple[str, ...] = ()  # those with an action of `ASKING`
    offering: Tuple[str, ...] = ()  # with an offer out
    handing: Tuple[str, ...] = ()  # switched away
    moved: Tuple[str, ...] = ()  # those that the monitor of this node has moved lately
    asking: Tuple[str, ...] = ()  # whose switch another node is asked for
    paused: Tuple[str, ...] = ()  # whose start could not be begun, or whose disks were just taken
    pausing: Tuple[str, ...] = ()  # whose next restart of a resource waits
    # those that run here and have monitored resources: hb name and svcname
    watched: Tuple[Tuple[str, str], ...] = ()
    idle: Tuple[str, ...] = ()  # those that a decision may start
    unexcused: Tuple[str, ...] = ()  # those frozen started that a peer has not acknowledged
    # those frozen started whose service is to be on: they wait for this node's lease
    lifting: Tuple[str, ...] = ()
    resting: Tuple[str, ...] = ()  # those whose start failed, and is tried again
    untold: Tuple[str, ...] = ()  # those that a node may have, and does not know to be here as well

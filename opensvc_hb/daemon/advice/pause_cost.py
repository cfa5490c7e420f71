"""What would a pause of this whole machine cost? Said by `hbmgr check`, with the numbers of this cluster.

A virtual machine is paused for a snapshot, a backup, a move to another host; any machine by a fault. Its
guardian is paused with it.

Pure.
"""

from __future__ import annotations

import math

from opensvc_hb.core.model.config import Config, TakeoverPolicy
from opensvc_hb.core.model.guardian_schedule import END_SHARE


def pause_notes(config: Config) -> list[str]:
    """Return a note on the effect of pausing this machine; none with fencing or `takeover = ask`."""
    if len(config.nodes) < 2 or config.policies.takeover is TakeoverPolicy.ASK:
        return []
    if config.fenced >= set(config.peers):
        return []  # a paused node is powered off before its services start elsewhere
    timeout_s, beat_s = config.longest_timeout_s, math.ceil(10 * config.beat_interval_s) / 10
    safe_s = END_SHARE * timeout_s - beat_s
    text = (
        f"a pause of this whole machine (snapshot, move, fault) costs nothing up to {safe_s:.3g} s; after "
        f"{timeout_s:g} s another node starts its services, and when this one wakes, both run them"
    )
    if not config.lease_links:
        return [f"{text}, UNTIL THEY HAVE STOPPED on one; a shared disk, etcd or fencing would shorten that"]
    if config.policies.resets_at_once:
        return [f"{text}, for {beat_s:g} s at most: then this one is reset"]
    return [
        f"{text}, for {beat_s:g} s at most: then they are killed here. With a watchdog device (hb.conf) "
        "the node is reset instead, and writes nothing more"
    ]

"""Which timeout does a new cluster get? The cases of docs/change-cluster.md that setup can see.

A longer timeout prolongs every outage, and setup cannot see how the machines will be used. So it raises the
timeout only if the operator agrees.
"""

from __future__ import annotations

from typing import Callable, Optional, Sequence

from opensvc_hb.admin.cluster.files import WantedCluster
from opensvc_hb.core.model.config import beat_interval_for
from opensvc_hb.core.model.guardian_schedule import END_SHARE

VIRTUAL_TIMEOUT_S = 10.0
INSTALLED_AGENT_TIMEOUT_S = 20.0

_MANUAL = "docs/change-cluster.md"


def propose_timeout(
    cluster: WantedCluster,
    virtual_nodes: Sequence[str],
    agent_nodes: Sequence[str],  # the nodes whose services an installed OpenSVC agent starts and stops
    report: Callable[[str], None],
    confirm: Optional[Callable[[str], bool]],  # None without a terminal
) -> WantedCluster:
    """Name each reason for a longer timeout; return the cluster with the one that the operator confirms."""
    if agent_nodes and cluster.timeout_s < INSTALLED_AGENT_TIMEOUT_S:
        report(
            f"An OpenSVC agent is installed on {' and '.join(agent_nodes)}. A service that only its own stop "
            f"can end needs --timeout {INSTALLED_AGENT_TIMEOUT_S:g}, or an isolated node is reset: {_MANUAL}"
        )
    if not virtual_nodes or cluster.timeout_s >= VIRTUAL_TIMEOUT_S:
        return cluster
    finding = (
        f"A snapshot or a move pauses a virtual machine ({', '.join(virtual_nodes)}). The services survive a "
        f"pause of {_pause_s(cluster.timeout_s):.1f} s with a timeout of {cluster.timeout_s:g} s, and of "
        f"{_pause_s(VIRTUAL_TIMEOUT_S):.1f} s with {VIRTUAL_TIMEOUT_S:g} s."
    )
    if confirm is None:
        report(f"{finding} If these machines are paused while they run: --timeout {VIRTUAL_TIMEOUT_S:g}")
        return cluster
    delay_s = VIRTUAL_TIMEOUT_S - cluster.timeout_s
    question = f"{finding}\nUse {VIRTUAL_TIMEOUT_S:g} s, so that a takeover comes {delay_s:g} s later?"
    return cluster._replace(timeout_s=VIRTUAL_TIMEOUT_S) if confirm(question) else cluster


def _pause_s(timeout_s: float) -> float:
    return END_SHARE * timeout_s - beat_interval_for([timeout_s])

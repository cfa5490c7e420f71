"""Which replicated disks are unusable here, block writes, or were written to on both nodes?

If both replicas have changed, an operator must discard one. `hbmgr replica split-brain` prints the commands,
beginning with those that save the data of the discarded replica; none is ever run automatically.
"""

from __future__ import annotations

from typing import Iterator, List, Tuple

from opensvc_hb.core.instance import Instance, Replica
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.core.replica import Proof, holders, proof
from opensvc_hb.core.states import RUNNING
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput
from opensvc_hb.daemon.alarms.commands import only_if_dead

SETTLES_S = 5.0  # a shorter loss of the connection needs no operator
_SPLIT = (
    "its copies on {here} and {there} have both changed and stay disconnected (split brain); "
    "what saves the data of both, and what ends this: hbmgr replica split-brain"
)
_WAY_OUT = """\
{name}: {kept} {why}. What only {lost} has is lost in the last step: save it first.
If nobody forced anything, they were only disconnected: "drbdadm adjust {res}" on both is all.
    {lost}# drbdadm down {res} && mount -t ext4 -o ro,noload $(drbdadm sh-ll-dev {res}) /mnt
    {lost}# umount /mnt; drbdadm adjust {res}
    {lost}# drbdadm disconnect {res}; drbdadm connect --discard-my-data {res}
    {kept}# drbdadm adjust {res}"""


def replicas(sight: AlarmInput) -> Iterator[Alarm]:
    """Report replicated disks that need an operator, or cannot be used here."""
    state = sight.state
    for name, instance, replica, there in _replicated(state):
        if replica.told.is_split:
            what = _SPLIT.format(here=state.config.node, there=there)
            yield Alarm("replica-split-brain", what, service=name)
        elif instance.state not in RUNNING:
            if replica.lacks:
                yield Alarm("replica-unusable", f"it could not start here: {replica.lacks}", service=name)
        elif _waits(sight, name, replica):
            what = f"its writes wait: the copy on {there} is not connected, and that node not known to be off"
            yield Alarm(
                "replica-writes-wait", *only_if_dead(f"{what}; repair the networks: hbmgr links", there), name
            )


def ways_out(state: NodeState) -> List[str]:
    """Return the recovery commands for each replicated disk with a split brain."""
    found = []
    here = state.config.node
    for name, instance, replica, there in _replicated(state):
        if not replica.told.is_split:
            continue
        runs_there = any(
            name in peer.table and peer.table[name].state in RUNNING for peer in holders(state, instance)
        )
        kept, lost = (there, here) if runs_there else (here, there)
        is_up = runs_there or instance.state in RUNNING
        why = "has the service, and its copy stays" if is_up else f"keeps its copy here, or {lost}: choose"
        for res in state.config.services[name].replicates:
            found.append(_WAY_OUT.format(name=name, kept=kept, lost=lost, res=res, why=why))
    return found


def _replicated(state: NodeState) -> Iterator[Tuple[str, Instance, Replica, str]]:
    """Yield each service with a known replica: its name, instance, replica, and the other replica's node."""
    for name in state.config.replicated:
        instance = state.instances.get(name)
        if instance is not None and instance.replica is not None:
            there = " and ".join(peer.node for peer in holders(state, instance)) or "the other node"
            yield name, instance, instance.replica, there


def _waits(sight: AlarmInput, name: str, replica: Replica) -> bool:
    is_cut = replica.told.is_cut and sight.now >= replica.cut_at + SETTLES_S
    return is_cut and proof(sight.state, name, sight.now) is Proof.NONE

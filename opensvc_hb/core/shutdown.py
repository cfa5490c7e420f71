"""A daemon stops: its services keep running (restart), or are stopped first (leave).

A restart is a promise to be back, which beats announce and the peer stores. Leaving ends with LEFT, the final
beat of this incarnation, which lets the peer start at once. In both cases the daemon exits when every live
peer has acknowledged that beat, or when this takes too long. The peer then waits for the ordinary timeout, as
for a daemon that was killed.
"""

from __future__ import annotations

from typing import List, Optional

from opensvc_hb.core import effects as fx
from opensvc_hb.core import lease, pending_stop, promises
from opensvc_hb.core.ending import told_why
from opensvc_hb.core.events import DaemonStopping, StopKind
from opensvc_hb.core.instance import Instance, Purpose
from opensvc_hb.core.node_state import GIVEN_UP, Liveness, Phase, Shutdown
from opensvc_hb.core.owners import listed
from opensvc_hb.core.records import replace
from opensvc_hb.core.states import GIVES_WAY, RUNNING, RUNS, UP, State
from opensvc_hb.core.summarise import resources_up
from opensvc_hb.core.takeover_candidates import goes_down
from opensvc_hb.core.turn import Turn, begin_stop
from opensvc_hb.errors import ExitCode

# The longest wait for the acknowledgement of the final beat; the timeout if that is shorter.
FAREWELL_MAX_S = 5.0

# Peers whose acknowledgement is not awaited. A peer that may be heard any moment is waited for.
_GONE = GIVEN_UP | {Liveness.LEFT, Liveness.NOT_UNDERSTOOD}

_LEAVES = "this node leaves"


def stopping(turn: Turn, event: DaemonStopping) -> None:
    """Begin the daemon's shutdown, as a restart or a leave; a second request can make a leave final."""
    may_stay = event.kind is StopKind.TRY_LEAVE
    if turn.going:
        turn.update(shutdown=replace(turn.state.shutdown, may_stay=may_stay and turn.state.shutdown.may_stay))
        turn.reply(event.command_id, ExitCode.DONE, "already stopping")
        return
    is_early = turn.state.phase is Phase.VERIFYING  # a final beat needs a true table
    turn.update(shutdown=Shutdown(event.command_id, event.kind if is_early else None, may_stay=may_stay))
    if is_early:
        return
    turn.all_dirty()
    if event.kind is not StopKind.RESTART:
        enter_phase(turn, Phase.LEAVING, turn.now + turn.config.policies.leave_within_s)
        turn.journal("", "node", "this node leaves", "its instances end here first")
        _tell_what_goes_down(turn)
        return
    within_s = turn.config.policies.restart_within_s
    turn.journal(
        "", "node", "the daemon stops, services run on", f"the peers are asked to wait {within_s:g} s"
    )
    _say_farewell(turn, Phase.RESTARTING)


def _tell_what_goes_down(turn: Turn) -> None:
    """Journal which services no other node will take over when this node leaves, and why."""
    for name, instance in turn.instances.items():
        nobody = goes_down(turn.seen(), name) if instance.state in RUNS else ""
        if nobody:
            kind = "alarm" if listed(turn.seen(), name) else "node"
            turn.journal(name, kind, "it will be down: this node leaves, and no other takes it", nobody)


def enter_phase(turn: Turn, phase: Phase, until: Optional[float]) -> None:
    turn.update(phase=phase, shutdown=replace(turn.state.shutdown, phase_until=until))


def _say_farewell(turn: Turn, phase: Phase) -> None:
    wait_s = min(FAREWELL_MAX_S, turn.config.longest_timeout_s)
    enter_phase(turn, phase, turn.now + wait_s)
    turn.update(farewell=turn.next_sequence)
    turn.send()


def progress(turn: Turn) -> None:
    """Continue the shutdown: stop services if leaving, then exit once the last beat is acknowledged."""
    if turn.state.phase is Phase.LEAVING:
        _end_instances(turn)
    if turn.state.phase not in (Phase.RESTARTING, Phase.LEFT):
        return
    farewell = turn.state.farewell
    assert farewell is not None, "a farewell is said before its acknowledgement is awaited"
    # During the duplicate name check no beat is sent, so no acknowledgement is awaited.
    speaks = turn.state.look is None
    listening = [p for p in turn.peers.values() if speaks and p.liveness not in _GONE]
    deaf = [peer for peer in listening if peer.is_legacy]
    if turn.state.phase is Phase.RESTARTING:
        # The C program knows no restart: the sooner the next daemon is back, the better.
        listening = [peer for peer in listening if not peer.is_legacy]
    heard = all(peer.ack.sequence >= farewell for peer in listening)
    if turn.state.phase is Phase.LEFT:
        # While the store is slow, beats repeat older states: the peers must also hold the final table.
        heard = heard and all(peer.ack.table_digest == turn.told_digest for peer in listening)
    if turn.state.phase is Phase.RESTARTING and listening:
        # A peer that acknowledged the promise may forget it: see `promises`.
        heard = heard and promises.is_written(turn.state, farewell, turn.now)
    until = turn.state.shutdown.phase_until
    if not heard and (until is None or turn.now < until):
        return
    if not listening:
        text = "the C program on another node answers nothing" if deaf else "no peer hears this node"
    else:
        text = "acknowledged by every live peer" if heard else "not acknowledged in time"
    is_leaving = turn.state.phase is Phase.LEFT
    word = "LEFT" if is_leaving else "the restart"
    left_behind = _left_behind(turn) if is_leaving else []
    if left_behind:
        proof = (
            "the lease of this one has expired" if lease.is_leased(turn.state) else "it knows this one off"
        )
        what = ", ".join(left_behind)
        text += f"; but what has not ended here, no other node starts before {proof}: {what}"
    down = _down(turn) if is_leaving else []
    text += f"; nobody takes {', '.join(down)}" if down else ""
    turn.journal("", "node", "the daemon exits", f"{word}: {text}")
    code = ExitCode.FAILED if left_behind else ExitCode.DONE
    if turn.state.phase is Phase.RESTARTING:
        lease.promised(turn)
    command_id = turn.state.shutdown.command_id
    answer = None if command_id is None else fx.Reply(command_id, code, f"{word}: {text}")
    turn.effects.append(fx.Exit(f"{word}: {text}", answer))
    enter_phase(turn, Phase.GONE, None)


def _down(turn: Turn) -> List[str]:
    """Return the services that are stopped here and that no peer takes over, each with the reason."""
    ended = [each.service for each in turn.instances.values() if each.state is State.STOPPED]
    return [f"{name} ({why})" for name in ended if (why := goes_down(turn.seen(), name))]


def _left_behind(turn: Turn) -> List[str]:
    """Return the instances that may still run although the node leaves, each with its state."""
    return [
        f"{each.service} ({each.state.name})" for each in turn.instances.values() if each.state in RUNNING
    ]


def _end_instances(turn: Turn) -> None:
    for instance in list(turn.instances.values()):
        _end(turn, instance)
    until = turn.state.shutdown.phase_until
    late = until is not None and turn.now >= until
    left = [i.service for i in turn.instances.values() if i.state in RUNS]
    if left and not late:
        return
    if left:
        turn.journal("", "alarm", "leaving with instances not ended", ", ".join(left))
    _say_farewell(turn, Phase.LEFT)


def _end(turn: Turn, instance: Instance) -> None:
    """Stop one instance; a start under way is cancelled first."""
    instance = told_why(instance, _LEAVES)
    action = instance.action
    if action is not None and action.verb in GIVES_WAY and instance.pending_stop.cancelled_for is None:
        turn.effects.append(fx.CancelAction(instance.service, action.action_id))
        turn.put(pending_stop.cancel_for(instance, Purpose.LEAVE))
        return
    if instance.state not in UP and not _has_left_something(instance):
        return
    instance = turn.drop_question(instance, stops=True)
    if instance.action is None:
        stop_to_leave(turn, instance, _LEAVES)


def _has_left_something(instance: Instance) -> bool:
    """Tell whether a failed start may have left resources up, which blocks a start on another node."""
    return instance.state is State.START_FAILED and resources_up(instance)


def stop_to_leave(turn: Turn, instance: Instance, reason: str) -> None:
    """Stop an instance because its node leaves; a frozen instance stays frozen."""
    instance, then = pending_stop.prepare(instance, Purpose.LEAVE)
    begin_stop(turn, instance, Purpose.LEAVE, then, reason)

"""A service is switched: it stops here, and another node gets the first chance to start it.

That is the named node, or the best one (`ranking`) after this one in the list. It starts the service by its
own rules. This node only waits until the service runs there, that node fails, or time is up; then the
ordinary rules apply again. If that node dies, the next one goes first.

The hand-over of a group ends when all members run. If one fails, `remote_switch` asks the others back.

A program may exit a moment after a good start. The resource monitor would move it back, but not to a node
that has left or is in standby. So such a node ends the hand-over only after a short trial.
"""

from collections.abc import Sequence

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.events import DaemonStarted
from opensvc_hb.core.model.instance import (
    Instance,
    Purpose,
    Switchover,
    SwitchRefusal,
    SwitchRequest,
    has_released,
    is_switching,
)
from opensvc_hb.core.model.journal_entry import MOVE_FAILED, Facts
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.model.relations import RelationKind
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.standby import Stage, order_for
from opensvc_hb.core.model.states import PERMISSIVE, State, Verb
from opensvc_hb.core.model.target import TargetOrder, allows_running
from opensvc_hb.core.queries.groups import Group
from opensvc_hb.core.queries.ranking import ranked_nodes
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.core.queries.summarise import announces_switchover
from opensvc_hb.core.queries.takeover_candidates import candidates, could_take, may_report
from opensvc_hb.core.turn import Turn, begin_stop
from opensvc_hb.core.writers import pending_stop
from opensvc_hb.errors import ExitCode

TRIAL_S = 5.0  # the length of the trial, unless the heartbeat timeout is shorter


def is_up_on_peer(peer: Peer, service: str) -> bool:
    """Tell whether all resources of a service are up on a peer that reports the service as stopped."""
    peer_entry = peer.table.get(service)
    is_stopped_but_up = peer_entry is not None and peer_entry.state in PERMISSIVE and peer_entry.resources_up
    return is_stopped_but_up and peer.follows_targets and not peer.confirmed_dead


def is_clean_on_peer(peer: Peer, service: str) -> bool:
    """Tell whether a peer reports that no resource of a service is active there, even after a failure."""
    entry = peer.table.get(service)
    return entry is not None and not entry.resources_up and peer.follows_targets


def begin_move(
    turn: Turn,
    instance: Instance,
    to_node: str,
    reason: str,
    rule: str = "",
    kind: str = "state",
    force: bool = False,
    group: Group = (),
    is_for_fault: bool = False,
) -> None:
    """Stop a service here for the node `to_node`, or for the best one. Every switch begins here."""
    # With `force`, the stop neither checks first whether a resource would stay busy, nor stops children.
    # It also goes on after a failed copy of the data.
    name = instance.service
    group = (group or (name,)) if name in turn.config.relations.tied else ()
    switchover = replace(
        instance.switchover, to=to_node, rule_id=rule, group=group, failure="", must_return=False
    )
    needs_trial = _is_node_going(turn) and not instance.health.failed_resources
    switchover = replace(switchover, needs_trial=needs_trial, trial_on="", is_for_fault=is_for_fault)
    instance = replace(instance, switchover=switchover)
    if not force and turn.config.relations.named(name, RelationKind.CHILD):
        instance = pending_stop.stop_children_first(instance)
    begin_stop(turn, instance, Purpose.SWITCHOVER, State.STOPPED, reason, rule, kind, not force)


def _is_node_going(turn: Turn) -> bool:
    """Tell whether this node enters standby or leaves, and can still call that off."""
    is_entering = order_for(turn.state.standby, turn.config.node).stage is Stage.ENTERING
    return is_entering or turn.state.leave is not None


def resume_moves(turn: Turn, event: DaemonStarted) -> None:
    """Restore the node and the members of each group that the last daemon was switching."""
    if event.booted:
        return
    nodes = {name: record.moving_to for name, record in event.stored.instances.items()}
    for name, node in nodes.items():
        if node in turn.peers and name in turn.instances:
            tied = turn.config.relations.tied.get(name, ())
            group = tuple(other for other in tied if nodes.get(other) == node)
            turn.put(replace(turn.instances[name], switchover=Switchover(node, group=group)))


def with_switch_request(instance: Instance, request: SwitchRequest | None) -> Instance:
    return replace(instance, switchover=replace(instance.switchover, request=request))


def with_refusal(instance: Instance, refusal: SwitchRefusal | None) -> Instance:
    return replace(instance, switchover=replace(instance.switchover, refusal=refusal))


def forget_return(instance: Instance) -> Instance:
    return replace(instance, switchover=replace(instance.switchover, must_return=False))


def move_limit_s(config: Config, names: Sequence[str]) -> float:
    """Return how long these services may take to stop and to start, one after the other."""
    services = [config.services[name] for name in names if name in config.services]
    return sum(service.planned_stop_limit_s + service.start_limit_s for service in services)


def note_answered_request(instance: Instance, node: str, beat_seq: int) -> Instance:
    answered_seqs = {**dict(instance.switchover.answered), node: beat_seq}
    return replace(instance, switchover=replace(instance.switchover, answered=tuple(answered_seqs.items())))


def begin_switchover(turn: Turn, instance: Instance) -> Instance:
    """Block the service here after its stop, for as long as the target node may need to start it."""
    others = [name for name in instance.switchover.group if name != instance.service]
    limit_s = turn.config.services[instance.service].start_limit_s + move_limit_s(turn.config, others)
    to = instance.switchover.to
    dest_note = f"it was to go to {to}" if to else ""
    waiters = tuple(
        replace(waiter, note=dest_note, wanted_node=to) if waiter.verb is Verb.SWITCH else waiter
        for waiter in instance.pending
    )
    if not others:  # a member must not choose another node than its group
        to = _next_node(turn, instance.service, to)
    until = turn.now + limit_s + turn.config.longest_timeout_s
    switchover = replace(instance.switchover, to=to, until=until, epoch=instance.highest_epoch)
    return turn.put(replace(instance, pending=waiters, switchover=switchover))


def _next_node(turn: Turn, name: str, wanted_node: str = "") -> str:
    """Return the target of a switch: `wanted_node` if it can take the service, else the next that can."""
    state = turn.current()
    nodes = (wanted_node, *ranked_nodes(state, (name,), after=turn.config.node))
    alive = [peer for peer in map(turn.peers.get, nodes) if peer is not None and _reports_service(peer, name)]
    able_nodes = (peer.node for peer in alive if could_take(state, name, peer.node, even_unfit=True))
    return next(able_nodes, alive[0].node if alive else "")


def _reports_service(peer: Peer, name: str) -> bool:
    return peer.liveness is Liveness.ALIVE and name in peer.table


def has_timed_out(instance: Instance, now: float) -> bool:
    """Tell whether a hand-over has timed out."""
    # Until the timeout, a switch is evaluated only when a peer reports a change. Otherwise a node that
    # switches a thousand services would evaluate all of them in each turn.
    return instance.switchover.until is not None and now >= instance.switchover.until


def track_switchover(turn: Turn, name: str) -> None:
    """End a hand-over when the other node has the service, has failed, or is silent."""
    instance = turn.instances[name]
    if instance.switchover.until is None or _awaits_daemon(turn, instance):
        return
    live_peers = (peer for peer in turn.peers.values() if _reports_service(peer, name))
    running_nodes = [peer.node for peer in live_peers if peer.state_of(name) is State.STARTED]
    target_peer = turn.peers.get(instance.switchover.to)
    if target_peer is None or not _reports_service(target_peer, name):
        switchover = replace(instance.switchover, to=_next_node(turn, name))
        if switchover.to and target_peer is not None and target_peer.liveness is not Liveness.ALIVE:
            _journal_failure(turn, name, f"{target_peer.node} was to start it, and is not heard")
        instance = turn.put(replace(instance, switchover=switchover))
        target_peer = turn.peers.get(instance.switchover.to)
    member_failure = group_failure(turn.current(), instance)
    if instance.state is not State.UNKNOWN and not has_released(instance):
        _end_move(turn, instance, ExitCode.FAILED, f"it is {instance.state.name} here")
    elif member_failure:
        _end_move(turn, instance, ExitCode.FAILED, member_failure, blames_member=True)
    elif instance.switchover.trial_on:
        _track_trial(turn, instance)
    elif running_nodes:
        _end_if_group_runs(turn, instance, running_nodes)
    elif target_peer is None:
        _end_move(
            turn, instance, ExitCode.FAILED, "stopped here, and no other node is heard: see hbmgr status"
        )
    else:
        _end_if_target_fails(turn, instance, target_peer)


def _end_if_group_runs(turn: Turn, instance: Instance, running_nodes: Sequence[str]) -> None:
    """End a hand-over, or begin its trial, as soon as all other members run too."""
    members = _other_members(turn.current(), instance)
    if not all(nodes_in(turn.current(), member.service) for member in members):
        return
    if instance.switchover.needs_trial:
        until = turn.now + min(TRIAL_S, turn.config.longest_timeout_s)
        switchover = replace(instance.switchover, trial_on=running_nodes[0], until=until)
        turn.put(replace(instance, switchover=switchover))
    else:
        _end_move(turn, instance, ExitCode.DONE, f"STARTED on {running_nodes[0]}", running_nodes)


def _track_trial(turn: Turn, instance: Instance) -> None:
    """End a hand-over when a resource fails on the new node, or when the trial is over."""
    node = instance.switchover.trial_on
    peer = turn.peers.get(node)
    entry = peer.table.get(instance.service) if peer is not None else None
    is_started = entry is not None and entry.state is State.STARTED
    if entry is not None and is_started and entry.has_down_resource:
        text = f"it failed on {node} just after its start, and comes back: {entry.failed_resources}"
        _end_move(turn, instance, ExitCode.FAILED, text)
    elif has_timed_out(instance, turn.now) or not is_started:
        _end_move(turn, instance, ExitCode.DONE, f"STARTED on {node}", [node])


def _end_if_target_fails(turn: Turn, instance: Instance, target_peer: Peer) -> None:
    """End a hand-over if the target's start has failed, has become impossible, or does not begin in time."""
    name = instance.service
    state = target_peer.table[name].state
    has_begun_and_ended = state is State.STOPPED and target_peer.table[name].epoch > instance.switchover.epoch
    if state is State.START_FAILED:
        reply_text = f"its start failed on {target_peer.node}: see hbmgr events"
        if is_clean_on_peer(target_peer, name):
            reply_text += "; it comes back here"
        else:
            reply_text += f"; it cannot come back while something of it may be up on {target_peer.node}"
        _end_move(turn, instance, ExitCode.FAILED, reply_text)
    elif state is State.STOP_FAILED:
        reply_text = f"it is STOP_FAILED on {target_peer.node}, so it cannot come back: see hbmgr status"
        _end_move(turn, instance, ExitCode.FAILED, reply_text)
    elif state in PERMISSIVE and not could_take(turn.current(), name, target_peer.node, even_unfit=True):
        refusal_text = "; ".join(candidate.text for candidate in candidates(turn.current(), name))
        reply_text = overruling_text(instance.target) or f"{refusal_text}; it comes back here"
        _end_move(turn, instance, ExitCode.FAILED, reply_text)
    elif has_timed_out(instance, turn.now) and state not in (State.STARTING, State.STOPPING):
        what_happened = "did not start it in time"
        if has_begun_and_ended:
            what_happened = "took it, and has it stopped again: see hbmgr events"
        _end_move(turn, instance, ExitCode.TIMED_OUT, f"{target_peer.node} {what_happened}")
    elif has_begun_and_ended:
        _shorten_wait(turn, instance)


def overruling_text(target: TargetOrder | None) -> str | None:
    """Say that a target which was set during a switch keeps each node from starting the service."""
    return None if target is None or allows_running(target) else f"its target is {target.text} now"


def _shorten_wait(turn: Turn, instance: Instance) -> None:
    """Wait only briefly for a target that has begun a start, and reports the service as stopped again."""
    # If that start could not run, the target tries again within a timeout. If beats were lost, the target may
    # also have run the service and switched it back. Each node would then wait for the other one.
    until = turn.now + 2 * turn.config.longest_timeout_s
    if instance.switchover.until is not None and until < instance.switchover.until:
        turn.put(replace(instance, switchover=replace(instance.switchover, until=until)))


def _awaits_daemon(turn: Turn, instance: Instance) -> bool:
    """Tell whether a group's target will soon report again, after a restart of its daemon or of ours."""
    peer = turn.peers.get(instance.switchover.to)
    if peer is None or not instance.switchover.group:
        return False
    if has_timed_out(instance, turn.now) or not has_released(instance):
        return False
    if peer.liveness is Liveness.ALIVE:
        return instance.service not in peer.table and may_report(turn.config, peer, turn.now)
    return peer.liveness in (Liveness.UNPROVEN, Liveness.RESTARTING)


def _other_members(state: NodeState, instance: Instance) -> list[Instance]:
    """Return the other members of a move that are still to run."""
    names = [name for name in instance.switchover.group if name != instance.service]
    members = [state.instances[name] for name in names if name in state.instances]
    return [member for member in members if allows_running(member.target)]


def group_failure(state: NodeState, instance: Instance) -> str:
    """Return why another member of a move has not reached the other node and will not; "" if none."""
    for member in _other_members(state, instance):
        if is_switching(member) or not member.verified:
            continue
        name = member.service
        reason = member.pending_stop.why_stayed or member.switchover.failure
        source = member.pending_stop if member.pending_stop.why_stayed else member.switchover
        if reason and source.blames_member:
            return reason
        if not reason and not state.peers.keys() & nodes_in(state, name):
            reason = f"it is {member.state.name} here"
        if reason:
            return f"{name} must move with it: {reason}"
    return ""


def _journal_failure(turn: Turn, name: str, reason: str) -> None:
    turn.journal(name, "move", "the move has failed", reason, facts=Facts(after=MOVE_FAILED))


def _end_move(
    turn: Turn,
    instance: Instance,
    code: ExitCode,
    text: str,
    runs_on: Sequence[str] = (),
    blames_member: bool = False,
) -> None:
    """End the hand-over and answer the waiting operators; a start on the wrong node counts as failure."""
    for waiter in instance.pending:
        if waiter.verb is Verb.SWITCH:
            is_wrong_node = bool(runs_on and waiter.note) and waiter.wanted_node not in runs_on
            exit_code = ExitCode.FAILED if is_wrong_node else code
            note_suffix = f", but {waiter.note}" if is_wrong_node else ""
            reply_text = f"{instance.service}: {text}{note_suffix}"
            turn.reply(waiter.command_id, exit_code, waiter.with_warning(reply_text))
    others = tuple(waiter for waiter in instance.pending if waiter.verb is not Verb.SWITCH)
    is_announced = announces_switchover(turn.config.services[instance.service], instance)
    failure = "" if code is ExitCode.DONE else text
    if failure:
        _journal_failure(turn, instance.service, failure)
    group = instance.switchover.group
    leaders = turn.config.relations.named(instance.service, RelationKind.WITH)
    returns_with_leader = any(leader.other in group for leader in leaders)
    may_run_there = len(group) > 1 or bool(instance.switchover.trial_on)
    must_return = bool(failure) and may_run_there and not returns_with_leader
    switchover = replace(instance.switchover, to="", until=None, failure=failure, must_return=must_return)
    switchover = replace(switchover, blames_member=blames_member, needs_trial=False, trial_on="")
    instance = replace(instance, switchover=switchover, pending=others)
    (turn.announce if is_announced else turn.put)(instance)

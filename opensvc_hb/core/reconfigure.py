"""What changes when a new configuration comes into force?"""

from __future__ import annotations

from opensvc_hb.core.lease import renewal
from opensvc_hb.core.lifecycle.service_removal import with_running_services
from opensvc_hb.core.lifecycle.startup import add_service, finish_probing, keep_orphans, prune_inherited
from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.journal_entry import REMOVED, Facts
from opensvc_hb.core.model.node_state import Peer, Phase
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import RUNNING
from opensvc_hb.core.peers import membership
from opensvc_hb.core.services import partial_restart
from opensvc_hb.core.turn import Turn
from opensvc_hb.errors import ExitCode


def apply_config(turn: Turn, event: ev.ConfigurationChanged) -> None:
    """Process a valid configuration: new and removed services and links."""
    # If the links are unchanged, keep their history, so that a peer's silence need not be timed again.
    old_config = turn.config
    config = event.config
    links_changed = event.has_new_links or config.links != old_config.links
    if not event.is_final:
        config = with_running_services(config, old_config, turn.instances)
    turn.update(config=config)
    renewal.on_reconfigure(turn, old_config)
    if turn.state.phase is Phase.RESTARTING:
        turn.update(last_seq=turn.next_sequence)  # the restart grace period may have changed
    peers: dict[str, Peer] = {}
    for node in config.peers:
        peer = membership.new_peer(turn.state, node, turn.now)
        old_peer = turn.peers.get(node)
        if old_peer is not None and not links_changed:
            peer = old_peer
        elif old_peer is not None:
            links = {i: old_peer.links.get(i, link) for i, link in peer.links.items()}
            links = {i: replace(link, timeout_s=peer.links[i].timeout_s) for i, link in links.items()}
            peer = replace(old_peer, links=links, silent_from=turn.now, drain=None)
        peers[node] = peer
    for node in turn.peers.keys() - peers.keys():
        for command_id in turn.peers[node].confirmation.command_ids:
            turn.reply(command_id, ExitCode.FAILED, f"{node}: it is no longer a node of this cluster")
    turn.peers = peers
    # a second forced reload means that the operator has dealt with the abandoned services
    abandoned_before = {} if event.is_final else turn.state.abandoned
    abandoned_states = {n: old_state for n, old_state in abandoned_before.items() if n not in config.services}
    for name in sorted(set(turn.instances) - set(config.services)):
        removed_instance = turn.drop_instance(name)
        for waiter in removed_instance.pending:
            turn.reply(waiter.command_id, ExitCode.FAILED, f"{name}: it is no longer configured")
        message = f"no longer configured, was {removed_instance.state.name}"
        turn.journal(name, "configuration", message, "it is unmanaged now", facts=Facts(after=REMOVED))
        turn.persist()
        if removed_instance.state in RUNNING:
            abandoned_states[name] = removed_instance.state
    turn.update(abandoned=abandoned_states)
    for name, instance in turn.instances.items():
        service = old_config.services.get(name)
        if instance.lease_exempt and service and not set(config.services[name].nodes) <= set(service.nodes):
            # A newly listed node has not acknowledged the maintenance yet.
            turn.put(replace(instance, lease_exempt=False, freeze_seq=turn.next_sequence))
        if service and service.file != config.services[name].file:
            partial_restart.on_file_changed(turn, turn.instances[name], service.file)
    for name in sorted(set(config.services) - set(turn.instances)):
        turn.journal(name, "configuration", "new service")
        add_service(turn, name, turn.state.orphans.get(name), False)
        turn.persist()
    orphan_records = turn.state.orphans
    keep_orphans(turn, orphan_records, event.is_complete, event.is_final)
    if turn.state.orphans != orphan_records:
        turn.persist()
    prune_inherited(turn)
    turn.journal("", "configuration", f"{len(config.services)} services, {len(config.links)} links")
    turn.send()
    turn.mark_all_dirty()
    finish_probing(turn)

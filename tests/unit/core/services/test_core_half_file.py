"""A service that was started from half a file gets its other resources when the file is whole."""

from dataclasses import replace

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult, ConfigurationChanged, Ticked
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import ActionVerb, Avail, State
from opensvc_hb.core.services.negotiation import apply_verdict
from opensvc_hb.core.step import step
from opensvc_hb.core.turn import Turn
from tests.core_builders import NOW, make_config, make_entry, make_instance, make_node, make_peer, only


def with_file(digest):
    config = make_config()
    return replace(config, services={"svc1": replace(config.services["svc1"], file=digest)})


def finish(state, effects, avail, now):
    [run] = only(effects, fx.RunAction)
    return step(state, ActionFinished("svc1", run.action_id, run.verb, ActionResult.DONE, avail), now)


def take_over(digest):
    """Return a node that has taken the service over from a peer whose file was `whole`."""
    config = with_file(digest)
    peer = make_peer(config, [make_entry(State.STARTED, 3, file_digest="whole")], Liveness.UNKNOWN)
    turn = Turn(make_node(config, [make_instance(State.STOPPED)], peer), NOW)
    apply_verdict(turn, "svc1")
    state, _ = finish(*turn.close(), Avail.UP, NOW)
    assert state.instances["svc1"].state is State.STARTED
    return state


def change_file(state, digest, now):
    while state.step_at + 0.5 < now:  # a longer gap would count as a stall
        state, _ = step(state, Ticked(), state.step_at + 0.5)
    return step(state, ConfigurationChanged(with_file(digest)), now)


def verbs(effects):
    return [run.verb for run in only(effects, fx.RunAction)]


def test_remaining_resources_start_once_partly_copied_service_file_is_complete():
    state, effects = change_file(take_over("half"), "more", NOW + 10)
    assert verbs(effects) == []
    state, effects = finish(*change_file(state, "whole", NOW + 11), Avail.MIXED, NOW + 11)
    assert verbs(effects) == [ActionVerb.START]
    state, _ = finish(state, effects, Avail.UP, NOW + 11)
    state, _ = change_file(state, "edit", NOW + 20)
    assert verbs(change_file(state, "whole", NOW + 21)[1]) == []


def test_incomplete_service_file_noticed_after_start_still_causes_resources_to_be_rechecked():
    """The daemon reads files once they have been quiet for a moment."""
    state, _ = change_file(take_over("whole"), "half", NOW + 0.3)
    assert verbs(change_file(state, "whole", NOW + 10)[1]) == [ActionVerb.VERIFY]


def test_editing_file_of_running_service_starts_no_resources():
    state, effects = change_file(take_over("whole"), "edit", NOW + 10)
    assert verbs(effects) == verbs(change_file(state, "whole", NOW + 11)[1]) == []

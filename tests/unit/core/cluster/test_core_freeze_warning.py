"""What `freeze-start` answers if the freeze cannot protect the service yet."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
)

WARNING = "deb2 cannot acknowledge that now"


def answer_to_freeze(instance, liveness):
    config = make_config()
    peer = make_peer(config, [make_entry(State.STOPPED)], liveness=liveness)
    state, effects = command(make_node(config, [instance], peer), Verb.FREEZE_START)
    (probe,) = only(effects, fx.RunAction)
    is_up = ActionFinished("svc1", probe.action_id, ActionVerb.VERIFY, ActionResult.DONE, Avail.UP)
    (reply,) = only(step(state, is_up, NOW)[1], fx.Reply)
    assert reply.code is ExitCode.DONE
    return reply.text


@pytest.mark.parametrize("state", [State.STARTED, State.FROZEN_START])
def test_freeze_warns_only_if_the_peer_is_absent(state):
    assert WARNING in answer_to_freeze(make_instance(state), Liveness.LEFT)
    assert WARNING not in answer_to_freeze(make_instance(state), Liveness.ALIVE)


def test_freeze_that_the_peer_acknowledged_before_it_left_gives_no_warning():
    assert WARNING not in answer_to_freeze(
        make_instance(State.FROZEN_START, lease_exempt=True), Liveness.LEFT
    )

"""The rules of checks and failback that no random run needs: without each, its scenario fails."""

from functools import partial

import pytest

from opensvc_hb.core.services import checks, failback
from opensvc_hb.sim.scenarios.profiles import Profile
from tests.sim.mutants import Edit, Mutant, applied
from tests.unit.core.services import test_core_placement as scenarios

BROKEN = {
    "A2": (
        partial(
            scenarios.test_moves_after_failed_health_check_obey_resource_monitor_limits, "monitor=none", "A2"
        ),
        Edit(checks.plan, "service.monitoring.action is MonitorAction.NONE", "False"),
    ),
    "A5": (
        scenarios.test_service_moves_if_health_check_recovers_only_on_passive_node,
        Edit(checks.plan, "instance.move.lacked_better_node", "False"),
    ),
    "A7": (
        scenarios.test_no_failback_to_node_with_different_service_file,
        Edit(failback.plan, 'table[name].file_digest not in ("", service.file)', "False"),
    ),
    "A8": (
        scenarios.test_failed_failback_suspends_failback_of_other_services,
        Edit(failback.plan, "entry.state is State.START_FAILED", "False"),
    ),
}


@pytest.mark.nightly
@pytest.mark.parametrize("rule", BROKEN)
def test_placement_scenario_fails_if_the_rule_it_covers_is_removed(rule):
    """So each scenario really depends on its rule."""
    scenario, edit = BROKEN[rule]
    with applied(Mutant(rule, rule, Profile.PLACEMENT, (edit,))), pytest.raises(AssertionError):
        scenario()


def test_every_placement_mutation_still_applies_to_current_source():
    """A rename in the core that breaks one is reported by `make test`, and not only by the long runs."""
    for rule, (_scenario, edit) in BROKEN.items():
        with applied(Mutant(rule, rule, Profile.PLACEMENT, (edit,))):
            pass

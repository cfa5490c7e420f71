"""Runs trials from one seed, one after the other.

A run is named by profile and seed: its trials are numbered from 0 and performed until so many
steps are done. The same run gives the same trace hash, on any machine. The first failure ends a
run.
"""

import hashlib
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass

from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.trial import Tally, TrialResult, run_trial

OUTPUT_SEPARATOR = "----"
LINE_WIDTH = 98


@dataclass(frozen=True)
class Run:
    """The result of a run."""

    profile: Profile
    seed: int
    nodes: int  # the number of nodes in each cluster
    trace: str  # a hash of all steps of all trials, in hexadecimal
    tally: Tally
    failed_trial: int = -1  # the number of the trial that failed; -1 if none did
    failure: TrialResult | None = None  # the result of the failed trial; None if none failed
    rules: frozenset[str] = frozenset()  # the IDs of the decision rules that appeared in the journals


def run(profile: Profile, seed: int, step_count: int, scenarios: Sequence[str] = (), nodes: int = 2) -> Run:
    """Run trials of a profile from one seed until `step_count` steps are done or a trial fails."""
    # `scenarios` limits the trials to the named scenarios; if it is empty, all scenarios of the profile are
    # used.
    tally = Tally()
    trace = hashlib.blake2b(digest_size=8)
    trial_no = 0
    rule_ids: set[str] = set()
    while tally.steps < step_count:
        outcome = run_trial(profile, seed, trial_no, scenarios, nodes)
        tally.add(outcome.tally)
        trace.update(outcome.trace.encode())
        rule_ids.update(outcome.rules)
        if outcome.violation is not None:
            return Run(profile, seed, nodes, trace.hexdigest(), tally, trial_no, outcome, frozenset(rule_ids))
        trial_no += 1
    return Run(profile, seed, nodes, trace.hexdigest(), tally, rules=frozenset(rule_ids))


# -- a trial as a script that a test can perform ---------------------------------------------------
# The format is that of the golden conversations: a comment for people, then commands, `----`, and the world's
# log. `scene` creates a world as the simulator does, `at S` lets the time pass up to a true time, and every
# other line is a line of the script.


def format_replay_script(trial_result: TrialResult, trial_name: str) -> str:
    """Return a failed trial as a conversation; `trial_name` identifies the trial."""
    violation = trial_result.violation
    assert violation is not None, "a failure is what is worth keeping"
    header_text = f"Found by the simulator ({trial_name}): {violation.invariant}: {violation.sentence}."
    script_lines = [f"# {line}" for line in textwrap.wrap(header_text, LINE_WIDTH)]
    script_lines += ["", trial_result.spec.line()]
    previous_line_at = 0.0
    for script_line in (*trial_result.schedule, *trial_result.liveness_script):
        if script_line.at > previous_line_at:
            previous_line_at = script_line.at
            script_lines.append(f"at {previous_line_at!r}")
        script_lines.append(script_line.line)
    script_lines += [f"at {violation.at!r}", OUTPUT_SEPARATOR]
    return "\n".join([*script_lines, *violation.lines]) + "\n"

"""Many trials: one after the other from one seed, or many seeds on several processors.

A run is named by profile and seed: its trials are numbered from 0 and performed until so many
steps are done. The same run gives the same trace hash, on any machine. The first failure ends a
run. Called by `hbmgr simulate` and by `python -m opensvc_hb.sim`.
"""

from __future__ import annotations

import hashlib
import multiprocessing
from dataclasses import dataclass
from typing import Iterator, Optional, Sequence

from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.trial import Tally, TrialResult, run_trial

# The sizes of the clusters of consecutive seeds. Most real clusters have two nodes.
NODE_COUNTS = (2, 3, 2, 4, 2, 5)


@dataclass(frozen=True)
class Run:
    """The result of a run."""

    profile: Profile
    seed: int
    nodes: int  # the number of nodes in each cluster
    trace: str  # a hash of all steps of all trials, in hexadecimal
    tally: Tally
    failed_trial: int = -1  # the number of the trial that failed; -1 if none did
    failure: Optional[TrialResult] = None  # the result of the failed trial; None if none failed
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


def node_count_for(seed: int) -> int:
    """Return the number of nodes for a seed."""
    return NODE_COUNTS[seed % len(NODE_COUNTS)]


def _run_task(run_args: tuple[Profile, int, int, int]) -> Run:
    profile, seed, step_count, node_count = run_args
    return run(profile, seed, step_count, nodes=node_count)


def campaign(
    profiles: Sequence[Profile], seeds: Sequence[int], step_count: int, process_count: int, nodes: int = 0
) -> Iterator[Run]:
    """Do a run of `step_count` steps for every profile and seed; yield the results as they finish."""
    # `nodes`: the size of each cluster; 0 to choose it by the seed.
    tasks = []
    for seed in seeds:
        for prof in profiles:
            tasks.append((prof, seed, step_count, nodes or node_count_for(seed)))
    if process_count <= 1:
        yield from map(_run_task, tasks)
        return
    with multiprocessing.get_context("spawn").Pool(process_count) as pool:
        yield from pool.imap_unordered(_run_task, tasks)

"""Measures the chosen cells of the table of faults, one software after the other."""

from __future__ import annotations

import contextlib
import io
import itertools
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Collection

from tests.bench import figures, goals
from tests.bench.faults.applications import APPLICATIONS
from tests.bench.faults.samples import FAULTS, configured, installed, take_sample
from tests.bench.faults.setups import (
    KeepalivedSetup,
    ManagerAlone,
    Ours,
    OursWithAgent,
    PacemakerSetup,
    Setup,
)
from tests.bench.faults.site import Files
from tests.bench.plan import Plan, say

TIMEOUT_S = 5.0  # the default of `hbmgr setup`
LOGS = Path(__file__).resolve().parents[3] / "build/bench/faults"


def measure_faults(plan: Plan) -> None:
    """Add a figure for each chosen cell."""
    timeout_s = plan.timeout(TIMEOUT_S)
    usual = (Ours(timeout_s), ManagerAlone(), PacemakerSetup(), KeepalivedSetup())
    setups = [setup for setup in usual if setup.column in plan.columns]
    for tree in plan.agents:
        with plan.attempt(f"the agent in {tree}"):
            setups.append(OursWithAgent(timeout_s, tree))
    for setup in setups:
        # the nodes print each command; an error repeats what matters of that
        with plan.attempt(f"faults, {setup.column}"), contextlib.redirect_stdout(io.StringIO()):
            for (case, what), samples in _measure_column(plan, setup).items():
                target = goals.fault_target(what, timeout_s, isinstance(setup, OursWithAgent))
                plan.add("faults", case, what, setup.column, samples, target, unit="s")


def _chosen(possible: Collection[str], wanted: Collection[str]) -> list[str]:
    return [name for name in possible if not wanted or name in wanted]


def _measure_column(plan: Plan, setup: Setup) -> dict[tuple[str, str], list[float]]:
    applications = _chosen(setup.applications, plan.applications)
    faults = _chosen(setup.faults, plan.faults)
    if not applications or not faults:
        return {}
    jobs = []
    with contextlib.ExitStack() as kept, ThreadPoolExecutor(plan.at_once) as pool:
        blank = kept.enter_context(installed(setup))
        for application in applications:
            with plan.attempt(f"{setup.column} {application}"):
                files = kept.enter_context(configured(setup, blank, APPLICATIONS[application]))
                for number, fault in itertools.product(range(1, plan.times(1) + 1), faults):
                    jobs.append((files, number, application, fault))
        results = list(pool.map(lambda job: _attempt(plan, setup, *job), jobs))
    samples: dict[tuple[str, str], list[float]] = {}
    for (_files, _number, application, _fault), waits_s in zip(jobs, results):
        for what, wait_s in waits_s.items():
            samples.setdefault((APPLICATIONS[application].case, what), []).append(wait_s)
    return samples


def _attempt(
    plan: Plan, setup: Setup, files: Files, number: int, application: str, fault: str
) -> dict[str, float]:
    name = f"{setup.column} {application} {fault} {number}"
    log = LOGS / f"{name.replace(' ', '-')}.log"
    waits_s = {}
    with plan.attempt(name):
        waits_s = take_sample(setup, files, APPLICATIONS[application], FAULTS[fault], log)
        times = " and ".join(f"{figures.number(wait_s)} s" for wait_s in waits_s.values())
        say(f"{name}: {times}, load {os.getloadavg()[0]:.1f}")
    return waits_s

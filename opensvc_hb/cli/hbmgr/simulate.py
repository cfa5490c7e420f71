"""`hbmgr simulate`: try the rules of this release on made-up clusters in which things go wrong.

Needs no configuration, key or daemon, and touches nothing: nodes, networks, disks, clocks and
operators are all played in this process, around the very core that decides on real nodes.
"""

import argparse
import sys
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

from opensvc_hb.cli.hbmgr.arguments import Command, add_file, add_value, as_count
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.sim.campaign import Run, format_replay_script, run
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.shrink import FailureShrinker
from opensvc_hb.sim.trial import TrialResult

SHRINK_ATTEMPTS_MAX = 200


def simulate(
    fault_profile: Profile,
    seed: int,
    step_count: int,
    save_path: Path | None = None,
    report: Callable[[str], None] | None = None,
    run_trials: Callable[..., Run] = run,
    nodes: int = 2,
) -> dict[str, Any]:
    """Run trials for `step_count` steps, or until an invariant is violated; return the result document."""
    # `report` is called with a message before a failing schedule is minimised, which is slow.
    run_began_at = time.monotonic()
    sim_run = run_trials(fault_profile, seed, step_count, nodes=nodes)
    took_s = time.monotonic() - run_began_at
    run_json: dict[str, Any] = {
        "seed": seed,
        "faults": fault_profile.value,
        "nodes": nodes,
        "trace": sim_run.trace,
        "ok": sim_run.failure is None,
        "steps_per_second": round(sim_run.tally.steps / took_s) if took_s > 0 else 0,
        **asdict(sim_run.tally),
        "simulated_s": round(sim_run.tally.simulated_s, 3),
    }
    if sim_run.failure is not None:
        if report is not None:
            report(f"trial {sim_run.failed_trial} failed; making its schedule shorter")
        run_json["violation"] = _violation_json(sim_run, save_path)
    return run_json


def _violation_json(sim_run: Run, save_path: Path | None) -> dict[str, Any]:
    assert sim_run.failure is not None, "there is a failure to show"
    shortest_trial: TrialResult = FailureShrinker(sim_run.failure, SHRINK_ATTEMPTS_MAX).shrink()
    violation = shortest_trial.violation
    assert violation is not None, "what is made shorter still fails"
    trial_name = f"faults {sim_run.profile.value}, seed {sim_run.seed}, trial {sim_run.failed_trial}"
    if save_path is not None:
        try:
            save_path.write_text(format_replay_script(shortest_trial, trial_name), encoding="utf-8")
        except OSError as error:
            raise HbError(f"{save_path}: {error.strerror}") from error
    return {
        "trial": sim_run.failed_trial,
        "invariant": violation.invariant,
        "sentence": violation.sentence,
        "at_s": round(violation.at, 6),
        "scene": shortest_trial.spec.line(),
        "schedule": [{"at_s": round(step.at, 6), "deed": step.line} for step in shortest_trial.schedule],
        "log": list(violation.lines),
        "saved": str(save_path) if save_path is not None else "",
    }


def simulated_text(run: dict[str, Any]) -> str:
    lines = [
        f"faults {run['faults']}, seed {run['seed']}: {run['trials']} clusters, {run['steps']} steps "
        f"({run['steps_per_second']} a second), {run['simulated_s']:.0f} s of their time",
        f"takeovers {run['takeovers']}, claims of a lease {run['claims']}, instances ended by lease "
        f"{run['lease_ends']}, deeds of guardians {run['guardian_deeds']}, resets {run['resets']}",
        f"trace {run['trace']}",
    ]
    if run["ok"]:
        return "\n".join([*lines, "every invariant held after every step", ""])
    bug = run["violation"]
    lines += ["", *(f"  {line}" for line in bug["log"]), "", "the schedule, as short as it could be made:"]
    lines.append(f"  {bug['scene']}")
    lines += [f"  {step['at_s']:10.4f}  {step['deed']}" for step in bug["schedule"]]
    lines += ["", f"VIOLATION: {bug['invariant']}: {bug['sentence']} (trial {bug['trial']})"]
    if bug["saved"]:
        lines.append(f"saved as a conversation: {bug['saved']}")
    nodes_option = f" --nodes {run['nodes']}" if run["nodes"] > 2 else ""
    command = f"hbmgr simulate --faults {run['faults']} --seed {run['seed']} --steps {run['steps']}"
    lines.append(f"the same again: {command}{nodes_option}")
    return "\n".join([*lines, ""])


def _run_simulate(options: argparse.Namespace, node_root: Root) -> ExitCode:
    report = None if options.format == "json" else lambda text: print(text, file=sys.stderr)
    fault_profile = Profile(options.faults)
    document = simulate(fault_profile, options.seed, options.steps, options.save, report, nodes=options.nodes)
    print_result(options, document, simulated_text(document))
    return ExitCode.DONE if document["ok"] else ExitCode.FAILED


def _add_options(parser: argparse.ArgumentParser) -> None:
    profiles = [profile.value for profile in Profile]
    add_value(parser, "--seed", "N", "same seed, same trace", type=as_count, default=1)
    add_value(parser, "--steps", "N", "events given to a node (%(default)s)", type=as_count, default=20_000)
    parser.add_argument("--faults", choices=profiles, default="chaos", help="what goes wrong (chaos)")
    parser.add_argument("--nodes", type=int, choices=range(2, 9), default=2, help="in each cluster (2)")
    add_file(parser, "--save", "write a failing schedule there")


COMMANDS = {"simulate": Command(_run_simulate, _add_options, uses_formats=True)}

"""`hbmgr drill SVC`: moves a service to another node and back, and tells how long it was away, each time.

A cluster that was never tried is not known to work. Where a service was last is known from the event journal.
"""

from __future__ import annotations

import argparse
import sys
import time
from datetime import datetime
from typing import Dict, List, Mapping, Sequence

from opensvc_hb.cli.hbmgr.add.node import node_of
from opensvc_hb.cli.hbmgr.asking import WrongInvocation, print_json, tell
from opensvc_hb.cli.hbmgr.history.events import have_written
from opensvc_hb.cli.hbmgr.history.origin import known_here
from opensvc_hb.cli.hbmgr.setup import node_steps, questions
from opensvc_hb.cli.hbmgr.text import duration_text
from opensvc_hb.core.config import Service
from opensvc_hb.core.history import Outage
from opensvc_hb.errors import ExitCode
from opensvc_hb.paths import Root, node_name

REASON = "hbmgr drill"
BACK_WITHIN_S = 30.0  # a drill moves the service back as soon as it is up
LAST = 3
NAMES_MAX = 5


def drill(options: argparse.Namespace, place: Root) -> ExitCode:
    """Ask for confirmation, then move a service to another node and back."""
    node_steps.must_be_root()
    name, own = options.service, node_name()
    nodes = [node_of(place, name)]
    if not options.yes:
        if not sys.stdin.isatty():
            raise WrongInvocation(f"drill: {name} is away for a moment, twice: --yes if that may be now")
        if not questions.is_wanted(
            f"{name} is away for a moment, twice. Move it from {nodes[0]}, and back, now?"
        ):
            return ExitCode.DONE
    began_s = time.time()
    for _ in range(2):
        ask = node_steps.here(place, own) if nodes[-1] == own else node_steps.there(nodes[-1])
        nodes.append(ask({"do": "service switch", "service": name, "reason": REASON})["node"])
    have_written(place)
    outages = drills(place, name)
    now = [outage for outage in outages if outage.begin.at_s >= began_s - 1]
    before = [outage for outage in outages if outage not in now]
    if options.format == "json":
        away = [round(outage.away_s(time.time()), 3) for outage in now]
        print_json({"ok": True, "nodes": nodes, "away_s": away})
    else:
        tell("\n".join([*map(_line, now), *_compared(before)]), sys.stdout)
    return ExitCode.DONE


def drills(place: Root, name: str) -> Sequence[Outage]:
    """Return the outages of a service that drills caused, the oldest first.

    Only the node that gave up the service records the reason, so an adjacent reverse move is included.
    """
    known = known_here(place.log / "hb.journal").get(name)
    outages = known.outages if known is not None else ()
    found = {at for at, one in enumerate(outages) if REASON in one.cause.why}
    for at, (there, back) in enumerate(zip(outages, outages[1:])):
        causes = (there.cause.why, back.cause.why)
        is_reverse = (there.source, there.target) == (back.target, back.source)
        is_next = there.end is not None and back.begin.at_s - there.end.at_s <= BACK_WITHIN_S
        if is_reverse and is_next and "" in causes and REASON in "".join(causes):
            found |= {at, at + 1}
    return [outages[at] for at in sorted(found)]


def last_moves(place: Root, services: Mapping[str, Service]) -> List[str]:
    """Tell when each service last moved to another node, and which never did; for `hbmgr check`."""
    movable = [name for name, service in services.items() if len(service.nodes) > 1]
    known = known_here(place.log / "hb.journal")
    moved: Dict[str, float] = {}
    for name in set(movable) & set(known):
        moves = [one.begin.at_s for one in known[name].outages if one.target not in ("", one.source)]
        moved.update({name: max(moves)} if moves else {})
    lines = []
    if moved:
        first = sorted(moved, key=lambda name: moved[name])[:NAMES_MAX]
        ages = [f"{name} {duration_text(max(0.0, time.time() - moved[name]))} ago" for name in first]
        lines.append(f"last moved to another node: {', '.join(ages)}; try it again: hbmgr drill SVC")
    never = sorted(set(movable) - set(moved))
    if never:
        more = [f"{len(never) - NAMES_MAX} more"] if len(never) > NAMES_MAX else []
        names = ", ".join([*never[:NAMES_MAX], *more])
        lines.append(f"never moved to another node: {names}; try it: hbmgr drill SVC")
    return lines


def _line(outage: Outage) -> str:
    return f"{outage.source} to {outage.target}: away for {duration_text(outage.away_s(time.time()))}"


def _compared(before: Sequence[Outage]) -> List[str]:
    """Return the earlier drills, for comparison."""
    if not before:
        return ["this was the first drill"]
    return ["before:"] + [
        f"  {datetime.fromtimestamp(outage.begin.at_s).astimezone():%Y-%m-%d %H:%M}  {_line(outage)}"
        for outage in before[-2 * LAST :]
    ]

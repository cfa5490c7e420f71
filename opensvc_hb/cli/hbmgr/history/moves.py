"""Reads a service's moves from the event journal, and which of its outages were drills."""

import itertools
import time
from collections.abc import Mapping, Sequence

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.edge import is_of_drill
from opensvc_hb.core.reporting.history import Outage
from opensvc_hb.daemon.journal.histories import local_histories
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import duration_text

BACK_WITHIN_S = 30.0  # a move back within this time counts as part of the same drill
NAMES_SHOWN = 5


def drill_outages(root: Root, name: str) -> Sequence[Outage]:
    """Return the outages of a service that drills caused, the oldest first.

    The reason may be in a journal that has not arrived, so an adjacent reverse move is included.
    """
    history = local_histories(root.log / "hb.journal", names=[name]).get(name)
    outages = history.outages if history is not None else ()
    drill_indexes = {index for index, outage in enumerate(outages) if is_of_drill(outage.cause.why)}
    for index, (move_out, move_back) in enumerate(itertools.pairwise(outages)):
        is_planned = all(move.cause.is_planned or not move.cause.why for move in (move_out, move_back))
        is_way_back = (move_out.source, move_out.target) == (move_back.target, move_back.source)
        follows_soon = move_out.end is not None and move_back.begin.at_s - move_out.end.at_s <= BACK_WITHIN_S
        has_reason = is_of_drill(move_out.cause.why) or is_of_drill(move_back.cause.why)
        if is_way_back and follows_soon and is_planned and has_reason:
            drill_indexes |= {index, index + 1}
    return [outages[index] for index in sorted(drill_indexes)]


def last_moves(root: Root, services: Mapping[str, Service]) -> list[str]:
    """Tell when each service last moved to another node, and which never did; for `hbmgr check`."""
    movable_names = [name for name, service in services.items() if len(service.nodes) > 1]
    histories = local_histories(root.log / "hb.journal")
    last_move_s: dict[str, float] = {}
    for name in set(movable_names) & set(histories):
        moves = [outage for outage in histories[name].outages if outage.target not in ("", outage.source)]
        if moves:
            last_move_s[name] = max(move.begin.at_s for move in moves)
    lines = []
    if last_move_s:
        oldest = sorted(last_move_s, key=lambda name: last_move_s[name])[:NAMES_SHOWN]
        ages = [f"{name} {duration_text(max(0.0, time.time() - last_move_s[name]))} ago" for name in oldest]
        lines.append(f"last moved to another node: {', '.join(ages)}; try it again: hbmgr drill SVC")
    never_moved = sorted(set(movable_names) - set(last_move_s))
    if never_moved:
        overflow_note = [f"{len(never_moved) - NAMES_SHOWN} more"] if len(never_moved) > NAMES_SHOWN else []
        names = ", ".join([*never_moved[:NAMES_SHOWN], *overflow_note])
        lines.append(f"never moved to another node: {names}; try it: hbmgr drill SVC")
    return lines

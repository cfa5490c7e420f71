"""Is our daemon part of an ordering cycle of systemd units at boot?

systemd then drops one unit of the cycle, perhaps the daemon, and says so only in its journal. Lines that
somebody has added to other units can cause a cycle. Runs in: the process of a command.
"""

from __future__ import annotations

from typing import Dict, List, Tuple

from opensvc_hb.linux.systemd_unit import ORDER_LIMIT_S, OUR_UNIT, Run, units_in


def circle(run: Run) -> str:
    """Describe an ordering cycle that includes our daemon, "" if there is none; raises HbError."""
    ended = run(["systemctl", "show", "--all", "--property=Id,After", "--", "*"], ORDER_LIMIT_S)
    orders = {name: unit.get("After", "").split() for name, unit in units_in(ended.stdout).items()}
    names = _circle_of(OUR_UNIT, orders)
    if not names:
        return ""
    pairs = ", ".join(f"{one} starts after {other}" for one, other in zip(names, (*names[1:], names[0])))
    what = "systemd leaves out one of these units at a boot, perhaps the daemon"
    return f"{what}: {pairs}: systemctl edit {names[-1]}"


def _circle_of(unit: str, orders: Dict[str, List[str]]) -> Tuple[str, ...]:
    ways: List[Tuple[str, ...]] = [(unit,)]
    known = {unit}
    for way in ways:  # the list grows during the loop
        for other in orders.get(way[-1], ()):
            if other == unit:
                return way
            if other not in known:
                known.add(other)
                ways.append((*way, other))
    return ()

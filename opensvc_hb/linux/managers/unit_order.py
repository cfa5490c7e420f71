"""Detects an ordering cycle of systemd units at boot that includes our daemon.

systemd then drops one unit of the cycle, perhaps the daemon, and says so only in its journal. Lines that
somebody has added to other units can cause a cycle. Runs in: the process of a command.
"""

from __future__ import annotations

from opensvc_hb.linux.managers.systemd_unit import ORDER_LIMIT_S, OUR_UNIT, Run, parse_units


def ordering_cycle(run_tool: Run) -> str:
    """Describe an ordering cycle that includes our daemon, "" if there is none; raises HbError."""
    result = run_tool(["systemctl", "show", "--all", "--property=Id,After", "--", "*"], ORDER_LIMIT_S)
    after_by_unit = {name: unit.get("After", "").split() for name, unit in parse_units(result.stdout).items()}
    cycle = _find_cycle(OUR_UNIT, after_by_unit)
    if not cycle:
        return ""
    order_text = ", ".join(f"{one} starts after {prior}" for one, prior in zip(cycle, (*cycle[1:], cycle[0])))
    problem_text = "systemd leaves out one of these units at a boot, perhaps the daemon"
    return f"{problem_text}: {order_text}: systemctl edit {cycle[-1]}"


def _find_cycle(unit: str, after_by_unit: dict[str, list[str]]) -> tuple[str, ...]:
    unit_chains: list[tuple[str, ...]] = [(unit,)]
    seen_units = {unit}
    for path in unit_chains:  # the list grows during the loop
        for earlier_unit in after_by_unit.get(path[-1], ()):
            if earlier_unit == unit:
                return path
            if earlier_unit not in seen_units:
                seen_units.add(earlier_unit)
                unit_chains.append((*path, earlier_unit))
    return ()

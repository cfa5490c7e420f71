"""Turns the sentences of older releases and of sites' drivers into values.

This is the only module that reads a finding's words. The phrases here are those that were released, so they
never follow a change of `texts.py`. Pure.
"""

from __future__ import annotations

from typing import Any, Mapping, Optional

from opensvc_hb.node.finding.record import Fix


def fix_of_line(line: str, node: str = "") -> Optional[Fix]:
    """Return the fix of a finished command line; None for an empty one."""
    return Fix(node=node, quoted=line) if line else None


def cause_in_old_status(fields: Mapping[str, Any]) -> str:
    """Return the cause of a finding of a daemon up to 0.4.0, whose text ends with the command."""
    return str(fields["text"]).removesuffix(fields.get("command", "")).rstrip()

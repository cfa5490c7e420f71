"""`hbmgr guard test`: would everything that must prove a silent node dead answer, if it were asked now?

Tests the guards in the order of a takeover, without changing anything: see `guards`. The daemon is asked what
it has written and heard. If no daemon runs, the test fails, but the guards are still tested.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import sys
import textwrap
import time
from typing import Any, Dict, Iterator, List, Tuple

from opensvc_hb.agent.progress import ERASE, columns_of, terminal_of, write_at_once
from opensvc_hb.cli.hbmgr.asking import WIDTH, named, print_json, tell, width_of
from opensvc_hb.cli.hbmgr.check.guards import GuardLook, GuardStep, GuardVerdict, guards_of, read_surroundings
from opensvc_hb.errors import ExitCode
from opensvc_hb.paths import Root, node_name
from opensvc_hb.printable import visible

INDENT = 16
_KEPT = "\N{NO-BREAK SPACE}"
_TYPED = re.compile(r"(hbmgr|lsblk|systemctl|tail) [^,]*$")  # a command, which stays on one line

# A guard, the result of its test, and how many seconds that took.
Tried = Tuple[GuardStep, GuardLook, float]


def run(options: argparse.Namespace, place: Root) -> ExitCode:
    wanted = None if options.services is None else named(options)
    around = read_surroundings(place, node_name(), wanted)
    is_json = options.format == "json"
    if not is_json and around.heading:
        tell(around.heading, sys.stdout)
    tried: List[Tried] = []
    for guard in guards_of(around):
        with _waiting_shown(guard, not is_json):
            began_at = time.monotonic()
            look = guard.look()
            took_s = time.monotonic() - began_at if look.took_s is None else look.took_s
            tried.append((guard, look, took_s))
        if not is_json:  # a device may take a minute, so print each result at once
            print(visible("\n".join(lines_of(*tried[-1], width_of(sys.stdout)))), flush=True)
    is_well = around.is_guarded and all(look.verdict is not GuardVerdict.FAILS for _, look, _ in tried)
    if is_json:
        document = {"ok": is_well, "node": around.node, "text": around.heading}
        print_json({**document, "guards": [as_json(*one) for one in tried]})
    return ExitCode.DONE if is_well else ExitCode.FAILED


@contextlib.contextmanager
def _waiting_shown(guard: GuardStep, is_shown: bool) -> Iterator[None]:
    """Show on a terminal which guard is being tested."""
    if not is_shown or not guard.limit_s or not terminal_of(sys.stdout, os.environ):
        yield
        return
    write, columns = write_at_once(sys.stdout.fileno()), columns_of(sys.stdout.fileno())
    text = visible(f"asking {guard.name}, {guard.limit_s:g} s at most")
    write(text[: max(columns() - 1, 0)])
    try:
        yield
    finally:
        write(ERASE)


def lines_of(guard: GuardStep, look: GuardLook, took_s: float, width: int = WIDTH) -> List[str]:
    """Return the output for one guard: its result, then the remedies, with commands left unbroken."""
    text = f"{guard.name}: {look.said}"
    if guard.limit_s:
        took = f"(took {_seconds(took_s)} s, limit {guard.limit_s:g} s)"
        text = f"{text} {took.replace(' ', _KEPT)}"
    lines = _folded(f"{look.verdict.value:<{INDENT}}", text, width)
    for todo in look.todo:
        is_typed = _TYPED.match(todo)
        lines += _folded(f"{'':<{INDENT - 4}}--> ", todo.replace(" ", _KEPT) if is_typed else todo, width)
    return [line.replace(_KEPT, " ") for line in lines]


def _folded(head: str, text: str, width: int) -> List[str]:
    """Return a text indented below its head, without breaking the names of disks."""
    return textwrap.wrap(
        text,
        width,
        initial_indent=head,
        subsequent_indent=" " * INDENT,
        break_on_hyphens=False,
        break_long_words=False,
    )


def _seconds(seconds: float) -> str:
    return f"{seconds:.2f}" if seconds < 1 else f"{seconds:.1f}"


def as_json(guard: GuardStep, look: GuardLook, took_s: float) -> Dict[str, Any]:
    return {
        "guard": guard.kind,
        "name": guard.name,
        "verdict": look.verdict.value,
        "text": look.said,
        "next": list(look.todo),
        "took_s": round(took_s, 3) if guard.limit_s else None,
        "limit_s": guard.limit_s or None,
    }

"""Are two resources in one section?

If a section is copied without renaming it, or the header between two sections is commented out, a resource is
silently lost. A single repeated keyword is only an override: its last value applies. Pure. Called by
`building`.
"""

from __future__ import annotations

from typing import AbstractSet, Tuple

from opensvc_hb.ini import Configuration


def merged(file: Configuration, section: str, required: AbstractSet[str]) -> Tuple[int, str]:
    """Return the line where two resources seem to share one section, and the error; or (0, "")."""
    twice = {one.key.partition("@")[0]: one for one in file.repeated_in.get(section, ())}
    telling = sorted(name for name, one in twice.items() if name in required and one.differs)
    is_whole = any(one.is_apart for one in twice.values()) and required <= set(twice)
    if not telling or (len(twice) < 2 and not is_whole):
        return 0, ""
    second = twice[telling[0]]
    return second.line, (
        f"says another {' and '.join(telling)} than line {second.first_line}: these are two resources, "
        "and each needs a section of its own"
    )

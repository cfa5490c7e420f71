"""Detects two resources in one section.

If a section is copied without renaming it, or the header between two sections is commented out, a resource is
silently lost. A single repeated keyword is only an override: its last value applies. Pure. Called by
`service/builder`.
"""

from __future__ import annotations

from typing import AbstractSet

from opensvc_hb.parsing.ini import Configuration


def find_merged_resources(file: Configuration, section: str, needed: AbstractSet[str]) -> tuple[int, str]:
    """Return the line where two resources seem to share one section, and the error; or (0, "")."""
    duplicate_keys = {repeat.key.partition("@")[0]: repeat for repeat in file.repeated_in.get(section, ())}
    diff_keys = sorted(name for name, repeat in duplicate_keys.items() if name in needed and repeat.differs)
    spans_headers = any(repeat.across_headers for repeat in duplicate_keys.values())
    is_full_copy = spans_headers and needed <= set(duplicate_keys)
    if not diff_keys or (len(duplicate_keys) < 2 and not is_full_copy):
        return 0, ""
    duplicate = duplicate_keys[diff_keys[0]]
    return duplicate.line, (
        f"says another {' and '.join(diff_keys)} than line {duplicate.first_line}: these are two resources, "
        "and each needs a section of its own"
    )

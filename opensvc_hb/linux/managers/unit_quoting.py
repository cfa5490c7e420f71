"""How is a path written into a unit file, so that systemd reads the same path? Pure."""

from __future__ import annotations


def quoted_word(word: str) -> str:
    """Return one word of a setting that systemd splits into words, such as `RequiresMountsFor=`."""
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return f'"{escaped}"'


def condition_path(path: str) -> str:
    """Return the value of a condition such as `ConditionPathExists=`, which knows no quotes."""
    escaped = path.replace("%", "%%")
    # At the end of a line, systemd drops a blank, and takes a backslash for a continuation.
    return f"{escaped}/" if path.endswith(("\\", " ", "\t")) else escaped

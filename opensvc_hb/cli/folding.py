"""How is a table read that is wider than the screen? In parts, one below the other, each with the names.

Pure. A pipe gets the table as it is.
"""

from __future__ import annotations


def folded(table: str, columns: int) -> str:
    """Split a table that is wider than the screen into several parts, between its columns."""
    # `table`: headers, a line of dashes that marks the columns, and rows that begin with a name.
    lines = table.splitlines()
    if max(map(len, lines), default=0) <= columns:
        return table
    ruler = next((line for line in lines if line.strip() and not set(line) - {"-", " "}), "")
    starts = [i for i, char in enumerate(ruler) if char == "-" and (i == 0 or ruler[i - 1] == " ")]
    if len(starts) < 3:
        return table
    name_col = slice(starts[0], starts[1])
    parts: list[tuple[int, int]] = []
    begin = starts[1]
    for start, end in zip(starts[1:], [*starts[2:], max(map(len, lines))]):
        if start > begin and starts[1] + end - begin > columns:
            parts.append((begin, start))
            begin = start
    parts.append((begin, max(map(len, lines))))
    folds = [
        "\n".join((line[name_col].ljust(starts[1]) + line[b:e]).rstrip() for line in lines) for b, e in parts
    ]
    return "\n\n".join(folds) + "\n"

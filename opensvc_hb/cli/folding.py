"""How is a table read that is wider than the screen? In parts, one below the other, each with the names.

Pure. A pipe gets the table as it is.
"""

from __future__ import annotations


def folded(table_text: str, columns: int) -> str:
    """Split a table that is wider than the screen into several parts, between its columns."""
    # `table_text`: headers, a line of dashes that marks the columns, and rows that begin with a name.
    lines = table_text.splitlines()
    if max(map(len, lines), default=0) <= columns:
        return table_text
    dash_line = next((line for line in lines if line.strip() and not set(line) - {"-", " "}), "")
    offsets = [i for i, char in enumerate(dash_line) if char == "-" and (i == 0 or dash_line[i - 1] == " ")]
    if len(offsets) < 3:
        return table_text
    name_col = slice(offsets[0], offsets[1])
    spans: list[tuple[int, int]] = []
    fold_start = offsets[1]
    for column_start, column_end in zip(offsets[1:], [*offsets[2:], max(map(len, lines))]):
        if column_start > fold_start and offsets[1] + column_end - fold_start > columns:
            spans.append((fold_start, column_start))
            fold_start = column_start
    spans.append((fold_start, max(map(len, lines))))
    table_blocks = [
        "\n".join((line[name_col].ljust(offsets[1]) + line[b:e]).rstrip() for line in lines) for b, e in spans
    ]
    return "\n\n".join(table_blocks) + "\n"

"""The pages that earlier releases had, and that now only link to their subject.

    python3 packaging/moved_pages.py FOLDER

The deb, the rpm, the wheel and the site each generate them, so that no released address is lost.
"""

import re
import sys
from pathlib import Path


def anchor(heading):
    """Return a heading's anchor. Unlike MkDocs, a repository's browser keeps repeated hyphens."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def moved_page(entry):
    """Return the name and the text of a page. It keeps its headings, because links may name them."""
    first_line, *headings = entry.splitlines()
    name, address = first_line.split(" -> ")
    chapter = address.partition("#")[0]
    text = f"# This page has moved\n\nSee [{address}]({address}).\n"
    for line in headings:
        heading, _, target = line.strip().partition(" -> ")
        target = target or f"{chapter}#{anchor(heading)}"
        text += f"\n## {heading}\n\nSee [{target}]({target}).\n"
    return name, text


def read_pages():
    """Return the text of each moved page by its name."""
    listing = Path(__file__).with_name("moved-pages.txt").read_text(encoding="utf-8")
    _comment, *entries = listing.split("\n\n")
    return dict(map(moved_page, entries))


MOVED_PAGES = read_pages()


def write_pages(folder):
    """Write the pages into a folder; return their paths."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in MOVED_PAGES.items():
        (folder / name).write_text(text, encoding="utf-8")
    return [str(folder / name) for name in MOVED_PAGES]


if __name__ == "__main__":
    write_pages(Path(sys.argv[1]))

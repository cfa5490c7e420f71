"""The commands of docs/stock-applications.md, as the tests type them."""

from __future__ import annotations

import re
from typing import NamedTuple

from tests import released


class Recipe(NamedTuple):
    """The commands of one section of the manual, each with its prompt."""

    preparation: list[str]
    add: str
    address: str
    later_blocks: list[list[str]]


def read_recipes() -> dict[str, Recipe]:
    """Return the recipes by the names of their services."""
    recipes = {}
    for section in (released.TOP / "docs/stock-applications.md").read_text().split("\n## ")[1:]:
        first, *later = (block.splitlines() for block in re.findall(r"(?m)(?:^    .*\n)+", section))
        name, address = re.search(r"hbmgr add (\S+) .*--ip (\S+)", first[-1]).groups()
        recipes[name] = Recipe(first[:-1], first[-1], address, later)
    return recipes

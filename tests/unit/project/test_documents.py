"""The documents agree with each other, with the site's navigation and with hbmgr's parser."""

from __future__ import annotations

import argparse
import re
import sys
from pathlib import Path

from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.history.events import SHOWN_COUNT

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from documented import TOP, sections

ALL_PAGES = [*TOP.glob("*.md"), *TOP.glob("docs/*.md")]


def test_every_link_to_a_heading_points_to_existing_heading():
    """A heading that is renamed or moved takes its links along."""
    anchors = {page: sections(page).keys() for page in ALL_PAGES}
    wrong = [
        f"{page.name}: {target}#{anchor}"
        for page in ALL_PAGES
        for target, anchor in re.findall(r"\]\(([^)#:]*)#([^)]+)\)", page.read_text(encoding="utf-8"))
        if anchor not in anchors.get((page.parent / target).resolve() if target else page, ())
    ]
    assert wrong == []


def test_every_guide_mentioned_in_message_or_manual_page_exists():
    """These references are plain text, so no check of links sees them."""
    files = [*TOP.glob("docs/man/*"), *TOP.glob("opensvc_hb/**/*.py"), *TOP.glob("drivers/**/*.py")]
    wrong = [
        f"{path.name}: {guide}"
        for path in files
        for guide in re.findall(r"docs/[\w-]+\.md", path.read_text(encoding="utf-8").replace("\\-", "-"))
        if not (TOP / guide).exists()
    ]
    assert wrong == []


def test_the_navigation_of_the_site_lists_each_page_once():
    """`make site` fails otherwise, and `make test` does not run it."""
    listed = re.findall(r"[ /]([\w-]+\.md)$", (TOP / "mkdocs.yml").read_text(encoding="utf-8"), re.M)
    assert sorted([*listed, "README.md"]) == sorted(page.name for page in ALL_PAGES)


def parser_defaults():
    """Return the default of each option that has one, by command and option."""
    (commands,) = [each for each in make_parser()._actions if isinstance(each, argparse._SubParsersAction)]
    found = {("events", "--last"): str(SHOWN_COUNT)}  # the command applies it, because --since lifts it
    for command, parser in commands.choices.items():
        for action in parser._actions:
            if action.default and action.default != argparse.SUPPRESS and action.dest != "format":
                default = f"{action.default:g}" if isinstance(action.default, float) else str(action.default)
                found[command, action.option_strings[0]] = default
    return found


def manual_defaults():
    """Return the defaults that hbmgr(1) states, as "--option ... (default VALUE)" in a command's entry."""
    page = (TOP / "docs/man/hbmgr.1").read_text(encoding="utf-8")
    page = re.sub(r'\\f[BIR]|"', "", page).replace("\\-", "-")
    page = re.sub(r"^\.RS$.*?^\.RE$", lambda inner: inner[0].replace(".TP\n", ""), page, flags=re.M | re.S)
    return {
        (entry.split()[1], option): default
        for entry in page.split("\n.TP\n")[1:]
        for option, default in re.findall(r"(--[\w-]+)(?:(?!--).)*?\(default ([^)]+)\)", entry, re.S)
    }


def test_defaults_in_manual_page_match_those_of_argument_parser():
    """hbmgr(1) states each default, and no other value."""
    assert manual_defaults() == parser_defaults()

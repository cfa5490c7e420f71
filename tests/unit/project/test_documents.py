"""The documents agree with each other, with the site's navigation and with hbmgr's parser."""

import argparse
import re
import runpy
from pathlib import Path

from opensvc_hb.admin.cluster.files import TIMEOUT_S
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.history.events import SHOWN_COUNT
from opensvc_hb.core.model.guardian_schedule import END_SHARE, KILL_SHARE, RESET_SHARE
from tests import released
from tests.documented import PAGES, TOP, sections

ALL_PAGES = [*TOP.glob("*.md"), *TOP.glob("docs/**/*.md")]


def test_every_link_to_a_heading_points_to_existing_heading():
    anchors = {page: sections(page).keys() for page in ALL_PAGES}
    wrong = [
        f"{page.name}: {target}#{anchor}"
        for page in ALL_PAGES
        for target, anchor in re.findall(r"\]\(([^)#:]*)#([^)]+)\)", page.read_text(encoding="utf-8"))
        if anchor not in anchors.get((page.parent / target).resolve() if target else page, ())
    ]
    assert wrong == []


def guides_named_in(source):
    """Return the guides that the messages, shipped files and manual pages of a source tree name."""
    guides = set()
    for pattern in ("docs/man/*", "opensvc_hb/**/*.py", "drivers/**/*.py", "conf.d/**/*"):
        for path in filter(Path.is_file, source.glob(pattern)):
            text = path.read_text(encoding="utf-8", errors="replace").replace("\\-", "-")
            guides.update(re.findall(r"docs/[\w/-]+\.md", text))
    assert guides
    return guides


def test_every_guide_mentioned_in_message_or_manual_page_exists():
    """These references are plain text, so no check of links sees them."""
    assert [guide for guide in guides_named_in(TOP) if not (TOP / guide).exists()] == []


def test_every_guide_that_the_last_release_names_still_exists(source_of):
    """Its name stays in logs, and on nodes that are not upgraded yet. Only top pages were mere signposts."""
    guides = [guide for guide in guides_named_in(source_of(released.LAST)) if guide.count("/") > 1]
    assert [guide for guide in guides if not (TOP / guide).exists()] == []


def test_no_two_headings_of_a_chapter_have_one_address():
    for page in PAGES:
        assert len(re.findall(r"(?m)^#+ ", page.read_text(encoding="utf-8"))) == len(sections(page)), page


def test_wheel_gets_each_folder_of_the_manual():
    """setup.cfg has no pattern for a whole tree."""
    listed = re.findall(r"(?m)/docs/(\S+) = docs/\1/\*$", (TOP / "setup.cfg").read_text(encoding="utf-8"))
    assert {*listed, "man"} == {path.name for path in (TOP / "docs").iterdir() if path.is_dir()}


def test_the_navigation_of_the_site_lists_each_page_once():
    """`make site` fails otherwise, and `make test` does not run it."""
    listed = re.findall(r"[ /]([\w.-]+\.md)$", (TOP / "mkdocs.yml").read_text(encoding="utf-8"), re.M)
    pages = [page.name for page in ALL_PAGES if page.name != "README.md"]
    manual_pages = [f"{page.name}.md" for page in TOP.glob("docs/man/*")]
    assert sorted(listed) == sorted(pages + manual_pages)


def linked_names(page):
    targets = re.findall(r"\]\(([^)#:]+)", page.read_text(encoding="utf-8"))
    return {Path(target).name for target in targets}


def test_first_page_links_to_each_page():
    """A reader on a node has no navigation bar."""
    pages = {page.name for page in TOP.glob("docs/**/*.md")}
    assert pages - linked_names(TOP / "docs/index.md") == {"index.md"}


def test_page_of_limits_follows_the_code():
    """A changed limit changes the manual."""
    page = runpy.run_path(str(TOP / "packaging/write-limits"))["PAGE"]
    assert (TOP / "docs/5-reference/limits.md").read_text(encoding="utf-8") == page, "run: make docs"


def test_time_line_shows_the_deadlines_of_the_default_timeout():
    shown = re.findall(r">([\d.]+) s<", (TOP / "docs/images/takeover.svg").read_text(encoding="utf-8"))
    assert shown == [f"{share * TIMEOUT_S:g}" for share in (0, END_SHARE, KILL_SHARE, RESET_SHARE, 1)]


def test_only_pages_about_upgrades_and_measurements_name_a_release():
    release = re.compile(r"(?<![\d.])0\.\d+\.0(?!\.\d)")
    naming = {page.name for page in PAGES if release.search(page.read_text(encoding="utf-8"))}
    assert naming <= {"upgrade.md", "performance.md"}


def parser_defaults():
    """Return the default of each option that has one, by command and option."""
    (commands,) = [each for each in make_parser()._actions if isinstance(each, argparse._SubParsersAction)]
    found = {("events", "--last"): str(SHOWN_COUNT)}  # the command applies it, because --since lifts it
    found["setup", "--timeout"] = f"{TIMEOUT_S:g}"  # the same, because --watchdog may raise it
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
    assert manual_defaults() == parser_defaults()

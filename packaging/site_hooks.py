"""Let MkDocs build the documents as they are written for a repository's browser (CommonMark).

mkdocs.yml names this file, and MkDocs calls the functions whose names begin with `on_`.
"""

import re
import subprocess
from pathlib import Path

from markdown_it import MarkdownIt
from mkdocs.structure.files import File

TOP = Path(__file__).resolve().parent.parent
LIST_INDENT = 4  # the columns that MkDocs demands for each level of a list


def on_config(config):
    """Give the headings the anchors that the links use."""
    config.mdx_configs.setdefault("toc", {})["slugify"] = anchor


def anchor(heading, _separator):
    """Return a heading's anchor. Unlike MkDocs, a repository's browser keeps repeated hyphens."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def on_files(files, config):
    """Add the top folder's pages, the manual pages and the style; index.md is the README."""
    for path in [*TOP.glob("*.md"), TOP / "LICENSE"]:
        if path.name == "README.md":
            continue
        text = path.read_text(encoding="utf-8").replace("](docs/", "](").replace("](README.md", "](index.md")
        files.append(File.generated(config, path.name, content=text))
    for path in (TOP / "docs/man").iterdir():
        files.append(File.generated(config, f"{path.name}.md", content=manual_page(path)))
    files.append(File.generated(config, "site.css", abs_src_path=str(TOP / "packaging/site.css")))


def manual_page(path):
    """Return a manual page as HTML, with headings in Markdown, so that the navigation and search see them."""
    html = subprocess.check_output(["mandoc", "-Thtml", "-Ofragment", path], encoding="utf-8")
    html = html.partition('<div class="manual-text">')[2].rpartition("</div>")[0]
    html = re.sub(r"</?section[^>]*>", "", html)
    html = re.sub(r"<h(\d)[^>]*><a[^>]*>(.*?)</a></h\d>", markdown_heading, html, flags=re.DOTALL)
    html = re.sub(r"docs/([\w/-]+)\.md", r'<a href="\1.html">\g<0></a>', html)
    return f"# {path.stem}({path.suffix[1:]})\n{html}"


def markdown_heading(match):
    """Return a heading of mandoc, one level below the page's title."""
    marks = "#" * (int(match[1]) + 1)
    return f"\n\n{marks} {' '.join(match[2].split())}\n\n"


def on_page_markdown(markdown, **_):
    """Adapt a page to the site, whose root also has the top folder's pages and the manual pages."""
    markdown = re.sub(r"\.\./([A-Z]+\.md)", r"\1", markdown)
    markdown = re.sub(r"\]\((\.\./)?man/([\w.]+)\)", r"](\1\2.md)", markdown)
    markdown = re.sub(r"\[([^\]]+)\]\(tests/[^)]+\)", r"`\1`", markdown)  # the site has no source files
    return indent_lists(markdown)


def indent_lists(markdown):
    """Indent and separate the items of lists as MkDocs demands, or their content would fall out of them."""
    written = markdown.split("\n")
    lines = list(written)
    has_paragraphs = False  # whether the current outermost list contains an empty line
    for token in MarkdownIt().parse(markdown):
        if token.type.endswith("_list_open") and token.level == 0:
            has_paragraphs = "\n\n" in "\n".join(written[slice(*token.map)]).strip()
        if token.type == "list_item_open":
            first, end = token.map
            marker = re.match(r" *(\S+ +)", written[first])[1]
            for number in range(first + 1, end):
                lines[number] = " " * (LIST_INDENT - len(marker)) + lines[number]
            if has_paragraphs:
                lines[first] = "\n" + lines[first]
    return "\n".join(lines)

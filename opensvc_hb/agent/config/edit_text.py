"""How is one keyword of a service's file changed, and every other byte left as it is?

A file belongs to the person who wrote it: comments, order, blank lines and the way of writing `key = value`
stay. So the text is edited at the line that holds, and read back: a result that says anything else than what
was asked for is refused. Pure. Called by `service/change`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import takewhile
from typing import Container, Mapping, Sequence

from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.errors import HbError
from opensvc_hb.parsing.ini import Configuration, LineKind, classify_lines, parse, section_name

_ASSIGNMENT = re.compile(r"(?P<key>\s*[^=:]*?)(?P<sign>\s*[=:][ \t]*)")
_INDENT = "    "

Values = dict[tuple[str, str], str]  # a file's values, by section and key


class MissingSectionError(HbError):
    """A section was named that the file does not have."""

    def __init__(self, section: str) -> None:
        super().__init__(f"section '{section}' not found")


class MissingKeyError(HbError):
    """A keyword was named that the section does not have."""

    def __init__(self, section: str, key: str) -> None:
        super().__init__(f"option '{key}' not found in section '{section}'")


class UnwritableError(HbError):
    """A key, value or section name cannot be written in the file's syntax."""


@dataclass(frozen=True)
class _Line:
    """One line of a file with its end, and the key whose value it begins or continues."""

    text: str
    section: str
    key: str = ""
    is_key: bool = False
    is_header: bool = False

    @property
    def is_content(self) -> bool:
        return self.is_header or bool(self.key)


def set_value(text: str, section: str, key: str, value: str, may_add_section: bool = False) -> str:
    """Return the text with one keyword set; `key` includes its scope, as in `dev@n2`.

    If the key is repeated, the last line is changed, since it takes effect. Raises an HbError on failure.
    """
    lines = _lines(text)
    section, key = section_name(section), key.strip().lower()
    newline = "\r\n" if "\r\n" in text else "\n"
    value_text = _value_lines(value, newline)
    indexes = [index for index, line in enumerate(lines) if (line.section, line.key) == (section, key)]
    starts = [index for index in indexes if lines[index].is_key]
    if starts:
        match = _ASSIGNMENT.match(lines[starts[-1]].text)
        assert match is not None, "a line that begins a value has a sign"
        sign = match.group("sign")
        sign = sign if sign.endswith((" ", "\t")) or not sign.startswith((" ", "\t")) else f"{sign} "
        texts: list[str] = []
        for index, line in enumerate(lines):
            if index == starts[-1]:
                texts.append(match.group("key") + sign + value_text)
            elif index < starts[-1] or index not in indexes:
                texts.append(line.text)
        return _verified(text, "".join(texts), {(section, key): value})
    section_lines = [index for index, line in enumerate(lines) if line.section == section and line.is_content]
    if not section_lines and not may_add_section:
        raise MissingSectionError(section)
    texts = [line.text for line in lines]
    index = section_lines[-1] + 1 if section_lines else len(texts)
    if texts and index == len(texts) and not texts[-1].endswith("\n"):
        texts[-1] += newline
    gap = newline if texts and texts[-1].strip() else ""
    header = "" if section_lines else f"{gap}[{section}]{newline}"
    texts.insert(index, f"{header}{key} = {value_text}")
    return _verified(text, "".join(texts), {(section, key): value})


def unset(text: str, section: str, key: str) -> str:
    """Return the text without a keyword; raises MissingSectionError, MissingKeyError, ConfigurationErrors."""
    section, key = section_name(section), key.strip().lower()
    lines = _lines(text)
    if not any(line.section == section for line in lines):
        raise MissingSectionError(section)
    kept = [line.text for line in lines if (line.section, line.key) != (section, key)]
    if len(kept) == len(lines):
        raise MissingKeyError(section, key)
    return _verified(text, "".join(kept), {}, {(section, key)})


def delete_sections(text: str, sections: Sequence[str]) -> str:
    """Return the text without these sections; comments above a header are left."""
    lines = _lines(text)
    for section in sections:
        if not any(line.section == section for line in lines):
            raise MissingSectionError(section)
    kept: list[str] = []
    deletes = False  # True from a deleted section's header to its last keyword
    for i, line in enumerate(lines):
        if line.section not in sections:
            kept.append(line.text)
            continue
        if line.is_content:
            deletes = True
        elif deletes and not any(each.is_content for each in takewhile(lambda x: not x.is_header, lines[i:])):
            deletes = False
            if not line.text.strip() and (not kept or not kept[-1].strip()):
                continue  # the blank line after the section: there is one already
        if not deletes:
            kept.append(line.text)
    if [line.section for line in lines if line.is_content][-1] in sections:
        while kept and not kept[-1].strip():
            kept.pop()  # the blank line before the deleted last section
    removed = {address for address in _values(parse(text, "", KEYS)) if address[0] in sections}
    return _verified(text, "".join(kept), {}, removed)


def _lines(text: str) -> list[_Line]:
    pieces = re.findall(r"[^\n]*\n|[^\n]+", text)
    return [
        _Line(raw, line.section, line.key, line.kind is LineKind.KEY, line.kind is LineKind.HEADER)
        for raw, line in zip(pieces, classify_lines(text, KEYS))
    ]


def _value_lines(value: str, newline: str) -> str:
    """Format a value as it follows `=`, with its continuation lines indented."""
    first, *others = [part.strip() for part in value.split("\n")]
    return "".join([first, newline, *(f"{_INDENT}{other}{newline}" for other in others)])


def _values(file: Configuration) -> Values:
    sections = file.sections
    return {(name, key): entry.value for name in sections for key, entry in sections[name].items()}


def _verified(
    before: str, after: str, changed: Mapping[tuple[str, str], str], gone: Container[tuple[str, str]] = ()
) -> str:
    """Return the new text; raises UnwritableError if it does not contain the requested change."""
    expected = {addr: value for addr, value in _values(parse(before, "", KEYS)).items() if addr not in gone}
    stripped = {addr: "\n".join(part.strip() for part in v.split("\n")) for addr, v in changed.items()}
    expected.update(stripped)
    try:
        actual = _values(parse(after, "", KEYS))
    except HbError:
        actual = {}
    if actual != expected:
        section, key = next(iter(changed), ("", ""))
        subject = f"'[{section}] {key} = {changed[section, key]}'" if changed else "the rest"
        raise UnwritableError(f"{subject} cannot be written into a service's file")
    return after

"""How is one keyword of a service's file changed, and every other byte left as it is?

A file belongs to the person who wrote it: comments, order, blank lines and the way of writing `key = value`
stay. So the text is edited at the line that holds, and read back: a result that says anything else than what
was asked for is refused. Pure. Called by `service_file/change`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import takewhile
from typing import Container, Dict, List, Mapping, Sequence, Tuple

from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.errors import HbError
from opensvc_hb.ini import Configuration, Role, lines_of, parse, section_name

_ASSIGNMENT = re.compile(r"(?P<key>\s*[^=:]*?)(?P<sign>\s*[=:][ \t]*)")
_INDENT = "    "

Values = Dict[Tuple[str, str], str]  # a file's values, by section and key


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
    begins: bool = False
    heads: bool = False

    @property
    def counts(self) -> bool:
        return self.heads or bool(self.key)


def set_value(text: str, section: str, key: str, value: str, may_add_section: bool = False) -> str:
    """Return the text with one keyword set; `key` includes its scope, as in `dev@n2`.

    If the key is repeated, the last line is changed, since it takes effect. Raises an HbError on failure.
    """
    lines = _lines(text)
    section, key = section_name(section), key.strip().lower()
    end = "\r\n" if "\r\n" in text else "\n"
    new = _value_lines(value, end)
    places = [at for at, line in enumerate(lines) if (line.section, line.key) == (section, key)]
    begins = [at for at in places if lines[at].begins]
    if begins:
        found = _ASSIGNMENT.match(lines[begins[-1]].text)
        assert found is not None, "a line that begins a value has a sign"
        sign = found.group("sign")
        sign = sign if sign.endswith((" ", "\t")) or not sign.startswith((" ", "\t")) else f"{sign} "
        texts: List[str] = []
        for at, line in enumerate(lines):
            if at == begins[-1]:
                texts.append(found.group("key") + sign + new)
            elif at < begins[-1] or at not in places:
                texts.append(line.text)
        return _checked(text, "".join(texts), {(section, key): value})
    of_section = [at for at, line in enumerate(lines) if line.section == section and line.counts]
    if not of_section and not may_add_section:
        raise MissingSectionError(section)
    texts = [line.text for line in lines]
    at = of_section[-1] + 1 if of_section else len(texts)
    if texts and at == len(texts) and not texts[-1].endswith("\n"):
        texts[-1] += end
    gap = end if texts and texts[-1].strip() else ""
    head = "" if of_section else f"{gap}[{section}]{end}"
    texts.insert(at, f"{head}{key} = {new}")
    return _checked(text, "".join(texts), {(section, key): value})


def unset(text: str, section: str, key: str) -> str:
    """Return the text without a keyword; raises MissingSectionError, MissingKeyError, ConfigurationErrors."""
    section, key = section_name(section), key.strip().lower()
    lines = _lines(text)
    if not any(line.section == section for line in lines):
        raise MissingSectionError(section)
    kept = [line.text for line in lines if (line.section, line.key) != (section, key)]
    if len(kept) == len(lines):
        raise MissingKeyError(section, key)
    return _checked(text, "".join(kept), {}, {(section, key)})


def delete_sections(text: str, sections: Sequence[str]) -> str:
    """Return the text without these sections; comments above a header are left."""
    lines = _lines(text)
    for section in sections:
        if not any(line.section == section for line in lines):
            raise MissingSectionError(section)
    kept: List[str] = []
    goes = False  # True from a deleted section's header to its last keyword
    for at, line in enumerate(lines):
        if line.section not in sections:
            kept.append(line.text)
            continue
        if line.counts:
            goes = True
        elif goes and not any(each.counts for each in takewhile(lambda it: not it.heads, lines[at:])):
            goes = False
            if not line.text.strip() and (not kept or not kept[-1].strip()):
                continue  # the blank line after the section: there is one already
        if not goes:
            kept.append(line.text)
    if [line.section for line in lines if line.counts][-1] in sections:
        while kept and not kept[-1].strip():
            kept.pop()  # the blank line before the deleted last section
    gone = {place for place in _values(parse(text, "", WORDS)) if place[0] in sections}
    return _checked(text, "".join(kept), {}, gone)


def _lines(text: str) -> List[_Line]:
    pieces = re.findall(r"[^\n]*\n|[^\n]+", text)
    return [
        _Line(raw, line.section, line.key, begins=line.role is Role.KEY, heads=line.role is Role.HEAD)
        for raw, line in zip(pieces, lines_of(text, WORDS))
    ]


def _value_lines(value: str, end: str) -> str:
    """Format a value as it follows `=`, with its continuation lines indented."""
    first, *others = [part.strip() for part in value.split("\n")]
    return "".join([first, end, *(f"{_INDENT}{other}{end}" for other in others)])


def _values(file: Configuration) -> Values:
    return {
        (section, key): entry.value
        for section, entries in file.sections.items()
        for key, entry in entries.items()
    }


def _checked(
    before: str, after: str, changed: Mapping[Tuple[str, str], str], gone: Container[Tuple[str, str]] = ()
) -> str:
    """Return the new text; raises UnwritableError if it does not contain the requested change."""
    wanted = {place: value for place, value in _values(parse(before, "", WORDS)).items() if place not in gone}
    stripped = {place: "\n".join(part.strip() for part in v.split("\n")) for place, v in changed.items()}
    wanted.update(stripped)
    try:
        says = _values(parse(after, "", WORDS))
    except HbError:
        says = {}
    if says != wanted:
        section, key = next(iter(changed), ("", ""))
        what = f"'[{section}] {key} = {changed[section, key]}'" if changed else "the rest"
        raise UnwritableError(f"{what} cannot be written into a service's file")
    return after

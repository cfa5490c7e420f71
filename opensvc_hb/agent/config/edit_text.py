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
class _FileLine:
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
    lines = _split_lines(text)
    section = section_name(section)
    key = key.strip().lower()
    newline = "\r\n" if "\r\n" in text else "\n"
    value_text = _format_value(value, newline)
    key_indexes = [index for index, line in enumerate(lines) if (line.section, line.key) == (section, key)]
    key_line_indexes = [index for index in key_indexes if lines[index].is_key]
    if key_line_indexes:
        key_match = _ASSIGNMENT.match(lines[key_line_indexes[-1]].text)
        assert key_match is not None, "a line that begins a value has a sign"
        sign = key_match.group("sign")
        sign = sign if sign.endswith((" ", "\t")) or not sign.startswith((" ", "\t")) else f"{sign} "
        new_lines: list[str] = []
        for index, line in enumerate(lines):
            if index == key_line_indexes[-1]:
                new_lines.append(key_match.group("key") + sign + value_text)
            elif index < key_line_indexes[-1] or index not in key_indexes:
                new_lines.append(line.text)
        return _verify_edit(text, "".join(new_lines), {(section, key): value})
    section_lines = [index for index, line in enumerate(lines) if line.section == section and line.is_content]
    if not section_lines and not may_add_section:
        raise MissingSectionError(section)
    new_lines = [line.text for line in lines]
    index = section_lines[-1] + 1 if section_lines else len(new_lines)
    if new_lines and index == len(new_lines) and not new_lines[-1].endswith("\n"):
        new_lines[-1] += newline
    blank_line = newline if new_lines and new_lines[-1].strip() else ""
    header = "" if section_lines else f"{blank_line}[{section}]{newline}"
    new_lines.insert(index, f"{header}{key} = {value_text}")
    return _verify_edit(text, "".join(new_lines), {(section, key): value})


def unset_keyword(file_text: str, section: str, key: str) -> str:
    """Return the text without a keyword; raises MissingSectionError, MissingKeyError, ConfigurationErrors."""
    section = section_name(section)
    key = key.strip().lower()
    lines = _split_lines(file_text)
    if not any(line.section == section for line in lines):
        raise MissingSectionError(section)
    kept_lines = [line.text for line in lines if (line.section, line.key) != (section, key)]
    if len(kept_lines) == len(lines):
        raise MissingKeyError(section, key)
    return _verify_edit(file_text, "".join(kept_lines), {}, {(section, key)})


def delete_sections(file_text: str, sections: Sequence[str]) -> str:
    """Return the text without these sections; comments above a header are left."""
    lines = _split_lines(file_text)
    for section in sections:
        if not any(line.section == section for line in lines):
            raise MissingSectionError(section)
    kept_lines: list[str] = []
    in_gone = False  # True from a deleted section's header to its last keyword
    for i, line in enumerate(lines):
        if line.section not in sections:
            kept_lines.append(line.text)
            continue
        if line.is_content:
            in_gone = True
        elif in_gone and not any(each.is_content for each in takewhile(lambda x: not x.is_header, lines[i:])):
            in_gone = False
            if not line.text.strip() and (not kept_lines or not kept_lines[-1].strip()):
                continue  # drop the blank line after the section, to avoid two in a row
        if not in_gone:
            kept_lines.append(line.text)
    if [line.section for line in lines if line.is_content][-1] in sections:
        while kept_lines and not kept_lines[-1].strip():
            kept_lines.pop()  # drop the blank lines before the deleted last section
    removed_keys = {address for address in _values(parse(file_text, "", KEYS)) if address[0] in sections}
    return _verify_edit(file_text, "".join(kept_lines), {}, removed_keys)


def _split_lines(file_text: str) -> list[_FileLine]:
    raw_lines = re.findall(r"[^\n]*\n|[^\n]+", file_text)
    return [
        _FileLine(raw_line, line.section, line.key, line.kind is LineKind.KEY, line.kind is LineKind.HEADER)
        for raw_line, line in zip(raw_lines, classify_lines(file_text, KEYS))
    ]


def _format_value(value: str, newline: str) -> str:
    """Format a value as it follows `=`, with its continuation lines indented."""
    first_line, *later_lines = [line.strip() for line in value.split("\n")]
    return "".join([first_line, newline, *(f"{_INDENT}{line}{newline}" for line in later_lines)])


def _values(file: Configuration) -> Values:
    sections = file.sections
    return {(name, key): conf_entry.value for name in sections for key, conf_entry in sections[name].items()}


def _verify_edit(
    before: str, new_text: str, changes: Mapping[tuple[str, str], str], gone: Container[tuple[str, str]] = ()
) -> str:
    """Return the new text; raises UnwritableError if it does not contain the requested change."""
    expected = {addr: value for addr, value in _values(parse(before, "", KEYS)).items() if addr not in gone}
    stripped = {addr: "\n".join(line.strip() for line in text.split("\n")) for addr, text in changes.items()}
    expected.update(stripped)
    try:
        actual_values = _values(parse(new_text, "", KEYS))
    except HbError:
        actual_values = {}
    if actual_values != expected:
        section, key = next(iter(changes), ("", ""))
        change_text = f"'[{section}] {key} = {changes[section, key]}'" if changes else "the rest"
        raise UnwritableError(f"{change_text} cannot be written into a service's file")
    return new_text

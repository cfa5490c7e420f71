"""Changes one keyword of a service's file, and leaves every other byte as it is.

A file belongs to the person who wrote it: comments, order, blank lines and the way of writing `key = value`
stay. So the text is edited at the line that holds, and read back: a result that says anything else than what
was asked for is refused. Pure. Called by `service/change`.
"""

import re
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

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

    def is_of(self, section: str, key: str) -> bool:
        return self.section == section and self.key == key


def set_value(text: str, section: str, key: str, value: str, may_add_section: bool = False) -> str:
    """Return the text with one keyword set; `key` includes its scope, as in `dev@n2`.

    If the key is repeated, the last line is changed, since it takes effect. Raises an HbError on failure.
    """
    lines = _split_lines(text)
    section = section_name(section)
    key = key.strip().lower()
    newline = "\r\n" if "\r\n" in text else "\n"
    value_text = _format_value(value, newline)
    key_indexes = [index for index, line in enumerate(lines) if line.is_key and line.is_of(section, key)]
    section_indexes = [
        index for index, line in enumerate(lines) if line.section == section and line.is_content
    ]
    if key_indexes:
        new_text = _replace_value(lines, key_indexes[-1], value_text)
    elif section_indexes:
        new_text = _insert(lines, section_indexes[-1] + 1, f"{key} = {value_text}", newline)
    elif may_add_section:
        blank_line = newline if lines and lines[-1].text.strip() else ""
        new_section = f"{blank_line}[{section}]{newline}{key} = {value_text}"
        new_text = _insert(lines, len(lines), new_section, newline)
    else:
        raise MissingSectionError(section)
    return _verify_edit(text, new_text, {(section, key): value})


def _replace_value(lines: Sequence[_FileLine], index: int, value_text: str) -> str:
    """Return the text with a new value for the key at `index`, whose continuation lines are dropped."""
    key_line = lines[index]
    assignment = _ASSIGNMENT.match(key_line.text)
    assert assignment is not None, "a line that begins a value has a sign"
    sign = assignment.group("sign")
    if sign.startswith((" ", "\t")) and not sign.endswith((" ", "\t")):
        sign += " "
    before = [line.text for line in lines[:index]]
    after = [line.text for line in lines[index + 1 :] if not line.is_of(key_line.section, key_line.key)]
    return "".join([*before, assignment.group("key"), sign, value_text, *after])


def _insert(lines: Sequence[_FileLine], index: int, new_text: str, newline: str) -> str:
    texts = [line.text for line in lines]
    if texts and index == len(texts) and not texts[-1].endswith("\n"):
        texts[-1] += newline
    texts.insert(index, new_text)
    return "".join(texts)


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
    kept_lines = _lines_outside(lines, sections)
    content_lines = [line for line in lines if line.is_content]
    if content_lines[-1].section in sections:
        while kept_lines and not kept_lines[-1].strip():
            kept_lines.pop()  # drop the blank lines before the deleted last section
    removed_keys = {address for address in _values(parse(file_text, "", KEYS)) if address[0] in sections}
    return _verify_edit(file_text, "".join(kept_lines), {}, removed_keys)


def _lines_outside(lines: Sequence[_FileLine], sections: Sequence[str]) -> list[str]:
    """Return all lines but those from the header of each of these sections to its last keyword."""
    kept_lines: list[str] = []
    is_deleting = False
    for index, line in enumerate(lines):
        if line.section not in sections:
            kept_lines.append(line.text)
        elif line.is_content:
            is_deleting = True
        elif not is_deleting:
            kept_lines.append(line.text)
        elif not _has_content_before_header(lines[index:]):
            is_deleting = False
            follows_text = bool(kept_lines) and bool(kept_lines[-1].strip())
            if line.text.strip() or follows_text:  # avoid two blank lines in a row
                kept_lines.append(line.text)
    return kept_lines


def _has_content_before_header(lines: Sequence[_FileLine]) -> bool:
    next_content = next((line for line in lines if line.is_content), None)
    return next_content is not None and not next_content.is_header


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
    entries = chain.from_iterable(map(file.entries, file.sections))
    return {(entry.section, entry.key): entry.value for entry in entries}


def _verify_edit(
    before: str, new_text: str, changes: Mapping[tuple[str, str], str], gone: Container[tuple[str, str]] = ()
) -> str:
    """Return the new text; raises UnwritableError if it does not contain the requested change."""
    old_values = _values(parse(before, "", KEYS))
    expected = {address: value for address, value in old_values.items() if address not in gone}
    for address, text in changes.items():
        expected[address] = "\n".join(line.strip() for line in text.split("\n"))
    try:
        actual_values = _values(parse(new_text, "", KEYS))
    except HbError:
        actual_values = {}
    if actual_values != expected:
        section, key = next(iter(changes), ("", ""))
        change_text = f"'[{section}] {key} = {changes[section, key]}'" if changes else "the rest"
        raise UnwritableError(f"{change_text} cannot be written into a service's file")
    return new_text

"""Writes and compares the text of a service's file. Pure."""

import itertools
from collections.abc import Mapping, Sequence

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.change import split_parameter
from opensvc_hb.agent.service.disk_layout import bind_source
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.parsing.ini import parse
from opensvc_hb.parsing.values import SIMPLE

# For a side tool: it is restarted in place with an alarm, and neither fails nor moves its service.
SIDE_KEYWORDS = {"optional": "true", "restart": "2"}


def quoted(value: str) -> str:
    """Return a value as the file needs it: a blank, a `#` or a `;` mean something else outside quotes."""
    return value if SIMPLE.match(value) else f"'{value}'" if '"' in value else f'"{value}"'


def section_text(name: str, keywords: Mapping[str, str]) -> str:
    return "\n".join([f"[{name}]", *map(" = ".join, keywords.items())])


def sections_of(text: str, *families: str) -> list[str]:
    """Return the names of a file's sections; with families such as "app", only theirs."""
    prefixes = tuple(f"{family}#" for family in families) or ("",)
    return [section for section in parse(text, "", KEYS).sections if section.startswith(prefixes)]


def bind_section(number: int, mount: str, folder: str) -> str:
    keywords = {"type": "bind", "dev": quoted(bind_source(mount, folder)), "mnt": quoted(folder)}
    return section_text(f"fs#{number}", keywords)


def with_directories(text: str, mount: str, folders: Sequence[str]) -> str:
    """Return a service's file with a section for each further directory that it lacks."""
    for folder in folders:
        file = parse(text, "", KEYS)
        sources = [file.own(section, "dev") for section in file.sections]
        if quoted(bind_source(mount, folder)) not in (source.value for source in sources if source):
            number = next(number for number in itertools.count(2) if f"fs#{number}" not in file.sections)
            text = f"{text.rstrip()}\n\n{bind_section(number, mount, folder)}\n"
    return text


def with_keywords(config_text: str, keyword_lines: Sequence[str]) -> str:
    for line in keyword_lines:
        parameter, equals_sign, value = line.partition("=")
        section, key = split_parameter(parameter)
        if not (equals_sign and section and key):
            raise WrongInvocation(f"add --kw {line}: write SECTION.KEYWORD=TEXT")
        config_text = set_value(config_text, section, key, value, may_add_section=True)
    return config_text


def values_of(config_text: str) -> set[str]:
    file = parse(config_text, "", KEYS)
    values = set()
    for section in file.sections:
        for entry in file.entries(section):
            values.add(entry.value)
    return values | {value.removesuffix(".service") for value in values}

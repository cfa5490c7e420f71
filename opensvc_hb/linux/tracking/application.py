"""Defines what a service declares of one application: the record, and the syntax of its keywords.

It reads no file and asks no manager.
"""

import re
from typing import NamedTuple

from opensvc_hb.node.ownership import UNIT_SUFFIXES, Holding, HoldingKind

_CONTAINER_SPEC = re.compile(r"(?:(docker|podman|compose):)?([A-Za-z0-9][\w.-]*)")
_KEYWORD_COMMENT = re.compile(r"^\s*#\s*opensvc-hb:\s*(\w+)\s*=(.*)$", re.MULTILINE)


class Application(NamedTuple):
    """What a service declares of one application."""

    units: tuple[str, ...] = ()  # the application's systemd unit, and any unit that it triggers
    command: tuple[str, ...] = ()  # the start command, if there is no unit
    containers: tuple[Holding, ...] = ()
    node_units: tuple[str, ...] = ()
    untracked: tuple[str, ...] = ()  # programs that we do not track; the application's stop must end them
    # False if these keywords come from comments in the script or unit, not from a section of the service file
    has_section: bool = True

    def placement_of(self, keyword_line: str) -> str:
        """Return how and where an operator must write a keyword's line, as in "LINE  into this section"."""
        if self.has_section:
            return f"{keyword_line}  into this section"
        file = self.units[0] if self.units else self.command[0]
        return f"# opensvc-hb: {keyword_line}  into {file}"


def with_comment_keywords(application: Application, text: str) -> Application:
    """Return the application with the keywords that comments in the text of its script or unit give."""
    words: dict[str, list[str]] = {"containers": [], "node_units": [], "untracked": []}
    for keyword, value in _KEYWORD_COMMENT.findall(text):
        if keyword in words:
            words[keyword] += value.replace(",", " ").split()
    # Invalid container names are skipped, so their alarm stays.
    containers = [word for word in words["containers"] if _is_container_spec(word)]
    return application._replace(
        containers=container_list(" ".join(containers)),
        node_units=unit_list(" ".join(words["node_units"])),
        untracked=tuple(words["untracked"]),
    )


def container_list(config_text: str) -> tuple[Holding, ...]:
    """Parse the keyword `containers`; raises ValueError."""
    holdings = []
    for word in config_text.replace(",", " ").split():
        match = _CONTAINER_SPEC.fullmatch(word)
        if match is None:
            raise ValueError(f"'{word}' is not NAME, docker:NAME, podman:NAME or compose:PROJECT")
        if match[2] in ("NAME", "PROJECT"):
            raise ValueError(f"replace {match[2]} by the name that `docker ps` or `docker compose ls` shows")
        is_project = match[1] == "compose"
        holding_kind = HoldingKind.PROJECT if is_project else HoldingKind.CONTAINER
        holdings.append(Holding(holding_kind, match[2] if is_project else word))
    return tuple(holdings)


def _is_container_spec(word: str) -> bool:
    return _CONTAINER_SPEC.fullmatch(word) is not None and word.rpartition(":")[2] not in ("NAME", "PROJECT")


def container_spec(holding: Holding) -> str:
    return f"compose:{holding.name}" if holding.kind is HoldingKind.PROJECT else holding.name


def unit_list(config_text: str) -> tuple[str, ...]:
    words = config_text.replace(",", " ").split()
    return tuple(word if word.endswith((*UNIT_SUFFIXES, ".target")) else f"{word}.service" for word in words)

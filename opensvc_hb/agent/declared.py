"""What does a service's file tell the heartbeat? Its hb section, its nodes, its time limits.

Read from the file alone: a service whose heartbeat part can be read is declared although another section
of its file is bad. The same for every agent, whose files have these words in common. Pure.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import time
from dataclasses import dataclass
from typing import Any, Optional, Tuple

from opensvc_hb.agent.service_file.keywords import Keyword
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import DEFAULT_KEYWORDS, RESOURCE_KEYWORDS
from opensvc_hb.core.config import Service
from opensvc_hb.core.messages import FILE_MARK_CHARS
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.ini import DEFAULT
from opensvc_hb.ownership import Holding
from opensvc_hb.values import Kind

HEARTBEAT_TYPE = "openha"
_A_MONTH_S = 30 * 86400

_TYPE = Keyword("type", "", kind=Kind.WORD)
_NAME = Keyword("name", "", kind=Kind.WORD)
_BY_NAME = {keyword.name: keyword for keyword in (*DEFAULT_KEYWORDS, *RESOURCE_KEYWORDS)}


@dataclass(frozen=True)
class Declaration(Service):
    """A heartbeat service and the objects it holds while running; none are listed if its file is invalid."""

    holds: Tuple[Holding, ...] = ()


@dataclass(frozen=True)
class Declarations:
    """Every declaration of this node, and one line for each error in the files.

    `disabled` names the services whose files say that the heartbeat does not drive them.

    A service whose heartbeat part can be read is declared although another section of its
    file is bad: its start is refused by the agent, but it is not forgotten while it runs.
    """

    services: Tuple[Declaration, ...]
    errors: Tuple[str, ...]
    disabled: Tuple[str, ...] = ()


def declared(reading: ResolvedConfig) -> Optional[Declaration]:
    """Return the heartbeat's settings, even if a timeout is invalid; None if no hb drives it here."""
    if reading.node not in reading.nodes:
        return None
    for section in reading.file.sections:
        if section.partition("#")[0] == "hb" and _drives(reading, section):
            limits_s, wrong = [], ""
            for keyword in ("start_timeout", "stop_timeout"):
                try:
                    limits_s.append(limit_s(reading, keyword))
                except ConfigurationError as error:
                    limits_s.append(float(_BY_NAME[keyword].default))
                    wrong = wrong or str(error)
            return Declaration(
                str(_value(reading, section, _NAME) or reading.svcname),
                reading.svcname,
                reading.nodes,
                limits_s[0],
                limits_s[1],
                obstacle=wrong,
                file=file_mark(reading),
                file_at=written_at(reading),
            )
    return None


def file_mark(reading: ResolvedConfig) -> str:
    """Return a short digest of the file's settings, for comparing the file between nodes."""
    said = [
        [name, [[e.key, e.value] for e in entries.values() if (name, e.key) != (DEFAULT, "id")]]
        for name, entries in reading.file.sections.items()
    ]
    text = json.dumps(said)
    digest = hashlib.blake2b(text.encode("utf-8", "replace"), digest_size=FILE_MARK_CHARS).digest()
    return base64.urlsafe_b64encode(digest)[:FILE_MARK_CHARS].decode()


def written_at(reading: ResolvedConfig) -> int:
    """Return when a service's file was written; 0 if that was a month ago or more."""
    try:
        at = int(os.stat(reading.file.path).st_mtime)  # noqa: PTH116  # text
    except OSError:
        return 0
    return at if at > time.time() - _A_MONTH_S else 0


def is_disabled(reading: ResolvedConfig) -> bool:
    """Tell whether a file has an hb section of our type, and disables it here or everywhere."""
    hb = [section for section in reading.file.sections if section.partition("#")[0] == "hb"]
    ours = [section for section in hb if str(_value(reading, section, _TYPE) or "").lower() == HEARTBEAT_TYPE]
    return bool(ours) and reading.node in reading.nodes and not any(_drives(reading, s) for s in ours)


def _drives(reading: ResolvedConfig, section: str) -> bool:
    if str(_value(reading, section, _TYPE) or "").lower() != HEARTBEAT_TYPE:
        return False
    here = {"nodes", reading.node}
    if _value(reading, DEFAULT, _BY_NAME["disable"]):
        return False
    if here & set(_value(reading, section, _BY_NAME["enable_on"]) or ()):
        return True
    is_off = _value(reading, section, _BY_NAME["disable"])
    return not is_off and not here & set(_value(reading, section, _BY_NAME["disable_on"]) or ())


def _value(reading: ResolvedConfig, section: str, keyword: Keyword) -> Any:
    """Return a keyword's value; None if it is absent or invalid (validation reports the latter)."""
    try:
        text = reading.value(section, keyword)
        return None if text is None else keyword.convert(text)
    except ValueError:
        return None


def limit_s(reading: ResolvedConfig, name: str) -> float:
    return float(setting(reading, DEFAULT, name))


def setting(reading: ResolvedConfig, section: str, name: str) -> Any:
    """Return the value or default of a keyword that all sections share; raises ConfigurationError."""
    keyword = _BY_NAME[name]
    entry = reading.entry(section, keyword)
    if entry is None:
        return keyword.default
    try:
        value = keyword.convert(reading.text(entry, keyword).text)
    except ValueError as error:
        what = str(error)
    else:
        if not keyword.candidates or value in keyword.candidates:
            return value
        what = f"'{value}' is none of {', '.join(keyword.candidates)}"
    raise ConfigurationError(reading.file.path, entry.line, f"{entry.section}.{entry.key}", what)

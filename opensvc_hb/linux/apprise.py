"""How does a message reach a chat or a mailbox? By the program `apprise`, which knows their URLs.

The URL is a secret. The program gets it in its environment, which other users cannot read.
"""

from __future__ import annotations

import enum
import re
import shutil
import subprocess
from typing import Mapping, NamedTuple, Optional
from urllib.parse import unquote

from opensvc_hb.linux.process.programs import STDOUT, Program
from opensvc_hb.linux.process.secret_words import MASK
from opensvc_hb.parsing.printable import printable

PROGRAM = "apprise"
LIMIT_S = 60.0
_REASON_CHARS_MAX = 160
_LOG_LINE = r" - (?:WARNING|ERROR) - (.+)"


class Tone(enum.Enum):
    """Apprise's types of messages, which choose a colour or an icon."""

    INFO = "info"
    SUCCESS = "success"
    WARNING = "warning"
    FAILURE = "failure"


class Message(NamedTuple):
    """Plain text for a person."""

    title: str
    body: str
    tone: Tone


def is_installed(environment: Mapping[str, str]) -> bool:
    return shutil.which(PROGRAM, path=environment.get("PATH")) is not None


def send(url: str, message: Message, environment: Mapping[str, str]) -> Optional[str]:
    """Send a message; return why that has failed, without any part of the URL."""
    program = Program(
        [PROGRAM, "--verbose", f"--title={message.title}", f"--notification-type={message.tone.value}"],
        environment={**environment, "APPRISE_URLS": _with_plain_mail(url), "PYTHONUTF8": "1"},
        input_text=message.body,
        stderr=STDOUT,
        truncates_output=True,
    )
    try:
        result = program.run(LIMIT_S)
    except subprocess.TimeoutExpired:
        return f"{PROGRAM} did not end within {LIMIT_S:g} s"
    except OSError as error:
        return f"{PROGRAM} cannot be run: {error.strerror}"
    if result.status == 0:
        return None
    complaint = re.search(_LOG_LINE, result.stdout)
    if complaint is None:
        return f"{PROGRAM} exited with {result.status}"
    return printable(_without_url(complaint[1], url).rstrip(". "), _REASON_CHARS_MAX)


def _with_plain_mail(url: str) -> str:
    """In Apprise's HTML mail each space is a no-break space, so a pasted command could fail."""
    if not url.lower().startswith("mailto") or re.search(r"(?i)[?&]format=", url):
        return url
    return f"{url}{'&' if '?' in url else '?'}format=text"


def _without_url(text: str, url: str) -> str:
    text = re.sub(r"\S+://\S+", MASK, text)
    parts = re.findall(r"[^/:@?&=,#]+", url.partition("://")[2])
    for part in sorted({*parts, *map(unquote, parts)}, key=len, reverse=True):
        text = re.sub(rf"(?i)(?<![a-z0-9]){re.escape(part)}(?![a-z0-9])", MASK, text)
    return text

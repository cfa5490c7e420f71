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
_COMPLAINT = r" - (?:WARNING|ERROR) - (.+)"
_SUCCESS = " - INFO - Sent "  # Apprise logs this for each recipient

_MAIL = r"(?i)mailtos?://"
_NTFY = r"(?i)ntfys?://|https?://ntfy\.sh/"
_TEAMS = r"(?i)(msteams|workflows?)://|https://[^/]+\.(powerplatform|logic\.azure|office)\.com\b"
# The kind of URL, a parameter, its value for an urgent message, and for any other.
_PARAMETERS = (
    (_MAIL, "format", "text", "text"),  # in HTML each space is a no-break space, so a pasted command fails
    (_MAIL, "+X-Priority", "1", "3"),
    (_NTFY, "priority", "max", "default"),
    (r"(?i)(gotifys?|pover)://", "priority", "high", "normal"),
    (r"(?i)tgram://", "silent", "no", "yes"),
)
# The kind of URL, the first version of Apprise that is fit for it, and what is wrong before that version.
_SHORTCOMINGS = (
    (r"(?i)mailtos://", (1, 12), "does not check the mail server's certificate before it sends the password"),
    (_TEAMS, (1, 9, 5), "refuses the addresses that Teams gives out today"),
)
# Only these kinds of URL name a server. Others have a token in the place of the host.
_SERVER_URL = (
    r"(?i)(?:mailto|ntfy|gotify|json|xml|form|http)s?://(?:[^/?]*@)?"
    r"(?P<server>[\w-]+(?:\.[\w-]+)+(?::\d+)?)(?:[/?].*)?"
)
_MAIL_ADDRESSES = r"(?i)(?<=[?&])(?:smtp|from|to|cc|bcc)=[^&]*"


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
    is_urgent: bool = False  # it should wake a person


class Outcome(NamedTuple):
    """What has become of a message."""

    is_sent: bool  # at least one recipient of the URL has it
    failure: str = ""  # why any recipient lacks it, without a secret


def is_installed(environment: Mapping[str, str]) -> bool:
    return shutil.which(PROGRAM, path=environment.get("PATH")) is not None


def installed_version(environment: Mapping[str, str]) -> tuple[int, ...]:
    """Return Apprise's version; () if it is unknown."""
    try:
        output = Program([PROGRAM, "--version"], environment=environment).run(LIMIT_S).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ()
    found = re.search(r"v(\d+(?:\.\d+)+)", output)
    return tuple(map(int, found[1].split("."))) if found else ()


def shortcomings(url: str, version: tuple[int, ...]) -> list[str]:
    """Return what this version of Apprise does wrong with a URL. An unknown version may do all of it."""
    return [
        f"Apprise before {'.'.join(map(str, fit_version))} {text}"
        for kind, fit_version, text in _SHORTCOMINGS
        if re.match(kind, url) and version < fit_version
    ]


def ntfy_spelling(url: str) -> Optional[str]:
    """Return how to write an address from a browser if it is a topic of ntfy; the topic is left out."""
    page = re.fullmatch(r"(?i)http(s?)://([\w.:-]+)/[\w-]+/?", url)
    return None if page is None or re.match(_NTFY, url) else f"ntfy{page[1]}://{page[2]}/TOPIC"


def send(url: str, message: Message, environment: Mapping[str, str]) -> Outcome:
    program = Program(
        [PROGRAM, "-vv", f"--title={message.title}", f"--notification-type={message.tone.value}"],
        environment={**environment, "APPRISE_URLS": _with_parameters(url, message), "PYTHONUTF8": "1"},
        input_text=message.body,
        stderr=STDOUT,
        truncates_output=True,
    )
    try:
        result = program.run(LIMIT_S)
    except subprocess.TimeoutExpired:
        return Outcome(False, f"{PROGRAM} did not end within {LIMIT_S:g} s")
    except OSError as error:
        return Outcome(False, f"{PROGRAM} cannot be run: {error.strerror}")
    if result.status == 0:
        return Outcome(True)
    complaint = re.search(_COMPLAINT, result.stdout)
    failure = _without_secrets(complaint[1], url) if complaint else f"{PROGRAM} exited with {result.status}"
    return Outcome(_SUCCESS in result.stdout, printable(failure.rstrip(". "), _REASON_CHARS_MAX))


def _with_parameters(url: str, message: Message) -> str:
    """Add each parameter that the operator has not chosen."""
    for kind, name, urgent_value, calm_value in _PARAMETERS:
        if re.match(kind, url) and not re.search(rf"(?i)[?&]{re.escape(name)}=", url):
            url += f"{'&' if '?' in url else '?'}{name}={urgent_value if message.is_urgent else calm_value}"
    return url


def shown(url: str) -> str:
    """Return a URL with only its kind, its server, and the addresses of a mail."""
    scheme = url.partition("://")[0]
    parsed = re.fullmatch(_SERVER_URL, url)
    if parsed is None:
        return f"{scheme}://{MASK}"
    if re.match(_MAIL, url):
        addresses = "&".join(re.findall(_MAIL_ADDRESSES, url))
        return f"{scheme}://{parsed['server']}?{addresses}".rstrip("?")
    return f"{scheme}://{parsed['server']}/{MASK}"


def _without_secrets(text: str, url: str) -> str:
    """Mask the parts of a URL that `shown` leaves out."""
    hidden = url.partition("://")[2]
    parsed = re.fullmatch(_SERVER_URL, url)
    if parsed is not None:
        hidden = hidden.replace(parsed["server"], "", 1)
        if re.match(_MAIL, url):  # the user's name is a part of the sender's address
            hidden = re.sub(r"^[^:@/?]*(?=[:@])", "", re.sub(_MAIL_ADDRESSES, "", hidden))
    parts = re.findall(r"[^/:@?&=,#]+", re.sub(r"[?&][a-z]+=", "&", hidden))
    text = re.sub(r"\S+://\S+", lambda _match: shown(url), text)
    for part in sorted({*parts, *map(unquote, parts)}, key=len, reverse=True):
        text = re.sub(rf"(?i)(?<![a-z0-9]){re.escape(part)}(?![a-z0-9])", MASK, text)
    return text

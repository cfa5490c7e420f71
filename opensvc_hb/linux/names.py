"""Looks up users and groups without blocking on a directory server that hangs.

The C library waits a minute and more for such a server. So a thread does the lookup, and the caller waits
only briefly; after that the previous answer is used, if there is one.
"""

from __future__ import annotations

import grp
import pwd
import threading
from typing import Any, Callable, Dict, Tuple

WAIT_S = 0.5
HURRIED_S = 0.05  # the wait while another lookup hangs: enough for an answer from local files


class NotToldError(Exception):
    """A lookup timed out, and there is no earlier answer."""

    def __init__(self) -> None:
        super().__init__("the server that knows its name (see /etc/nsswitch.conf) does not answer in time")


class _Question(threading.Thread):
    """One lookup, and the thread that runs it."""

    def __init__(self, ask: Callable[[], Any]) -> None:
        super().__init__(name="names", daemon=True)
        self._ask = ask
        self._answer: Any = NotToldError()
        self.start()

    def run(self) -> None:
        try:
            self._answer = self._ask()
        except KeyError as error:
            self._answer = error

    def answer(self) -> Any:
        """Return the result; raises KeyError for an unknown name, NotToldError if still pending."""
        if isinstance(self._answer, Exception):
            raise self._answer
        return self._answer


_lock = threading.Lock()
_asked: Dict[Tuple[str, object], _Question] = {}
_answered: Dict[Tuple[str, object], _Question] = {}


def group_number(name: str) -> int:
    """Return a group's gid; raises KeyError if it is unknown, NotToldError on timeout."""
    return int(_tell("group", name, lambda: grp.getgrnam(name).gr_gid))


def user_number(name: str) -> int:
    """Return a user's uid; raises KeyError if the user is unknown, NotToldError on timeout."""
    return int(_tell("user", name, lambda: pwd.getpwnam(name).pw_uid))


def user_name(number: int) -> str:
    """Return a user's name, or `uid N` if the lookup fails."""
    try:
        return str(_tell("uid", number, lambda: pwd.getpwuid(number).pw_name))
    except (KeyError, NotToldError):
        return f"uid {number}"


def _tell(kind: str, about: object, ask: Callable[[], Any]) -> Any:
    key = (kind, about)
    with _lock:
        others_hang = any(question.is_alive() for question in _asked.values())
        question = _asked.get(key) or _Question(ask)
        _asked[key] = question
    question.join(HURRIED_S if others_hang else WAIT_S)
    with _lock:
        if not question.is_alive():
            _answered[key] = question
            _asked.pop(key, None)
        return _answered.get(key, question).answer()

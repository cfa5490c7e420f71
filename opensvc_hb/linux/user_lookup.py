"""Looks up users and groups without blocking on a directory server that hangs.

The C library waits a minute and more for such a server. So a thread does the lookup, and the caller waits
only briefly; after that the previous answer is used, if there is one.
"""

import grp
import pwd
import threading
from collections.abc import Callable

WAIT_S = 0.5
SHORT_WAIT_S = 0.05  # the wait while another lookup hangs: enough for an answer from local files
_Answer = int | str  # an id or a name


class LookupTimedOutError(Exception):
    """A lookup timed out, and there is no earlier answer."""

    def __init__(self) -> None:
        super().__init__("the server that knows its name (see /etc/nsswitch.conf) does not answer in time")


class _Lookup(threading.Thread):
    """One lookup, and the thread that runs it."""

    def __init__(self, do_lookup: Callable[[], _Answer]) -> None:
        super().__init__(name="names", daemon=True)
        self._do_lookup = do_lookup
        self._result: _Answer | Exception = LookupTimedOutError()
        self.start()

    def run(self) -> None:
        try:
            self._result = self._do_lookup()
        except KeyError as error:
            self._result = error

    def result(self) -> _Answer:
        """Return the result; raises KeyError for an unknown name, LookupTimedOutError if still pending."""
        if isinstance(self._result, Exception):
            raise self._result
        return self._result


_lookups_lock = threading.Lock()
_pending_lookups: dict[tuple[str, object], _Lookup] = {}
_finished_lookups: dict[tuple[str, object], _Lookup] = {}


def gid_of(name: str) -> int:
    """Return a group's gid; raises KeyError if it is unknown, LookupTimedOutError on timeout."""
    return int(_look_up("group", name, lambda: grp.getgrnam(name).gr_gid))


def uid_of(name: str) -> int:
    """Return a user's uid; raises KeyError if the user is unknown, LookupTimedOutError on timeout."""
    return int(_look_up("user", name, lambda: pwd.getpwnam(name).pw_uid))


def user_name(uid: int) -> str:
    try:
        return str(_look_up("uid", uid, lambda: pwd.getpwuid(uid).pw_name))
    except (KeyError, LookupTimedOutError):
        return f"uid {uid}"


def _look_up(database: str, name_or_id: object, do_lookup: Callable[[], _Answer]) -> _Answer:
    lookup_key = (database, name_or_id)
    with _lookups_lock:
        is_any_pending = any(lookup.is_alive() for lookup in _pending_lookups.values())
        try:
            lookup = _pending_lookups.get(lookup_key) or _Lookup(do_lookup)
        except RuntimeError:  # the node cannot create a thread
            if lookup_key not in _finished_lookups:
                raise LookupTimedOutError from None
            return _finished_lookups[lookup_key].result()
        _pending_lookups[lookup_key] = lookup
    lookup.join(SHORT_WAIT_S if is_any_pending else WAIT_S)
    with _lookups_lock:
        if not lookup.is_alive():
            _finished_lookups[lookup_key] = lookup
            _pending_lookups.pop(lookup_key, None)
        return _finished_lookups.get(lookup_key, lookup).result()

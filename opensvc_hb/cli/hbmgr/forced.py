"""After force-start and force-stop: the operator's declaration, kept for a later daemon.

The state of a service that only scripts drive is known by the mark of its last start or stop. These two
commands run nothing, so they have to change that mark.

Runs in: the process of a command.
"""

from __future__ import annotations

from typing import Any, Dict, Optional, Sequence

from opensvc_hb.client import request
from opensvc_hb.errors import HbError
from opensvc_hb.paths import Root

FORCED_VERBS = ("force-start", "force-stop")


class NotKept(HbError):
    """The forced state applies now, but will be lost when the daemon restarts."""


def keep_forced(place: Root, verb: str, services: Optional[Sequence[str]]) -> None:
    """After force-start or force-stop, update the started marks of script-driven services."""
    # Raises NotKept: this user may not write the mark. Raises HbError: the daemon does not answer any more.
    if verb not in FORCED_VERBS:
        return
    from opensvc_hb.agent.lock import LockHeldError, service_lock
    from opensvc_hb.agent.script_services import declare_states, foreign_line

    def ask(message: Dict[str, Any]) -> Dict[str, Any]:
        return request(str(place.socket), message, lock_path=str(place.lock))

    for name, one in ask({"request": "instances"}).get("instances", {}).items():
        svcname = str(one["service"])
        if services is not None and name not in services and svcname not in services:
            continue
        if foreign_line(place, svcname) is None:
            continue
        try:
            # The table may start it again at once: while we have the lock, no action changes the mark.
            with service_lock(place, svcname, 0.0):
                state = str(ask({"request": "instance", "service": name}).get("state"))
                declare_states(place, {svcname: state})
        except LockHeldError:
            continue  # an action runs, and leaves the mark that is right
        except OSError as error:
            why = f"{error.filename}: {error.strerror}"
            raise NotKept(
                f"done, but not kept for a daemon that starts later: {why}: repeat it as root"
            ) from error

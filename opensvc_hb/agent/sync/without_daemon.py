"""Lets the guardian copy the data before and in its stop, although no daemon answers.

Each of the daemon's copies notes its receivers, and what the daemon knows of the service. The guardian's copy
goes by that note. It has a fixed end, before the guardian's kill and so before any takeover.
"""

import os
from collections.abc import Mapping, Sequence
from typing import Any

from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.copy_senders import receivers_path
from opensvc_hb.node.ownership import COPY_BY_VARIABLE
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

SHORTEST_COPY_S = 0.5
_NO_DAEMON = {"ok": False, "running": False}


def remember_run(loader: Loader, svcname: str, receivers: Sequence[str]) -> None:
    instance = loader.ask_daemon({"request": "instance", "service": svcname})
    if "epochs" in instance:
        note = {"receivers": list(receivers), "epochs": instance["epochs"]}
        _note(loader.root, svcname).try_write(note)  # without it, the guardian makes no copy


def forget_run(root: Root, svcname: str) -> None:
    _note(root, svcname).remove()


def copy_of_guardian(root: Root, svcname: str, reserve_s: float = 0.0) -> DataCopy | None:
    """Return the copy that this process is to make; None unless the guardian has left time for one."""
    note = _note(root, svcname).read({})
    ends_at = float(os.environ.get(COPY_BY_VARIABLE, "0")) - reserve_s
    limit_s = ends_at - boottime()
    # A new guardian also stops services that no longer run here, and whose data may be old.
    if not note or not is_started(root, svcname) or limit_s < SHORTEST_COPY_S:
        return None
    return DataCopy(tuple(note["receivers"]), limit_s, is_required=False, begins_early=False, ends_at=ends_at)


def remembered_answer(root: Root, request: Mapping[str, Any]) -> Mapping[str, Any]:
    """Answer in place of the daemon, which is gone or hangs."""
    note = _note(root, request["service"]).read({}) if request["request"] == "instance" else {}
    return {**_NO_DAEMON, **note}


def _note(root: Root, svcname: str) -> StateFile[dict[str, Any]]:
    return StateFile(receivers_path(str(root.run), svcname), dict[str, Any])

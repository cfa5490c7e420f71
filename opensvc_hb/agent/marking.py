"""Which service owns a process? Every program that an action starts inherits tags in its environment.

The tags are set only during an action, also a manual one, so that a status evaluation belongs to no service.
The guardian finds the processes of an instance by them (`ownership`), and by a tag that survives a new
environment (`linux/lasting_mark`). Runs in: the main thread of a process that does one action at a time.
"""

from __future__ import annotations

import os
from typing import Dict

from opensvc_hb.linux import lasting_mark
from opensvc_hb.ownership import ACTION_MARK, MARKS, RESOURCE_MARK, SERVICE_MARK, START_MARK, marks_of
from opensvc_hb.paths import Root

_runtime = ""  # the run directory of the current action's root; "" before any action
_rid = ""  # the resource that this action tagged last


class marked:  # noqa: N801  # stands behind `with`, and is part of every start: a generator takes longer
    """Tag the programs started in this context with the service and the verb.

    With `per_resource`, the caller must call `set_resource` before it starts a program.
    """

    def __init__(self, root: Root, svcname: str, verb: str, at_each: bool = False) -> None:
        self._at_each = at_each
        self._marks = marks_of(root.top, svcname, verb)
        self._runtime = str(root.run)
        self._outer: Dict[str, str] = {}

    def __enter__(self) -> None:
        global _runtime, _rid  # process-wide, like the environment
        if os.getenv(SERVICE_MARK) is not None:
            self._outer = {name: os.environ[name] for name in MARKS if name in os.environ}
        os.environ.update(self._marks)
        _runtime, _rid = self._runtime, ""
        if not self._at_each:
            _mark_lastingly()

    def __exit__(self, *_error: object) -> None:
        for name in MARKS:
            os.environ.pop(name, None)
        os.environ.update(self._outer)
        lasting_mark.take_off()


def now_by(verb: str) -> None:
    """Tag programs with this verb from now on."""
    os.environ[ACTION_MARK] = verb
    _mark_lastingly()


def now_at(rid: str) -> None:
    """Tag programs with this resource from now on."""
    global _rid  # noqa: PLW0603  # as the environment is: of the whole process
    if rid != _rid:
        os.environ[RESOURCE_MARK] = _rid = rid
        _mark_lastingly()


def _mark_lastingly() -> None:
    if not _runtime:
        return
    names = (SERVICE_MARK, ACTION_MARK, RESOURCE_MARK)
    word = lasting_mark.put(_runtime, *(os.environ.get(name, "") for name in names))
    if word:
        os.environ[START_MARK] = word
    else:
        os.environ.pop(START_MARK, None)

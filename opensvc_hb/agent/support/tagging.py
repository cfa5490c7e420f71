"""Tags the environment of each program that an action starts with its service.

The tags are set only during an action, also a manual one, so that a status evaluation belongs to no service.
The guardian finds the processes of an instance by them (`ownership`), and by a tag that survives a new
environment (`linux/tracking/process_tags`). Runs in: the main thread of a process that does one action at a
time.
"""

from __future__ import annotations

import os

from opensvc_hb.linux.tracking import process_tags
from opensvc_hb.node.ownership import ACTION_TAG, RESOURCE_TAG, SERVICE_TAG, TAGS, TOKEN_TAG, action_tags
from opensvc_hb.node.paths import Root

_runtime_dir = ""  # the run directory of the current action's root; "" before any action
_tagged_rid = ""  # the resource that this action tagged last


class tagged:  # noqa: N801  # used like a function after `with`; a class is faster than a generator
    """Tag the programs started in this context with the service and the verb.

    With `per_resource`, the caller must call `set_resource_tag` before it starts a program.
    """

    def __init__(self, root: Root, svcname: str, verb: str, per_resource: bool = False) -> None:
        self._tags_per_resource = per_resource
        self._tag_variables = action_tags(root.top, svcname, verb)
        self._run_dir = str(root.run)
        self._saved_env: dict[str, str] = {}

    def __enter__(self) -> None:
        global _runtime_dir, _tagged_rid  # noqa: PLW0603  # process-wide, like the environment
        if os.getenv(SERVICE_TAG) is not None:
            self._saved_env = {name: os.environ[name] for name in TAGS if name in os.environ}
        os.environ.update(self._tag_variables)
        _runtime_dir = self._run_dir
        _tagged_rid = ""
        if not self._tags_per_resource:
            _update_tag()

    def __exit__(self, *_error: object) -> None:
        for name in TAGS:
            os.environ.pop(name, None)
        os.environ.update(self._saved_env)
        process_tags.stop_tagging()


def set_action_tag(verb: str) -> None:
    """Tag programs with this verb from now on."""
    os.environ[ACTION_TAG] = verb
    _update_tag()


def set_resource_tag(rid: str) -> None:
    """Tag programs with this resource from now on."""
    global _tagged_rid  # noqa: PLW0603  # the tag is process-wide, like the environment
    if rid != _tagged_rid:
        os.environ[RESOURCE_TAG] = _tagged_rid = rid
        _update_tag()


def _update_tag() -> None:
    if not _runtime_dir:
        return
    tag_names = (SERVICE_TAG, ACTION_TAG, RESOURCE_TAG)
    tag_value = process_tags.set_tag(_runtime_dir, *(os.environ.get(name, "") for name in tag_names))
    if tag_value:
        os.environ[TOKEN_TAG] = tag_value
    else:
        os.environ.pop(TOKEN_TAG, None)

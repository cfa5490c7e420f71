"""Lets an action leave a small process behind that is not part of its service.

Such a process outlives its action by seconds and holds nothing. So that it is not killed with the service,
its environment has the tags of a stop action, and of a service that cannot exist.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Sequence

from opensvc_hb.linux.process.programs import (
    disown,
    start_detached,
)
from opensvc_hb.node.ownership import ROOT_TAG, action_tags

_NO_SERVICE = "(errand)"  # a placeholder that cannot be the name of a real service


def spawn_detached(python_code: str, arguments: Sequence[str]) -> int:
    """Run Python code in a detached process with only the standard library; return its pid."""
    process = start_detached(
        [sys.executable, "-I", "-S", "-c", python_code, *arguments],
        environment=action_tags(Path(os.environ.get(ROOT_TAG) or "/"), _NO_SERVICE, "stop"),
        folder=None,
        inherited_fds=None,
    )
    return disown(process)

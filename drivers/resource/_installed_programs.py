"""Checks that this node has the programs that a start needs. For `findings`; shared by drivers."""

from __future__ import annotations

import os
import shutil
from typing import Optional

from opensvc_hb.linux.process.table import SYSTEM_PATH


def is_installed(program: str, path: Optional[str] = None) -> bool:
    """Tell whether a program is in `path`, by default in PATH or the system's directories."""
    search_path = f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}"
    return shutil.which(program, path=search_path if path is None else path) is not None

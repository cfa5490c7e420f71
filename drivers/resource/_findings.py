"""Helps drivers to make findings. Shared by drivers; not a driver."""

import os
import shutil
from collections.abc import Iterable

from opensvc_hb.agent.resource import Finding, Severity
from opensvc_hb.linux.process.table import SYSTEM_PATH


def findings_of(severity: Severity, messages: Iterable[str], keyword: str = "") -> list[Finding]:
    return [Finding(message, severity=severity, keyword=keyword) for message in messages if message]


def is_installed(program: str, path: str | None = None) -> bool:
    """Tell whether a program is in `path`, by default in PATH or the system's directories."""
    search_path = f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}"
    return shutil.which(program, path=search_path if path is None else path) is not None

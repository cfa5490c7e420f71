"""Which disks does a monitored application need, although their sections say nothing about `monitor`?

Earlier releases of `hbmgr add` wrote such files. Only the file is read, so the answer holds for every agent.
"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.late_writes import DEVICE_PREFIXES
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.parsing.values import Kind

_TRUE_WORDS = ("true", "yes", "on", "1")
_DECIDING_KEYWORDS = ("monitor", "monitor_on", "disable_on", "optional_on", "always_on", "standby")


def unmonitored_disks(config: ResolvedConfig) -> Iterator[str]:
    """Yield the sections of these file systems."""
    sections = [section for section in config.file.sections if not _is_true(config, section, "disable")]
    applications = [section for section in sections if section.startswith(("app#", "container#"))]
    if len(config.nodes) < 2 or not any(_is_true(config, section, "monitor") for section in applications):
        return
    for section in sections:
        is_disk = section.startswith("fs#") and _word(config, section, "dev").startswith(DEVICE_PREFIXES)
        is_stated = any(_word(config, section, keyword) for keyword in _DECIDING_KEYWORDS)
        if is_disk and not is_stated and not _is_true(config, section, "optional"):
            yield section


def _is_true(config: ResolvedConfig, section: str, keyword: str) -> bool:
    return _word(config, section, keyword).lower() in _TRUE_WORDS


def _word(config: ResolvedConfig, section: str, keyword: str) -> str:
    try:
        return config.value(section, scoped(keyword, "", kind=Kind.DEVICE)) or ""
    except ValueError:  # the validation of the file reports a bad value
        return ""

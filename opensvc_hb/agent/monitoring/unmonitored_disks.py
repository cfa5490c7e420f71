"""Does a service move if its application fails, but not if it loses its disk?

Earlier releases of `hbmgr add` wrote such files. Only the file is read, so the answer holds for every agent.
"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.resource import Finding, Severity
from opensvc_hb.parsing.values import Kind

_TRUE_WORDS = ("true", "yes", "on", "1")
_DEVICE_PREFIXES = ("/dev/", "UUID=", "LABEL=", "PARTUUID=", "PARTLABEL=")


def unmonitored_disks(config: ResolvedConfig) -> Iterator[tuple[str, Finding]]:
    """Yield the section and the finding of each file system on a disk that says nothing about `monitor`."""
    sections = [section for section in config.file.sections if not _is_true(config, section, "disable")]
    applications = [section for section in sections if section.startswith(("app#", "container#"))]
    if len(config.nodes) < 2 or not any(_is_true(config, section, "monitor") for section in applications):
        return
    for section in sections:
        is_disk = section.startswith("fs#") and _word(config, section, "dev").startswith(_DEVICE_PREFIXES)
        if is_disk and not _word(config, section, "monitor") and not _is_true(config, section, "optional"):
            cause = (
                "if a node loses this disk, the service stays there and serves errors: "
                f"write  monitor = true  into [{section}], on each node"
            )
            fix = f"svcmgr -s {config.svcname} set --param {section}.monitor --value true"
            yield section, Finding(cause, fix, Severity.WARNING, "monitor", is_advisory=True)


def _is_true(config: ResolvedConfig, section: str, keyword: str) -> bool:
    return _word(config, section, keyword).lower() in _TRUE_WORDS


def _word(config: ResolvedConfig, section: str, keyword: str) -> str:
    try:
        return config.value(section, scoped(keyword, "", kind=Kind.DEVICE)) or ""
    except ValueError:  # the validation of the file reports a bad value
        return ""

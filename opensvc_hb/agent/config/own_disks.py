"""Does a service's file say that each node has a disk of its own for a file system?

Only the file is read, so the answer holds for every agent.
"""

from __future__ import annotations

from fnmatch import fnmatch

from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.parsing.values import Kind


def has_disk_on_each_node(config: ResolvedConfig, settings_section: str, rid: str) -> bool:
    """Tell whether the file accepts a difference of this section, or copies its data to the other nodes."""
    if any(fnmatch(rid, pattern) for pattern in _words(config, settings_section, "accept_differences")):
        return True
    mount_points = _words(config, rid, "mnt")
    syncs = [section for section in config.file.sections if section.startswith("sync#")]
    return any(_may_copy(config, section, mount_points) for section in syncs)


def _may_copy(config: ResolvedConfig, section: str, mount_points: list[str]) -> bool:
    """A copy for the drpnodes alone, or of other files, says nothing about the disks of the nodes."""
    if "nodes" not in _words(config, section, "target"):
        return False
    if _words(config, section, "type") not in ([], ["rsync"], ["docker"]):  # it copies devices or datasets
        return True
    for source in _words(config, section, "src"):
        folder = source.rstrip("/*") or "/"
        if is_below(folder, mount_points) or any(is_below(path, [folder]) for path in mount_points):
            return True
    return False


def _words(config: ResolvedConfig, section: str, keyword: str) -> list[str]:
    try:
        text = config.value(section, scoped(keyword, "", kind=Kind.PATHS)) or ""
    except ValueError:  # the validation of the file reports a bad value
        return []
    return text.replace(",", " ").split()

"""Detects a crashed daemon. A daemon leaves a mark while it runs, and removes it at a clean exit."""

from opensvc_hb.daemon.process.boot_detection import boot_identity
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

MARK_NAME = "hb.running"


def set_mark(root: Root) -> bool:
    """Set the mark; tell whether a daemon of this boot has left it behind."""
    boot_id = boot_identity()
    mark = StateFile(root.run / MARK_NAME, str)
    was_left_behind = mark.read("") == boot_id
    mark.try_write(boot_id)
    return was_left_behind


def remove_mark(root: Root) -> None:
    StateFile(root.run / MARK_NAME, str).try_remove()

"""Adds a drop-in to a systemd unit, as one file of ours that can be removed without a trace."""

import contextlib
from pathlib import Path

from opensvc_hb.agent.run_tool import run_systemctl
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.linux.kernel_files import is_run_by_systemd
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.paths import Root


def install(root: Root, unit: str, drop_in_text: str) -> None:
    """Write our drop-in for a unit, unless it already has this text."""
    # Raises ConfigurationError or WriteError if the file cannot be written.
    path = _drop_in_path(root, unit)
    if path.exists() and path.read_text(encoding="utf-8") == drop_in_text:
        return
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be made: {error.strerror}") from error
    replace_file(path, drop_in_text.encode(), 0o644)
    reload_systemd(root)


def remove(root: Root, unit: str) -> None:
    path = _drop_in_path(root, unit)
    if path.exists():
        remove_file(path)
        with contextlib.suppress(OSError):  # the directory may hold other drop-ins
            path.parent.rmdir()
        reload_systemd(root)


def reload_systemd(root: Root) -> None:
    if is_run_by_systemd(root.top):
        run_systemctl("daemon-reload")


def _drop_in_path(root: Root, unit: str) -> Path:
    return root.top / f"etc/systemd/system/{unit}.d/opensvc-hb.conf"

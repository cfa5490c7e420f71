"""How is a drop-in added to a systemd unit? As one file of ours, which can be removed without a trace.

Runs in: the process of a command.
"""

from __future__ import annotations

import contextlib
import subprocess
from pathlib import Path

from opensvc_hb.errors import ConfigurationError
from opensvc_hb.files import replace_file
from opensvc_hb.paths import Root


def put(place: Root, unit: str, text: str) -> None:
    """Write our drop-in for a unit, unless it already has this text."""
    # Raises ConfigurationError or WriteError if the file cannot be written.
    path = _path(place, unit)
    if path.exists() and path.read_text(encoding="utf-8") == text:
        return
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be made: {error.strerror}") from error
    replace_file(path, text.encode(), 0o644)
    tell_systemd(place)


def take_away(place: Root, unit: str) -> None:
    path = _path(place, unit)
    if path.exists():
        path.unlink()
        with contextlib.suppress(OSError):  # somebody else's drop-ins
            path.parent.rmdir()
        tell_systemd(place)


def runs_here(place: Root) -> bool:
    """Tell whether the root directory is / and the machine was booted with systemd."""
    return place.top == Path("/") and Path("/run/systemd/system").is_dir()


def tell_systemd(place: Root) -> None:
    if runs_here(place):
        subprocess.run(["systemctl", "daemon-reload"], capture_output=True, check=False)


def _path(place: Root, unit: str) -> Path:
    return place.top / f"etc/systemd/system/{unit}.d/opensvc-hb.conf"

"""What would keep this node from sending notifications? `hbmgr check` asks in advance."""

from __future__ import annotations

import os

from opensvc_hb.daemon.configuration.settings import Settings


def notification_problems(settings: Settings) -> list[str]:
    """Return a line with a remedy for each unusable `notify` or `metrics_directory`; runs no command."""
    problems: list[str] = []
    command = settings.notify
    metrics_dir = settings.metrics_directory
    if command is not None and not command.is_file():
        problems.append(f"hb.conf: hb.notify: {command}: there is no such file: nobody is told of a takeover")
    elif command is not None and not os.access(command, os.X_OK):
        problems.append(f"hb.conf: hb.notify: {command} cannot be run: chmod +x {command}")
    if metrics_dir is not None and not metrics_dir.is_dir():
        problems.append(
            f"hb.conf: hb.metrics_directory: {metrics_dir}: there is no such directory: name that of "
            "node_exporter's --collector.textfile.directory"
        )
    return problems

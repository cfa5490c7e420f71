"""What do signals mean to the daemon? End, read the files again, log more, log less.

Runs in: main thread; what takes a moment does it in a thread of its own.
"""

from __future__ import annotations

import signal
import threading
from typing import Callable, Mapping

from opensvc_hb.core.model.events import DaemonStopping, StopKind
from opensvc_hb.daemon.configuration.reloading import Configuration
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.process import boot_detection, logging_setup
from opensvc_hb.daemon.process.systemd_status import SystemdStatus


def install_signals(inbox: Inbox, configuration: Configuration, systemd: SystemdStatus) -> None:

    def request_stop() -> None:
        """On a system shutdown stop the services first; otherwise stop only the daemon."""
        kind = StopKind.LEAVE if boot_detection.shutdown_in_progress() else StopKind.RESTART
        inbox.put(DaemonStopping(kind))

    def on_stop(_number: int, _frame: object) -> None:
        threading.Thread(target=request_stop, name="stop", daemon=True).start()

    def on_reload(_number: int, _frame: object) -> None:
        if not systemd.is_ready:  # `ready` would tell systemd too early that the start is complete
            configuration.reload()
            return
        systemd.notifier.reloading()
        configuration.reload(lambda _loaded: systemd.notifier.ready())

    handlers: Mapping[int, Callable[[int, object], None]] = {
        signal.SIGTERM: on_stop,
        signal.SIGINT: on_stop,
        signal.SIGHUP: on_reload,
        signal.SIGUSR1: lambda *_: logging_setup.change_level(1),
        signal.SIGUSR2: lambda *_: logging_setup.change_level(-1),
    }
    for number, handler in handlers.items():
        signal.signal(number, handler)

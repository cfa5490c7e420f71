"""`hbmgr daemon`: what happens before the daemon's own modules are imported."""

from __future__ import annotations

from opensvc_hb.errors import ExitCode
from opensvc_hb.linux import lasting_mark
from opensvc_hb.linux.priority import hurry_threads
from opensvc_hb.paths import Root, node_name, root


def run_here() -> int:
    return int(run_daemon(root()))


def run_daemon(place: Root) -> ExitCode:
    # Before all imports: services that the previous daemon left running are stopped if this one is late.
    hurried = hurry_threads()
    lasting_mark.wash()
    from opensvc_hb.daemon.main import run

    run(place, node_name(), hurried)
    return ExitCode.DONE

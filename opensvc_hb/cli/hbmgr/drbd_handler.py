"""`hbmgr replica`: what DRBD calls when a disk has lost its other copy, or both copies have changed.

    handlers {
        fence-peer  "/usr/bin/hbmgr replica fence-peer";
        split-brain "/usr/bin/hbmgr replica split-brain";
    }

Writes are suspended while `fence-peer` runs. If it exits without a proof they stay suspended, because DRBD
does not ask again until the other replica is back. So the handler polls this node's daemon until there is a
verdict; without a proof, the expiry of this node's lease stops the service. DRBD reads the exit status, see
`core/storage/replica`.

Run by hand, `hbmgr replica split-brain` prints how to recover.

Source: drbd.conf(5), handlers: DRBD_RESOURCE names the resource.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
from typing import Any, Callable

from opensvc_hb.cli.hbmgr.asking import WrongInvocation, query, query_daemon
from opensvc_hb.client import DaemonError
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.paths import Root

POLL_S = 0.2
# If no daemon runs for this long, no service waits for the verdict: the guardian has stopped it.
NO_DAEMON_LIMIT_S = 60.0
# The same if the daemon knows no service with this disk for this long; it may have just started.
UNKNOWN_DISK_LIMIT_S = 10.0


def run(options: argparse.Namespace, root: Root) -> ExitCode:
    resource = os.environ.get("DRBD_RESOURCE", "")
    if not resource and options.handler == "split-brain":
        recovery_cmds = query(root, {"request": "replica"})["ways_out"]
        print("\n".join(recovery_cmds) or "no disk of a service here has two copies that are apart for good")
        return ExitCode.DONE
    if not resource:
        raise WrongInvocation("replica: DRBD calls this, with the name of its resource in DRBD_RESOURCE")
    if options.handler == "split-brain":
        answer = query_daemon(root, {"request": "split-brain", "resource": resource})
        return ExitCode.DONE if answer.get("ok") else ExitCode.FAILED
    return ExitCode(fence_peer(resource, lambda message: query_daemon(root, message)))


def fence_peer(
    resource: str,
    ask_daemon: Callable[[dict[str, Any]], dict[str, Any]],
    clock: Callable[[], float] = boottime,
    sleep: Callable[[float], None] = time.sleep,
) -> int:
    """Poll the daemon until it knows whether to write without the peer; return DRBD's exit status."""
    answered_at = known_at = clock()
    while True:
        try:
            answer = ask_daemon({"request": "replica", "resource": resource})
        except DaemonError as error:
            if clock() >= answered_at + NO_DAEMON_LIMIT_S:
                print(f"hbmgr: {resource}: {error}", file=sys.stderr)
                return int(ExitCode.FAILED)
        else:
            answered_at = clock()
            no_daemon = answer.get("code") == ExitCode.NOT_RUNNING
            known_at = known_at if no_daemon else answered_at
            if answered_at >= known_at + UNKNOWN_DISK_LIMIT_S:
                print(f"hbmgr: {answer.get('error')}", file=sys.stderr)
                return int(ExitCode.FAILED)
            if answer.get("status") is not None:
                print(f"hbmgr: {resource}: {answer['proof']}", file=sys.stderr)
                return int(answer["status"])
        sleep(POLL_S)  # the daemon's answer changes by itself

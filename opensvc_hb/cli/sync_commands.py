"""The actions of svcmgr that send copies to other nodes, and those that the sending node calls there.

`syncnodes`, `syncdrp`, `syncall` send; `presync` and `postsync` validate the service's file before and after;
`print node` answers a node that is about to send.

Without --waitlock they do not wait for the lock: the next sync comes soon.
"""

from __future__ import annotations

import sys
from dataclasses import replace
from typing import Callable, Mapping, Optional

from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.progress import Progress
from opensvc_hb.agent.service_file.names import make_heartbeat_command
from opensvc_hb.cli.svcmgr_options import CommandLine, seconds_of
from opensvc_hb.errors import ExitCode

PRINT_NODE = "print_node"  # an action that is about no service


def handlers(
    loader: Loader, line: CommandLine, cluster: bool, progress: Optional[Progress] = None
) -> Mapping[str, Callable[[str], int]]:
    """Return the function for each action on one service, by the action's name."""

    def send(svcname: str) -> int:
        from opensvc_hb.agent.script_services import ForeignService, foreign_line
        from opensvc_hb.agent.sequences import Options
        from opensvc_hb.agent.sync.action import run_sync

        foreign = foreign_line(loader.root, svcname)
        if foreign is not None:
            return ForeignService(loader.root, foreign, loader.log(svcname)).act(line.action, cluster)
        options = Options(
            cluster=cluster,
            force=line.has("force"),
            dry_run=line.has("dry-run"),
            rids=line.items("rid"),
            tags=line.items("tags"),
            wait_lock_s=seconds_of(line.options.get("waitlock"), 0.0),
        )
        service = loader.service(svcname, cluster)
        if service.of_group("hb") and not options.dry_run:
            make_heartbeat_command(loader.root, svcname)
        if options.force:
            from opensvc_hb.agent.sync.renewal import renew

            ended = renew(loader, service, options, _agrees, progress)
            if ended is not None:
                return ended
            copies = {member.rid for member in service.of_group("sync")}
            options = replace(options, rids=tuple(rid for rid in options.rids if rid in copies))
        return run_sync(loader, service, line.action, options, line.has("cron"), progress)

    def judge(svcname: str) -> int:
        from opensvc_hb.agent.sync.action import judge_arrived

        return judge_arrived(loader, svcname)

    return {"syncnodes": send, "syncdrp": send, "syncall": send, "presync": judge, "postsync": judge}


def _agrees(what: str) -> bool:
    """Ask for confirmation at the terminal; without a terminal, return False."""
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    sys.stderr.write(f"{what}. Stop it, and start it again? [y/N] ")
    sys.stderr.flush()
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def print_node(loader: Loader, line: CommandLine) -> int:
    """Print this node's facts for another node that is about to send copies."""
    from opensvc_hb.agent.sync.remote import NodeFacts, facts_line

    configuration = loader.node_configuration
    environment = configuration.environment if configuration.is_environment_set else ""
    facts = NodeFacts(loader.node, str(loader.root.top), environment)
    if line.has("format"):
        sys.stdout.write(f"{facts_line(facts)}\n")
    elif configuration.wrong:
        sys.stderr.writelines(f"{error}\n" for error in configuration.wrong)
        return int(ExitCode.FAILED)
    else:
        sys.stdout.write(f"node {facts.node}\nroot {facts.top}\nhost mode {configuration.environment}\n")
    return int(ExitCode.DONE)

"""Lists the commands of hbmgr, one on each line, in the order of `hbmgr help`.

The modules are named, not imported, so that a command loads only its own code.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple


class Entry(NamedTuple):
    """A command, as far as `hbmgr help` needs to know it."""

    name: str
    module: str  # the module below `opensvc_hb.cli.hbmgr` whose `COMMANDS` has this name
    summary: str


Groups = Mapping[str, Sequence[Entry]]  # the commands by their heading in the help

# The commands of daily work, by task.
MAIN_GROUPS: Groups = {
    "see what happens": [
        Entry("status", "status.command", "show alarms, nodes, heartbeats, services and replication lag"),
        Entry("check", "commands.check", "report problems, and how to fix them"),
        Entry("events", "history.events", "show each failover, and why; without SVC, all decisions"),
        Entry("logs", "commands.logs", "show a service's log and its application's; -f follows"),
    ],
    "move, start and stop a service": [
        Entry("switch", "commands.services", "switchover: move a service to another node, or --to NODE"),
        Entry("restart", "commands.restart", "restart a service's application where it runs"),
        Entry("on", "commands.services", "start a service, and let it fail over"),
        Entry("off", "commands.services", "stop a service wherever it runs, and keep it off on all nodes"),
    ],
    "maintain a node": [
        Entry("standby", "commands.node", "maintenance mode for a node: move its services away"),
        Entry("online", "commands.node", "end a node's maintenance mode"),
    ],
}

OTHER_GROUPS: Groups = {
    "first steps": [
        Entry("demo", "demo", "watch a failover between two temporary nodes on this machine"),
        Entry("setup", "changes.setup", "make two nodes a cluster, or add a node to one"),
        Entry("add", "changes.add", "make an application highly available, with its virtual IP"),
        Entry("notify", "changes.notify", "have incidents sent to a chat, a phone or a mailbox"),
    ],
    "work on a service": [
        Entry("sync", "changes.services", "give the standby nodes the active node's settings and images"),
        Entry("hold", "commands.services", "maintenance mode for a service: leave it unmanaged"),
        Entry("retry", "commands.services", "try again what failed to start or stop, after its repair"),
        Entry("drill", "changes.drill", "test a switchover and a failback, and time the outage"),
        Entry("giveback", "commands.services", "failback: move a service to the first node that can take it"),
        Entry("remove", "changes.services", "stop a service on all nodes and remove its file; its data stay"),
    ],
    "monitoring and support": [
        Entry("web", "web.command", "show the cluster in a browser; on all nodes: web enable"),
        Entry("report", "report.command", "write a page for a browser: availability and outages"),
        Entry("links", "status.command", "show each heartbeat link, with counters"),
        Entry("dismiss", "commands.dismiss", "end the alarms about past events, on all nodes"),
        Entry("health", "monitoring", "answer as a check of Nagios, Icinga or Checkmk"),
        Entry("metrics", "status.command", "print what Prometheus reads of this node"),
        Entry("support", "support.command", "pack files, status and logs of all nodes, without secrets"),
    ],
    "this node's daemon": [
        Entry("reload", "commands.node", "have the daemon read its files again"),
        Entry("leave", "commands.node", "hand the services to the other nodes, and end the daemon"),
        Entry("daemon", "commands.node", "run the daemon in the foreground"),
    ],
    "a service on this node only": [
        Entry("stop", "commands.services", "stop a service here; it may start again at once, here or there"),
        Entry("start", "commands.services", "start a service here, as far as the rules permit"),
        Entry("freeze-stop", "commands.services", "stop a service here, and keep it from starting here"),
        Entry("freeze-start", "commands.services", "keep a service running here, even without the daemon"),
        Entry("unfreeze", "commands.services", "give a frozen service back to the heartbeat"),
    ],
    "storage and replication": [
        Entry("protect", "changes.services", "reserve a shared disk, or choose another protection for it"),
        Entry("move-data", "changes.services", "move further directories to the disk of a service"),
        Entry("mount", "changes.services", "mount the disks of a service that is off, on this node only"),
        Entry("unmount", "changes.services", "unmount them, so that the service can start again"),
        Entry("replica", "drbd_handler", "verify or attach a replica of DRBD; also DRBD's handlers"),
    ],
    "after a repair by hand": [
        Entry("rejoin", "changes.services", "let a node that was restored from a backup run services again"),
        Entry(
            "force-stop", "commands.services", "declare a service STOPPED here after a failure; runs nothing"
        ),
        Entry("force-start", "commands.services", "declare a service STARTED here; runs nothing"),
    ],
    "fencing": [
        Entry("confirm-dead", "commands.node", "manual fencing: confirm that a silent node is off"),
        Entry("guard", "check.guard_test", "test the lease, the watchdog and all other fencing"),
        Entry("fence", "fence", "show and test the fence devices (STONITH)"),
    ],
    "set up and inspect": [
        Entry("keygen", "keygen", "make the cluster's key, or take the next step of its rotation"),
        Entry("config", "commands.check", "check nodes, monitor, key, hb.conf and the services' files"),
        Entry("clear-disk", "changes.clear_disk", "erase a disk that the heartbeat will use"),
        Entry("agent", "agent", "show which OpenSVC agent starts and stops the services"),
    ],
    "install with pip": [
        Entry("install", "installation", "after pip: install or renew the units, commands and manuals"),
        Entry("uninstall", "installation", "hand the services over, and remove the files of install"),
    ],
    "from OpenHA, and tools": [
        Entry(
            "import", "commands.openha", "take over the configuration and states of an OpenHA installation"
        ),
        Entry("migrate", "commands.openha", "move this node from OpenHA to here, or back; services run on"),
        Entry("compat", "commands.openha", "create or remove a directory with OpenHA's layout and commands"),
        Entry("decode", "decode", "show the content of a captured heartbeat or heartbeat area"),
        Entry("simulate", "simulate", "test the rules on simulated clusters with random faults"),
    ],
}

# These load much code, and most ask the other nodes, before they have anything to print.
SLOW_TO_BEGIN = frozenset(
    [
        "add",
        "clear-disk",
        "drill",
        "guard",
        "import",
        "migrate",
        "mount",
        "move-data",
        "protect",
        "rejoin",
        "remove",
        "replica",
        "restart",
        "setup",
        "simulate",
        "sync",
        "unmount",
        "web",
    ]
)


def all_entries() -> dict[str, Entry]:
    entries = {}
    for group in (*MAIN_GROUPS.values(), *OTHER_GROUPS.values()):
        for entry in group:
            entries[entry.name] = entry
    return entries

"""Lists the commands of hbmgr, one on each line, in the order of `hbmgr help`.

The modules are named, not imported, so that a command loads only its own code.
"""

from __future__ import annotations

from typing import Mapping, NamedTuple, Sequence


class Entry(NamedTuple):
    """A command, as far as `hbmgr help` needs to know it."""

    name: str
    module: str  # the module below `opensvc_hb.cli.hbmgr` whose `COMMANDS` has this name
    summary: str


Groups = Mapping[str, Sequence[Entry]]  # the commands by their heading in the help

# The commands that each user needs, in the order in which a new user needs them.
MAIN_GROUPS: Groups = {
    "first steps": [
        Entry("demo", "demo", "watch a takeover between two temporary nodes on this machine"),
        Entry("setup", "changes.setup", "make two nodes a cluster, or add a node to one"),
        Entry("add", "changes.add", "make an application a service of the cluster; asks for details"),
        Entry("notify", "changes.notify", "have incidents sent to a chat, a phone or a mailbox"),
    ],
    "see what happens": [
        Entry("status", "status.command", "show alarms, peers, links and services"),
        Entry("check", "commands.check", "report problems, and how to fix them"),
        Entry("events", "history.events", "show when a service moved, and why; without SVC, all decisions"),
        Entry("logs", "commands.running_node", "show a service's log and its application's; -f follows"),
    ],
    "daily work": [
        Entry("sync", "changes.services", "give the other nodes the running node's files and images"),
        Entry("switch", "commands.services", "move a service to another node; --to NODE chooses that node"),
        Entry("restart", "commands.running_node", "restart a service's application where it runs"),
        Entry("off", "commands.services", "stop a service wherever it runs, and keep it off on all nodes"),
        Entry("on", "commands.services", "have a service run, also a new one, on any of its nodes"),
        Entry("standby", "commands.node", "move a node's services away; it starts none until online"),
        Entry("online", "commands.node", "end a node's standby"),
    ],
}

OTHER_GROUPS: Groups = {
    "work on a service": [
        Entry("hold", "commands.services", "maintenance mode: leave a service as it is on all nodes"),
        Entry("retry", "commands.services", "try again what failed to start or stop, after its repair"),
        Entry("drill", "changes.drill", "move a service to another node and back, and time its outage"),
        Entry("giveback", "commands.services", "move a service to the first of its nodes that can take it"),
        Entry("remove", "changes.services", "stop a service on all nodes and remove its file; its data stay"),
    ],
    "show more": [
        Entry("links", "status.command", "show each line of the monitor file, with counters"),
        Entry("web", "web.command", "show the cluster in a browser; on all nodes: web enable"),
        Entry("report", "report.command", "write a page for a browser: where services ran, their outages"),
    ],
    "this node's daemon": [
        Entry("reload", "commands.node", "have the daemon read its files again"),
        Entry("leave", "commands.node", "hand the services to the other nodes, and end the daemon"),
        Entry("daemon", "commands.node", "run the daemon in the foreground"),
    ],
    "a service on this node alone": [
        Entry("stop", "commands.services", "stop a service here; it may start again at once, here or there"),
        Entry("start", "commands.services", "start a service here, as far as the rules permit"),
        Entry("freeze-stop", "commands.services", "stop a service here, and keep it from starting here"),
        Entry(
            "freeze-start",
            "commands.services",
            "keep a service running here, even without the daemon",
        ),
        Entry("unfreeze", "commands.services", "give a frozen service back to the heartbeat"),
    ],
    "work on a service's data": [
        Entry("protect", "changes.services", "keep a paused node from writing to a service's shared disk"),
        Entry("move-data", "changes.services", "move further directories to the disk of a service"),
        Entry("mount", "changes.services", "mount the disks of a service that is off, on this node only"),
        Entry("unmount", "changes.services", "unmount them, so that the service can start again"),
    ],
    "after a repair by hand": [
        Entry("rejoin", "changes.rejoin", "make a node that was restored from a backup a spare again"),
        Entry(
            "force-stop", "commands.services", "declare a service STOPPED here after a failure; runs nothing"
        ),
        Entry("force-start", "commands.services", "declare a service STARTED here; runs nothing"),
    ],
    "make sure that a silent node is dead": [
        Entry("confirm-dead", "commands.node", "confirm that a silent node is dead: takeovers go on"),
        Entry("guard", "check.guard_test", "test everything that can prove a silent node dead"),
        Entry("fence", "fence", "show and test the devices that switch other nodes off"),
    ],
    "set up and inspect": [
        Entry("keygen", "keygen", "make the cluster's key, or take the next step of its rotation"),
        Entry("config", "commands.check", "check nodes, monitor, key, hb.conf and the services' files"),
        Entry("clear-disk", "changes.clear_disk", "erase a disk that the heartbeat will use"),
        Entry("agent", "agent", "tell which OpenSVC agent starts and stops the services"),
    ],
    "install with pip": [
        Entry("install", "installation", "after pip: install or renew the units, commands and manuals"),
        Entry("uninstall", "installation", "hand the services over, and remove the files of install"),
    ],
    "monitoring and support": [
        Entry("dismiss", "commands.dismiss", "end the alarms about past events, on all nodes"),
        Entry("health", "monitoring", "answer as a check of Nagios, Icinga or Checkmk"),
        Entry("metrics", "status.command", "print what Prometheus reads of this node"),
        Entry("support", "support.command", "pack files, status and logs of all nodes, without secrets"),
    ],
    "from OpenHA, and tools": [
        Entry(
            "import", "commands.openha", "take over the configuration and states of an OpenHA installation"
        ),
        Entry("migrate", "commands.openha", "move this node from OpenHA to here, or back; services run on"),
        Entry("compat", "commands.openha", "create or remove a directory with OpenHA's layout and commands"),
        Entry("decode", "decode", "show the content of a captured heartbeat or heartbeat area"),
        Entry("simulate", "simulate", "test the rules on simulated clusters with random faults"),
        Entry("replica", "drbd_handler", "verify or attach a replica of DRBD; also DRBD's handlers"),
    ],
}


def all_entries() -> dict[str, Entry]:
    """Return each command's entry by its name."""
    entries = {}
    for group in (*MAIN_GROUPS.values(), *OTHER_GROUPS.values()):
        for entry in group:
            entries[entry.name] = entry
    return entries

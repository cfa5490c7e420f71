"""Which commands and options does hbmgr accept, and what is suggested for an unknown word?

Options may come before or after the command. Pure, except that it prints help texts.
"""

from __future__ import annotations

import argparse
import difflib
import textwrap
from pathlib import Path
from typing import Any, Callable, Collection, Mapping, Sequence

from opensvc_hb import __version__
from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root

Run = Callable[[argparse.Namespace, Root], ExitCode]
AddCommandParser = Callable[[str, str], Any]  # adds a command with its text, and returns its parser

VERBS: Mapping[str, str] = {
    "on": "have a service run, also a new one, on any of its nodes",
    "off": "end a service wherever it runs, and keep it off on all nodes",
    "hold": "leave a service as it is on all nodes while you work on it",
    "retry": "try again what failed to start or stop, after its repair",
    "freeze-stop": "stop a service here, and keep it from starting here",
    "freeze-start": "keep a service as it runs here, daemon or no daemon: maintenance",
    "unfreeze": "give a frozen service back to the heartbeat",
    "start": "start a service here, as far as the rules permit",
    "stop": "stop a service here; it may start again at once, here or there",
    "force-start": "declare a service STARTED here; runs nothing",
    "force-stop": "declare a service STOPPED here after a failure; runs nothing",
    "switch": "move a service to another node; with --to NODE, on any node",
    "giveback": "move a service to the first of its nodes that can take it",
}

# Verbs that apply to a service on all its nodes; only `off` has --force.
TARGET_VERBS = ("on", "off", "hold", "retry")

EPILOGUE = """\
exit status:
  0 done  1 failed  2 wrong usage  3 daemon not running, or no such service
  4 state unknown  5 refused  6 configuration error  8 timed out  9 partly done
"""

# The commands that most people need on most days, grouped by purpose.
DAILY: Sequence[tuple[str, Sequence[str]]] = (
    ("show the state", ("status", "links", "check", "web")),
    ("show the history", ("events", "report")),
    ("run a service", ("add", "on", "retry", "remove")),
    ("move a service", ("switch", "giveback", "drill")),
    ("end a service, or work on it", ("off", "hold")),
    ("work on this node", ("standby", "online", "leave", "reload")),
)

STOP_VERBS_HELP = (
    "Which word ends a service? off, on all nodes. freeze-stop: on this node alone. stop: here, and it may "
    "start again at once. hold lets it run; force-stop, after a repair by hand, runs nothing."
)

OTHER_GROUPS: Sequence[tuple[str, Sequence[str]]] = (
    ("on this node alone", ("stop", "start", "freeze-stop", "freeze-start", "unfreeze")),
    ("after a repair by hand", ("force-stop", "force-start")),
    ("make sure that a silent node is dead", ("confirm-dead", "guard", "fence")),
    ("set up and inspect", ("setup", "keygen", "config", "clear-disk", "agent", "daemon")),
    ("monitoring and support", ("health", "metrics", "notify", "support")),
    ("from OpenHA, and tools", ("import", "migrate", "compat", "decode", "simulate", "replica")),
)

# Commands of other cluster programs, and ours for the same purpose.
SYNONYMS: Mapping[str, str] = {
    "freeze": "hold",
    "thaw": "unfreeze",
    "enable": "on",
    "disable": "off",
    "move": "switch",
    "failover": "switch",
    "takeover": "switch",
    "relocate": "switch",
    "log": "events",
    "logs": "events",
    "journal": "events",
    "history": "events",
    "list": "status",
    "ls": "status",
    "show": "status",
    "top": "status",
    "validate": "check",
}

WIDTH = 80


class HbmgrParser(argparse.ArgumentParser):
    """The parser of the whole command line, whose help is an overview."""

    texts: Mapping[str, str] = {}

    def format_help(self) -> str:
        """Return the list of commands, grouped by purpose."""
        lines = [
            "usage: hbmgr COMMAND [SVC[,SVC...]] [OPTION...]",
            "       hbmgr help COMMAND",
            "       hbmgr -h | --help | --version",
            "",
            "Show and control the services of the cluster from this node.",
        ]
        lines += [*self._grouped(DAILY), "", *textwrap.wrap(STOP_VERBS_HELP, WIDTH, break_on_hyphens=False)]
        return "\n".join([*lines, *self._grouped(OTHER_GROUPS), "", EPILOGUE])

    def daily_help(self) -> str:
        return "\n".join(["usage: hbmgr COMMAND", *self._grouped(DAILY), "", "All commands: hbmgr help"])

    def _grouped(self, groups: Sequence[tuple[str, Sequence[str]]]) -> list[str]:
        lines = []
        for title, names in groups:
            lines += ["", f"{title}:"]
            for name in names:
                head = f"  {name:<13} "
                lines += textwrap.wrap(
                    self.texts[name], WIDTH, initial_indent=head, subsequent_indent=" " * len(head)
                )
        return lines


def make_parser(runs: Mapping[str, Run]) -> HbmgrParser:
    """Return the parser of the command line."""
    # `runs`: the function for each command; the verbs on services share one, under the key `verb`.
    parser = HbmgrParser(prog="hbmgr")
    parser.add_argument("--version", action="version", version=f"hbmgr {__version__}")
    commands = parser.add_subparsers(
        dest="command", metavar="COMMAND", required=True, parser_class=argparse.ArgumentParser
    )
    texts = {}

    def add(name: str, text: str) -> Any:
        command = commands.add_parser(name, help=text, description=text[0].upper() + text[1:] + ".")
        command.add_argument("--format", choices=("text", "json"), default="text", help="default text")
        command.set_defaults(run=runs["verb" if name in VERBS else name])
        texts[name] = text
        return command

    for add_group in _GROUPS:
        add_group(add)
    parser.texts = texts
    return parser


def _add_display(add: AddCommandParser) -> None:
    add("daemon", "run this node's daemon in the foreground")
    status = add("status", "show alarms, peers, links and services")
    status.add_argument("services", nargs="?", metavar="SVC[,SVC...]", help="only these, with their alarms")
    status.add_argument("--all", action="store_true", help="also the lease, each link, and each rule")
    status.add_argument("--exit-code", action="store_true", help="0 no alarm, 1 alarms")
    status.add_argument("--watch", "-w", action="store_true", help="draw it again and again, until Ctrl-C")
    status.add_argument(
        "--interval",
        type=_seconds,
        default=1.0,
        metavar="SECONDS",
        help="with --watch: between two looks (1)",
    )
    add("links", "show each line of the monitor file, with counters")
    add("metrics", "print what Prometheus reads of this node")
    add("health", "answer as a check of Nagios, Icinga or Checkmk")
    add("notify", "send a test through the command of notify").add_argument("what", choices=("test",))
    support = add("support", "pack files, status and logs of all nodes, without secrets")
    support.add_argument("--output", type=Path, metavar="FILE", help="(hbmgr-support-NODE-TIME.tar.gz)")
    support.add_argument("--told", action="store_true", help=argparse.SUPPRESS)
    events = add("events", "show when a service moved, and why; without SVC, all decisions")
    events.add_argument("service", nargs="?", metavar="SVC", help="only this service")
    events.add_argument("--all", action="store_true", help="every entry, not only each move of SVC")
    events.add_argument("--last", type=_count, metavar="N", help="so many entries (50; 0: all)")
    events.add_argument(
        "--since", metavar="WHEN", help="later than that: 2h, 30min, 03:12, '2014-06-12 03:12'"
    )
    events.add_argument(
        "--follow", "-f", action="store_true", help="then each new one as it comes, until Ctrl-C"
    )
    events.add_argument("--explain", action="store_true", help="how SVC last came from another node")
    events.add_argument(
        "--journal", type=Path, metavar="FILE", action="append", help="with --explain: another node's journal"
    )
    report = add("report", "write a page for a browser: where services ran, their outages")
    report.add_argument("--since", default="30d", metavar="WHEN", help="from then on: 12h, 2026-06-01 (30d)")
    report.add_argument(
        "--journal",
        type=Path,
        metavar="FILE",
        action="append",
        help="another node's journal, if ssh gets none",
    )
    web = add("web", "show the cluster as a page in a browser; it only reads")
    web.add_argument("--listen", default="127.0.0.1:8480", metavar="ADDRESS:PORT", help="(127.0.0.1:8480)")
    web.add_argument(
        "--password-file", type=Path, metavar="FILE", help="needed for an address that others reach"
    )
    web.add_argument("--certificate", type=Path, metavar="FILE", help="PEM; the page is served by TLS")
    web.add_argument("--certificate-key", type=Path, metavar="FILE", help="if it has a file of its own")


def _add_service(add: AddCommandParser) -> None:
    new = add("add", "write the file of a new service on all nodes; asks for what no option says")
    new.add_argument("service", metavar="SVC")
    new.add_argument("--unit", metavar="UNIT", help="a systemd unit")
    new.add_argument("--container", metavar="NAME", help="a container that podman or docker has here")
    new.add_argument("--image", metavar="IMAGE", help="for a new container of podman's")
    new.add_argument("--compose", metavar="FILE", help="a compose file")
    new.add_argument("--script", metavar="FILE", help="called with start, stop or status")
    new.add_argument("--vm", metavar="NAME", help="a virtual machine of libvirt's")
    new.add_argument("--disk", metavar="DEVICE", help="with its data; all nodes see it")
    new.add_argument("--mount", metavar="DIRECTORY", help="where the disk is mounted")
    new.add_argument("--mkfs", action="store_true", help="make an ext4 if the disk is blank")
    new.add_argument("--move-data", action="store_true", help="move its volumes and other data there, too")
    new.add_argument("--data-from", metavar="NODE|disk", help="whose data count if several have some")
    new.add_argument("--ip", action="append", default=[], metavar="ADDRESS", help="that moves with it")
    new.add_argument(
        "--kw", action="append", default=[], metavar="SECTION.KEYWORD=TEXT", help="what else it says"
    )
    new.add_argument(
        "--check", action="append", default=[], metavar="COMMAND", help="exits with 0 on a fit node"
    )
    new.add_argument("--failback", metavar="SECONDS", help="after which it returns to its first node")
    new.add_argument("--after", action="append", default=[], metavar="SVC", help="start it after that one")
    new.add_argument("--start", action="store_true", help="start it, too")
    new.add_argument("--dry-run", action="store_true", help="show the file and the steps; write nothing")
    remove = add("remove", "stop a service on all nodes and remove its file; its data stay")
    remove.add_argument("service", metavar="SVC")
    drill = add("drill", "move a service to another node and back, and tell how long it was away")
    drill.add_argument("service", nargs="?", metavar="SVC[,SVC...]")
    drill.add_argument("--all", action="store_true", help="each service that runs, one after the other")
    drill.add_argument("--yes", action="store_true", help="begin without a question")
    for name, text in VERBS.items():
        verb = add(name, text)
        verb.add_argument("services", nargs="?", metavar="SVC[,SVC...]", help="service names or hb names")
        verb.add_argument("--all", action="store_true", help="every service of this node")
        if name in TARGET_VERBS and name != "off":
            verb.set_defaults(force=False)
        else:
            verb.add_argument("--force", action="store_true", help="do it although it is refused as unsafe")
        if name == "switch":
            verb.add_argument("--to", metavar="NODE", help="the node that is to run it; works on any node")
        verb.add_argument("--reason", default="", help="why, for the journal and the next colleague")


def _add_node(add: AddCommandParser) -> None:
    sub = add("confirm-dead", "confirm that a silent node is dead: takeovers go on")
    sub.add_argument("node", metavar="NODE")
    sub.add_argument("--reason", required=True, help="how you know; it is kept in the journal")
    sub.add_argument("--force", action="store_true", help="although beats arrive that our key does not open")
    standby = add("standby", "move a node's services away; it starts none until online")
    standby.add_argument("--force", action="store_true", help="stop the services that cannot move")
    for command in (standby, add("online", "end a node's standby")):
        command.add_argument("node", nargs="?", metavar="NODE", help="(this node)")
        command.add_argument("--reason", default="", help="why, for the journal and the next colleague")
    leave = add("leave", "hand the services to the other nodes, and end the daemon")
    leave.add_argument("--force", action="store_true", help="although a service does not stop")
    reload = add("reload", "have the daemon read its files again")
    reload.add_argument(
        "--force", action="store_true", help="take it although protection is lost, or a service is forgotten"
    )


def _add_check(add: AddCommandParser) -> None:
    config = add("config", "check nodes, monitor, key, hb.conf and the services' files")
    config.add_argument("what", choices=("check",))
    check = add("check", "report problems, and how to fix them")
    for command in (config, check):
        command.add_argument(
            "--all", action="store_true", help="notes, too, and what would happen in a failure"
        )
    decode = add("decode", "show the content of a captured beat or disk slot")
    decode.add_argument("file", type=Path, metavar="FILE")
    simulation = add("simulate", "test the rules on simulated clusters with random faults")
    simulation.add_argument("--seed", type=_count, default=1, metavar="N", help="same seed, same trace")
    simulation.add_argument(
        "--steps", type=_count, default=20_000, metavar="N", help="events given to a node (%(default)s)"
    )
    profiles = "quiet lossy partition disk chaos resources reload"
    profiles += " wishes ears fences reserved silences suspended twins copies placement"
    simulation.add_argument(
        "--faults", choices=profiles.split(), default="chaos", help="what goes wrong (chaos)"
    )
    simulation.add_argument("--nodes", type=int, choices=range(2, 9), default=2, help="in each cluster (2)")
    simulation.add_argument("--save", type=Path, metavar="FILE", help="write a failing schedule there")


def _add_openha(add: AddCommandParser) -> None:
    importing = add("import", "take over the configuration and states of an OpenHA installation")
    importing.add_argument("directory", nargs="?", type=Path, metavar="DIR", help="/usr/local/cluster, or /")
    importing.add_argument("--dry-run", action="store_true", help="show what would be written; write nothing")
    importing.add_argument(
        "--unfreeze", action="store_true", help="later, with the daemon: unfreeze what was not frozen there"
    )
    migrate = add("migrate", "move this node from OpenHA to here, or back; services run on")
    migrate.add_argument("directory", type=Path, metavar="DIR", help="OpenHA's: /usr/local/cluster, or /")
    migrate.add_argument("--back", action="store_true", help="from our daemon to OpenHA")
    compat = add("compat", "create or remove a directory with OpenHA's layout and commands")
    compat.add_argument("what", choices=("install", "remove"))
    compat.add_argument("--prefix", type=Path, metavar="DIR", help="where (/usr/local/cluster)")
    agent = add("agent", "tell which OpenSVC agent starts and stops the services")
    agent.add_argument(
        "what", nargs="?", choices=("install", "remove", "check"), help="our driver in the OpenSVC agent"
    )


def _add_fence(add: AddCommandParser) -> None:
    fence = add("fence", "show and test the devices that switch other nodes off")
    fence.add_argument("what", choices=("list", "describe", "test"))
    fence.add_argument("name", nargs="?", metavar="AGENT|NODE", help="describe AGENT, test NODE")
    fence.add_argument("--off", action="store_true", help="with test: really switch the node off")
    guard = add("guard", "test everything that can prove a silent node dead")
    guard.add_argument("what", choices=("test",), metavar="test")
    guard.add_argument(
        "services", nargs="?", metavar="SVC[,SVC...]", help="only these services' reserved disks"
    )


def _add_setup(add: AddCommandParser) -> None:
    clear = add("clear-disk", "erase a disk that the heartbeat will use")
    clear.add_argument("device", metavar="DEVICE", help="as the monitor file names it")
    clear.add_argument("--force", action="store_true", help="do not ask: what is on the disk is lost")
    setup = add("setup", "make two nodes a cluster, or add a node to one")
    setup.add_argument("node", nargs="?", metavar="NODE", help="the other node, as ssh reaches it")
    setup.add_argument(
        "--networks", metavar="IF[,IF]", help="interfaces here that carry beats (all that fit)"
    )
    setup.add_argument("--disk", metavar="DEVICE", help="an empty disk that all nodes see")
    setup.add_argument("--etcd", metavar="URL[,URL]", help="an etcd on a third machine")
    setup.add_argument(
        "--etcd-prefix", default="/web/", metavar="KEY", help="its keys begin so (%(default)s)"
    )
    setup.add_argument("--etcd-ca", type=Path, metavar="FILE", help="certificate that its own is signed by")
    setup.add_argument("--etcd-user", metavar="USER")
    setup.add_argument("--etcd-password-file", type=Path, metavar="FILE")
    setup.add_argument(
        "--card", action="append", default=[], metavar="NODE=ADDRESS", help="a node's management card (IPMI)"
    )
    setup.add_argument("--card-user", metavar="USER")
    setup.add_argument("--card-password-file", type=Path, metavar="FILE")
    setup.add_argument(
        "--networks-alone", action="store_true", help="no guard: cut off, each node runs the services"
    )
    setup.add_argument(
        "--timeout",
        type=_seconds,
        default=5.0,
        metavar="SECONDS",
        help="of silence before a takeover (5); 10 for machines that are moved or snapshotted running, or "
        "services that take longer than a second to stop",
    )
    setup.add_argument("--dry-run", action="store_true", help="show what would be written; write nothing")
    setup.add_argument("--told", action="store_true", help=argparse.SUPPRESS)
    replica = add("replica", "tell DRBD whether this node may write without the other copy")
    replica.add_argument("handler", choices=("fence-peer", "split-brain"), help="as in DRBD's configuration")
    keygen = add("keygen", "make the cluster's key, or take the next step of its rotation")
    keygen.add_argument("--rotate", action="store_true", help="add a new key, then use it, then drop the old")
    keygen.add_argument("--force", action="store_true", help="rotate although a node may have missed a step")


_GROUPS = (_add_display, _add_service, _add_node, _add_check, _add_openha, _add_fence, _add_setup)


def _count(text: str) -> int:
    number = int(text)
    if number < 0:
        raise ValueError(text)
    return number


_count.__name__ = "count"  # argparse says: invalid count value


def _seconds(text: str) -> float:
    number = float(text)
    if not 0.1 <= number <= 3600:
        raise ValueError(text)
    return number


_seconds.__name__ = "number of seconds"


_WITH_VALUE = frozenset({"--format", "--reason", "--last", "--since", "--interval", "--journal", "--prefix"})


def reorder_arguments(argv: Sequence[str], commands: Collection[str]) -> list[str]:
    """Return the arguments in the order that the parser expects: first the command."""
    # Raises WrongInvocation, with a suggestion, if there is no such command.
    i = 0
    while i < len(argv) and argv[i].startswith("-") and argv[i] not in ("-h", "--help", "--version"):
        i += 2 if argv[i] in _WITH_VALUE else 1
    if i >= len(argv) or argv[i].startswith("-"):
        return list(argv)
    command, before, after = argv[i], argv[:i], argv[i + 1 :]
    if command == "help":
        return [*(reorder_arguments(after[:1], commands) if after else ()), "--help"]
    if command not in commands:
        raise WrongInvocation(_suggestion(command, after, commands))
    return [command, *before, *after]


def _suggestion(word: str, after: Sequence[str], commands: Collection[str]) -> str:
    if after and after[0] in commands:
        return f"'{word}' is no command; did you mean: hbmgr {after[0]} {word}"
    near = [SYNONYMS[word]] if word in SYNONYMS else difflib.get_close_matches(word, sorted(commands), 3, 0.6)
    hint = f"; did you mean {' or '.join(near)}?" if near else ";"
    return f"'{word}' is no command{hint} All commands: hbmgr help"

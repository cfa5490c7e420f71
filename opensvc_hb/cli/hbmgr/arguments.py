"""Which commands and options does hbmgr accept, and what is suggested for an unknown word?

Options may come before or after the command. Pure, except that it prints help texts.
"""

from __future__ import annotations

import argparse
import difflib
import textwrap
from pathlib import Path
from typing import Any, Callable, Collection, Mapping, Optional, Sequence

from opensvc_hb import __version__
from opensvc_hb.cli.hbmgr.asking import WrongInvocation
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root

CommandHandler = Callable[[argparse.Namespace, Root], ExitCode]
AddCommandParser = Callable[[str, str], Any]  # takes a command's name and help; returns its parser

SERVICE_VERBS: Mapping[str, str] = {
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

# Commands that apply to a service on all its nodes; of these, only `off` accepts --force.
TARGET_STATE_VERBS = ("on", "off", "hold", "retry")

HELP_EPILOGUE = """\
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
    ("try it out, or install it with pip", ("demo", "install", "uninstall")),
    ("monitoring and support", ("health", "metrics", "notify", "support")),
    ("from OpenHA, and tools", ("import", "migrate", "compat", "decode", "simulate", "replica")),
)

# Maps command names known from other cluster software to our equivalent commands.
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
        return "\n".join([*lines, *self._grouped(OTHER_GROUPS), "", HELP_EPILOGUE])

    def daily_help(self) -> str:
        return "\n".join(["usage: hbmgr COMMAND", *self._grouped(DAILY), "", "All commands: hbmgr help"])

    def _grouped(self, command_groups: Sequence[tuple[str, Sequence[str]]]) -> list[str]:
        lines = []
        for title, names in command_groups:
            lines += ["", f"{title}:"]
            for name in names:
                prefix = f"  {name:<13} "
                lines += textwrap.wrap(
                    self.texts[name], WIDTH, initial_indent=prefix, subsequent_indent=" " * len(prefix)
                )
        return lines


class _SingleValue(argparse.Action):
    """Stores an option's value, and refuses a second, different one; argparse would drop the first."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: object,
        option_string: Optional[str] = None,
    ) -> None:
        first_values = vars(namespace).setdefault("first_values", {})
        first = first_values.setdefault(self.dest, values)
        if first != values:
            text = f"{option_string} is given twice, as '{first}' and as '{values}': give one of them"
            parser.exit(ExitCode.USAGE, f"{parser.prog}: {text}\n")
        setattr(namespace, self.dest, values)


def make_parser(handlers: Mapping[str, CommandHandler]) -> HbmgrParser:
    """Return the parser of the command line."""
    # `handlers` maps each command to its function; all service commands share the key `verb_parser`.
    parser = HbmgrParser(prog="hbmgr")
    parser.add_argument("--version", action="version", version=f"hbmgr {__version__}")
    subparsers = parser.add_subparsers(
        dest="command", metavar="COMMAND", required=True, parser_class=argparse.ArgumentParser
    )
    help_texts = {}

    def add_command(name: str, text: str) -> Any:
        command = subparsers.add_parser(name, help=text, description=text[0].upper() + text[1:] + ".")
        command.register("action", None, _SingleValue)
        command.add_argument("--format", choices=("text", "json"), default="text", help="default text")
        command.set_defaults(run=handlers["verb" if name in SERVICE_VERBS else name])
        help_texts[name] = text
        return command

    for add_commands in _COMMAND_ADDERS:
        add_commands(add_command)
    parser.texts = help_texts
    return parser


def _add_flag(command: Any, option: str, help_text: str, *short_names: str) -> None:
    command.add_argument(option, *short_names, action="store_true", help=help_text)


def _value(command: Any, name: str, metavar: str, text: Optional[str] = None, **extra_args: Any) -> None:
    command.add_argument(name, metavar=metavar, help=text, **extra_args)


def _add_file(command: Any, name: str, text: Optional[str] = None, **extra_args: Any) -> None:
    _value(command, name, "FILE", text, type=Path, **extra_args)


def _add_repeated(command: Any, option: str, metavar: str, help_text: str) -> None:
    _value(command, option, metavar, help_text, action="append", default=[])


def _add_show_cmds(add_command: AddCommandParser) -> None:
    add_command("daemon", "run this node's daemon in the foreground")
    status = add_command("status", "show alarms, peers, links and services")
    _value(status, "services", "SVC[,SVC...]", "only these, with their alarms", nargs="?")
    _add_flag(status, "--all", "also the lease, each link, and each rule")
    _add_flag(status, "--exit-code", "1 if any node has found a fault, else 0")
    _add_flag(status, "--watch", "draw it again and again, until Ctrl-C", "-w")
    _value(status, "--interval", "SECONDS", "with --watch: between two looks (1)", type=_as_secs, default=1.0)
    add_command("links", "show each line of the monitor file, with counters")
    add_command("metrics", "print what Prometheus reads of this node")
    add_command("health", "answer as a check of Nagios, Icinga or Checkmk")
    add_command("notify", "send a test through the command of notify").add_argument("what", choices=("test",))
    support_parser = add_command("support", "pack files, status and logs of all nodes, without secrets")
    _add_file(support_parser, "--output", "(hbmgr-support-NODE-TIME.tar.gz)")
    _add_flag(support_parser, "--told", argparse.SUPPRESS)
    events_parser = add_command("events", "show when a service moved, and why; without SVC, all decisions")
    _value(events_parser, "service", "SVC", "only this service", nargs="?")
    _add_flag(events_parser, "--all", "every entry, not only each move of SVC")
    _value(events_parser, "--last", "N", "so many entries (50; 0: all)", type=_as_count)
    _value(events_parser, "--since", "WHEN", "later than that: 2h, 30min, 03:12, '2014-06-12 03:12'")
    _add_flag(events_parser, "--follow", "then each new one as it comes, until Ctrl-C", "-f")
    _add_flag(events_parser, "--explain", "how SVC last came from another node")
    _add_file(events_parser, "--journal", "with --explain: another node's journal", action="append")
    report_parser = add_command("report", "write a page for a browser: where services ran, their outages")
    _value(report_parser, "--since", "WHEN", "from then on: 12h, 2026-06-01 (30d)", default="30d")
    _add_file(report_parser, "--journal", "another node's journal, if ssh gets none", action="append")
    web_parser = add_command("web", "show the cluster as a page in a browser; it only reads")
    _value(web_parser, "--listen", "ADDRESS:PORT", "(127.0.0.1:8480)", default="127.0.0.1:8480")
    _add_file(web_parser, "--password-file", "needed for an address that others reach")
    _add_file(web_parser, "--certificate", "PEM; the page is served by TLS")
    _add_file(web_parser, "--certificate-key", "if it has a file of its own")


def _add_service(add_command: AddCommandParser) -> None:
    parser = add_command("add", "write the file of a new service on all nodes; asks for what no option says")
    _value(parser, "service", "SVC")
    _value(parser, "--unit", "UNIT", "a systemd unit")
    _value(parser, "--container", "NAME", "a container that podman or docker has here")
    _value(parser, "--image", "IMAGE", "for a new container of podman's")
    _value(parser, "--compose", "FILE", "a compose file")
    _value(parser, "--script", "FILE", "called with start, stop or status")
    _value(parser, "--vm", "NAME", "a virtual machine of libvirt's")
    _value(parser, "--disk", "DEVICE", "with its data; all nodes see it")
    _value(parser, "--mount", "DIRECTORY", "where the disk is mounted")
    _add_flag(parser, "--mkfs", "make an ext4 if the disk is blank")
    _add_flag(parser, "--move-data", "move its volumes and other data there, too")
    _value(parser, "--data-from", "NODE|disk", "whose data count if several have some")
    _add_repeated(parser, "--ip", "ADDRESS", "that moves with it")
    _add_repeated(parser, "--kw", "SECTION.KEYWORD=TEXT", "what else it says")
    _add_repeated(parser, "--check", "COMMAND", "exits with 0 on a fit node")
    _value(parser, "--failback", "SECONDS", "after which it returns to its first node")
    _value(
        parser, "--after", "SVC[,SVC...]", "start it after these", action="extend", type=_as_list, default=[]
    )
    _add_flag(parser, "--start", "start it, too")
    _add_flag(parser, "--dry-run", "show the file and the steps; write nothing")
    remove_parser = add_command("remove", "stop a service on all nodes and remove its file; its data stay")
    _value(remove_parser, "service", "SVC")
    drill = add_command("drill", "move a service to another node and back, and tell how long it was away")
    _value(drill, "service", "SVC[,SVC...]", nargs="?")
    _add_flag(drill, "--all", "each service that runs, one after the other")
    _add_flag(drill, "--yes", "begin without a question")
    for name, text in SERVICE_VERBS.items():
        verb_parser = add_command(name, text)
        _value(verb_parser, "services", "SVC[,SVC...]", "service names or hb names", nargs="?")
        _add_flag(verb_parser, "--all", "every service of this node")
        if name in TARGET_STATE_VERBS and name != "off":
            verb_parser.set_defaults(force=False)
        else:
            _add_flag(verb_parser, "--force", "do it although it is refused as unsafe")
        if name == "switch":
            _value(verb_parser, "--to", "NODE", "the node that is to run it; works on any node")
        verb_parser.add_argument("--reason", default="", help="why, for the journal and the next colleague")


def _add_node(add_command: AddCommandParser) -> None:
    dead_parser = add_command("confirm-dead", "confirm that a silent node is dead: takeovers go on")
    _value(dead_parser, "node", "NODE")
    dead_parser.add_argument("--reason", required=True, help="how you know; it is kept in the journal")
    _add_flag(dead_parser, "--force", "although beats arrive that our key does not open")
    standby_parser = add_command("standby", "move a node's services away; it starts none until online")
    _add_flag(standby_parser, "--force", "ignore checks; stop the services that cannot move")
    for command in (standby_parser, add_command("online", "end a node's standby")):
        _value(command, "node", "NODE", "(this node)", nargs="?")
        command.add_argument("--reason", default="", help="why, for the journal and the next colleague")
    leave_parser = add_command("leave", "hand the services to the other nodes, and end the daemon")
    _add_flag(leave_parser, "--force", "although a service does not stop, or a check fails")
    reload_parser = add_command("reload", "have the daemon read its files again")
    _add_flag(reload_parser, "--force", "take it although protection is lost, or a service is forgotten")


def _add_check(add_command: AddCommandParser) -> None:
    config_parser = add_command("config", "check nodes, monitor, key, hb.conf and the services' files")
    config_parser.add_argument("what", choices=("check",))
    check_parser = add_command("check", "report problems, and how to fix them")
    for command in (config_parser, check_parser):
        _add_flag(command, "--all", "notes, too, and what would happen in a failure")
    decode_parser = add_command("decode", "show the content of a captured beat or disk slot")
    _add_file(decode_parser, "file")
    sim_parser = add_command("simulate", "test the rules on simulated clusters with random faults")
    _value(sim_parser, "--seed", "N", "same seed, same trace", type=_as_count, default=1)
    _value(sim_parser, "--steps", "N", "events given to a node (%(default)s)", type=_as_count, default=20_000)
    fault_profiles = "quiet lossy partition disk chaos resources reload"
    fault_profiles += (
        " wishes ears fences reserved silences suspended twins copies placement groups confirmed"
    )
    sim_parser.add_argument(
        "--faults", choices=fault_profiles.split(), default="chaos", help="what goes wrong (chaos)"
    )
    sim_parser.add_argument("--nodes", type=int, choices=range(2, 9), default=2, help="in each cluster (2)")
    _add_file(sim_parser, "--save", "write a failing schedule there")


def _add_openha(add_command: AddCommandParser) -> None:
    import_parser = add_command("import", "take over the configuration and states of an OpenHA installation")
    _value(import_parser, "directory", "DIR", "/usr/local/cluster, or /", nargs="?", type=Path)
    _add_flag(import_parser, "--dry-run", "show what would be written; write nothing")
    _add_flag(import_parser, "--unfreeze", "later, with the daemon: unfreeze what was not frozen there")
    migrate_parser = add_command("migrate", "move this node from OpenHA to here, or back; services run on")
    _value(migrate_parser, "directory", "DIR", "OpenHA's: /usr/local/cluster, or /", type=Path)
    _add_flag(migrate_parser, "--back", "from our daemon to OpenHA")
    compat_parser = add_command("compat", "create or remove a directory with OpenHA's layout and commands")
    compat_parser.add_argument("what", choices=("install", "remove"))
    _value(compat_parser, "--prefix", "DIR", "where (/usr/local/cluster)", type=Path)
    agent_parser = add_command("agent", "tell which OpenSVC agent starts and stops the services")
    agent_parser.add_argument(
        "what", nargs="?", choices=("install", "remove", "check"), help="our driver in the OpenSVC agent"
    )


def _add_fence(add_command: AddCommandParser) -> None:
    fence_parser = add_command("fence", "show and test the devices that switch other nodes off")
    fence_parser.add_argument("what", choices=("list", "describe", "test"))
    _value(fence_parser, "name", "AGENT|NODE", "describe AGENT, test NODE", nargs="?")
    _add_flag(fence_parser, "--off", "with test: really switch the node off")
    guard_parser = add_command("guard", "test everything that can prove a silent node dead")
    _value(guard_parser, "what", "test", choices=("test",))
    _value(guard_parser, "services", "SVC[,SVC...]", "only these services' reserved disks", nargs="?")


def _add_setup(add_command: AddCommandParser) -> None:
    add_command("demo", "watch a takeover between two temporary nodes on this machine")
    add_command("install", "after pip: install or renew the units, commands and manuals")
    add_command("uninstall", "hand the services over, and remove the files of install")
    clear_parser = add_command("clear-disk", "erase a disk that the heartbeat will use")
    _value(clear_parser, "device", "DEVICE", "as the monitor file names it")
    _add_flag(clear_parser, "--force", "do not ask: what is on the disk is lost")
    setup_parser = add_command("setup", "make two nodes a cluster, or add a node to one")
    _value(setup_parser, "node", "NODE", "the other node, as ssh reaches it", nargs="?")
    _value(setup_parser, "--networks", "IF[,IF]", "interfaces here that carry beats (all that fit)")
    _value(setup_parser, "--disk", "DEVICE", "an empty disk that all nodes see")
    _value(setup_parser, "--etcd", "URL[,URL]", "an etcd on a third machine")
    _value(setup_parser, "--etcd-prefix", "KEY", "its keys begin so (%(default)s)", default="/web/")
    _add_file(setup_parser, "--etcd-ca", "certificate that its own is signed by")
    _value(setup_parser, "--etcd-user", "USER")
    _add_file(setup_parser, "--etcd-password-file")
    _add_repeated(setup_parser, "--card", "NODE=ADDRESS", "a node's management card (IPMI)")
    _value(setup_parser, "--card-user", "USER")
    _add_file(setup_parser, "--card-password-file")
    _add_flag(setup_parser, "--networks-alone", "no guard: cut off, each node runs the services")
    _value(
        setup_parser,
        "--timeout",
        "SECONDS",
        "of silence before a takeover (5); 10 for machines that are moved or snapshotted running, or "
        "services that take longer than a second to stop",
        type=_as_secs,
        default=5.0,
    )
    _add_flag(setup_parser, "--dry-run", "show what would be written; write nothing")
    _add_flag(setup_parser, "--told", argparse.SUPPRESS)
    drbd_cmd = add_command("replica", "tell DRBD whether this node may write without the other copy")
    drbd_cmd.add_argument("handler", choices=("fence-peer", "split-brain"), help="as in DRBD's configuration")
    keygen_parser = add_command("keygen", "make the cluster's key, or take the next step of its rotation")
    _add_flag(keygen_parser, "--rotate", "add a new key, then use it, then drop the old")
    _add_flag(keygen_parser, "--force", "rotate although a node may have missed a step")


_COMMAND_ADDERS = (_add_show_cmds, _add_service, _add_node, _add_check, _add_openha, _add_fence, _add_setup)


def _as_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _as_count(text: str) -> int:
    number = int(text)
    if number < 0:
        raise ValueError(text)
    return number


_as_count.__name__ = "count"  # argparse uses this name in its error: "invalid count value"


def _as_secs(text: str) -> float:
    number = float(text)
    if not 0.1 <= number <= 3600:
        raise ValueError(text)
    return number


_as_secs.__name__ = "number of seconds"


_VALUE_OPTS = frozenset({"--format", "--reason", "--last", "--since", "--interval", "--journal", "--prefix"})


def reorder_arguments(argv: Sequence[str], command_names: Collection[str]) -> list[str]:
    """Return the arguments in the order that the parser expects: first the command."""
    # Raises WrongInvocation, with a suggestion, if there is no such command.
    i = 0
    while i < len(argv) and argv[i].startswith("-") and argv[i] not in ("-h", "--help", "--version"):
        i += 2 if argv[i] in _VALUE_OPTS else 1
    if i >= len(argv) or argv[i].startswith("-"):
        return list(argv)
    command = argv[i]
    args_before = argv[:i]
    args_after = argv[i + 1 :]
    if command == "help":
        return [*(reorder_arguments(args_after[:1], command_names) if args_after else ()), "--help"]
    if command not in command_names:
        raise WrongInvocation(_suggest_command(command, args_after, command_names))
    return [command, *args_before, *args_after]


def _suggest_command(word: str, args_after: Sequence[str], commands: Collection[str]) -> str:
    if args_after and args_after[0] in commands:
        return f"'{word}' is no command; did you mean: hbmgr {args_after[0]} {word}"
    near = [SYNONYMS[word]] if word in SYNONYMS else difflib.get_close_matches(word, sorted(commands), 3, 0.6)
    hint = f"; did you mean {' or '.join(near)}?" if near else ";"
    return f"'{word}' is no command{hint} All commands: hbmgr help"

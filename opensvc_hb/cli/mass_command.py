"""allservices, allupservices, alldownservices, allprimaryservices, allsecondaryservices: one action on many.

The command's name selects the services, and svcmgr acts on each. By its path the program takes the name as
its first word: `python -m opensvc_hb.cli.mass_command allupservices status`.

Unlike the agents' commands, up and down are those of avail, since the overall status may only warn. If the
heartbeat drives a service, its primary node is the first of `nodes`.
"""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import List, Mapping, NoReturn, Optional, Sequence, Tuple

from opensvc_hb import paths
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.service_file.names import list_services
from opensvc_hb.agent.service_file.service import NotAllowedHereError, NotManagedHereError, Service
from opensvc_hb.cli import svcmgr
from opensvc_hb.cli.command_end import be_command
from opensvc_hb.cli.other_agent import OtherAgentDrives, must_be_ours
from opensvc_hb.cli.svcmgr_options import (
    ACTION_HELP,
    OPTIONS,
    CommandLine,
    OptionShape,
    UsageError,
    check_common,
    explains_itself,
    options_text,
    read_command_line,
    run_command,
    unsupported,
)
from opensvc_hb.errors import ExitCode, HbError

# The commands, and the services that each acts on.
ABOUT: Mapping[str, str] = {
    "allservices": "every service of this node",
    "allupservices": "every service that is up here",
    "alldownservices": "every service that is down here",
    "allprimaryservices": "every service whose primary node is this one",
    "allsecondaryservices": "every service whose primary node is another one",
}

# The message if a command selects no service; that is no failure.
NONE: Mapping[str, str] = {
    "allservices": "no service is configured here",
    "allupservices": "no service is up here",
    "alldownservices": "no service is down here",
    "allprimaryservices": "this node is no service's primary node",
    "allsecondaryservices": "this node is no service's secondary node",
}

# Actions that are about one service, or about none.
NOT_FOR_MANY = ("create", "edit_config", "print_node", "print_config_keywords", "logs", "docker")

MASS_OPTIONS: Tuple[OptionShape, ...] = (
    *(shape for shape in OPTIONS if shape.name != "service"),
    OptionShape(("-p", "--parallel"), "", "act on all of them at the same time"),
)


def main(arguments: Optional[Sequence[str]] = None, command: Optional[str] = None) -> int:
    name = Path(sys.argv[0] if command is None else command).name
    words = list(sys.argv[1:] if arguments is None else arguments)
    if name not in ABOUT and words and words[0] in ABOUT:
        name = words.pop(0)
    return run_command(
        name, f"{name} [options] command", lambda: _main(name, read_command_line(words, MASS_OPTIONS))
    )


def usage(name: str) -> str:
    return (
        f"Usage: {name} [options] command\n\n"
        f"Does what svcmgr does with this command, on {ABOUT[name]}, by name.\n\n"
        f"Options:\n{options_text(MASS_OPTIONS)}\n"
        "Commands: see svcmgr --help.\n\n"
        "Exit status: the sum of those of svcmgr over the services; 0 when there is none,\n"
        "2 for an error of usage.\n"
    )


def _main(name: str, line: CommandLine) -> int:
    if name not in ABOUT:
        raise UsageError(f"called as '{name}', which is none of {', '.join(ABOUT)}")
    if explains_itself(line, name, lambda: usage(name)):
        return int(ExitCode.DONE)
    check_common(line)
    if line.action not in ACTION_HELP:
        raise unsupported(line.action)
    if line.action in NOT_FOR_MANY:
        raise UsageError("unsupported action")
    try:
        must_be_ours(paths.root())
    except OtherAgentDrives as error:
        if line.has("cron"):  # a timer runs regardless, and nobody reads its errors
            return int(ExitCode.DONE)
        sys.stderr.write(f"{name}: {error}\n")
        return int(ExitCode.FAILED)
    loader = Loader(paths.root(), paths.node_name())
    chosen, status = chosen_services(loader, name, line.has("cluster"))
    if line.action == "shutdown" and line.has("cron"):  # a halt: the daemon stops its own services
        chosen = [svcname for svcname in chosen if not loader.service(svcname).of_group("hb")]
    if not chosen and status == ExitCode.DONE and not line.has("cron"):
        sys.stderr.write(f"{name}: {NONE[name]}\n")
    if line.has("parallel") and not line.has("format"):
        status += _at_once(loader, line, chosen)
    elif chosen:
        status += svcmgr.act_on(loader, line, line.has("cluster"), chosen)
    return min(status, svcmgr.EXIT_MAX)


def chosen_services(loader: Loader, name: str, cluster: bool = False) -> Tuple[List[str], int]:
    """Return the services that a mass command selects, and exit code 1 if a service failed to load."""
    # Errors in a service's file go to stderr.
    chosen: List[str] = []
    status = int(ExitCode.DONE)
    for svcname in list_services(loader.root):
        try:
            if _is_meant(loader, loader.service(svcname, cluster), name):
                chosen.append(svcname)
        except (NotManagedHereError, NotAllowedHereError):
            continue
        except HbError as error:
            sys.stderr.write(f"{error}\n")
            status = int(ExitCode.FAILED)
    return chosen, status


def _is_meant(loader: Loader, service: Service, name: str) -> bool:
    if name == "allservices":
        return True
    if name in ("allprimaryservices", "allsecondaryservices"):
        return is_primary(service) == (name == "allprimaryservices")
    from opensvc_hb.agent.resource import Status
    from opensvc_hb.agent.status.evaluate import evaluate

    wanted = Status.UP if name == "allupservices" else Status.DOWN
    return evaluate(loader, service).totals.avail is wanted


def is_primary(service: Service) -> bool:
    """Tell whether this node is the service's primary one."""
    if service.autostart_nodes or not service.of_group("hb"):
        return service.node in [node.lower() for node in service.autostart_nodes]
    return service.nodes[:1] == (service.node,)


def _at_once(loader: Loader, line: CommandLine, names: Sequence[str]) -> int:
    """Act on all services in parallel child processes; each output line has its service's name."""
    from opensvc_hb.agent.status.parallel import answer_all

    tasks = [partial(svcmgr.act_on, loader, line, line.has("cluster"), [svcname]) for svcname in names]
    status = 0
    for svcname, answer in zip(names, answer_all(tasks, None)):
        if answer.problem:
            sys.stderr.write(f"{svcname}: {line.action}: {answer.problem}\n")
        status += int(ExitCode.FAILED) if answer.problem else int(answer.value)
    return status


def command() -> NoReturn:
    be_command(main)


if __name__ == "__main__":
    command()

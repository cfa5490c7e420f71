"""allservices, allupservices, alldownservices, allprimaryservices, allsecondaryservices: one action on many.

The command's name selects the services, and svcmgr acts on each. By its path the program takes the name as
its first word: `python -m opensvc_hb.cli.mass_command allupservices status`.

Unlike the agents' commands, up and down are those of avail, since the overall status may only warn. If the
heartbeat drives a service, its primary node is the first of `nodes`.
"""

import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NoReturn

from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import NotAllowedHereError, NotManagedHereError, Service
from opensvc_hb.cli import svcmgr, svcmgr_options
from opensvc_hb.cli.command_end import run_and_exit_fast
from opensvc_hb.cli.other_agent import OtherAgentActive, require_embedded_agent
from opensvc_hb.cli.svcmgr_options import CommandLine, OptionSpec, UsageError, read_command_line, run_command
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node import paths

# The commands, and the services that each acts on.
COMMAND_HELP: Mapping[str, str] = {
    "allservices": "every service of this node",
    "allupservices": "every service that is up here",
    "alldownservices": "every service that is down here",
    "allprimaryservices": "every service whose primary node is this one",
    "allsecondaryservices": "every service whose primary node is another one",
}

# The message to print if a command selects no service, which is not an error.
NO_SERVICES_TEXT: Mapping[str, str] = {
    "allservices": "no service is configured here",
    "allupservices": "no service is up here",
    "alldownservices": "no service is down here",
    "allprimaryservices": "this node is no service's primary node",
    "allsecondaryservices": "this node is no service's secondary node",
}

# Actions that make no sense for several services at once.
SINGLE_SERVICE_ACTIONS = ("create", "edit_config", "print_node", "print_config_keywords", "logs", "docker")

MASS_OPTIONS: tuple[OptionSpec, ...] = (
    *(shape for shape in svcmgr_options.OPTIONS if shape.name != "service"),
    OptionSpec(("-p", "--parallel"), "", "act on all of them at the same time"),
)


def main(arguments: Sequence[str] | None = None, command: str | None = None) -> int:
    name = Path(sys.argv[0] if command is None else command).name
    argv = list(sys.argv[1:] if arguments is None else arguments)
    if name not in COMMAND_HELP and argv and argv[0] in COMMAND_HELP:
        name = argv.pop(0)
    return run_command(name, "[options] command", lambda: _main(name, read_command_line(argv, MASS_OPTIONS)))


def usage(command_name: str) -> str:
    return (
        f"Usage: {command_name} [options] command\n\n"
        f"Does what svcmgr does with this command, on {COMMAND_HELP[command_name]}, by name.\n\n"
        f"Options:\n{svcmgr_options.options_text(MASS_OPTIONS)}\n"
        "Commands: see svcmgr --help.\n\n"
        "Exit status: the sum of those of svcmgr over the services; 0 when there is none,\n"
        "2 for an error of usage.\n"
    )


def _main(command_name: str, cmdline: CommandLine) -> int:
    if command_name not in COMMAND_HELP:
        raise UsageError(f"called as '{command_name}', which is none of {', '.join(COMMAND_HELP)}")
    if svcmgr_options.print_help_or_version(cmdline, command_name, lambda: usage(command_name)):
        return int(ExitCode.DONE)
    svcmgr_options.check_command_line(cmdline)
    svcmgr_options.check_action(cmdline.action)
    if cmdline.action in SINGLE_SERVICE_ACTIONS:
        raise UsageError("unsupported action")
    try:
        require_embedded_agent(paths.root())
    except OtherAgentActive as error:
        if cmdline.has("cron"):  # the timer runs on every node, so stay silent
            return int(ExitCode.DONE)
        sys.stderr.write(f"{command_name}: {error}\n")
        return int(ExitCode.FAILED)
    loader = Loader(paths.root(), paths.node_name())
    selected_names, exit_code = select_services(loader, command_name, cmdline.has("cluster"))
    if cmdline.action == "shutdown" and cmdline.has("cron"):  # skip cluster services: the daemon stops those
        selected_names = [svcname for svcname in selected_names if not loader.service(svcname).of_group("hb")]
    if not selected_names and exit_code == ExitCode.DONE and not cmdline.has("cron"):
        sys.stderr.write(f"{command_name}: {NO_SERVICES_TEXT[command_name]}\n")
    if cmdline.has("parallel") and not cmdline.has("format"):
        exit_code += _run_in_parallel(loader, cmdline, selected_names)
    elif selected_names:
        exit_code += svcmgr.act_on(loader, cmdline, cmdline.has("cluster"), selected_names)
    return min(exit_code, svcmgr.EXIT_CODE_MAX)


def select_services(loader: Loader, name: str, cluster: bool = False) -> tuple[list[str], int]:
    """Return the services that a mass command selects, and exit code 1 if a service failed to load."""
    # Errors in a service's file go to stderr.
    selected_names: list[str] = []
    exit_code = int(ExitCode.DONE)
    for svcname in list_services(loader.root):
        try:
            if _is_selected(loader, loader.service(svcname, cluster), name):
                selected_names.append(svcname)
        except (NotManagedHereError, NotAllowedHereError):
            continue
        except HbError as error:
            sys.stderr.write(f"{error}\n")
            exit_code = int(ExitCode.FAILED)
    return selected_names, exit_code


def _is_selected(loader: Loader, service: Service, command_name: str) -> bool:
    if command_name == "allservices":
        return True
    if command_name in ("allprimaryservices", "allsecondaryservices"):
        return is_primary(service) == (command_name == "allprimaryservices")
    from opensvc_hb.agent.resource import Status
    from opensvc_hb.agent.status.evaluate import evaluate

    expected_status = Status.UP if command_name == "allupservices" else Status.DOWN
    return evaluate(loader, service).totals.avail is expected_status


def is_primary(service: Service) -> bool:
    if service.autostart_nodes or not service.of_group("hb"):
        return service.node in [node.lower() for node in service.autostart_nodes]
    return service.nodes[:1] == (service.node,)


def _run_in_parallel(loader: Loader, cmdline: CommandLine, names: Sequence[str]) -> int:
    """Act on all services in parallel child processes; each output line has its service's name."""
    from opensvc_hb.agent.support.parallel import run_forked

    tasks = [partial(svcmgr.act_on, loader, cmdline, cmdline.has("cluster"), [svcname]) for svcname in names]
    exit_code = 0
    for svcname, task_result in zip(names, run_forked(tasks, None)):
        if task_result.problem:
            sys.stderr.write(f"{svcname}: {cmdline.action}: {task_result.problem}\n")
        exit_code += int(ExitCode.FAILED) if task_result.problem else int(task_result.value)
    return exit_code


def command() -> NoReturn:
    run_and_exit_fast(main)


if __name__ == "__main__":
    command()

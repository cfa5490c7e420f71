"""Lists a service's logs on this node, and prints each by the program that owns it."""

import contextlib
import json
import os
import select
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import cast

from opensvc_hb.agent.adapters.proven_loader import ProvenLoader
from opensvc_hb.agent.config.names import NoSuchServiceError
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.service.holdings import service_holdings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.support.log import OUTPUT_FOLDER
from opensvc_hb.cli.docker_passthrough import DOCKER_TYPE, DockerResource
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.containers.declared import Containers
from opensvc_hb.linux.process.programs import STDOUT, Program
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.ownership import CONTAINER_KINDS, UNIT_KINDS, HoldingKind
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import sanitize

READ_BYTES = 65536  # a longer line is printed in parts

Commands = Mapping[str, Sequence[str]]  # by the label of each log, the program that prints it


def log_commands(root: Root, node: str, svcname: str, line_count: int, follows: bool) -> Commands:
    """Return our own log first. If the service's file or its engine fails, return the logs that are known."""
    count = str(line_count)
    follow = ["--follow"] * follows
    tail = ["tail", "-n", count, *["-F"] * follows]
    own_log = root.log / f"{svcname}.log"
    commands = {"cluster": [*tail, str(own_log)]} if follows or own_log.exists() else {}
    output_log = root.log / OUTPUT_FOLDER / own_log.name
    if output_log.exists():
        commands["output"] = [*tail, str(output_log)]
    if find_script_service(root, svcname) is not None:
        return commands
    agent = choose_agent(root).active
    if agent is not None and agent.log_file(svcname).is_file():
        commands["agent"] = [*tail, str(agent.log_file(svcname))]
    if agent is None:
        loader: Loader = ProvenLoader(root, node)
    else:  # the embedded agent's logs come sooner without these modules
        from opensvc_hb.agent.adapters.installed_loader import agents_loader

        loader = agents_loader(root, node)
    try:
        service = loader.running(svcname)
        for member in service.of_group("app"):
            output = getattr(member.resource, "log_path", None)
            if output is not None and output.is_file():
                commands[member.rid] = [*tail, str(output)]
        for holding in service_holdings(service):
            if holding.kind in UNIT_KINDS:
                unit = f"--unit={holding.name}"
                commands[holding.name] = ["journalctl", "--quiet", "--no-pager", unit, "-n", count, *follow]
        for name, client in _containers(loader, service):
            commands[name] = [*client, "logs", "--timestamps", "--tail", count, *follow, name]
    except NoSuchServiceError:
        raise
    except HbError as error:
        print(f"warning: logs of the application may be missing: {error}", file=sys.stderr)
    return commands


def _containers(loader: Loader, service: Service) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each container's name, with the client of its engine."""
    own_names = set()
    for member in service.enabled:
        if member.resource.type_name == DOCKER_TYPE:  # it may have an engine of its own
            resource = cast(DockerResource, member.resource)
            own_names.add(resource.container_name)
            yield resource.container_name, resource.client_command(())
    holdings = [
        each for each in service_holdings(service) if each.kind in (*CONTAINER_KINDS, HoldingKind.ENGINE)
    ]
    for container in Containers(holdings, loader.run).existing() if holdings else ():
        if container.name not in own_names:
            yield container.name, (container.engine,)


def print_logs(commands: Commands, follows: bool, as_json: bool) -> ExitCode:
    """Print the logs one after the other, or follow all at once; each line gets its log's label."""
    width = max(map(len, commands), default=0)
    groups = [commands] if follows else [{label: argv} for label, argv in commands.items()]
    failed: list[str] = []
    for group in groups:
        for label, line in _lines_of(group, failed):
            text = line.decode(errors="replace").rstrip("\r")
            document = {"log": label, "line": text}
            print(json.dumps(document) if as_json else f"{label:<{width}} | {sanitize(text)}", flush=True)
    return ExitCode.PARTLY if failed else ExitCode.DONE


def _lines_of(commands: Commands, failed: list[str]) -> Iterator[tuple[str, bytes]]:
    """Yield the programs' lines until all have ended, or our reader has gone; append to `failed`."""
    poller = select.poll()
    poller.register(sys.stdout, 0)  # without a terminal, no signal tells us that ssh has ended
    with contextlib.ExitStack() as cleanup:
        running = {}
        for label, argv in commands.items():
            try:
                process = cleanup.enter_context(Program(argv, stderr=STDOUT).start())
            except OSError as error:
                failed.append(label)
                yield label, f"{argv[0]} cannot be run: {error.strerror}".encode()
                continue
            cleanup.callback(process.kill)
            assert process.stdout is not None, "it is a pipe"
            running[process.stdout.fileno()] = (label, process)
            poller.register(process.stdout, select.POLLIN)
        unfinished = dict.fromkeys(running, b"")
        while running:
            for descriptor, _ in poller.poll():
                if descriptor not in running:
                    raise BrokenPipeError
                label, process = running[descriptor]
                chunk = os.read(descriptor, READ_BYTES)
                *lines, rest = (unfinished[descriptor] + chunk).split(b"\n")
                if rest and (not chunk or len(rest) >= READ_BYTES):
                    lines.append(rest)
                    rest = b""
                unfinished[descriptor] = rest
                yield from ((label, line) for line in lines)
                if not chunk:
                    poller.unregister(descriptor)
                    del running[descriptor]
                    if process.wait() != 0:
                        failed.append(label)

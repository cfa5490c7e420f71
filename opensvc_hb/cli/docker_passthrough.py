"""`SVC docker ARGS`: docker's own client, talking to the daemon that runs the service's containers.

For one service this process becomes the client, with all arguments after `docker`. It takes no lock and needs
no --cluster; a frozen service refuses it. A docker daemon of the service's own is started first if its data
are mounted.
"""

from __future__ import annotations

import os
import sys
from typing import Callable, List, Mapping, Optional, Protocol, Sequence, Tuple, cast

from opensvc_hb.agent import frozen, safety_net
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.marking import marked
from opensvc_hb.agent.resource import ActionError
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.cli.svcmgr_options import CommandLine
from opensvc_hb.errors import ExitCode

ACTION = "docker"
TYPE_NAME = "container.docker"
NO_DOCKER = "this service has no docker resource"
NOT_FOUND = 127  # the shells' exit code for a missing program


class DockerResource(Protocol):
    """The interface of a docker container's resource that the docker client needs."""

    def prepare_client(self) -> None:
        """Start the service's docker daemon, if it can run."""

    def client_command(self, arguments: Tuple[str, ...]) -> Tuple[str, ...]: ...


def handlers(
    loader: Loader, line: CommandLine, become: Callable[[str, List[str]], object] = os.execvp
) -> Mapping[str, Callable[[str], int]]:
    """Return the function for each action, by the action's name."""
    # `exec_program`: replaces this process by a program; only a test's version returns.
    several = len(line.items("service")) > 1

    def docker(svcname: str) -> int:
        service = loader.service(svcname)
        log = loader.log(svcname)
        if frozen.is_frozen(loader.root, svcname):
            log.info(frozen.REFUSAL)
            return int(ExitCode.FAILED)
        objection = safety_net.objection(service, ACTION, line.has("cluster"))
        resource = None if objection else docker_resource(service)
        if resource is None:
            log.error(objection or NO_DOCKER)
            return int(ExitCode.FAILED)
        with marked(loader.root, svcname, "start"):
            try:
                resource.prepare_client()
            except ActionError as error:
                # the client reports a missing daemon itself, but cannot know the other errors
                if str(error) != "docker daemon is not running":
                    log.warning(str(error))
        argv = resource.client_command(line.passed)
        if several:
            return _run(argv)
        return _become(argv, become)

    return {ACTION: docker}


def docker_resource(service: Service) -> Optional[DockerResource]:
    """Return the service's first enabled docker container, None when there is none."""
    for member in service.members:
        if member.resource.type_name == TYPE_NAME and not member.disable:
            return cast(DockerResource, member.resource)
    return None


def _become(argv: Sequence[str], become: Callable[[str, List[str]], object]) -> int:
    sys.stdout.flush()
    sys.stderr.flush()
    try:
        become(argv[0], list(argv))
    except OSError as error:
        return _no_client(argv, error)
    return int(ExitCode.DONE)


def _run(argv: Sequence[str]) -> int:
    """Run a program with our terminal and return its exit code, where more services follow."""
    import signal
    import subprocess

    # The client handles Ctrl-C. Unlike SIG_IGN, a handler function is not inherited by the client.
    before = signal.signal(signal.SIGINT, lambda *_: None)
    try:
        status = subprocess.call(list(argv))
    except OSError as error:
        return _no_client(argv, error)
    finally:
        signal.signal(signal.SIGINT, before)
    return 128 - status if status < 0 else status


def _no_client(argv: Sequence[str], error: OSError) -> int:
    sys.stderr.write(f"{argv[0]}: {error.strerror}: install docker's client, or set docker_exe\n")
    return NOT_FOUND

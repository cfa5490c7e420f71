"""Which containers does a command line of docker, podman or compose start?

The options are parsed as the program parses them. So a name in another option, or among the arguments of the
container's own program, does not count. Source: docker-run(1), podman-run(1), `docker compose --help`.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Dict, List, Mapping, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.ownership import Holding, HoldingKind

# The options without a value; every other option has one.
_SWITCHES = re.compile(
    r"-[aditPqD]|--(all-resources|attach|compatibility|debug|detach|disable-content-trust|env-host|http-proxy"
    r"|init|interactive|no-[a-z]+|oom-kill-disable|passwd|privileged|publish-all|quiet|read-only(-tmpfs)?"
    r"|remote|replace|rmi?|rootfs|sig-proxy|syslog|tls-?verify|tty|unsetenv-all|use-api-socket|verbose)"
)
_OTHER_ENGINE = {"-H", "--host", "-c", "--context", "--connection", "--remote", "--url", "--root"}
COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
_PROJECT_NAME = re.compile(r"""^name:\s*["']?([^\s"']+)""", re.MULTILINE)
_ASSIGNMENT = re.compile(r"""^\s*(?:export\s+)?(\w+)=("[^"\n]*"|'[^'\n]*'|\S*)""", re.MULTILINE)
_NAME = re.compile(r"[A-Za-z0-9][\w.-]*")


class ContainerCommand(NamedTuple):
    """A command that starts containers."""

    engine: str  # docker or podman
    started: Tuple[Holding, ...] = ()  # empty if the command does not name them literally
    declares: bool = False  # `run` or `compose up`, as opposed to `start`
    is_nameless: bool = False  # the engine invents a name, so nothing can be declared
    stays: bool = False  # the containers outlive the command, or have a restart policy


def container_command(
    argv: Sequence[str], folder: str, variables: Mapping[str, str]
) -> Optional[ContainerCommand]:
    """Parse a command that runs in `folder`; None if the kernel's control group covers all that it starts."""
    program = argv[0].rpartition("/")[2]
    engine = program.partition("-")[0].partition(".")[0]
    options: Dict[str, List[str]] = {}
    if program == "docker-compose":
        words = ["compose", *argv[1:]]
    elif program in ("docker", "docker.io", "podman"):
        options, words = _options(argv[1:])
    else:
        return None
    verb, *words = words[words[:1] == ["container"] :] or [""]
    if verb == "compose":
        found = _compose(engine, words, folder, variables)
    elif verb == "run":
        found = _run(engine, words)
    elif verb in ("start", "restart") or verb.startswith("$"):
        found = ContainerCommand(engine, _containers(engine, _options(words)[1]), stays=True)
    else:
        starts_pods = verb in ("pod", "kube", "play") and {"start", "play", "kube"} & set(words[:1])
        return ContainerCommand(engine) if starts_pods else None
    is_elsewhere = _OTHER_ENGINE & options.keys() or "DOCKER_HOST" in variables
    return ContainerCommand(engine) if found is not None and is_elsewhere else found


def _run(engine: str, words: Sequence[str]) -> Optional[ContainerCommand]:
    options, rest = _options(words)
    if options.get("--cgroups") == ["split"]:  # as in Quadlet's units
        return None
    names = options.get("--name", [])[-1:]
    is_nameless = not names and not any(word.startswith("$") for word in rest[:1]) and "--name" not in rest
    stays = bool({"-d", "--detach", "--restart"} & options.keys())
    return ContainerCommand(engine, _containers(engine, names), True, is_nameless, stays)


def _containers(engine: str, names: Sequence[str]) -> Tuple[Holding, ...]:
    is_literal = all(map(_NAME.fullmatch, names))
    return tuple(Holding(HoldingKind.CONTAINER, f"{engine}:{name}") for name in names if is_literal)


def _compose(
    engine: str, words: Sequence[str], folder: str, variables: Mapping[str, str]
) -> Optional[ContainerCommand]:
    options, rest = _options(words, short=True)
    if not rest or not (rest[0] in ("up", "start", "restart") or rest[0].startswith("$")):
        return None
    name = _project(options, folder, variables) if engine == "docker" and "$" not in rest[0] else ""
    started = (Holding(HoldingKind.PROJECT, name),) if name and not set("$%") & set(name) else ()
    return ContainerCommand(engine, started, rest[0] == "up", stays=True)


def _project(options: Mapping[str, List[str]], folder: str, variables: Mapping[str, str]) -> str:
    """Return `NAME`, or `NAME from PLACE` if other files of the folder may share the name.

    If the file cannot be read, the name is `?`. Without a folder the result is "".
    """

    def given(*names: str) -> List[str]:
        return [value for name in names for value in options.get(name, ())]

    if given("-p", "--project-name"):
        return given("-p", "--project-name")[-1]
    named = given("-f", "--file") or variables.get("COMPOSE_FILE", "").split(":")
    if not (folder or named[0].startswith("/")):
        return ""
    files = [Path(folder, name) for name in named if name]
    here = Path(folder, *given("--project-directory")[-1:])
    usual = (place / name for place in (here, *here.parents) for name in COMPOSE_FILES)
    read = files or [path for path in usual if path.exists()][:1]
    if not read or not read[0].exists():
        return f"? from {files[0] if files else here}"
    home = here if given("--project-directory") else read[0].parent
    defaults = (Path(folder, name) for name in given("--env-file") or [str(home / ".env")])
    variables = {**variables_in("\n".join(map(text_of, defaults))), **variables}
    overrides = (
        () if files else (read[0].with_name(f"{read[0].stem}.override.{it}") for it in ("yml", "yaml"))
    )
    in_files = _PROJECT_NAME.findall("\n".join(map(text_of, (*read, *overrides))))
    written = variables.get("COMPOSE_PROJECT_NAME") or "".join(in_files[-1:])
    name = "?" if "$" in written else re.sub(r"[^a-z0-9_-]", "", (written or home.name).lower()).lstrip("_-")
    # An explicit name stays the same if the project's folder changes with a release.
    return name if written and not files and name != "?" else f"{name} from {files[0] if files else home}"


def _options(words: Sequence[str], short: bool = False) -> Tuple[Dict[str, List[str]], List[str]]:
    """Split off the leading options; with `short`, a short option always has a value."""
    options: Dict[str, List[str]] = {}
    rest = list(words)
    while rest and rest[0].startswith("-"):
        word = rest.pop(0)
        if word.startswith("--"):
            name, has_value, value = word.partition("=")
        else:
            name, value = word[:2], word[2:].removeprefix("=")
            has_value = word[2:]
        if _SWITCHES.fullmatch(name) and not (short and len(name) == 2):
            if len(name) == 2 and word[2:3].isalpha():  # several letters in one word
                rest.insert(0, f"-{value}")
        elif not has_value and rest and not rest[0].startswith("--"):
            value = rest.pop(0)
        options.setdefault(name, []).append(value)
    return options, rest


def variables_in(text: str) -> Dict[str, str]:
    """Return the assignments in a script or an environment file."""
    return {name: value.strip("\"'") for name, value in _ASSIGNMENT.findall(text)}

"""Which options of `docker run` may stand in `run_args`, and which of them does `docker create` get?

The options go to docker's client word by word. They are only taken apart here, so that a mistake is an error
of the service's file, and not of the first start; what belongs to the agent is kept out: the name, the
detaching, the restart. Pure.

Source: docker-run(1), docker-create(1), clients 20.10 to 28.
"""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass
from typing import Mapping, Sequence

_SWITCH_NAMES = """
    --disable-content-trust --help --init --interactive --no-healthcheck --oom-kill-disable --privileged
    --publish-all --quiet --read-only --rm --tty --use-api-socket --detach --sig-proxy
"""
# Options without a value; one may still be written, as `--tty=false`.
_SWITCHES = frozenset(_SWITCH_NAMES.split())

_VALUED_NAMES = """
    --add-host --annotation --attach --blkio-weight --blkio-weight-device --cap-add --cap-drop
    --cgroup-parent --cgroupns --cidfile --cpu-count --cpu-percent --cpu-period --cpu-quota
    --cpu-rt-period --cpu-rt-runtime --cpu-shares --cpus --cpuset-cpus --cpuset-mems --detach-keys
    --device --device-cgroup-rule --device-read-bps --device-read-iops --device-write-bps
    --device-write-iops --dns --dns-opt --dns-option --dns-search --domainname --entrypoint --env
    --env-file --expose --gpus --group-add --health-cmd --health-interval --health-retries
    --health-start-interval --health-start-period --health-timeout --hostname --io-maxbandwidth
    --io-maxiops --ip --ip6 --ipc --isolation --kernel-memory --label --label-file --link --link-local-ip
    --log-driver --log-opt --mac-address --memory --memory-reservation --memory-swap --memory-swappiness
    --mount --name --net --net-alias --network --network-alias --oom-score-adj --pid --pids-limit
    --platform --publish --pull --restart --runtime --security-opt --shm-size --stop-signal --stop-timeout
    --storage-opt --sysctl --tmpfs --ulimit --user --userns --uts --volume --volume-driver --volumes-from
    --workdir
"""
_VALUED = frozenset(_VALUED_NAMES.split())

_SHORT: Mapping[str, str] = {
    "a": "--attach",
    "c": "--cpu-shares",
    "d": "--detach",
    "e": "--env",
    "h": "--hostname",
    "i": "--interactive",
    "l": "--label",
    "m": "--memory",
    "P": "--publish-all",
    "p": "--publish",
    "q": "--quiet",
    "t": "--tty",
    "u": "--user",
    "v": "--volume",
    "w": "--workdir",
}

_REFUSED: Mapping[str, str] = {
    "--name": "the agent names the container",
    "--cidfile": "the agent finds the container by its name",
    "--help": "it makes no container",
}

# Options about the terminal of `docker run`, which `docker create` does not accept.
_RUN_ONLY = frozenset(["--detach", "--detach-keys", "--sig-proxy", "--attach"])


@dataclass(frozen=True)
class RunOptions:
    """The options of one container."""

    args: tuple[str, ...] = ()  # for `docker create`, one option per item, in the given order
    # the policy in `run_args`, "" for none. It is dropped, because the cluster decides when a container
    # starts.
    restart_policy: str = ""


_VARIABLE_FOLLOWS = re.compile(r"--env|-[ditP]*e")
_VARIABLE = re.compile(r"(?P<option>--env=|-e=?|)(?P<name>[^=*]+)=(?P<value>.+)", re.DOTALL)
# Variables that docker's and podman's own commands obey.
_CLIENT_VARS = re.compile(
    r"PATH|HOME|USER|SHELL|TERM|TZ|LANG|TMPDIR|NOTIFY_SOCKET|OPENSSL_CONF|REGISTRY_AUTH_FILE|\w+_PROXY"
    r"|GO(GC|DEBUG|MAXPROCS|MEMLIMIT|TRACEBACK)|(LC|LD|XDG|DBUS|CNI|LISTEN|_CONTAINERS)_\w+|SSL_CERT_\w+"
    r"|DOCKER_(HOST|CONFIG|CONTEXT|API_VERSION|CERT_PATH|TLS\w*|CONTENT_TRUST\w*)|STORAGE_(DRIVER|OPTS)"
    r"|CONTAINERS?_(HOST|CONNECTION|SSHKEY|\w*CONF)",
    re.IGNORECASE,
)


def split_env_values(args: Sequence[str]) -> tuple[tuple[str, ...], dict[str, str]]:
    """Split off the values of `--env` options, because every user can read a command line."""
    bare: list[str] = []
    values: dict[str, str] = {}
    after_env = False
    for arg in args:
        match = _VARIABLE.fullmatch(arg)
        if match and bool(match["option"]) is not after_env and not _CLIENT_VARS.fullmatch(match["name"]):
            values[match["name"]] = match["value"]
            bare.append(f"{match['option']}{match['name']}")
        else:
            bare.append(arg)
        after_env = not after_env and _VARIABLE_FOLLOWS.fullmatch(arg) is not None
    return tuple(bare), values


def image_name(text: str) -> str:
    if len(text.split()) > 1:
        raise ValueError(f"'{text}' has a blank in it, and no image's name has: options belong into run_args")
    return text


def commas_to_blanks(text: str, before: str = r"\s+-|\Z") -> str:
    """Replace each unquoted comma or semicolon by a blank if the pattern `before` follows it."""
    commas = re.compile(rf"""('[^']*'|"(?:\\.|[^"\\])*"|\\.)|[,;](?={before})""", re.DOTALL)
    return commas.sub(lambda match: match[1] or " ", text)


def split_options(text: str) -> list[str]:
    try:
        return shlex.split(commas_to_blanks(text))
    except ValueError as error:
        raise ValueError(f"'{text}' cannot be split into words: {str(error).lower()}") from None


def run_options(text: str) -> RunOptions:
    """Parse `run_args`; refuse options that are unknown or reserved for the agent."""
    pending = split_options(text)
    args: list[str] = []
    policy = ""
    while pending:
        for option, value in _next_options(pending):
            if option in _REFUSED:
                raise ValueError(f"option {option}: {_REFUSED[option]}")
            if option == "--restart":
                policy = "" if value == "no" else value
            elif option not in _RUN_ONLY:
                args.append(option if option in _SWITCHES and not value else f"{option}={value}")
    return RunOptions(tuple(args), policy)


def _next_options(pending: list[str]) -> list[tuple[str, str]]:
    """Pop one option, or a group of short ones, from `pending`; return (long name, value) pairs."""
    arg = pending.pop(0)
    if arg.startswith("--"):
        return [_long_option(arg, pending)]
    if not arg.startswith("-") or arg == "-":
        raise ValueError(f"'{arg}' is no option of docker run (image and command: run_image, run_command)")
    options: list[tuple[str, str]] = []
    letters = arg[1:]
    while letters:
        option = _SHORT.get(letters[0])
        if option is None:
            raise ValueError(f"docker run has no option -{letters[0]} (in '{arg}')")
        rest = letters[1:]
        if option in _SWITCHES and not rest.startswith("="):
            options.append((option, ""))
            letters = rest
            continue
        value = rest[1:] if rest.startswith("=") else rest
        options.append((option, value if rest else _pop_value(f"-{letters[0]}", pending)))
        letters = ""
    return options


def _long_option(arg: str, pending: list[str]) -> tuple[str, str]:
    option, equals, value = arg.partition("=")
    if option in _SWITCHES:
        return option, value
    if option not in _VALUED:
        raise ValueError(f"docker run has no option {option}")
    return option, value if equals else _pop_value(option, pending)


def _pop_value(option: str, pending: list[str]) -> str:
    if not pending:
        raise ValueError(f"option {option} of docker run needs a value")
    return pending.pop(0)

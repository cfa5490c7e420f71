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
from typing import Dict, List, Mapping, Sequence, Tuple

_SWITCH_WORDS = """
    --disable-content-trust --help --init --interactive --no-healthcheck --oom-kill-disable --privileged
    --publish-all --quiet --read-only --rm --tty --use-api-socket --detach --sig-proxy
"""
# Options without a value; one may still be written, as `--tty=false`.
_SWITCHES = frozenset(_SWITCH_WORDS.split())

_VALUED_WORDS = """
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
_VALUED = frozenset(_VALUED_WORDS.split())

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
_OF_RUN_ALONE = frozenset(["--detach", "--detach-keys", "--sig-proxy", "--attach"])


@dataclass(frozen=True)
class RunOptions:
    """The options of one container."""

    words: Tuple[str, ...] = ()  # for `docker create`, one option per item, in the given order
    # the policy in `run_args`, "" for none. It is dropped, because the cluster decides when a container
    # starts.
    restart_policy: str = ""


_VARIABLE_FOLLOWS = re.compile(r"--env|-[ditP]*e")
_VARIABLE = re.compile(r"(?P<option>--env=|-e=?|)(?P<name>[^=*]+)=(?P<value>.+)", re.DOTALL)
# Variables that docker's and podman's own commands obey.
_OF_THE_CLIENT = re.compile(
    r"PATH|HOME|USER|SHELL|TERM|TZ|LANG|TMPDIR|NOTIFY_SOCKET|OPENSSL_CONF|REGISTRY_AUTH_FILE|\w+_PROXY"
    r"|GO(GC|DEBUG|MAXPROCS|MEMLIMIT|TRACEBACK)|(LC|LD|XDG|DBUS|CNI|LISTEN|_CONTAINERS)_\w+|SSL_CERT_\w+"
    r"|DOCKER_(HOST|CONFIG|CONTEXT|API_VERSION|CERT_PATH|TLS\w*|CONTENT_TRUST\w*)|STORAGE_(DRIVER|OPTS)"
    r"|CONTAINERS?_(HOST|CONNECTION|SSHKEY|\w*CONF)",
    re.IGNORECASE,
)


def without_values(words: Sequence[str]) -> Tuple[Tuple[str, ...], Dict[str, str]]:
    """Split off the values of `--env` options, because every user can read a command line."""
    bare: List[str] = []
    values: Dict[str, str] = {}
    follows = False
    for word in words:
        found = _VARIABLE.fullmatch(word)
        if found and bool(found["option"]) is not follows and not _OF_THE_CLIENT.fullmatch(found["name"]):
            values[found["name"]] = found["value"]
            bare.append(f"{found['option']}{found['name']}")
        else:
            bare.append(word)
        follows = not follows and _VARIABLE_FOLLOWS.fullmatch(word) is not None
    return tuple(bare), values


def image_name(text: str) -> str:
    if len(text.split()) > 1:
        raise ValueError(f"'{text}' has a blank in it, and no image's name has: options belong into run_args")
    return text


def with_blanks(text: str, before: str = r"\s+-|\Z") -> str:
    """Replace each unquoted comma or semicolon by a blank if the pattern `before` follows it."""
    commas = re.compile(rf"""('[^']*'|"(?:\\.|[^"\\])*"|\\.)|[,;](?={before})""", re.DOTALL)
    return commas.sub(lambda found: found[1] or " ", text)


def run_options(text: str) -> RunOptions:
    """Parse `run_args`; refuse options that are unknown or reserved for the agent."""
    try:
        waiting = shlex.split(with_blanks(text))
    except ValueError as error:
        raise ValueError(f"'{text}' cannot be split into words: {str(error).lower()}") from None
    words: List[str] = []
    policy = ""
    while waiting:
        for option, value in _next_options(waiting):
            if option in _REFUSED:
                raise ValueError(f"option {option}: {_REFUSED[option]}")
            if option == "--restart":
                policy = "" if value == "no" else value
            elif option not in _OF_RUN_ALONE:
                words.append(option if option in _SWITCHES and not value else f"{option}={value}")
    return RunOptions(tuple(words), policy)


def _next_options(waiting: List[str]) -> List[Tuple[str, str]]:
    """Pop one option, or a group of short ones, from `waiting`; return (long name, value) pairs."""
    word = waiting.pop(0)
    if word.startswith("--"):
        return [_long_option(word, waiting)]
    if not word.startswith("-") or word == "-":
        raise ValueError(f"'{word}' is no option of docker run (image and command: run_image, run_command)")
    found: List[Tuple[str, str]] = []
    letters = word[1:]
    while letters:
        option = _SHORT.get(letters[0])
        if option is None:
            raise ValueError(f"docker run has no option -{letters[0]} (in '{word}')")
        rest = letters[1:]
        if option in _SWITCHES and not rest.startswith("="):
            found.append((option, ""))
            letters = rest
            continue
        value = rest[1:] if rest.startswith("=") else rest
        found.append((option, value if rest else _value_of(f"-{letters[0]}", waiting)))
        letters = ""
    return found


def _long_option(word: str, waiting: List[str]) -> Tuple[str, str]:
    option, equals, value = word.partition("=")
    if option in _SWITCHES:
        return option, value
    if option not in _VALUED:
        raise ValueError(f"docker run has no option {option}")
    return option, value if equals else _value_of(option, waiting)


def _value_of(option: str, waiting: List[str]) -> str:
    if not waiting:
        raise ValueError(f"option {option} of docker run needs a value")
    return waiting.pop(0)

"""Guesses by patterns whether a script or a command hands work to another manager. The result only warns.

Nothing is stopped or changed because of a pattern. Logins have none, because the kernel shows their
processes (`escaped`). Source: sh(1), as far as simple commands go.
"""

import contextlib
import functools
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.containers.commands import container_command, parse_variables
from opensvc_hb.linux.kernel_files import is_run_by_systemd
from opensvc_hb.linux.managers.unit_graph import has_node_unit_name
from opensvc_hb.node.ownership import UNIT_SUFFIXES, Holding, HoldingKind

_START_VERB = r"(?:(?:reload-or-|try-)?(?:re)?start|\$\{?[1@*]\}?)"  # a start verb, or a script's $1
_OPTS = r"(?:-\S+ )*"
_UNIT = "a section [app#N] with  unit = {0}  and  start = 0  (for a unit of the node's own: node_units = {0})"
_IP_REMEDY = "a section [ip#N] with  ipname = {}"
_KVM_REMEDY = "a section [container#N] with  type = kvm  and  name = {}"
# For each program: a regex for arguments that start something, the kind of the started object, and the
# advice.
_MANAGER_PATTERNS: dict[str, tuple[str, HoldingKind | None, str]] = {
    "systemctl": (rf"{_OPTS}(?:{_START_VERB}|enable(?=.* --now)) {_OPTS}([^-].*)", HoldingKind.UNIT, _UNIT),
    "service": (rf"(\S+) {_START_VERB}", HoldingKind.UNIT, _UNIT),
    "virsh": (rf"(?:.* )?(?:create|{_START_VERB}) {_OPTS}(\S+).*", HoldingKind.MACHINE, _KVM_REMEDY),
    "mount": (r".* (\S+)|([/$]\S+)", HoldingKind.MOUNT_POINT, "a section [fs#N] with  mnt = {}"),
    "ip": (rf"{_OPTS}a\w* (?:add|replace) (?:dev \S+ )?([^\s/]+).*", HoldingKind.ADDRESS, _IP_REMEDY),
    "ifconfig": (r"\S+ (?:inet )?([\d$][^\s/]*).*", HoldingKind.ADDRESS, _IP_REMEDY),
    "tmux": (r"(?:.* )?new(?:-session|-window|w)?(?: .*)?", None, ""),
    **dict.fromkeys(("systemd-run", "lxc-start", "at", "batch"), (".*", None, "")),
    **dict.fromkeys(
        ("supervisorctl", "machinectl", "monit", "pm2", "sv", "lxc", "incus", "nerdctl", "podman-compose"),
        (rf"(?:.* )?(?:{_START_VERB}|run|up)(?: .*)?", None, ""),
    ),
}
_CONTAINER_ENGINES = ("docker", "docker.io", "docker-compose", "podman")
_SH_NAME = r"(?:ba|da|k|z)?sh"
_WRAPPER_COMMAND = re.compile(
    rf"{_SH_NAME}|su|sudo|runuser|setpriv|env|exec|eval|nohup|setsid|timeout|nice|ionice|chrt|flock|source|\."
)
_KEYWORD_OR_ASSIGNMENT = re.compile(r"if|then|else|elif|do|while|until|[!{]|\w+=.*", re.DOTALL)
_SHELL_TOKEN = re.compile(r"""#.*|[;&|()`\n]|(?:[^\s;&|()`'"]|'[^']*'|"(?:[^"\\]|\\.)*")+""")
# A here-document that is only printed or ignored, such as a message. Group 1 is the line of its command.
_PRINTED_TEXT = re.compile(r"""(?m)((?:\bcat|:)[^\n|;]*<<-? *['"\\]?(\w+)[^\n|]*\n)(?:.*\n)*?\t*\2$""")
_CONTINUATION_OR_DUPLICATION = re.compile(r"\\\r?\n|\d?>&[\d-]")
_REDIRECTION = re.compile(r"\d?[<>]+")
_SHELL_SHEBANG = re.compile(rf".*\b{_SH_NAME}\b")
_QUOTED_TEXT = re.compile(r"""'([^']*)'|"((?:[^"\\]|\\.)*)\"""")
_RUN_CALL = re.compile(r"""\b(?:run|call|check_call|check_output|Popen|system)\(\s*\[?\s*f?(["'][^\])\n]*)""")
_SHELL_VARIABLE = re.compile(r"\$(?:\{(\w+)\}|(\w+))")
# The paths of packaged scripts. We do not scan those: they have branches that never run under systemd.
_PACKAGE_PATH = re.compile(r"/(usr/(?!local/)|s?bin/|lib|etc/init\.d/)")
_SCRIPT_BYTES_MAX = 1 << 18
_SCRIPT_DEPTH_MAX = 5


class HandOff(NamedTuple):
    """Work that a command gives to another manager."""

    source: str  # the script or unit that has the command
    program: str
    holding: Holding | None = None  # the started object, if the command names it literally
    remedy: str = ""  # the setting that would put the object under cluster control; "" if none
    container: str = ""  # the word for the keyword `containers`, which then replaces the remedy


class HandOffScanner:
    """Follows the commands of one unit or start script, and the scripts that these call."""

    def __init__(self, source: str, variables: dict[str, str] | None = None) -> None:
        self._caller = source
        self._is_unit = source.endswith(UNIT_SUFFIXES)
        self._variables = dict(variables or {})

    def scan_argv(self, argv: Sequence[str], depth: int = 0) -> Iterator[HandOff]:
        argv = [self._expand(word) for word in argv]
        if argv and " " in argv[0] and not argv[0].startswith("/"):  # split a variable like $COMPOSE
            argv[:1] = argv[0].split()
        if not argv or depth > _SCRIPT_DEPTH_MAX:
            return
        program = argv[0].rpartition("/")[2]
        arguments = " ".join(argv[1:])
        if _WRAPPER_COMMAND.fullmatch(program):
            yield from self._scan_wrapped(argv[1:], depth)
        elif program in _CONTAINER_ENGINES:
            yield from self._scan_container_cmd(argv)
        elif program in _MANAGER_PATTERNS:
            yield from self._scan_manager(program, arguments)
        elif argv[0].startswith("/etc/init.d/") and not self._is_unit and is_run_by_systemd():
            yield from self._scan_manager("service", f"{program} {arguments}")
        elif argv[0].startswith("/") and not (_PACKAGE_PATH.match(argv[0]) and (depth or self._is_unit)):
            outer_source = self._caller
            self._caller = argv[0]
            yield from self._scan_text(_as_shell_text(script_text(argv[0])), depth)
            self._caller = outer_source

    def _scan_wrapped(self, arguments: Sequence[str], depth: int) -> Iterator[HandOff]:
        for index, word in enumerate(arguments):
            if not _is_command(word):
                continue
            if " " in word:  # a whole command line, as after `sh -c`
                yield from self._scan_text(word, depth)
            else:
                yield from self.scan_argv(arguments[index:], depth + 1)
            return

    def _scan_text(self, script: str, nesting_depth: int) -> Iterator[HandOff]:
        self._variables.update((name, self._expand(value)) for name, value in parse_variables(script).items())
        for argv in _split_commands(_PRINTED_TEXT.sub(r"\1", script)):
            yield from self.scan_argv(argv, nesting_depth + 1)

    def _expand(self, word: str) -> str:
        if "$" not in word:
            return word
        return _SHELL_VARIABLE.sub(lambda match: self._variables.get(match[1] or match[2], match[0]), word)

    def _scan_container_cmd(self, argv: Sequence[str]) -> Iterator[HandOff]:
        args: list[str] = []
        for word in argv:
            args += word.split() if word.startswith("-") else [word]
        command = container_command(args, self._variables)
        if command is None:
            if re.search(r" exec( -\S+)* (-[a-z]*d[a-z]*|--detach) ", " ".join(args)):
                yield HandOff(self._caller, argv[0].rpartition("/")[2])
            return
        for container in command.started:
            word = f"compose:{container.name}" if container.kind is HoldingKind.PROJECT else container.name
            yield HandOff(self._caller, command.engine, container, container=word)
        if command.is_nameless:
            remedy = f"--name NAME  after '{command.engine} run'"
            if not self._caller.endswith(UNIT_SUFFIXES):
                remedy += f"  and  containers = {command.engine}:NAME"
            yield HandOff(self._caller, command.engine, remedy=remedy)
        elif not command.started:
            word = "compose:PROJECT" if "compose" in " ".join(argv[:2]) else f"{command.engine}:NAME"
            yield HandOff(self._caller, command.engine, container=word)

    def _scan_manager(self, program: str, arguments: str) -> Iterator[HandOff]:
        pattern, holding_kind, remedy = _MANAGER_PATTERNS[program]
        match = re.fullmatch(pattern, arguments)
        if match is None or "remount" in arguments:
            return
        if holding_kind is None or "--user" in arguments:
            yield HandOff(self._caller, program)
            return
        for name in match[match.lastindex or 0].split():
            if name.startswith("-"):
                continue
            lacks_suffix = holding_kind is HoldingKind.UNIT and not name.endswith((*UNIT_SUFFIXES, ".target"))
            holding = Holding(holding_kind, f"{name}.service" if lacks_suffix else name.rstrip("/"))
            if "$" in name:
                yield HandOff(self._caller, program)
            elif holding_kind is not HoldingKind.UNIT or not has_node_unit_name(holding.name):
                remedy_suffix = "" if holding_kind is HoldingKind.UNIT else "  in place of that command"
                yield HandOff(self._caller, program, holding, remedy.format(name) + remedy_suffix)


def _is_command(word: str) -> bool:
    """Tell whether an argument of a wrapper such as `sudo` begins the wrapped command."""
    return word.startswith("/") or " " in word or word in _MANAGER_PATTERNS or word in _CONTAINER_ENGINES


@functools.lru_cache(maxsize=64)
def _split_commands(script: str) -> tuple[tuple[str, ...], ...]:
    """Split a shell script into simple commands, without keywords, assignments and redirections."""
    argv_list: list[list[str]] = [[]]
    nested_commands: list[tuple[str, ...]] = []
    is_redirect_op = False
    for token in _SHELL_TOKEN.findall(_CONTINUATION_OR_DUPLICATION.sub(" ", script)):
        if token[0] in "#;&|()`\n":
            argv_list.append([])
            continue
        word = _QUOTED_TEXT.sub(lambda match: match[1] or match[2] or "", token)
        nested_commands += _split_commands(word.partition("$(")[2]) if "$(" in word else ()
        is_redirect_target = is_redirect_op
        is_redirect_op = _REDIRECTION.fullmatch(token) is not None
        is_argument = not is_redirect_target and not _REDIRECTION.match(token)
        if is_argument and (argv_list[-1] or not _KEYWORD_OR_ASSIGNMENT.fullmatch(word)):
            argv_list[-1].append(word)
    return (*(tuple(argv) for argv in argv_list if argv), *nested_commands)


def script_text(path: str) -> str:
    """Return the text of a script; "" for any other file."""
    with contextlib.suppress(OSError):
        if Path(path).is_file():  # opening a pipe would block
            with Path(path).open(encoding="utf-8", errors="replace") as file:
                return file.read(_SCRIPT_BYTES_MAX) if file.read(2) == "#!" else ""
    return ""


def _as_shell_text(script: str) -> str:
    """Return a shell script as it is; of another language, return the literal commands that it runs."""
    if _SHELL_SHEBANG.match(script):
        return script
    return "\n".join(call_args.replace(",", " ") for call_args in _RUN_CALL.findall(script))

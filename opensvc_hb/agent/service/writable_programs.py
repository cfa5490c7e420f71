"""Finds a service's programs that a user other than root can replace. Such a user can act as root here.

Every directory in the path of a launcher or command is checked, because write access to one is enough to
replace the program. A password that others can read in a service's file is also reported. Nothing is refused,
because some sites want such permissions.
"""

import re
from collections.abc import Iterator, Sequence

from opensvc_hb.agent.service.model import Service
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.linux.safe_paths import non_root_reader, other_writer
from opensvc_hb.parsing.ini import DEFAULT, Configuration, Entry

_REFERENCE_KEYWORDS = ("secrets_environment", "configs_environment")  # agent 2.1 names its own objects there
_SENSITIVE_KEY = r"(?<!by)(?:passw(?:or)?d|passphrase|pass|pwd|secret|token|api_?key)\d*"
# Matches `POSTGRES_PASSWORD=...` and `--password ...`, but not `PASSWORD_FILE=...` or a reference to a
# keyword.
_PASSWORD = re.compile(rf"{_SENSITIVE_KEY}=[^\s,;{{$]|--[\w-]*{_SENSITIVE_KEY}\s+[^\s{{$-]", re.IGNORECASE)


def permission_notices(service: Service) -> Iterator[ConfigurationError]:
    """Yield a notice if other users can change a service's file or programs."""
    problem_text = writable_warning(service.path)
    if problem_text is not None:
        yield ConfigurationError(service.path, 1, DEFAULT, problem_text)
    for section, keyword, program in _service_programs(service):
        problem_text = writable_warning(program)
        if problem_text is not None:
            line = service.config.locate(section, keyword).line
            yield ConfigurationError(service.path, line, f"{section}.{keyword}", problem_text)


def password_notices(config_file: Configuration) -> Iterator[ConfigurationError]:
    """Yield a notice if other users can read a password in a service's file."""
    entry = find_password(config_file)
    reader = non_root_reader(config_file.path) if entry is not None else None
    if entry is not None and reader is not None:
        problem_text = f"{reader} can read this password: chmod 600 {config_file.path}, on each node"
        yield ConfigurationError(
            config_file.path, entry.line, f"{entry.section}.{entry.keyword}", problem_text
        )


def find_password(config_file: Configuration) -> Entry | None:
    for section in config_file.sections:
        for entry in config_file.entries(section):
            if entry.keyword in _REFERENCE_KEYWORDS:
                continue
            calls_provider = section.startswith("ip#") and entry.keyword == "command"
            may_have_token = calls_provider and len(entry.value.split()) > 1
            if may_have_token or _PASSWORD.search(f"{entry.keyword}={entry.value}"):
                return entry
    return None


def _service_programs(service: Service) -> Iterator[tuple[str, str, str]]:
    """Yield the section, keyword and path of each program that runs as root for a service."""
    yield from ((check.rid, "check", check.argv[0]) for check in service.checks if "/" in check.argv[0])
    pre_monitor_argv: Sequence[str] = service.defaults["pre_monitor_action"]
    if pre_monitor_argv:
        yield DEFAULT, "pre_monitor_action", pre_monitor_argv[0]
    for member in service.enabled:
        for keyword, program in member.resource.programs():
            yield member.rid, keyword, program
        for keyword, argv in member.triggers.items():
            yield member.rid, keyword, argv[0]


def writable_warning(program: str) -> str | None:
    """Return which part of a path a user other than root can write, with a remedy; None for none."""
    try:
        writer = other_writer(program) if program.startswith("/") else None
    except OSError:
        return None
    if writer is None:
        return None
    fix_hint = f"chown root {writer.path}; chmod go-w {writer.path}"
    if writer.path.is_symlink():  # chown and chmod would follow it
        fix_hint = "name the file without this link"
    return f"{writer.path} can be written by {writer.name}, who thus acts as root here: {fix_hint}"

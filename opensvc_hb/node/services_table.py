"""The `services` file: services driven by scripts alone, in OpenHA's grammar.

Answers: which services does `etc/opensvc/hb/services` name, which scripts run them, on which
two nodes? Reads text only; whether a script exists is the machine's matter. Every mistake of
the file is found in one reading.

    service script primary secondary check_script

Columns are separated by blanks. Comments and blank lines are allowed, which OpenHA takes for services. A
wrong line takes no other service's away. A line whose script is a link `SVC.cluster` to svcmgr, or whose
name the agent knows, names a service of the agent; any other is *foreign*: its scripts are all there is of
it.

Called by the daemon at its start and reload, by the agent before each action, by commands.
The limits are OpenHA's, which checks them only when a service is added by command.
"""

import functools
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.node.paths import Root, join_cached
from opensvc_hb.node.service_limits import SERVICE_NAME_MAX_BYTES
from opensvc_hb.parsing.text_file import character_error, read, split_columns

COLUMN_NAMES = ("service", "script", "primary", "secondary", "check_script")
NODE_NAME_MAX_BYTES = 127
CLUSTER_SUFFIX = ".cluster"
STONITH_SUFFIX = ".stonith"
SVCMGR = "svcmgr"
_SYMLINK_DEPTH_MAX = 40
NO_OP_CHECKS = ("/bin/true", "/usr/bin/true")  # check scripts that always succeed

_NODE_NAME = re.compile(r"[a-z0-9]([a-z0-9._-]*[a-z0-9])?")


@dataclass(frozen=True)
class ServiceLine:
    """One service of the file."""

    name: str  # the service's name in the cluster
    script: str  # the script's absolute path; it is called with `start` or `stop`
    # the two nodes that may run the service, lower case
    primary: str
    secondary: str
    check_script: str  # the absolute path of the script that is called with `start` before each start
    line: int = 0  # 1-based line in the file

    @property
    def nodes(self) -> tuple[str, str]:
        """The nodes that may run it, the primary first."""
        return (self.primary, self.secondary)


def services_path(root: Root) -> Path:
    """Return the path of the `services` file, which need not exist."""
    return join_cached(root.hb, "services")


class ServicesFile(NamedTuple):
    """The file, as far as it can be read."""

    lines: tuple[ServiceLine, ...] = ()  # the valid lines, in file order; empty if there is no file
    errors: tuple[ConfigurationError, ...] = ()  # the errors of the other lines, or of the whole file
    # the first columns of the invalid lines; None if the whole file cannot be read
    invalid_names: frozenset[str] | None = frozenset()

    def may_name(self, name: str) -> bool:
        """Tell whether an invalid line may be about this service."""
        return self.invalid_names is None or name in self.invalid_names


NO_SERVICES = ServicesFile()


def read_services(path: Path) -> tuple[ServiceLine, ...]:
    """Return the services of the file, in file order; none when there is no file."""
    # Raises ConfigurationErrors if the file cannot be read, or has invalid lines.
    services_file = read_checked(path)
    if services_file.errors:
        raise ConfigurationErrors(services_file.errors)
    return services_file.lines


def read_checked(path: Path) -> ServicesFile:
    """Return the services of the valid lines, and the errors of the others."""
    try:
        return _parse(path, read(path))
    except FileNotFoundError:
        return NO_SERVICES
    except ConfigurationError as error:
        return ServicesFile((), (error,), None)


@functools.lru_cache(maxsize=1)  # each action reads the file
def _parse(path: Path, file_text: str) -> ServicesFile:
    errors: list[ConfigurationError] = []
    by_name: dict[str, ServiceLine] = {}
    invalid_names: set[str] = set()
    for line_number, columns in split_columns(file_text):
        line = _parse_line(str(path), line_number, columns, errors)
        if line is None:
            invalid_names.add(columns[0])
            continue
        if line.name in by_name:
            problem_text = f"{line.name} is already on line {by_name[line.name].line}: remove one of them"
            errors.append(ConfigurationError(str(path), line_number, "service", problem_text))
        else:
            by_name[line.name] = line
    return ServicesFile(tuple(by_name.values()), tuple(errors), frozenset(invalid_names))


def find_service(path: Path, name: str) -> ServiceLine | None:
    """Return the first valid line for the service `name`, ignoring errors in other lines."""
    return next((line for line in read_checked(path).lines if line.name == name), None)


def find_agent_service(path: Path, svcname: str, get_hb_name: Callable[[], str]) -> ServiceLine | None:
    """Return the line for a service of the agent; None if there is none, or no line has a check script."""
    # `get_hb_name` returns the service's cluster name; it is called only if no other line matches.
    lines = read_checked(path).lines
    if all(line.check_script in NO_OP_CHECKS for line in lines):
        return None
    symlink_line = next((line for line in lines if line.script.endswith(f"/{svcname}{CLUSTER_SUFFIX}")), None)
    if symlink_line is not None and linked_service(symlink_line.script) is not None:
        return symlink_line

    def plain_script_line(name: str) -> ServiceLine | None:
        line = find_service(path, name)
        return line if line is not None and linked_service(line.script) is None else None

    return plain_script_line(svcname) or plain_script_line(get_hb_name())


def name_problem(name: str) -> str:
    """Return why a service name is invalid; "" if it is valid."""
    # The name becomes part of file names (log, lock, state), so it must be valid as one.
    if not name or not name.isprintable() or any(char.isspace() for char in name):
        return f"{name!r} is not a service name: printable characters without blanks are allowed"
    if set("/,") & set(name) or name.startswith((".", "#", "-")):
        return f"{name!r} is not a service name: no '/' or ',' in it, and no '.', '-' or '#' at its beginning"
    name_size = len(name.encode("utf-8", "surrogatepass"))
    if name_size > SERVICE_NAME_MAX_BYTES:
        return f"{name!r} has {name_size} bytes: at most {SERVICE_NAME_MAX_BYTES} are allowed"
    return ""


def may_list(path: Path, svcname: str) -> bool:
    """Tell whether the `services` file gives a service to the heartbeat; True if a line is invalid."""
    table_lines, errors, _ = read_checked(path)
    return bool(errors) or any(svcname in (line.name, linked_service(line.script)) for line in table_lines)


def linked_service(script: str) -> str | None:
    """Return SVC if the script is a link `SVC.cluster` to svcmgr; otherwise None."""
    return _svcname_from_link(script, CLUSTER_SUFFIX)


def is_stonith_link(script: str) -> bool:
    """Tell whether a script is a link `SVC.stonith` to svcmgr."""
    return _svcname_from_link(script, STONITH_SUFFIX) is not None


def _svcname_from_link(script: str, suffix: str) -> str | None:
    """Return SVC if the script is a link to svcmgr named SVC plus `suffix`; otherwise None."""
    # The link may reach svcmgr through a chain of other links.
    path = Path(script)
    svcname = path.name[: -len(suffix)]
    if not path.name.endswith(suffix) or not svcname:
        return None
    for _ in range(_SYMLINK_DEPTH_MAX):
        try:
            link_target = path.readlink()
        except OSError:
            return None  # the chain of links ended without reaching svcmgr
        if link_target.name in (SVCMGR, f"{SVCMGR}.py"):
            return svcname
        path = path.parent / link_target
    return None


def _parse_line(
    path: str, line_number: int, columns: tuple[str, ...], errors: list[ConfigurationError]
) -> ServiceLine | None:
    """Parse one line; if it is invalid, append its errors to `errors` and return None."""
    old_error_count = len(errors)

    def add_error(column_name: str, message: str) -> None:
        errors.append(ConfigurationError(path, line_number, column_name, message))

    reason = character_error(" ".join(columns))
    if reason:
        add_error("", reason)
        return None
    if len(columns) != len(COLUMN_NAMES):
        count_text = f"{len(columns)} column{'s' * (len(columns) != 1)}"
        add_error("columns", f"{count_text}, a service has {len(COLUMN_NAMES)}: {' '.join(COLUMN_NAMES)}")
        return None
    name, script, primary, secondary, check_script = columns
    primary = primary.lower()
    secondary = secondary.lower()
    problem_text = name_problem(name)
    if problem_text:
        add_error("service", problem_text)
    for column_name, file_path in (("script", script), ("check_script", check_script)):
        if not file_path.startswith("/"):
            add_error(column_name, f"{file_path!r} is not an absolute path: it is executed as it stands here")
    for column_name, node in (("primary", primary), ("secondary", secondary)):
        if not _NODE_NAME.fullmatch(node) or len(node) > NODE_NAME_MAX_BYTES:
            add_error(column_name, f"{node!r} is not a node name, as `uname -n` prints it")
    if primary == secondary:
        add_error("secondary", f"{secondary} is the primary, too: the two must differ")
    if len(errors) > old_error_count:
        return None
    return ServiceLine(name, script, primary, secondary, check_script, line_number)

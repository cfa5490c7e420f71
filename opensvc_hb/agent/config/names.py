"""Lists the services, and finds the file of each.

A `SVC.env` or `SVC.conf` in `etc/opensvc` alone makes a service, also without the links that the agents
want. A command called through the link `SVC` acts on SVC, through `SVC.cluster` with --cluster, and
`SVC.stonith` does the action `stonith`.
"""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import printable
from opensvc_hb.parsing.text_file import read, split_columns

SUFFIXES = (".env", ".conf")

# Files of `etc/opensvc` that do not define a service.
RESERVED_NAMES = frozenset({"node", "auth", "sec", "cluster", "nodes"})

# If the command is called by one of these names, it is plain svcmgr and implies no service.
COMMAND_NAMES = frozenset({"svcmgr", "svcmgr.py", "__main__.py", "__main__"})


class NoSuchServiceError(HbError):
    """A service was named that has no file."""


class Invocation(NamedTuple):
    """The meaning of the command's name: a service, whether --cluster is implied, and an action or ""."""

    svcname: str
    cluster: bool
    action: str = ""


def is_service_name(name: str) -> bool:
    """Tell whether a name is valid for a service, and thus for its file, command and lock."""
    has_valid_chars = all(char.isalnum() or char in ".-_" for char in name)
    reserved_suffixes = (*SUFFIXES, ".cluster", ".stonith", ".d", ".dir")
    is_reserved = name in RESERVED_NAMES or name.endswith(reserved_suffixes)
    return has_valid_chars and name.isascii() and name[:1].isalnum() and not is_reserved


def list_services(root: Root) -> list[str]:
    if not root.etc.is_dir():
        return []
    svcnames = {path.name[: -len(path.suffix)] for path in root.etc.iterdir() if path.suffix in SUFFIXES}
    return sorted(name for name in svcnames if is_service_name(name))


def misnamed_files(root: Root) -> list[ConfigurationError]:
    """Return the files that look like services' files but define no service, with the reason."""
    errors: list[ConfigurationError] = []
    paths = sorted(root.etc.iterdir()) if root.etc.is_dir() else ()
    for path in paths:
        name = path.name
        suffix = path.suffix
        if not _SERVICE_SUFFIX.search(name) or name.startswith("."):
            continue
        problem_text = ""
        if path.stem in RESERVED_NAMES:
            if _has_resources(path):
                problem_text = f"is no service: '{path.stem}' is the name of a file of the agents: rename it"
        elif suffix not in SUFFIXES:
            problem_text = f"is no service: its name does not end with {' or '.join(SUFFIXES)}"
        elif not is_service_name(path.stem):
            problem_text = _bad_name_text(path.stem)
        elif not path.exists():
            errors.append(_broken_link_error(path))
        if problem_text:
            errors.append(ConfigurationError(printable(str(path)), 0, "", printable(problem_text)))
    return errors


def _bad_name_text(name: str) -> str:
    return f"is no service: '{printable(name)}' cannot name one (letters, digits, '.', '-' and '_')"


def _has_resources(path: Path) -> bool:
    """Tell whether a file has a resource section, and so is a service's file despite its invalid name."""
    try:
        return _RESOURCE_SECTION.search(read(path)) is not None
    except (OSError, ConfigurationError):
        return False


def _broken_link_error(path: Path) -> ConfigurationError:
    problem_text = f"is a link that leads nowhere ({path.readlink()}): there is no such service here"
    return ConfigurationError(str(path), 0, "", printable(problem_text))


_SERVICE_SUFFIX = re.compile(r"\.(env|conf)\b", re.IGNORECASE)
# A resource section, which a node's or cluster's file never has.
_RESOURCE_SECTION = re.compile(r"(?m)^\s*\[(app|container|disk|fs|ip|share|vg)#")


def service_file(root: Root, svcname: str) -> Path:
    """Find a service's file; raises NoSuchServiceError, or ConfigurationError for two or a broken link."""
    files: list[Path] = []
    if svcname and "/" not in svcname and svcname not in RESERVED_NAMES:
        candidate_paths = [f"{root.etc}/{svcname}{suffix}" for suffix in SUFFIXES]
        files = [Path(name) for name in candidate_paths if os.path.exists(name)]  # noqa: PTH110  # for speed
        broken_links = [] if files else [Path(name) for name in candidate_paths if Path(name).is_symlink()]
        if broken_links:
            raise _broken_link_error(broken_links[0])
    if not files:
        raise NoSuchServiceError(f"{svcname}: service does not exist")
    if not is_service_name(svcname):
        raise ConfigurationError(printable(str(files[0])), 0, "", _bad_name_text(svcname))
    if len(files) > 1:
        from opensvc_hb.node import run_history  # imported late, so that svcmon starts fast

        used_files = {(record.svcname, record.suffix) for record in run_history.read(root).values()}
        files = [path for path in files if (svcname, path.suffix) in used_files] or files
    if len(files) > 1:
        raise ConfigurationError(str(files[0]), 0, "", f"{files[1].name} exists too: keep one of them")
    return files[0]


def duplicate_files(root: Root, svcnames: Iterable[str]) -> Iterator[ConfigurationError]:
    """Report services that have both a .env and a .conf file, and have run from one of the two."""
    for svcname in svcnames:
        both_paths = [root.etc / f"{svcname}{suffix}" for suffix in SUFFIXES]
        if all(path.exists() for path in both_paths):
            with contextlib.suppress(ConfigurationError):  # loading the service reports this error
                in_use = service_file(root, svcname)
                unused_path = next(path for path in both_paths if path != in_use)
                problem_text = f"{svcname} has run from {in_use.name}, and goes on with it: keep one of them"
                yield ConfigurationError(str(unused_path), 0, "", problem_text)


def cluster_nodes(root: Root) -> tuple[str, ...]:
    try:
        lines = split_columns(read(root.hb / "nodes"))
    except (FileNotFoundError, ConfigurationError):
        return ()
    return tuple(dict.fromkeys(columns[0].lower() for _, columns in lines))


def make_heartbeat_command(root: Root, svcname: str) -> None:
    """Create the link `SVC.cluster`, which a heartbeat calls, if the link `SVC` exists.

    If the link cannot be created, the action that follows still runs.
    """
    command = root.etc / svcname
    cluster_link = root.etc / f"{svcname}.cluster"
    if command.is_symlink() and not os.path.lexists(cluster_link):
        with contextlib.suppress(OSError):
            cluster_link.symlink_to(command.readlink())


def parse_command_name(command: str) -> Invocation | None:
    """Return the service that the name of the command (argv[0]) means; None for svcmgr itself."""
    name = Path(command).name
    if name in COMMAND_NAMES:
        return None
    if name.endswith(".cluster"):
        return Invocation(name[: -len(".cluster")], cluster=True)
    if name.endswith(".stonith"):
        return Invocation(name[: -len(".stonith")], cluster=True, action="stonith")
    return Invocation(name, cluster=False)

"""Changes a service's file, so that nobody ever reads half of it, or a wrong one.

The new text is judged as `validate config` does before it replaces the old one; the file is
replaced at once (temporary file, fsync, rename), with its mode and owner; one that has a password is
closed to everybody. Two changes at the same
time follow one another, under a lock of the file's own: a running action holds up no change, and
no change an action. A file that somebody else changed since it was read is never overwritten.

Called by the commands. The daemon notices the new file by itself.
"""

import shutil
import stat
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.agent.config.names import RESERVED_NAMES, SUFFIXES, is_service_name, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.limits import limit_errors
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.service.relations import ServiceIndex, relation_errors
from opensvc_hb.agent.service.writable_programs import find_password
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, HbError
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import parse, section_name
from opensvc_hb.parsing.text_file import check_size, encode, read

LOCK_WAIT_S = 10.0  # how long to wait for a concurrent edit of the same file

NEW_FILE_MODE = 0o644
SECRET_FILE_MODE = 0o600  # the mode given to a world-readable file that contains a password


class RefusedTextError(HbError):
    """The change would make the file invalid, and was refused. The text has a line for each reason."""

    def __init__(self, path: Path, errors: Sequence[ConfigurationError]) -> None:
        self.errors = tuple(errors)
        outcome_text = "left as it is: the change would cause the errors above"
        super().__init__(f"{ConfigurationErrors(errors)}\n{path}: {outcome_text}")


class ChangedMeanwhileError(HbError):
    """Somebody else changed the file since it was read."""


class ServiceExistsError(HbError):
    """A service cannot be created because its file already exists."""


class BadNameError(HbError):
    """The name is not a valid service name."""

    def __init__(self, svcname: str) -> None:
        stem, dot, suffix = svcname.rpartition(".")
        if is_service_name(stem) and f"{dot}{suffix}" in SUFFIXES:
            super().__init__(f"'{svcname}' is the name of a file: the service is {stem}")
            return
        super().__init__(
            f"'{svcname}' cannot name a service: letters, digits, dots, dashes and underscores, "
            f"beginning with a letter or digit, and none of {', '.join(sorted(RESERVED_NAMES))}"
        )


@dataclass(frozen=True)
class FileText:
    """A service's file as it was read."""

    path: Path  # the real path, with symbolic links resolved
    text: str


def read_text(loader: Loader, svcname: str) -> FileText:
    """Read a service's file; raises NoSuchServiceError, or ConfigurationError if it is not text."""
    path = service_file(loader.root, svcname).resolve()
    try:
        return FileText(path, read(path))
    except FileNotFoundError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be read: {error.strerror}") from None


def change_file(loader: Loader, svcname: str, edit_text: Callable[[str], str], dry_run: bool = False) -> bool:
    """Change a service's file by `edit_text` if the result is valid; tell whether it changed."""
    with _config_lock(loader, svcname):
        old_file = read_text(loader, svcname)
        try:
            new_text = edit_text(old_file.text)
        except ConfigurationErrors:
            parse(old_file.text, str(old_file.path), KEYS)  # raises the errors again, with the file's name
            raise
        if new_text == old_file.text:
            return False
        file_bytes = check_size(encode(new_text), str(old_file.path))
        require_valid_config(loader, svcname, old_file.path, new_text)
        if not dry_run:
            file_stat = old_file.path.stat()
            mode = file_mode(new_text, old_file.path, stat.S_IMODE(file_stat.st_mode))
            replace_file(old_file.path, file_bytes, mode, (file_stat.st_uid, file_stat.st_gid))
        return True


def replace_text(loader: Loader, svcname: str, old_file: FileText, new_text: str) -> bool:
    """Replace a service's file; raises ChangedMeanwhileError if it has changed since it was read."""

    def edit_text(current_text: str) -> str:
        if current_text != old_file.text:
            problem_text = "was changed by somebody else meanwhile, left as it is"
            raise ChangedMeanwhileError(f"{old_file.path}: {problem_text}")
        return new_text

    return change_file(loader, svcname, edit_text)


def create_file(loader: Loader, svcname: str, text: str, suffix: str, dry_run: bool = False) -> Path:
    """Create a new service's file, with one of `names.SUFFIXES`; a dry run only validates the text."""
    assert suffix in SUFFIXES, "a service's file has one of two suffixes"
    require_unused_name(loader, svcname)
    with _config_lock(loader, svcname):
        require_unused_name(loader, svcname)
        path = loader.root.etc / f"{svcname}{suffix}"
        require_valid_config(loader, svcname, path, text)
        if not dry_run:
            path.parent.mkdir(parents=True, exist_ok=True)
            replace_file(path, encode(text), file_mode(text, path, NEW_FILE_MODE))
        return path


def require_unused_name(loader: Loader, svcname: str) -> None:
    """Refuse a bad or existing name: raises BadNameError, ServiceExistsError."""
    if not is_service_name(svcname):
        raise BadNameError(svcname)
    for suffix in SUFFIXES:
        path = loader.root.etc / f"{svcname}{suffix}"
        if path.exists() or path.is_symlink():
            fix_hint = "change it with: svcmgr edit config, set, unset"
            raise ServiceExistsError(f"{path}: exists already; {fix_hint}")


def file_mode(new_text: str, path: Path, mode: int) -> int:
    """Return a file's mode; a file with a password is not readable for everybody."""
    has_password = bool(mode & stat.S_IROTH) and find_password(parse(new_text, str(path), KEYS)) is not None
    return SECRET_FILE_MODE if has_password else mode


def require_valid_config(loader: Loader, svcname: str, path: Path, new_text: str) -> None:
    errors, _, service = loader.check_text(svcname, path, new_text)
    if not errors:
        config = ResolvedConfig(parse(new_text, str(path), KEYS), svcname, loader.node, loader.cluster_nodes)
        errors = list(relation_errors(ServiceIndex(loader), config))
        if service is not None:
            errors += _new_limit_errors(loader, service)
    if errors:
        raise RefusedTextError(path, errors)


def _new_limit_errors(loader: Loader, service: Service) -> list[ConfigurationError]:
    """Return the limits that a change exceeds; a file that has exceeded one before may still be changed."""
    errors = list(limit_errors(service))
    if not errors or not Path(service.path).exists():
        return errors
    old_errors, _ = loader.validate(service.name)
    old_problems = {error.what for error in old_errors}
    return [error for error in errors if error.what not in old_problems]


def split_parameter(parameter: str) -> tuple[str, str]:
    """Split `SECTION.KEYWORD`; either part is "" if it is missing.

    Both may have dots: `subset#container.docker:app.parallel`, `fs#1.dev@n2.example.com`.
    """
    section_and_key, at_sign, scope = parameter.partition("@")
    section, _, key = section_and_key.rpartition(".")
    return section_name(section), f"{key}{at_sign}{scope}".lower() if key else ""


def _config_lock(loader: Loader, svcname: str) -> AbstractContextManager[int]:
    return service_lock(loader.root, f"{svcname}.config", LOCK_WAIT_S)


def link_svcmgr_command(root: Root, svcname: str) -> None:
    """Create the link `etc/opensvc/SVC` to svcmgr, if svcmgr exists and the name is free."""
    svcmgr_path = shutil.which("svcmgr")
    link_path = root.etc / svcname
    if svcmgr_path is not None and not link_path.exists() and not link_path.is_symlink():
        link_path.symlink_to(svcmgr_path)

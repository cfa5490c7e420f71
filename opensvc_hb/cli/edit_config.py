"""svcmgr edit config: the service's file in the operator's editor, checked before it counts.

The editor gets a copy, which replaces the file if it has no error. Otherwise the operator edits it again or
discards it. Without a terminal it is kept, and its path is printed.
"""

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from opensvc_hb.agent.service import change
from opensvc_hb.agent.service.change import ChangedMeanwhileError, FileText, RefusedTextError
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.cli.command_end import print_error
from opensvc_hb.cli.svcmgr_options import CommandLine
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.node.log_permissions import own_folder
from opensvc_hb.parsing.text_file import encode, read

RETRY_PROMPT = "(e)dit again or (d)iscard? "
DEFAULT_EDITOR = "vi"


def handlers(loader: Loader, cmdline: CommandLine) -> Mapping[str, Callable[[str], int]]:
    return {"edit_config": lambda svcname: edit(loader, svcname, cmdline.has("dry-run"))}


def editor_argv(environment: Mapping[str, str]) -> list[str]:
    """Return the operator's editor and its arguments: VISUAL, EDITOR, else vi."""
    # Raises HbError if a variable cannot be split as a shell would.
    for env_name in ("VISUAL", "EDITOR"):
        editor_text = environment.get(env_name, "")
        try:
            argv = shlex.split(editor_text)
        except ValueError as error:
            problem = f"'{editor_text}' cannot be split into words: {str(error).lower()}"
            raise HbError(f"{env_name}: {problem}") from None
        if argv:
            return argv
    return [DEFAULT_EDITOR]


def edit(loader: Loader, svcname: str, dry_run: bool) -> int:
    # Raises HbError: there is no such service, the file cannot be read or replaced, or no editor is named.
    original_file = change.read_text(loader, svcname)
    editor_command = editor_argv(os.environ)
    if dry_run:
        loader.log(svcname).info(f"exec {shlex.join([*editor_command, str(original_file.path)])}, on a copy")
        return int(ExitCode.DONE)
    copy_path = _make_copy(loader, svcname, original_file)
    try:
        return _edit_until_valid(loader, svcname, original_file, copy_path, editor_command)
    except BaseException:
        _abort_edit(copy_path, original_file.text)
        raise


def _edit_until_valid(loader: Loader, svcname: str, old_file: FileText, copy: Path, editor: list[str]) -> int:
    while True:
        try:
            exit_status = subprocess.call([*editor, str(copy)])
        except OSError as error:
            print_error(f"{editor[0]}: {error.strerror}: set EDITOR to the editor that you want")
            exit_status = 127
        if exit_status != 0:
            print_error(f"{old_file.path}: left as it is: the editor failed (exit status {exit_status})")
            return _abort_edit(copy, old_file.text)
        try:
            edited_text = read(copy)
        except FileNotFoundError:
            print_error(f"{old_file.path}: left as it is: the editor has removed the text")
        except ConfigurationError as error:
            print_error(str(error))
        else:
            try:
                has_changed = change.replace_text(loader, svcname, old_file, edited_text)
            except ChangedMeanwhileError as error:
                print_error(str(error))
                return _abort_edit(copy, old_file.text)
            except RefusedTextError as error:
                print_error(str(error))
            else:
                copy.unlink()
                if not has_changed:
                    print_error(f"{old_file.path}: not changed")
                return int(ExitCode.DONE)
        if not _wants_to_edit_again():
            return _abort_edit(copy, old_file.text, keep_copy=not _has_terminal())


def _make_copy(loader: Loader, svcname: str, old_file: FileText) -> Path:
    output_dir = loader.root.outputs
    folder_warning = own_folder(output_dir)
    if folder_warning:
        print_error(folder_warning)

    copy_fd, copy_name = tempfile.mkstemp(prefix=f"{svcname}.", suffix=old_file.path.suffix, dir=output_dir)
    with os.fdopen(copy_fd, "wb") as file:
        file.write(encode(old_file.text))
    return Path(copy_name)


def _abort_edit(copy_path: Path, original: str, keep_copy: bool = True) -> int:
    """Keep the edited copy and print its path; return the exit code of a failure."""
    if keep_copy and copy_path.exists() and copy_path.read_bytes() != encode(original):
        print_error(f"your text is kept in {copy_path}")
    else:
        copy_path.unlink(missing_ok=True)
    return int(ExitCode.FAILED)


def _has_terminal() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()


def _wants_to_edit_again() -> bool:
    """Ask whether to edit the file again; without a terminal, return False."""
    while _has_terminal():
        sys.stderr.write(RETRY_PROMPT)
        sys.stderr.flush()
        answer = sys.stdin.readline()
        if not answer or answer.strip().lower() in ("d", "discard"):
            return False
        if answer.strip().lower() in ("e", "edit"):
            return True
    return False

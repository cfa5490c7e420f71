"""The node's list of NFS exports, as the tools keep it: /var/lib/nfs/etab.

Read from the file: `exportfs -v` looks up the name of every client, which takes minutes without DNS, and
prints no word for a default. Whatever exportfs 2.6.2 is asked to do, it writes the list anew without the
clients whose names it cannot resolve. Source: exports(5), exportfs(8).
"""

import contextlib
import fcntl
import re
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.resource import ActionError, Finding, ResourceContext
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.storage.mounts import unescaped
from opensvc_hb.node.state_file import StateFile

from .._commands import os_errors_as

ETAB = Path("/var/lib/nfs/etab")
LOCK_NAME = ".etab.lock"  # next to etab; the tools take it with lockf while they read or write etab
LOCK_WAIT_S = 10.0
LOCK_STEP_S = 0.1
# A command prefix that shortens DNS timeouts: exportfs looks up every client, 30 s each without DNS.
SHORT_DNS_ARGV = ("env", "RES_OPTIONS=timeout:1 attempts:1")
EXIT_NOT_FOUND = 127  # env's exit status if the program does not exist

_ETAB_LINE = re.compile(r"(\S+)\s+(\S+?)\((\S*)\)")
# Alternative spellings of export options, each with the spelling that exportfs writes to etab.
_OPTION_SYNONYMS = {
    "auth_nlm": "secure_locks",
    "no_auth_nlm": "insecure_locks",
    "mp": "mountpoint",
    "fsid=root": "fsid=0",
}
# Pairs of opposite export options. One of each pair always applies; the first also names the setting.
_OPPOSITE_OPTIONS = (
    ("rw", "ro"),
    ("sync", "async"),
    ("wdelay", "no_wdelay"),
    ("hide", "nohide"),
    ("nocrossmnt", "crossmnt"),
    ("secure", "insecure"),
    ("root_squash", "no_root_squash"),
    ("no_all_squash", "all_squash"),
    ("no_subtree_check", "subtree_check"),
    ("secure_locks", "insecure_locks"),
    ("acl", "no_acl"),
    ("no_pnfs", "pnfs"),
)
_SETTING_BY_OPTION = {word: pair[0] for pair in _OPPOSITE_OPTIONS for word in pair}
# The export settings that may differ for each `sec=` flavour.
_PER_SEC_OPTIONS = frozenset({"rw", "secure", "root_squash", "no_all_squash"})
_INT_OPTS = frozenset({"fsid", "anonuid", "anongid"})


def not_installed() -> Finding:
    fix = install_command("nfs-kernel-server")
    return Finding("exportfs is not installed", fix, keyword="type")


class NotInstalledError(ActionError):
    """The node has no NFS server."""

    def __init__(self) -> None:
        super().__init__(not_installed().text)


class Export(NamedTuple):
    """One line of the list: a directory, a client as the tools name it, its options as written."""

    path: str
    client: str
    options: tuple[str, ...]

    @property
    def target(self) -> str:
        return target(self.client, self.path)


def target(client: str, path: str) -> str:
    """Return `client:path` for exportfs, with an IPv6 address in brackets."""
    return f"[{client}]:{path}" if ":" in client and not client.startswith("[") else f"{client}:{path}"


def parse_etab(text: str) -> tuple[Export, ...]:
    matches = filter(None, map(_ETAB_LINE.match, text.splitlines()))
    return tuple(Export(unescaped(match[1]), match[2], tuple(match[3].split(","))) for match in matches)


def read_etab(etab_path: Path) -> tuple[Export, ...]:
    try:
        return parse_etab(etab_path.read_text(errors="surrogateescape"))
    except FileNotFoundError:
        return ()


def missing_options(wanted_options: Sequence[str], current_options: Sequence[str]) -> tuple[str, ...]:
    """Return wanted options that an export lacks; of two contradictory options the last one counts."""
    actual_options = _effective_options(current_options)
    return tuple(
        f"{setting}={value}" if setting not in _SETTING_BY_OPTION.values() else value
        for setting, value in _effective_options(wanted_options).items()
        if actual_options.get(setting) != value
    )


def is_same_client(client: str, other_client: str) -> bool:
    return _normalise_client(client) == _normalise_client(other_client)


def escape_path(path: str) -> str:
    """Escape a path as in etab, /etc/exports and the server's files in /proc."""
    return "".join(rf"\{ord(char):03o}" if ord(char) <= 32 or char in '"\\#\x7f' else char for char in path)


def exportfs(context: ResourceContext, *args: str) -> None:
    """Log and run an exportfs command; raises ActionError or NotInstalledError."""
    cmdline = " ".join(("exportfs", *args))
    context.info(cmdline)
    limit_s = context.limit_s("start" if "-i" in args else "stop")
    result = context.run([*SHORT_DNS_ARGV, "exportfs", *args], limit_s)
    if result.status == EXIT_NOT_FOUND:
        raise NotInstalledError
    reason = result.error_text
    if result.status != 0:
        raise ActionError(f"{cmdline} failed with status {result.status}" + (f": {reason}" if reason else ""))
    if reason:
        context.info(f"stderr:\n{result.stderr}")


def unexport(context: ResourceContext, etab_path: Path, exports: Sequence[Export]) -> None:
    """Remove exports, by editing etab if exportfs fails or hangs; raises ActionError if one stays."""
    for export in exports:
        try:
            exportfs(context, "-u", export.target)
        except ActionError as error:
            context.warning(str(error))
    still_exported = frozenset(exports).intersection(read_etab(etab_path))
    if not still_exported:
        return
    targets_text = ", ".join(sorted(export.target for export in still_exported))
    with os_errors_as(f"still exported: {targets_text}: {etab_path}"):
        _delete_from_etab(etab_path, still_exported)
    with contextlib.suppress(NotInstalledError):  # without an NFS server nothing is exported
        exportfs(context, "-f")


def _delete_from_etab(etab_path: Path, stale_exports: frozenset[Export]) -> None:
    """Delete exports from etab, which takes effect after `exportfs -f`; raises OSError."""
    with _lock_etab(etab_path):
        etab_lines = etab_path.read_text(errors="surrogateescape").splitlines()
        kept_lines = [line for line in etab_lines if not stale_exports.intersection(parse_etab(line))]
        StateFile(etab_path, str, durable=True).write("".join(f"{line}\n" for line in kept_lines))


@contextlib.contextmanager
def _lock_etab(etab_path: Path) -> Iterator[None]:
    deadline = boottime() + LOCK_WAIT_S
    with etab_path.with_name(LOCK_NAME).open("a") as lock_file:
        while True:
            try:
                fcntl.lockf(lock_file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except OSError:
                if boottime() >= deadline:
                    raise
                time.sleep(LOCK_STEP_S)  # poll, because a blocking lockf has no time limit
        yield


def _effective_options(options: Sequence[str]) -> dict[str, str]:
    """Return the effect of export options, one value for each setting."""
    settings: dict[str, str] = {}
    sec_flavours: list[str] = []
    for raw_option in options:
        option = _OPTION_SYNONYMS.get(raw_option, raw_option)
        name, has_value, value = option.partition("=")
        if name == "sec":
            sec_flavours = _flavours_in(value)
            settings.update({f"sec={sec}": "yes" for sec in sec_flavours})
        elif option in _SETTING_BY_OPTION:
            setting = _SETTING_BY_OPTION[option]
            if sec_flavours and setting in _PER_SEC_OPTIONS:
                settings.update({f"{setting} for sec={sec}": option for sec in sec_flavours})
            else:
                settings[setting] = option
        elif has_value:
            setting = "mountpoint" if name == "mp" else name
            settings[setting] = _decimal(value) if name in _INT_OPTS else value
        elif option:
            settings[option] = "yes"
    return settings


def _flavours_in(sec_value: str) -> list[str]:
    synonyms = {"unix": "sys", "none": "null"}
    return [synonyms.get(flavour, flavour) for flavour in sec_value.split(":")]


def _decimal(text: str) -> str:
    """Return a number as the kernel writes it, without sign and in decimal digits."""
    try:
        return str(int(text, 0) % (1 << 32))
    except ValueError:
        return text


def _normalise_client(client: str) -> str:
    return client.replace("[", "").replace("]", "").lower() if ":" in client else client.lower()

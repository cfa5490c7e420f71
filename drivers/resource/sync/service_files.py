"""The implicit copies of a service: its own files (sync#i0), the system's (sync#i1).

The agent adds these resources to every service of two nodes or more; a section [sync#i0] may carry options.
The service's files get the same path on the other node, the system's are kept apart, for people to look up.

Only `--force` sends a file over a newer one. What is replaced on the other node is kept there.
Directories above what is sent keep their permissions.
"""

import os
import re
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from opensvc_hb.agent.resource import (
    ActionError,
    CommandResult,
    Names,
    Peer,
    remote,
    synchronize,
)

from .._keywords import argument_list
from ._rsync import RsyncCopy

DIR_EXTS = (".dir", ".d")
# The suffixes of a service's files in `etc/opensvc`; those that exist are sent.
FILE_SUFFIXES = (".env", ".conf", "", ".cluster", ".stonith", *DIR_EXTS)

# The files that describe this node's setup, for the disaster recovery nodes. None contains secrets.
SYSTEM_FILES = (
    "/etc/hosts",
    "/etc/fstab",
    "/etc/crypttab",
    "/etc/exports",
    "/etc/multipath.conf",
    "/etc/lvm/lvm.conf",
    "/etc/sysctl.conf",
    "/etc/sysctl.d",
    "/etc/network/interfaces",
    "/etc/netplan",
    "/etc/systemd/network",
)

RELATIVE_FLAGS = ("-R", "--no-implied-dirs", "--exclude=*.core")


class InternalSync(RsyncCopy):
    """An implicit copy: up when no node that needs it is late."""

    sections = ()
    keywords = (
        argument_list("options", "Options of rsync for this transfer.", scopable=False, names=Names.NOTHING),
        *synchronize.KEYWORDS,
    )

    @property
    def label(self) -> str:
        """A description of the copy; for sync#i0 the order of the two targets is fixed."""
        if self.rid == "sync#i0":
            return "rsync svc config to drpnodes, nodes"
        return "rsync system files to drpnodes"

    @property
    def route(self) -> str:
        return "svc config => /" if self.rid == "sync#i0" else "system files => /"

    @property
    def target_kinds(self) -> tuple[str, ...]:
        """All nodes for the service's files; only disaster recovery nodes for the system's files."""
        return ("nodes", "drpnodes") if self.rid == "sync#i0" else ("drpnodes",)

    @property
    def top(self) -> str:
        return str(Path(self.context.etc).parents[1]).rstrip("/")

    def _is_overdue(self, node: str) -> bool:
        """Tell whether the node's copy is overdue; a copy with identical content never is."""
        if not super()._is_overdue(node):
            return False
        states = self._file_states()
        return not any(state == "same" for name, state in states.items() if node in (name, self.context.node))

    def held_back(self) -> str:
        """Return why not to send now: a peer has a newer file, or it is not due and no peer lacks it."""
        newer_copies = self._daemon_instance().get("newer_copies")
        if newer_copies:
            nodes = ", ".join(map(str, newer_copies if isinstance(newer_copies, list) else ()))
            return f"skip sync: {nodes} has a newer file of this service (see hbmgr status)"
        return "" if "none" in self._file_states().values() else super().held_back()

    def _file_states(self) -> Mapping[str, object]:
        """Return the state of the service's file on each node; {} if that is not all that this copy sends."""
        prefix = f"{self.context.etc}/{self.context.svcname}"
        if any(os.path.lexists(f"{prefix}{suffix}") for suffix in DIR_EXTS) or self._driver_files():
            return {}
        file_states = self._daemon_instance().get("copies")
        return file_states if isinstance(file_states, dict) else {}

    def _daemon_instance(self) -> Mapping[str, object]:
        """Return the daemon's record of the service; {} if the daemon compares no file of this copy."""
        has_heartbeat = any(resource.group == "hb" for resource in self.context.service_resources())
        if self.rid != "sync#i0" or not has_heartbeat:
            return {}
        return self.context.ask_daemon({"request": "instance", "service": self.context.svcname})

    def send(self, peer: Peer) -> str:
        """Copy the files to a peer; return a message on those that were replaced there."""
        from ._newer_files import NewerFiles  # imported late for speed: a status does not need it

        options = (*RELATIVE_FLAGS, *self.options["options"])
        if self.rid != "sync#i0":
            system_files = [f"/.{path}" for path in SYSTEM_FILES if os.path.lexists(path)]
            destination = Path(peer.top) / "var/lib/opensvc" / self.context.node
            self._make_folder(peer, str(destination))
            self.rsync(options, system_files, f"{peer.node}:{destination}/")
            return ""
        own = self._service_files()
        extra = self._driver_files()
        newer_files = NewerFiles(self, peer, [path for path in own if path.endswith(DIR_EXTS)])
        kept = [] if self.context.force else newer_files.on_peer(options)
        if kept:
            self._warn_of(kept, peer.node)
        peer_root = peer.top.rstrip("/")
        backup = f"{peer_root}/{remote.BACKUP_FOLDER}"
        suffix = time.strftime(".%Y%m%d-%H%M%S", time.localtime(self.wall_clock()))
        options += ("--checksum", "--backup", f"--backup-dir={backup}", f"--suffix={suffix}")
        options += ("--out-format=%i %n",)  # list the changed files, so that replaced ones can be reported
        if not self.top and not peer_root:
            result = self.rsync_without(kept, options, [*own, *extra], f"{peer.node}:/")
        else:
            result = self.rsync_without(kept, options, own, f"{peer.node}:{peer_root}/")
            if extra:
                self.rsync(options, extra, f"{peer.node}:/")
        newer_files.record_equal_ones()
        return _backup_note(peer.node, backup, suffix, result)

    def _warn_of(self, kept: Sequence[bytes], node: str) -> None:
        names = ", ".join(f"/{name.decode(errors='replace')}" for name in kept)
        self.context.warning(
            f"{node} keeps {names}, which may be newer there. --force replaces or removes that. "
            f"To fetch it: hbmgr sync {self.context.svcname} --fetch-from {node}"
        )

    def _service_files(self) -> list[str]:
        """Return the service's files as rsync sources; the part after `/./` is the peer's path."""
        etc_dir = Path(self.context.etc)
        file_names = [f"{self.context.svcname}{suffix}" for suffix in FILE_SUFFIXES]
        existing_names = [name for name in file_names if os.path.lexists(etc_dir / name)]
        if not existing_names:
            raise ActionError(f"no file of {self.context.svcname} in {etc_dir}")
        return [f"{self.top}/./etc/opensvc/{name}" for name in existing_names]

    def _driver_files(self) -> list[str]:
        resources = self.context.service_resources()
        pushed_files: list[str] = []
        for resource in resources:
            pushed_files += resource.files_to_push()
        paths = dict.fromkeys(pushed_files)
        return [f"/.{path}" for path in paths if path.startswith("/") and os.path.lexists(path)]

    def _make_folder(self, peer: Peer, folder: str) -> None:
        result = self.run_on(peer, ("mkdir", "-p", folder))
        if result.status != 0:
            raise ActionError(remote.reason_of(result.stderr, result.stdout, result.status))


_REPLACED_FILE = re.compile(r"^<fc\S* (.+)$", re.MULTILINE)  # rsync's line for a file with changed content
_REMOVED_FILE = re.compile(r"^\*deleting +(.*[^/\n])$", re.MULTILINE)


def _backup_note(node: str, destination: str, suffix: str, result: CommandResult) -> str:
    """Return a message on the files that a transfer has replaced or removed; "" for none."""
    notes = []
    for words, pattern in (("had another", _REPLACED_FILE), ("alone had", _REMOVED_FILE)):
        names = pattern.findall(result.stdout)
        if names:
            notes.append(f"{node} {words} {', '.join(names)}: kept there as {destination}/{names[0]}{suffix}")
    return "; ".join(notes)

"""A directory exported to NFS clients: `[share#N] type = nfs`.

Up when every client of the section has the directory, with the options asked for at least. The kernel's NFS
server belongs to the node; a service brings its exports and takes them away.

The server forgets at each start what no file names, so the exports have one in /etc/exports.d while the
service runs here. It also has the names that the tools give to clients: a stop looks none up. One that a
crash leaves behind exports nothing, since its directory is not mounted, and is removed at boot
(conf.d/tmpfiles).

Source: exports(5), exportfs(8).
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import ClassVar, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, Concern, Kind, Resource, Status, scoped

from .._needs import is_installed
from .._places import PathMounts, locate
from . import _exports as exports

NAME_TIMEOUT_S = 5.0
_CLIENT = re.compile(r"([^\s()]+)\(([^\s()]*)\)")
# A line of our exports file, with the client's name in etab and its name in the section.
_SAVED_LINE = re.compile(r"\S+ (\S+)\(\S*\) # (\S+)")
# A path that can be the value of an export option.
_PLAIN_PATH = re.compile(r"[^\s,()#\"\\]+")
_HOST_NAME = re.compile(r"[A-Za-z0-9._-]*[A-Za-z][A-Za-z0-9._-]*")

Clients = tuple[tuple[str, tuple[str, ...]], ...]


def clients(text: str) -> Clients:
    """Parse `client(opt,opt) client(opt)` into clients with their options, in order."""
    words = text.replace("),", ") ").split()
    found = {match[1]: match[2] for match in map(_CLIENT.fullmatch, words) if match}
    if not words or len(found) != len(words):
        raise ValueError(f"malformed share opts: '{text}'. must be in client(opts) client(opts) format")
    return tuple((client, tuple(filter(None, options.split(",")))) for client, options in found.items())


def shared_path(text: str) -> str:
    """Validate an absolute path without white space, and strip a trailing slash."""
    if not text.startswith("/") or text.split() != [text]:
        raise ValueError(f"'{text}' is not an absolute path without white space")
    return text.rstrip("/") or "/"


class ShareNfs(Resource):
    """An exported directory."""

    group = "share"
    type_name = "share.nfs"
    tells_activation = True
    types = ("nfs",)
    sections = ("share",)
    keywords = (
        scoped("type", "Kind of share; chooses the driver.", required=True, candidates=types),
        scoped("path", "The directory to export.", convert=shared_path, required=True, kind=Kind.PATH),
        scoped(
            "opts",
            "Clients with their export options: client(opt,opt) client(opt).",
            convert=clients,
            required=True,
            kind=Kind.ITEMS,
        ),
    )

    proc_path: ClassVar[Path] = Path("/proc")
    etab: ClassVar[Path] = exports.ETAB
    exports_folder: ClassVar[Path] = Path("/etc/exports.d")
    # The search path for exportfs; None for the system's program directories.
    tools_path: ClassVar[Optional[str]] = None

    @property
    def path(self) -> str:
        return str(self.options["path"])

    @property
    def clients(self) -> Clients:
        found: Clients = self.options["opts"]
        return found

    @property
    def label(self) -> str:
        return f"nfs:{self.path}"

    @property
    def file(self) -> Path:
        name = f"opensvc-hb-{self.context.svcname}-{self.rid.replace('#', '-')}.exports"
        return self.exports_folder / name

    def status(self) -> Status:
        location = self._location()
        exported = self._by_client(self._exports_of(location))
        # etab survives a power cut; an export of an empty mount point is not the service's
        if not exported or location.unmounted:
            return Status.DOWN
        status = Status.UP
        for client, wanted in self.clients:
            if client not in exported:
                self.say(f"{self.path} not exported to client {client}")
                status = Status.WARN
            elif exports.missing_options(wanted, exported[client].options):
                current = ",".join(sorted(set(exported[client].options)))
                self.say(
                    f"{self.path} is exported to client {client} with missing options: "
                    f"current '{current}', minimum required '{','.join(wanted)}'"
                )
                status = Status.WARN
        return status

    def held(self) -> tuple[str, ...]:
        """Return the exports that a stop removes; none if the server is down and the path unmounted."""
        if self._location().unmounted and not self._is_served():
            return ()
        return tuple(f"export of {each.path} to {each.client}" for each in self._own_exports())

    def concerns(self) -> tuple[str, ...]:
        """Report a missing or stopped NFS server, a missing directory, and unresolvable clients."""
        if not is_installed("exportfs", self.tools_path):
            return (Concern(str(exports.NotInstalledError()), "type", prevents=True),)
        notes: list[str] = []
        if not self._is_served():
            notes.append("the NFS server does not run on this node: systemctl enable --now nfs-server")
        location = self._location()
        if not location.unmounted and not Path(location.path).is_dir():
            problem = f"directory {self.path} does not exist: create it, or correct 'path'"
            notes.append(Concern(problem, "path", prevents=True))
        for client, _ in self.clients:
            if _HOST_NAME.fullmatch(client) and not self._canonical(client):
                notes.append(f"client {client} has no address: write it into /etc/hosts, or name its address")
        return tuple(notes)

    def start(self) -> None:
        location = self._location()
        if not Path(location.path).exists():
            raise ActionError(f"directory does not exist {self.path}")
        before = self._exports_of(location)
        exported = self._by_client(before)
        missing = [
            (client, wanted)
            for client, wanted in self.clients
            if client not in exported or exports.missing_options(wanted, exported[client].options)
        ]
        self.activated = False
        try:
            for client, wanted in missing:
                exported[client] = self._export(location, client, wanted)
        except ActionError:
            if not before:
                exports.unexport(self.context, self.etab, self._exports_of(location))
            raise
        self._write_exports_file(location, exported)
        if not missing:
            self.context.info(f"{self.path} is already up")
            return
        self.activated = not before
        if not self._is_served():
            self.context.warning("no client can mount it: the NFS server does not run on this node")

    def stop(self) -> None:
        """Remove the exports file, then the exports that `_own_exports` returns."""
        own = self._own_exports()
        if not own:
            self.context.info(f"{self.path} is already down")
        try:
            # first, so that a server that starts now does not read the file
            self.file.unlink(missing_ok=True)
        except OSError as error:
            self.context.warning(f"{self.file} stays, remove it: {error.strerror}")
        exports.unexport(self.context, self.etab, own)

    def _export(self, location: PathMounts, client: str, wanted: Sequence[str]) -> exports.Export:
        """Export the directory to one client; return the resulting entry of etab."""
        before = self._exports_of(location)
        options = ["-o", ",".join(wanted)] if wanted else []
        target = exports.target(client, location.path)
        exports.exportfs(self.context, "-i", *options, target)
        after = self._exports_of(location)
        new = [export for export in after if export not in before]
        entry = new[0] if len(new) == 1 else self._by_client(after).get(client)
        if entry is None:
            raise ActionError(f"exportfs succeeded, but {self.etab} has no {target}")
        return entry

    def _own_exports(self) -> tuple[exports.Export, ...]:
        """Return the exports that a stop removes.

        On a file system of the service: all exports of the directory. Elsewhere: only those to our clients.
        """
        location = self._location()
        exported = self._exports_of(location)
        if not exported:
            return ()
        siblings = [
            each.options["opts"]
            for each in self.context.service_resources()
            if each.group == "share" and each.rid != self.rid and each.options.get("path") == self.path
        ]
        others = [client for client_list in siblings for client, _ in client_list]
        if location.mount_points:
            return tuple(
                e for e in exported if not any(exports.is_same_client(e.client, other) for other in others)
            )
        names = [export.client for export in self._by_client(exported).values()]
        names += [listed for listed, _ in self._saved_clients()]
        return tuple(export for export in exported if export.client in names)

    def _location(self) -> PathMounts:
        return locate(self.context, self.path, self.proc_path)

    def _exports_of(self, location: PathMounts) -> tuple[exports.Export, ...]:
        """Return the exports of the directory, under its configured or its resolved path."""
        return tuple(each for each in exports.read_etab(self.etab) if each.path in (self.path, location.path))

    def _by_client(self, exported: Sequence[exports.Export]) -> dict[str, exports.Export]:
        """Map each configured client to its export; etab lists clients by canonical name."""
        left = {export.client: export for export in exported}
        saved = {client: listed for listed, client in self._saved_clients()}
        by_client = {}
        unknown = []
        for client, _ in self.clients:
            same = (key for key in left if key == saved.get(client) or exports.is_same_client(key, client))
            name = next(same, None)
            if name is None:
                unknown.append(client)
            else:
                by_client[client] = left.pop(name)
        for client in unknown:
            if any(_HOST_NAME.fullmatch(name) for name in left) and _HOST_NAME.fullmatch(client):
                name = self._canonical(client)
                if name in left:
                    by_client[client] = left.pop(name)
        return by_client

    def _canonical(self, client: str) -> str:
        """Return a host's canonical name; "" if it does not resolve in time."""
        try:
            result = self.context.run(["getent", "ahosts", client], NAME_TIMEOUT_S)
        except ActionError:
            return ""
        fields = result.stdout.split()
        return fields[2] if result.status == 0 and len(fields) > 2 else ""

    def _saved_clients(self) -> tuple[tuple[str, str], ...]:
        """Return the clients in our exports file, each as (name in etab, configured name)."""
        try:
            lines = self.file.read_text().splitlines()
        except OSError:
            return ()
        matches = (_SAVED_LINE.fullmatch(line) for line in lines)
        return tuple((match.group(1), match.group(2)) for match in matches if match)

    def _write_exports_file(self, location: PathMounts, exported: dict[str, exports.Export]) -> None:
        """Write our exports file, so that the exports survive a restart of the NFS server."""
        lines = [f"# Made by opensvc_hb while {self.context.svcname} runs on this node. Removed by its stop."]
        for client, wanted in self.clients:
            options = list(wanted)
            needs_mount = any(option.partition("=")[0] in ("mp", "mountpoint") for option in options)
            if location.mount_points and not needs_mount and _PLAIN_PATH.fullmatch(location.mount_points[-1]):
                options.append(f"mp={location.mount_points[-1]}")
            listed = exported[client].client
            lines.append(f"{exports.escaped(location.path)} {listed}({','.join(options)}) # {client}")
        text = "\n".join([*lines, ""])
        temporary = self.file.with_suffix(".new")
        try:
            if self.file.exists() and self.file.read_text() == text:
                return
            self.exports_folder.mkdir(exist_ok=True)
            with temporary.open("w") as file:
                file.write(text)
                file.flush()
                os.fsync(file.fileno())
            temporary.replace(self.file)
        except OSError as error:
            risk = "a restart of the NFS server will end this export"
            self.context.warning(f"{risk}: {self.file}: {error.strerror}")

    def _is_served(self) -> bool:
        try:
            return int((self.proc_path / "fs/nfsd/threads").read_text()) > 0
        except (OSError, ValueError):
            return False

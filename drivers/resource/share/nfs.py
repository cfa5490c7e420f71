"""A directory exported to NFS clients: `[share#N] type = nfs`.

Up when every client of the section has the directory, with the options asked for at least. The kernel's NFS
server belongs to the node; a service brings its exports and takes them away. It also
brings the server's record of its clients (`_client_record`).

The server forgets at each start what no file names, so the exports have one in /etc/exports.d while the
service runs here. It also has the names that the tools give to clients: a stop looks none up. One that a
crash leaves behind exports nothing, since its directory is not mounted, and is removed at boot
(conf.d/tmpfiles).

Source: exports(5), exportfs(8).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Finding,
    Holding,
    HoldingKind,
    Kind,
    Names,
    Occasion,
    Resource,
    Severity,
    Status,
    boolean,
    read_mounts,
    scoped,
)
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.state_file import StateFile

from .._findings import is_installed
from .._path_mounts import PathMounts, fs_mounts, locate
from . import _exports as exports
from ._client_record import PLAIN_PATH, ClientRecord

RESOLVE_TIMEOUT_S = 5.0
_LOCKS_LOST = "NFS clients lose their locks at a move"
_IDLE_UNITS: Mapping[str | None, str] = {
    "nfsdcld": "nfsdcld does not run, so new clients are not recorded: systemctl start nfsdcld",
    "rpc-statd": "the server offers version 3, and rpc-statd does not run: start it with rpcbind, or write "
    "vers3 = n into [nfsd] of /etc/nfs.conf",
}
_SHARE_SECTION = re.compile(r"^\s*\[share#", re.MULTILINE)
_CLIENT_SPEC = re.compile(r"([^\s()]+)\(([^\s()]*)\)")
# A line of our exports file, with the client's name in etab and its name in the section.
_EXPORTS_FILE_LINE = re.compile(r"\S+ (\S+)\(\S*\) # (\S+)")
# A path that can be the value of an export option.
_PLAIN_PATH = re.compile(r"[^\s,()#\"\\]+")
_HOST_NAME = re.compile(r"[A-Za-z0-9._-]*[A-Za-z][A-Za-z0-9._-]*")

ClientOptions = tuple[tuple[str, tuple[str, ...]], ...]


def clients(text: str) -> ClientOptions:
    client_specs = text.replace("),", ") ").split()
    by_client = {match[1]: match[2] for match in map(_CLIENT_SPEC.fullmatch, client_specs) if match}
    if not client_specs or len(by_client) != len(client_specs):
        raise ValueError(f"malformed share opts: '{text}'. must be in client(opts) client(opts) format")
    return tuple((client, tuple(filter(None, options.split(",")))) for client, options in by_client.items())


def parse_share_path(text: str) -> str:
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
        scoped(
            "path",
            "The directory to export.",
            convert=parse_share_path,
            required=True,
            kind=Kind.PATH,
            names=Names.DIRECTORY,
        ),
        scoped(
            "opts",
            "Clients with their export options: client(opt,opt) client(opt).",
            convert=clients,
            required=True,
            kind=Kind.ITEMS,
            names=Names.OTHER,
        ),
        scoped(
            "keep_locks",
            "Let the clients of all shares of the service reclaim their locks after a move. Each start and "
            "stop then restarts the node's NFS server. Without this line, that holds for the cluster's only "
            "service with shares.",
            convert=boolean,
        ),
    )

    top: ClassVar[Path] = Path("/")
    proc_path: ClassVar[Path] = Path("/proc")
    etab: ClassVar[Path] = exports.ETAB
    exports_folder: ClassVar[Path] = Path("/etc/exports.d")
    # The search path for exportfs; None for the system's program directories.
    tools_path: ClassVar[str | None] = None

    @property
    def path(self) -> str:
        return str(self.options["path"])

    @property
    def clients(self) -> ClientOptions:
        client_options: ClientOptions = self.options["opts"]
        return client_options

    @property
    def label(self) -> str:
        return f"nfs:{self.path}"

    @property
    def file(self) -> Path:
        name = f"opensvc-hb-{self.context.svcname}-{self.rid.replace('#', '-')}.exports"
        return self.exports_folder / name

    @property
    def _record(self) -> ClientRecord:
        return ClientRecord(self.context, self.rid, self.top)

    def status(self) -> Status:
        path_mounts = self._path_mounts()
        by_client = self._per_client(self._exports_of(path_mounts))
        # If the path is not mounted, the entry in etab is stale (from before a power cut): report down.
        if not by_client or path_mounts.unmounted:
            return Status.DOWN
        status = Status.UP
        for client, wanted_options in self.clients:
            if client not in by_client:
                self.say(f"{self.path} not exported to client {client}")
                status = Status.WARN
            elif exports.missing_options(wanted_options, by_client[client].options):
                current_options = ",".join(sorted(set(by_client[client].options)))
                self.say(
                    f"{self.path} is exported to client {client} with missing options: "
                    f"current '{current_options}', minimum required '{','.join(wanted_options)}'"
                )
                status = Status.WARN
        return status

    def holds(self) -> tuple[Holding, ...]:
        """Return the export if the guardian can end it; otherwise only a stop proves its end.

        The guardian removes the address, stops the server, and proves that the device is free. Only systemd
        can start the server again.
        """
        if not self._addresses() or not self._record.has_systemd or self._has_server_unit():
            return ()
        around = [
            (mnt, fs) for fs, mnt in fs_mounts(self.context.service_resources()) if is_below(self.path, [mnt])
        ]
        if not around:
            return ()
        _, innermost = max(around, key=lambda pair: len(pair[0]))
        has_device = any(holding.kind is HoldingKind.DEVICE for holding in innermost.holds())
        return (Holding(HoldingKind.EXPORT, self.path),) if has_device else ()

    def complete_kill(self) -> None:
        if self.holds():
            self.stop()

    def held(self) -> tuple[str, ...]:
        """Return what a stop removes; no export counts if the server is down and the path unmounted."""
        held = ["record of the NFS clients"] if self._record.is_attached else []
        if not self._path_mounts().unmounted or self._is_nfsd_running():
            held += [f"export of {export.path} to {export.client}" for export in self._own_exports()]
        return tuple(held)

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        """Report a missing or stopped NFS server, unresolvable clients, and locks that a move would lose."""
        yield from super().findings(occasion)
        if not occasion.is_thorough:
            return
        if not is_installed("exportfs", self.tools_path):
            yield exports.not_installed()
            return
        if not self._is_nfsd_running() and not self._has_server_unit():
            cause = "the NFS server does not run on this node"
            yield Finding(cause, "systemctl enable --now nfs-server", Severity.UNKNOWN, "type")
        for client, _ in self.clients:
            if _HOST_NAME.fullmatch(client) and not self._canonical_name(client):
                cause = f"client {client} has no address: write it into /etc/hosts, or name its address"
                yield Finding(cause, "", Severity.UNKNOWN, "opts")
        if self._is_lock_keeper():
            obstacle = self._lock_obstacle()
            # A service that never could keep its locks has no fault, unless its file asks for them.
            severity = (
                Severity.ADVICE if obstacle and not self.options.get("keep_locks") else Severity.WARNING
            )
            if not obstacle and self._is_serving() and not self._record.is_attached:
                obstacle = "the server has not got the service's record of them: restart the service"
            elif not obstacle and self._record.is_attached:
                obstacle = _IDLE_UNITS.get(self._record.idle_unit(), "")
            if obstacle:
                yield Finding(f"{_LOCKS_LOST}: {obstacle}", "", severity, "keep_locks")

    def start(self) -> None:
        path_mounts = self._path_mounts()
        if not Path(path_mounts.path).exists():
            raise ActionError(f"directory does not exist {self.path}")
        if self._is_lock_keeper() and not self._record.is_attached and not self._is_serving():
            self._attach_record(path_mounts)
        old_exports = self._exports_of(path_mounts)
        by_client = self._per_client(old_exports)
        missing_clients = [
            (client, wanted_options)
            for client, wanted_options in self.clients
            if client not in by_client or exports.missing_options(wanted_options, by_client[client].options)
        ]
        self.activated = False
        try:
            for client, wanted_options in missing_clients:
                by_client[client] = self._export_to(path_mounts, client, wanted_options)
        except ActionError:
            if not old_exports:
                exports.unexport(self.context, self.etab, self._exports_of(path_mounts))
                self._detach_record()
            raise
        self._write_exports_file(path_mounts, by_client)
        if not missing_clients:
            self.context.info(f"{self.path} is already up")
            return
        self.activated = not old_exports
        if not self._is_nfsd_running():
            self.context.warning("no client can mount it: the NFS server does not run on this node")

    def stop(self) -> None:
        own_exports = self._own_exports()
        if not own_exports:
            self.context.info(f"{self.path} is already down")
        try:
            # Remove the file first, so that an NFS server that starts now does not export the path again.
            self.file.unlink(missing_ok=True)
        except OSError as error:
            self.context.warning(f"{self.file} stays, remove it: {error.strerror}")
        exports.unexport(self.context, self.etab, own_exports)
        if self._record.is_attached:
            self._record.detach()
        elif self._record.has_systemd and not self._is_nfsd_running():
            self._record.revive_server()

    def _attach_record(self, path_mounts: PathMounts) -> None:
        """A share without its locks is better than none, so a failure is only a warning."""
        obstacle = self._lock_obstacle()
        if not obstacle and path_mounts.unmounted:
            obstacle = f"{path_mounts.unmounted[0]} is not mounted"
        if not obstacle:
            try:
                self._record.attach(path_mounts.mount_points[0], self._addresses())
            except ActionError as error:
                obstacle = str(error)
                self._detach_record()
        if obstacle:
            self.context.warning(f"{_LOCKS_LOST}: {obstacle}")

    def _detach_record(self) -> None:
        if self._record.is_attached:
            self._record.detach()

    def _is_lock_keeper(self) -> bool:
        """Tell whether this share brings the record: the first that says so, else the first on a disk."""
        shares = self._shares() or [self]
        stated = [share for share in shares if share.options.get("keep_locks") is not None]
        if stated:
            return next((share.rid for share in stated if share.options["keep_locks"]), None) == self.rid
        has_heartbeat = any(resource.group == "hb" for resource in self.context.service_resources())
        if not has_heartbeat or len(self.context.nodes) < 2:
            return False
        for share in shares:
            if locate(self.context, str(share.options["path"]), self.proc_path).mount_points:
                return share.rid == self.rid
        return shares[0].rid == self.rid

    def _other_service_with_shares(self) -> str | None:
        for file in sorted(Path(self.context.etc).glob("*")):
            is_other = file.suffix in (".env", ".conf") and file.stem != self.context.svcname
            if is_other and _SHARE_SECTION.search(text_of(file)):
                return file.stem
        return None

    def _lock_obstacle(self) -> str:
        """Return why this node's server cannot take the service's record; "" if it can."""
        mount_points = self._path_mounts().mount_points
        if not mount_points:
            return f"{self.path} is on no file system of the service"
        if not PLAIN_PATH.fullmatch(mount_points[0]):
            return f"the name of {mount_points[0]} has a special sign"
        if not self._addresses():
            return "the service has no address"
        if not self._record.has_systemd:
            return "this node has no systemd"
        if self._has_server_unit():
            return "the service starts the NFS server as its own unit: remove that section"
        # Each start and stop would restart the server under the other service's clients.
        other = None if self.options.get("keep_locks") else self._other_service_with_shares()
        if other is not None:
            return f"{other} has shares too: put all exports into one service"
        own_paths = [*mount_points]
        for share in self._shares():
            own_paths.append(locate(self.context, str(share.options["path"]), self.proc_path).path)
        for export in exports.read_etab(self.etab):
            if not is_below(export.path, own_paths):
                return f"this node also exports {export.path}: put all exports into one service"
        for mount in read_mounts(self.proc_path):
            # Such a mount uses statd, and keeps the kernel's lockd from starting again.
            if mount.fs_type == "nfs" and "nolock" not in mount.options:
                return f"this node mounts {mount.mount_point} by version 3: use version 4, or nolock"
        return ""

    def _shares(self) -> list[Resource]:
        return [resource for resource in self.context.service_resources() if resource.group == "share"]

    def _addresses(self) -> list[str]:
        resources = self.context.service_resources()
        return [str(resource.options["ipname"]) for resource in resources if resource.options.get("ipname")]

    def _has_server_unit(self) -> bool:
        resources = self.context.service_resources()
        return any(str(resource.options.get("unit")).startswith("nfs-") for resource in resources)

    def _is_serving(self) -> bool:
        """Tell whether clients may have locks here now, which a restart of the server would end."""
        path_mounts = self._path_mounts()
        return bool(self._exports_of(path_mounts)) and not path_mounts.unmounted and self._is_nfsd_running()

    def _export_to(self, path_mounts: PathMounts, client: str, opts: Sequence[str]) -> exports.Export:
        """Export the directory to one client; return the resulting entry of etab."""
        old_exports = self._exports_of(path_mounts)
        options = ["-o", ",".join(opts)] if opts else []
        export_spec = exports.target(client, path_mounts.path)
        exports.exportfs(self.context, "-i", *options, export_spec)
        new_exports = self._exports_of(path_mounts)
        added_exports = [export for export in new_exports if export not in old_exports]
        new_export = (
            added_exports[0] if len(added_exports) == 1 else self._per_client(new_exports).get(client)
        )
        if new_export is None:
            raise ActionError(f"exportfs succeeded, but {self.etab} has no {export_spec}")
        return new_export

    def _own_exports(self) -> tuple[exports.Export, ...]:
        """Return the exports that a stop removes.

        On a file system of the service: all exports of the directory. Elsewhere: only those to our clients.
        """
        path_mounts = self._path_mounts()
        export_list = self._exports_of(path_mounts)
        if not export_list:
            return ()
        others = []
        for share in self._shares():
            if share.rid != self.rid and share.options.get("path") == self.path:
                others += [client for client, _ in share.options["opts"]]
        if path_mounts.mount_points:
            return tuple(
                export
                for export in export_list
                if not any(exports.is_same_client(export.client, other) for other in others)
            )
        client_names = [export.client for export in self._per_client(export_list).values()]
        client_names += [etab_name for etab_name, _ in self._saved_clients()]
        return tuple(export for export in export_list if export.client in client_names)

    def _path_mounts(self) -> PathMounts:
        return locate(self.context, self.path, self.proc_path)

    def _exports_of(self, location: PathMounts) -> tuple[exports.Export, ...]:
        paths = (self.path, location.path)
        return tuple(export for export in exports.read_etab(self.etab) if export.path in paths)

    def _per_client(self, export_list: Sequence[exports.Export]) -> dict[str, exports.Export]:
        """Map each configured client to its export; etab lists clients by canonical name."""
        left = {export.client: export for export in export_list}
        saved_as = {client: etab_name for etab_name, client in self._saved_clients()}
        by_client = {}
        unknown_clients = []
        for client, _ in self.clients:
            same = (key for key in left if key == saved_as.get(client) or exports.is_same_client(key, client))
            name = next(same, None)
            if name is None:
                unknown_clients.append(client)
            else:
                by_client[client] = left.pop(name)
        for client in unknown_clients:
            if any(_HOST_NAME.fullmatch(name) for name in left) and _HOST_NAME.fullmatch(client):
                name = self._canonical_name(client)
                if name in left:
                    by_client[client] = left.pop(name)
        return by_client

    def _canonical_name(self, client: str) -> str:
        """Return a host's canonical name; "" if it does not resolve in time."""
        try:
            result = self.context.run(["getent", "ahosts", client], RESOLVE_TIMEOUT_S)
        except ActionError:
            return ""
        output_words = result.stdout.split()
        return output_words[2] if result.status == 0 and len(output_words) > 2 else ""

    def _saved_clients(self) -> tuple[tuple[str, str], ...]:
        """Return the clients in our exports file, each as (name in etab, configured name)."""
        matches = map(_EXPORTS_FILE_LINE.fullmatch, text_of(self.file).splitlines())
        return tuple((match.group(1), match.group(2)) for match in matches if match)

    def _write_exports_file(self, location: PathMounts, by_client: dict[str, exports.Export]) -> None:
        """Write our exports file, so that the exports survive a restart of the NFS server."""
        lines = [f"# Made by opensvc_hb while {self.context.svcname} runs on this node. Removed by its stop."]
        for client, wanted_options in self.clients:
            options = list(wanted_options)
            needs_mount = any(option.partition("=")[0] in ("mp", "mountpoint") for option in options)
            if location.mount_points and not needs_mount and _PLAIN_PATH.fullmatch(location.mount_points[-1]):
                options.append(f"mp={location.mount_points[-1]}")
            etab_name = by_client[client].client
            lines.append(f"{exports.escape_path(location.path)} {etab_name}({','.join(options)}) # {client}")
        file_text = "\n".join([*lines, ""])
        file = StateFile(self.file, bytes, durable=True)
        try:
            if file.read(None) != file_text.encode():
                file.write(file_text.encode())
        except OSError as error:
            risk_text = "a restart of the NFS server will end this export"
            self.context.warning(f"{risk_text}: {self.file}: {error.strerror}")

    def _is_nfsd_running(self) -> bool:
        return text_of(self.proc_path / "fs/nfsd/threads") not in ("", "0")

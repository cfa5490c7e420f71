"""The NFS server's record of its clients moves with a service, so that the clients can reclaim their locks.

A client takes a move for a restart of its server only if the new server has the old one's name, knows the
client, and grants a grace period. The kernel grants that period only when the server starts. So a start gives
the server's units drop-ins in /run, and restarts them:

- nfsdcld (version 4) and statd (version 3) keep their records on the service's file system;
- the server is named after the service's first address, not after the node;
- sm-notify tells the clients of version 3, from each address, as soon as the node has that address.

A node has one server, and a server has one record.

Source: nfsdcld(8), statd(8), sm-notify(8), RFC 8881 2.10.4.
"""

import contextlib
import os
import re
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, ResourceContext
from opensvc_hb.linux.kernel_files import bytes_of, text_of
from opensvc_hb.linux.network.node_address import parse_ip

from .._commands import os_errors_as, run_logged, run_ok

FOLDER_NAME = ".opensvc-nfs"  # at the top of the file system
PLAIN_PATH = re.compile(r"[\w./+@=-]+")  # a path that needs no quoting in a unit's file
_DROP_IN_NAME = "opensvc-hb-nfs.conf"
# The programs see their folders here, because they may not pass the directories above the real ones.
_SEEN_AT = "/run/opensvc-hb-nfs"
_NAME_CHARS_MAX = 64  # of a host name
# In this order. A statd that saw the server stop would forget its clients.
_STOPPED_UNITS = (
    ("rpc-statd.service", "rpc-statd-notify.service"),
    ("nfs-server.service", "nfs-mountd.service", "nfs-idmapd.service"),
    ("nfsdcld.service",),
)
_RECORD_UNITS = ("nfsdcld.service", "rpc-statd.service", "nfs-server.service", "rpc-statd-notify.service")
_LABEL = b"system_u:object_r:var_lib_nfs_t:s0\0"
_QUERY_LIMIT_S = 10.0
_STATD_FOLDERS = ("var/lib/nfs/sm", "var/lib/nfs/statd/sm")  # in Debian, and in Red Hat's systems


class ClientRecord:
    """Gives the node's NFS server the record of one share's service, and takes it away."""

    def __init__(self, context: ResourceContext, rid: str, top: Path) -> None:
        self._context = context
        self._top = top
        self._header = f"# Made by opensvc_hb for {context.svcname} {rid}. Removed by its stop.\n"

    @property
    def has_systemd(self) -> bool:
        return (self._top / "run/systemd/system").is_dir()

    @property
    def is_attached(self) -> bool:
        """Whether this share has given the server its record."""
        return any(text_of(path).startswith(self._header) for path in map(self._drop_in, _RECORD_UNITS))

    def idle_unit(self) -> str | None:
        """Return a program that must record the clients, and does not run. The server goes on without it."""
        has_version_3 = "+3" in text_of(self._top / "proc/fs/nfsd/versions").split()
        for unit in ("nfsdcld", "rpc-statd") if has_version_3 else ("nfsdcld",):
            argv = ["systemctl", "is-active", "--quiet", f"{unit}.service"]
            if self._context.run(argv, _QUERY_LIMIT_S).status != 0:
                return unit
        return None

    def attach(self, mount_point: str, addresses: Sequence[str]) -> None:
        """Restart the server with the record. If that raises ActionError, `detach` undoes the rest."""
        folder = Path(mount_point, FOLDER_NAME)
        with os_errors_as(str(folder)):
            self._prepare(folder, addresses)
        with os_errors_as("the NFS server's drop-ins were not written"):
            for unit, settings in _settings(folder, addresses, self._hosts_file).items():
                self._drop_in(unit).parent.mkdir(exist_ok=True)
                self._drop_in(unit).write_text(f"{self._header}[Service]\n{settings}\n")
            # sm-notify refuses to send from an address that has no name.
            names = "".join(f"{address} {address}\n" for address in addresses if parse_ip(address))
            self._hosts_file.write_bytes(names.encode() + bytes_of(self._top / "etc/hosts"))
            self._hosts_file.chmod(0o644)
        self._stop_server("start")
        self._systemctl("start", "daemon-reload")
        # A server with only version 4 may have rpcbind masked, without which statd does not start.
        self._try_systemctl("start", "rpc-statd.service")
        self._systemctl("start", "start", "nfsdcld.service", "nfs-server.service")
        self._try_systemctl("start", "rpc-statd-notify.service")

    def detach(self) -> None:
        """Restart the server with the node's own record; raises ActionError if it keeps the service's."""
        # After a clean end, statd has left rpcbind. A new kernel then waits 60 s for it, for each client.
        self._try_systemctl("kill", "--signal=KILL", "rpc-statd.service")
        self._stop_server("stop")
        with os_errors_as("the NFS server's drop-ins were not removed"):
            for path in (self._hosts_file, *map(self._drop_in, _RECORD_UNITS)):
                path.unlink(missing_ok=True)
        # The service has left, whatever follows. At a halt, systemd refuses the start.
        self._try_systemctl("daemon-reload")
        self._try_systemctl("reset-failed", "nfsdcld.service")  # after a kill, it may be at its start limit
        self._try_systemctl("start", "--no-block", "nfs-server.service")

    def revive_server(self) -> None:
        """Start a server again that the guardian has stopped; systemd still calls that one active."""
        self._try_systemctl("try-restart", "--no-block", "nfs-server.service")

    def _prepare(self, folder: Path, addresses: Sequence[str]) -> None:
        """Make the folders, and move statd's clients to the list of each address's sm-notify.

        sm-notify would do that itself, but too late: statd does not write a client again that it has read.
        """
        folder.mkdir(mode=0o700, exist_ok=True)
        status = folder.lstat()
        if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.geteuid() or status.st_mode & 0o077:
            raise ActionError(f"{folder} is no private directory of root: remove it")
        (folder / "v4").mkdir(exist_ok=True)
        notified = [folder / "v3" / f"from-{address}" for address in addresses]
        for parent in (folder / "v3", *notified):
            for name in ("sm", "sm.bak"):
                (parent / name).mkdir(parents=True, exist_ok=True)
        for client in list((folder / "v3/sm").iterdir()):
            for parent in notified:
                (parent / "sm.bak" / client.name).unlink(missing_ok=True)
                os.link(client, parent / "sm.bak" / client.name)
            client.unlink()
        # statd runs as the owner of its folder. The number of that user may differ between the nodes.
        own_folders = (self._top / name for name in _STATD_FOLDERS)
        owner = next(filter(Path.exists, own_folders), folder).stat()
        for path in (folder / "v3", *(folder / "v3").rglob("*")):
            os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
        # The policy lets the programs use only files of this type.
        if (self._top / "sys/fs/selinux/enforce").exists():
            for path in (folder, *folder.rglob("*")):
                with contextlib.suppress(OSError):  # a mount with `context=` has one label for all files
                    os.setxattr(path, "security.selinux", _LABEL, follow_symlinks=False)

    def _stop_server(self, verb: str) -> None:
        """At a halt, an ordinary stop would wait for our daemon, and the daemon for the stop."""
        for units in _STOPPED_UNITS:
            self._systemctl(verb, "stop", "--job-mode=ignore-dependencies", *units)

    def _systemctl(self, verb: str, *words: str) -> None:
        run_ok(self._context, ["systemctl", *words], self._context.limit_s(verb))

    def _try_systemctl(self, *words: str) -> None:
        with contextlib.suppress(ActionError):
            run_logged(self._context, ["systemctl", *words], self._context.limit_s("stop"))

    @property
    def _hosts_file(self) -> Path:
        return self._drop_in("rpc-statd-notify.service").with_suffix(".hosts")

    def _drop_in(self, unit: str) -> Path:
        return self._top / f"run/systemd/system/{unit}.d" / _DROP_IN_NAME


def _settings(folder: Path, addresses: Sequence[str], hosts_file: Path) -> Mapping[str, str]:
    name = addresses[0][:_NAME_CHARS_MAX]
    naming = f"echo {name} >/proc/sys/kernel/hostname && exec rpc.nfsd"
    # sm-notify fails until the node has the address, which comes after the share.
    notices = " ".join(
        f"until sm-notify -d -f -v {address} -P {_SEEN_AT}/from-{address}; do sleep 1; done &"
        for address in addresses
    )
    return {
        "nfsdcld.service": _running(
            f"nfsdcld --storagedir={_SEEN_AT}", f"BindPaths={folder}/v4:{_SEEN_AT}", "Restart=always"
        ),
        "rpc-statd.service": _running(f"rpc.statd -P {_SEEN_AT}", f"BindPaths={folder}/v3:{_SEEN_AT}"),
        "nfs-server.service": _running(f"unshare --uts sh -c '{naming}'"),
        "rpc-statd-notify.service": _running(
            f"sh -c '{notices} wait'",
            f"BindPaths={folder}/v3:{_SEEN_AT} {hosts_file}:/etc/hosts",
            "Type=simple",
        ),
    }


def _running(command: str, *lines: str) -> str:
    return "\n".join([*lines, "ExecStart=", f"ExecStart={command}"])

"""A file system of an NFS server: `[fs#N] type = nfs`, `dev = server:/path`."""

from opensvc_hb.agent.resource import Names
from opensvc_hb.linux.storage.mounts import Mount

from .._keywords import regex_converter
from ._file_system import fs_keywords
from ._network import NetworkFileSystem


class FsNfs(NetworkFileSystem):
    """A mount from an NFS server: up when the mount table names this server and path."""

    types = ("nfs", "nfs4")
    keywords = fs_keywords(
        types, regex_converter(".*:.*", "is no directory of a server: write HOST:/PATH"), names=Names.HOST
    )
    required_programs = (("mount.nfs", "nfs-common"),)

    def is_own(self, mount: Mount) -> bool:
        if mount.fs_type not in self.types:
            return False
        server, path = _split_source(self.dev)
        mount_server, mount_path = _split_source(mount.source)
        return path == mount_path and (server == mount_server or f"addr={server}" in mount.options)


def _split_source(nfs_source: str) -> tuple[str, str]:
    """Return server and path of `server:/path`; an IPv6 address stands in brackets."""
    server, _, path = nfs_source.partition(":/")
    return server.strip("[]").lower(), path.rstrip("/")

"""Where our files are: one root directory, and the name of this node.

`OSVC_ROOT` (default /) prefixes every directory of ours, `OSVC_NODENAME` overrides the
node's name, so that many nodes live on one machine. Nothing *inside* a service's file is
prefixed by `OSVC_ROOT`.
"""

from __future__ import annotations

import functools
import os
import socket
from pathlib import Path

OWN_DIR = "opensvc-hb"  # the name of the directories that only this package uses
# The directory name shared with an OpenSVC agent. Uninstalling the agent deletes those directories.
SHARED = "opensvc"


@functools.lru_cache(maxsize=64)
def join_cached(folder: Path, *names: str) -> Path:
    """Join a path that each action needs; cached, because pathlib would take a fifth of a short start."""
    return folder.joinpath(*names)


class Root:
    """The tree of one node; every path of ours derives from `top`.

    Where an OpenSVC agent is installed the daemon has directories of its own
    (`daemon/configuration/directories.py`): once `etc/opensvc-hb` is there, everything of ours is found in
    such directories. The daemon's first start moves them, also below a command that has it started: so it is
    looked for each time.
    """

    # A long-running process passes `name` to pin our directory name, so that its paths never change.
    def __init__(self, top: Path, name: str = "") -> None:
        self.top = top
        self._pinned_dir_name = name
        self.shares_machine = top != Path("/")  # True under OSVC_ROOT: the node must not reset the machine

    def staged_in(self, folder: Path) -> Root:
        """Return a tree for copies of this node's files, which are judged as this node's own would be."""
        staged = Root(folder)
        staged.shares_machine = self.shares_machine
        return staged

    @property
    def _name(self) -> str:
        return self._pinned_dir_name or (
            OWN_DIR if join_cached(self.top, "etc", OWN_DIR).is_dir() else SHARED
        )

    def pinned(self) -> Root:
        """Return a copy of this root whose directory names are fixed from now on."""
        return Root(self.top, self._name)

    @functools.cached_property
    def etc(self) -> Path:
        """The directory of the service files (SVC.env or SVC.conf) and their links."""
        return self.top / "etc" / SHARED

    def service_stem(self, svcname: str) -> str:
        """Return the path of a service's file without its suffix; `web@test` is in the namespace test."""
        name, _, namespace = svcname.partition("@")
        return f"{self.etc}/namespaces/{namespace}/svc/{name}" if namespace else f"{self.etc}/{name}"

    def namespace_folders(self) -> list[Path]:
        """Return the directories that have, or lead to, the files of services in namespaces."""
        folders: list[Path] = []
        for pattern in ("namespaces", "namespaces/*", "namespaces/*/svc"):
            folders += filter(Path.is_dir, sorted(self.etc.glob(pattern)))
        return folders

    @property
    def hb(self) -> Path:
        """The directory of the cluster's files: nodes, monitor, services, hb.conf, key."""
        return join_cached(self.etc, "hb") if self._name == SHARED else join_cached(self.top, "etc", OWN_DIR)

    @property
    def logins(self) -> Path:
        """This node's ssh key, and its logins to the other nodes. ssh's files name this path."""
        return self.top / "etc/ssh" / OWN_DIR

    @property
    def var(self) -> Path:
        """Files that survive a reboot: the store, flags, stamps."""
        return join_cached(self.top, "var/lib", self._name)

    @property
    def local_data(self) -> Path:
        """The records of the data that services have on this node's own disks."""
        return self.var / "hb/local-data"

    @property
    def log(self) -> Path:
        """Service logs and the event journal."""
        return join_cached(self.top, "var/log", self._name)

    @functools.cached_property
    def run(self) -> Path:
        """Files that do not survive a reboot: sockets and locks."""
        return self.top / "run/opensvc"

    @property
    def outputs(self) -> Path:
        """The directory for launchers' output and files being edited; its parent is world-writable."""
        return self.top / "var/tmp/opensvc"

    @property
    def page_url(self) -> Path:
        """The file in which `hbmgr web` states its address."""
        return self.run / "web/url"

    @property
    def socket(self) -> Path:
        """The daemon's control socket."""
        return self.run / "hb.sock"

    @property
    def lock(self) -> Path:
        """The file that the running daemon locks with flock."""
        return self.run / "hb.lock"

    @functools.cached_property
    def locks(self) -> Path:
        """The directory of the service locks; a running action holds its service's lock."""
        return self.run / "lock"

    @property
    def editing_lock(self) -> Path:
        """The lock that a command holds while it changes a cluster file."""
        return self.locks / ".hb.editing"

    @property
    def guardian_socket(self) -> Path:
        """The socket on which the guardian receives the daemon's orders."""
        return self.run / "guardian.sock"

    @property
    def guardian_lock(self) -> Path:
        """The file that the running guardian locks with flock; it contains the guardian's pid."""
        return self.run / "guardian.lock"


def root() -> Root:
    """Return the root that `OSVC_ROOT` names in this process's environment."""
    return Root(Path(os.environ.get("OSVC_ROOT") or "/").absolute())


def node_name() -> str:
    """Return this node's name, lower case: `OSVC_NODENAME`, else the host name."""
    # OpenSVC agents also convert the host name to lower case.
    return (os.environ.get("OSVC_NODENAME") or socket.gethostname()).lower()

"""Gives the other nodes the directories above a service's data, with this node's owners.

A mount would make them for root, and the user in whose home they lie could no longer write there.
"""

import contextlib
import grp
import os
import pwd
import stat
from collections.abc import Sequence
from typing import NamedTuple

from opensvc_hb.admin.data.directories import private_directory, trusted_path
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.admin.session import Session
from opensvc_hb.linux.safe_paths import owner_name, pinned_entry
from opensvc_hb.node.paths import Root


class Parent(NamedTuple):
    """A directory. A number counts only on a node that lacks the name."""

    path: str
    user: str
    uid: int
    group: str
    gid: int
    mode: int


@request("service parents")
def make_parents(root: Root, node: str, service: str, parents: tuple[Parent, ...]) -> None:
    """Make each directory that is missing, in this order; one that exists stays as it is."""
    for parent in parents:
        if not os.path.lexists(parent.path):
            _make(parent)


def give_parents(session: Session, service: str, directories: Sequence[str]) -> None:
    request = make_parents(service, parents_of(directories))
    for node in session.nodes.names[1:]:
        session.nodes.send(node, request)


def parents_of(directories: Sequence[str]) -> tuple[Parent, ...]:
    parents = set()
    for directory in directories:
        for path in filter(os.path.isdir, trusted_path(directory).parents):
            status = path.stat()
            user = owner_name(status.st_uid, is_group=False)
            group = owner_name(status.st_gid, is_group=True)
            parents.add(
                Parent(str(path), user, status.st_uid, group, status.st_gid, stat.S_IMODE(status.st_mode))
            )
    return tuple(sorted(parents))


def _make(parent: Parent) -> None:
    uid = parent.uid
    gid = parent.gid
    with contextlib.suppress(KeyError):
        uid = pwd.getpwnam(parent.user).pw_uid
    with contextlib.suppress(KeyError):
        gid = grp.getgrnam(parent.group).gr_gid
    with pinned_entry(parent.path) as entry, private_directory(entry.parent, entry.name) as folder:
        os.chown(folder, uid, gid)
        folder.chmod(parent.mode)

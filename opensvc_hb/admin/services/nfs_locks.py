"""Can the NFS clients of a new service keep their locks at a move? Changes nothing."""

from __future__ import annotations

import os
from typing import NamedTuple, Sequence

from opensvc_hb.admin.host.services import service_configs, values_in
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.adapters.installed_sections import value_of
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.linux.kernel_files import is_run_by_systemd
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.parsing.ini import parse


class LockPolicy(NamedTuple):
    """What `add` writes and says about the locks."""

    keyword_lines: Sequence[str] = ()  # in the form of --kw
    warnings: Sequence[str] = ()


def lock_policy(session: Session, name: str, text: str, is_embedded: bool) -> LockPolicy:
    """Return the line that keeps the locks of a new service's clients, or the reason why none does."""
    config = ResolvedConfig(parse(text, "", KEYS), name, session.node)
    shares = _shares(config)
    if not shares or any(config.file.own(share, "keep_locks") for share in shares):
        return LockPolicy()
    mount_points = [os.path.realpath(path) for path in values_in(config, ["mnt"])]
    on_disk = [
        share for share in shares if is_below(os.path.realpath(value_of(config, share, "path")), mount_points)
    ]
    others = [
        other.svcname
        for other in service_configs(session.root, session.node)
        if other.svcname != name and _shares(other)
    ]
    if not is_embedded or not is_run_by_systemd(session.root.top):
        cause = "only the embedded agent under systemd keeps them"
    elif not on_disk:
        cause = "its exports are on no disk that moves with it"
    elif not any(values_in(config, ["ipname"])):
        cause = "no address moves with it"
    elif others:
        cause = (
            f"a node's NFS server keeps the locks of one service only. The clients of {' and '.join(others)} "
            "also lose theirs when the services meet on a node. Put all exports into one service"
        )
    else:
        return LockPolicy([f"{on_disk[0]}.keep_locks=true"])
    warning = f"warning: the NFS clients of {name} lose their locks at each move: {cause}"
    return LockPolicy(warnings=[f"{warning}; see docs/3-run/disks.md"])


def _shares(config: ResolvedConfig) -> list[str]:
    return [section for section in config.file.sections if section.startswith("share#")]

"""How do the services' files get to a node that is new or was rebuilt? One node packs, the other unpacks.

A service's directory travels in the archive, with its owners and times. The links to the command are made on
the receiving node, because they depend on its agent. Called by `node_steps`.
"""

from __future__ import annotations

import base64
import contextlib
import os
import shutil
import tempfile
from pathlib import Path
from typing import Any, Mapping

from opensvc_hb.agent.config import names as service_names
from opensvc_hb.agent.config.names import SUFFIXES, is_service_name, list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.change import BadNameError, link_svcmgr_command
from opensvc_hb.agent.support.remote import ANSWER_LIMIT_S, reason_of
from opensvc_hb.cli.hbmgr.provisioning.installed import make_links
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.process.programs import (
    Program,
)
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import read

_SERVICE_SUFFIXES = (".dir", ".d", ".stonith", *SUFFIXES)  # the service's own file must come last


def services(root: Root, node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Return all services of this node, and those that the node `for` may run."""
    names = list_services(root)
    eligible_names = []
    for name in names:
        try:
            config = ResolvedConfig(read(service_file(root, name), known=KEYS), name, node, request["nodes"])
            eligible_names += [name] if request["for"] in (*config.nodes, *config.drpnodes) else []
        except HbError:  # the file is invalid, so copy it anyway; `hbmgr check` reports the error
            eligible_names.append(name)
    return {"all": names, "meant": eligible_names, "entries": names_in(root.etc)}


def pack(root: Root, _node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    file_names = [name for name in _service_entries(request["service"]) if os.path.lexists(root.etc / name)]
    with tempfile.NamedTemporaryFile(prefix="hbmgr-setup-") as archive_file:
        _run_tar("--create", "--file", archive_file.name, "--directory", str(root.etc), "--", *file_names)
        return {"archive": base64.b64encode(archive_file.read()).decode()}


def unpack(root: Root, node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Add the parts of a service that this node lacks; all else in the archive is dropped."""
    name = request["service"]
    root.etc.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".setup-", dir=root.etc) as temp_dir:
        Path(temp_dir, ".tar").write_bytes(base64.b64decode(request["archive"]))
        _run_tar("--extract", "--file", f"{temp_dir}/.tar", "--directory", temp_dir)
        for entry_name in _service_entries(name):
            if os.path.lexists(Path(temp_dir, entry_name)) and not os.path.lexists(root.etc / entry_name):
                Path(temp_dir, entry_name).rename(root.etc / entry_name)
    make_command_links(root, node, name)
    return {}


def make_command_links(root: Root, node: str, name: str) -> None:
    agent = choose_agent(root).active
    if agent is None:
        link_svcmgr_command(root, name)
    else:
        with contextlib.suppress(HbError):  # if the file is invalid, create no links
            make_links(agent, ResolvedConfig(read(service_file(root, name), known=KEYS), name, node))
    service_names.make_heartbeat_command(root, name)


def discard(root: Root, _node: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Undo `unpack`; the entries in `but` were there before."""
    name = request["service"]
    for path in (root.etc / entry for entry in (*reversed(_service_entries(name)), name, f"{name}.cluster")):
        if path.name not in request["but"] and os.path.lexists(path):
            (shutil.rmtree if path.is_dir() and not path.is_symlink() else os.unlink)(path)
    return {}


def _service_entries(name: str) -> list[str]:
    if not is_service_name(name):
        raise BadNameError(name)
    return [f"{name}{suffix}" for suffix in _SERVICE_SUFFIXES]


def _run_tar(*arguments: str) -> None:
    tar_result = Program(("tar", *arguments)).run(ANSWER_LIMIT_S)
    if tar_result.status != 0:
        raise HbError(reason_of(tar_result.stderr, tar_result.stdout, tar_result.status))

"""Carries the services' files to a new or rebuilt node. One node packs, the other unpacks.

A service's directory travels in the archive, with its owners and times. The links to the command are made on
the receiving node, because they depend on its agent.
"""

import base64
import os
import shutil
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.admin.host import installed
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.admin.nodes.request import setup_request
from opensvc_hb.admin.plan import On, Step, as_work
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.names import SUFFIXES, is_service_name, list_services, service_file
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.change import BadNameError
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import read

_SERVICE_SUFFIXES = (".dir", ".d", ".stonith", *SUFFIXES)  # the service's own file must come last


@dataclass(frozen=True)
class ServiceList:
    """The reply to `list_service_files`."""

    all: tuple[str, ...]
    meant: tuple[str, ...]  # the services that the new node may run
    entries: tuple[str, ...]  # all names in the directory of the services' files


@setup_request("services", wire_names={"new_node": "for"})
def list_service_files(
    root: Root,
    node: str,
    new_node: str,
    nodes: tuple[str, ...],  # all nodes of the cluster
) -> ServiceList:
    names = list_services(root)
    meant = [name for name in names if _is_meant(root, node, name, new_node, nodes)]
    return ServiceList(tuple(names), tuple(meant), tuple(names_in(root.etc)))


def _is_meant(root: Root, node: str, name: str, new_node: str, nodes: tuple[str, ...]) -> bool:
    try:
        config = ResolvedConfig(read(service_file(root, name), known=KEYS), name, node, nodes)
        return new_node in (*config.nodes, *config.drpnodes)
    except HbError:  # the file is invalid, so copy it anyway; `hbmgr check` reports the error
        return True


@setup_request("pack", reply_key="archive")
def pack_service(root: Root, node: str, service: str) -> str:
    """Return a service's file and directories."""
    names = [name for name in _service_entries(service) if os.path.lexists(root.etc / name)]
    with tempfile.NamedTemporaryFile(prefix="hbmgr-setup-") as file:
        run_ok("tar", "--create", "--file", file.name, "--directory", str(root.etc), "--", *names)
        return base64.b64encode(file.read()).decode()


@setup_request("unpack")
def unpack_service(root: Root, node: str, service: str, archive: str) -> None:
    """Add the parts of a service that a node lacks; all else in the archive is dropped."""
    root.etc.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".setup-", dir=root.etc) as temp_dir:
        Path(temp_dir, ".tar").write_bytes(base64.b64decode(archive))
        run_ok("tar", "--extract", "--file", f"{temp_dir}/.tar", "--directory", temp_dir)
        for name in _service_entries(service):
            if os.path.lexists(Path(temp_dir, name)) and not os.path.lexists(root.etc / name):
                Path(temp_dir, name).rename(root.etc / name)
    installed.make_command_links(root, node, service)


@setup_request("discard")
def discard_service(
    root: Root,
    node: str,
    service: str,
    but: tuple[str, ...],  # the names that were there before
) -> None:
    """Undo `unpack_service`."""
    for entry in (*reversed(_service_entries(service)), service, f"{service}.cluster"):
        path = root.etc / entry
        if entry not in but and os.path.lexists(path):
            (shutil.rmtree if path.is_dir() and not path.is_symlink() else os.unlink)(path)


def _send_service(session: Session, service: str, source: str, node: str) -> None:
    archive = session.nodes.send(source, pack_service(service))
    session.nodes.send(node, unpack_service(service, archive))


def missing_service_steps(session: Session, node: str, member_nodes: Sequence[str]) -> dict[str, Step]:
    """Return a step for each service that a node may run, and whose file it lacks."""
    lists = session.nodes.send_to_all(list_service_files(node, tuple(member_nodes)))
    sources = {}  # for each service, the first node that has its file
    for source in reversed(lists):
        for svcname in lists[source].meant:
            sources[svcname] = source
    steps = {}
    for svcname in sorted(set(sources) - set(lists[node].all)):
        text = f"send the files of {svcname} from {sources[svcname]} to {node}"
        discard = On(node, discard_service(svcname, but=lists[node].entries))
        steps[svcname] = Step(text, as_work(_send_service, svcname, sources[svcname], node), discard)
    return steps


def _service_entries(name: str) -> list[str]:
    if not is_service_name(name):
        raise BadNameError(name)
    return [f"{name}{suffix}" for suffix in _SERVICE_SUFFIXES]

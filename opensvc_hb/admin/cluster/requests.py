"""Defines the requests that a node answers for `hbmgr setup`. A node of another release answers them too.

The facts of another node are validated before use, because they are shown on a terminal, and become lines
and names of files here.
"""

from __future__ import annotations

import contextlib
import ipaddress
import os
import re
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from opensvc_hb.admin.cluster.discovery import (
    free_watchdog,
    is_virtual_machine,
    local_disks,
    own_settings,
    watchdog_use,
)
from opensvc_hb.admin.cluster.files import DiskInfo, File, FoundWatchdog, significant_lines
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.disks import disk_content, probe_disk
from opensvc_hb.admin.host.firewall import FirewallFacts, own_firewall
from opensvc_hb.admin.host.network import Address, addresses_here, ssh_sockets
from opensvc_hb.admin.host.programs import own_program
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, setup_request
from opensvc_hb.agent.config.names import cluster_nodes
from opensvc_hb.agent.support import remote
from opensvc_hb.client import DaemonDown, is_locked
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.links.cluster_files import valid_links
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.linux.kernel_files import bytes_of, is_run_by_systemd
from opensvc_hb.linux.network.hosts_file import HOSTS, names_until_boot
from opensvc_hb.linux.process.programs import STDOUT, Program
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.daemon_queries import DaemonRefused, query_daemon, query_status
from opensvc_hb.node.json_records import read_record
from opensvc_hb.node.paths import Root
from opensvc_hb.node.requirements import require_hash
from opensvc_hb.parsing.printable import printable
from opensvc_hb.parsing.text_file import MAX_BYTES

DAEMON_UNIT = "opensvc-hb.service"
NODE_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


@dataclass(frozen=True)
class SetupFacts:
    """The reply to `describe_node`."""

    node: str
    folder: str  # its directory of the cluster's files
    addresses: tuple[Address, ...]
    disks: tuple[DiskInfo, ...]
    files: Mapping[str, Any]  # the text of each file, as in `File`
    modes: Mapping[str, int]
    runs: bool  # True if its daemon runs
    can_start: bool = True
    knows: tuple[str, ...] | None = None  # the other nodes that its files and its daemon have
    watchdog: FoundWatchdog | None = None
    is_virtual: bool = False
    excludes_watchdog: bool = False  # True if its `reset` has the guardian open no device
    watchdog_use: str | None = None  # names the other program that has the device
    firewall: FirewallFacts | None = None
    ssh_ports: tuple[int, ...] = ()  # where sshd may listen; () unless the firewall limits some port
    names_until_boot: tuple[str, ...] = ()  # the names that cloud-init will remove from /etc/hosts

    def file(self, name: str) -> File:
        return File(name, self.files[name], self.modes[name])

    def with_files(self, files: Sequence[File]) -> SetupFacts:
        """Return the facts as they will be when the node has these files."""
        texts = {file.name: file.text for file in files}
        modes = {file.name: file.mode for file in files}
        return replace(self, files={**self.files, **texts}, modes={**self.modes, **modes})

    def has(self, file: File) -> bool:
        """Tell whether the node has a file with this content; comments do not count."""
        return significant_lines(self.files.get(file.name, "")) == significant_lines(file.text)

    @property
    def members(self) -> list[str]:
        """The nodes of its cluster; none if it is not set up."""
        if "monitor" not in self.files:
            return []
        return sorted(map(str.lower, significant_lines(self.files.get("nodes", ""))))


def _screened(document: Mapping[str, Any]) -> Mapping[str, Any]:
    """The files must stay exact, so nothing is escaped: what may be shown must be plain."""
    facts = read_record(SetupFacts, document)
    if not NODE_PATTERN.fullmatch(facts.node):
        raise ValueError(f"{facts.node!r} is no node's name")
    for address in facts.addresses:
        ipaddress.ip_interface(f"{address.address}/{address.prefix_length:d}")
        if printable(address.interface).split() != [address.interface]:
            raise ValueError(f"{address.interface!r} is no interface's name")
    for name in facts.files:
        if name not in facts.modes:
            raise ValueError(f"{name!r} has no mode")
        _require_safe_file(facts.file(name))
    texts = [facts.folder, facts.watchdog.identity if facts.watchdog else "", facts.watchdog_use or ""]
    texts.append(facts.firewall.name if facts.firewall else "")
    for disk in facts.disks:
        texts += [*disk.names, disk.content]
    for text in texts:
        _require_plain(text)
    return document


@setup_request("look", screen=_screened)
def describe_node(
    root: Root,
    node: str,
    disks: bool = False,  # True to list the disks, which takes a while
) -> SetupFacts:
    """Describe a node's files, and what could link it to another one."""
    require_hash()
    files = _hb_files(root)
    settings = own_settings(root)
    firewall = own_firewall(root)
    has_limits = firewall is not None and bool(firewall.limited_ports)
    return SetupFacts(
        node=node,
        folder=str(root.hb),
        addresses=tuple(addresses_here()),
        disks=tuple(local_disks()) if disks else (),
        files={file.name: file.text for file in files},
        modes={file.name: file.mode for file in files},
        runs=is_locked(str(root.lock)),
        can_start=is_run_by_systemd(root.top),
        knows=tuple(_known_nodes(root, node)),
        watchdog=free_watchdog(root, settings),
        is_virtual=is_virtual_machine(root),
        watchdog_use=watchdog_use(root, settings),
        excludes_watchdog=settings.reset not in (ResetKind.AUTO, ResetKind.WATCHDOG),
        firewall=firewall,
        ssh_ports=tuple(port for _, port in ssh_sockets()) if has_limits else (),
        names_until_boot=tuple(names_until_boot(HOSTS)),
    )


@dataclass(frozen=True)
class DiskContent:
    """The reply to `read_disk`."""

    holds: str  # its data, or why it cannot be read; empty if it is free, as other releases read it
    is_unused: bool = False


@setup_request("holds")
def read_disk(root: Root, node: str, disk: str) -> DiskContent:
    """Tell whether a heartbeat would damage something on a disk."""
    device = device_facts(disk)
    return DiskContent(disk_content(disk) or "", not (isinstance(device, str) or device.in_use_by))


@setup_request("try disk", reply_key="is_there")
def probe_marker(
    root: Root,
    node: str,
    disk: str,
    word: str,
    writes: bool,
    at: int = 0,  # the number of a block
) -> bool:
    """Write a marker on a disk, or look for it. The empty word stands for a blank sector."""
    return probe_disk(disk, word, writes, at)


@dataclass(frozen=True)
class Objections:
    """The reply to `find_objections`."""

    errors: tuple[str, ...]
    warnings: tuple[str, ...] = ()


@setup_request("judge")
def find_objections(
    root: Root,
    node: str,
    files: tuple[File, ...] = (),
    queries_etcd: bool = True,  # False while the etcd is still to be set up
) -> Objections:
    """Check new files as the daemon would, together with the existing ones."""
    by_name = {file.name: file for file in (*_hb_files(root), *_safe(files))}
    with tempfile.TemporaryDirectory(prefix="hbmgr-setup-") as temp_dir:
        staging_root = root.staged_in(Path(temp_dir))
        for file in by_name.values():
            path = staging_root.hb / file.name
            path.parent.mkdir(parents=True, exist_ok=True)
            # The files name each other by their final paths, so point those at the staging directory.
            path.write_bytes(file.text.replace(f"{root.hb}/", f"{staging_root.hb}/").encode("latin-1"))
            path.chmod(file.mode)
        try:
            errors, warnings = _setup_objections(root, staging_root, node, queries_etcd)
        except HbError as error:
            errors, warnings = error.each_line(), []

    def with_final_paths(lines: Sequence[str]) -> tuple[str, ...]:
        return tuple(line.replace(str(staging_root.hb), str(root.hb)) for line in lines)

    return Objections(with_final_paths(errors), with_final_paths(warnings))


def _setup_objections(
    root: Root, staging_root: Root, node: str, queries_etcd: bool
) -> tuple[list[str], list[str]]:
    """Return the lines that refuse a setup, and those that only warn."""
    from opensvc_hb.admin.cluster.heartbeat_disks import disk_obstacles
    from opensvc_hb.daemon.configuration.files import read_cluster_files
    from opensvc_hb.daemon.openha.beside import openha_warnings, running_daemons
    from opensvc_hb.fencing.agent_metadata import config_errors
    from opensvc_hb.links.etcd.check import check_etcd, local_addresses

    files = read_cluster_files(staging_root, node)
    obstacles = [alarm.line for alarm in openha_warnings(root, running_daemons(), is_locked(str(root.lock)))]
    obstacles += disk_obstacles(staging_root, files, node)
    etcd_findings = check_etcd(
        files.links if queries_etcd else (), node, files.settings.etcd, local_addresses()
    )
    obstacles += [finding.line for finding in etcd_findings if finding.prevents]
    obstacles += [line for fence in files.settings.fences for line in config_errors(fence)]
    return obstacles, [finding.line for finding in etcd_findings if finding.is_advisory]


@setup_request("write", reply_key="written")
def write_cluster_files(
    root: Root, node: str, files: tuple[File, ...], before: tuple[File, ...] = ()
) -> tuple[str, ...]:
    """Write files that do not exist yet, or still have the text in `before`."""
    allowed = {(file.name, file.text) for file in _safe((*files, *before))}
    for file in _hb_files(root):
        if (file.name, file.text) not in allowed and file.name in {name for name, _ in allowed}:
            problem = "exists with different content: move it away"
            raise ConfigurationError(str(root.hb / file.name), 0, "", problem)
    _write_files(root, files)
    return tuple(file.name for file in files)


@setup_request("take back")
def take_files_back(root: Root, node: str, files: tuple[File, ...], before: tuple[File, ...] = ()) -> None:
    """Undo a write in reverse order: `monitor`, which marks a node as set up, goes first."""
    texts = {file.name: file.text for file in _hb_files(root)}
    previous = {file.name: file for file in _safe(before)}
    for file in reversed(_safe(files)):
        if texts.get(file.name) != file.text:
            continue
        if file.name in previous:
            _write_files(root, [previous[file.name]])
        else:
            remove_file(root.hb / file.name)


@setup_request("admit")
def admit_node(root: Root, node: str, files: tuple[File, ...]) -> None:
    """Replace files, as for a new node, and have the daemon read them; undo that if it refuses."""
    undoing = take_files_back(files, tuple(_hb_files(root)))
    try:
        _write_files(root, _safe(files))
        reply = query_daemon(root, {"request": "reload"}, REPLY_TIMEOUT_S)
        if not (reply["ok"] or reply.get("applied")):  # a service's invalid file does not count
            raise DaemonRefused(reply)
    except DaemonDown:
        pass  # the daemon reads the files when it starts
    except (HbError, OSError, KeyboardInterrupt):
        undoing.answer(root, node)
        raise


@dataclass(frozen=True)
class CheckOutput:
    """The reply to `run_check`."""

    text: str
    is_right: bool


@setup_request("check")
def run_check(root: Root, node: str) -> CheckOutput:
    environment = {**os.environ, "OSVC_ROOT": str(root.top), "OSVC_NODENAME": node}
    check = Program([*own_program("hbmgr"), "check", "--quiet"], environment=environment, stderr=STDOUT)
    result = check.run(REPLY_TIMEOUT_S)
    return CheckOutput(result.stdout, result.status == 0)


@setup_request("start", reply_key="started")
def start_daemon(root: Root, node: str) -> bool:
    """Start and enable the daemon's unit, if the node runs systemd."""
    if not is_run_by_systemd(root.top):
        return False
    argv = ["systemctl", "enable", "--now", DAEMON_UNIT]
    result = Program(argv).run(REPLY_TIMEOUT_S)
    if result.status != 0:
        raise Refused(f"{' '.join(argv)}: {remote.reason_of(result.stderr, result.stdout, result.status)}")
    return True


def _known_nodes(root: Root, node: str) -> list[str]:
    """Return the other nodes that are in `nodes`, have a line in `monitor`, and are known to the daemon."""
    senders = {link.node for link in valid_links(bytes_of(root.hb / "monitor"))}
    with contextlib.suppress(HbError):
        senders &= set(query_status(root)["peers"])
    return sorted(senders.intersection(cluster_nodes(root)) - {node})


def _hb_files(root: Root) -> list[File]:
    """Return the files in the heartbeat's directory and conf.d; backup directories are skipped."""
    paths = []
    for pattern in ("*", "conf.d/*.conf"):
        paths.extend(sorted(root.hb.glob(pattern)))
    return [
        File(str(path.relative_to(root.hb)), path.read_bytes().decode("latin-1"), path.stat().st_mode & 0o777)
        for path in paths
        if path.is_file() and path.stat().st_size <= MAX_BYTES
    ]


def _write_files(root: Root, files: Sequence[File]) -> None:
    for file in files:
        (root.hb / file.name).parent.mkdir(parents=True, exist_ok=True)
        replace_file(root.hb / file.name, file.text.encode("latin-1"), file.mode)


def _safe(files: Sequence[File]) -> Sequence[File]:
    try:
        for file in files:
            _require_safe_file(file)
    except ValueError as error:
        raise Refused(str(error)) from None
    return files


def _require_safe_file(file: File) -> None:
    """Refuse a name outside the heartbeat's own directory and conf.d; raises ValueError."""
    name = file.name.removeprefix("conf.d/")
    _require_plain(name)
    if name in ("", ".", "..") or "/" in name:
        raise ValueError(f"{file.name!r} is no file of the heartbeat's directory")
    if not 0 <= file.mode <= 0o777:
        raise ValueError(f"{file.name}: {file.mode!r} is no mode")
    if not isinstance(file.text, str) or max(file.text, default="") > "\xff":
        raise ValueError(f"{file.name}: its content is no text in latin-1")


def _require_plain(text: str) -> None:
    if printable(text, len(text)) != text:
        raise ValueError(f"{text!r} is no plain text")

"""Combines the cluster's files and the agent's services into the configuration for the core.

Runs in: the same threads as `files`.
"""

from __future__ import annotations

import hashlib
import math
import os
import re
import zlib
from dataclasses import dataclass, field
from typing import Callable, Dict, Mapping, Optional, Tuple

from opensvc_hb.core.config import Config, LeasePolicy, Policies, Protocol, Service
from opensvc_hb.core.messages import LINE
from opensvc_hb.core.records import replace
from opensvc_hb.daemon.configuration.files import ClusterFiles
from opensvc_hb.daemon.configuration.keeping import Files, keep
from opensvc_hb.daemon.configuration.watch import Look
from opensvc_hb.daemon.directories import unread
from opensvc_hb.daemon.fences import devices_of
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.links.cluster_files import shared_digest
from opensvc_hb.links.openha_limits import check_services
from opensvc_hb.ownership import Holding
from opensvc_hb.paths import Root
from opensvc_hb.printable import one_for_each_file
from opensvc_hb.runner.client import DeclareAnswer, Declared, NotEvaluated


@dataclass(frozen=True)
class Loaded:
    """A configuration in force, with what it was made of."""

    config: Config
    files: ClusterFiles
    problems: Tuple[str, ...]  # one line for each error in the current files
    refused: bool = False  # the current cluster files are invalid, and so not in force
    answered: bool = True  # the agent has listed the services
    is_whole: bool = True  # the agent has also read every service's file
    # keywords of hb.conf that have changed, and are in force after a restart of the daemon
    waiting: Tuple[str, ...] = ()
    # by svcname: the resources that a service may hold on this node while it runs
    held: Mapping[str, Tuple[Holding, ...]] = field(default_factory=dict)
    # by hb name: since when the service's file is missing
    gone: Mapping[str, float] = field(default_factory=dict)
    lost: Tuple[str, ...] = ()  # protections that the refused files would remove
    seen: Look = frozenset()  # the services' files just before they were read


def combine(
    root: Root,
    node: str,
    files: ClusterFiles,
    answer: DeclareAnswer,
    before: Optional[Loaded] = None,
    now: float = 0.0,
    forget_s: Callable[[str], float] = lambda _name: math.inf,
    is_final: bool = False,
) -> Loaded:
    """Combine the cluster's files and the declared services with the current configuration."""
    # `previous`: the configuration in force; None when the daemon starts. `is_final`: an operator accepts the
    # services' files as they are.
    in_force = before.config.services if before is not None else {}
    held_before = before.held if before is not None else {}
    if isinstance(answer, NotEvaluated):
        config = compose(node, files, tuple(in_force.values()))
        return Loaded(config, files, (answer.reason,), answered=False, is_whole=False, held=held_before)
    by_name = _errors_by_name(answer)
    known = Files(
        error_of=lambda svcname: by_name.get(svcname) or next(map(str, _wrong_lines(files, svcname)), ""),
        exists=lambda svcname: _has_file(root, svcname) or _in_services(node, files, svcname),
        disabled=answer.disabled,
        nodes=files.nodes,
    )
    gone = before.gone if before is not None else {}
    kept = keep({} if is_final else in_force, answer.services, known, now, gone, forget_s)
    held = {name: held_before.get(name, ()) for name in (s.svcname for s in kept.services)}
    # A service whose file is invalid or gone declares no holdings, so its last known ones count.
    declared = {service.svcname for service in answer.services}
    said = {name for name in declared & set(held) if name in answer.held or name not in by_name}
    held.update((name, answer.held.get(name, ())) for name in said)
    problems = (*unread(root), *files.settings.late, *one_for_each_file(answer.errors), *kept.problems)
    problems = (*problems, *left_out(files, kept.services))
    config = compose(node, files, kept.services)
    # When a daemon starts, a file may just be late, so a service's stored state is not dropped at once.
    is_whole = before is not None and not answer.errors and not kept.gone
    return Loaded(config, files, problems, is_whole=is_whole, held=held, gone=kept.gone)


_FILE_OF_AN_ERROR = re.compile(r"(?:[^:\s]*/)?(?P<svcname>[^/\s:]+?)(?:\.env|\.conf)?:")


def _errors_by_name(answer: Declared) -> Dict[str, str]:
    found: Dict[str, str] = {}
    for line in answer.errors:
        match = _FILE_OF_AN_ERROR.match(line)
        if match is not None:
            found.setdefault(match["svcname"], line)
    return found


def _has_file(root: Root, svcname: str) -> bool:
    return any(os.path.lexists(root.service_stem(svcname) + ending) for ending in (".env", ".conf"))


def _in_services(node: str, files: ClusterFiles, svcname: str) -> bool:
    is_named = any(line.name == svcname and node in line.nodes for line in files.service_lines)
    return is_named or files.services.may_name(svcname)


def _wrong_lines(files: ClusterFiles, svcname: str) -> Tuple[ConfigurationError, ...]:
    return files.services.errors if files.services.may_name(svcname) else ()


def too_much(root: Root, files: ClusterFiles, config: Config) -> Tuple[ConfigurationError, ...]:
    """Return errors for services that the configured protocol cannot transmit."""
    return check_services(config.services, files.settings.protocol, str(root.hb / "hb.conf"))


def compose(node: str, files: ClusterFiles, services: Tuple[Service, ...]) -> Config:
    """Return the configuration for the core. Services with an unknown node are left out."""
    known: Dict[str, Service] = {
        s.name: s if s.file or len(files.nodes) <= 2 else replace(s, file=_line_mark(s))
        for s in services
        if node in s.nodes and all(n in files.nodes for n in s.nodes)
    }
    policies = files.settings.policies
    if policies.leave_within_s == Policies.leave_within_s:  # the default must not cut a longer stop short
        limits_s = (policies.leave_within_s, *(service.stop_limit_s for service in known.values()))
        policies = replace(policies, leave_within_s=max(limits_s))
    return Config(
        node=node,
        nodes=files.nodes,
        links=files.links,
        services=known,
        policies=policies,
        digest=_digest(files, known),
        protocol=files.settings.protocol,
        fenced=frozenset(device.node for device in devices_of(node, files.settings.fences, known.values())),
    )


def _line_mark(service: Service) -> str:
    return f"{LINE}{zlib.crc32(' '.join(service.nodes).encode()) % 256:02x}"


def _digest(files: ClusterFiles, known: Mapping[str, Service]) -> bytes:
    """Return the digest that all nodes must agree on; it includes protocol, fencing and `lease = no`."""
    digest = shared_digest(files.nodes, files.links, known)
    if files.settings.protocol is not Protocol.NATIVE:
        protocol = f"protocol {files.settings.protocol.value}\n".encode()
        digest = hashlib.blake2b(protocol + digest, digest_size=len(digest)).digest()
    fenced = sorted({device.node for device in files.settings.fences})
    if fenced:
        # Nodes must agree on fencing: a node that can be powered off, but cannot do the same, is not safe
        # from a start of its services here.
        words = f"fenced {' '.join(fenced)}\n".encode()
        digest = hashlib.blake2b(words + digest, digest_size=len(digest)).digest()
    if files.settings.policies.lease is not LeasePolicy.NO:
        return digest
    return hashlib.blake2b(b"lease no\n" + digest, digest_size=len(digest)).digest()


def left_out(files: ClusterFiles, services: Tuple[Service, ...]) -> Tuple[str, ...]:
    """Return one line for each declared service that cannot be managed."""
    lines = []
    for service in services:
        strange = [n for n in service.nodes if n not in files.nodes]
        if strange:
            where = "DEFAULT.nodes"
            if any(line.name == service.name and line.nodes == service.nodes for line in files.service_lines):
                where = "/etc/opensvc/hb/services"
            lines.append(
                f"{service.svcname}: {where}: {', '.join(strange)} not in /etc/opensvc/hb/nodes: "
                "the heartbeat does not care for it"
            )
    for line in files.service_lines:
        if not set(line.nodes) & set(files.nodes):
            what = f"{', '.join(line.nodes)} not in /etc/opensvc/hb/nodes: nobody runs it"
            lines.append(f"{line.name}: /etc/opensvc/hb/services: {what}")
    return tuple(lines)

"""Which text does the file of a new service get? It is laid out as if written by hand."""

from __future__ import annotations

import ipaddress
import itertools
import math
import os
import uuid
from collections import Counter
from typing import Mapping, NamedTuple, Sequence

from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.monitoring import disk_layout
from opensvc_hb.agent.monitoring.disk_layout import bind_source
from opensvc_hb.cli.hbmgr.provisioning.directories import StepFailed
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    NodeFacts,
)
from opensvc_hb.linux.hangs.record import RESTART_TAG
from opensvc_hb.linux.homes import person_in
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.managers.systemd_unit import unit_name
from opensvc_hb.linux.tracking.data_paths import contains, is_below, is_node_folder
from opensvc_hb.parsing.ini import parse
from opensvc_hb.parsing.values import SIMPLE


class ProgramKind(NamedTuple):
    """A kind of application."""

    description: str  # the name of this kind of application, as shown to the user
    family: str  # the family of the application's section in the service's file
    keywords: Mapping[str, str]  # the section's keywords; "{}" is replaced by the application's name


_SEQUENCE_KEYWORDS = {"start": "10", "stop": "10", "check": "10"}
# The kinds of application, keyed by the `hbmgr add` option that selects each.
PROGRAM_KINDS: Mapping[str, ProgramKind] = {
    "unit": ProgramKind("systemd unit", "app", {"unit": "{}"}),
    "script": ProgramKind("start script", "app", {"script": "{}", **_SEQUENCE_KEYWORDS}),
    "container": ProgramKind("container", "container", {"type": "podman", "name": "{}"}),
    "image": ProgramKind("image", "container", {"type": "podman", "image": "{}"}),
    "compose": ProgramKind("compose file", "container", {"type": "compose", "file": "{}"}),
    "vm": ProgramKind("virtual machine", "container", {"type": "kvm", "name": "{}"}),
}
_MONITOR_KEYWORDS = {"monitor": "true", "restart": "2"}
_ACTION_LINE = "monitor_action = switch"  # the default would freeze the node that a service leaves
_MOUNTABLE_NODE_FOLDERS = ("/srv", "/opt", "/mnt", "/media")  # never proposed, but a node boots without them


class ServiceSpec(NamedTuple):
    """A new service as the operator requested it."""

    nodes: Sequence[str]
    environment: str
    kind: str = ""  # the kind of application, a key of `PROGRAM_KINDS`
    program: str = ""  # the application's name or path
    keywords: Mapping[str, str] = {}  # further keywords of the application's section
    disk: str = ""  # the device for the service's data
    fs_type: str = ""
    mount: str = ""
    interfaces: Mapping[str, Mapping[str, str]] = {}  # the interface for each service address on each node
    dialect: str = ""  # the installed agent's file format ("1.5" ... "2.1"); "" for the embedded agent
    extra_dirs: Sequence[str] = ()  # further directories to bind-mount from the disk
    stop_limit_s: float = 0.0  # the stop timeout of the application's units; 0 if unknown
    further_units: Sequence[str] = ()  # these start after `program`, in this order
    volume_group: str = ""  # the group of `disk`, if that is a logical volume


def file_text(spec: ServiceSpec) -> str:
    """Return the service's file."""
    # Agents 1.8 and 2.1 take service_type from the node. Without an id, 2.1 would generate one on each node.
    header_by_dialect = {"1.8": "", "2.1": f"id = {uuid.uuid4()}\n"}
    header = header_by_dialect.get(spec.dialect, f"service_type = {spec.environment}\n")
    stop_timeout_line = ""
    if spec.stop_limit_s and not spec.dialect:  # a unit gets only 90% of stop_timeout, so allow more
        stop_timeout_line = f"\nstop_timeout = {math.ceil(spec.stop_limit_s / 0.9) + 20}"
    monitor_lines = "\n".join(map(" = ".join, _MONITOR_KEYWORDS.items()))
    blocks = [
        f"[DEFAULT]\n{header}nodes = {' '.join(spec.nodes)}\n{_ACTION_LINE}{stop_timeout_line}",
        f"[hb#0]\ntype = {'openha' if spec.dialect in header_by_dialect else 'OpenHA'}",
    ]
    for number, (address, nic_by_node) in enumerate(spec.interfaces.items(), 1):
        blocks.append(f"[ip#{number}]\nipname = {address}\n{_interface_lines(nic_by_node)}\n{monitor_lines}")
    if spec.volume_group and spec.dialect in header_by_dialect:
        blocks.append(f"[disk#1]\ntype = vg\nname = {spec.volume_group}")
    elif spec.volume_group:
        blocks.append(f"[vg#1]\nvgname = {spec.volume_group}")
    if spec.disk:
        mount_lines = f"type = {spec.fs_type}\ndev = {quoted(spec.disk)}\nmnt = {quoted(spec.mount)}"
        # No `restart`: a failed file system cannot be mounted again under its application.
        blocks.append(f"[fs#1]\n{mount_lines}\nmonitor = true")
    for number, folder in enumerate(spec.extra_dirs, 2):
        blocks.append(_bind_section(number, spec.mount, folder))
    if spec.kind:
        for number, name in enumerate((spec.program, *spec.further_units), 1):
            blocks.append(_application_section(spec, number, name))
    return "\n\n".join(blocks) + "\n"


def _application_section(spec: ServiceSpec, number: int, name: str) -> str:
    kind = PROGRAM_KINDS[spec.kind]
    keywords = {key: text.format(quoted(name)) for key, text in kind.keywords.items()}
    if spec.dialect and spec.kind == "unit":  # installed agents run a unit through a script link
        later_count = len(spec.further_units) + 1 - number
        sequence = {"start": str(9 + number), "stop": str(10 + later_count)}
        keywords = {"script": unit_name(name), **_SEQUENCE_KEYWORDS, **sequence}
    elif spec.dialect == "1.8" and spec.kind == "image":
        keywords = {"type": "docker", "run_image": name}
    keywords = {**keywords, **spec.keywords, **_MONITOR_KEYWORDS}
    if spec.kind != "vm":  # the kernel of the node does not see the sockets of a guest
        keywords["tags"] = RESTART_TAG
    if "container_name" in keywords:  # docker only; agent 2.1 calls this keyword `name`
        del keywords["container_name" if spec.dialect == "2.1" else "name"]
    return "\n".join([f"[{kind.family}#{number}]", *map(" = ".join, keywords.items())])


def disk_directory(service: str, taken: Sequence[str]) -> str:
    """Return a directory of root for a disk that holds several; it lies in none of those in `taken`."""
    for parent in disk_layout.DISK_PARENTS:
        folder = f"{parent}/{service}{disk_layout.DISK_SUFFIX}"
        is_free = not is_below(folder, taken) and not contains(folder, taken) and not names_in(folder)
        if is_free and disk_layout.is_disk_directory(folder):
            return folder
    raise StepFailed(f"{folder} is in use, or not only root's: the disk needs this directory for itself")


def _bind_section(number: int, mount: str, folder: str) -> str:
    source = quoted(bind_source(mount, folder))
    return f"[fs#{number}]\ntype = bind\ndev = {source}\nmnt = {quoted(folder)}\nmonitor = true"


def with_directories(text: str, mount: str, folders: Sequence[str]) -> str:
    """Return a service's file with a section for each further directory that it lacks."""
    for folder in folders:
        file = parse(text, "", KEYS)
        sources = [file.own(section, "dev") for section in file.sections]
        if quoted(bind_source(mount, folder)) not in (source.value for source in sources if source):
            number = next(number for number in itertools.count(2) if f"fs#{number}" not in file.sections)
            text = f"{text.rstrip()}\n\n{_bind_section(number, mount, folder)}\n"
    return text


def quoted(value: str) -> str:
    """Return a value as the file needs it: a blank, a `#` or a `;` mean something else outside quotes."""
    return value if SIMPLE.match(value) else f"'{value}'" if '"' in value else f'"{value}"'


def parse_mount(path_text: str) -> str:
    """Return the absolute path of a directory that a disk may replace; raises ValueError."""
    path = os.path.abspath(os.path.expanduser(path_text))  # noqa: PTH100, PTH111 - text
    person = person_in(os.path.realpath(path))
    if person is not None and path not in ("/", "/home"):
        cause = f"{path} has the home of {person}, who could not log in on the other nodes"
        raise ValueError(f"{cause}: name the directories in it that have the application's data")
    if not path_text or (is_node_folder(path) and path not in _MOUNTABLE_NODE_FOLDERS):
        raise ValueError(f"{path} belongs to the node: name a directory of the application")
    return path


def parse_mounts(texts: Sequence[str]) -> list[str]:
    """Return the paths of directories that can move side by side; raises ValueError."""
    paths = list(dict.fromkeys(map(parse_mount, texts)))
    for path in paths:
        if not path.isprintable():
            raise ValueError(f"{path!r} is no name: it has more than one line")
        if contains(path, paths):
            raise ValueError(f"{path} contains another of the directories: name only {path}")
    return paths


def _interface_lines(nic_by_node: Mapping[str, str]) -> str:
    """Return the interface that most nodes have, and a line for each node with another one."""
    common_nic = Counter(nic_by_node.values()).most_common(1)[0][0]
    scoped_lines = [f"ipdev@{node} = {name}" for node, name in nic_by_node.items() if name != common_nic]
    return "\n".join([f"ipdev = {common_nic}", *scoped_lines])


def interfaces_of(ip_text: str, node_facts: Mapping[str, NodeFacts]) -> tuple[str, dict[str, str]]:
    """Return an address without its prefix length, and the interface of each node in its network."""
    # `node_facts` has each node's `addresses`. Raises ValueError if the text is not a host address, is a
    # node's own address, or is outside some node's networks.
    try:
        ip_with_prefix = ipaddress.ip_interface(ip_text)
    except ValueError:
        raise ValueError(f"'{ip_text}' is no address: write one such as 192.0.2.10") from None
    address = ip_with_prefix.ip
    interfaces: dict[str, str] = {}
    for node, facts in node_facts.items():
        networks: list[str] = []
        for interface, own_address, prefix_len, *_ in facts.addresses:
            network = ipaddress.ip_network(f"{own_address}/{prefix_len}", strict=False)
            networks.append(f"{network} on {interface}")
            if address == ipaddress.ip_address(own_address):
                raise ValueError(f"{address} is {node}'s own: the service needs a free one of {network}")
            if address in network and node not in interfaces:
                if "/" in ip_text and ip_with_prefix.network != network:
                    raise ValueError(f"{ip_text}: the network of {node} is {network}: write {address}")
                if network.num_addresses > 2 and address in (network[0], network[-1]):
                    raise ValueError(f"{address} stands for all of {network}: choose a free one in it")
                interfaces[node] = interface
        if node not in interfaces:
            raise ValueError(f"{address} is in no network of {node} (have {', '.join(networks) or 'none'})")
    return str(address), interfaces


def shared_networks(node_facts: Mapping[str, NodeFacts]) -> str:
    """Return the networks that all nodes share, as text for a prompt."""
    nets = [
        {str(ipaddress.ip_interface(f"{ip}/{length}").network): ip for _, ip, length, *_ in node.addresses}
        for node in node_facts.values()
    ]
    # Skip a network in which nodes have the same address: it is a local bridge, such as docker's.
    shared_nets = [net for net in nets[0] if len({other.get(net) for other in nets} - {None}) == len(nets)]
    return " or ".join(shared_nets) or "no network: the nodes have none in common"

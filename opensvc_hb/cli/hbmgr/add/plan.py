"""Which text does the file of a new service get? It is laid out as if written by hand."""

from __future__ import annotations

import ipaddress
import math
import os
import uuid
from collections import Counter
from typing import Any, Dict, List, Mapping, NamedTuple, Sequence, Tuple

from opensvc_hb.cli.hbmgr.add.directories import OURS
from opensvc_hb.linux.systemd_unit import unit_name
from opensvc_hb.linux.written_places import is_of_the_node
from opensvc_hb.values import SIMPLE


class Program(NamedTuple):
    """A kind of application."""

    what: str  # the kind's name, for people
    section: str  # the application's section in the service's file
    keywords: Mapping[str, str]  # the section's keywords; "{}" stands for the application


_SEQUENCE = {"start": "10", "stop": "10", "check": "10"}
# By the option that names the application.
PROGRAMS: Mapping[str, Program] = {
    "unit": Program("systemd unit", "app#1", {"unit": "{}"}),
    "script": Program("start script", "app#1", {"script": "{}", **_SEQUENCE}),
    "container": Program("container", "container#1", {"type": "podman", "name": "{}"}),
    "image": Program("image", "container#1", {"type": "podman", "image": "{}"}),
    "compose": Program("compose file", "container#1", {"type": "compose", "file": "{}"}),
    "vm": Program("virtual machine", "container#1", {"type": "kvm", "name": "{}"}),
}
_WATCHED = {"monitor": "true", "restart": "2"}
_OF_THE_SYSTEM = ("", "boot", "dev", "etc", "home", "proc", "root", "run", "sys", "tmp", "usr", "var")


class Wanted(NamedTuple):
    """A new service as the operator requested it."""

    nodes: Sequence[str]
    environment: str
    kind: str = ""  # one of `PROGRAMS`
    program: str = ""  # the application's name or path
    known: Mapping[str, str] = {}  # further keywords of the application's section
    disk: str = ""  # the device for the service's data
    fs_type: str = ""
    mount: str = ""
    interfaces: Mapping[str, Mapping[str, str]] = {}  # by address, then by node
    dialect: str = ""  # the installed agent's, as `installed.dialect` returns it; "" for the embedded agent
    further: Sequence[str] = ()  # directories that are mounted from the disk, too
    stops_within_s: float = 0.0  # the stop timeout of the application's unit; 0 if unknown


def file_text(wanted: Wanted) -> str:
    """Return the service's file."""
    # Later agents take the node's environment. Without an id, agent 2.1 would add another one on each node.
    heads = {"1.8": "", "2.1": f"id = {uuid.uuid4()}\n"}
    head = heads.get(wanted.dialect, f"service_type = {wanted.environment}\n")
    limit = ""
    if wanted.stops_within_s and not wanted.dialect:  # a program gets nine tenths of the service's limit
        limit = f"\nstop_timeout = {math.ceil(wanted.stops_within_s / 0.9) + 20}"
    watched = "\n".join(map(" = ".join, _WATCHED.items()))
    parts = [
        f"[DEFAULT]\n{head}nodes = {' '.join(wanted.nodes)}{limit}",
        f"[hb#0]\ntype = {'openha' if wanted.dialect in heads else 'OpenHA'}",
    ]
    for number, (address, by_node) in enumerate(wanted.interfaces.items(), 1):
        parts.append(f"[ip#{number}]\nipname = {address}\n{_interface_lines(by_node)}\n{watched}")
    if wanted.disk:
        parts.append(
            f"[fs#1]\ntype = {wanted.fs_type}\ndev = {written(wanted.disk)}\nmnt = {written(wanted.mount)}"
        )
    for number, folder in enumerate(wanted.further, 2):
        source = written(f"{wanted.mount}/{OURS}{folder}")
        parts.append(f"[fs#{number}]\ntype = bind\ndev = {source}\nmnt = {written(folder)}")
    if wanted.kind:
        program = PROGRAMS[wanted.kind]
        named = {key: text.format(written(wanted.program)) for key, text in program.keywords.items()}
        if wanted.dialect and wanted.kind == "unit":  # a link in SVC.d
            named = {"script": unit_name(wanted.program), **_SEQUENCE}
        elif wanted.dialect == "1.8" and wanted.kind == "image":
            named = {"type": "docker", "run_image": wanted.program}
        keywords = {**named, **wanted.known, **_WATCHED}
        if "container_name" in keywords:  # of docker; agent 2.1 has it in `name`
            del keywords["container_name" if wanted.dialect == "2.1" else "name"]
        lines = map(" = ".join, keywords.items())
        parts.append("\n".join([f"[{program.section}]", *lines]))
    return "\n\n".join(parts) + "\n"


def written(value: str) -> str:
    """Return a value as the file needs it: a blank, a `#` or a `;` mean something else outside quotes."""
    return value if SIMPLE.match(value) else f"'{value}'" if '"' in value else f'"{value}"'


def mount_point(typed: str) -> str:
    """Return the absolute path of a directory that a disk may replace; raises ValueError."""
    path = os.path.abspath(os.path.expanduser(typed))  # noqa: PTH100, PTH111 - text
    if not typed or (is_of_the_node(path) and path.split("/")[1] in _OF_THE_SYSTEM):
        raise ValueError(f"{path} belongs to the node: name a directory of the application")
    return path


def _interface_lines(by_node: Mapping[str, str]) -> str:
    """Return the interface that most nodes have, and a line for each node with another one."""
    usual = Counter(by_node.values()).most_common(1)[0][0]
    others = [f"ipdev@{node} = {name}" for node, name in by_node.items() if name != usual]
    return "\n".join([f"ipdev = {usual}", *others])


def interfaces_of(typed: str, looked: Mapping[str, Mapping[str, Any]]) -> Tuple[str, Dict[str, str]]:
    """Return an address without its prefix length, and the interface of each node in its network."""
    # `node_facts`: each node's `addresses`, as interface, address and prefix length. Raises ValueError if the
    # text is no host address, or is a node's own address, or a node is not in its network.
    try:
        with_length = ipaddress.ip_interface(typed)
    except ValueError:
        raise ValueError(f"'{typed}' is no address: write one such as 192.0.2.10") from None
    address = with_length.ip
    found: Dict[str, str] = {}
    for node, seen in looked.items():
        networks: List[str] = []
        for interface, own, length, *_ in seen["addresses"]:
            network = ipaddress.ip_network(f"{own}/{length}", strict=False)
            networks.append(f"{network} on {interface}")
            if address == ipaddress.ip_address(own):
                raise ValueError(f"{address} is {node}'s own: the service needs a free one of {network}")
            if address in network and node not in found:
                if "/" in typed and with_length.network != network:
                    raise ValueError(f"{typed}: the network of {node} is {network}: write {address}")
                if network.num_addresses > 2 and address in (network[0], network[-1]):
                    raise ValueError(f"{address} stands for all of {network}: choose a free one in it")
                found[node] = interface
        if node not in found:
            raise ValueError(f"{address} is in no network of {node} (have {', '.join(networks) or 'none'})")
    return str(address), found


def networks_of(looked: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the networks that all nodes share, as text for a prompt."""
    found = [
        {
            str(ipaddress.ip_network(f"{own}/{length}", strict=False)): own
            for _, own, length, *_ in seen["addresses"]
        }
        for seen in looked.values()
    ]
    # If all nodes have the same address, such as docker's bridge, each has a network of its own.
    shared = [each for each in found[0] if len({other.get(each) for other in found} - {None}) == len(found)]
    return " or ".join(shared) or "no network: the nodes have none in common"

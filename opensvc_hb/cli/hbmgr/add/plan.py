"""Which text does the file of a new service get? It is laid out as if written by hand."""

from __future__ import annotations

import ipaddress
import shlex
import uuid
from collections import Counter
from typing import Any, Dict, List, Mapping, NamedTuple, Sequence

from opensvc_hb.linux.systemd_unit import unit_name


class Program(NamedTuple):
    """A kind of application."""

    what: str  # it is, for people
    section: str  # where it stands in the file
    keywords: Mapping[str, str]  # how it stands there
    start: str = ""  # how a person starts it without the cluster


_SEQUENCE = {"start": "10", "stop": "10", "check": "10"}
# By the option that names the application.
PROGRAMS: Mapping[str, Program] = {
    "unit": Program("systemd unit", "app#1", {"unit": "{}"}, "systemctl start {}"),
    "script": Program("start script", "app#1", {"script": "{}", **_SEQUENCE}, "{} start"),
    "container": Program("container", "container#1", {"type": "podman", "name": "{}"}, "podman start {}"),
    "image": Program("image", "container#1", {"type": "podman", "image": "{}"}),
    "compose": Program(
        "compose file", "container#1", {"type": "compose", "file": "{}"}, "docker compose --file {} start"
    ),
    "vm": Program("virtual machine", "container#1", {"type": "kvm", "name": "{}"}, "virsh start {}"),
}
_WATCHED = {"monitor": "true", "restart": "2"}


class Wanted(NamedTuple):
    """A new service as the operator requested it."""

    nodes: Sequence[str]
    environment: str
    kind: str = ""  # one of `PROGRAMS`
    program: str = ""  # its value
    known: Mapping[str, str] = {}  # what else its section says, by keyword
    disk: str = ""  # of its data
    fs_type: str = ""
    mount: str = ""
    interfaces: Mapping[str, Mapping[str, str]] = {}  # of each of its addresses, by node
    dialect: str = ""  # of the installed agent, as `installed.dialect` returns it; "" for the embedded one


def file_text(wanted: Wanted) -> str:
    """Return the service's file."""
    # Later agents take the node's environment. Without an id, agent 2.1 would add another one on each node.
    heads = {"1.8": "", "2.1": f"id = {uuid.uuid4()}\n"}
    head = heads.get(wanted.dialect, f"service_type = {wanted.environment}\n")
    parts = [
        f"[DEFAULT]\n{head}nodes = {' '.join(wanted.nodes)}",
        f"[hb#0]\ntype = {'openha' if wanted.dialect in heads else 'OpenHA'}",
    ]
    for number, (address, by_node) in enumerate(wanted.interfaces.items(), 1):
        parts.append(f"[ip#{number}]\nipname = {address}\n{_interface_lines(by_node)}")
    if wanted.disk:
        parts.append(f"[fs#1]\ntype = {wanted.fs_type}\ndev = {wanted.disk}\nmnt = {wanted.mount}")
    if wanted.kind:
        program = PROGRAMS[wanted.kind]
        named = {key: text.format(wanted.program) for key, text in program.keywords.items()}
        if wanted.dialect and wanted.kind == "unit":  # a link in SVC.d
            named = {"script": unit_name(wanted.program), **_SEQUENCE}
        elif wanted.dialect == "1.8" and wanted.kind == "image":
            named = {"type": "docker", "run_image": wanted.program}
        lines = map(" = ".join, {**named, **wanted.known, **_WATCHED}.items())
        parts.append("\n".join([f"[{program.section}]", *lines]))
    return "\n\n".join(parts) + "\n"


def keywords_of(command: Sequence[str], image: str) -> Dict[str, str]:
    """Return the keywords that recreate an existing podman container: image, options and command."""
    # `command`: the command line that made it. Raises ValueError: the image is not found there.
    words = list(command)
    for option in ("--name", "--restart"):
        if option in words:
            del words[words.index(option) : words.index(option) + 2]
    words = [word for word in words if not word.startswith(("--name=", "--restart=", "--replace"))]
    places = [at for at, word in enumerate(words) if f"/{_tagged(image)}".endswith(f"/{_tagged(word)}")]
    first = next((at for at, word in enumerate(words) if word in ("run", "create")), len(words)) + 1
    if len(places) != 1 or places[0] < first:
        raise ValueError(
            f"which options has it? Write them yourself: --image {image} --kw container#1.run_args=..."
        )
    found = {"run_args": words[first : places[0]], "command": words[places[0] + 1 :]}
    return {"image": image, **{key: shlex.join(each) for key, each in found.items() if each}}


def _tagged(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def _interface_lines(by_node: Mapping[str, str]) -> str:
    """Return the interface that most nodes have, and a line for each node with another one."""
    usual = Counter(by_node.values()).most_common(1)[0][0]
    others = [f"ipdev@{node} = {name}" for node, name in by_node.items() if name != usual]
    return "\n".join([f"ipdev = {usual}", *others])


def interfaces_of(address: str, looked: Mapping[str, Mapping[str, Any]]) -> Dict[str, str]:
    """Return the interface of each node that is in the network of an address."""
    # `looked`: what each node sees: its `addresses`, as interface, address and prefix length. Raises
    # ValueError: it is no address, or a node's own, or a node is not in its network.
    wanted = ipaddress.ip_address(address)
    found: Dict[str, str] = {}
    for node, seen in looked.items():
        networks: List[str] = []
        for interface, own, length, *_ in seen["addresses"]:
            network = ipaddress.ip_network(f"{own}/{length}", strict=False)
            networks.append(f"{network} on {interface}")
            if wanted == ipaddress.ip_address(own):
                raise ValueError(f"{address} is {node}'s own: the service needs a free one of {network}")
            if wanted in network:
                found.setdefault(node, interface)
        if node not in found:
            raise ValueError(f"{address} is in no network of {node} (have {', '.join(networks) or 'none'})")
    return found


def networks_of(looked: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the networks that all nodes share, as text for a prompt."""
    found = [
        {
            str(ipaddress.ip_network(f"{own}/{length}", strict=False)): own
            for _, own, length, *_ in seen["addresses"]
        }
        for seen in looked.values()
    ]
    # where all have one address, such as docker's bridge, each has a network of its own
    shared = [each for each in found[0] if len({other.get(each) for other in found} - {None}) == len(found)]
    return " or ".join(shared) or "no network: the nodes have none in common"

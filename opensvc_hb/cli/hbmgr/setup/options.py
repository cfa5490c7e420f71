"""What is the cluster to have? From the options, and from questions where somebody can answer them.

Without a terminal, or where an option says what guards the cluster, nothing is asked.
"""

from __future__ import annotations

import argparse
import re
import sys
from codecs import BOM_UTF8
from pathlib import Path
from typing import Any, Mapping, Optional, Sequence

from opensvc_hb.cli.hbmgr.provisioning import cluster_plan, questions
from opensvc_hb.cli.hbmgr.provisioning.cluster_plan import SECRET_MODE, BmcConfig, Etcd, File, SharedNet
from opensvc_hb.cli.hbmgr.provisioning.joining import NETWORK_TYPES, parse_rows
from opensvc_hb.errors import ConfigurationError, WrongInvocation
from opensvc_hb.parsing.text_file import MAX_BYTES

GUARD_OPTIONS = ("disk", "etcd", "card", "networks_alone")
_NO_GUARD_ERROR = (
    "setup: choose how to tell a dead node from an unreachable one: --disk DEVICE, --etcd URL, "
    "--card NODE=ADDRESS; or --networks-alone: then both run the services when all networks are cut"
)


def can_prompt(options: argparse.Namespace) -> bool:
    """Tell whether to ask questions: there is a terminal, and the options leave something open."""
    has_guard_option = any(getattr(options, name) for name in GUARD_OPTIONS)
    return not has_guard_option and options.format != "json" and sys.stdin.isatty()


def cluster_spec(
    options: argparse.Namespace, local_facts: Mapping[str, Any], peer_facts: Mapping[str, Any]
) -> tuple[cluster_plan.WantedCluster, list[File]]:
    """Return the cluster that the options describe, and its files with passwords and certificates."""
    is_interactive = can_prompt(options)
    if not is_interactive and not any(getattr(options, name) for name in GUARD_OPTIONS):
        raise WrongInvocation(_NO_GUARD_ERROR)
    if options.networks_alone and (options.disk or options.etcd or options.card):
        raise WrongInvocation("setup: --networks-alone goes with none of --disk, --etcd and --card")
    networks = _choose_networks(options, local_facts, peer_facts, is_interactive)
    nodes = local_facts["node"], peer_facts["node"]
    timeout_s = cluster_plan.TIMEOUT_S if options.timeout is None else options.timeout
    cluster = cluster_plan.WantedCluster(*nodes, networks, local_facts["folder"], timeout_s=timeout_s)
    extra_files: dict[str, File] = {}
    if not is_interactive:
        etcd = _etcd(options, local_facts, extra_files) if options.etcd else None
        bmcs = _bmc_config(options, set(nodes), extra_files) if options.card else None
        return cluster._replace(disk=options.disk or "", etcd=etcd, bmcs=bmcs), list(extra_files.values())
    disks = cluster_plan.shared_disks(_parse_disks(local_facts), _parse_disks(peer_facts))
    guard_choice = questions.choose_guard(bool(disks))
    if guard_choice == questions.GUARD_DISK:
        cluster = cluster._replace(disk=questions.choose_disk(disks))
    elif guard_choice == questions.GUARD_ETCD:
        options.etcd = questions.prompt("Its URL, such as https://vote.example.com:2379", "", questions.word)
        cluster = cluster._replace(etcd=_etcd(options, local_facts, extra_files))
    elif guard_choice == questions.GUARD_BMCS:
        for node in nodes:
            address = questions.prompt(f"Address of the card of {node}", "", questions.word)
            options.card.append(f"{node}={address}")
        options.card_user = questions.prompt("User of the cards", "", questions.word)
        bmc_password = questions.prompt_secret("Password")
        extra_files[_BMC_PASSWORD_FILE] = File(_BMC_PASSWORD_FILE, f"{bmc_password}\n", SECRET_MODE)
        cluster = cluster._replace(bmcs=_bmc_config(options, set(nodes), extra_files))
    return cluster, list(extra_files.values())


def conflict(options: argparse.Namespace, local_facts: Mapping[str, Any], files: Mapping[str, str]) -> str:
    """Return the option that an existing cluster's files contradict; "" for none."""
    own_addresses = {entry.address for entry in parse_addresses(local_facts)}
    slot_devices = set()
    interfaces = set()
    timeouts = set()
    for _node, link_type, device, address, *_port, timeout in parse_rows(files["monitor"]):
        timeouts.add(timeout)
        if link_type not in NETWORK_TYPES:
            slot_devices.add(device)
        elif link_type == "net" or address in own_addresses:
            interfaces.add(device)
    wanted_interfaces = set(re.split(r"[,\s]+", options.networks or ""))
    conflict_by_flag = {
        "--disk": options.disk and options.disk not in slot_devices,
        "--etcd": options.etcd and options.etcd not in slot_devices,
        "--networks-alone": options.networks_alone and (slot_devices or _has_fences(files)),
        "--networks": options.networks and interfaces and wanted_interfaces != interfaces,
        "--timeout": options.timeout not in (None, cluster_plan.TIMEOUT_S)
        and f"{options.timeout:g}" not in timeouts,
        "--card": options.card and not _has_fences(files),
        "--watchdog": options.watchdog and not _has_setting(files, r"watchdog\s*=\s*\S"),
    }
    return next((option for option, differs in conflict_by_flag.items() if differs), "")


def _has_fences(files: Mapping[str, str]) -> bool:
    return _has_setting(files, r"\[fence#")


def _has_setting(files: Mapping[str, str], line_pattern: str) -> bool:
    conf_texts = (conf_text for name, conf_text in files.items() if name.endswith(".conf"))
    return any(re.search(rf"(?mi)^\s*{line_pattern}", conf_text) for conf_text in conf_texts)


def fence_names(node: str) -> tuple[str, str]:
    """Return the names of the files with the password and the fence section of a node that joins."""
    return f"card-{node}.password", f"conf.d/fence-{node}.conf"


def fence_files(options: argparse.Namespace, new: Mapping[str, Any], model: Mapping[str, Any]) -> list[File]:
    """Return the files by which a cluster that powers its nodes off can do so with a new node."""
    node = new["node"]
    names = fence_names(node)
    password_file, section_file = names
    if section_file in new["files"] or not _has_fences(model["files"]):
        return [File(name, new["files"][name], new["modes"][name]) for name in names if name in new["files"]]
    if not options.card:
        raise WrongInvocation(
            f"setup: this cluster powers a silent node off: give --card {node}=ADDRESS --card-user USER "
            f"--card-password-file FILE, or write [fence#{node}] into "
            f"{new['folder']}/{section_file} on {node}"
        )
    extra_files: dict[str, File] = {}
    bmc_config = _bmc_config(options, {node}, extra_files)
    text = cluster_plan.fence_sections(bmc_config._replace(password_file=password_file), model["folder"])
    password = extra_files[bmc_config.password_file]._replace(name=password_file)
    return [password, File(section_file, text.lstrip())]


_BMC_PASSWORD_FILE = "card.password"  # noqa: S105 - a file
# The names that docs/witness.md uses.
_CA_FILE = "vote.pem"
_ETCD_USER = "opensvc"
_ETCD_PASSWORD_FILE = "opensvc.password"  # noqa: S105 - a file


def _parse_disks(facts: Mapping[str, Any]) -> list[cluster_plan.DiskInfo]:
    return [cluster_plan.DiskInfo(tuple(paths), size, content) for paths, size, content in facts["disks"]]


def parse_addresses(facts: Mapping[str, Any]) -> list[cluster_plan.Address]:
    return [cluster_plan.Address(*fields) for fields in facts["addresses"]]


def _choose_networks(
    options: argparse.Namespace, own_facts: Mapping[str, Any], remote: Mapping[str, Any], is_interactive: bool
) -> Sequence[SharedNet]:
    node = own_facts["node"]
    peer = remote["node"]
    addresses = (parse_addresses(own_facts), parse_addresses(remote))
    networks = cluster_plan.shared_nets(*addresses)
    if not networks:
        raise WrongInvocation(f"setup: {node} and {peer} have no network in common: see ip address on both")

    def parse_choice(interface_text: str) -> list[SharedNet]:
        interface_names = [name for name in re.split(r"[,\s]+", interface_text) if name]
        by_interface = {network.here.interface: network for network in networks}
        unknown_interfaces = [name for name in interface_names if name not in by_interface]
        if unknown_interfaces or not interface_names:
            problem = f"{', '.join(unknown_interfaces)}: {node} shares no network there with {peer}"
            choices = ", ".join(by_interface)
            raise ValueError(f"{problem if unknown_interfaces else 'none named'} (have {choices})")
        return [by_interface[name] for name in dict.fromkeys(interface_names)]

    if options.networks is None:
        return questions.choose_nets(node, peer, networks, parse_choice) if is_interactive else networks
    try:
        return parse_choice(options.networks)
    except ValueError as error:
        raise WrongInvocation(f"setup --networks: {error}") from None


def _etcd(options: argparse.Namespace, local_facts: Mapping[str, Any], extra_files: dict[str, File]) -> Etcd:
    """Return the etcd settings; without options, use the CA and password files of docs/witness.md."""
    has_file = local_facts["files"].__contains__
    ca_file = _add_file(options.etcd_ca, extra_files) or (_CA_FILE if has_file(_CA_FILE) else "")
    password_file = _add_file(options.etcd_password_file, extra_files, SECRET_MODE)
    password_file = password_file or (_ETCD_PASSWORD_FILE if has_file(_ETCD_PASSWORD_FILE) else "")
    for name in filter(None, (ca_file, password_file)):
        file_mode = SECRET_MODE if name == password_file else 0o644
        extra_files.setdefault(name, File(name, local_facts["files"].get(name, ""), file_mode))
    user = options.etcd_user or (_ETCD_USER if password_file else "")
    return Etcd(options.etcd, options.etcd_prefix, ca_file, user, password_file)


def _bmc_config(options: argparse.Namespace, nodes: set[str], extra_files: dict[str, File]) -> BmcConfig:
    addresses = dict(card_arg.partition("=")[::2] for card_arg in options.card)
    if set(addresses) != nodes or not all(addresses.values()):
        usage_hint = " ".join(f"--card {node}=ADDRESS" for node in sorted(nodes))
        raise WrongInvocation(f"setup: each node has a card of its own: {usage_hint}")
    password_file = _add_file(options.card_password_file, extra_files, SECRET_MODE)
    if not options.card_user or not (password_file or _BMC_PASSWORD_FILE in extra_files):
        raise WrongInvocation("setup: the cards want --card-user USER and --card-password-file FILE")
    return BmcConfig(addresses, options.card_user, password_file or _BMC_PASSWORD_FILE)


def _add_file(path: Optional[Path], extra_files: dict[str, File], mode: int = 0o644) -> str:
    """Add a file to those copied into both nodes' heartbeat directory; return its name, "" for None."""
    if path is None:
        return ""
    try:
        with path.open("rb") as file:
            file_bytes = file.read(MAX_BYTES + 1)
    except OSError as error:
        raise ConfigurationError(str(path), 0, "", f"cannot be read: {error.strerror}") from error
    if not file_bytes or len(file_bytes) > MAX_BYTES:
        raise ConfigurationError(str(path), 0, "", "is empty, or too long for what it is to hold")
    file_bytes = file_bytes.removeprefix(BOM_UTF8).replace(b"\r\n", b"\n")  # undo Notepad's BOM and CRLF
    extra_files[path.name] = File(path.name, file_bytes.decode("latin-1"), mode)
    return path.name

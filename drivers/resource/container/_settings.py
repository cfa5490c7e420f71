"""Which settings does a service's own docker daemon get?

A second daemon cannot start with the paths, sockets and bridges of the node's /etc/docker/daemon.json. The
settings that suit any daemon, such as registries, logs and storage, are copied into a private file, unless
`docker_daemon_args` names another `--config-file`. An option replaces the file's setting, because docker
refuses to get both. Pure.
Source: dockerd(8), "Daemon configuration file".
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any, Dict, List, Mapping, Sequence, Tuple

from ._network import BLOCK_BITS, BRIDGE_BITS, Names, blocks, first_address

NODE_FILE = "/etc/docker/daemon.json"
GRACE_KEY = "default-stop-timeout"
_WORDS = """
    allow-nondistributable-artifacts apparmor-profile authorization-plugins builder cdi-spec-dirs
    cgroup-parent cpu-rt-period cpu-rt-runtime debug default-cgroupns-mode default-ipc-mode
    default-network-opts default-runtime default-shm-size default-stop-timeout default-ulimits dns dns-opts
    dns-search exec-opts experimental features init init-path insecure-registries log-driver log-format
    log-level log-opts max-concurrent-downloads max-concurrent-uploads max-download-attempts mtu
    no-new-privileges node-generic-resources oom-score-adjust proxies raw-logs registry-mirrors runtimes
    seccomp-profile selinux-enabled shutdown-timeout storage-driver storage-opts userland-proxy
    userland-proxy-path userns-remap
"""
_FOR_ANY_DAEMON = frozenset(_WORDS.split())
_OF_THE_SERVICE = ("containerd", "data-root", "exec-root", "graph", "hosts", "pidfile")
# Options whose key in daemon.json is not simply the option's name, with or without a final s.
_KEYS = {
    "add-runtime": "runtimes",
    "http-proxy": "proxies",
    "https-proxy": "proxies",
    "insecure-registry": "insecure-registries",
    "no-proxy": "proxies",
    "D": "debug",
    "l": "log-level",
    "s": "storage-driver",
}


@dataclass(frozen=True)
class Settings:
    """The settings of a daemon, except its paths."""

    arguments: Tuple[str, ...]
    file: Mapping[str, Any]
    bridge: str  # created unless it exists; "" for none
    address: str = ""  # the bridge's address with its mask; "" to pick a free one
    remark: str = ""  # a problem that does not prevent the start; "" for none

    @property
    def uses_packet_filter(self) -> bool:
        off = {"--iptables=false", "--iptables=0"}.intersection(self.arguments)
        return not off and self.file.get("iptables") is not False


def settings_of(arguments: Sequence[str], names: Names, node_file: str) -> Settings:
    """Merge `docker_daemon_args` and the node's daemon.json into settings; raises ValueError."""
    remark = ""
    own_file, rest = option(arguments, "--config-file")
    if own_file:
        file = _read(own_file)
        for key in _OF_THE_SERVICE:
            if key in file:
                raise ValueError(f"{own_file}: {key} is set by the service: take it out")
    else:
        try:
            file = _read(node_file) if Path(node_file).exists() else {}
        except ValueError as error:
            file, remark = {}, f"{error}: its settings do not reach the service's docker daemon"
        file = {key: value for key, value in file.items() if key in _FOR_ANY_DAEMON}
    said = {_KEYS.get(name, name) for name in _option_names(rest)}
    file = {key: value for key, value in file.items() if key not in said and key.rstrip("s") not in said}
    bridge, rest = option(rest, "--bridge", "-b")
    address, rest = option(rest, "--bip")
    bridge, address = bridge or str(file.get("bridge", "")), address or str(file.pop("bip", ""))
    file["bridge"] = bridge or names.bridge
    fixed = option(rest, "--fixed-cidr")[0] or str(file.get("fixed-cidr", ""))
    if fixed and not address:
        address = str(first_address(IPv4Network(fixed, strict=False)))
    if "default-address-pool" not in said and "default-address-pools" not in file:
        file["default-address-pools"] = [
            {"base": str(next(blocks(names.digest))), "size": BRIDGE_BITS},
            {"base": "192.168.0.0/16", "size": BLOCK_BITS},
        ]
    made_by_docker = bridge in ("none", "docker0")
    return Settings(tuple(rest), file, "" if made_by_docker else str(file["bridge"]), address, remark)


def stop_grace_s(file: str) -> int:
    """Return the default stop timeout of containers from a daemon's configuration file."""
    try:
        return int(_read(file).get(GRACE_KEY, 10))
    except (TypeError, ValueError):
        return 10


def _read(path: str) -> Dict[str, Any]:
    try:
        text = Path(path).read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise ValueError(f"{path}: {getattr(error, 'strerror', None) or 'not text in UTF-8'}") from None
    try:
        found = json.loads(text or "{}")
    except ValueError as error:
        raise ValueError(f"{path}: not JSON: {error}") from None
    if not isinstance(found, dict):
        raise ValueError(f"{path}: not a JSON object")  # noqa: TRY004  # the file's fault, not the caller's
    return found


def option(arguments: Sequence[str], *names: str) -> Tuple[str, List[str]]:
    """Take an option out of a command line; return its last value and the rest."""
    value = ""
    rest = []
    words = iter(arguments)
    for word in words:
        name, equals, behind = word.partition("=")
        if name in names:
            value = behind if equals else next(words, "")
        elif "-b" in names and word.startswith("-b"):
            value = word[2:]  # -bNAME
        else:
            rest.append(word)
    return value, rest


def _option_names(arguments: Sequence[str]) -> List[str]:
    return [
        word[2:].partition("=")[0] if word.startswith("--") else word[1:2]
        for word in arguments
        if word.startswith("-")
    ]

"""Builds the settings of a service's own docker daemon.

A second daemon cannot start with the paths, sockets and bridges of the node's /etc/docker/daemon.json. The
settings that suit any daemon, such as registries, logs and storage, are copied into a private file, unless
`docker_daemon_args` names another `--config-file`. An option replaces the file's setting, because docker
refuses to get both. The image store is that of the data, whatever the node's docker would choose.
Source: dockerd(8), "Daemon configuration file".
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

from ._network import BLOCK_PREFIX, BRIDGE_PREFIX, NetworkNames, address_blocks, first_address

SYSTEM_DAEMON_JSON = "/etc/docker/daemon.json"
NODE_BRIDGE = "docker0"
STOP_TIMEOUT_KEY = "default-stop-timeout"
CONTAINERD_FEATURE = "containerd-snapshotter"  # selects containerd's image store, the default of Docker 29
_INHERITED_KEY_NAMES = """
    allow-nondistributable-artifacts apparmor-profile authorization-plugins builder cdi-spec-dirs
    cgroup-parent cpu-rt-period cpu-rt-runtime debug default-cgroupns-mode default-ipc-mode
    default-network-opts default-runtime default-shm-size default-stop-timeout default-ulimits dns dns-opts
    dns-search exec-opts experimental features init init-path insecure-registries log-driver log-format
    log-level log-opts max-concurrent-downloads max-concurrent-uploads max-download-attempts mtu
    no-new-privileges node-generic-resources oom-score-adjust proxies raw-logs registry-mirrors runtimes
    seccomp-profile selinux-enabled shutdown-timeout storage-driver storage-opts userland-proxy
    userland-proxy-path userns-remap
"""
_INHERITED_KEYS = frozenset(_INHERITED_KEY_NAMES.split())
_RESERVED_KEYS = ("containerd", "data-root", "exec-root", "graph", "hosts", "pidfile")
# Options whose key in daemon.json is not simply the option's name, with or without a final s.
_JSON_KEY_OF_OPTION = {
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
class DaemonSettings:
    """The settings of a daemon, except its paths."""

    arguments: tuple[str, ...]
    file: Mapping[str, Any]
    bridge: str  # the name of the bridge to create unless it exists; "" for none
    address: str = ""  # the bridge's address with its mask; "" to pick a free one
    warning: str = ""  # a problem that does not prevent the start; "" for none

    @property
    def uses_packet_filter(self) -> bool:
        iptables_off = {"--iptables=false", "--iptables=0"}.intersection(self.arguments)
        return not iptables_off and self.file.get("iptables") is not False


def daemon_settings(
    arguments: Sequence[str],
    net_names: NetworkNames,
    node_file: str,
    data_root: str,
    has_node_bridge: bool = False,
) -> DaemonSettings:
    """Merge `docker_daemon_args`, the node's daemon.json and the data's image store; raises ValueError.

    A daemon that has address pools deletes the bridge docker0 at each start but its first, whoever uses that
    bridge. So with `has_node_bridge` the daemon gets no pools of ours.
    """
    own_file, args = pop_option(arguments, "--config-file")
    conf, warning = _file_settings(own_file, node_file)
    given = {_JSON_KEY_OF_OPTION.get(name, name) for name in _option_names(args)}
    conf = {key: value for key, value in conf.items() if key not in given and key.rstrip("s") not in given}
    if CONTAINERD_FEATURE not in json.dumps([args, own_file and conf]):  # the service may name a store itself
        stores = image_stores(Path(data_root))
        _choose_store(conf, args, stores)
        if len(stores) > 1 and "storage-driver" not in given:
            warning = f"{data_root} has images of {' and '.join(stores)}: choose one with --storage-driver"
    backend, args = pop_option(args, "--firewall-backend")
    if "nftables" in (backend, conf.pop("firewall-backend", "")):
        warning = "firewall-backend is ignored: with nftables, all docker daemons would write the same table"
    bridge, args = pop_option(args, "--bridge", "-b")
    address, args = pop_option(args, "--bip")
    bridge = bridge or str(conf.get("bridge", ""))
    address = address or str(conf.pop("bip", ""))
    conf["bridge"] = bridge or net_names.bridge
    fixed_cidr = pop_option(args, "--fixed-cidr")[0] or str(conf.get("fixed-cidr", ""))
    if fixed_cidr and not address:
        address = str(first_address(IPv4Network(fixed_cidr, strict=False)))
    has_stated_pools = "default-address-pool" in given or "default-address-pools" in conf
    if has_node_bridge and has_stated_pools:
        warning = f"this daemon may delete the node's bridge {NODE_BRIDGE}: take out default-address-pools"
    if not has_node_bridge and not has_stated_pools:
        conf["default-address-pools"] = [
            {"base": str(next(address_blocks(net_names.digest))), "size": BRIDGE_PREFIX},
            {"base": "192.168.0.0/16", "size": BLOCK_PREFIX},
        ]
    made_by_docker = bridge in ("none", NODE_BRIDGE)
    return DaemonSettings(tuple(args), conf, "" if made_by_docker else str(conf["bridge"]), address, warning)


def _file_settings(own_file: str, node_file: str) -> tuple[dict[str, Any], str]:
    """Return the settings of the service's own file, or else those inherited from the node; and a warning."""
    if own_file:
        settings = _read_daemon_json(own_file)
        for key in _RESERVED_KEYS:
            if key in settings:
                raise ValueError(f"{own_file}: {key} is set by the service: take it out")
        return settings, ""
    try:
        settings = _read_daemon_json(node_file) if Path(node_file).exists() else {}
    except ValueError as error:
        return {}, f"{error}: its settings do not reach the service's docker daemon"
    return {key: value for key, value in settings.items() if key in _INHERITED_KEYS}, ""


def image_stores(data_root: Path) -> dict[str, bool]:
    """Return the storage drivers that have images in the data, each with whether it is containerd's."""
    images = data_root.glob("image/*/imagedb/content/sha256/*")
    snapshots = data_root.glob("containerd/daemon/io.containerd.snapshotter.v1.*/snapshots/*")
    classic_drivers = {path.parts[-5]: False for path in images}
    return classic_drivers | {path.parents[1].suffix[1:]: True for path in snapshots}


def _choose_store(conf: dict[str, Any], args: list[str], stores: Mapping[str, bool]) -> None:
    """Add to a daemon's `conf` or `args` the image store that has the images."""
    features = conf["features"] if isinstance(conf.get("features"), dict) else {}
    driver_arg = pop_option(args, "--storage-driver", "-s")[0]
    if len(stores) == 1 and not driver_arg:
        [conf["storage-driver"]] = stores
    driver = driver_arg or conf.get("storage-driver")
    # New data get the classic store unless another is configured, because every docker can read it.
    is_containerd = stores.get(str(driver), features.get(CONTAINERD_FEATURE, driver == "overlayfs"))
    if "feature" in _option_names(args):
        args.append(f"--feature={CONTAINERD_FEATURE}={json.dumps(is_containerd)}")
    else:
        conf["features"] = {**features, CONTAINERD_FEATURE: is_containerd}


def stop_grace_s(settings_path: str) -> int:
    try:
        return int(_read_daemon_json(settings_path).get(STOP_TIMEOUT_KEY, 10))
    except (TypeError, ValueError):
        return 10


def _read_daemon_json(path: str) -> dict[str, Any]:
    try:
        json_text = Path(path).read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as error:
        raise ValueError(f"{path}: {getattr(error, 'strerror', None) or 'not text in UTF-8'}") from None
    try:
        settings_json = json.loads(json_text or "{}")
    except ValueError as error:
        raise ValueError(f"{path}: not JSON: {error}") from None
    if not isinstance(settings_json, dict):
        raise ValueError(f"{path}: not a JSON object")  # noqa: TRY004  # the file's fault, not the caller's
    return settings_json


def pop_option(arguments: Sequence[str], *option_names: str) -> tuple[str, list[str]]:
    """Take an option out of a command line; return its last value and the rest."""
    option_value = ""
    other_args = []
    args = iter(arguments)
    for arg in args:
        name, equals, inline_value = arg.partition("=")
        if name in option_names:
            option_value = inline_value if equals else next(args, "")
        elif "-b" in option_names and arg.startswith("-b"):
            option_value = arg[2:]  # the value is attached, as in -bNAME
        else:
            other_args.append(arg)
    return option_value, other_args


def _option_names(arguments: Sequence[str]) -> list[str]:
    return [
        arg[2:].partition("=")[0] if arg.startswith("--") else arg[1:2]
        for arg in arguments
        if arg.startswith("-")
    ]

"""The README's cluster with a witness, for a docker host on DRBD.

The servers have a second network, a direct cable by networkd. Each has a volume group on a sparse disk.
"""

from __future__ import annotations

import json
from typing import ClassVar, Mapping

from tests.lab.stacks.stack_files import PREPARE_IMAGES, PROGRAMS, STACKS
from tests.nodes import on_each
from tests.vm.bed import NETWORKS
from tests.vm.readme_beds import COMMAND_LIMIT_S, NETWORK, SERVICE_ADDRESS, WitnessBed
from tests.vm.vm import File, Vm

CLIENTS_LINK, DIRECT_LINK = "eth0", "eth1"
DIRECT_NETWORK = NETWORKS[DIRECT_LINK]
NODE_MIB = 1536
GROUP = "vg0"
STACKS_DIR = "/opt/stacks"
STACK_NAMES = ("proxy", "blog", "vault")
# User-mode Linux has no nftables for IP. If it also lacks iptables, docker's proxy publishes the ports.
ENABLE_DOCKER = """
update-alternatives --quiet --set iptables /usr/sbin/iptables-legacy
modprobe ip_tables || echo '{"iptables": false}' | install -D --mode 644 /dev/stdin /etc/docker/daemon.json
systemctl enable --quiet --now containerd docker.socket docker
"""


class DockerHostBed(WitnessBed):
    """n1 runs three compose stacks, and n2 has an empty docker."""

    networks: ClassVar[Mapping[str, str]] = {**WitnessBed.networks, DIRECT_LINK: DIRECT_NETWORK}
    node_links = tuple(networks)
    own_disk_mib = 1100 << 10
    service = "stacks"
    unit = "docker"
    add_command = f"sudo hbmgr add stacks --docker --ip {SERVICE_ADDRESS}"

    def _make_node(self, name: str, number: int) -> Vm:
        node = super()._make_node(name, number)
        node.memory_mib = NODE_MIB
        return node

    def _connect(self, node: Vm) -> None:
        settings = NETWORK.replace(CLIENTS_LINK, DIRECT_LINK).format(
            address=f"{DIRECT_NETWORK}.{node.number}"
        )
        node.write(File.of(f"/etc/systemd/network/{DIRECT_LINK}.network", settings))
        super()._connect(node)

    def _start_application(self) -> None:
        script = f"vgcreate --quiet {GROUP} /dev/own-disk{ENABLE_DOCKER}"
        on_each(self.nodes, lambda node: node.shell(script).check())
        first = self.nodes[0]
        first.write(
            *(File.of(f"/{path}", text, 0o755) for path, text in PROGRAMS.items()),
            *(
                File.of(f"{STACKS_DIR}/{name}/compose.yaml", json.dumps(STACKS[name], indent=1))
                for name in STACK_NAMES
            ),
        )
        first.shell(PREPARE_IMAGES).check()
        for name in STACK_NAMES:
            first.shell(f"cd {STACKS_DIR}/{name}; docker-compose up --detach", COMMAND_LIMIT_S).check()

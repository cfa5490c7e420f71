"""Rented servers: each has a /32 address from networkd, a user with sudo, and an sshd that a socket starts.

Root cannot log in, no name has an address, and no disk is shared. They are Debian 13, set up as Ubuntu is.
The router between them is also their provider, and their client.
"""

import shlex
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import ClassVar

from tests.lab.installed_lab import CleanSystem
from tests.lab.programs import mock_provider, terminal_typist
from tests.lab.rack import COMMON_HARDWARE, FIRST_CABLE, Server
from tests.lab.server_site import MASK_UNITS, OUR_PACKAGES, Site, copy_of
from tests.lab.switch import run_ip

ROUTER = "198.51.100.254"
FLOATING = "203.0.113.10"
FLOATING_GATEWAY = "203.0.113.254"
TOKEN = "t0ken-of-the-provider"
PASSWORD = "password-of-admin"
LIMIT_S = 900.0
PREPARE = f"""
useradd --create-home --shell /bin/bash admin; echo admin:{PASSWORD} | chpasswd
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
runuser -u admin -- sh -ec 'cd; mkdir .ssh; ssh-keygen -q -t ed25519 -N "" -f laptop'
runuser -u admin -- cp ~admin/laptop.pub ~admin/.ssh/authorized_keys
printf 'PermitRootLogin no\\nPasswordAuthentication no\\n' >/etc/ssh/sshd_config.d/rented.conf
systemctl disable ssh.service; systemctl enable ssh.socket systemd-networkd
systemctl mask user@
{MASK_UNITS}"""
# The machines have no way out, so the witness finds the packages in its cache.
FETCH_ETCD = (
    "apt-get -qq update; apt-get -qq install --download-only --no-install-recommends etcd-server etcd-client"
)
# With a writable /sys, networkd would wait for udev.
HARDWARE = f"""\
{COMMON_HARDWARE}mount -o remount,bind,ro /sys
chmod 666 /dev/pts/ptmx
until ip link show eth0; do sleep 0.1; done
"""
NETWORK = f"""\
[Match]
Name=eth0
[Network]
Address={{address}}/32
LinkLocalAddressing=no
[Route]
Gateway={ROUTER}
GatewayOnLink=yes
"""


class RentedServer(Server):
    """A server with one cable, to the router."""

    wait_limit_s = LIMIT_S

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self.address = self._rack.address_on(self.number)
        hosts = f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n"
        self.system.write({"etc/hosts": hosts, "etc/resolv.conf": "", **self.network_files()})

    def network_files(self) -> dict[str, str]:
        return {"etc/systemd/network/eth0.network": NETWORK.format(address=self.address)}

    def hardware(self) -> str:
        return HARDWARE

    def plug_in(self) -> None:
        """The cable does not end at the switch, so only a route leads to another server."""
        self.unplug()
        own_end = f"{self.name} address 02:00:00:00:01:0{self.number} up"
        cable = f"link add {own_end} type veth peer name eth0 netns {self.pid}"
        run_ip(self._rack.client, f"{cable}\nroute add {self.address} dev {self.name}")

    def type(self, line: str, status: int = 0) -> str:
        """Type a line as admin on a terminal; return the screen. Only an ssh-agent offers admin's key."""
        typed = f"ssh-add -q laptop; python3 /usr/local/lib/terminal_typist.py {PASSWORD} {line}"
        login = shlex.join(["runuser", "--login", "admin", "-c", f"ssh-agent sh -c {shlex.quote(typed)}"])
        result = self.shell(login, LIMIT_S)
        print(f"admin@{self.name}$ {line}\n{result.out}{result.err}")
        assert result.status == status
        return " ".join(result.out.split())  # long lines are wrapped


class RentedSite(Site):
    """n1 and n2 have our packages, and n3 has none."""

    node_names = ("n1", "n2", "n3")
    networks: ClassVar = {FIRST_CABLE: "198.51.100"}
    client_number = 254
    heartbeat_disks = ()
    server_type = RentedServer

    def __init__(self, label: str = "rented-2", packages: str = "", preparation: str = "") -> None:
        super().__init__(label, f"sudo sudo-rs iputils-ping {packages}", PREPARE + preparation)

    def install(self, system: CleanSystem) -> None:
        system.run(self._preparation)
        for program in (terminal_typist, mock_provider):
            shutil.copy(program.__file__, system.root / "usr/local/lib")
        copy_of(system, "n3").run(FETCH_ETCD)
        system.run(f"dpkg --install {OUR_PACKAGES}")

    def boot(self, workdir: Path, disk_names: Iterable[str] = ()) -> None:
        super().boot(workdir, disk_names)
        self.router = self.client
        self.n3 = self.nodes[2]
        self.router.run(
            f"ip address add {FLOATING_GATEWAY} dev lo; sysctl -q net.ipv4.ip_forward=1\n"
            f"systemd-run python3 /usr/local/lib/mock_provider.py {FLOATING} {TOKEN}"
        )
        for server in self.nodes:
            server.wait("ip route", ROUTER)

"""Debian 13 with the programs and the settings that an Ubuntu server has. It is no Ubuntu.

cloud-init writes netplan's file and, at each boot, /etc/hosts. ufw limits ssh, and sudo is sudo-rs.
unattended-upgrades finds a newer C library in a local repository, and needrestart then asks nobody.
The nodes are namespaces, so they have no AppArmor. cloud-init reads only files of its own node.
"""

from tests.lab.rack import Server
from tests.lab.rented_site import ROUTER, RentedServer, RentedSite

SERVICE_ADDRESS = "198.51.100.10"
NEW_VERSION = "+night"  # the end of the newer library's version
PREPARE = f"""
ln -s /usr/lib/cargo/bin/sudo /usr/local/bin/sudo
echo 'datasource_list: [NoCloud, None]' >/etc/cloud/cloud.cfg.d/90_sources.cfg
touch /etc/cloud/cloud-init.disabled
# The devices are the test machine's.
systemctl mask systemd-udevd systemd-udev-trigger systemd-udevd-control.socket systemd-udevd-kernel.socket
mkdir /etc/systemd/system/cloud-init-main.service.d
printf '[Unit]\\nAfter=hardware.service\\n' >/etc/systemd/system/cloud-init-main.service.d/lab.conf
echo '$nrconf{{restart}} = "a";' >/etc/needrestart/conf.d/unasked.conf

apt-get -qq update; mkdir /srv/night; cd /srv/night
apt-get -qq download libc6; dpkg-deb --raw-extract libc6_*.deb tree; rm libc6_*.deb
sed -i '/^Version:/s/$/{NEW_VERSION}/' tree/DEBIAN/control
dpkg-deb -Znone --build tree libc6.deb; rm -r tree
{{ dpkg-deb --field libc6.deb; echo Filename: ./libc6.deb; stat -c 'Size: %s' libc6.deb
  echo "SHA256: $(sha256sum <libc6.deb | cut -d' ' -f1)"; }} >Packages
"""
USER_DATA = """\
#cloud-config
manage_etc_hosts: true
users: []
locale: false
growpart: {mode: "off"}
resize_rootfs: false
runcmd:
  - ufw limit ssh
  - ufw allow http
  - ufw --force enable
"""
NETWORK_CONFIG = """\
version: 2
ethernets:
  eth0:
    addresses: [{address}/24]
    link-local: []
    routes: [{{to: default, via: {router}}}]
"""
# In the night, the machines find only this repository.
NIGHT = """
rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] file:/srv/night ./' >/etc/apt/sources.list
echo 'Unattended-Upgrade::Origins-Pattern { "site="; };' >/etc/apt/apt.conf.d/60night
apt-get -qq update
systemctl start --no-block apt-daily-upgrade.service
"""


class UbuntuLikeServer(RentedServer):
    """A server in the router's local network."""

    plug_in = Server.plug_in

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        (self.system.root / "etc/cloud/cloud-init.disabled").unlink()

    def network_files(self) -> dict[str, str]:
        seed = "var/lib/cloud/seed/nocloud"
        return {
            f"{seed}/meta-data": f"instance-id: {self.name}\nlocal-hostname: {self.name}\n",
            f"{seed}/user-data": USER_DATA,
            f"{seed}/network-config": NETWORK_CONFIG.format(address=self.address, router=ROUTER),
        }


class UbuntuLikeSite(RentedSite):
    """Three such servers, each with nginx."""

    server_type = UbuntuLikeServer

    def __init__(self) -> None:
        packages = "ufw netplan.io cloud-init needrestart unattended-upgrades nginx"
        super().__init__("ubuntu-like", packages, PREPARE)

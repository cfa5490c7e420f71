"""A rack whose nodes have Debian with sshd and our packages, and a heartbeat disk."""

import subprocess
from collections.abc import Iterable, Mapping
from pathlib import Path

from tests.built_packages import put_debs
from tests.lab.installed_lab import CleanSystem
from tests.lab.rack import Rack, blank_image

BASE_PACKAGES = """
systemd-sysv dbus libpam-systemd iproute2 procps e2fsprogs openssh-server openssh-client curl netbase rsync
python3-cryptography python3-psutil python3-lxml
"""
DISK_BYTES = 512 << 20
HOSTS = "127.0.0.1 localhost\n192.0.2.1 n1\n192.0.2.2 n2\n192.0.2.3 n3\n192.0.2.100 client\n"
OUR_PACKAGES = "/today/opensvc-hb_*.deb /today/opensvc-hb-agent_*.deb"
# These units would change this machine's kernel, use its console, or work at a time that no test has chosen.
MASK_UNITS = """
systemctl mask systemd-sysctl systemd-modules-load systemd-binfmt systemd-pstore console-getty
systemctl mask apt-daily.timer apt-daily-upgrade.timer fstrim.timer e2scrub_all.timer e2scrub_reap
"""
INSTALL = f"""
mkdir -p /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
echo "n1,n2 $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts
{MASK_UNITS}
: >/etc/resolv.conf
"""


def cluster_files(timeout_s: int, has_disk: bool = False) -> dict[str, str]:
    """Return the files that a person writes in place of `hbmgr setup`, except for the key."""
    monitor = ""
    for number in (1, 2):
        monitor += f"n{number} net eth0 239.131.50.{9 + number} {5009 + number} {timeout_s}\n"
        if has_disk:
            monitor += f"n{number} dio /dev/disk/by-id/scsi-hb {16 * number} {timeout_s}\n"
    return {"etc/opensvc/hb/nodes": "n1\nn2\n", "etc/opensvc/hb/monitor": monitor}


class Site(Rack):
    """All machines begin as copies of one system.

    Args:
        label: the name under which the system with these `packages` is kept.
        preparation: lines of shell for that system, which may use this machine's network.
        files: the texts that it gets after our packages, by their paths. Scripts are executable.
        configuration: lines of shell that follow those files.
    """

    node_names: tuple[str, ...] = ("n1", "n2")
    suite = "trixie"
    heartbeat_disks: tuple[str, ...] = ("hb",)

    def __init__(
        self,
        label: str = "base",
        packages: str = "",
        preparation: str = "",
        files: Mapping[str, str] | None = None,
        configuration: str = "",
    ) -> None:
        super().__init__()
        self._label = label
        self._packages = packages
        self._preparation = preparation
        self._files = files or {}
        self._configuration = configuration

    def build_packages(self, folder: Path) -> None:
        put_debs(folder)

    def install(self, system: CleanSystem) -> None:
        system.run(f"{self._preparation}\ndpkg --install {OUR_PACKAGES}")
        system.write(self._files)
        system.run(self._configuration + INSTALL)

    def boot(self, workdir: Path, disk_names: Iterable[str] = ()) -> None:
        first = CleanSystem(workdir / "n1", self.suite, BASE_PACKAGES + self._packages, self._label)
        self.build_packages(first.root / "today")
        self.install(first)
        first.write({"etc/hosts": HOSTS})
        *systems, client = (copy_of(first, name) for name in (*self.node_names, "client"))
        names = (*self.heartbeat_disks, *disk_names)
        images = {name: blank_image(workdir / f"{name}.img", DISK_BYTES) for name in names}
        self.turn_on(systems, images, client)


def copy_of(system: CleanSystem, name: str) -> CleanSystem:
    """Return the system of this name next to another one. If it is missing, it becomes a copy of that one."""
    root = system.root.with_name(name)
    if not root.exists():
        subprocess.run(["cp", "--archive", system.root, root], check=True)
    return CleanSystem(root)

"""Installs the real OpenSVC agent that AGENT names in a Debian 12 with systemd."""

import subprocess

from tests.lab.agents.trees import REAL
from tests.lab.installed_lab import CleanSystem

AGENT_PACKAGES = " psmisc net-tools iputils-ping python3-distutils udev"
# An empty package stands for the agent's, so that apt finds no broken dependency.
AGENT_INSTALLATION = """
grep -qs ^OSVC_PYTHON= /etc/default/opensvc || echo OSVC_PYTHON=python3 >>/etc/default/opensvc
mkdir -p /var/lib/opensvc/node /var/lib/opensvc/lock /root/agent/DEBIAN
ln -sf /bin/udevadm /sbin/
systemctl mask systemd-udevd systemd-udevd-control.socket systemd-udevd-kernel.socket systemd-udev-trigger
echo 'd /dev/mapper' >/etc/tmpfiles.d/mapper.conf
printf 'Package: opensvc\\nVersion: 2\\nArchitecture: all\\n' >/root/agent/DEBIAN/control
dpkg-deb --build /root/agent; dpkg --install /root/agent.deb
[ ! -e /usr/bin/om ] || systemctl enable opensvc-agent
"""
AGENT_UNIT = """\
[Service]
Type=forking
ExecStart=/usr/bin/om daemon start
KillMode=process
[Install]
WantedBy=multi-user.target
"""


def put_agent(system: CleanSystem) -> None:
    subprocess.run(["cp", "--archive", f"{REAL}/.", system.root], check=True)
    (system.root / "etc/systemd/system/opensvc-agent.service").write_text(AGENT_UNIT)
    system.run(AGENT_INSTALLATION)

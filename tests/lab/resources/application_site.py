"""Two systemd nodes with a shared disk, and typical server applications as their services."""

import time
from collections.abc import Mapping
from pathlib import Path

from tests.built_packages import put_debs
from tests.lab.docker_node import LIMITS, write_image
from tests.lab.installed_lab import CleanSystem
from tests.lab.rack import Server
from tests.lab.server_site import Site, cluster_files
from tests.lab.watch import Parts
from tests.waiting import poll

LABEL = "applications"
PACKAGES = """
iptables postgresql nginx podman crun docker.io docker-cli docker-compose resource-agents
libvirt-daemon-system libvirt-clients qemu-system-x86 dbus-user-session
"""
UPGRADED = "nginx postgresql-17 libvirt-daemon"
NOT_HERE = "systemd-udevd systemd-udevd-control.socket systemd-udevd-kernel.socket systemd-udev-trigger logd"
"""The kernel's devices are this machine's."""
SETTLED_WITHIN_S = 180.0
STOPS_IN_S = 30
SERVICE = "[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n\n{}\n\n[hb#0]\ntype = OpenHA\n"
WORK = """#!/bin/sh
trap 'exit 0' TERM
while :; do sleep 1 & wait $!; done
"""
DEAF = """#!/bin/sh
while :; do sleep 1; done
"""
"""As most programs do that are process 1 of a container: SIGTERM has no effect."""
SLOW = f"""#!/bin/bash
trap 'end=$((SECONDS+{STOPS_IN_S}))' TERM
until [ "$end" ] && [ $SECONDS -ge $end ]; do sleep 0.2; done
"""
MACHINE = """<domain type="qemu">
  <name>mail</name><memory unit="MiB">32</memory><vcpu>1</vcpu>
  <os><type arch="x86_64" machine="pc">hvm</type></os><features><acpi/></features>
  <devices><emulator>/usr/bin/qemu-system-x86_64</emulator></devices>
</domain>
"""
COMPOSE = "services: {work: {image: 'work:1', command: /bin/work composed, restart: always}}\n"
QUADLET = "[Container]\nImage=localhost/work:1\nExec=/bin/work quadlet\nNetwork=host\n"
LAUNCHER = """#!/bin/sh
case $1 in
start) systemctl start aid && systemd-run --quiet --unit run /srv/work run ;;
stop) systemctl stop run || [ $? = 5 ] ;;
esac
"""
"""Has systemd start two units. A section declares the first; the second is left to this stop."""
GUEST = """#!/bin/sh
case $1 in
start) virsh domstate mail | grep -q running || virsh start mail ;;
stop) virsh shutdown mail ;;
esac
"""
"""As many do it: the machine is only asked to end. This one has no system that could obey."""
OWN = """#!/bin/sh
su app -c "XDG_RUNTIME_DIR=/run/user/$(id -u app) systemctl --user $1 own"
"""
"""A user's own systemd runs it."""
ANSWER = "while :; do exec 3<>/dev/tcp/127.0.0.1/7777 && cat <&3; sleep 0.5; done"
DOCKER_RUN = """[Unit]
Requires=docker.service
After=docker.service
[Service]
Environment=NAME=value
ExecStartPre=-/usr/bin/docker rm -f {name}
ExecStart=/usr/bin/docker run --rm {options} work:1 /bin/deaf {says}
TimeoutStopSec=5"""
UNITS = {
    "dockrun.service": DOCKER_RUN.format(name="dockrun", options="--name dockrun", says="dockrun"),
    "byunit.service": DOCKER_RUN.format(name="%n", options="--name %n", says="byunit"),
    "byvalue.service": DOCKER_RUN.format(name="${NAME}", options="--name ${NAME}", says="byvalue"),
    "nameless.service": DOCKER_RUN.format(name="none", options="", says="nameless").replace("deaf", "work"),
    "stack.service": """[Unit]
Requires=docker.service
After=docker.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/bin/docker compose -f /srv/stack.yaml up -d
ExecStop=/usr/bin/docker compose -f /srv/stack.yaml stop""",
    "podrun.service": """[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/bin/podman run -d --rm --network host localhost/work:1 /bin/work podrun""",
    "tick.timer": "[Timer]\nOnActiveSec=1s\nAccuracySec=100ms\nUnit=tock.service",
    "tock.service": "[Service]\nExecStart=/srv/work tock",
    "gate.socket": "[Socket]\nListenStream=127.0.0.1:7777\nAccept=yes",
    "gate@.service": "[Service]\nExecStart=/srv/work gate\nStandardInput=socket",
    "client.service": f"[Service]\nExecStart=/bin/bash -c '{ANSWER}'\n[Install]\nWantedBy=multi-user.target",
    "there.path": "[Path]\nPathExists=/srv/work",
    "there.service": "[Service]\nExecStart=/srv/work there",
    "chain-a.service": "[Service]\nExecStart=/srv/work chain-a",
    "chain-b.service": "[Unit]\nRequires=chain-a.service\n[Service]\nExecStart=/srv/work chain-b",
    "chain-c.service": "[Unit]\nRequires=chain-b.service\n[Service]\nExecStart=/srv/work chain-c",
    "bound@.service": "[Unit]\nBindsTo=bind.service\nUpholds=held@%i.service\n"
    "[Service]\nExecStart=/srv/work bound",
    "bind.service": "[Service]\nExecStart=/srv/work bind",
    "held@.service": "[Service]\nExecStart=/srv/work held",
    "aid.service": "[Service]\nExecStart=/srv/work aid",
}
RESET = """#!/bin/sh
until grep -q 'not reset: this node is a container' /var/log/opensvc/guardian.log; do sleep 0.1; done
kill -9 $(pgrep -f '^/bin/sh /(bin|srv)/work (nameless|run|own)$')
"""
"""If the stop of `untracked` work is late, only a reset ends that work, and these nodes cannot be reset.

This script stands in for the reset when the guardian asks for one. It ends the untracked work and nothing
else, so the node must still end all other work by itself.
"""
STACK = """services:
  db: {image: 'work:1', command: /bin/work db, restart: always}
  web: {image: 'work:1', command: /bin/deaf web, depends_on: [db]}
"""
FILES = {
    **cluster_files(timeout_s=10, has_disk=True),
    "etc/systemd/system/slow.service": "[Service]\nExecStart=/srv/slow\n",
    "etc/containers/systemd/quadlet.container": QUADLET,
    "etc/containers/containers.conf.d/lab.conf": f"[containers]\n{LIMITS}\npids_limit = 0\n",
    "srv/slow": SLOW,
    "srv/compose.yaml": COMPOSE,
    "srv/mail.xml": MACHINE,
    "srv/work": WORK,
    "srv/launch": LAUNCHER,
    "srv/guest": GUEST,
    "srv/own": OWN,
    "srv/reset": RESET,
    "etc/systemd/user/own.service": "[Service]\nExecStart=/srv/work own\n",
    "var/lib/systemd/linger/app": "",
    "srv/stack.yaml": STACK,
    **{f"etc/systemd/system/{name}": f"{text}\n" for name, text in UNITS.items()},
}
CONFIGURE = f"""
hbmgr keygen; useradd --create-home app
systemctl enable client; systemctl mask {NOT_HERE}; systemctl disable opensvc-hb
install -d -o postgres /srv/pg; su postgres -c '/usr/lib/postgresql/17/bin/initdb /srv/pg'
apt-get update -qq; cd /today; apt-get download {UPGRADED}; rm opensvc*
"""
KNOWN = """
docker image inspect work:1 >/dev/null || docker import /srv/image.tar work:1
podman import /srv/image.tar work:1; virsh define /srv/mail.xml
docker create --restart=always --name docker.container.1 work:1 /bin/work docked
systemctl enable --now opensvc-hb
"""
GUARDIAN_LOG = "/var/log/opensvc/guardian.log"
Applications = Mapping[str, tuple[str, ...]]
"""For each service its sections, and how the command lines of its processes begin."""


class ApplicationSite(Site):
    """After `boot`, the daemons are off."""

    def __init__(self, applications: Applications, files: Mapping[str, str] = FILES, more: str = "") -> None:
        services = {
            f"etc/opensvc/{name}.env": SERVICE.format(text) for name, (text, *_) in applications.items()
        }
        super().__init__(LABEL, PACKAGES, files={**files, **services}, configuration=CONFIGURE + more)
        self._services = [Parts(name, commands=tuple(begins)) for name, (_, *begins) in applications.items()]
        self._names = " ".join(applications)

    def install(self, system: CleanSystem) -> None:
        write_image(system.root / "srv/image.tar", {"work": WORK, "deaf": DEAF})
        super().install(system)

    def start_all(self) -> None:
        """Have everything run on the first node, for the first time."""
        self.run_on_both(KNOWN)
        self.n1.run(f"for name in {self._names}; do hbmgr on $name; done", 900.0)
        self.watch.pause_s = 0.1
        self.watch.add(*self._services)
        self.all_run_on(self.n1, "start")

    def install_tree(self, source: Path) -> None:
        """Build the packages of a source tree, and install them on both nodes."""
        for node in (self.n2, self.n1):
            put_debs(node.system.root / "packages", source)
            node.run("dpkg --install /packages/*.deb", 300.0)

    def switch_all(self, node: Server) -> None:
        """Switch everything at once."""
        node.run(f"for name in {self._names}; do hbmgr switch $name & done; wait", 200.0)

    def end_isolation(self, node: Server) -> None:
        node.set_isolated(False)
        node.wait("hbmgr status --all", f"n{3 - node.number}  alive")

    def all_run_on(self, node: Server, step: str) -> None:
        """Wait until each service runs only on one node, by its processes and by its state."""

        def misplaced() -> list[str]:
            now = self.watch.look()
            return [
                parts.name
                for parts in self._services
                if now.nodes_with(parts.name) != {node.name} or parts.names - now.held[node.name].keys()
            ]

        print(f"==== {time.strftime('%T')} {step}")
        report = f"hbmgr status; hbmgr events | tail -n 60; tail -n 12 {GUARDIAN_LOG}"
        has_settled = poll(lambda: not misplaced(), SETTLED_WITHIN_S)
        assert (has_settled, self.watch.take_overlaps()) == (True, []), "\n".join(
            [f"misplaced: {misplaced()}", *(each.status(report) for each in self.nodes if each.is_on)]
        )
        for parts in self._services:
            node.wait(f"hbmgr status | grep '^{parts.name} '", "STARTED")

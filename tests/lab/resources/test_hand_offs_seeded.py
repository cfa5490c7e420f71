"""However an application is started and ended, its file system and its address are never on two nodes.

No service has a keyword about its hand-offs. The seed chooses which services are isolated together, the order
of the endings, and which programs ignore SIGTERM.
`LAB_SEED=7 .venv/bin/pytest FILE` plays another plan.
"""

import os
import random

import pytest

from tests.lab.lease.resets import expect_reset
from tests.lab.rack import disk_path
from tests.lab.resources.application_site import FILES, ApplicationSite
from tests.lab.watch import Parts
from tests.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

SEED = int(os.environ.get("LAB_SEED", "1"))
GROUP_SIZE = 4  # few, because the reset for one service also ends the others
LIMIT_S = 120.0
PROGRAM = """#!/bin/sh
trap '{on_term}' TERM
exec 3>>"${{0%/*}}/rows"
while :; do echo row >&3; sleep 1 & wait $!; done
"""
STOP = """#!/bin/sh
[ ! -e /run/stops-fail ] || exit 1
kill $(pgrep -f "^/bin/sh /data/$1/hold") || true
"""
SCRIPT = """#!/bin/sh
case $1 in
start) setsid -f /data/script/hold ;;
stop) exec /srv/stop script ;;
esac
"""
STOP_LINES = "ExecStop=/srv/stop {0}\nTimeoutStopSec=3\n"
PLAIN_UNIT = "[Service]\nExecStart=/data/{0}/hold\n" + STOP_LINES
ONE_SHOT_UNIT = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/usr/bin/start-{0}\n" + STOP_LINES
HAND_OFFS = {
    "su": "su - app -c 'setsid -f /data/su/hold'",
    "sudo": "sudo -iu app setsid -f /data/sudo/hold",
    "at": "echo /data/at/hold | at now",
    "tmux": "tmux new -d /data/tmux/hold",
    "supervisor": "supervisorctl restart hold",
    "docker": "docker run -d --rm --network none -v /data/docker:/data/docker work:1 /data/docker/hold",
    "compose": "docker compose -f /srv/hold.yaml up -d -t 0 --force-recreate",
}
"""These commands are in /usr/bin, where no pattern reads them."""
SECTIONS = {
    **{name: f"unit = hold-{name}" for name in ("unit", "quadlet", *HAND_OFFS)},
    "script": "script = /srv/script\nstart = 1\nstop = 1",
    "timer": "unit = hold-timer.timer",
    "socket": "unit = hold-socket.socket",
}
ADDRESSES = {name: f"10.9.1.{number}" for number, name in enumerate(SECTIONS, 101)}
RESOURCES = """[ip#1]
ipname = {address}
ipdev = front
[fs#1]
dev = /dev/disk/by-id/scsi-{name}
mnt = /data/{name}
type = ext4
[app#1]
"""
UNITS = {
    **{f"hold-{name}.service": PLAIN_UNIT.format(name) for name in ("unit", "timer", "socket")},
    **{f"hold-{name}.service": ONE_SHOT_UNIT.format(name) for name in HAND_OFFS},
    "hold-timer.timer": "[Timer]\nOnActiveSec=100ms\nAccuracySec=100ms\n",
    "hold-socket.socket": "[Socket]\nListenStream=127.0.0.1:7778\n",
}
MORE_FILES = {
    **{f"etc/systemd/system/{name}": text for name, text in UNITS.items()},
    **{f"usr/bin/start-{name}": f"#!/bin/sh\n{command}\n" for name, command in HAND_OFFS.items()},
    "etc/containers/systemd/hold-quadlet.container": "[Container]\nImage=localhost/work:1\nNetwork=host\n"
    "Exec=/data/quadlet/hold\nVolume=/data/quadlet:/data/quadlet\nStopTimeout=1\n[Service]\n"
    + STOP_LINES.format("quadlet"),
    "etc/supervisor/conf.d/hold.conf": "[program:hold]\ncommand=/data/supervisor/hold\nautostart=false\n",
    "srv/hold.yaml": "services: {hold: {image: 'work:1', command: /data/compose/hold, network_mode: none,"
    " volumes: ['/data/compose:/data/compose']}}\n",
    "srv/script": SCRIPT,
    "srv/stop": STOP,
}
INSTALL = """
apt-get install -qq --yes --no-install-recommends at sudo tmux supervisor
systemctl disable client nginx postgresql libvirtd libvirt-guests
"""
FIRST_BOOT = "docker import /srv/image.tar work:1; podman import /srv/image.tar work:1"
EACH_BOOT = """
ip link add front type veth peer name clients; ip link set clients up
ip address add 10.9.1.1/24 dev front; ip link set front up
systemd-run --property Type=forking tmux new -d /srv/work bystander
docker run -d --rm --network none work:1 /bin/work bystander
systemctl start opensvc-hb
"""
"""No cable joins the two `front` interfaces, so no ARP probe keeps an address from being on both nodes."""
BYSTANDERS = "pgrep -cf '^/bin/sh /(srv|bin)/work bystander'"


def wait_for_places(site, names, nodes, is_over=bool):
    """Return when exactly these nodes have the file systems and the addresses of the services."""
    parts = [f"{name}:{kind}" for name in names for kind in ("address", "mount")]

    def has_arrived():
        held = site.watch.look().held
        return all({node for node in held if part in held[node]} == nodes for part in parts)

    wait_for(lambda: is_over() or has_arrived(), f"{names} on {nodes}", LIMIT_S)
    assert site.watch.take_overlaps() == []


def fill_disk(node, name, is_deaf):
    """Make a shared ext4 with the service's program."""
    folder = f"root/{name}.files"
    node.system.write({f"{folder}/hold": PROGRAM.format(on_term="" if is_deaf else "exit 0")})
    node.system.write({f"{folder}/rows": ""}, 0o666)
    node.run(f"mkfs.ext4 -q -d /{folder} {disk_path(name)} 16M")


def for_each(node, command, names):
    """Type a command for several services at once; it may fail."""
    node.run(f"for name in {' '.join(names)}; do hbmgr {command} $name & done; wait", LIMIT_S)


def switch(site, names):
    """Each hand-off is observed, and nothing else is."""

    def observed_names():
        records = site.nodes[0].status("ls /run/opensvc").split()
        return {name for name in names if f"{name}.observed" in records}

    wait_for(lambda: observed_names() >= HAND_OFFS.keys(), "a finding for each hand-off", LIMIT_S)
    assert observed_names() == HAND_OFFS.keys()
    for_each(site.nodes[0], "switch", names)
    wait_for_places(site, names, {"n2"})


def failed_stop(site, names):
    """The service may move or stay."""
    site.nodes[0].run("touch /run/stops-fail")
    for_each(site.nodes[0], "switch", names)
    site.nodes[0].run("rm /run/stops-fail")


def isolation(site, names):
    """These nodes cannot reset themselves. If the guardian asks for a reset, the test ends its node."""
    n1, n2 = site.nodes
    earlier_resets = n1.resets()
    n1.set_isolated(True)
    wait_for_places(site, names, {"n2"}, is_over=lambda: n1.resets() != earlier_resets)
    if n1.resets() != earlier_resets:
        n1.__exit__()
        wait_for_places(site, names, {"n2"})
        n1.power_on()
        n1.run(EACH_BOOT)
    site.end_isolation(n1)
    n2.wait("hbmgr status --all", "n1  alive")


def daemon_restart(site, names):
    """The new daemon stops what the old one has started."""
    n1 = site.nodes[0]
    n1.run("systemctl restart opensvc-hb")
    n1.wait("hbmgr status --all", "n2  alive")
    for name in names:
        n1.wait(f"hbmgr status | grep '^{name} '", "STARTED")
    for_each(n1, "switch", names)
    wait_for_places(site, names, {"n2"})


def play(site, names, ending):
    """Start services on n1, end them there, and turn them off."""
    n1, n2 = site.nodes
    print(f"seed {SEED}: {ending.__name__} of {names}")
    for_each(n1, "on", names)
    wait_for_places(site, names, {"n1"})
    if "socket" in names:
        n1.run("bash -c ': </dev/tcp/127.0.0.1/7778'")
    for name in names:
        n1.wait(f"pgrep -af '^/bin/sh /data/{name}/hold'", "hold")
    earlier_resets = n1.resets() + n2.resets()
    ending(site, names)
    assert ending is isolation or n1.resets() + n2.resets() == earlier_resets
    for node in (n1, n2):
        for_each(node, "off", names)
        node.wait(BYSTANDERS, "2")
    wait_for_places(site, names, set())


@pytest.mark.timeout(1500)
def test_no_way_to_start_and_to_end_puts_a_file_system_or_an_address_on_two_nodes(workdir, needs_root):
    expect_reset()  # the guardian cannot see the work of some services
    chance = random.Random(SEED)
    names = chance.sample(list(SECTIONS), len(SECTIONS))
    # The program of a start script would get the whole `stop_timeout` to end.
    deaf_names = set(chance.sample(names, len(names) // 2)) - {"script"}
    rounds = [(ending, names) for ending in (switch, failed_stop, daemon_restart)]
    rounds += [(isolation, names[first : first + GROUP_SIZE]) for first in range(0, len(names), GROUP_SIZE)]
    chance.shuffle(rounds)
    services = {
        name: (RESOURCES.format(name=name, address=ADDRESSES[name]) + SECTIONS[name],) for name in names
    }
    with ApplicationSite(services, {**FILES, **MORE_FILES}, INSTALL) as site:
        site.boot(workdir, names)
        site.watch.pause_s = 0.025
        for name in names:
            fill_disk(site.n1, name, name in deaf_names)
            site.watch.add(Parts(name, ADDRESSES[name], disk_path(name), counts_hidden_mounts=True))
        site.run_on_both(FIRST_BOOT + EACH_BOOT)
        site.n1.wait("hbmgr status --all", "n2  alive")
        for ending, group in rounds:
            play(site, group, ending)

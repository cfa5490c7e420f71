"""The tutorial's two services beside a real OpenSVC agent: reserved disks, three commands, and four faults.

AGENT=DIRECTORY .venv/bin/pytest -s tests/vm/real_agent_tutorial.py

User-mode Linux has no iptables and never loses a carrier. So docker's proxy publishes the port, and an
interface is taken down in place of a pulled cable. Programs are about twenty times slower there, so each
service keeps only its first container, and the timeout is longer than the 5 s that `setup` proposes.
tests/lab/installation/test_openha_docker_page.py has such services with those 5 s, but no reservations.
"""

import re
import subprocess
import sys
import time

from tests.lab.docker_node import write_image
from tests.lab.tutorial_services import IMAGES, TEXT
from tests.vm.bed import NETWORKS
from tests.vm.cluster import ETC, HOSTS
from tests.vm.readme_beds import COMMAND_LIMIT_S, typist_file
from tests.vm.real_agent import agent_command, boot_with_agent, is_agent_2
from tests.vm.tutorial import DATES, MAKE_DISKS, NODE_MIB, REGISTRY_PROGRAM, RealServices
from tests.vm.vm import File, wait

SERVICES = ("registry.opensvc.com", "busybox.opensvc.com")
COMMANDS = (
    "hbmgr setup deb2.opensvc.com --networks eth1,eth2 --disk /dev/mapper/disk.hb.0 --timeout 20",
    f"hbmgr sync {' '.join(SERVICES)}",
    f"hbmgr on {','.join(SERVICES)}",
)
LIMIT_S = RealServices.start_limit_s
DATA_VOLUMES = {"registry": "lvdockerdata", "busybox": "lvbusyboxdata"}
IMPORT_IMAGE = """
vgchange --quiet --activate y vg{name} >&2; mount /dev/vg{name}/{volume} /mnt
dockerd --iptables=false --bridge none --data-root /mnt >/dev/null 2>&1 &
until docker info >/dev/null 2>&1; do kill -0 $!; sleep 1; done
docker import --change 'CMD ["/bin/sh", "-c", "{program}"]' /root/image.tar {image}
kill $!; wait; umount --recursive /mnt; vgchange --quiet --activate n vg{name} >&2
"""
FETCH = f"import urllib.request as u; u.urlopen('http://{HOSTS[SERVICES[0]]}:5000/newest', timeout=2)"
HEARTBEAT_DISK_STATE = "/sys/block/$(basename $(realpath /dev/mapper/disk.hb.0))/device/state"
HOLDINGS = """
ip address | grep -cE ' 37.59.71.2[45]/'; grep -cE '^/dev/mapper/vg[^ ]* /opt/[^ ]* ext4' /proc/mounts
pgrep -cf 'containerd-shim.* -namespace'
"""
FURTHER_CONTAINERS = re.compile(r"(?m)^\[(container#[2-9]|subset#.*)\]\n(.+\n)*\n")


def write_services(bed):
    """Give deb1 the services as the tutorial's reader has them, stopped, with the lines for the cluster."""
    deb1 = bed.deb1
    archive = write_image(bed.workdir / "image.tar", {"docker-registry": REGISTRY_PROGRAM})
    deb1.write(File("/root/image.tar", archive.read_bytes()), typist_file())
    deb1.run(MAKE_DISKS).check()
    for name, program in (("registry", "exec docker-registry"), ("busybox", DATES)):
        written_id, image = IMAGES[name]
        script = IMPORT_IMAGE.format(name=name, volume=DATA_VOLUMES[name], program=program, image=image)
        image_id = deb1.shell(script).check().out.partition(":")[2][:12]
        text = (TEXT / f"{name}.opensvc.com.env").read_text().replace(written_id, image_id)
        text = FURTHER_CONTAINERS.sub("", text)
        if is_agent_2():  # by default it gives a container no network
            text = text.replace("-p 5000:5000", "--net host")
        text = text.replace("scsireserv = false\n", "").replace("--ip ", "--iptables=false --ip ")
        disk = "[disk#1]\ntype = vg\nname" if is_agent_2() else "[vg#1]\nvgname"
        text = re.sub(r"\[vg#1\]\nvgname(.*)", rf"{disk}\1\nscsi_reserve = true", text)
        deb1.write(File.of(f"{ETC}/{name}.opensvc.com.conf", f"{text}\n[hb#0]\ntype = openha\n"))


def is_served(bed):
    argv = [*bed.network.words, sys.executable, "-I", "-S", "-c", FETCH]
    return subprocess.run(argv, capture_output=True).returncode == 0


def holdings(node):
    """Count a node's addresses, mounts and containers, without asking the product."""
    return tuple(map(int, node.run(HOLDINGS).out.split()))


def wait_until_protected_on(bed, node):
    def is_protected():
        services = (node.daemon_status() or {}).get("services", {}).values()
        states = [(it["protection"], it["instances"][node.name]["state"]) for it in services]
        return states == [("protected", "STARTED")] * len(SERVICES)

    wait(is_protected, LIMIT_S, f"both services are protected on {node.name}", bed.report)
    for each in bed.nodes:
        addresses, mounts, containers = holdings(each)
        expected = (2, True, len(SERVICES)) if each is node else (0, False, 0)
        assert (addresses, mounts > 0, containers) == expected, each.name
    for disk in ("registry", "busybox"):
        assert "Key=" in node.run(f"sg_persist -r /dev/shared-{disk}").out


def wait_for_takeover(bed, node, tell, fault):
    began_s = time.monotonic()
    node.wait_state(SERVICES[0], "STARTED", LIMIT_S)
    wait(lambda: is_served(bed), LIMIT_S, "the registry answers", bed.report)
    tell(f"{fault}: {node.name} serves after {time.monotonic() - began_s:.1f} s")
    node.wait_state(SERVICES[1], "STARTED", LIMIT_S)


def test_reserved_services_run_after_three_commands_and_survive_each_fault(
    make_bed, vm_image, packages, tell
):
    bed = make_bed(root_disk=vm_image.disk)
    deb1, deb2 = bed.nodes
    for node in bed.nodes:
        node.memory_mib = NODE_MIB
    bed.network.add_address("eth0", f"{NETWORKS['eth0']}.100")
    boot_with_agent(bed, packages)
    write_services(bed)
    for command in COMMANDS:
        screen = deb1.run(f"python3 {typist_file().path} none {command}", COMMAND_LIMIT_S).check().out
        tell(f"{command}\n{screen}")
    wait_until_protected_on(bed, deb1)
    assert is_served(bed)
    tell(deb1.run(f"hbmgr status; {agent_command(SERVICES[0])} print status --refresh").out)

    deb1.run("pkill -KILL -f '^/bin/sh /bin/docker-registr[y]'").check()
    began_s = time.monotonic()
    wait(lambda: not is_served(bed), LIMIT_S, "the container is dead", bed.report)
    wait(lambda: is_served(bed), LIMIT_S, "the container runs again", bed.report)
    tell(f"a killed container: deb1 serves after {time.monotonic() - began_s:.1f} s")
    wait_until_protected_on(bed, deb1)

    deb1.run("ip link set eth0 down").check()
    wait_for_takeover(bed, deb2, tell, "a pulled cable")
    deb1.run("ip link set eth0 up").check()
    wait_until_protected_on(bed, deb2)

    deb2.run(f"echo offline >{HEARTBEAT_DISK_STATE}").check()
    for link in ("eth0", "eth1", "eth2"):
        bed.cut(deb2, link)
    wait_for_takeover(bed, deb1, tell, "an isolation")
    for link in ("eth0", "eth1", "eth2"):
        bed.heal(deb2, link)
    assert (deb1.boots, deb2.boots) == (1, 1), "no node was reset"
    deb2.run(f"echo running >{HEARTBEAT_DISK_STATE}").check()
    wait_until_protected_on(bed, deb1)

    deb1.kill()
    wait_for_takeover(bed, deb2, tell, "a power cut")
    deb1.power_on()
    deb1.wait_booted()
    wait_until_protected_on(bed, deb2)

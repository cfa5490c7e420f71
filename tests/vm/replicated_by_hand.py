"""Two nodes without shared data: a disk that DRBD replicates, set up by hand.

The service's application writes lines, and says on the console which of them the file system has confirmed:
each of these must be there wherever the service runs next. It goes on from the last one.
"""

import re

from tests.documented import excerpt
from tests.vm.cluster import Cluster
from tests.vm.image import copy_disk
from tests.vm.replicas import TIMEOUT_S, ReplicatedService
from tests.vm.services import APP_ONLY, LAUNCHER_PLACE, MOUNT_POINT, WEB
from tests.vm.vm import STATE_LIMIT_S, File, wait
from tests.vm.week.disk_check import block_sums

RESOURCE = """\
resource web { device /dev/drbd0; disk /dev/own-disk; meta-disk internal;
  net { protocol C; ping-int 1; timeout 9; max-buffers 8000; }
  disk { fencing resource-and-stonith; c-min-rate 10M; c-max-rate 1G; c-fill-target 1M; }
  handlers { fence-peer "/usr/bin/hbmgr replica fence-peer";
             split-brain "/usr/bin/hbmgr replica split-brain"; }
  on deb1.opensvc.com { address 10.42.1.1:7789; }  on deb2.opensvc.com { address 10.42.1.2:7789; } }
"""
SERVICE = f"""\
{APP_ONLY}
[disk#1]
type = drbd
res = web

[fs#1]
type = ext4
dev = /dev/drbd0
mnt = {MOUNT_POINT}
"""
LOG = f"{MOUNT_POINT}/log"
WRITER = f"""\
#!/bin/sh
pid=/run/writer.pid
case $1 in
start)
    setsid $0 write </dev/null >/dev/null 2>&1 &
    echo $! >$pid
    ;;
write)
    n=$(tail -n 1 {LOG})
    while n=$((n + 1)); do
        echo $n >>{LOG} && sync {LOG} && echo "confirmed $n" >/dev/console || exit 1
        sleep 0.2
    done
    ;;
stop)
    kill $(cat $pid)
    rm -f $pid
    ;;
status)
    [ -e $pid ] && kill -0 $(cat $pid) || exit 1
    ;;
esac 2>/dev/null
"""
STOP_DRBD = "systemctl stop drbd@web.target drbd@web.service"
START_DRBD = "systemctl start drbd@web.target"


class Replicated(ReplicatedService):
    """A cluster with a service on a replicated disk, which was made by hand, as in docs/3-run/drbd.md."""

    def __init__(
        self, bed, service=SERVICE, making="mkfs.ext4 -q -E nodiscard /dev/drbd0", resource=RESOURCE
    ):
        super().__init__(bed, WEB)
        cluster = Cluster(bed, TIMEOUT_S)
        cluster.configure(
            WEB,
            service,
            File.of("/etc/drbd.d/web.res", resource),
            File.of(LAUNCHER_PLACE, WRITER, 0o755),
        )
        deb1 = bed.deb1
        for node in bed.nodes:
            node.run("drbdadm create-md web").check()
        for node in bed.nodes:
            node.run("systemctl enable --now drbd@web.target", 120).check()
        wait(lambda: "cstate:Connected" in self.drbd(deb1), 60, "the copies are connected", bed.report)
        deb1.run("drbdadm new-current-uuid --clear-bitmap web/0", 60).check()
        deb1.run(f"drbdadm primary web && {making} && drbdadm secondary web", 120).check()
        cluster.start_daemons()
        cluster.hand_over(WEB)

    def drbd(self, node):
        """What the kernel of a node says of the copies."""
        return node.run("drbdsetup events2 --now web").out.replace("connection:", "cstate:")

    def has_all(self, node, last):
        """The service runs on a node, with every line that was confirmed."""
        node.wait_state(WEB, "STARTED")
        lines = node.read(LOG).split()
        assert int(lines[-1]) >= last, f"{last} was confirmed, {lines[-1]} is the last line"
        assert lines == [str(number) for number in range(1, len(lines) + 1)]

    def first_confirmed_after_boot(self, node):
        """The application goes on from the last line that it finds."""

        def numbers():
            console = node.console.read_text(errors="replace")
            return re.findall(r"confirmed (\d+)", console[self._console_length[node] :])

        return int(wait(numbers, STATE_LIMIT_S, f"{node.name} writes")[0])

    def boot_both(self):
        self._console_length = {
            node: len(node.console.read_text(errors="replace")) for node in self.bed.nodes
        }
        for node in self.bed.nodes:
            node.power_on()
        for node in self.bed.nodes:
            node.wait_booted()

    def active(self):
        nodes = self.bed.nodes
        return wait(
            lambda: [each for each in nodes if each.state(WEB) == "STARTED"], STATE_LIMIT_S, "it runs"
        )[0]

    def snapshot(self, node, disk=None):
        """Copy a node's disk, by default its data volume, as a provider does while the machine runs."""
        path = self.bed.workdir / f"snapshot-{len(list(self.bed.workdir.glob('snapshot-*')))}"
        node.pause()
        copy_disk(disk or node.disks[0], path)
        node.resume()
        return path

    def write_file(self, node, name):
        node.run(f"dd if=/dev/urandom of={MOUNT_POINT}/{name} bs=1M count=8 conv=fsync", 120).check()
        self.writes(node)

    def turn(self, word, node):
        """Turn the service on or off, and return the node that then runs it."""
        node.run(f"hbmgr {word} {WEB}", STATE_LIMIT_S).check()
        return next((each for each in self.bed.nodes if each.state(WEB) == "STARTED"), None)

    def wait_protected(self):
        for node in self.bed.nodes:
            node.wait_for(
                lambda node=node: self.drbd(node).count("disk:UpToDate") == 2, "both are up to date"
            )
            self.wait_fit(node)

    def differing_blocks(self, active):
        """Wait until both nodes are fit, and compare their disks from outside."""
        self.wait_protected()
        size_bytes = int(active.run("blockdev --getsize64 /dev/drbd0").check().out)
        active.run(f"fsfreeze --freeze {MOUNT_POINT}").check()
        first, second = (block_sums(node.disks[0], size_bytes) for node in self.bed.nodes)
        active.run(f"fsfreeze --unfreeze {MOUNT_POINT}").check()
        return sum(one != other for one, other in zip(first, second))

    def type_lines(self, lines, other_words=None):
        """Type the lines of a recipe. An administrator waits where the manual says so."""
        nodes_by_prompt = {"both": self.bed.nodes, "n1": [self.bed.deb1], "n2": [self.bed.deb2]}
        for prompt, line in lines:
            for node in nodes_by_prompt[prompt]:
                if line.startswith("hbmgr on"):
                    self.wait_fit(node)
                if line.startswith("hbmgr rejoin n2"):
                    node.wait_state(WEB, "STARTED")
                line = re.sub(r"(hbmgr (on|off)) web", rf"\1 {WEB}", line)
                line = re.sub(r"\bn([12])\b", r"deb\1.opensvc.com", line.replace("rejoin", "rejoin --yes"))
                for word, other_word in (other_words or {}).items():
                    line = line.replace(word, other_word)
                node.run(line, STATE_LIMIT_S).check()

    def full_comparisons(self, node):
        """Count the resyncs of the whole disk since the last call."""
        sizes_kib = re.findall(r"will sync (\d+) KB", node.run("dmesg --read-clear").check().out)
        return sum(int(size) > 0.9 * 1024 * self.bed.own_disk_mib for size in sizes_kib)


def recipe(heading):
    """Return the blocks of commands below a heading of the manual, each as pairs of prompt and line."""
    blocks = excerpt(f"3-run/drbd.md#{heading}").split("\n\n")
    return list(filter(None, (re.findall(r"(?m)^    (both|n1|n2)# +(.+)", block) for block in blocks)))

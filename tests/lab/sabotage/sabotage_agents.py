"""The bed and the scenes beside the real agent 1.8 or 2.1 that AGENT names.

Such an agent takes seconds for each status, so the scenes have about one way of each kind.
"""

import contextlib
import re
import subprocess
import sys
from dataclasses import replace

from opensvc_hb.node.installed_agent import Family
from tests.lab.agent_lab import AgentLab
from tests.lab.sabotage.sabotage_bed import NODE_SETUP, Bed, ClientLab, Scene, Way, shell
from tests.lab.sabotage.sabotage_ways import (
    DISKS,
    FILES,
    MANAGERS,
    NETWORK,
    ORDERS,
    PROGRAMS,
    RELATIONS,
    SHORT,
    STORAGE,
    edited,
    gone,
)

AGENT_SETUP = f"""
program /usr/bin/hbmgr 'exec {sys.executable} -m opensvc_hb.cli.hbmgr "$@"'
[ -e /sbin/udevadm ] || program /usr/sbin/udevadm true
printf '10.101.0.1 n1\\n10.101.0.2 n2\\n' >>/etc/hosts
echo nameserver 127.0.0.1 >/etc/resolv.conf
"""
ENV_LINE = re.compile(r"(?m)^(?:config_paths|accept_differences) = .*\n")


class AgentClientLab(AgentLab):
    """Nodes with an agent, and with the cable to the clients."""

    ways = ClientLab.ways


class AgentBed(Bed):
    """A scene whose services the installed agent runs."""

    timeout_s = 15.0
    interval_s = 2

    def __init__(self, lab, scene):
        super().__init__(lab, scene, "")
        lab.node("n1").agent("web", "validate", "config").check()

    def prepare(self, node):
        shell(node, NODE_SETUP + AGENT_SETUP + self.scene.setup).check()
        node.install_driver()

    def write_service(self, node, name, text):
        """Write a file in the agent's words."""
        defaults = "env = DEV\ncreate_pg = false"
        if self.lab.kind.family is Family.V1:
            shell(node, f"ln -sf /usr/bin/svcmgr $ETC/{name}").check()
        else:
            defaults += f"\nid = 00000000-0000-4000-8000-{name.encode().hex():0>12}"
        text = text.replace("service_type = DEV", defaults)
        text = text.replace("type = bind", "type = none\nmnt_opt = bind")
        text = text.replace("type = openha", "type = openha\nfailback = no")
        text = re.sub(r"disable_on = (\w+)", r"disable@\1 = true", text)
        text = ENV_LINE.sub("", text) + "[env]\n" + "".join(ENV_LINE.findall(text))
        super().write_service(node, name, text, ".conf")

    def agent_outputs(self, node):
        return {}


@contextlib.contextmanager
def shared_disk(workdir):
    """Give each node its own loop device for the empty file data.img; a link `disk.NODE` names it."""
    image = workdir / "data.img"
    image.touch()
    with contextlib.ExitStack() as stack:
        for node in ("n1", "n2"):
            device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
            stack.callback(subprocess.check_call, ["losetup", "--detach", device])
            stack.callback(
                subprocess.check_call, ["blockdev", "--setrw", device]
            )  # the flag would outlast us
            (workdir / f"disk.{node}").symlink_to(device)
        yield


def chosen(scene, *names):
    """Return for each of these parts of a name the first way of a scene that has it."""
    return [next(way for way in scene.ways if name in way.name) for name in names]


NODE = Scene(
    setup=STORAGE.setup.replace("[ -e ", "[ -s ")
    + """
ln -sf $(readlink $SHARED/disk.$(hostname)) /srv/disk
program /srv/bin/fit 'test ! -e /run/unfit'; program /srv/bin/hook true
mkdir /srv/conf; echo a >/srv/conf/web.conf
losetup --set-capacity /srv/disk
""",
    defaults=PROGRAMS.defaults,
    sections=STORAGE.sections + "blocking_pre_start = /srv/bin/hook\n[check#1]\ncheck = /srv/bin/fit\n",
    ways=(
        *SHORT.ways,
        *chosen(PROGRAMS, "web is gone", "another one", "fit is gone", "check fails", "web.conf", "port"),
        gone("/srv/bin/hook", "fs#3.blocking_pre_start"),
        Way("the disk is read-only", "read-only", "blockdev --setro /srv/disk", "blockdev --setrw /srv/disk"),
        *chosen(STORAGE, "disk is gone", "point is a file", "user is missing", "a boot mounts"),
        gone("/usr/bin/ping", "without ping"),
        *chosen(NETWORK, "interface is down", "another address"),
    ),
)

CLUSTER = replace(
    RELATIONS,
    setup=RELATIONS.setup + DISKS.setup,
    ways=(
        *chosen(RELATIONS, "parent is frozen", "db is gone", "hard_affinity is"),
        *chosen(DISKS, "type = loop", "type = lvm"),
        Way("the agent has lost our driver", "lacks our driver", "hbmgr agent remove"),
        *chosen(FILES, "application is disabled", "production only"),
        *chosen(ORDERS, "standby"),
        Way(
            "the agent has frozen it",
            "frozen",
            "svcmgr -s web freeze $(command -v om >/dev/null && echo --local)",
        ),
        edited("the file is another one", "web.conf", "$ETC/web.conf", "/^start/d"),
    ),
)

# Each of these ways adds a section for the spare node, so one file can have them all.
DRIVERS = Scene(
    setup=DISKS.setup + MANAGERS.setup,
    defaults="accept_differences = *.disable",
    ways=(
        *chosen(DISKS, "type = lvm", "type = md", "type = zpool", "filer", "pc(ro)"),
        *chosen(MANAGERS, "name = none", "name = image", "name = bridged"),
    ),
)

AGENT_SCENES = {"node": NODE, "cluster": CLUSTER}

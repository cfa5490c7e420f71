"""Sections whose meaning depends on an agent's defaults and aliases, and how each agent reads them.

The unit tests compare this table with our reading. `make test-agents` compares it with a real agent's status.
"""

from typing import NamedTuple

FLAGS = ("disable", "monitor", "optional")


class Reading(NamedTuple):
    kind: str  # a part of the resource's type
    subject: str  # what the resource stands for; a part of its label
    flags: tuple = ()
    reserves: bool = False


def both(*reading, **more):
    return {"1.8": Reading(*reading, **more), "2.1": Reading(*reading, **more)}


def mount(name, more=""):
    return f"type = ext4; dev = /dev/absent-{name}; mnt = /srv/{name}; {more}"


# For each section: its lines, and its reading by each agent that accepts it.
# The images are on localhost, because the status of agent 1.8 pulls a missing one.
CASES = {
    "ip#1": ("ipname = 192.0.2.10; ipdev = lo", both("ip", "192.0.2.10")),
    "disk#1": ("name = plain", {"2.1": Reading("vg", "plain")}),
    "disk#2": ("type = lvm; vgname = old", both("vg", "old")),
    "disk#3": ("type = vg; vgname = loser; name = winner", both("vg", "winner")),
    "disk#4": ("type = zpool; poolname = tank", both("pool", "tank")),
    "disk#5": ("type = zpool; poolname = loser; name = pond", both("pool", "pond")),
    "disk#6": ("type = loop; file = /srv/image", both("loop", "/srv/image")),
    "disk#7": ("type = md; uuid = 0000000a:0000000b:0000000c:0000000d", both("md", "0000000a")),
    "fs#1": (mount("a", "scsireserv = false"), both("fs", "/srv/a")),
    "fs#2": (mount("b", "scsireserv = true"), both("fs", "/srv/b", reserves=True)),
    "fs#4": (
        mount("d", "optional_on = nodes"),
        {"1.8": Reading("fs", "/srv/d", ("optional",)), "2.1": Reading("fs", "/srv/d")},
    ),
    "fs#5": (
        mount("e", "disable_on = n1"),
        {"1.8": Reading("fs", "/srv/e", ("disable",)), "2.1": Reading("fs", "/srv/e")},
    ),
    "fs#6": (mount("f", "monitor@n1 = yes; optional@n2 = true"), both("fs", "/srv/f", ("monitor",))),
    "share#1": ("type = nfs; path = /srv/a; opts = 192.0.2.1(ro)", both("nfs", "/srv/a")),
    "container#1": ("image = localhost/plain:1", {"2.1": Reading("docker", "plain:1")}),
    "container#2": ("type = oci; run_image = localhost/old:1", {"2.1": Reading("docker", "old:1")}),
    "container#3": (
        "type = docker; image = localhost/new:1; run_image = localhost/old:1",
        {"1.8": Reading("docker", "old:1"), "2.1": Reading("docker", "new:1")},
    ),
    "container#4": ("type = kvm", {"2.1": Reading("kvm", "web")}),
    "container#5": ("type = kvm; name = guest", both("kvm", "guest")),
    "app#1": ("script = /bin/true; start = 1", both("app", "true")),
}
NODE_FILE = "[node]\noci = docker\n"


def readings_of(version):
    return {rid: readings[version] for rid, (_, readings) in CASES.items() if version in readings}


def file_for(version):
    lines = ["[DEFAULT]", "nodes = n1 n2", "create_pg = false", "docker_daemon_private = false"]
    for rid in readings_of(version):
        lines += [f"[{rid}]", *CASES[rid][0].split("; ")]
    return "\n".join(lines) + "\n"

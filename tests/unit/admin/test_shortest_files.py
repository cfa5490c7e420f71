"""A person's shortest file means the same as the one that `hbmgr add` writes, today or in 0.8.0."""

from dataclasses import replace

import pytest

from opensvc_hb.admin.kinds.base import DiskFacts, WantedDisk
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.services.draft import ServiceSpec, file_text
from opensvc_hb.agent.adapters.declaration import read_declaration
from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of
from opensvc_hb.agent.service import mount_points
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import patient_rids
from opensvc_hb.agent.sync.frequent import frequent_copies, interval_s
from opensvc_hb.node.paths import Root

HEAD = "[DEFAULT]\nservice_type = PRD\nnodes = n1 n2\n{}[hb#0]\ntype = OpenHA\n"
ADDRESS = "[ip#1]\nipname = 192.0.2.10\nipdev = eth0\n"
DISK = "[fs#1]\ntype = ext4\ndev = /dev/sdx\nmnt = /srv/data\n"
COPY = "[sync#1]\nsrc = /srv/data/\ndst = /srv/data\ntarget = nodes\n"
APPLICATIONS = {
    "unit": ("nginx", "[app#1]\nunit = nginx\n"),
    "script": ("/opt/run", "[app#1]\nscript = /opt/run\nstart = 10\nstop = 10\ncheck = 10\n"),
    "image": ("nginx", "[container#1]\ntype = podman\nimage = nginx\n"),
    "compose": ("/opt/a/compose.yaml", "[container#1]\ntype = compose\nfile = /opt/a/compose.yaml\n"),
    "docker": ("dockerd", "[container#1]\ntype = dockerd\n"),
    "vm": ("guest", "[container#1]\ntype = kvm\nname = guest\n"),
}
WATCHED = "monitor = true\nrestart = 2\n"


def meaning(folder, text):
    root = Root(folder)
    root.etc.mkdir(parents=True)
    (root.etc / "web.env").write_text(text)
    service = Loader(root, "n1").service("web")
    copies = [member.resource for member in service.members if member.rid == "sync#1"]
    return (
        replace(read_declaration(service.config), file="", file_at=0),
        monitoring_of(service),
        {member.rid: (member.resource.type_name, member.ends_hangs) for member in service.members},
        patient_rids(service, ()),
        mount_points.is_guarded(root, service),
        [(copy.is_backup, interval_s(frequent_copies(service))) for copy in copies],
    )


@pytest.mark.parametrize("has_disk", [False, True], ids=["copy", "disk"])
@pytest.mark.parametrize("option", APPLICATIONS)
def test_shortest_file_means_what_add_writes(tmp_path, monkeypatch, option, has_disk):
    monkeypatch.setattr(mount_points, "is_run_by_systemd", lambda _top: True)
    program, section = APPLICATIONS[option]
    spec = ServiceSpec(("n1", "n2"), "PRD", APPLICATION_KINDS[option], [program])
    spec = spec._replace(interfaces={"192.0.2.10": {"n1": "eth0", "n2": "eth0"}})
    if has_disk:
        disk = WantedDisk("web", "/dev/sdx", {"n1": DiskFacts(), "n2": DiskFacts()})
        spec = spec._replace(disk=disk, directories=["/srv/data"])
    else:
        spec = spec._replace(synced=["/srv/data"])
    shortest = meaning(tmp_path / "short", HEAD.format("") + ADDRESS + (DISK if has_disk else COPY) + section)
    assert meaning(tmp_path / "added", file_text(spec)) == shortest

    defaults = "monitor_action = switch\nguard_jobs = true\nfind_settings = true\n"
    data = f"{DISK}monitor = true\n" if has_disk else f"{COPY}set_aside = true\nschedule = @1\n"
    tags = "" if option in ("docker", "vm") else "tags = restart_on_hang\n"
    released = f"{HEAD.format(defaults)}{ADDRESS}{WATCHED}{data}{section}{WATCHED}{tags}"
    assert meaning(tmp_path / "released", released) == shortest
